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
    """The position of a training loop in its data. Snapshots contain the fields in this order."""

    #: The number of the epoch; -1 before the first epoch.
    epoch: int = -1
    #: The number of batches that the loop has received in this epoch.
    batches_given: int = 0
    #: Whether the loop has left the epoch.
    ended: bool = False
    #: The state of the random number generators at the beginning of the epoch.
    start_generators: dict[str, Any] = field(default_factory=generators.get_state)
    #: The number of earlier epochs that did not train. The ranks may differ in these epochs.
    untrained_epochs: int = 0
    #: Whether this epoch trains.
    trains: bool = True
    #: The number of batches since the last step of the optimizer. Their gradients are accumulated.
    pending_batches: int = 0
    #: The most batches that a step has needed.
    batches_per_step: int = 1

    def resize(self, ratio: float) -> Position:
        """Returns the same place for a rank with ``ratio`` times the batches, rounded down to the end of a step."""
        stepped_batches = self.batches_given - self.pending_batches
        steps = int(stepped_batches * ratio) // self.batches_per_step
        return replace(self, batches_given=steps * self.batches_per_step, pending_batches=0)

    def encode(self) -> list[Any]:
        """Returns the values of the fields as a list, which is how a snapshot stores the position."""
        return [getattr(self, definition.name) for definition in fields(self)]


class EpochListener(Protocol):
    """A training that is told how a script's own loop moves through the epochs and batches of its loader."""

    @property
    def is_catching_up(self) -> bool:
        """Whether this is a restarted rank whose script has not reached the saved position yet."""

    def begin_epoch(self) -> None:
        """Tells the training that the loop begins to iterate over the loader."""

    def restore_model(self) -> None:
        """Gives the model its saved weights, while a restarted rank repeats an epoch that it had finished before."""

    def restore(self) -> None:
        """Restores the saved state when a restarted script has reached its position. Otherwise does nothing."""

    def after_batch(self) -> None:
        """Tells the training that the loop has finished a batch, and asks for the next batch."""

    def merge(self) -> None:
        """Tells the training that the loop is between two epochs, where DiLoCo merges the models of the ranks."""

    def leave_epoch(self) -> None:
        """Tells the training that the loop has left an epoch without exhausting the iterator, as with ``break``."""


class EpochIterator:
    """The source of a loop's batches, which counts epochs and batches, and can continue from a saved position.

    Attributes:
        steps: The number of optimizer steps since the loop received its last batch.
    """

    def __init__(self, share: Share | None = None, stream: Stream | None = None):
        self.share = share
        self.stream = stream
        self.position = Position()
        self.steps = 0

    @property
    def batches_until_end(self) -> int:
        """The number of batches until an epoch ends, or 0 if the length of an epoch is unknown.

        After the last batch of an epoch, this is the length of the next epoch.
        """
        length = len(self.share) if self.share else 0
        remaining = length - self.position.batches_given
        return remaining if remaining > 0 else length

    def begin(self, trains: bool) -> None:
        """Moves the position to the beginning of the next epoch. The counts of gradient accumulation carry over."""
        previous = self.position
        untrained_epochs = previous.untrained_epochs if previous.trains else previous.untrained_epochs + 1
        self.position = Position(
            previous.epoch + 1,
            untrained_epochs=untrained_epochs,
            trains=trains,
            pending_batches=previous.pending_batches,
            batches_per_step=previous.batches_per_step,
        )

    def open(self, start: Callable[[], Iterator[Any]], target: Position | None) -> tuple[Iterator[Any], list[Any]]:
        """Opens the loader for the current epoch, or for the rest of the epoch in which a restarted rank was.

        Returns:
            The remaining batches, and a list with the last skipped batch. That list is empty unless the skipped batches
            had to be loaded, which is the case unless Nexus has replaced the loader's sampler.
        """
        batches_to_skip = 0
        if target:
            # With the same generators, a loader without a sampler gives the same batches again.
            generators.set_state(target.start_generators)
            self.position = replace(target, ended=False)
            batches_to_skip = target.batches_given
        # The ranks may differ in the epochs that did not train, so these must not change the order of the data.
        order_epoch = self.position.epoch - self.position.untrained_epochs
        if self.stream:
            self.stream.begin(order_epoch)

        if self.share:
            self.share.begin(order_epoch)
            self.share.skipped = batches_to_skip
            batches = start()
            # Draw the order at the same moment as without Nexus, and not after a restore has set the generators.
            self.share.draw()
            return batches, []

        if self.stream and self.stream.is_dealt:
            batches = self._iterate_dealt_stream(start(), start)
        else:
            batches = start()
        if not batches_to_skip:
            return batches, []
        last_skipped = list(islice(batches, batches_to_skip - 1, batches_to_skip))
        return batches, last_skipped

    def _iterate_dealt_stream(self, batches: Iterator[Any], start: Callable[[], Iterator[Any]]) -> Iterator[Any]:
        """Yields this rank's part of an ``IterableDataset``, and all batches once Nexus stops dividing the dataset.

        For that, it opens the loader again with ``start``, and skips as many batches as the loop has received.
        """
        for given, batch in enumerate(batches, 1):
            yield batch
            if self.stream and not self.stream.is_dealt:
                yield from islice(start(), given, None)
                return

    def begin_batch(self, position: Position) -> None:
        """Counts a batch that the loop receives, and begins to count the optimizer steps with that batch."""
        position.batches_given += 1
        self.steps = 0

    def end_batch(self, position: Position) -> None:
        """Records that the loop has trained on a batch, and over how many batches it accumulates gradients."""
        position.trains = True
        if self.steps:
            position.batches_per_step = max(position.batches_per_step, position.pending_batches + 1)
            position.pending_batches = 0
        else:
            position.pending_batches += 1
