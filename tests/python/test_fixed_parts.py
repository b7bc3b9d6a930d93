"""The parts of a fixed job that need no other rank: the plan of a transfer, the journal, and files of state."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

from nexus.torch.core.state import background, loading
from nexus.torch.core.state.state_file import write_state
from nexus.torch.fixed import journal
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.transfer import busy_seconds, plan_events


@pytest.mark.parametrize("count", [1, 2, 16])
@pytest.mark.parametrize("overlap", [0, 1, 9, 100])
def test_two_buffers_suffice(count: int, overlap: int) -> None:
    events, travelling = plan_events(count, overlap), set()
    for event in events:
        travelling.add(event.fragment) if event.leaves else travelling.remove(event.fragment)
        assert len(travelling) <= 2
    batches = [event.batch for event in events]
    assert not travelling and len(events) == 2 * count and batches == sorted(batches)
    assert (batches[0], batches[-1]) == (0, overlap)


def test_pauses_are_no_part_of_an_exchange() -> None:
    assert busy_seconds([(10, 12), (1, 4), (2, 3), (3, 5)]) == 6


def test_saving_takes_its_share_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(background, "time", SimpleNamespace(monotonic=lambda: clock.now))
    share, spent = background.TimeBudget(0.02, free_seconds=5), 0.0
    while clock.now < 10000:
        clock.now += 0.5
        if share.has_room:
            with share.spending():
                clock.now += 2
            spent += 2
    assert 200 <= spent <= 200 + 5 + 2


def test_a_log_that_is_too_large_ends_until_the_next_snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal.shutil, "disk_usage", lambda _: SimpleNamespace(free=1 << 40))
    monkeypatch.setattr(
        journal.TimeBudget, "has_room", property(lambda self: self._free_seconds > 0)
    )  # none for snapshots
    files, result = Journal(tmp_path, 0), journal.CycleResult(seconds=1.0)
    for first in (0, 12):
        files.write_snapshot(first, dict, result)
        for cycle in range(first + 1, first + 13):
            assert files.has_time_for_snapshot == (cycle - first >= 4)
            files.append(cycle, result, 1 << 29)
        files.wait_for_writes()
        assert Journal(tmp_path, 0).find_replay_range() == journal.ReplayRange(first, first + 8, 8.0)


def test_a_state_from_a_file_is_written_without_staying_in_memory(tmp_path: Path) -> None:
    def resident() -> int:
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")

    weights = torch.arange(8 << 20, dtype=torch.float32)
    write_state(tmp_path / "first", {"weights": weights}, flush=False)
    state, before = loading.read(tmp_path / "first"), resident()
    write_state(tmp_path / "second", state, flush=False)
    assert resident() - before < 16 << 20
    assert torch.equal(state["weights"], weights) and torch.equal(loading.read(tmp_path / "second")["weights"], weights)


def test_a_restored_optimizer_owns_its_state(tmp_path: Path) -> None:
    weights = torch.ones(1 << 19, requires_grad=True)
    optimizer = torch.optim.Adam([weights])
    weights.grad = torch.rand(1 << 19)
    optimizer.step()
    expected = optimizer.state[weights]["exp_avg"]
    write_state(tmp_path / "state", optimizer.state_dict(), flush=False)
    saved = loading.read(tmp_path / "state")
    loaded = loading.load_optimizer(optimizer, saved)
    optimizer.load_state_dict(loaded)
    found = optimizer.state[weights]["exp_avg"]
    assert torch.equal(found, expected) and torch.equal(saved["state"][0]["exp_avg"], expected)
    assert found.data_ptr() == loaded["state"][0]["exp_avg"].data_ptr() != saved["state"][0]["exp_avg"].data_ptr()
