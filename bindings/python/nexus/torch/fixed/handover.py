"""Sends the state of one rank to ranks that have lost their state, from disk to disk.

If a handover fails, the lost rank asks again in the next cycle.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

import torch

from nexus.communicator import Communicator
from nexus.errors import Error
from nexus.torch.core.rank import log
from nexus.torch.core.state import Snapshot, write_state
from nexus.torch.fixed.exchange import ReadState
from nexus.torch.fixed.history import CycleHistory
from nexus.torch.fixed.interval import SyncInterval

#: A key in the state that is sent. Its value has two numbers for each lost rank: the batches that the rank skips if
#: its last cycle has counted, and the batches that it skips otherwise.
SKIPPED = "skipped"
_PIECE_BYTES = 4 << 20
#: A lost rank is waiting before the sender begins. If it does not answer within this time, it has given up.
_ANSWER_SECONDS = 20.0
# The positions of the two ranks in their communicator.
_SENDER = 0
_RECEIVER = 1


def _piece_buffers(size: int) -> Iterator[memoryview]:
    """Yields a buffer for each piece of a file of ``size`` bytes. All of them share the same memory."""
    buffer = memoryview(bytearray(min(size, _PIECE_BYTES)))
    return (buffer[: size - start] for start in range(0, size, _PIECE_BYTES))


def _number_message(value: int = 0) -> torch.Tensor:
    """Returns a tensor with one integer, which a communicator can send or receive into."""
    return torch.tensor([value], device="cpu")


def send(path: Path | None, sender: int, receivers: Iterable[int], cycle: int, exchange_seconds: float = 0.0) -> None:
    """Sends a file with the state after ``cycle`` to each receiver. A failure only gives a warning.

    Args:
        path: None tells the receivers to ask again.
        exchange_seconds: A receiver with a slow link may need that long to get its results, and answers only
            afterwards.
    """
    timeout = _ANSWER_SECONDS + exchange_seconds
    for receiver in receivers:
        try:
            with Communicator([sender, receiver], name=f"state after cycle {cycle}", timeout=timeout) as pair:
                # The receiver first says that it is ready.
                pair.receive(_number_message(), _RECEIVER)
                pair.set_timeout(None)
                size = path.stat().st_size if path else 0
                pair.send(_number_message(size), _RECEIVER)
                if path:
                    with path.open("rb") as file:
                        for piece in _piece_buffers(size):
                            file.readinto(piece)
                            pair.send(piece, _RECEIVER)
        except (Error, OSError) as error:
            log.warning("rank %d has not got the state of rank %d: %s", receiver, sender, error)


def receive(path: Path, sender: int, receiver: int, cycle: int) -> bool:
    """Receives the state after ``cycle`` into a file, and returns whether it has arrived. May raise ``OSError``."""
    try:
        with Communicator([sender, receiver], name=f"state after cycle {cycle}") as pair:
            size = _number_message()
            # The first message only says that this rank is ready.
            pair.send(size, _SENDER)
            pair.receive(size, _SENDER)
            path.parent.mkdir(exist_ok=True)
            with path.open("wb") as file:
                for piece in _piece_buffers(int(size)):
                    pair.receive(piece, _SENDER)
                    file.write(piece)
            return bool(size)
    except Error as error:
        log.warning("rank %d has not got the state of rank %d, and asks again: %s", receiver, sender, error)
        return False


class _LastCycle(NamedTuple):
    """The batches that a rank had trained at the two ends of the last cycle in which it took part."""

    batches_before: int
    batches_after: int


class _Phase(Enum):
    #: No rank waits for the state of this rank.
    IDLE = auto()
    #: The lost ranks of the last cycle wait for it.
    REQUESTED = auto()


class StateSender:
    """Notices when lost ranks wait for this rank's state, and sends it through the temporary file ``path``."""

    def __init__(self, rank: int, path: Path, history: CycleHistory, interval: SyncInterval):
        self._rank = rank
        self._path = path
        self._history = history
        self._interval = interval
        self._phase = _Phase.IDLE
        self._last_cycles: dict[int, _LastCycle] = {}  # By rank.

    @property
    def is_requested(self) -> bool:
        return self._phase is _Phase.REQUESTED

    def record_cycle(self) -> None:
        """Reads the sync headers of the last cycle. Call it before the sync interval moves on."""
        headers = self._history.headers
        for rank, header in headers.training.items():
            self._last_cycles[rank] = _LastCycle(self._interval.batches, header.batches)
        leads_lost_ranks = headers.lost and headers.is_cycle and headers.leader == self._rank
        self._phase = _Phase.REQUESTED if leads_lost_ranks and self._history.has_caught_up else _Phase.IDLE

    def answer(self, read_state: ReadState | None, exchange_seconds: float) -> None:
        """Sends the state to the lost ranks. Without ``read_state``, it tells them to ask again."""
        lost = self._history.headers.lost
        assert self._phase is _Phase.REQUESTED
        assert lost and self._rank not in lost
        try:
            if read_state:
                state = read_state(for_others=True)
                position = self._interval.batches + Snapshot.from_dict(state).since
                skipped = {rank: self._count_skipped_batches(rank, position) for rank in lost}
                write_state(self._path, {**state, SKIPPED: skipped}, flush=False)
            send(self._path if read_state else None, self._rank, lost, self._history.version, exchange_seconds)
        finally:
            self._path.unlink(missing_ok=True)
        self._phase = _Phase.IDLE

    def _count_skipped_batches(self, rank: int, position: int) -> list[int]:
        """Returns the two numbers of ``SKIPPED`` for a rank that continues after ``position`` batches."""
        # For a rank that this process has not seen training, assume that it was lost two cycles ago.
        guess = max(self._interval.batches - 2 * self._interval.every, 0)
        last_cycle = self._last_cycles.get(rank, _LastCycle(guess, guess))
        return [position - last_cycle.batches_after, position - last_cycle.batches_before]
