"""The frozen parameters of a fixed job. The ranks begin with those of rank 0, and exchange those that thaw."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Any

from nexus.group import Group
from nexus.torch.core.exchange import Fragments
from nexus.torch.core.model import SEED, Tensors, name_some
from nexus.torch.core.rank import gather_durable, log, replica
from nexus.torch.core.state import Snapshot, UntrainedState


class FrozenParameters:
    """checksum, sums: of all and of each, as the script has made them. level: of those that must be exchanged."""

    def __init__(self, group: Group, tensors: Tensors):
        self._group, self._tensors = group, tensors
        self.checksum, self.sums = replica.lead("the frozen parameters", tensors.describe_frozen)
        self.given: list[str] = []  # those that had other values than on rank 0
        self.level = 0

    def equalize(self) -> None:
        """Gives all ranks the values of rank 0. Only the tensors that differ travel."""
        group = self._group
        if (
            not self.sums
            or len({row[0] for row in gather_durable(group, "frozen", [zlib.crc32(repr(self.sums).encode())])}) == 1
        ):
            return
        rows = gather_durable(group, "each frozen", list(self.sums.values()))
        self.given = [name for name, sums in zip(self.sums, zip(*rows)) if len(set(sums)) > 1]
        fragments = Fragments(self._tensors.select_frozen(self.given), {}, "frozen")
        for fragment in fragments.trained:
            group.base(fragment.base, name=fragment.name)
            group.release_base(fragment.name)
        fragments.write_model()
        if not group.rank:
            log.info("all ranks have got the frozen %s of rank 0", name_some(self.given))

    def keep(self, untrained: UntrainedState, saved: Snapshot | None) -> None:
        """A restarted script may have made other values than those with which the rank has trained."""
        self.given = saved.given if saved else replica.lead("the given parameters", lambda: self.given)
        saved = saved or Snapshot()
        untrained.keep(self.given, saved.untrained)
        kept = {*self.given, *self._tensors.joined, *saved.untrained, *saved.own}
        if other := [name for name, total in saved.sums.items() if name not in kept and self.sums.get(name) != total]:
            log.warning(
                "rank %d was restarted, and its script has made other values for the frozen %s than the training had. If "
                "the model uses them, it has changed: %s",
                self._group.rank,
                name_some(other),
                SEED,
            )

    def note_thawed(self, optimizers: Sequence[Any]) -> None:
        """Thawed parameters train on each rank alone, and join with the next exchange."""
        if not (thawed := self._tensors.select_frozen(self._tensors.find_thawed(optimizers))):
            return
        levels = enumerate(self._tensors.list_levels())
        self.level = max(self.level, next(level for level, names in levels if thawed.keys() <= set(names)))
