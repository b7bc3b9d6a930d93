"""Gives a rank its base: it reads it from the aggregators, or creates a timeline.

The founder begins with the newest checkpoint of the group. If there is none, it begins with the model of its script.
In a resumed job each rank has that checkpoint, so all offer its model to the aggregators, and none reads it again.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any

import torch

from nexus._call import Call
from nexus.elastic import Coordinator, Status
from nexus.errors import Conflict, NotFound
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, Fragments, advice, first_model, momentum
from nexus.torch.core.model import ModelTensors, TensorsByName
from nexus.torch.core.rank import RESUMED, Refusal, log
from nexus.torch.core.state import SavedScript, Snapshot, State, read_model
from nexus.torch.elastic.checkpoints import CheckpointWriter, ElasticCheckpoint
from nexus.torch.elastic.conversion import CheckpointToConvert, Conversion
from nexus.torch.elastic.first_upload import FirstModelUpload
from nexus.torch.elastic.late_parameters import LateParameters, SavedLots

_FIRST_LOG_S = 15.0
_POLL_S = 0.1
#: After so long without a poll, the process itself may have been the cause of its wait.
_SUSPENDED_S = 5.0
#: The name under which the aggregators have the checksums of the first model's blocks.
_CHECKSUMS_NAME = "checksums"
#: The name of the cycle in which a timeline has begun from a checkpoint, modulo what a float32 holds exactly.
_FIRST_CYCLE_NAME = "first cycle"
_CYCLE_MODULUS = 1 << 24
#: After so many cycles, the aggregators no longer have the changes that lead from the first model to the newest model.
_FIRST_CYCLES = 8
_NO_MODEL_YET = "the lowest rank has not given the model to the aggregators yet"


def is_fixed_checkpoint(stored: State) -> bool:
    """Returns whether a fixed job has written this checkpoint. That of an elastic job has no key "result"."""
    return "result" in stored


class LoggedWait:
    """One wait of a rank, which logs its reason if it takes long."""

    def __init__(self, coordinator: Coordinator, rank: int, reason: str):
        self._coordinator = coordinator
        self._rank = rank
        self._reason = reason
        self._began = time.monotonic()
        self._next_log_s = _FIRST_LOG_S
        self._checked_s = 0.0

    def poll_coordinator(self) -> Status:
        """Waits a moment for news from the coordinator, and returns its status."""
        status = self._coordinator.wait(_POLL_S)
        self.log_if_overdue(status)
        return status

    def log_if_overdue(self, status: Status) -> None:
        """Logs why the rank waits after 15 s, and then at doubling times. A reason of the coordinator comes first."""
        seconds = time.monotonic() - self._began
        was_suspended = seconds - self._checked_s > _SUSPENDED_S
        self._checked_s = seconds
        if seconds > self._next_log_s and not was_suspended:
            self._next_log_s *= 2
            log.info("rank %d has waited %d s: %s", self._rank, seconds, status.waits_for or self._reason)


class Timeline:
    """Enters or creates the group's timeline, and reads its checkpoints."""

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        layout: BufferLayout,
        late: LateParameters,
        tensors: ModelTensors,
        writer: CheckpointWriter,
        upload: FirstModelUpload,
        convert_snapshot: Callable[[Snapshot], Conversion],
    ):
        self._group = group
        self._coordinator = coordinator
        self._layout = layout
        self._fragments = layout.fragments
        self._late = late
        self._tensors = tensors
        self._convert_snapshot = convert_snapshot
        self._upload = upload
        self._writer = writer
        self._checkpoint = self._writer.checkpoint
        self._resumed_base: torch.Tensor | None = None  # of the checkpoint that the model has got, until it has a base
        self._first_position: tuple[Conversion, int] | None = None

    def set_first_position(self, position: Conversion, seed: int) -> None:
        """Says how far the script's model is trained, and the seed of the order of the data."""
        self._first_position = position, seed

    def peek_fixed_position(self) -> Snapshot | None:
        """Returns the position in a fixed job's checkpoint, if this rank will start the group from that checkpoint.

        It first waits until the group has a timeline, or this rank is chosen to create one.
        """
        wait = LoggedWait(self._coordinator, self._group.rank, _NO_MODEL_YET)
        status = self._coordinator.status()
        while not status.is_founder and not status.timeline:
            status = wait.poll_coordinator()
        stored = self._read_newest(may_be_lean=True)[1] if status.is_founder else {}
        if not is_fixed_checkpoint(stored):
            return None
        saved = CheckpointToConvert.from_dict(stored).state
        return Snapshot(
            position=saved.position,
            script=SavedScript() if saved.script else None,  # only its presence matters
            framework=saved.framework,
            schedule=saved.schedule,
        )

    def enter(self) -> tuple[int, int]:
        """Reads the base, or creates it if this rank is the founder, until that succeeds.

        Returns its timeline, and the oldest cycle that it may be from.
        """
        entry = self._enter()
        self._resumed_base = None
        return entry

    def _enter(self) -> tuple[int, int]:
        coordinator = self._coordinator
        wait = LoggedWait(coordinator, self._group.rank, _NO_MODEL_YET)
        status = coordinator.status()
        while True:
            self._upload.abandon()
            try:
                if status.is_founder:
                    timeline = self._create_timeline()
                    if RESUMED:  # the other ranks wait for that number, also if they cannot offer the model
                        self._tell_first_cycle(timeline, 0)
                    return timeline, coordinator.status().cycle
                if status.timeline:
                    self._download_base(status)
                    self._check_unexchanged_entries()
                    self._late.enter_timeline(status.timeline)
                    self._writer.saved_progress = status.progress
                    return status.timeline, status.cycle
            except NotFound:
                log.warning("the aggregators have lost the model, and no rank has it")
                coordinator.report_lost(status.timeline)
            except Conflict:
                pass  # another rank has begun a newer timeline
            status = wait.poll_coordinator()

    def _should_compare_checksums(self) -> bool:
        """Returns whether the ranks compare their initial weights, so that blocks which they have need not travel."""
        return first_model.is_worth_comparing(self._fragments.trained)

    def _copy_model_to_base(self) -> None:
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
            self._fragments.read(fragment, fragment.base)

    def _copy_first_model_to_base(self) -> None:
        """Gives the base the model's weights, or those of its checkpoint, which a model with 16 bits has rounded."""
        self._copy_model_to_base()
        if self._resumed_base is not None and len(self._resumed_base) == len(self._fragments.base):
            self._fragments.base.copy_(self._resumed_base)
            self._write_trained()

    def _write_trained(self) -> None:
        """Gives the trained parameters the base. An upload in the background requires that."""
        for fragment in self._fragments.trained:
            self._fragments.write(fragment, fragment.base)

    def _count_cycles(self, status: Status) -> int:
        """Returns at most how many cycles the timeline has had. Cycles count on after a checkpoint."""
        first_cycle = torch.zeros(1, dtype=torch.float32, device="cpu")
        if self._resumed_base is None:
            return status.cycle
        try:
            self._group.base(first_cycle, name=_FIRST_CYCLE_NAME, timeline=status.timeline, create=False)
        except NotFound:
            return status.cycle
        return (status.cycle - int(first_cycle)) % _CYCLE_MODULUS

    def _start_parameter_transfers(
        self, timeline: int, create: bool, known: first_model.KnownBlocks | None
    ) -> list[Call[int]]:
        """Starts to read all fragments at once, so that all aggregators work. ``create`` uploads what they lack."""
        return [
            self._group.base(
                fragment.base,
                name=fragment.name,
                timeline=timeline,
                create=create,
                async_op=True,
                known=known[fragment] if known else None,
            )
            for fragment in self._fragments.trained
            if len(fragment.base)
        ]

    def _transfer_buffers(self, timeline: int, create: bool) -> None:
        """Reads the common buffers from the aggregators. With ``create``, uploads this rank's if they have none."""
        buffers = self._fragments.buffers
        if len(buffers.base):
            self._group.base(buffers.base, name=buffers.name, timeline=timeline, create=create)

    def _download_base(self, status: Status) -> None:
        """Downloads the base from the aggregators.

        Early in the timeline, the rank skips the blocks of the first model that it has from its script or from a
        checkpoint. Before the first exchange, it also helps to upload these blocks.
        """
        trained = self._fragments.trained
        known = None
        cycles = status.cycle
        if self._should_compare_checksums():
            known = first_model.mark_all_blocks(trained, is_known=False)
            cycles = self._count_cycles(status)
        if known and cycles <= _FIRST_CYCLES:
            self._copy_first_model_to_base()
            with suppress(NotFound):
                known = first_model.find_known_blocks(
                    self._group, trained, _CHECKSUMS_NAME, status.timeline, create=False
                )
        self._layout.read_in_matching_layout(lambda: self._transfer_buffers(status.timeline, create=False))
        # After the first cycle, aggregators that have lost the model must not get the first model again.
        helps_upload = bool(known) and cycles == 0
        warns_if_slow = helps_upload and self._group.rank == 1  # the founder trains already
        elements = len(self._fragments.base)
        with advice.warn_if_first_model_is_slow(self._group, elements) if warns_if_slow else nullcontext():
            calls = self._start_parameter_transfers(status.timeline, create=helps_upload, known=known)
            self._upload.begin(calls, known if helps_upload else None)

    def _upload_base(self, timeline: int, outer_momentum: Any, publish: Callable[[], None] | None = None) -> None:
        """Uploads the first base of a new timeline.

        Args:
            publish: Is given only if the weights are this rank's own model; then the upload may go on in the
                background. It is called as soon as other ranks can begin to read.
        """
        trained = self._fragments.trained
        self._transfer_buffers(timeline, create=True)
        known = None
        if self._should_compare_checksums():
            known = first_model.find_known_blocks(self._group, trained, _CHECKSUMS_NAME, timeline)
        with advice.warn_if_first_model_is_slow(self._group, len(self._fragments.base)):
            calls = self._start_parameter_transfers(timeline, create=True, known=known)
            try:
                if not known:  # readers wait only for blocks that are announced by checksums
                    first_model.wait_for_all(calls)
                if publish:
                    publish()
            finally:
                self._upload.begin(calls, known if publish else None)
        # The momentum of a fixed job in which parameters were unfrozen has another layout, and is dropped.
        if outer_momentum is not None and len(outer_momentum) == len(self._fragments.base):
            for fragment in trained:
                momentum.restore(
                    self._group, self._fragments, fragment, fragment.name, outer_momentum, 1, timeline=timeline, round=1
                )

    def _check_unexchanged_entries(self) -> None:
        """Raises :class:`Refusal` if entries of ``state_dict`` that are never exchanged differ from the group's."""
        if self._layout.has_other_entries:
            raise Refusal(
                f"rank {self._group.rank} has other values than the group in {self._layout.entries[0]} or a "
                "similar entry of state_dict, and only parameters and registered buffers are exchanged: register "
                "it as a buffer, or call torch.manual_seed before the model is made"
            )

    def _create_timeline(self) -> int:
        """Starts the group from the newest checkpoint, or else the script's model. Returns the timeline's number."""
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
        saved_progress, stored = self._read_newest(may_be_lean=True)
        if self._checkpoint.is_incomplete:
            has_momentum = ElasticCheckpoint.from_dict(stored).has_momentum
            if has_momentum:  # the aggregators need it before the first round
                saved_progress, stored = self._read_newest(may_be_lean=False)
            elif has_momentum is None:
                log.info("the outer momentum begins at zero: the training does not wait for all of the checkpoint")
        self._writer.saved_progress = saved_progress
        weights = read_model(self._checkpoint.path, self._tensors) if stored and RESUMED else None
        if is_fixed_checkpoint(stored):
            return self._create_from_fixed_job(CheckpointToConvert.from_dict(stored), weights)
        if stored:
            return self._create_from_checkpoint(ElasticCheckpoint.from_dict(stored))
        return self._create_from_script_model()

    def _publish(self, timeline: int, saved_lots: SavedLots) -> None:
        """Sets up the frozen parameters, and lets the other ranks enter the timeline."""
        self._late.enter_timeline(timeline, saved_lots)
        self._coordinator.publish_timeline()

    def _publish_resumed(self, timeline: int, saved_lots: SavedLots) -> None:
        """Publishes a timeline whose first model the other ranks may have too, and tells them its first cycle."""
        self._publish(timeline, saved_lots)
        self._tell_first_cycle(timeline, self._coordinator.status().cycle)

    def _tell_first_cycle(self, timeline: int, cycle: int) -> None:
        """Gives the aggregators the number for :meth:`_count_cycles`, unless they have one."""
        first_cycle = torch.tensor([cycle % _CYCLE_MODULUS], dtype=torch.float32, device="cpu")
        self._group.base(first_cycle, name=_FIRST_CYCLE_NAME, timeline=timeline, create=True)

    def _begin_at(self, position: Conversion, seed: int) -> int:
        """Begins the timeline of a training that has had no coordinator so far. Returns its number."""
        record, units, done_units = position
        self._writer.saved_progress = record.progress + done_units
        return self._coordinator.begin_timeline_at(
            seed, record.number if units else 0, units, done_units, before=record.progress, note=record.encode()
        )

    def _create_from_script_model(self) -> int:
        """Starts the group's training from scratch, with this rank's weights. Returns the new timeline's number."""
        self._copy_model_to_base()
        if self._group.attempt:
            log.warning("there is no checkpoint yet, so the training begins anew")
        if self._first_position:
            timeline = self._begin_at(*self._first_position)
        else:
            timeline = self._coordinator.begin_timeline(saved=None)
        # The timeline is published early, because other ranks may have the same model, and upload their parts.
        self._upload_base(timeline, outer_momentum=None, publish=lambda: self._publish(timeline, SavedLots()))
        return timeline

    def _create_from_checkpoint(self, checkpoint: ElasticCheckpoint) -> int:
        """Restarts the group from a checkpoint's weights and position. Returns the new timeline's number."""
        if not self._writer.is_of_same_model(checkpoint):
            raise Refusal("the checkpoint of this job is of another model: give the job another checkpoint.dir")
        self._fragments.base.copy_(checkpoint.base)
        self._layout.match_stored_buffers(checkpoint.buffers)
        self._fragments.buffers.base.copy_(checkpoint.buffers)
        self._check_unexchanged_entries()
        timeline = self._coordinator.begin_timeline(checkpoint.position)
        if self._resumed_base is not None and checkpoint.momentum is None:
            self._write_trained()
            self._upload_base(timeline, None, publish=lambda: self._publish_resumed(timeline, checkpoint.late))
        else:
            self._upload_base(timeline, checkpoint.momentum)
            self._publish(timeline, checkpoint.late)
        # The progress comes from the coordinator: the number in the file's name also counts unmerged batches.
        is_expected = RESUMED and not self._group.attempt
        (log.info if is_expected else log.warning)(
            "the training continues from the checkpoint after batch %d, which is %d s old; the group trains "
            "all later batches again",
            self._coordinator.status().progress,
            max(time.time() - checkpoint.time, 0),
        )
        return timeline

    def _create_from_fixed_job(self, checkpoint: CheckpointToConvert, weights: TensorsByName | None) -> int:
        """Starts the group from a fixed job's checkpoint. ``weights`` is None if they could not be read by name."""
        saved = checkpoint.state
        if weights is None or not saved.schedule:
            raise Refusal(
                "the checkpoint is of a fixed job of release 0.3.0 or an earlier one: continue it with the ranks that "
                "it had"
            )
        position = self._convert_snapshot(saved)
        self._fragments.fill_base(weights)
        timeline = self._begin_at(position, saved.division[0] if saved.division else 0)
        self._upload_base(timeline, checkpoint.momentum)
        self._late.enter_timeline(timeline, SavedLots())
        # A parameter that is frozen here, but has saved weights, was changed by the fixed job.
        unfrozen = [name for name in self._tensors.frozen if name in weights]
        if unfrozen:
            lot = Fragments(self._tensors.select_frozen(unfrozen), {}, "converted", self._fragments)
            lot.fill_base(weights)
            lot.write_model()
            self._late.unfreeze(unfrozen)
        self._coordinator.publish_timeline()
        log.info(
            "the fixed training continues as an elastic one: its step %d counts as the progress %d",
            saved.steps,
            self._writer.saved_progress,
        )
        return timeline

    def _read_newest(self, may_be_lean: bool, asks_masters: bool = True) -> tuple[int, State]:
        """Returns the number and the content of the newest checkpoint, or 0 and an empty dict if there is none."""
        number, stored = self._checkpoint.read_newest(may_be_lean, asks_masters) or (0, {})
        if self._checkpoint.is_incomplete and is_fixed_checkpoint(stored):  # only a whole file is converted
            return self._read_newest(may_be_lean=False, asks_masters=asks_masters)
        return number, stored

    def find_newest_checkpoint(self) -> Path | None:
        """Returns the file from which the model of a resumed job gets its weights, or None if there is none."""
        _, stored = self._read_newest(may_be_lean=True)
        if stored and not is_fixed_checkpoint(stored):
            self._resumed_base = ElasticCheckpoint.from_dict(stored).base
        return self._checkpoint.path if stored else None

    def read_state_to_join(self, may_be_lean: bool, needs_newest: bool) -> dict[str, Any]:
        """Returns the content of a checkpoint, or an empty dict.

        Args:
            may_be_lean: Its optimizers may follow.
            needs_newest: Otherwise the one on the disk serves. A newer one would travel again, and has no optimizers.
        """
        _, stored = self._read_newest(may_be_lean, asks_masters=needs_newest)
        self._checkpoint.await_whole()
        return stored

    def awaits_optimizers(self) -> bool:
        return self._checkpoint.awaits_whole

    def poll_optimizers(self) -> dict[str, Any] | None:
        """Returns None while the optimizers are on their way, and then the content of their checkpoint."""
        return self._checkpoint.poll_whole()
