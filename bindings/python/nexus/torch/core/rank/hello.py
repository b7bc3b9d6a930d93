"""The first record between the ranks of a fixed or a synchronous job: their releases and their features.

A change of what ranks exchange gets a name in ``Feature``. A training uses that change only if all ranks name it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass

from nexus.errors import NotFound, Unavailable
from nexus.group import Group
from nexus.torch.core.rank.messages import log
from nexus.torch.core.rank.table import SharedTable

#: A release has the number of its minor version, as in actors/protocol/messages/release.h.
RELEASE_0_4 = 4
RELEASE_0_5 = 5

#: The size of a record must never change, because the ranks have not agreed on anything yet.
_ROW_BYTES = 256


class Feature:
    """The names of the features."""

    #: The notes of DiLoCo and the header of DistributedDataParallel have a field for each fact.
    NAMED_FIELDS = "named fields"
    #: The ranks offer the blocks of the first model that they have, instead of getting those of rank 0.
    KNOWN_BLOCKS = "known blocks"


@dataclass(frozen=True)
class Hello:
    """What one rank knows, or what all ranks know."""

    release: int
    features: frozenset[str]

    def encode(self) -> bytes:
        text = json.dumps({"release": self.release, "features": sorted(self.features)}).encode()
        assert len(text) <= _ROW_BYTES
        return text.ljust(_ROW_BYTES, b"\0")

    @staticmethod
    def decode(row: bytes) -> Hello:
        """Ignores the keys of later releases."""
        said = json.loads(row.rstrip(b"\0"))
        return Hello(said["release"], frozenset(said["features"]))


OWN = Hello(RELEASE_0_5, frozenset({Feature.NAMED_FIELDS, Feature.KNOWN_BLOCKS}))


def find_common(hellos: Sequence[Hello]) -> Hello:
    """Returns the oldest release, and the features that all have."""
    return Hello(min(one.release for one in hellos), frozenset.intersection(*(one.features for one in hellos)))


def _exchange(group: Group) -> Hello:
    table = SharedTable(group, f"hello of {group.world_size} ranks", _ROW_BYTES)  # a job may restart with another size
    try:
        if not table.read():
            table.start_writing(OWN.encode()).wait()
    except NotFound:  # the training is over, and rank 0 has left
        if not group.attempt:
            raise
        return OWN
    rows = table.rows
    return find_common(
        [Hello.decode(rows[start : start + _ROW_BYTES]) for start in range(0, len(rows), _ROW_BYTES) if rows[start]]
    )


def meet(group: Group) -> Hello:
    """Returns what all ranks know. The first start waits for all ranks; a restarted rank reads the same again.

    If a rank of an older release joins later, the calls of this rank fail. Its next attempt then finds that release.
    """
    if group.world_size == 1:
        return OWN
    if group.require_release(RELEASE_0_5):
        try:
            return _exchange(group)
        except Unavailable:
            if group.require_release(RELEASE_0_5):
                raise
    group.require_release(0)
    if not group.rank:
        log.info(
            "the job has begun before an upgrade, or may get a rank of release 0.4.0. So its ranks use only "
            "what that release knows"
        )
    return Hello(RELEASE_0_4, frozenset())
