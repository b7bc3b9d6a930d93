"""Gives a rank the common parameters: it reads them from the aggregators, or founds a timeline.

The founder begins with the newest checkpoint of the group. If there is none, it begins with the model of its script.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, Protocol

from nexus._call import Call
from nexus.elastic import Coordinator, Status
from nexus.errors import Conflict, NotFound
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, Fragments, advice, first_model, momentum
from nexus.torch.core.model import ByName, Tensors
from nexus.torch.core.rank import RESUMED, Refusal, log
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import SavedScript, Snapshot, State, read_model
from nexus.torch.elastic.checkpoints import CheckpointWriter, ElasticCheckpoint, StateSource
from nexus.torch.elastic.conversion import CheckpointToConvert
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.first_offer import FirstOffer
from nexus.torch.elastic.late_parameters import LateParameters, SavedLots

_NOTICE_S = 15.0
_CHECKSUMS = "checksums"
#: After so many cycles, the aggregators no longer have the changes that lead from the first model to the newest one.
_FIRST_CYCLES = 8
_NO_MODEL = "the lowest rank has not given the model to the aggregators yet"


class TimelineSource(StateSource, Protocol):
    """What only the learner knows."""

    def convert(self, saved: Snapshot) -> tuple[EpochRecord, int, int]:
        """Returns the note with which a fixed training continues, the units of its pass, and those that are done."""


def is_fixed(stored: State) -> bool:
    return "result" in stored


class Waiting:
    """Waits for the coordinator. If that takes long, it says why."""

    def __init__(self, coordinator: Coordinator, rank: int, reason: str):
        self._coordinator, self._rank, self._reason = coordinator, rank, reason
        self._began, self._notice_s = time.monotonic(), _NOTICE_S

    def __call__(self) -> Status:
        status = self._coordinator.wait(0.1)
        self.tell(status)
        return status

    def tell(self, status: Status) -> None:
        """Logs the reason after 15 s, and then at doubling times."""
        seconds = time.monotonic() - self._began
        if seconds > self._notice_s:
            self._notice_s *= 2
            log.info("rank %d has waited %d s: %s", self._rank, seconds, status.waits_for or self._reason)


class Timeline:
    """model: the hash that the coordinator has got. shapes: the same without the values of frozen parameters."""

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        layout: BufferLayout,
        late: LateParameters,
        model: int,
        shapes: int,
        tensors: Tensors,
        source: TimelineSource,
        offer: FirstOffer,
    ):
        self._source, self._late, self._shapes, self._tensors = source, late, shapes, tensors
        self._group, self._coordinator, self._fragments, self._model = group, coordinator, layout.fragments, model
        self._layout, self._offer = layout, offer
        self._saver = CheckpointWriter(group, coordinator, layout.fragments, late, model, shapes, tensors, source)
        self._checkpoint = self._saver.checkpoint

    def peek(self) -> Snapshot | None:
        """Waits for a timeline or a founder. Returns the position of a fixed job, if this rank will continue that."""
        wait, status = Waiting(self._coordinator, self._group.rank, _NO_MODEL), self._coordinator.status()
        while not status.is_founder and not status.timeline:
            status = wait()
        stored = self.read_newest() if status.is_founder else {}
        if not is_fixed(stored):
            return None
        saved = CheckpointToConvert.from_dict(stored).state
        return Snapshot(
            position=saved.position,
            script=saved.script and SavedScript(),
            framework=saved.framework,
            schedule=saved.schedule,
        )

    def enter(self) -> int:
        """Fills the base. Returns the number of its timeline."""
        coordinator = self._coordinator
        wait = Waiting(coordinator, self._group.rank, _NO_MODEL)
        status = coordinator.status()
        while True:
            self._offer.abandon()
            try:
                if status.is_founder:
                    return self._found()
                if status.timeline:
                    self._read(status)
                    self._check_entries()
                    self._late.enter(status.timeline)
                    self._saver.saved = status.progress
                    return status.timeline
            except NotFound:
                log.warning("the aggregators have lost the model, and no rank has it")
                coordinator.report_lost(status.timeline)
            except Conflict:
                pass  # another rank has begun a newer timeline
            status = wait()

    def _compares(self) -> bool:
        """Returns whether the ranks compare their models. A founder of release 0.4.0 gives no checksums."""
        return self._group.oldest_release >= RELEASE_0_5 and first_model.is_worth_comparing(self._fragments.trained)

    def _take_own_model(self) -> None:
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
            self._fragments.read(fragment, fragment.base)

    def _start_trained(self, timeline: int, create: bool, known: first_model.Known | None) -> list[Call[int]]:
        """All fragments travel at once, so all aggregators send or receive."""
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
        buffers = self._fragments.buffers
        if len(buffers.base):
            self._group.base(buffers.base, name=buffers.name, timeline=timeline, create=create)

    def _read(self, status: Status) -> None:
        trained, known = self._fragments.trained, None
        if self._compares():
            known = first_model.know_all(trained, False)
        if known and status.cycle <= _FIRST_CYCLES:
            self._take_own_model()
            with suppress(NotFound):
                known = first_model.compare(self._group, trained, _CHECKSUMS, status.timeline, create=False)
        self._layout.read(lambda: self._transfer_buffers(status.timeline, create=False))
        # After the first cycle, aggregators that have lost the model must not get the first one again.
        offers = bool(known) and not status.cycle
        tells = offers and self._group.rank == 1  # the founder trains already
        with advice.giving_model(self._group, len(self._fragments.base)) if tells else nullcontext():
            self._offer.begin(self._start_trained(status.timeline, offers, known), known if offers else None)

    def _create(self, timeline: int, kept: Any, publish: Callable[[], None] | None = None) -> None:
        """kept: the outer momentum. That of a fixed job in which parameters have thawed has another layout.
        publish: is given if the base is this rank's model. It is called when other ranks can begin to read."""
        trained = self._fragments.trained
        self._transfer_buffers(timeline, create=True)
        known = first_model.compare(self._group, trained, _CHECKSUMS, timeline) if self._compares() else None
        with advice.giving_model(self._group, len(self._fragments.base)):
            calls = self._start_trained(timeline, True, known)
            try:
                if not known:  # readers wait only for what is offered
                    first_model.wait_for_all(calls)
                if publish:
                    publish()
            finally:
                self._offer.begin(calls, known if publish else None)
        for fragment in trained if kept is not None and len(kept) == len(self._fragments.base) else ():
            momentum.give(self._group, self._fragments, fragment, fragment.name, kept, 1, timeline=timeline, round=1)

    def _check_entries(self) -> None:
        if self._layout.has_other_entries:
            raise Refusal(
                f"rank {self._group.rank} has other values than the group in {self._layout.entries[0]} or a "
                "similar entry of state_dict, and only parameters and registered buffers are exchanged: register "
                "it as a buffer, or call torch.manual_seed before the model is made"
            )

    def _found(self) -> int:
        fragments = self._fragments
        for fragment in fragments:
            self._group.release_base(fragment.name)
        self._saver.saved, stored = self._checkpoint.newest() or (0, {})
        model = read_model(self._checkpoint.path, self._tensors) if stored and RESUMED else None
        if is_fixed(stored):
            return self._continue_fixed(CheckpointToConvert.from_dict(stored), model)
        found = ElasticCheckpoint.from_dict(stored)
        if stored:
            if found.model != self._model and found.shapes != self._shapes:
                raise Refusal("the checkpoint of this job is of another model: give the job another checkpoint.dir")
            fragments.base.copy_(found.base)
            self._layout.fit(found.buffers)
            fragments.buffers.base.copy_(found.buffers)
            self._check_entries()
        else:
            self._take_own_model()
            if self._group.attempt:
                log.warning("there is no checkpoint yet, so the training begins anew")
        number = self._coordinator.begin_timeline(found.position)

        def publish() -> None:
            self._late.enter(number, found.late)
            self._coordinator.publish_timeline()

        if not stored:  # other ranks may have the same model, and give their parts
            self._create(number, None, publish)
            return number
        self._create(number, found.momentum)
        publish()
        # The number in the file's name also counts batches that were not merged.
        log.warning(
            "the training continues from the checkpoint after batch %d, which is %d s old; the group trains "
            "all later batches again",
            self._coordinator.status().progress,
            max(time.time() - found.time, 0),
        )
        return number

    def _continue_fixed(self, found: CheckpointToConvert, model: ByName | None) -> int:
        saved = found.state
        if model is None or not saved.schedule:
            raise Refusal(
                "the checkpoint is of a fixed job of release 0.3.0 or an earlier one: continue it with the ranks that it had"
            )
        note, units, done = self._source.convert(saved)
        self._fragments.fill(model)
        number = self._coordinator.begin_timeline_at(
            saved.division[0] if saved.division else 0,
            note.number if units else 0,
            units,
            done,
            note.progress,
            note.encode(),
        )
        self._create(number, found.momentum)
        self._late.enter(number, SavedLots())
        if thawed := [name for name in self._tensors.frozen if name in model]:
            lot = Fragments(self._tensors.select_frozen(thawed), {}, "converted", self._fragments)
            lot.fill(model)
            lot.write_model()
            self._late.thaw(thawed)
        self._coordinator.publish_timeline()
        self._saver.saved = note.progress + done
        log.info(
            "the fixed training continues as an elastic one: its step %d counts as the progress %d",
            saved.steps,
            self._saver.saved,
        )
        return number

    def find_newest(self) -> Path | None:
        """Returns the file of the newest checkpoint."""
        return self._checkpoint.path if self._checkpoint.newest() else None

    def read_newest(self) -> dict[str, Any]:
        """Returns the content of the newest checkpoint, or nothing."""
        return (self._checkpoint.newest() or (0, {}))[1]

    def is_due(self, status: Status, is_last: bool = False) -> bool:
        return self._saver.is_due(status, is_last)

    def save(self, status: Status, waits: bool = False) -> None:
        self._saver.save(status, waits)

    def finish(self, status: Status) -> None:
        self._saver.finish(status)
