"""One exchange of a rank, from its sync header to the return of its last fragment.

TIMING ---- the header leaves ----> DELAYING ---- the delay ends ----> TRANSFERRING

If the sync headers are known already, as after a restart, the transfer starts at once.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto

from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.exchange import Cycle
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.fixed.reporter import Reporter
from nexus.torch.fixed.sync_header import HeaderTable, SyncHeaders
from nexus.torch.fixed.transfer import Timing, Transfer

_TIMED_STEPS = 2


class _Phase(Enum):
    #: The rank measures up to ``_TIMED_STEPS`` further steps for its sync header.
    TIMING = auto()
    #: The rank trains while the sync headers, and perhaps the first model, travel.
    DELAYING = auto()
    #: The fragments travel, so the base changes.
    TRANSFERRING = auto()


class RunningExchange:
    """The exchange at the end of ``cycle``, for whose batches the script has needed ``cycle_seconds``."""

    def __init__(
        self,
        cycle: Cycle,
        cycle_seconds: float,
        check_headers: Callable[[SyncHeaders], None],
        base: BaseParameters,
        header_table: HeaderTable,
        interval: SyncInterval,
        reporter: Reporter,
    ):
        self.cycle = cycle
        self.cycle_seconds = cycle_seconds
        self._check_headers = check_headers
        self._base = base
        self._header_table = header_table
        self._interval = interval
        self._reporter = reporter
        self._phase = _Phase.TIMING
        # The batches after which the transfer starts.
        self._delay = 0
        self.transfer: Transfer | None = None

    def _check(self) -> None:
        assert bool(self.transfer) == (self._phase is _Phase.TRANSFERRING)
        if self.cycle.is_closing:
            assert self._phase is not _Phase.TIMING
        if self._phase is not _Phase.TIMING:
            assert not self._base.owes_first_model

    def send_header(self, step_seconds: float, batches: int = 0) -> None:
        """Starts to send this rank's sync header, ``batches`` batches after the beginning of the exchange."""
        assert self._phase is _Phase.TIMING
        header = self._reporter.make_training_header(self.cycle, step_seconds, delay=batches)
        self._header_table.start(header)
        self._delay = header.delay
        if self._base.owes_first_model:
            # The first model leaves after all sync headers have arrived, so that none queues behind it.
            self._delay = self._header_table.wait().delay
            self._base.start_upload()
        self._phase = _Phase.DELAYING

    def start_transfer(self, headers: SyncHeaders | None = None, result: CycleResult | None = None) -> None:
        """Chooses at which batches the fragments travel. The arguments are what is known of the exchange already."""
        assert self._phase is (_Phase.TIMING if headers else _Phase.DELAYING)
        if self.cycle.is_closing:
            timing = Timing()  # The script waits for the result, so nothing overlaps.
        elif self._interval.awaits_headers:
            timing = self._interval.find_timing(headers or self._header_table.wait())
        else:
            timing = self._interval.timing
        self.transfer = Transfer(
            self._base,
            timing,
            self._interval.find_codec,
            header_source=headers or self._header_table,
            check_headers=self._check_headers,
            merged=self._base.merged if headers else (),
            result=result,
            link_watch=self._reporter.link_watch,
        )
        self._phase = _Phase.TRANSFERRING

    def advance(self, batches: int, step_seconds: float, wait: bool, apply_results: bool) -> Transfer | None:
        """Does the work of ``Exchange.advance``. Returns the transfer if it has ended."""
        if self._phase is _Phase.TIMING and (wait or batches >= _TIMED_STEPS):
            self.send_header(step_seconds, batches)
        if self._phase is _Phase.DELAYING and (wait or batches >= self._delay):
            self.start_transfer()
        self._check()
        if not self.transfer:
            return None
        has_ended = self.transfer.advance(batches, wait, apply_results, overwrite=self.cycle.is_closing)
        self._reporter.update_link_rate()
        return self.transfer if has_ended else None
