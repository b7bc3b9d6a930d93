"""The file of a state, and the checkpoint of a group, without a cluster."""

from __future__ import annotations

import os
import pickle
import random
import struct
import tracemalloc
import zlib
from collections import deque
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy
import pytest
import torch

from nexus.errors import Cancelled, Corrupt, Invalid
from nexus.torch.core.state import group_checkpoint
from nexus.torch.core.state.group_checkpoint import GroupCheckpoint, choose_first_copy_delay, choose_pause
from nexus.torch.core.state.state_file import read_state, write_state


def test_a_state_comes_back_as_it_was(tmp_path: Path) -> None:
    large = torch.arange(1_200_000.0).view(2, 1000, 600)
    tensors = [
        large,
        large[0].t(),
        large[:, :, ::2].transpose(1, 2),
        large.view(-1)[::2],
        torch.tensor(3),
        torch.empty(0, 4),
        torch.tensor([True, False]),
        torch.randn(5).bfloat16(),
        torch.randn(3, requires_grad=True),
        torch.randn(2, dtype=torch.complex64),
    ]
    values = {"none": None, 7: (1.5, "é", b"\0"), "set": {1, 2}, "queue": deque([1, 2], 5)}
    write_state(
        tmp_path / "new/s",
        {
            "tensors": tensors,
            "values": values,
            "function": print,
            "array": numpy.arange(6)[::-1],
            "sparse": torch.eye(3).to_sparse(),
        },
    )
    state = read_state(tmp_path / "new/s")
    assert state["values"] == values and "function" not in state and list(state["array"]) == [5, 4, 3, 2, 1, 0]
    assert state["sparse"].is_sparse and torch.equal(state["sparse"].to_dense(), torch.eye(3))
    for got, expected in zip(state["tensors"], tensors, strict=True):
        assert got.dtype == expected.dtype and torch.equal(got, expected)
    state["tensors"][0].zero_()
    assert torch.equal(read_state(tmp_path / "new/s")["tensors"][0], large)
    assert os.listdir(tmp_path / "new") == ["s"]


def test_no_tensor_is_copied(tmp_path: Path) -> None:
    def anonymous_kib() -> int:
        return int(Path("/proc/self/status").read_text().split("RssAnon:")[1].split()[0])

    tensor = torch.ones(8 << 20)
    tracemalloc.start()
    write_state(tmp_path / "s", {"tensor": tensor})
    before = anonymous_kib()
    state = read_state(tmp_path / "s")
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert state["tensor"].max() == 1 and anonymous_kib() - before < 8 << 10 and peak < 8 << 20


def with_description(description: bytes, rest: bytes = b"") -> bytes:
    body = description + rest
    return struct.pack("<8sIIQQ", b"NXSTATE\n", 1, zlib.crc32(body), len(description), 32 + len(body)) + body


def test_damage_is_noticed_and_no_code_runs(tmp_path: Path) -> None:
    class Code:
        def __reduce__(self) -> Any:
            return os.mkdir, (str(tmp_path / "ran"),)

    path = tmp_path / "s"
    write_state(path, {"tensor": torch.ones(100), "text": "x"})
    whole = path.read_bytes()
    for data in (
        b"",
        whole[:-1],
        whole + b"\0",
        whole[:-99] + b"\7" + whole[-98:],
        with_description(pickle.dumps({"code": Code()})),
        with_description(pickle.dumps([1])),
    ):
        path.write_bytes(data)
        with pytest.raises(Corrupt, match="is damaged"):
            read_state(path)
    assert not (tmp_path / "ran").exists()
    path.write_bytes(whole[:8] + b"\2" + whole[9:])
    with pytest.raises(Invalid, match="has format 2"):
        read_state(path)

    chance, end = random.Random(1), 32 + struct.unpack_from("<Q", whole, 16)[0]
    for _ in range(300):  # with a right checksum
        description = bytearray(whole[32:end])
        description[chance.randrange(len(description))] = chance.choice(b"\0\1()0KNQ]hs}\x85\x94\xff")
        path.write_bytes(with_description(bytes(description), whole[end:]))
        try:
            assert isinstance(read_state(path), dict)
        except Corrupt:
            continue


class Rank:
    """A rank whose worker has the files of the masters in a dictionary."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch, shared: Path | None = None, **fields: Any):
        folder.mkdir(exist_ok=True)
        (folder / "task").write_text(f'rank: 0\ncheckpoints: "{shared or folder / "checkpoints"}"\n')
        patch.setenv("NEXUS_TASK_FILE", str(folder / "task"))
        patch.setattr(group_checkpoint.time, "sleep", lambda _: self.serve())
        self.group: Any = SimpleNamespace(**{"rank": 0, "attempt": 1, "min_ranks": 0, "stopping": False, **fields})
        self.checkpoint = GroupCheckpoint(self.group)
        self.folder = (shared or folder) / ".nexus-group"
        self.masters: dict[int, bool] = {}  # progress: it is whole
        self.fetched: list[int | None] = []
        self.answer = ""  # the name that a request to send gets in the end

    def serve(self) -> None:
        for request in self.folder.glob("wanted-*"):
            lowest, below = map(int, request.name.split("-")[1:3])
            best = max((progress for progress in self.masters if lowest <= progress < below), default=None)
            self.fetched.append(best)
            if best is not None:
                write_state(self.folder / f"{best}-9.state", {"at": best})
                if not self.masters[best]:
                    os.truncate(self.folder / f"{best}-9.state", 40)
            request.unlink()
        if self.answer and (self.folder / "send").exists():
            (self.folder / "send").rename(self.folder / "sending")
        elif self.answer:
            (self.folder / "sending").rename(self.folder / self.answer)


@pytest.mark.parametrize(
    ("own", "masters", "expected", "fetched"),
    [
        ({}, {}, None, [None]),
        ({9: True, 10: True}, {9: True}, 10, [None]),
        ({9: True}, {9: True, 30: True, 20: True}, 30, [30]),
        ({9: True, 10: False}, {10: True}, 10, [10]),
        ({9: True}, {30: False, 20: True}, 20, [30, 20]),
        ({9: True}, {30: False, 20: False}, 9, [30, 20, None]),
    ],
)
def test_the_newest_whole_file_counts(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    own: dict[int, bool],
    masters: dict[int, bool],
    expected: int | None,
    fetched: list[int],
) -> None:
    rank = Rank(tmp_path, monkeypatch)
    rank.masters = masters
    for progress, whole in own.items():
        rank.checkpoint.write(progress, {"at": progress})
        if not whole:
            os.truncate(rank.folder / f"{progress}-0.state", 40)
    assert rank.checkpoint.read_newest() == (expected and (expected, {"at": expected})) and rank.fetched == fetched


def test_only_the_first_start_asks_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, fields, asks in (
        ("first", {}, False),
        ("fixed", {"rank": 1}, False),
        ("late", {"rank": 1, "min_ranks": 1}, True),
    ):
        rank = Rank(tmp_path / name, monkeypatch, attempt=0, **fields)
        assert rank.checkpoint.read_newest() is None and bool(rank.fetched) == asks
    rank.group.stopping = True
    with pytest.raises(Cancelled):
        rank.checkpoint.read_newest()


def test_two_files_of_each_rank_stay_until_the_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = (Rank(tmp_path / str(i), monkeypatch, tmp_path / "shared/job", rank=i) for i in (0, 1))
    second.checkpoint.write(1, {})
    for progress in (8, 9, 10):
        first.checkpoint.write(progress, {"at": progress})
    assert not first.checkpoint.is_due()
    assert second.checkpoint.read_newest() == (10, {"at": 10}) and not second.fetched
    assert sorted(os.listdir(first.folder)) == ["1-1.state", "10-0.state", "9-0.state"]


@pytest.mark.parametrize(
    ("answer", "warning"),
    [("done", ""), ("unsent", "raise files.checkpoints"), ("", "does not answer"), ("sending", "takes more than")],
)
def test_the_final_state_is_sent_or_the_log_says_why_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str, warning: str
) -> None:
    rank, warnings = Rank(tmp_path, monkeypatch), []
    monkeypatch.setattr(group_checkpoint.log, "warning", lambda text, *values: warnings.append(text % values))
    monkeypatch.setenv("NEXUS_TIMEOUT", "0.1" if answer == "sending" else "300")
    rank.answer = answer
    rank.checkpoint.write_final(7, {"at": 7})
    assert [warning in text for text in warnings] == [True] * bool(warning)
    assert sorted(os.listdir(rank.folder)) == ["7-0.state", answer or "send"]


def test_the_final_state_on_a_shared_disk_serves_only_its_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rank = Rank(tmp_path / "0", monkeypatch, tmp_path / "job")
    rank.checkpoint.write(6, {})
    rank.checkpoint.write_final(7, {"at": 7})
    assert sorted(os.listdir(rank.folder)) == ["7-0.state", "final"]
    assert Rank(tmp_path / "1", monkeypatch, tmp_path / "job", rank=1).checkpoint.read_newest() == (7, {"at": 7})
    assert Rank(tmp_path / "2", monkeypatch, tmp_path / "job", attempt=0).checkpoint.read_newest() is None


def test_a_disk_that_refuses_causes_a_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rank, warnings = Rank(tmp_path, monkeypatch), []
    monkeypatch.setattr(group_checkpoint.log, "warning", lambda text, *values: warnings.append(text % values))
    rank.folder.rmdir()
    rank.folder.touch()
    rank.checkpoint.write(1, {})
    assert len(warnings) == 1 and "cannot write the checkpoint" in warnings[0]


def test_writing_takes_a_bounded_share_of_the_time() -> None:
    assert [choose_pause(seconds) for seconds in (0.01, 1, 30, 100)] == [5, 50, 600, 1000]
    assert [choose_pause(2, before) for before in (0.01, 1, 30)] == [20, 50, 100]
    assert [choose_first_copy_delay(10**8, 4, rate) for rate in (0, 10**8, 2_500_000, 1000)] == [0, 0, 100, 600]
    assert [choose_pause(2, 2, age) for age in (4, 44, 500)] == [20, 44, 100]
