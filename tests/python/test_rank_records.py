"""The records between ranks: the notes of DiLoCo, and the header of DDP. Also their earlier forms."""

import random
import struct

import torch

from nexus.torch.core.rank import table
from nexus.torch.core.state import pack
from nexus.torch.ddp.header import Header, HeaderCodec
from nexus.torch.fixed.exchange import Digest
from nexus.torch.fixed.sync_header import ROW_BYTES, RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.legacy import snapshots

COMMON = {"cycle": 9, "generation": 6, "version": 8, "seed": 0xABCDEF, "level": 2, "checksum": 77}
NOTES = SyncHeaders(
    {
        0: SyncHeader(
            RankStatus.TRAINING,
            **COMMON,
            is_slow=True,
            has_time_for_snapshot=True,
            batches=40,
            total=100.0,
            step_seconds=0.5,
        ),
        1: SyncHeader(
            RankStatus.TRAINING, **COMMON, grows=True, is_set=True, step_seconds=0.25, outer_lr=0.75, outer_momentum=0.5
        ),
        3: SyncHeader(RankStatus.FINISHED, **COMMON).with_final_digest(
            Digest(True, 0, 0, 5, (1.0, -2.0, 3.0, 4.0, 5.0))
        ),
        4: SyncHeader(RankStatus.LOST, has_state=True),
        5: SyncHeader(RankStatus.OFFER, **COMMON, has_state=True, is_lean=True, has_momentum=True),
    }
)
#: What release 0.4.0 writes for these notes.
ROWS_OF_0_4 = b"".join(
    struct.pack("<B???BB6I5f", *row)
    for row in [
        (1, 1, 0, 0, 0, 0, 9, 6, 8, 0x02ABCDEF, 77, 40, -100, -0.5, 0, 0, 0),
        (1, 0, 1, 0, 0, 0, 9, 6, 8, 0x82ABCDEF, 77, 0, -0.0, 0.25, 0, 0.75, 0.5),
        (0,) * 17,
        (2, 0, 0, 0, 0, 0, 9, 6, 8, 0x02ABCDEF, 77, 5, 1, -2, 3, 4, 5),
        (3, 1, 1, *(0,) * 14),
        (4, 1, 1, 0, 0, 0, 9, 6, 8, 0x02ABCDEF, 77, 0, 0, 0, 0, 0, 1),
    ]
)


def test_rows_survive_the_mean_of_many_ranks():
    rows = {rank: bytes([1, 255, rank]) for rank in range(1, 200)}
    before = torch.rand(600) * 255 / 199
    change = sum(before - table.encode(row, rank, 200) for rank, row in rows.items()) / len(rows)
    assert table.decode(before - change, 200) == bytes(3) + b"".join(rows.values())


def test_a_row_keeps_its_size():
    assert ROW_BYTES == 120 and SyncHeaders.decode(NOTES.encode()) == NOTES


def test_notes_of_release_0_4():
    assert CycleResult.from_dict({"notes": ROWS_OF_0_4}).headers == NOTES
    stored = CycleResult(headers=NOTES).to_dict()
    assert CycleResult.from_dict(stored).headers == NOTES


def test_stored_notes_with_a_rank_of_release_0_3_have_no_slow_link():
    rows = bytearray(ROWS_OF_0_4)
    struct.pack_into("<f", rows, 50 + 30, 100.0)  # the total of rank 1 has no sign
    assert NOTES.is_slow and not SyncHeaders.decode_legacy(bytes(rows)).is_slow


def test_the_mean_of_headers_gives_their_sum():
    chance = random.Random(1)
    for world in (1, 2, 3, 33, 512):
        for confirms, writes, idle in ((1, 0, 0), (0, 1, 0), (0, 1, world // 2)):
            checksums = [chance.randint(1, 64) for _ in range(world - idle)]
            headers = [Header(1, writes * (not rank), confirms, one, one**2) for rank, one in enumerate(checksums)]
            mean = torch.tensor([HeaderCodec(world).encode(one) for one in headers], dtype=torch.float32).sum(0) / world
            assert Header(**HeaderCodec(world).decode(mean.tolist())) == Header(*map(sum, zip(*headers)))


def test_a_snapshot_of_release_0_1():
    state = pack({"steps": 8})
    arrays = [[1.0, 2.0], [2, 77, 2, *[0] * 9, 5.0], [3.0, 4.0]]
    data = struct.pack("<QQQ", 2, len(state), 3) + state
    data += b"".join(struct.pack(f"<Q{len(one)}f", len(one), *one) for one in arrays)
    found = snapshots.decode(data, world=2)
    assert (found.cycle, found.state, found.seed) == (2, {"steps": 8}, 77)
    assert [one.tolist() for one in (found.base, found.buffers, found.momentum)] == [[1, 2], [5], [3, 4]]
    others = [*(data[:size] for size in range(0, len(data), 7)), data + b"\0", random.Random(0).randbytes(200)]
    assert not any(snapshots.decode(other, world=2) for other in others)
