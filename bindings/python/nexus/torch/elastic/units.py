"""Lets ranks with different batch sizes share the samples of an epoch.

The coordinator counts *units*. A unit is a range of samples in the order of an epoch, and is as long as one step of the
rank that has begun the training. Each rank cuts the samples of its leases into steps of its own size.

    samples   0               16              32              48
    units     |       0       |       1       |       2       |
    steps     |  0  |  1  |  2  |  3  |  4  |  5  |  6  |  7  |       of a rank with batches of 6

A unit is trained when all its samples are, so here after the steps 2, 5 and 7. With equal batches, a unit is a step.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import NamedTuple

from nexus.elastic import Lease
from nexus.torch.core.data.loaders import divide_rounding_up
from nexus.torch.core.state import Record


class Span(NamedTuple):
    """A range of samples in the order of an epoch."""

    epoch: int
    start: int
    stop: int


class Credit(NamedTuple):
    """What a step has trained of one lease."""

    lease: Lease | None
    units: int  # that the step has finished
    weight: float  # its samples, as a number of units
    is_unfinished: bool = False  # the step has ended within a unit


class Grid(NamedTuple):
    """The samples of an epoch, in pieces of one size. The last piece may be shorter."""

    size: int
    samples: int

    @property
    def pieces(self) -> int:
        return divide_rounding_up(self.samples, self.size)

    def find_span(self, epoch: int, first: int, count: int = 1) -> Span:
        """Returns the samples of so many pieces."""
        return Span(epoch, first * self.size, min((first + count) * self.size, self.samples))

    def _locate(self, sample: int) -> Fraction:
        """Returns how many pieces lie before a sample."""
        if sample >= self.samples:
            return Fraction(self.pieces)
        piece, offset = divmod(sample, self.size)
        return piece + Fraction(offset, min(self.size, self.samples - piece * self.size))

    def credit(self, lease: Lease, span: Span) -> Credit:
        """Returns what the training of these samples counts, if the pieces are the units."""
        start, stop = self._locate(span.start), self._locate(span.stop)
        return Credit(lease, int(stop) - int(start), float(stop - start), is_unfinished=stop.denominator > 1)


@dataclass
class Batching(Record):
    """How a rank makes steps of its data, and how the coordinator counts them. It is a part of an epoch record.

    Attributes:
        step: The samples in a step of the rank, or 0 if they are not known.
        unit: The samples in a unit.
        samples: The samples that the epoch trains. It is 0 for a stream, of which each step counts as one unit.
        order: The samples that the sampler gives. ``drop_last`` and a limit do not change that number.
        epochs: The length of the whole training in epochs, if a trainer tells it.
        periods: For each scheduler, the steps between two of its calls within an epoch, or 0.
    """

    step: int = 0
    unit: int = 0
    samples: int = 0
    order: int = 0
    epochs: float = 0
    periods: list[int] = field(default_factory=list)

    def can_cut(self, other: Batching | None) -> bool:
        """Returns whether this rank and another one have the same samples, whatever their steps are."""
        return bool(other and self.samples and other.samples and self.order == other.order)


class Scale:
    """Converts between the steps of this rank and the units of the group.

    An epoch has a whole number of both, so all ranks reach its end together.

    Attributes:
        stream_weight: The weight of a step whose samples are not leased.
    """

    def __init__(self) -> None:
        self._steps_per_unit = Fraction(1)
        self.stream_weight = 1.0
        self._adopted: tuple[Batching, Batching] | None = None  # this rank's own batching, and that of the group

    @property
    def units_per_step(self) -> float:
        return float(1 / self._steps_per_unit)

    def to_own(self, units: int) -> int:
        """Returns a progress of the group in steps of this rank."""
        return int(units * self._steps_per_unit)

    def to_units(self, steps: float) -> int:
        """Returns the nearest number of units. It is 0 only for no steps."""
        return max(round(steps / self._steps_per_unit), 1) if steps else 0

    def propose(self, own: Batching, newest: Batching | None) -> Batching:
        """Returns the batching for a record of this rank. ``newest`` is that of the group's newest record.

        The unit stays, whichever rank is first. It changes only with the batch size of the script, by the same factor.
        """
        former_own, former = self._adopted or (own, newest)
        if not (former and former.unit and former_own.step and own.step) or bool(former.samples) != bool(own.samples):
            return own
        has_same_epoch = own == former_own and own.order == former.order
        unit = max(round(former.unit * own.step / former_own.step), 1)
        return replace(own, unit=unit, samples=former.samples if has_same_epoch else own.samples)

    def adopt(self, own: Batching, group: Batching | None) -> None:
        """Follows the batching of a record. That of an earlier release has none, and has the steps of this rank."""
        group = group or own
        self._adopted = own, group
        self._steps_per_unit = Fraction(1)
        if own.can_cut(group):
            self._steps_per_unit = Fraction(Grid(own.step, own.samples).pieces, Grid(group.unit, group.samples).pieces)
        self.stream_weight = own.step / group.unit if own.step and group.unit and not own.samples else 1.0
