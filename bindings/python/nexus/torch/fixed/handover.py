"""Sends the state of one rank to ranks that have lost theirs, from disk to disk.

If a transfer fails, the lost rank asks again in the next cycle.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import torch

from nexus.communicator import Communicator
from nexus.errors import Error
from nexus.torch.core.rank import log

#: In the state that is sent, for each lost rank: the batches that it skips if its last cycle has counted, and if not.
SKIPPED = "skipped"
_PIECE_BYTES = 4 << 20
#: A lost rank waits before the sender begins. If it does not answer in so many seconds, it has given up.
_ANSWER_SECONDS = 20.0


def _pieces(size: int) -> Iterator[memoryview]:
    buffer = memoryview(bytearray(min(size, _PIECE_BYTES)))
    return (buffer[: size - start] for start in range(0, size, _PIECE_BYTES))


def _number(value: int = 0) -> torch.Tensor:
    return torch.tensor([value], device="cpu")


def send(path: Path | None, sender: int, receivers: Iterable[int], cycle: int, exchange_seconds: float = 0.0) -> None:
    """Sends a file. None: the receivers must ask again.

    exchange_seconds: of the last exchange.
    The results of a receiver with a slow link may be on their way for so long."""
    timeout = _ANSWER_SECONDS + exchange_seconds
    for receiver in receivers:
        try:
            with Communicator([sender, receiver], name=f"state after cycle {cycle}", timeout=timeout) as pair:
                pair.receive(_number(), 1)
                pair.set_timeout(None)
                size = path.stat().st_size if path else 0
                pair.send(_number(size), 1)
                if path:
                    with path.open("rb") as file:
                        for piece in _pieces(size):
                            file.readinto(piece)
                            pair.send(piece, 1)
        except (Error, OSError) as error:
            log.warning("rank %d has not got the state of rank %d: %s", receiver, sender, error)


def receive(path: Path, sender: int, receiver: int, cycle: int) -> bool:
    """Returns whether the file has arrived. Raises OSError if it cannot be written."""
    try:
        with Communicator([sender, receiver], name=f"state after cycle {cycle}") as pair:
            size = _number()
            pair.send(size, 0)
            pair.receive(size, 0)
            path.parent.mkdir(exist_ok=True)
            with path.open("wb") as file:
                for piece in _pieces(int(size)):
                    pair.receive(piece, 0)
                    file.write(piece)
            return bool(size)
    except Error as error:
        log.warning("rank %d has not got the state of rank %d, and asks again: %s", receiver, sender, error)
        return False
