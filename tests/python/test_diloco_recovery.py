"""The exchange of a fixed job survives failures at any moment. The job is simulated: see fake_job.py."""

from __future__ import annotations

import copy
import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import fake_job
import pytest
import torch
from fake_job import Job, Rank

from nexus.errors import Deadline
from nexus.torch.core.exchange import first_model, fragments, policy
from nexus.torch.core.state import background, loading
from nexus.torch.core.rank.ending import Refusal
from nexus.torch.fixed.exchange import Cycle, Digest
from nexus.torch.fixed import checkpoints, handover, journal, saver, streaming
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.transfer import Transfer, busy_seconds, plan_events
from nexus.torch.core.exchange.policy import Overrides
from nexus.torch.core.state.state_file import write_state
from nexus.torch.core.model.tensors import ModelTensors

STEPS = 16
MOMENTUM, MEAN = Overrides(3, 2, 0.7, 0.9, "none"), Overrides(3, 2, 1.0, 0.0, "none")
OPEN = Overrides(None, None, 1.0, 0.0, "none")
Fault = Callable[[Job], None]


class Late(list):
    """Stands for a thread that does its work only when the rank waits for it."""

    is_idle = property(lambda self: not self)

    def __init__(self, name: str):
        super().__init__()

    def submit(self, work: Callable[[], None]) -> Any:
        self.append(work)
        return SimpleNamespace(result=self.wait)

    def wait(self) -> None:
        while self:
            self.pop(0)()


@pytest.fixture(autouse=True)
def fakes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 3)
    monkeypatch.setattr(checkpoints, "open_checkpoint", lambda group, *_: fake_job.GroupCheckpoint(group))
    monkeypatch.setattr(saver, "is_job_ending", lambda: False)
    monkeypatch.setattr(handover, "Communicator", fake_job.Communicator)
    monkeypatch.setattr(journal, "BackgroundThread", Late)
    monkeypatch.setattr(journal, "flush_files", lambda *_: None)
    monkeypatch.setattr(Journal, "has_time_for_snapshot", property(lambda self: self._last_written_cycle % 3 == 2))


def train(
    wishes: Overrides,
    rank: Rank,
    on_step: Callable[[int], None] = lambda _: None,
    thaws: tuple[int, ...] = (),
    spread: int = 100,
) -> tuple[list[float], int]:
    """Returns the model, and the step at which this attempt has begun. With MEAN, each step adds 1 to all numbers.

    thaws: for each frozen tensor, the step after which it does. spread: by which the first models of the ranks differ.
    """
    weights, mean = torch.arange(8.0) + spread * rank.rank, torch.zeros(1)
    frozen = [torch.zeros(3**number) for number in range(len(thaws))]
    exchange = streaming.StreamingExchange(
        rank,
        Journal(rank.folder, rank.rank),  # type: ignore[arg-type]
        ModelTensors({"weights": weights}, {"mean": mean}, frozen=dict(enumerate(frozen[::-1]))),
        wishes,
    )
    own = exchange.join(lambda: None)
    exchange.write_model()

    def read(for_others: bool = False) -> dict[str, Any]:
        return {**own, "weights": weights, "mean": mean, "frozen": frozen, "pace": exchange.interval_state}

    def advance(hurry: bool, can_continue: bool) -> bool:
        ended = exchange.advance(own["since"], hurry, True)
        if ended and exchange.wants_state:
            exchange.save(read, can_continue)
        return ended

    def begin(is_closing: bool) -> None:
        level = sum(step < own["steps"] for step in thaws)
        exchange.begin(
            Cycle(Digest(False, 0, 0), own["since"], False, is_closing or level > exchange.level, level=level),
            lambda _: None,
        )
        own["since"] = 0

    if own:
        weights.copy_(own["weights"])
        mean.copy_(own["mean"])
        for tensor, saved in zip(frozen, own["frozen"]):
            tensor.copy_(saved)
        exchange.interval_state = own["pace"]
    else:
        own.update(steps=0, since=0, speed=0.0)
        exchange.save(read, True)
    first, travels = own["steps"], False
    while own["steps"] < STEPS:
        rank.wait()
        own.update(steps=own["steps"] + 1, since=own["since"] + 1, speed=own["speed"] / 2 + float(weights.sin().sum()))
        weights += 1 if wishes in (MEAN, OPEN) else (weights * (rank.rank + own["speed"])).cos()
        mean += 1
        for tensor, step in zip(frozen, thaws):
            tensor += step < own["steps"]
        on_step(own["steps"])
        if own["since"] >= exchange.every and not travels:
            begin(False)
            travels = True
        travels = travels and not advance(False, True)
    if travels:
        advance(True, False)
    if own["since"]:
        begin(True)
        advance(True, True)
    assert exchange.meet(Digest(True, 0, 0), False, lambda _: None, read, True)
    rank.wait()
    return [*weights.tolist(), *mean.tolist(), *(number for tensor in frozen for number in tensor.tolist())], first


def disturb(
    folder: Path, wishes: Overrides, world: int, stride: int, *faults: Fault, **options: Any
) -> Iterator[tuple[Job, list[Any]]]:
    """Runs a job for each stride-th moment of the first fault. The others follow soon. NEXUS_TEST_STRIDE=1 tries all."""
    calm = Job(folder / "calm", world, partial(train, wishes, **options))
    calm.run()
    for moment in range(1, calm.turns, int(os.environ.get("NEXUS_TEST_STRIDE", stride))):
        moments = {moment + number * (1 + moment * 7 % 60): fault for number, fault in enumerate(faults)}
        job = Job(folder / str(moment), world, partial(train, wishes, **options), moment, partial(strike, moments))
        yield job, job.run()
        shutil.rmtree(job.folder)


def strike(moments: dict[int, Fault], job: Job, turn: int) -> None:
    if turn in moments:
        moments[turn](job)


def kill(*ranks: int) -> Fault:
    def fault(job: Job) -> None:
        for rank in ranks:
            job.kill(rank)

    return fault


def move(*ranks: int) -> Fault:
    def fault(job: Job) -> None:
        for rank in ranks:
            job.kill(rank)
            shutil.rmtree(job.ranks[rank].folder, ignore_errors=True)

    return fault


def lose(names: str, fault: Fault) -> Fault:
    """Aggregators lose the parameters whose names begin so."""

    def both(job: Job) -> None:
        fault(job)
        for name in [name for name in job.parameters if name.startswith(names)]:
            del job.parameters[name]

    return both


def cut_log(job: Job) -> None:
    job.kill(1)
    for path in sorted(job.ranks[1].folder.glob("result-*"))[-2:]:
        path.write_bytes(path.read_bytes()[:-1])


@pytest.mark.parametrize("faults", [[kill(0)], [kill(1), kill(1)], [kill(0, 1), kill(0)]], ids=["0", "twice", "all"])
def test_restarts_change_no_bit(tmp_path: Path, faults: list[Fault]) -> None:
    expected = Job(tmp_path / "expected", 2, partial(train, MOMENTUM)).run()[0][0]
    for job, results in disturb(tmp_path, MOMENTUM, 2, 37, *faults):
        assert [model for model, _ in results] == [expected] * 2, job.folder


FAULTS = {
    "moved": [move(0)],
    "moved while the helper fails": [move(2), kill(0)],
    "moved twice": [move(1), move(1)],
    "cut log": [cut_log],
    "all nodes": [lose("", kill(0, 1, 2))],
    "all nodes, and rank 0 moved": [lose("", lambda job: (move(0)(job), kill(1, 2)(job))[0]), kill(1)],
    "a part": [lose("fragment 1", kill(0, 1, 2))],
    "the notes": [lose("named notes", kill(0, 1, 2)), lose("fragment 2", kill(0, 1, 2))],
    "all moved": [move(0, 1, 2)],
    "all disks": [lose("", move(0, 1, 2)), move(0)],
}


@pytest.mark.parametrize("name", FAULTS)
def test_each_step_counts_once_in_each_fragment(tmp_path: Path, name: str) -> None:
    for job, results in disturb(tmp_path, MEAN, 3, 113, *FAULTS[name]):
        for model, _ in results:
            assert model == [*range(STEPS, STEPS + 8), STEPS], job.folder


@pytest.mark.parametrize("name", ["killed", "all killed", *FAULTS])
def test_each_step_counts_once_in_parameters_that_thaw(tmp_path: Path, name: str) -> None:
    faults = {**FAULTS, "killed": [kill(1), kill(0)], "all killed": [kill(0, 1, 2)]}[name]
    for job, results in disturb(tmp_path, MEAN, 3, 97, *faults, thaws=(4, 10)):
        for model, _ in results:
            assert model == [*range(STEPS, STEPS + 8), STEPS, STEPS - 4, *[STEPS - 10] * 3], job.folder


@pytest.mark.parametrize("name", ["killed", "moved", "all nodes"])
def test_all_ranks_follow_one_with_a_slow_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Each attempt measures other times, and still all exchange at the same steps."""
    monkeypatch.setattr(policy, "ELEMENTS_MIN", 0)
    monkeypatch.setattr(streaming.Clock, "lap", lambda _: (1.0, 0.0))
    monkeypatch.setattr(Rank, "link_rate", property(lambda rank: (2 + rank.attempt) * (rank.rank == 1)))
    monkeypatch.setattr(Transfer, "seconds", 0.5)
    for job, results in disturb(tmp_path, OPEN, 3, 53, *{**FAULTS, "killed": [kill(1), kill(0)]}[name]):
        assert [model for model, _ in results] == [FINAL] * 3, job.folder
        assert job.parameters["fragment 0"].version <= 5


@pytest.fixture
def slow_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """A step takes a second, and a rank's share of the first model three."""
    monkeypatch.setattr(policy, "ELEMENTS_MIN", 0)
    monkeypatch.setattr(first_model, "_ELEMENTS_MIN", 0)
    monkeypatch.setattr(streaming.Clock, "lap", lambda _: (1.0, 0.0))
    monkeypatch.setattr(streaming.Clock, "peek", lambda _: 2.0)
    monkeypatch.setattr(Transfer, "seconds", 0.5)
    monkeypatch.setattr(Rank, "link_rate", 3)


@pytest.mark.parametrize(("spread", "expected"), [(0, [(-1, 1), (-1, 3), (0, 4), (0, 7)]), (100, [(0, 1)])])
def test_ranks_with_the_same_model_train_before_it_travels(tmp_path, slow_links, spread, expected):
    seen = set()

    def program(rank: Rank) -> Any:
        first = rank.job.parameters["fragment 0"]
        return train(OPEN, rank, lambda step: seen.add((first.version, step)), spread=spread)

    assert [model for model, _ in Job(tmp_path, 3, program).run()] == [FINAL] * 3
    assert seen >= set(expected) and min(seen) == expected[0]


@pytest.mark.parametrize("name", ["killed", "moved", "all nodes"])
def test_each_step_counts_once_if_ranks_fail_while_the_first_model_travels(tmp_path, slow_links, name):
    for job, results in disturb(tmp_path, OPEN, 3, 13, *{**FAULTS, "killed": [kill(1), kill(0)]}[name], spread=0):
        assert [model for model, _ in results] == [FINAL] * 3, job.folder


@pytest.mark.parametrize("donor", [0, 1])
def test_the_aggregators_get_the_momentum_of_release_0_1(tmp_path: Path, donor: int) -> None:
    """The other rank is one exchange behind. The donor fails at each moment of the start."""

    def start(rank: Rank) -> None:
        files, cycle = Journal(rank.folder, rank.rank), 5 + (rank.rank == donor)
        if not files.find_replay_range():
            files.write_snapshot(
                cycle, dict, journal.CycleResult(torch.ones(3) * cycle, torch.ones(1), momentum=torch.ones(3) / 4)
            )
        tensors = ModelTensors({"weights": torch.zeros(3)}, {"mean": torch.zeros(1)})
        exchange = streaming.StreamingExchange(rank, files, tensors, MOMENTUM)
        exchange.join(lambda: None)
        exchange.write_model()
        exchange.begin(Cycle(Digest(False, 0, 0), 3, False, True), lambda _: None)
        exchange.advance(0, True, True)
        exchange.save(dict, True)
        raise StopIteration(tensors.trained["weights"].tolist())

    for moment in range(30):
        job = Job(tmp_path / str(moment), 2, start, moment, partial(strike, {moment: kill(donor)}))
        with pytest.raises(StopIteration) as ended:
            job.run()
        assert ended.value.value == pytest.approx([6 - 0.7 * 0.9**2 / 4] * 3, abs=0.002), moment


def when(cycle: int, fault: Fault) -> Callable[[Job, int], None]:
    """Calls a fault once, when a cycle has begun."""
    left = [fault]
    return lambda job, _: left.pop()(job) if left and job.parameters["buffers"].version == cycle else None


@pytest.mark.parametrize("name", ["all nodes", "a part", "all moved", "all disks"])
def test_nothing_starts_from_zero(tmp_path: Path, name: str) -> None:
    results = Job(tmp_path, 3, partial(train, MEAN), fault=when(5, FAULTS[name][0])).run()
    assert all(first >= 5 for _, first in results)


FINAL = [*range(STEPS, STEPS + 8), STEPS]


def run_and_strike_last(folder: Path, number: int, fault: Fault) -> tuple[Job, list[Any]]:
    """One of three ranks tests its model until the others have succeeded. Then the fault comes."""

    def linger(rank: Rank) -> Any:
        result = train(MEAN, rank)
        rank.wait(lambda: rank.rank != number or not left)
        return result

    left = [fault]
    job = Job(
        folder,
        3,
        linger,
        fault=lambda job, _: (
            left.pop()(job) if left and sum(one.has_ended for one in job.ranks.values()) == 2 else None
        ),
    )
    return job, job.run()


@pytest.mark.parametrize("number", [0, 2])
@pytest.mark.parametrize("fault", [kill, move])
@pytest.mark.parametrize("lost", ["nothing", "fragment 1", ""])
def test_the_last_rank_gets_the_final_model(
    tmp_path: Path, number: int, fault: Callable[[int], Fault], lost: str
) -> None:
    job, results = run_and_strike_last(tmp_path, number, lose(lost, fault(number)))
    assert [model for model, _ in results] == [FINAL] * 3 and job.ranks[number].attempt == 1


def test_without_the_final_checkpoint_no_restart_helps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fake_job.GroupCheckpoint, "write_final", lambda *_: None)
    with pytest.raises(Refusal, match="rank 1 was restarted after the end of the training"):
        run_and_strike_last(tmp_path, 1, move(1))


@pytest.mark.parametrize("name", ["moved", "moved twice", "all moved", "all disks"])
def test_a_fault_at_each_of_the_last_moments(tmp_path: Path, name: str) -> None:
    calm = Job(tmp_path / "calm", 3, partial(train, MEAN))
    calm.run()
    for moment in range(calm.turns - 18, calm.turns, 2):
        moments = {moment + 5 * number: fault for number, fault in enumerate(FAULTS[name])}
        job = Job(tmp_path / str(moment), 3, partial(train, MEAN), 0, partial(strike, moments))
        assert [model for model, _ in job.run()] == [FINAL] * 3, moment


def test_a_rank_that_gives_up_waiting_keeps_the_final_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rank 0 tests its model before it says that it has finished, for longer than the others wait. Then it moves."""

    def program(rank: Rank) -> Any:
        with suppress(Deadline):
            return train(MEAN, rank)

    def meet(self: Any, *arguments: Any) -> bool:
        rank = self._group
        rank.wait(lambda: rank.rank or rank.attempt, timeout=1000)
        return real(self, *arguments)

    def fault(job: Job, _: int) -> None:
        if job.ranks[1].has_ended and not job.ranks[0].attempt:
            move(0)(job)

    real = streaming.StreamingExchange.meet
    monkeypatch.setattr(streaming.StreamingExchange, "meet", meet)
    assert Job(tmp_path, 2, program, fault=fault).run() == [(FINAL, STEPS), None]


def test_the_log_says_how_many_batches_a_moved_rank_skips(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def count(rank: Rank) -> Any:
        return train(MEAN, rank, steps[rank.rank].add)

    for moment in range(60, 200, 13):
        steps: list[set[int]] = [set(), set()]
        caplog.clear()
        Job(tmp_path / str(moment), 2, count, moment, partial(strike, {moment: move(1)})).run()
        told = sum(map(int, re.findall(r"lacks up to (\d+) batches", caplog.text)))
        skipped = STEPS - len(steps[1])
        assert len(steps[0]) == STEPS and skipped <= told <= skipped + 2 * MEAN.every, moment


def test_aggregators_that_return_with_an_old_state_are_not_used(tmp_path: Path) -> None:
    saved: dict[str, Any] = {}

    def go_back(job: Job) -> None:
        move(0)(job)
        job.kill(1)
        job.parameters.update(saved)
        for parameters in saved.values():
            parameters.pushes.clear()

    faults = when(1, lambda job: saved.update(copy.deepcopy(job.parameters))), when(5, go_back)
    results = Job(tmp_path, 2, partial(train, MEAN), fault=lambda *now: [fault(*now) for fault in faults][0]).run()
    assert all(model == [*range(STEPS, STEPS + 8), STEPS] and first >= 9 for model, first in results)


def test_a_replay_that_the_others_would_not_wait_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("NEXUS_TIMEOUT", "1e-9")
    results = Job(tmp_path, 2, partial(train, MEAN), fault=when(2, kill(1))).run()
    assert "the others would not wait" in caplog.text and results[0][0] == results[1][0] and results[1][1] > 6


# ---- the parts -------------------------------------------------------------------------------------------------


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
    monkeypatch.undo()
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
