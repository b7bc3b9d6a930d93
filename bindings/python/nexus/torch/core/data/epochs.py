"""The position of a loop in its share of the data."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields, replace
from itertools import islice
from typing import Any, Protocol

from nexus.torch.core.data.share import Share
from nexus.torch.core.data.streams import Stream
from nexus.torch.core.state import generators


@dataclass
class Position:
    """A position in the data. Snapshots contain its fields in this order."""

    number: int = -1  # of the pass
    given: int = 0  # batches that the loop has got in this pass
    ended: bool = False  # the loop has left the pass
    start: dict[str, Any] = field(default_factory=generators.get)  # the generators, as the pass began
    unused: int = 0  # earlier passes that did not train. The ranks may differ in them.
    trains: bool = True  # this pass does
    pending: int = 0  # batches since the last step: their gradients are accumulated
    period: int = 1  # the most batches that a step has needed

    def resize(self, ratio: float) -> Position:
        """Returns the same place in the data for ranks that have so many times the batches. It follows a step."""
        return replace(self, given=int((self.given - self.pending) * ratio) // self.period * self.period, pending=0)

    def encode(self) -> list[Any]:
        return [getattr(self, one.name) for one in fields(self)]


class EpochListener(Protocol):
    """What a loop with the two lines tells a training about its passes over a loader."""

    @property
    def returning(self) -> bool: ...

    def begin_pass(self) -> None: ...

    def restore_model(self) -> None: ...

    def restore(self) -> None: ...

    def after_batch(self) -> None: ...

    def merge(self) -> None: ...

    def leave_pass(self) -> None: ...


class EpochIterator:
    """Gives a loop its batches, and counts them.

    share, stream: one of them if Nexus divides the data. steps: since the loop got its last batch.
    """

    def __init__(self, share: Share | None = None, stream: Stream | None = None):
        self.share, self.stream, self.position, self.steps = share, stream, Position(), 0

    @property
    def until_end(self) -> int:
        """The batches until this pass ends, or after its last batch until the next one ends. 0: not known."""
        length = len(self.share) if self.share else 0
        return max(length - self.position.given, 0) or length

    def begin(self, trains: bool) -> None:
        """Moves to the next pass."""
        last = self.position
        self.position = Position(
            last.number + 1,
            unused=last.unused + (not last.trains),
            trains=trains,
            pending=last.pending,
            period=last.period,
        )

    def open(self, start: Callable[[], Iterator[Any]], target: Position | None) -> tuple[Iterator[Any], list[Any]]:
        """Returns the batches of this pass that follow the target. If it must load the others, also the last of them."""
        given = 0
        if target:
            generators.set(target.start)  # a loader without a sampler gives the same batches again
            self.position, given = replace(target, ended=False), target.given
        if self.stream:
            self.stream.begin(self.position.number - self.position.unused)
        if not self.share:
            batches = self._follow(start(), start) if self.stream and self.stream.is_dealt else start()
            return batches, list(islice(batches, given - 1, given)) if given else []
        self.share.begin(self.position.number - self.position.unused)
        self.share.skipped = given
        batches = start()
        self.share.draw()  # now, as without Nexus, not after a restore has set the generators
        return batches, []

    def _follow(self, batches: Iterator[Any], start: Callable[[], Iterator[Any]]) -> Iterator[Any]:
        """Continues with the whole stream as soon as it is no longer dealt out."""
        for given, batch in enumerate(batches, 1):
            yield batch
            if self.stream and not self.stream.is_dealt:
                yield from islice(start(), given, None)
                return

    def begin_batch(self, position: Position) -> None:
        position.given += 1
        self.steps = 0

    def end_batch(self, position: Position) -> None:
        position.trains = True
        if self.steps:
            position.period = max(position.period, position.pending + 1)
        position.pending = 0 if self.steps else position.pending + 1
