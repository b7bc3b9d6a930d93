"""Lets a push count by its samples, also if they are no whole number of units."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from nexus.elastic import Coordinator, Round
from nexus.torch.elastic.units import Credit


@dataclass
class _Send:
    """The sums of a rank at the last send of a fragment."""

    units: int = 0
    weight: float = 0.0
    factor: float = 1.0  # the weight of that send for each of its units


class PushWeights:
    """Corrects the weights of the coordinator, which counts only finished units, and each step of a stream as one."""

    def __init__(self) -> None:
        self._units = 0
        self._weight = 0.0
        self._sends: defaultdict[int, _Send] = defaultdict(_Send)

    def add(self, units: int, weight: float) -> None:
        self._units += units
        self._weight += weight

    def weigh(self, fragment: int, counted_units: int) -> float:
        """Returns the weight of a send of a fragment, for which the coordinator counts so many units."""
        last = self._sends[fragment]
        units, weight = self._units - last.units, self._weight - last.weight
        # Without new units, the coordinator repeats its last weight in a closing cycle.
        factor = weight / units if units else last.factor
        self._sends[fragment] = _Send(self._units, self._weight, factor)
        return counted_units * factor + (0 if units else weight)


class WeighingCoordinator(Coordinator):
    """A connection to the coordinator whose ``send`` returns the samples of a push, as a number of units."""

    def __init__(self, *arguments: Any, **options: Any):
        self._weights = PushWeights()
        super().__init__(*arguments, **options)

    def train(self, on: bool) -> None:
        self._weights = PushWeights()
        super().train(on)

    def report(self, credits: list[Credit], factor: float) -> None:
        """Says what the last step has trained. Its weight is multiplied by ``factor``."""
        for lease, of_lease in groupby(credits, key=lambda credit: credit.lease):
            if units := sum(credit.units for credit in of_lease):
                self.trained(lease, units)
        if credits and credits[-1].is_unfinished:
            self.trained(credits[-1].lease, 0)
        self._weights.add(sum(credit.units for credit in credits), factor * sum(credit.weight for credit in credits))

    def send(self, round: Round) -> float:  # type: ignore[override]  # a merge takes any number as its weight
        return self._weights.weigh(round.fragment, super().send(round))
