"""The first record between the ranks of a fixed or a synchronous job: their releases and their features.

A change of what ranks exchange gets a name in ``OWN_HELLO``. A training uses that change only if all ranks name it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass

from nexus.errors import Deadline, NotFound
from nexus.group import Group
from nexus.torch.core.rank.messages import log
from nexus.torch.core.rank.table import SharedTable

#: A release has the number of its minor version, as in actors/protocol/messages/release.h.
RELEASE_0_4 = 4
RELEASE_0_5 = 5
RELEASE_0_6 = 6

#: The size of a record must never change, because the ranks have not agreed on anything yet.
_ROW_BYTES = 256

_OLD_JOB_ADVICE = (
    "the job has begun under Nexus 0.4.0 or earlier, or has had a rank of such a release. In such a job, ranks of "
    "0.5.0 cannot train with newer ranks. If the job still has one, upgrade all workers: the ranks then meet after "
    "their timeout and a restart, or at once after nexus job stop and nexus job resume"
)


@dataclass(frozen=True)
class Hello:
    """The release and the protocol features that one rank supports, or that all ranks support."""

    release: int
    features: frozenset[str]

    def encode(self) -> bytes:
        """Returns the record as JSON, padded with zeros to the size of a row in the ranks' shared table."""
        text = json.dumps({"release": self.release, "features": sorted(self.features)}).encode()
        assert len(text) <= _ROW_BYTES
        return text.ljust(_ROW_BYTES, b"\0")

    @staticmethod
    def decode(row: bytes) -> Hello:
        """Parses a row that ``encode`` has made. Ignores keys that later releases may add."""
        fields = json.loads(row.rstrip(b"\0"))
        return Hello(fields["release"], frozenset(fields["features"]))


#: The ranks of a fixed job compare whether they have trained on the first batch of a stream.
FIRST_BATCH = "first batch"
#: The ranks of a fixed job may agree on a finer codec for a closing exchange.
FINE_CODEC = "fine codec"
#: What this rank supports. Ranks of 0.5.0 look for the first two features.
OWN_HELLO = Hello(RELEASE_0_6, frozenset({"named fields", "known blocks", FIRST_BATCH, FINE_CODEC}))


def find_common(hellos: Sequence[Hello]) -> Hello:
    oldest_release = min(hello.release for hello in hellos)
    common_features = frozenset.intersection(*(hello.features for hello in hellos))
    return Hello(oldest_release, common_features)


def _exchange_hellos(group: Group, own: Hello) -> Hello:
    # The name includes the number of ranks, because a job may restart with another size.
    table = SharedTable(group, f"hello of {group.world_size} ranks", _ROW_BYTES)
    try:
        is_written = table.read() != 0  # A restarted rank finds the table written.
        if not is_written:
            table.start_writing(own.encode()).wait()
    except NotFound:  # The training is over, and rank 0 has left.
        if not group.attempt:
            raise
        return own
    content = table.rows
    rows = [content[start : start + _ROW_BYTES] for start in range(0, len(content), _ROW_BYTES)]
    # The row of a rank that has ended has only zeros.
    return find_common([Hello.decode(row) for row in rows if row[0] != 0])


def negotiate(group: Group) -> Hello:
    """Negotiates the release and the protocol features that all ranks support, and returns them.

    At the first start this waits for all ranks; a restarted rank reads the same result again. The release is
    ``RELEASE_0_4`` if the aggregators may have stored a training in the form of that release.
    """
    if group.world_size == 1:
        return OWN_HELLO
    if group.oldest_release >= RELEASE_0_5:
        return _exchange_hellos(group, OWN_HELLO)
    # In this job a rank of 0.5.0 sends no Hello, so it cannot be told from a rank that starts late.
    if group.attempt:  # A new job without aggregators has that oldest_release, too.
        log.warning("rank %d waits for the other ranks: %s", group.rank, _OLD_JOB_ADVICE)
    try:
        return _exchange_hellos(group, Hello(RELEASE_0_4, OWN_HELLO.features))
    except Deadline as error:
        raise Deadline(f"{error}; {_OLD_JOB_ADVICE}") from None
