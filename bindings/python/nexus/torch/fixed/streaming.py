"""The exchange of a fixed job: the model travels in fragments, and the aggregators run the outer optimizer."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import torch

from nexus.errors import Corrupt, Deadline
from nexus.group import BASE_BLOCK, Group
from nexus.torch.core.data.duplicates import are_duplicates
from nexus.torch.core.exchange import BufferLayout, CommonValues, Overrides, count_elements
from nexus.torch.core.model import ModelTensors, wait_for_gpus
from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import State
from nexus.torch.fixed.base import BaseParameters, checksum
from nexus.torch.fixed.exchange import Clock, Cycle, Digest, DigestCheck, Exchange, Rank0Ended, ReadState
from nexus.torch.fixed.handover import StateSender
from nexus.torch.fixed.history import CycleHistory
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.joining import Joining
from nexus.torch.fixed.journal import CycleResult, Journal, Mark
from nexus.torch.fixed.reporter import Reporter
from nexus.torch.fixed.running import RunningExchange
from nexus.torch.fixed.saver import Saver
from nexus.torch.fixed.sync_header import HeaderTable, SyncHeader, SyncHeaders
from nexus.torch.legacy import RELEASE_0_4


def _check_headers(headers: SyncHeaders, check: DigestCheck) -> None:
    """Raises an error if the ranks' scripts have diverged, or have unfrozen parameters at different steps."""
    if 0 not in headers.ranks:
        raise Rank0Ended("rank 0 has ended the training")
    check(headers.digests)
    if len({(header.level, header.grows) for header in headers.training.values()}) > 1:
        raise Refusal(
            "the ranks have unfrozen parameters at different steps: let that depend only on the epoch or the step"
        )


class StreamingExchange(Exchange):
    """The exchange of a job with several ranks. It connects the parts that keep the state, and none calls it back."""

    _interval: SyncInterval

    def __init__(self, group: Group, journal: Journal, tensors: ModelTensors, overrides: Overrides):
        self._group = group
        self._journal = journal
        self._tensors = tensors
        group.announce_model(count_elements(tensors.trained), merges=True)
        if overrides.every is not None and overrides.codec not in ("auto", "none"):
            # A push to the rank's own worker is not encoded, so moving an aggregator would change bits.
            group.pin_aggregators()
        # The aggregators of such a job may have stored the training in the form of that release.
        began_under_0_4 = group.oldest_release <= RELEASE_0_4
        self._header_table = HeaderTable(group, began_under_0_4)
        # With this grain, a fragment has equally many chunks for each aggregator, if each rank has one beside it.
        grain = BASE_BLOCK * group.world_size if overrides.is_cycle_automatic and not began_under_0_4 else 0
        self._base = BaseParameters(group, BufferLayout(tensors, grain))
        self._interval = SyncInterval(overrides, self._base.measure)
        self._clock = Clock()
        self._history = CycleHistory(self._base, journal)
        self._reporter = Reporter(group, self._base, self._history, journal, self._interval)
        self._saver = Saver(group, self._base, self._history, journal, tensors, overrides)
        self._sender = StateSender(group.rank, journal.folder.with_suffix(".sent"), self._history, self._interval)
        self._running: RunningExchange | None = None

    @property
    def version(self) -> int:
        return self._history.version

    @property
    def level(self) -> int:
        return self._base.layout.level

    def join(self, compare_models: Callable[[], None]) -> State:
        joining = Joining(
            self._group,
            self._header_table,
            self._base,
            self._journal,
            self._saver.checkpoint,
            self._interval.find_codec,
            self._tensors,
        )
        replay_range, headers = joining.find_starting_point(compare_models)
        self._reporter.measure_link()
        self._clock = Clock()
        self._history.start(replay_range, headers)
        self.seed = self._history.seed
        if replay_range:
            return self._journal.read_snapshot(replay_range.first)
        self._saver.begin_training()
        return {}

    # ---- the base ----

    def write_model(self) -> None:
        for fragment in self._base.nonempty_fragments:
            self._base.fragments.write(fragment, self._history.read_base(fragment))

    def list_base(self) -> list[CommonValues]:
        return [
            CommonValues(self._base.fragments, fragment, self._history.read_base(fragment))
            for fragment in self._base.nonempty_fragments
        ]

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        if self._running and self._running.transfer:
            self._running.transfer.wait_for_pushes()
        result = self._history.result
        return self._base.fragments.find(tensor, [result.base, result.buffers])

    def find_changes(self) -> list[str]:
        return self._base.fragments.find_changes()

    # ---- exchanges ----

    @property
    def skipped(self) -> range:
        return self._interval.skipped

    def skip(self, batches: int) -> None:
        self._interval.batches += batches

    def record_evaluation(self, batches: int, may_lag: bool) -> bool:
        assert not self._running
        last_result_suffices = self._interval.record_evaluation(batches)
        if not (last_result_suffices and batches and may_lag):
            return False
        self._clock.keep_step_time()
        return True

    def begin(self, cycle: Cycle, check: DigestCheck) -> None:
        assert not self._running
        if not self._interval.choice.overlap:  # The exchange would wait for the last step, and hide its time.
            wait_for_gpus(self._tensors.learned.values())
        all_steps_seconds, cycle_seconds = self._clock.lap()
        step_seconds = all_steps_seconds / cycle.batches
        reporter = self._reporter
        reporter.count_batches(cycle.batches)
        with self._clock.paused():
            # The journal must have the previous result, because the aggregators keep only the newest result.
            self._journal.wait_for_result()
            headers, result = self._history.find_next()
            if headers and not headers.training:
                raise Refusal(
                    f"rank {self._group.rank} was restarted, and trains beyond the step at which it had ended"
                )
            if not headers and cycle.level > self.level:
                headers = self._grow_model(reporter.make_training_header(cycle, step_seconds), cycle.level, check)
            check_headers = partial(_check_headers, check=check)
            self._running = RunningExchange(
                cycle, cycle_seconds, check_headers, self._base, self._header_table, self._interval, reporter
            )
            if headers:
                self._running.start_transfer(headers, result)
            elif not reporter.should_time_steps_first(cycle, step_seconds):
                self._running.send_header(step_seconds)

    def _grow_model(self, header: SyncHeader, level: int, check: DigestCheck) -> SyncHeaders:
        """Adds the parameters that the script has unfrozen to the base. Returns the sync headers of all ranks.

        The aggregators get the larger model as a new generation. It begins as the model of rank 0, and this exchange
        replaces it by the plain mean.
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
        self._history.record_growth()
        return headers

    def advance(self, batches: int, wait: bool, apply_results: bool) -> bool:
        running = self._running
        assert running
        step_seconds = self._clock.peek() / batches if batches else running.cycle_seconds
        with self._clock.paused():
            transfer = running.advance(batches, step_seconds, wait, apply_results)
            if not transfer:
                return False
            headers = transfer.wait_for_headers()
            self.is_common = batches == 0 and transfer.is_common
            self.learned_the_same = are_duplicates([header.checksum for header in headers.training.values()])
            self._reporter.record_exchange(transfer.seconds)
            self._complete_cycle(headers, transfer.result, running.cycle_seconds)
            log_line = self._interval.choose(headers, running.cycle.inner, transfer.timing)
            if log_line and self._group.rank == 0 and not transfer.result:
                log.info("%s", log_line)
            return True

    def _complete_cycle(self, headers: SyncHeaders, replayed: CycleResult | None, seconds: float) -> None:
        self._history.complete(headers, replayed, seconds)
        self._running = None
        self._sender.record_cycle()
        self._saver.record_cycle(self._interval)

    # ---- the state of this rank ----

    @property
    def wants_state(self) -> bool:
        return self._saver.is_due or self._sender.is_requested

    def save(self, read_state: ReadState, can_continue: bool) -> None:
        assert not self._running
        with self._clock.paused():
            if self._sender.is_requested:
                self._sender.answer(read_state if can_continue else None, self._reporter.exchange_seconds)
            self._saver.save(read_state, can_continue)
        if self.version == 0:
            # What the script has done before its first batch is no part of a step.
            self._clock.resume()

    def save_now(self, read_state: ReadState) -> None:
        self._saver.save_now(read_state)

    def save_last(self, batches: int | None) -> None:
        self._saver.save_last(is_base_changing=bool(self._running and self._running.transfer))

    # ---- the end ----

    def _report_finished(self, header: SyncHeader, read_state: ReadState, keeps_weights: bool) -> SyncHeaders:
        """Tells the other ranks that this rank's script has ended, and returns the sync headers of all ranks.

        The ranks leave when all have reported that. From then on only the checkpoint can help a rank that moves, so
        rank 0 writes the final checkpoint first.
        """
        if self._group.rank == 0:
            self._saver.save_final(header, read_state, keeps_weights, self._reporter.link_rate)
        try:
            return self._header_table.all_gather(header)
        except Deadline:
            # This rank leaves, although rank 0 may still evaluate the model. So rank 1 writes the checkpoint.
            if self._group.rank == 1:
                self._saver.save_final(header, read_state, keeps_weights, self._reporter.link_rate)
            raise

    def meet(
        self, digest: Digest, changed: bool, check: DigestCheck, read_state: ReadState, keeps_weights: bool
    ) -> bool:
        assert not self._running
        own_checksum = self._base.checksum_model() if changed else checksum(self._base.fragments.base)
        while True:
            # Soon no other rank can give this rank a state.
            self._saver.complete_journal(read_state)
            headers, result = self._history.find_next()
            if not headers:
                header = self._reporter.make_final_header(digest, own_checksum)
                headers = self._report_finished(header, read_state, keeps_weights)
            check(headers.digests)
            # A rank that restarts reads the first model from the aggregators, so a deferred upload must happen.
            self._base.start_upload()
            self._base.wait_for_upload()
            if headers.training:  # These ranks end after this process has exited.
                return True
            if headers.is_end:
                self._journal.write_mark("end", Mark(headers=headers))
                return {header.checksum for header in headers.ranks.values()} == {own_checksum}
            # A rank has moved, and needs the state.
            self._complete_cycle(headers, result, seconds=0.0)
            self.save(read_state, can_continue=True)
