"""The exchange of a fixed job: the model travels in fragments, and the aggregators run the outer optimizer.

A *cycle* is some batches and the exchange that follows them. A restarted rank repeats cycles without the other ranks:
the cycles in its journal, and the last cycle of the group, whose results it has read from the aggregators.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

import torch

from nexus.errors import Corrupt, Deadline
from nexus.group import BASE_BLOCK, FLOAT32_BYTES, Group
from nexus.torch.core.exchange import (
    BufferLayout,
    CommonValues,
    Fragment,
    LinkWatch,
    Measurements,
    Overrides,
    UnsentUpdate,
    advice,
    count_elements,
    final_weights,
    policy,
)
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.rank import Refusal, is_job_ending, log, negotiate
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import AggregatorParts, Snapshot, State, loading, write_state
from nexus.torch.fixed import checkpoints, handover
from nexus.torch.fixed.base import BaseParameters, checksum
from nexus.torch.fixed.exchange import Clock, Cycle, Digest, DigestCheck, Exchange
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.joining import Joining
from nexus.torch.fixed.journal import CycleResult, Journal, Mark
from nexus.torch.fixed.sync_header import HeaderTable, RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.transfer import Timing, Transfer

#: The journal leaves out shorter cycles, which occur at the start of a training. They follow measured times, so no
#: bits are promised.
_JOURNALED_STEPS_MIN = 4
#: The first step is a poor guide to later steps. So the first sync header waits for this many further steps, unless
#: the exchange is cheap.
_TIMED_STEPS = 2
#: Equal to GROUP_QUICK_MS in actors/chunks/worker/group_plan.h.
_QUICK_COPY_S = 5.0


class _LastCycle(NamedTuple):
    """The batches that a rank had trained at the two ends of the last cycle in which it took part."""

    batches_before: int
    batches_after: int


def _check_headers(headers: SyncHeaders, check: DigestCheck) -> None:
    """Raises an error if the ranks' scripts have diverged, or have unfrozen parameters at different steps.

    Args:
        headers: The status messages of all ranks for an exchange.
        check: Compares the checksums of the learning rates and the weights in these messages.
    """
    check(headers.digests)
    if len({(header.level, header.grows) for header in headers.training.values()}) > 1:
        raise Refusal(
            "the ranks have unfrozen parameters at different steps: let that depend only on the epoch or the step"
        )


class StreamingExchange(Exchange):
    """The exchange of a job with several ranks. It streams fragments through the aggregators while the rank trains."""

    _interval: SyncInterval

    def __init__(self, group: Group, journal: Journal, tensors: ModelTensors, overrides: Overrides):
        """Agrees on a protocol with the other ranks, and lays out the weights in slices (fragments) for the exchange.

        Args:
            journal: This rank's snapshots and merged weights on its worker's disk.
            tensors: The model's tensors, grouped by how they are exchanged.
            overrides: The settings that the script has given. Nexus chooses the others.
        """
        self._group = group
        self._journal = journal
        self._tensors = tensors
        self._overrides = overrides
        self._cores = len(os.sched_getaffinity(0))
        group.announce_model(count_elements(tensors.trained), merges=True)
        if overrides.every is not None and overrides.codec not in ("auto", "none"):
            # A push to the rank's own worker is not encoded, so moving an aggregator would change bits.
            group.pin_aggregators()
        negotiate(group)
        self._header_table = HeaderTable(group)
        # With this grain, a fragment has equally many chunks for each aggregator, if each rank has one beside it.
        grain = BASE_BLOCK * group.world_size if overrides.is_cycle_automatic else 0
        self._base = BaseParameters(group, BufferLayout(tensors, grain))
        self._fragments = self._base.fragments
        self._checkpoint = checkpoints.open_checkpoint(group, tensors, self._find_parts)
        self._interval = SyncInterval(overrides, self._measure_model)
        self._clock = Clock()
        self.seed = 0

        # ---- measurements ----
        # Only rank 0 keeps the measurements from the beginning of its last exchange.
        self._measurements: Measurements | None = None
        self._link_watch = LinkWatch(overrides, lambda: self._measurements)
        self._exchange_seconds = 0.0
        self._cycle_seconds = 0.0
        # The last rate that was known. An idle link has no rate.
        self._link_rate = 0
        # The batches that this process had trained when the last exchange began.
        self._process_batches = 0

        # ---- catching up after a restart ----
        # The last cycle that was in the journal when this rank joined.
        self._last_journaled_cycle = 0
        # The headers of the cycle after that, if the group had begun that cycle.
        self._headers_after_journal: SyncHeaders | None = None
        # The result of the current version from the journal, while the base may have a later result.
        self._replayed_result: CycleResult | None = None
        # The last cycle of the group when this rank joined. This rank hands over no state of an earlier cycle.
        self._live_cycle = 0

        # ---- the exchange that has begun last ----
        self._cycle: Cycle | None = None
        self._check_cycle_headers: Callable[[SyncHeaders], None] = lambda _: None
        self._transfer: Transfer | None = None
        # The batches after which the transfer starts.
        self._delay = 0
        # If this is False, the rank sends its header after the delay.
        self._has_sent_header = True

        # ---- the exchange that has ended last ----
        self._headers = self._header_table.last
        # If this is False, the momentum on the aggregators does not come from training.
        self._has_momentum = False
        self._last_cycles: dict[int, _LastCycle] = {}  # By rank.
        # The local updates that are set aside between ``begin_lag`` and ``end_lag``.
        self._unsent_update: UnsentUpdate | None = None

        # ---- saving ----
        self._wants_snapshot = True
        # The state that is being read goes into the final checkpoint, and must suit a rank that has moved.
        self._reads_final_state_for_others = False
        self._has_final_checkpoint = False
        self._keeps_weights = False  # The argument of ``meet``.

    @property
    def level(self) -> int:
        """Which formerly frozen parameters are exchanged too; 0 if there are none. See ``ModelTensors.list_levels``."""
        return self._base.layout.level

    def join(self, compare_models: Callable[[], None]) -> State:
        """Joins the other ranks. A restarted rank also prepares to repeat the steps since its snapshot.

        Returns:
            The snapshot from which this rank continues, or {} in a new training.
        """
        joining = Joining(
            self._group,
            self._header_table,
            self._base,
            self._journal,
            self._checkpoint,
            self._interval.find_codec,
            self._tensors,
        )
        starting_point = joining.find_starting_point(compare_models)
        replay_range = starting_point.replay_range
        headers = starting_point.headers
        self._link_rate = self._group.measure_link(self._base.size_bytes)
        self._clock = Clock()
        self.seed = headers.leader_header.seed if headers.is_cycle else headers.ranks[0].seed
        self._has_momentum = headers.has_momentum
        if not replay_range:
            return {}
        self.version = replay_range.first
        self._last_journaled_cycle = replay_range.last
        self._live_cycle = headers.leader_header.cycle if headers.is_cycle else replay_range.last + 1
        group_is_ahead = headers.is_cycle and headers.leader_header.cycle > replay_range.last
        self._headers_after_journal = headers if group_is_ahead else None
        self._replayed_result = self._journal.read_result(replay_range.first)
        self._wants_snapshot = False
        return self._journal.read_snapshot(replay_range.first)

    # ---- the common parameters ---------------------------------------------------------------------------

    def _common_values(self, fragment: Fragment) -> torch.Tensor:
        """Returns a fragment's merged weights after this rank's last exchange. In a replay they come from the disk."""
        if self._replayed_result:
            return self._base.slice_result(self._replayed_result, fragment)
        return fragment.base

    def write_model(self) -> None:
        """Overwrites the model with the common parameters and buffers."""
        for fragment in self._base.nonempty_fragments:
            self._fragments.write(fragment, self._common_values(fragment))

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the common values of a tensor of the model, or None if the tensor is not exchanged."""
        if self._transfer:
            self._transfer.wait_for_pushes()
        replayed = self._replayed_result
        return self._fragments.find(tensor, [replayed.base, replayed.buffers] if replayed else ())

    def find_changes(self) -> list[str]:
        """Returns the names of the model's parameters that do not have the common values."""
        return self._fragments.find_changes()

    # ---- exchanges -------------------------------------------------------------------------------------

    def _make_header(self, status: RankStatus, digest: Digest, **fields: Any) -> SyncHeader:
        """Returns the status message (sync header) that this rank sends to all ranks for the next exchange.

        Args:
            status: Whether this rank trains or has finished.
            digest: The checksums that the ranks compare.
            fields: Further fields of the message.
        """
        return SyncHeader(
            status,
            rates=digest.rates,
            weights=digest.weights,
            cycle=self.version + 1,
            seed=self.seed,
            level=self.level,
            generation=self._base.generation,
            version=self._base.version,
            **fields,
        )

    def _find_repeated_cycle(self) -> tuple[SyncHeaders | None, CycleResult | None]:
        """Looks up the next exchange, in case this rank has taken part in it before a restart.

        Returns:
            The ranks' status messages for that exchange, or None if it is new. And its merged weights, or None if this
            rank's disk lacks them.
        """
        if self.version < self._last_journaled_cycle:
            result = self._journal.read_result(self.version + 1)
            return result.headers, result
        return self._headers_after_journal, None

    @property
    def skipped(self) -> range:
        """The numbers of batches since the last exchange at which the ranks leave out an exchange that is due."""
        return self._interval.skipped

    def skip(self, batches: int) -> None:
        """Counts these batches as done, although their exchange is left out and the model gives up their updates."""
        self._interval.batches += batches

    def begin_lag(self, batches: int, may_lag: bool) -> bool:
        """Sets the local updates aside, so that the script can evaluate the last common model without an exchange.

        Args:
            batches: The batches since the last exchange began.
            may_lag: Whether the script accepts a model that lacks these batches.

        Returns:
            True if the model is the last common model until ``end_lag``. Otherwise the batches need an exchange.
        """
        last_result_suffices = self._interval.record_evaluation(batches)
        if not (last_result_suffices and batches and may_lag):
            return False
        self._clock.keep_step_time()
        try:
            common_values = [
                CommonValues(self._fragments, fragment, self._common_values(fragment))
                for fragment in self._base.nonempty_fragments
            ]
            self._unsent_update = UnsentUpdate(common_values)
        except OSError as error:
            # This rank cannot fall back to an exchange, because the other ranks make no exchange here.
            log.warning(
                "rank %d gives up its last %d batches, because it cannot keep them on its disk: %s",
                self._group.rank,
                batches,
                error.strerror or error,
            )
            self.write_model()
        if self._group.rank == 0:
            advice.log_lagging_test()
        return True

    def end_lag(self, restore_updates: bool) -> None:
        """Gives the model back the local updates that ``begin_lag`` has set aside, or discards these updates."""
        if self._unsent_update and restore_updates:
            self._unsent_update.restore()
        self._unsent_update = None

    def _measure_model(self) -> Measurements:
        """Returns the measurements for the policy that need no timing: ranks, model size, fragments and cores."""
        return Measurements(
            self._group.world_size, len(self._fragments.base), len(self._fragments.trained), cores=self._cores
        )

    def _count_delay(self, measurements: Measurements) -> int:
        """Returns how many batches this rank trains while its status message and initial weights are being sent."""
        if not policy.choose(self._overrides, measurements).overlap:
            return 0
        upload_seconds = measurements.float32_seconds / measurements.ranks if self._base.owes_first_model else 0
        return min(1 + int(upload_seconds / measurements.step_seconds), policy.STEPS_MAX)

    def _should_time_steps_first(self, cycle: Cycle, step_seconds: float) -> bool:
        """Returns whether to time a few more steps before this rank first reports its speed to the other ranks.

        The first step is a poor guide to later steps, and an expensive exchange needs a good estimate.

        Args:
            cycle: What the rank has done since the previous exchange.
            step_seconds: The measured time of one batch.
        """
        if cycle.is_closing or not self._interval.awaits_headers:
            return False
        measurements = replace(
            self._measure_model(),
            link_rate=self._link_rate,
            step_seconds=policy.estimate_step(step_seconds, self._process_batches),
        )
        if self._base.owes_first_model:
            return True
        return self.version == 0 and self._count_delay(measurements) > 0

    def _make_training_header(self, cycle: Cycle, step_seconds: float, delay: int = 0) -> SyncHeader:
        """Returns this rank's status message for an exchange, with its timings and its outer optimizer's settings.

        Args:
            cycle: What the rank has done since the previous exchange.
            step_seconds: The measured time of one batch.
            delay: The batches since this exchange began.
        """
        self._link_rate = self._group.link_rate or self._link_rate
        batches = self._interval.batches + cycle.batches
        measurements = replace(
            self._measure_model(),
            steps=batches,
            total=cycle.total,
            link_rate=self._link_rate,
            step_seconds=step_seconds if delay else policy.estimate_step(step_seconds, self._process_batches),
            exchange_seconds=self._exchange_seconds,
        )
        if self._group.rank == 0:
            self._measurements = replace(measurements, step_seconds=step_seconds)
        if self._interval.awaits_headers and not cycle.is_closing:
            delay += self._count_delay(measurements)
        if self._has_momentum:
            outer_lr, outer_momentum = self._interval.fit_outer_step(cycle.batches)
        else:
            outer_lr, outer_momentum = self._interval.choose_first_outer_step(
                replace(measurements, steps=0), cycle.batches + delay
            )
        return self._make_header(
            RankStatus.TRAINING,
            cycle.digest,
            has_time_for_snapshot=self._journal.has_time_for_snapshot,
            is_set=cycle.is_set,
            is_closing=cycle.is_closing,
            checksum=cycle.learned_checksum,
            batches=batches,
            total=cycle.total,
            delay=delay,
            epoch_end=batches + cycle.until_epoch_end if cycle.until_epoch_end else 0,
            step_seconds=measurements.step_seconds,
            exchange_seconds=measurements.exchange_seconds,
            is_slow=measurements.is_link_slow and self._overrides.is_cycle_automatic,
            link_rate=self._link_rate,
            cores=self._cores,
            outer_lr=outer_lr,
            outer_momentum=outer_momentum,
            rate_share=cycle.rate_share,
            fragments=measurements.fragments,
            release=RELEASE_0_5,
        )

    def begin(self, cycle: Cycle, check: DigestCheck) -> None:
        """Begins an exchange: sends this rank's status (sync header), and starts to send the weights unless delayed.

        A restarted rank that repeats the exchange sends no status, and uses the headers from the first time.

        Args:
            cycle: What this rank has done since the last exchange.
            check: Gets the checksums of all ranks when they arrive, and raises an error if the scripts have diverged.
        """
        all_steps_seconds, self._cycle_seconds = self._clock.lap()
        self._process_batches += cycle.batches
        with self._clock.paused():
            # The journal must have the previous result, because the aggregators keep only the newest result.
            self._journal.wait_for_result()
            self._cycle = cycle
            self._check_cycle_headers = lambda received: _check_headers(received, check)
            self._delay = 0
            headers, result = self._find_repeated_cycle()
            if headers and not headers.training:
                raise Refusal(
                    f"rank {self._group.rank} was restarted, and trains beyond the step at which it had ended"
                )
            if not headers:
                step_seconds = all_steps_seconds / cycle.batches
                if cycle.level > self.level:
                    headers = self._grow_model(self._make_training_header(cycle, step_seconds), cycle.level, check)
                elif self._should_time_steps_first(cycle, step_seconds):
                    self._delay = _TIMED_STEPS
                    self._has_sent_header = False
                else:
                    self._send_header(self._make_training_header(cycle, step_seconds))
            self._transfer = None if self._delay else self._start_transfer(cycle, headers, result)

    def _send_header(self, header: SyncHeader) -> None:
        """Starts to send this rank's status for an exchange, and then the initial weights if they are still owed.

        These weights leave after the status of all ranks has arrived, so that no status message queues behind them.
        """
        self._header_table.start(header)
        self._delay = header.delay
        self._has_sent_header = True
        if self._base.owes_first_model:
            self._delay = self._header_table.wait().delay
            self._base.start_upload()

    def _start_transfer(
        self, cycle: Cycle, headers: SyncHeaders | None = None, result: CycleResult | None = None
    ) -> Transfer:
        """Chooses at which batches the weights leave and return in this exchange, and returns the object that does it.

        Args:
            cycle: What this rank has done since the last exchange.
            headers: The ranks' status messages if they are known already, as when a restarted rank repeats an exchange.
            result: The merged weights of a repeated exchange, if this rank's disk has them.
        """
        if cycle.is_closing:
            timing = Timing()  # The script waits for the result, so nothing overlaps.
        elif self._interval.awaits_headers:
            timing = self._interval.find_timing(headers or self._header_table.wait())
        else:
            timing = self._interval.timing
        return Transfer(
            self._base,
            self._group.rank,
            timing,
            self._interval.find_codec,
            header_source=headers or self._header_table,
            check_headers=self._check_cycle_headers,
            merged=self._base.merged if headers else (),
            result=result,
            link_watch=self._link_watch,
        )

    def _grow_model(self, header: SyncHeader, level: int, check: DigestCheck) -> SyncHeaders:
        """Adds the parameters that the script has unfrozen to the exchange. Returns the status messages of all ranks.

        The aggregators get the larger model under new names (a new generation). It begins as the model of rank 0, and
        this exchange replaces it by the plain mean.

        Args:
            header: This rank's status message for the exchange.
            level: Selects which of the formerly frozen parameters are exchanged from here on.
            check: Raises an error if the checksums of the ranks show that their scripts have diverged.
        """
        growth_header = header._replace(
            level=level,
            grows=True,
            is_lean=self._base.layout.is_lean,
            is_set=True,
            version=0,
            generation=self._base.next_generation(level),
        )
        headers = self._header_table.all_gather(growth_header)
        _check_headers(headers, check)
        if not self._base.read(headers):
            raise Corrupt(f"rank {self._group.rank} cannot give the unfrozen parameters to the aggregators")
        self._journal.write_mark("generation", Mark(self._base.generation))
        self._replayed_result = None
        return headers

    def advance(self, batches: int, wait: bool, apply_results: bool) -> bool:
        """Does the work of the current exchange that is due. When the exchange ends, chooses the next sync interval.

        Args:
            batches: The batches since ``begin``.
            wait: Do all remaining work, whether it is due or not.
            apply_results: Write the results into the model.

        Returns:
            Whether the exchange has ended.
        """
        cycle = self._cycle
        assert cycle
        step_seconds = self._clock.peek() / batches if batches else self._cycle_seconds
        with self._clock.paused():
            if not self._has_sent_header and (batches >= self._delay or wait):
                self._send_header(self._make_training_header(cycle, step_seconds, delay=batches))
            if batches < self._delay and not wait:
                return False
            if not self._transfer:
                self._transfer = self._start_transfer(cycle)
            transfer = self._transfer
            has_ended = transfer.advance(batches, wait, apply_results, overwrite=cycle.is_closing)
            self._link_rate = self._group.link_rate or self._link_rate
            if not has_ended:
                return False
            headers = transfer.wait_for_headers()
            self._transfer = None
            self.is_common = batches == 0 and transfer.is_common
            self._exchange_seconds = transfer.seconds
            # A checksum of 0 means that the rank has nothing to compare.
            checksums = {header.checksum for header in headers.training.values()}
            self.learned_the_same = len(headers.training) > 1 and len(checksums) == 1 and 0 not in checksums
            self._complete_cycle(headers, transfer.result)
            log_line = self._interval.choose(headers, cycle.inner, transfer.timing)
            if log_line and self._group.rank == 0 and not transfer.result:
                log.info("%s", log_line)
            return True

    def _complete_cycle(self, headers: SyncHeaders, replayed_result: CycleResult | None) -> None:
        """Counts a finished exchange, writes its merged weights to disk for a restart, and decides on a snapshot.

        Args:
            headers: The status messages of all ranks for that exchange.
            replayed_result: The merged weights, if a restarted rank has read them from disk. Then nothing is written.
        """
        self.version += 1
        self._headers = headers
        self._replayed_result = replayed_result
        for rank, header in headers.training.items():
            self._last_cycles[rank] = _LastCycle(batches_before=self._interval.batches, batches_after=header.batches)
        if replayed_result:
            self._wants_snapshot = False
            loading.release_pages(replayed_result.base)
            return
        self._wants_snapshot = all(header.has_time_for_snapshot for header in headers.training.values())
        self._headers_after_journal = None
        self._base.version = headers.version_after
        self._has_momentum = headers.has_momentum
        if self._group.rank == 0 and headers.training:
            progress = checkpoints.count_progress(headers, self._group.world_size)
            loss = None  # The exchange does not know the loss.
            self._checkpoint.record_exchange(self._find_parts(self._current_result()), progress, loss)
        if headers.leader_header.grows:
            # Unfrozen parameters have joined. A restarted rank cannot replay that, so it needs a new full snapshot.
            self._wants_snapshot = True
        elif self._interval.is_fixed or self.every >= _JOURNALED_STEPS_MIN:
            size_bytes = FLOAT32_BYTES * sum(len(fragment.base) for fragment in self._fragments)
            self._journal.append(self.version, self._current_result(), size_bytes)

    def _current_result(self) -> CycleResult:
        """Returns the merged weights with the ranks' last status messages and the time taken, as a record to save."""
        return self._base.as_result(self._headers, self._cycle_seconds)

    def _find_parts(self, result: CycleResult) -> AggregatorParts:
        """Returns under which names and merge count the aggregators have the merged weights in ``result``.

        With that, the worker can get the model for a checkpoint from the aggregators. The answer is empty if the
        weights were uploaded anew or have changed their size since ``result``.
        """
        headers = result.headers
        fragments = self._fragments
        if not headers or not headers.is_cycle or headers.leader_header.generation != self._base.generation:
            return AggregatorParts()
        if result.size != len(fragments.base) or len(result.buffers) != len(fragments.buffers.base):
            return AggregatorParts()
        arrays = []
        if len(result.base):
            arrays.append((result.base, self._base.count_elements_by_name(fragments.trained)))
        if len(result.buffers):
            arrays.append((result.buffers, self._base.count_elements_by_name([fragments.buffers])))
        return AggregatorParts(arrays, step=headers.version_after)

    # ---- the state of this rank --------------------------------------------------------------------------

    @property
    def is_state_requested(self) -> bool:
        """Whether a rank that has lost its state waits for this rank's, or may take it from the final checkpoint."""
        headers = self._headers
        leads_lost_ranks = bool(headers.lost) and headers.is_cycle and headers.leader == self._group.rank
        has_caught_up = self.version >= self._live_cycle
        return (leads_lost_ranks and has_caught_up) or self._reads_final_state_for_others

    @property
    def _wants_checkpoint(self) -> bool:
        """Whether to write the group's checkpoint: only rank 0 does, when a checkpoint is due or the job ends."""
        if self._group.rank != 0 or self._replayed_result or self._has_final_checkpoint:
            return False
        return self.version > 0 and (self._checkpoint.is_due() or is_job_ending())

    @property
    def wants_state(self) -> bool:
        """Whether the learner must call ``save``: for a snapshot, for a checkpoint, or for a lost rank."""
        return self._wants_snapshot or self._wants_checkpoint or self.is_state_requested

    def _make_checkpoint(self, read_state: Callable[[], State]) -> checkpoints.FixedCheckpoint:
        """Returns the contents of a checkpoint. If the job ends, they include the outer momentum for the next job."""
        headers = self._headers
        uses_momentum = self._has_momentum and headers.is_cycle and headers.leader_header.outer_momentum != 0
        saves_momentum = uses_momentum and is_job_ending()
        state = read_state()
        result = self._current_result()
        momentum = self._base.read_momentum() if saves_momentum else None
        return checkpoints.FixedCheckpoint(state, result, momentum=momentum)

    def save(self, read_state: Callable[[], State], can_continue: bool) -> None:
        """Hands this rank's state to lost ranks, and starts a snapshot and a checkpoint if they are due.

        Args:
            read_state: Returns the state.
            can_continue: Whether a restarted loop could continue from this moment. If not, nothing is saved, and lost
                ranks must ask again.
        """
        with self._clock.paused():
            if self.is_state_requested:
                self._hand_over_state(read_state if can_continue else None)
            if can_continue and self._wants_snapshot:
                self._journal.start_snapshot(self.version, read_state, self._current_result())
            if can_continue and self._wants_checkpoint:
                contents = self._make_checkpoint(read_state)
                self._checkpoint.start_write(
                    self.version, contents.to_dict(), contents.steady_tensors, self._fragments.background
                )
            self._wants_snapshot = False
        if self.version == 0:
            # What the script has done before its first batch is no part of a step.
            self._clock.resume()

    def save_now(self, read_state: Callable[[], State]) -> None:
        """Writes a checkpoint at once, because the rank must stop.

        Does nothing before the first exchange, during a replay, and after the final checkpoint.
        """
        if self.version and not self._replayed_result and not self._has_final_checkpoint:
            self._checkpoint.write(self.version, self._make_checkpoint(read_state).to_dict())

    def save_last(self, batches: int | None) -> None:
        """Writes the newest common model into a checkpoint, because the rank ends."""
        if self._transfer or self._replayed_result:
            # The base is changing, or may be ahead of this rank. So only the journal has a usable result.
            checkpoints.write_last(self._checkpoint, self._journal, self._tensors)
        else:
            checkpoints.write_last(self._checkpoint, self._journal, self._tensors, self.version, self._current_result())

    def _hand_over_state(self, read_state: Callable[[], State] | None) -> None:
        """Sends this rank's training state to the ranks that have lost theirs, through a temporary file.

        If ``read_state`` is None, the state cannot be read here, and these ranks are told to ask again.
        """
        path = self._journal.folder.with_suffix(".sent")
        try:
            if read_state:
                state = read_state()
                skipped = self._count_skipped_batches(Snapshot.from_dict(state).since)
                write_state(path, {**state, handover.SKIPPED: skipped}, flush=False)
            handover.send(
                path if read_state else None, self._group.rank, self._headers.lost, self.version, self._exchange_seconds
            )
        finally:
            path.unlink(missing_ok=True)
        self._live_cycle = self.version + 1

    def _count_skipped_batches(self, batches_since_exchange: int) -> dict[int, list[int]]:
        """Returns for each rank that has lost its state how many batches it skips by going on at this rank's position.

        Each rank gets two numbers: the first holds if its last exchange was completed, and the second if it was not.
        """
        position = self._interval.batches + batches_since_exchange
        # For a rank that this process has not seen training, assume that it was lost two cycles ago.
        guess = max(self._interval.batches - 2 * self.every, 0)
        skipped = {}
        for rank in self._headers.lost:
            last_cycle = self._last_cycles.get(rank, _LastCycle(guess, guess))
            skipped[rank] = [position - last_cycle.batches_after, position - last_cycle.batches_before]
        return skipped

    # ---- the end -----------------------------------------------------------------------------------------

    def _model_checksum(self) -> int:
        """Returns a 32-bit checksum of the model's current weights, which may differ from the common weights."""
        return sum(checksum(values) for _, values in self._fragments.read_each()) % 2**32

    def _write_final_checkpoint(self, header: SyncHeader, read_state: Callable[[], State]) -> None:
        """Writes the checkpoint of the finished training, once. It has the script's own weights if these are final."""
        if not self.version or self._has_final_checkpoint:
            return
        # A state for other ranks includes the models of earlier epochs. On a slow uplink, which does not carry them,
        # they would only delay the file.
        copy_seconds = self._base.size_bytes / (self._link_rate or math.inf)
        self._reads_final_state_for_others = copy_seconds < _QUICK_COPY_S
        state = read_state()
        self._reads_final_state_for_others = False
        self._has_final_checkpoint = True
        result = self._replayed_result or self._current_result()
        changed = final_weights.read_changed([self._fragments]) if self._keeps_weights else None
        if changed:
            result = replace(result, base=changed[0].parameters, buffers=changed[0].buffers)
        checkpoints.write_final(self._checkpoint, header, state, result, is_changed=bool(changed))

    def _report_finished(self, header: SyncHeader, read_state: Callable[[], State]) -> SyncHeaders:
        """Tells the other ranks that this rank's script has ended, and returns the headers of all ranks.

        The ranks leave when all have reported that. From then on only the checkpoint can help a rank that moves, so
        rank 0 writes the final checkpoint first.
        """
        if self._group.rank == 0:
            self._write_final_checkpoint(header, read_state)
        try:
            return self._header_table.all_gather(header)
        except Deadline:
            # This rank leaves, although rank 0 may still evaluate the model. So rank 1 writes the checkpoint.
            if self._group.rank == 1:
                self._write_final_checkpoint(header, read_state)
            raise

    def meet(
        self, digest: Digest, changed: bool, check: DigestCheck, read_state: Callable[[], State], keeps_weights: bool
    ) -> bool:
        """Waits until the scripts of all ranks have ended, and meanwhile serves ranks that have lost their state.

        Args:
            digest: The final checksums of this rank.
            changed: The model does not have the last merged weights.
            check: Gets the checksums of all ranks, and may raise an error.
            read_state: Returns the state for the final checkpoint.
            keeps_weights: The model's current weights are the final weights.

        Returns:
            Whether all ranks have the same parameters.
        """
        self._keeps_weights = keeps_weights
        own_checksum = self._model_checksum() if changed else checksum(self._fragments.base)
        while True:
            self._journal.wait_for_writes()
            if not self._journal.reaches(self.version) and not self._replayed_result and not self._headers.is_end:
                # Soon no other rank can give this rank a state, so its own journal must be complete.
                self._journal.write_snapshot(self.version, read_state, self._current_result())
            headers, result = self._find_repeated_cycle()
            if not headers:
                header = self._make_header(RankStatus.FINISHED, digest, checksum=own_checksum).with_final_digest(digest)
                headers = self._report_finished(header, read_state)
            check(headers.digests)
            # A rank that restarts reads the first model from the aggregators, so a deferred upload must happen.
            self._base.start_upload()
            self._base.wait_for_upload()
            if headers.is_end:
                self._journal.write_mark("end", Mark(headers=headers))
                return {header.checksum for header in headers.ranks.values()} == {own_checksum}
            # A rank has moved, and needs the state.
            self._cycle_seconds = 0.0
            self._complete_cycle(headers, result)
            self._wants_snapshot = False
            self.save(read_state, can_continue=True)
