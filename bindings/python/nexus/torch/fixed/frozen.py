"""The frozen parameters of a fixed job. The ranks begin with the values of rank 0, and exchange those that unfreeze."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Any

from nexus.group import Group
from nexus.torch.core.exchange import Fragments
from nexus.torch.core.model import SEED_ADVICE, ModelTensors, abbreviate_names
from nexus.torch.core.model.frozen import find_unfrozen
from nexus.torch.core.rank import gather_durable, log, replica
from nexus.torch.core.state import Snapshot, UntrainedState


class FrozenParameters:
    """The bookkeeping that keeps the frozen parameters equal on all ranks, and notices when the script unfreezes some.

    Attributes:
        checksum: A checksum of all frozen parameters, as the script has made them.
        checksums: A checksum of each of these parameters, by name.
        given: The names of the parameters that differed between the ranks, and so have got the values of rank 0.
        level: Which unfrozen parameters must be exchanged. See ``ModelTensors.list_levels``.
    """

    def __init__(self, group: Group, tensors: ModelTensors):
        self._group = group
        self._tensors = tensors
        self.checksum, self.checksums = replica.lead("the frozen parameters", tensors.checksum_frozen)
        self.given: list[str] = []
        self.level = 0

    def broadcast_from_rank_0(self) -> None:
        """Gives all ranks the frozen values of rank 0. Only the tensors that differ between the ranks travel."""
        if not self.checksums:
            return
        group = self._group
        overall_by_rank = gather_durable(group, "frozen", [zlib.crc32(repr(self.checksums).encode())])
        if len({row[0] for row in overall_by_rank}) == 1:
            return
        checksums_by_rank = gather_durable(group, "each frozen", list(self.checksums.values()))
        checksums_by_tensor = zip(self.checksums, zip(*checksums_by_rank))
        self.given = [name for name, checksums in checksums_by_tensor if len(set(checksums)) > 1]
        fragments = Fragments(self._tensors.select_frozen(self.given), {}, "frozen")
        for fragment in fragments.trained:
            # New parameters on the aggregators get the values of rank 0, and all ranks read these.
            group.base(fragment.base, name=fragment.name)
            group.release_base(fragment.name)
        fragments.write_model()
        if group.rank == 0:
            log.info("all ranks have got the frozen %s of rank 0", abbreviate_names(self.given))

    def keep_across_restarts(self, untrained: UntrainedState, saved: Snapshot | None) -> None:
        """Adds the frozen values that came from rank 0 to the saved state, and warns of other values that are lost.

        A restarted script may have made other frozen values than those with which the rank has trained.
        """
        if saved:
            self.given = saved.given
        else:
            self.given = replica.lead("the given parameters", lambda: self.given)
            saved = Snapshot()
        untrained.keep_given(self.given, saved.untrained)
        restorable = {*self.given, *self._tensors.joined, *saved.untrained, *saved.own}
        differing = [
            name
            for name, saved_checksum in saved.sums.items()
            if name not in restorable and self.checksums.get(name) != saved_checksum
        ]
        if differing:
            log.warning(
                "rank %d was restarted, and its script has made other values for the frozen %s than the training had. "
                "If the model uses them, it has changed: %s",
                self._group.rank,
                abbreviate_names(differing),
                SEED_ADVICE,
            )

    def record_unfrozen(self, optimizers: Sequence[Any]) -> None:
        """Notices parameters that the script has unfrozen, so that the next exchange includes them.

        ``level`` selects a set of formerly frozen parameters, and rises until that set has them all. Until the
        exchange, they train on each rank alone.
        """
        unfrozen = self._tensors.select_frozen(find_unfrozen(self._tensors, optimizers))
        if not unfrozen:
            return
        levels = enumerate(self._tensors.list_levels())
        needed_level = next(level for level, names in levels if unfrozen.keys() <= set(names))
        self.level = max(self.level, needed_level)
