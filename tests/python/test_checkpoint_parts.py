"""The aggregators send the model of a checkpoint, and its optimizers follow."""

from __future__ import annotations

import json
import re
import struct
import time
import zlib
from pathlib import Path
from typing import Any

import pytest
import torch
from conftest import Cluster, until
from torch import nn
from torch.utils.data import DataLoader

import nexus.torch
from nexus.errors import Corrupt
from nexus.torch.core.exchange import fragments
from nexus.torch.core.state import SavedTrainState, TrainState, group_checkpoint, make_lean
from nexus.torch.core.state.regions import CHUNK_BYTES, Regions
from nexus.torch.core.state.state_file import Draft, RegionSplit, read_state

COUNTS = [70_001, 65_536, 3]


def write(path: Path, suffices: bool = False) -> dict[str, Any]:
    base = torch.arange(float(sum(COUNTS)))
    lean = {"base": base, "own": torch.ones(3), "name": path.name}
    state = {**lean, "moments": torch.rand(300_000)}
    Draft(path, state, [base], lambda *_: b"index", RegionSplit(lean, [(base, COUNTS)], suffices)).finish()
    return state


def leave_out_optional(path: Path) -> None:
    """Does what the worker does."""
    regions, data = read_state(path).regions, path.read_bytes()
    path.write_bytes(data[: regions.optional] + data[regions.index :])


def test_each_part_begins_with_a_chunk_and_the_optional_region_may_be_missing(tmp_path: Path) -> None:
    path = tmp_path / "s"
    state = write(path)
    found, data = read_state(path), path.read_bytes()
    assert all(torch.equal(found[key], state[key]) for key in ("base", "own", "moments"))
    assert [struct.unpack_from("<f", data, chunk * CHUNK_BYTES)[0] for chunk in (1, 3, 4)] == [0, 70_001, 135_537]
    leave_out_optional(path)
    found = read_state(path)
    assert path.stat().st_size == 6 * CHUNK_BYTES + len("index")
    assert found.regions.is_lean and "moments" not in found and torch.equal(found["base"], state["base"])


def test_only_a_marked_file_may_have_another_base(tmp_path: Path) -> None:
    path = tmp_path / "s"
    write(path)
    whole = path.read_bytes()

    def change(*offsets: int) -> None:
        data = bytearray(whole)
        for offset in offsets:
            data[offset] ^= 1
        path.write_bytes(data)

    fields = range(CHUNK_BYTES - 110, CHUNK_BYTES)
    for offset in (*range(16, 40), *fields, CHUNK_BYTES, 5 * CHUNK_BYTES, 6 * CHUNK_BYTES, len(whole) - 1):
        change(offset)
        with pytest.raises(Corrupt, match="is damaged"):
            read_state(path)
    whole = whole[:7] + b"\1" + whole[8:]
    change(CHUNK_BYTES)
    found = read_state(path)
    assert found.regions.has_newer_base and found["base"][0] != 0


def test_a_file_without_gaps_is_valid_without_its_regions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Release 0.4.0 reads it in that way."""
    base, path = torch.rand(1000), tmp_path / "s"
    state = {"base": base, "moments": torch.rand(300_000)}
    Draft(path, state, split=RegionSplit({"base": base}, [(base, [1000])])).finish()
    assert path.read_bytes().startswith(b"NXSTATE\n") and read_state(path).regions
    monkeypatch.setattr(Regions, "read", lambda *_: None)
    assert all(torch.equal(found, state[key]) for key, found in read_state(path).items())


@pytest.mark.parametrize(("has_whole", "suffices", "expected"), [(True, False, 1), (True, True, 2), (False, False, 2)])
def test_a_restart_prefers_the_checkpoint_with_optimizers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_whole: bool, suffices: bool, expected: int
) -> None:
    from test_group_checkpoint import Rank

    rank, warnings = Rank(tmp_path, monkeypatch), []
    monkeypatch.setattr(group_checkpoint.log, "warning", warnings.append)
    for progress in (1, 2):
        write(path := rank.folder / f"{progress}-0.state", suffices)
        if progress == 2 or not has_whole:
            leave_out_optional(path)
    progress, state = rank.checkpoint.read_newest()
    assert progress == expected and state["name"] == rank.checkpoint.path.name == f"{expected}-0.state"
    assert len(warnings) == (not has_whole)


@pytest.mark.parametrize("kind", [torch.optim.AdamW, torch.optim.Adagrad])
def test_an_optimizer_without_its_moments_keeps_its_rate_and_trains(kind: Any) -> None:
    def make(rate: float) -> TrainState:
        weight = nn.Parameter(torch.zeros(3))
        weight.grad = torch.ones(3)
        return TrainState([kind([weight], rate)])

    before, after = make(0.25), make(1)
    before.optimizers[0].step()
    weight = after.optimizers[0].param_groups[0]["params"][0]
    weight.grad *= -100  # of a replayed batch
    after.optimizers[0].step()
    weight.data.zero_()
    weight.grad = torch.ones(3)
    after.write(SavedTrainState.from_dict(make_lean(before.read().to_dict())))
    after.optimizers[0].step()
    assert weight.tolist() == pytest.approx([-0.25] * 3)


# ---- with a cluster ------------------------------------------------------------------------------------------


def checksum(model: nn.Module) -> int:
    return zlib.crc32(b"".join(one.detach().numpy().tobytes() for one in model.parameters()))


def train(folder: str, width: int) -> None:
    """Without the file "go", it stands still between two epochs, as in a long test. That is some exchanges after its
    only checkpoint."""
    fragments.FRAGMENT_ELEMENTS = 400_000
    group_checkpoint._FIRST_S, group_checkpoint._PAUSE_MIN_S = 0, 1000
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(width, 1000), nn.Linear(1000, 3))
    optimizer, loader = torch.optim.AdamW(model.parameters()), DataLoader(torch.randn(24, width))
    nexus.torch.diloco(model, optimizer, loader, every=4)
    for epoch in range(4):
        for batch in loader:
            optimizer.zero_grad()
            model(batch).square().mean().backward()
            optimizer.step()
        if epoch == 2 and not Path(folder, "go").exists():
            print("stands at", checksum(model))
            time.sleep(1000)
    print("ends at", checksum(model))


def take_model(cluster: Cluster, job: str, path: Path) -> tuple[int, int]:
    """Returns the progress and the checksum."""
    cluster.nexus("job", "model", job, str(path))
    data = path.read_bytes()
    start = 8 + struct.unpack_from("<Q", data)[0]
    return int(json.loads(data[8:start])["__metadata__"]["progress"]), zlib.crc32(data[start:])


def count_sent(cluster: Cluster, job: str) -> list[int]:
    """Returns the bytes of the last part that each worker has sent."""
    pattern = rf"sent a part of a model.*\b{job}\b.*bytes\W+(\d+)"
    found = (re.findall(pattern, path.read_text()) for path in cluster.glob("w*/*.log"))
    return [int(sizes[-1]) for sizes in found if sizes]


@pytest.mark.parametrize(
    ("gang", "width"),
    [
        ({"min": 2}, 1100),
        pytest.param({"min": 2, "max": 2, "elastic": True}, 10, marks=pytest.mark.nightly),
        pytest.param({"min": 2}, 10, marks=pytest.mark.nightly),
        pytest.param({"min": 2, "max": 2, "elastic": True}, 1100, marks=pytest.mark.nightly),
    ],
    ids=["fixed-large", "elastic-small", "fixed-small", "elastic-large"],
)
def test_killed_ranks_leave_their_last_exchange(
    cluster: Cluster, tmp_path: Path, gang: dict[str, Any], width: int
) -> None:
    job = cluster.submit(train, str(tmp_path), width, gang=gang, aggregation={"shards": 2})
    for rank in (0, 1):
        cluster.wait_for(job, rank, "stands at")
    until(lambda: list(cluster.glob(f"w*/tasks/{job}.0/.nexus-group/*.state")))
    for rank in (0, 1):
        cluster.kill(job, rank)
    assert cluster.wait(job) == "failed"
    expected = int(re.findall(r"stands at (\d+)", cluster.logs(job, 0))[0])
    progress, found = take_model(cluster, job, tmp_path / "model")
    assert found == expected and progress == 72

    (tmp_path / "go").touch()
    resumed = next(name for name in re.findall(r"train-\d+", cluster.nexus("job", "resume", job)) if name != job)
    assert cluster.wait(resumed) == "succeeded", cluster.logs(resumed, 0)
    expected = int(re.findall(r"ends at (\d+)", cluster.logs(resumed, 0))[0])
    assert take_model(cluster, resumed, tmp_path / "model")[1] == expected
    if width > 1000:  # three fragments of six chunks
        assert count_sent(cluster, resumed) == [9 * CHUNK_BYTES] * 2
