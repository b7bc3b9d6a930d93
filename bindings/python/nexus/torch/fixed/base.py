"""The base of a fixed job: on the aggregators, and in the results that a rank has kept."""

from __future__ import annotations

import os
import zlib
from contextlib import ExitStack
from functools import partial

import torch

from nexus._call import Call
from nexus.errors import Corrupt, NotFound
from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange import (
    BufferLayout,
    Fragment,
    Measurements,
    MergeRule,
    Push,
    advice,
    first_model,
    momentum,
)
from nexus.torch.core.state import AggregatorParts, loading
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.fixed.sync_header import SyncHeaders

_CHECKSUM_PIECE_ELEMENTS = 1 << 18
#: Stands for the version of a fragment that the aggregators have lost.
_LOST_VERSION = -1


def checksum(values: torch.Tensor) -> int:
    """Returns a 32-bit checksum that is equal for equal numbers on any CPU. 0 and -0 count as equal."""
    pieces = torch.split(values, _CHECKSUM_PIECE_ELEMENTS)
    # Adding 0.0 turns -0.0 into 0.0.
    return sum(int((piece + 0.0).view(torch.int32).sum(dtype=torch.int64)) for piece in pieces) % 2**32


class BaseParameters:
    """A rank's copy of the base, which libnexus keeps equal to that on the aggregators.

    Attributes:
        generation: Part of the fragments' names on the aggregators. It changes when the ranks upload the weights
            anew, so that old and new values never mix.
        version: The number of merges that the aggregators have made in this generation, between two exchanges.
        merged: The fragments for which the last exchange was already complete when this rank joined.
        owes_first_model: All ranks have the same first model, and upload it after their first step.
    """

    def __init__(self, group: Group, layout: BufferLayout):
        self._group = group
        self.rank = group.rank
        self._cores = len(os.sched_getaffinity(0))
        self.layout = layout
        self.fragments = layout.fragments
        self.generation = 0
        self.version = 0
        self.merged: set[Fragment] = set()
        self.owes_first_model = False
        # These calls upload the first model while this rank trains.
        self._uploads: list[Call[int]] = []

    @property
    def nonempty_fragments(self) -> list[Fragment]:
        """The fragments that have elements. Only these travel to the aggregators."""
        return [fragment for fragment in self.fragments if len(fragment.base)]

    @property
    def size_bytes(self) -> int:
        """The size of the trained parameters as float32, without the buffers."""
        return FLOAT32_BYTES * len(self.fragments.base)

    def _remote_name(self, fragment: Fragment) -> str:
        """Returns a fragment's name on the aggregators."""
        return f"{fragment.name}.{self.generation:x}" if self.generation else fragment.name

    def _count_elements_by_name(self, fragments: list[Fragment]) -> dict[str, int]:
        return {self._remote_name(fragment): len(fragment.base) for fragment in fragments}

    def checksum(self) -> int:
        """Returns the checksum of the base, with its buffers."""
        return sum(checksum(fragment.base) for fragment in self.nonempty_fragments) % 2**32

    def checksum_model(self) -> int:
        """Returns the checksum of the model's current parameters."""
        return sum(checksum(values) for _, values in self.fragments.read_each()) % 2**32

    def measure(self) -> Measurements:
        """Returns the measurements for the policy that need no clock."""
        fragments = self.fragments
        return Measurements(self._group.world_size, len(fragments.base), len(fragments.trained), cores=self._cores)

    # ---- results ---------------------------------------------------------------------------------------

    def as_result(self, headers: SyncHeaders, seconds: float) -> CycleResult:
        """Wraps the base in a result, without a copy."""
        return CycleResult(self.fragments.base, self.fragments.buffers.base, headers, seconds)

    def slice_result(self, result: CycleResult, fragment: Fragment) -> torch.Tensor:
        """Returns one fragment of a result that is mapped from disk, and frees the pages read so far."""
        whole: torch.Tensor = result.buffers if fragment is self.fragments.buffers else result.base
        loading.release_pages(whole)
        return whole[fragment.start : fragment.start + len(fragment.base)]

    def find_parts(self, result: CycleResult) -> AggregatorParts:
        """Returns the names and the version under which the worker can get a result from the aggregators.

        The answer is empty if the generation or the size of the base has changed since that result.
        """
        headers = result.headers
        fragments = self.fragments
        if not headers or not headers.is_cycle or headers.leader_header.generation != self.generation:
            return AggregatorParts()
        if result.size != len(fragments.base) or len(result.buffers) != len(fragments.buffers.base):
            return AggregatorParts()
        arrays = []
        if len(result.base):
            arrays.append((result.base, self._count_elements_by_name(fragments.trained)))
        if len(result.buffers):
            arrays.append((result.buffers, self._count_elements_by_name([fragments.buffers])))
        return AggregatorParts(arrays, step=headers.version_after)

    def load(self, result: CycleResult) -> None:
        """Copies a result into this rank's base. The aggregators do not get it."""
        self.release()
        self.layout.match_stored_buffers(result.buffers)
        self.layout.match_stored_level(result.base)
        loading.copy(self.fragments.base, result.base)
        loading.copy(self.fragments.buffers.base, result.buffers)

    # ---- the aggregators -------------------------------------------------------------------------------

    @property
    def is_uploading(self) -> bool:
        return not all(call.done() for call in self._uploads)

    def wait_for_upload(self) -> None:
        """Waits until the aggregators have this rank's part of the first model."""
        uploads = self._uploads
        self._uploads = []
        first_model.wait_for_all(uploads)

    def release(self) -> None:
        """Stops libnexus from using the base, so that the caller may change or resize it."""
        self.wait_for_upload()
        self.owes_first_model = False
        for fragment in self.nonempty_fragments:
            self._group.release_base(self._remote_name(fragment))

    def _start_attaching(
        self, generation: int, create: bool, known: first_model.KnownBlocks | None = None
    ) -> list[Call[int]]:
        """Changes to a generation, and starts ``Group.base`` for each fragment. Each call yields a version."""
        self.release()
        self.generation = generation
        return [
            self._group.base(
                fragment.base,
                name=self._remote_name(fragment),
                create=create,
                async_op=True,
                known=known[fragment] if known else None,
            )
            for fragment in self.nonempty_fragments
        ]

    def _read_versions(self, generation: int, create: bool) -> dict[Fragment, int]:
        """Reads a generation from the aggregators, and returns the version of each fragment.

        The buffers come last, so no call is still open if the aggregators refuse the size of the buffers.
        """
        versions = {}
        for fragment, call in zip(self.nonempty_fragments, self._start_attaching(generation, create)):
            try:
                versions[fragment] = call.wait()
            except (NotFound, Corrupt):
                versions[fragment] = _LOST_VERSION
        return versions

    def set_level(self, level: int) -> None:
        """Resizes the base for unfrozen parameters, and tells the job the new size."""
        if level != self.layout.level:
            self.release()
            self.layout.set_level(level)
            self._group.announce_model(len(self.fragments.base), merges=True)

    def next_generation(self, level: int) -> int:
        """Returns the generation in which the parameters of this level join. All ranks compute the same number."""
        return zlib.crc32(f"{self.generation} {level}".encode())

    def read(self, headers: SyncHeaders) -> bool:
        """Reads the base from the aggregators. The exchange of ``headers`` may still be running.

        Returns False if they have lost a fragment, or have one from another exchange.
        """
        leader_header = headers.leader_header
        self.version = headers.version_after
        self.set_level(leader_header.level)
        read_versions = partial(self._read_versions, leader_header.generation, leader_header.grows)
        if leader_header.grows:
            # The aggregators do not know the size of the buffers yet.
            self.layout.set_lean(leader_header.is_lean)
            versions = read_versions()
        else:
            versions = self.layout.read_in_matching_layout(read_versions)
        self.merged = {fragment for fragment, version in versions.items() if version == self.version}
        if all(leader_header.version <= version <= self.version for version in versions.values()):
            return True
        self.release()
        return False

    def compare_with_rank_0(self, generation: int) -> first_model.KnownBlocks | None:
        """Returns the blocks of the first model that equal those of rank 0, or None if it is too small to compare."""
        if not first_model.is_worth_comparing(self.nonempty_fragments):
            return None
        return first_model.find_known_blocks(self._group, self.nonempty_fragments, f"checksums.{generation:x}")

    def create(self, generation: int, known: first_model.KnownBlocks | None) -> dict[Fragment, int]:
        """Uploads the base as a generation, and returns the version of each fragment.

        The aggregators get each block from a rank that knows it, and otherwise from rank 0. They keep what they have of
        this generation already.
        """
        with ExitStack() as stack:
            if self._group.rank == 0:
                stack.enter_context(advice.warn_if_first_model_is_slow(self._group, len(self.fragments.base)))
            versions = [call.wait() for call in self._start_attaching(generation, create=True, known=known)]
        return dict(zip(self.nonempty_fragments, versions))

    def defer_upload(self, generation: int) -> None:
        """Postpones the upload of the first model until ``start_upload``. All ranks have it, and can train."""
        self.release()
        self.generation = generation
        self.owes_first_model = True

    def start_upload(self) -> None:
        """Starts to upload the first model to the aggregators, if that was deferred.

        All ranks do this together, so that each aggregator gets its part from the nearest rank.
        """
        if self.owes_first_model:
            known = first_model.mark_all_blocks(self.nonempty_fragments, is_known=True)
            self._uploads = self._start_attaching(self.generation, create=True, known=known)

    def send(self, push: Push, rule: MergeRule, weight: float, is_timed: bool = False) -> None:
        """Starts a push, once the aggregators have the first model."""
        self.wait_for_upload()
        push.start(self._group, self._remote_name(push.fragment), rule, weight, is_timed)

    def read_momentum(self) -> torch.Tensor | None:
        """Reads the momentum of the outer optimizer from the aggregators."""
        return momentum.read(self._group, self.fragments, self._remote_name)

    def upload_momentum(self, fragment: Fragment, whole_momentum: torch.Tensor | None, weight: float) -> None:
        """Gives the aggregators one fragment's part of a saved momentum of the outer optimizer.

        The buffers have no momentum. They take part anyway, because all fragments need the same version.
        """
        values = None if fragment is self.fragments.buffers else whole_momentum
        momentum.restore(self._group, self.fragments, fragment, self._remote_name(fragment), values, weight)
