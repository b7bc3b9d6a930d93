"""The common parameters of a fixed job: on the aggregators, and in the results that a rank has kept."""

from __future__ import annotations

import zlib
from contextlib import nullcontext
from functools import partial

import torch

from nexus._call import Call
from nexus.errors import Corrupt, NotFound
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, Fragment, MergeRule, Push, advice, first_model, momentum
from nexus.torch.core.state import loading
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.fixed.sync_header import SyncHeaders

_PIECE = 1 << 18  # elements


def checksum(values: torch.Tensor) -> int:
    """Returns 32 bits that are equal for equal numbers on any processor. 0 and -0 are equal."""
    pieces = torch.split(values, _PIECE)
    return sum(int((piece + 0.0).view(torch.int32).sum(dtype=torch.int64)) for piece in pieces) % 2**32


class BaseParameters:
    """The base of the fragments, which libnexus keeps equal to the parameters on the aggregators.

    version: that the fragments have between two cycles.
    merged: those that had the result of the last cycle when this rank joined.
    """

    def __init__(self, group: Group, layout: BufferLayout):
        self._group, self.layout, self.fragments = group, layout, layout.fragments
        self.generation = self.version = 0
        self.merged: set[Fragment] = set()
        self.owes_first_model = False  # all ranks have it, and give it to the aggregators after their first step
        self._offers: list[Call[int]] = []  # of the first model, while this rank trains

    @property
    def travelling(self) -> list[Fragment]:
        """The fragments that are not empty."""
        return [fragment for fragment in self.fragments if len(fragment.base)]

    def _name(self, fragment: Fragment) -> str:
        return f"{fragment.name}.{self.generation:x}" if self.generation else fragment.name

    def count_by_name(self, fragments: list[Fragment]) -> dict[str, int]:
        """Returns the elements of these fragments, by their names on the aggregators."""
        return {self._name(fragment): len(fragment.base) for fragment in fragments}

    def checksum(self) -> int:
        return sum(checksum(fragment.base) for fragment in self.travelling) % 2**32

    # ---- results ---------------------------------------------------------------------------------------

    def as_result(self, notes: SyncHeaders, seconds: float) -> CycleResult:
        return CycleResult(self.fragments.base, self.fragments.buffers.base, notes, seconds)

    def select(self, result: CycleResult, fragment: Fragment) -> torch.Tensor:
        """Returns the values of a fragment in a result from the disk, and frees those that were read before."""
        whole: torch.Tensor = result.buffers if fragment is self.fragments.buffers else result.base
        loading.release(whole)
        return whole[fragment.start : fragment.start + len(fragment.base)]

    def load(self, result: CycleResult) -> None:
        """Takes a result from the disk. The aggregators do not get it."""
        self.release()
        self.layout.fit(result.buffers)
        self.layout.fit_level(result.base)
        loading.copy(self.fragments.base, result.base)
        loading.copy(self.fragments.buffers.base, result.buffers)

    # ---- the aggregators -------------------------------------------------------------------------------

    @property
    def is_giving(self) -> bool:
        """Whether the first model is still on its way to the aggregators."""
        return not all(call.done() for call in self._offers)

    def settle(self) -> None:
        """Waits until the aggregators have what this rank gives."""
        offers, self._offers = self._offers, []
        first_model.wait_for_all(offers)

    def release(self) -> None:
        self.settle()
        self.owes_first_model = False
        for fragment in self.travelling:
            self._group.release_base(self._name(fragment))

    def _start_reading(self, generation: int, create: bool, known: first_model.Known | None = None) -> list[Call[int]]:
        self.release()
        self.generation = generation
        return [
            self._group.base(
                fragment.base,
                name=self._name(fragment),
                create=create,
                async_op=True,
                known=known[fragment] if known else None,
            )
            for fragment in self.travelling
        ]

    def _read_versions(self, generation: int, create: bool) -> dict[Fragment, int]:
        """The buffers are last, so no call is open if the aggregators refuse their size."""
        versions = {}
        for fragment, call in zip(self.travelling, self._start_reading(generation, create)):
            try:
                versions[fragment] = call.wait()
            except (NotFound, Corrupt):
                versions[fragment] = -1
        return versions

    def set_level(self, level: int) -> None:
        if level != self.layout.level:
            self.release()
            self.layout.set_level(level)
            self._group.announce_model(len(self.fragments.base), merges=True)

    def name_growth(self, level: int) -> int:
        """Returns the generation that follows with this level."""
        return zlib.crc32(f"{self.generation} {level}".encode())

    def read(self, notes: SyncHeaders) -> bool:
        """Reads the parameters, during or after the cycle of these notes. Returns False if the aggregators have lost
        some, or have saved some at another time."""
        before = notes.first.version
        self.version = before + bool(notes.training)
        self.set_level(notes.first.level)
        read = partial(self._read_versions, notes.first.generation, notes.first.grows)
        if notes.first.grows:  # the aggregators do not know the size of the buffers yet
            self.layout.choose(notes.first.is_lean)
        versions = read() if notes.first.grows else self.layout.read(read)
        self.merged = {fragment for fragment, version in versions.items() if version == self.version}
        if all(before <= version <= self.version for version in versions.values()):
            return True
        self.release()
        return False

    def compare(self, generation: int) -> first_model.Known | None:
        """Returns the blocks in which this base is that of rank 0. None: the model is too small for that."""
        if not first_model.is_worth_comparing(self.travelling):
            return None
        return first_model.compare(self._group, self.travelling, f"checksums.{generation:x}")

    def create(self, generation: int, known: first_model.Known | None) -> dict[Fragment, int]:
        """Gives the aggregators the blocks that ranks know, and otherwise those of rank 0. They keep what they have of
        this generation. Returns the versions."""
        with nullcontext() if self._group.rank else advice.giving_model(self._group, len(self.fragments.base)):
            versions = [call.wait() for call in self._start_reading(generation, True, known)]
        return dict(zip(self.travelling, versions))

    def defer(self, generation: int) -> None:
        """Replaces ``create`` if all ranks have the first model. The ranks give that model later, with ``give``."""
        self.release()
        self.generation, self.owes_first_model = generation, True

    def give(self) -> None:
        """Begins to give what was deferred. All ranks do that together, so each aggregator finds its nearest one."""
        if self.owes_first_model:
            self._offers = self._start_reading(self.generation, True, first_model.know_all(self.travelling, True))

    def send(self, push: Push, rule: MergeRule, weight: float, measures: bool = False) -> None:
        self.settle()
        push.start(self._group, self._name(push.fragment), rule, weight, measures)

    def read_momentum(self) -> torch.Tensor | None:
        return momentum.read(self._group, self.fragments, self._name)

    def give_momentum(self, fragment: Fragment, whole: torch.Tensor | None, weight: float) -> None:
        """The buffers have none, but all fragments need the same version."""
        momentum.give(
            self._group,
            self.fragments,
            fragment,
            self._name(fragment),
            None if fragment is self.fragments.buffers else whole,
            weight,
        )
