"""diloco in elastic jobs: ranks come and go, each sample is trained about once, and the schedule is that of one machine."""

import copy
import json
import gc
import os
import random
import re
import signal
import sys
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
import torch
from test_assumptions import INPUTS, RANK, loss, make, show
from torch.optim.lr_scheduler import CosineAnnealingLR, LambdaLR, LinearLR, OneCycleLR, SequentialLR, StepLR
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset, Subset, TensorDataset

import nexus.torch
from nexus.elastic import Lease
from nexus.torch.auto import steps as auto_steps
from nexus.torch.core.model import StepDetector
from nexus.torch.core.rank.replica import replica
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches
from nexus.torch.elastic.leases import LeaseQueue
from nexus.torch.elastic.units import Grid
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.rates import GroupLearningRates
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.auto.replay import ReplayGuard
from nexus.torch.auto.variables import ScriptVariables
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.core.data.share import find_divider
from nexus.torch.trainers.common import MetricReporter

ATTEMPT = int(os.environ.get("NEXUS_ATTEMPT", "0"))
TARGETS = INPUTS[:, :1] - INPUTS[:, 1:2]
NUMBERED = TensorDataset(INPUTS, TARGETS, torch.arange(len(INPUTS)))
BATCHES = len(INPUTS) // 8
nightly = pytest.mark.nightly


# ---- without a cluster ---------------------------------------------------------------------------------------


class Coordinator:
    """Has the leases that a test gives it."""

    def __init__(self):
        self.leases = []

    def next_lease(self):
        return self.leases.pop(0) if self.leases else None


@pytest.mark.parametrize(
    "options",
    [
        {"batch_size": 7, "num_workers": 1},
        {"batch_size": 7, "drop_last": True},
        {"batch_size": None},
        {"batch_sampler": [[3, 1], [0], [2, 4, 5], [6]]},
    ],
)
def test_the_leases_of_a_pass_give_each_batch_of_the_loader_once(options):
    loader = DataLoader(range(30), shuffle="batch_sampler" not in options, **options)
    coordinator, found = Coordinator(), []
    batches = LeasedBatches(loader, 4)
    leases = LeaseQueue(coordinator, 2, batches.steps, batches.steps.size, print)
    assert len(batches) == len(loader)
    for start, stop in ((3, len(loader)), (0, 1), (1, 3)):  # the sampler ends each time, and does not wait
        coordinator.leases += [Lease(1, 1, 0, 2), Lease(2, 2, start, stop)]
        loaded = list(batches.load(leases))
        assert list(leases.steps) == [[[(Lease(2, 2, start, stop), 1, 1, False)]]] * (stop - start)
        found += [torch.as_tensor(batch).reshape(-1).tolist() for (batch,) in loaded]
    assert sorted(map(len, found)) == sorted(torch.as_tensor(batch).numel() for batch in loader)
    assert max(Counter(sample for batch in found for sample in batch).values()) == 1


@pytest.mark.parametrize("process, expected", [(0, [[1, 4], [7]]), (1, [[2, 5], [8]]), (2, [[3, 6], [7]])])
def test_a_step_of_a_replica_has_a_unit_for_each_process(monkeypatch, process, expected):
    monkeypatch.setattr(replica, "size", 3)
    monkeypatch.setattr(replica, "process", process)
    coordinator = Coordinator()
    coordinator.leases, skipped = [Lease(2, 2, 0, 2), Lease(2, 2, 2, 9)], []
    leases = LeaseQueue(coordinator, 2, Grid(1, 9), 1, skipped.append)
    leases.fill()
    leases.skip_first_steps(1)
    assert [[span.start for (span,) in leases] for _ in range(2)] == expected and len(skipped) == 1
    assert [len(step) for step in leases.steps] == [2]  # the repeated unit does not count


@pytest.mark.parametrize("calls_each", [False, True])
def test_the_batches_of_a_step_are_counted_whoever_accumulates_them(calls_each):
    counter = StepCounter()
    for number in range(1, 9):
        counter.begin_batch(None)
        if calls_each or not number % 4:
            counter.end_step(True, has_written=not number % 4)
            counter.take_pending()
    assert counter.batches_per_update == 4


def test_all_ranks_draw_the_same_order_and_each_pass_another():
    one, other = (LeasedBatches(DataLoader(range(30), 4, shuffle=True), 2) for _ in range(2))
    assert one.identify_order(0) != one.identify_order(1) == other.identify_order(1)
    assert one.identity == other.identity != LeasedBatches(DataLoader(range(1, 31), 4), 2).identity


def test_a_trainer_leases_whole_steps_of_a_loader_or_a_stream():
    def load(batches, *indices):
        steps = ([batches.steps.find_span(0, index)] for index in indices)
        return [[int(batch) for batch in whole] for whole in batches.load(steps)]

    assert load(LeasedBatches(DataLoader(range(8)), 2, size=3), 2, 0) == [[6, 7], [0, 1, 2]]
    assert load(StreamBatches(range(9), 2, 20), 1, 3, 0, 5) == [[2, 3], [6, 7], [0, 1], [1, 2]]


def test_data_that_is_divided_by_rank_is_found():
    data = TensorDataset(torch.arange(100))
    assert find_divider(DataLoader(data, sampler=DistributedSampler(data, 4, 0)), 0, 4) == "DistributedSampler"
    assert find_divider(DataLoader(Subset(data, range(1, 100, 4))), 1, 4) == "Subset"
    assert find_divider(DataLoader(Subset(data, list(range(25, 50)))), 1, 4) == "Subset"
    assert not find_divider(DataLoader(Subset(data, range(20))), 0, 4)
    assert not find_divider(DataLoader(data, sampler=DistributedSampler(data, 1, 0)), 0, 4)


def cycle(optimizer):
    return OneCycleLR(optimizer, 0.1, total_steps=40)


def warm_cosine(optimizer):
    return SequentialLR(optimizer, [LinearLR(optimizer, 0.1, total_iters=5), CosineAnnealingLR(optimizer, 35)], [5])


def curve(schedule, steps):
    """Returns the rates of one machine."""
    optimizer = make()[1]
    scheduler, rates = schedule(optimizer), []
    for _ in range(steps):
        rates.append(optimizer.param_groups[0]["lr"])
        optimizer.step()
        scheduler.step()
    return rates


def make_rates(optimizer, progress=int, counter=None):
    return GroupLearningRates(DiscoveredState([optimizer], []), counter or StepCounter(), progress)


@pytest.mark.parametrize(("schedule", "period"), [(cycle, 1), (warm_cosine, 3)])
def test_a_scheduler_follows_the_progress_of_the_group(schedule, period):
    expected, optimizer, progress = curve(schedule, 40), make()[1], 0
    scheduler, rates = schedule(optimizer), make_rates(optimizer, lambda: progress, counter := StepCounter())
    optimizer.step()
    rates.find_schedulers()
    rates.begin_epoch(0)
    for own in range(1, 10):
        counter.batches, progress = own * period, 4 * own * period
        rates.step(scheduler)
        assert optimizer.param_groups[0]["lr"] == expected[4 * own if own > 1 else 1]
    state = EpochRecord.decode(EpochRecord(rates=rates.read()).encode()).rates
    rates.end_epoch(1000)  # not past the end of the curve
    assert schedule is not cycle or scheduler.last_epoch == 40
    rates.write(state)
    scheduler.step()  # between passes: as written
    assert optimizer.param_groups[0]["lr"] == expected[37]


def test_a_repeated_batch_does_not_advance_the_scheduler():
    optimizer, progress = make()[1], 0
    scheduler, rates = linear(optimizer, 40), make_rates(optimizer, lambda: progress, counter := StepCounter())
    optimizer.step()
    rates.find_schedulers()
    rates.begin_epoch(0)
    for progress in (0, 0, 1, 2, 2, 3):
        counter.begin_batch(None)
        rates.step(scheduler)
        assert scheduler.last_epoch == progress


@pytest.mark.parametrize("accumulation", [2, 4])
@pytest.mark.parametrize("seed", range(5))
def test_steps_with_repeated_and_new_batches_do_not_lead_the_scheduler_past_the_epoch(accumulation, seed):
    """One rank trains the whole epoch, and also batches of a stalled rank, which have counted already."""
    optimizer, progress = make()[1], 0
    scheduler, rates = linear(optimizer, 40), make_rates(optimizer, lambda: progress, counter := StepCounter())
    optimizer.step()
    rates.find_schedulers()
    rates.begin_epoch(0)
    gains = [1] * BATCHES + [0] * 8
    random.Random(seed).shuffle(gains)
    for number, gain in enumerate(gains, 1):
        counter.begin_batch(None)
        progress += gain
        if number % accumulation == 0:
            rates.step(scheduler)
    rates.end_epoch(progress)
    assert scheduler.last_epoch == BATCHES // accumulation


@pytest.mark.parametrize(("batches", "accumulation", "calls"), [(9, 4, 1), (10, 4, 1), (6, 1, 3), (7, 2, 2)])
def test_a_rank_that_repeats_nothing_makes_each_step_of_its_script(batches, accumulation, calls):
    optimizer, progress, expected = make()[1], 0, 0
    scheduler, rates = linear(optimizer, 40), make_rates(optimizer, lambda: progress, counter := StepCounter())
    optimizer.step()
    rates.find_schedulers()
    rates.begin_epoch(0)
    for progress in range(1, batches + 1):
        counter.begin_batch(None)
        if progress % accumulation == 0 or progress == batches:
            for _ in range(calls):
                rates.step(scheduler)
            expected += calls
        assert scheduler.last_epoch == expected


@pytest.mark.parametrize(("total", "length"), [(0, 30), (1000, 30), (50, 5)])
def test_the_rate_of_a_new_optimizer_rises_and_the_script_does_not_see_it(total, length):
    optimizer = make()[1]
    rates, used = make_rates(optimizer), []
    rates.warm_up(total)
    for _ in range(32):
        rates.lower_for_warm_up(optimizer)
        used.append(optimizer.param_groups[0]["lr"])
        rates.restore_after_step(True)
        assert optimizer.param_groups[0]["lr"] == 0.01
    assert used == pytest.approx([0.01 * min(step / length, 1) for step in range(1, 33)])


@pytest.mark.parametrize("has_files", [False, True])
def test_a_replaying_script_does_not_stop_early_and_keeps_its_best_model(tmp_path, monkeypatch, has_files):
    (tmp_path / "task").touch()
    monkeypatch.setenv("NEXUS_TASK_FILE", str(tmp_path / "task"))
    path, best, bad = tmp_path / "best.pt", float("inf"), 0
    if has_files:
        torch.save("better", path)
    replay = ReplayGuard(ScriptVariables([]), [], tmp_path / "marker")
    replay.variables.record_initial()
    scope = f"{__name__}.{test_a_replaying_script_does_not_stop_early_and_keeps_its_best_model.__name__}"
    numbers = {f"{scope}:best": 0.2, f"{scope}:bad": 1}
    saved = SavedVariables(numbers, changed=list(numbers))
    replay.files.protect()
    try:
        for _ in range(6):
            replay.rewind.begin_epoch()
            replay.end_replayed_epoch(saved, 6)
            if best > 0.3:
                best, bad = 0.3, 0
                torch.save("newest", path)
            else:
                bad += 1
            assert bad < 2
    finally:
        replay.end()
    replay.restore_caught_up(saved, [])
    assert (torch.load(path), best, bad) == (("better", 0.2, 1) if has_files else ("newest", 0.3, 1))


@pytest.mark.parametrize("share", [1.0, 0.4])
def test_ranks_that_give_a_scheduler_different_values_are_warned(caplog, share):
    optimizers = [make()[1] for _ in range(2)]
    schedulers = [torch.optim.lr_scheduler.ReduceLROnPlateau(one) for one in optimizers]
    first, late = map(make_rates, optimizers)
    schedulers[1].step(0.1)  # on its way to the group
    for value in (5, 4, 3, 2, 1):
        schedulers[0].step(value)
        schedulers[1].step(value * share)
        late.write(first.read())
    assert caplog.text.count("give their scheduler different values") == (share < 1)


def test_a_void_step_adds_nothing_to_the_mean_loss():
    reports = []
    learner = SimpleNamespace(is_void=False, report=lambda **values: reports.append(float(values["loss"])))
    meter = MetricReporter(learner)
    for learner.is_void, value in [(True, 9.0), (False, 2.0), (True, 9.0)]:
        meter.add_loss(torch.tensor(value), 0)
        meter.count_step()
    meter.report_loss(now=True)
    assert reports == [2.0]


def test_outside_a_job_a_run_counts_its_steps_and_batches():
    model, optimizer, loader = make()
    run = nexus.torch.diloco(model, optimizer, loader)
    assert len(list(loader)) == len(loader) == BATCHES  # a test
    while run.progress < 40:
        for index, _ in enumerate(loader):
            if index % 2:
                optimizer.step()
            if run.progress >= 40:
                break
    assert (run.progress, run.steps) == (40, 20)


# ---- scripts -------------------------------------------------------------------------------------------------


def wait_for(folder, name):
    while not Path(folder, name).exists():
        time.sleep(0.02)


def mark(folder, name):
    Path(folder, name).touch()


def die():
    os.kill(os.getpid(), signal.SIGKILL)


def linear(optimizer, steps):
    return LambdaLR(optimizer, lambda step: max(1 - step / steps, 0))


def train(folder, story, epochs=6, accumulation=1, workers=0):
    """A script that knows nothing of ranks. The story of a test happens between its lines."""
    tell = globals()[story]
    tell(folder, "start")
    model, optimizer, loader = make(NUMBERED, shuffle=True, num_workers=workers)
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
    next(iter(loader))
    scheduler, decay = linear(optimizer, epochs * len(loader) // accumulation), StepLR(optimizer, 1, 1.0)
    iteration = 0
    for epoch in range(epochs):
        samples, seen = [], 0
        for index, (x, y, numbers) in enumerate(loader):
            loss(model, x, y).backward()
            iteration, seen = iteration + 1, seen + 1
            assert run.replaying or iteration == epoch * BATCHES + index + 1
            samples += numbers.tolist()
            if (index + 1) % accumulation == 0:
                optimizer.step()
                scheduler.step()
                if not run.is_void:
                    print("step", json.dumps([epoch, run.progress, scheduler.last_epoch, samples]))
                    tell(folder, (epoch, index))
                optimizer.zero_grad()
                samples = []
        assert seen  # also after a pass that a late rank repeats
        decay.step()
        with torch.no_grad():
            model.eval()
            tested = [float(loss(model, x, y)) for x, y, _ in loader]
            model.train()
        assert len(tested) == len(loader) == BATCHES
        torch.save(model.state_dict(), Path(folder, f"{RANK}-{epoch}.pt"))
        print("tested", epoch, sum(tested) / len(tested), run.replaying)
        tell(folder, epoch)
    show(model, scheduler.last_epoch, decay.last_epoch)
    tell(folder, "end")


def submit(cluster, function, *arguments, ranks=(1, 2), **fields):
    return cluster.submit(
        function,
        *arguments,
        gang={"min": ranks[0], "max": ranks[1], "elastic": True},
        **{"restart": {"attempts": 3, "delay": "100ms"}, **fields},
    )


def printed(cluster, job, ranks=2, attempts=2):
    """Returns the output of each attempt of each rank."""
    return {
        (rank, attempt): cluster.nexus("job", "logs", job, "--rank", str(rank), "--attempt", str(attempt), check=False)
        for rank in range(ranks)
        for attempt in range(attempts)
    }


def finish(cluster, job, phase="succeeded", **options):
    found = cluster.wait(job, 400)
    logs = printed(cluster, job, **options)
    assert found == phase, "\n".join(f"---- {key}\n{text[-3000:]}" for key, text in logs.items())
    return logs


def lines(text, word):
    return re.findall(rf"^{word} (.*)$", text, re.MULTILINE)


def steps(text):
    return [json.loads(line) for line in lines(text, "step")]


def check_samples(logs, epochs, repeats):
    """Each sample is trained as often as there are passes. repeats: batches that may be trained in addition."""
    counts = Counter(sample for text in logs.values() for step in steps(text) for sample in step[3])
    assert len(counts) == len(INPUTS) and min(counts.values()) >= epochs
    assert sum(counts.values()) <= epochs * len(INPUTS) + 8 * repeats


def check_schedule(logs, accumulation=1):
    for text in logs.values():
        assert all(last * accumulation == progress for _, progress, last, _ in steps(text)), text


def relay(folder, moment):
    """Rank 1 joins in the third pass. Rank 0 is killed in the fifth, and returns when rank 1 has finished."""
    if (RANK, ATTEMPT, moment) == (0, 1, "start"):
        wait_for(folder, "finished")
    elif (RANK, ATTEMPT, moment) == (0, 0, (2, 3)):
        mark(folder, "third pass")
        wait_for(folder, "joined")
    elif (RANK, moment) == (1, "start"):
        wait_for(folder, "third pass")
    elif RANK == 1 and isinstance(moment, tuple) and not Path(folder, "joined").exists():
        mark(folder, "joined")
    elif (RANK, moment) == (1, 2):
        wait_for(folder, "killed")
    elif (RANK, ATTEMPT, moment) == (0, 0, (4, 5)):
        mark(folder, "killed")
        die()
    elif (RANK, moment) == (1, "end"):
        mark(folder, "finished")


def test_a_rank_joins_and_one_is_killed_and_the_last_rank_0_saves_the_final_model(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, train, str(tmp_path), "relay"))
    check_samples(logs, 6, repeats=BATCHES)
    check_schedule(logs)
    assert {step[0] for step in steps(logs[1, 0])} == {2, 4, 5} and not steps(logs[0, 1])
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final")
    assert lines(logs[0, 1], "final")[0].endswith(f" {6 * BATCHES} 6")
    assert float(lines(logs[0, 1], "tested")[-1].split()[1]) < 0.2  # about 2 at first
    first, last = (torch.load(tmp_path / f"0-{epoch}.pt")["0.weight"] for epoch in (0, 5))
    assert not torch.equal(first, last) and torch.equal(last, torch.load(tmp_path / "1-5.pt")["0.weight"])
    assert f"has trained {6 * BATCHES} batches" in logs[0, 1] and "0 were dropped" in logs[0, 1]


def calm(folder, moment):
    pass


@nightly
def test_one_rank_trains_each_sample_once_with_the_schedule_of_one_machine(cluster, tmp_path):
    accumulation, workers = 4, 2
    logs = finish(cluster, submit(cluster, train, str(tmp_path), "calm", 3, accumulation, workers, ranks=(1, 1)))
    check_samples(logs, 3, repeats=0)
    assert [step[2] for step in steps(logs[0, 0])] == list(range(1, 3 * BATCHES // accumulation + 1))


def freeze(folder, moment):
    """Rank 1 stands still with a lease, until the others have finished."""
    if RANK == 1 and isinstance(moment, tuple) and moment[0] and not Path(folder, "frozen").exists():
        mark(folder, "frozen")
        wait_for(folder, "finished")
    elif RANK != 1 and moment == 0:
        wait_for(folder, "frozen")
    elif (RANK, moment) == (2, "end"):
        mark(folder, "finished")
    elif (RANK, moment) == (0, "end"):
        wait_for(folder, "thawed")
    elif (RANK, moment) == (1, "end"):
        mark(folder, "thawed")
    elif isinstance(moment, tuple):
        time.sleep(0.01)


@nightly
def test_nobody_waits_for_a_slow_rank(cluster, tmp_path):
    accumulation, workers = 2, 2
    epochs = 6 * accumulation  # the steps suffice also if two ranks share them evenly
    job = submit(cluster, train, str(tmp_path), "freeze", epochs, accumulation, workers, ranks=(3, 3))
    logs = finish(cluster, job, ranks=3, attempts=1)
    check_schedule({key: text for key, text in logs.items() if key[0] != 1}, accumulation)
    assert {step[0] for step in steps(logs[1, 0])} <= {0, 1}
    assert all(float(lines(text, "tested")[-1].split()[1]) < 0.2 for text in logs.values())
    assert {lines(text, "final")[0].split(maxsplit=1)[1] for text in logs.values()} == {f"{6 * BATCHES} {epochs}"}


def stroll(folder, moment):
    """The training is slow until the test has seen enough."""
    if isinstance(moment, tuple) and not Path(folder, "hurry").exists():
        time.sleep(0.2)


@nightly
def test_the_job_grows_with_a_worker_and_a_drained_rank_sends_what_it_has_learned(cluster, tmp_path):
    cluster.nexus("worker", "drain", "w2")
    try:
        job = submit(cluster, train, str(tmp_path), "stroll", 30, resources={"cpu": 3}, stop={"grace": "60s"})
        cluster.wait_for(job, 0, "tested 0")
        cluster.nexus("worker", "undrain", "w2")
        cluster.wait_for(job, 1, "step [")
        cluster.nexus("worker", "drain", "w2")
        cluster.wait_for(job, 1, "has sent all that it has learned")
        mark(tmp_path, "hurry")
        logs = finish(cluster, job, attempts=1)
    finally:
        cluster.nexus("worker", "undrain", "w2")
    check_samples(logs, 30, repeats=4)
    check_schedule(logs)


def loss_of_all(folder, moment):
    """The model is lost twice: in the pass of the last checkpoint, and then after it."""
    if ATTEMPT or moment not in ((1, 20), (3, 2)) or Path(folder, str(moment)).exists():
        time.sleep(0.1 if isinstance(moment, tuple) and moment[0] == 1 and not ATTEMPT else 0)
        return
    mark(folder, str(moment))
    learner = next(thing for thing in gc.get_objects() if type(thing) is nexus.torch.elastic.learner.ElasticLearner)
    if moment == (1, 20):
        learner.merge()
        learner.connection.checkpoints.save(learner.participant.refresh_status())
        learner.connection.checkpoints.checkpoint.is_due = lambda: False
    learner.coordinator.report_lost()


@nightly
def test_after_the_loss_of_the_model_the_training_continues_from_a_checkpoint(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, train, str(tmp_path), "loss_of_all", ranks=(1, 1)), ranks=1)
    assert logs[0, 0].count("continues from the checkpoint") == 2 and "the rank must start again" in logs[0, 0], logs
    assert steps(logs[0, 1])[0][0] == 1 and lines(logs[0, 1], "final")[0].endswith(f" {6 * BATCHES} 6"), logs
    check_samples(logs, 6, repeats=3 * BATCHES)
    check_schedule({key: text for key, text in logs.items() if key[1]})
    assert f"has trained {6 * BATCHES} batches" in logs[0, 1]


def limited(folder, how):
    """Loops that end after a number of steps. Rank 1 joins in the middle, and rank 0 is killed then."""

    class Stream(IterableDataset):
        def __iter__(self):
            return (NUMBERED[index] for index in torch.randint(len(NUMBERED), (8 * 50,)).tolist())

    if RANK:
        wait_for(folder, "middle")
    elif ATTEMPT:
        wait_for(folder, "finished")
    model, optimizer, loader = make(Stream() if how == "stream" else NUMBERED)
    run = nexus.torch.diloco(model, optimizer, loader if how in ("stream", "break") else None, every=5)
    model.load_state_dict({**model.state_dict(), "3.bias": torch.tensor([1.0])})
    scheduler, average = linear(optimizer, 200), copy.deepcopy(model)

    def step(batch=None):
        x, y, _ = batch or NUMBERED[torch.randint(len(NUMBERED), (8,))]
        optimizer.zero_grad()
        loss(model, x, y).backward()
        optimizer.step()
        scheduler.step()
        with torch.no_grad():
            for old, new in zip(average.parameters(), model.parameters()):
                old.lerp_(new, 0.05)
        if not run.is_void:
            print("step", scheduler.last_epoch)
            time.sleep(0.03)
        if (RANK, ATTEMPT) == (0, 0) and scheduler.last_epoch >= 120:
            mark(folder, "middle")
            wait_for(folder, "joined")
            die()
        if RANK and not run.is_void:
            mark(folder, "joined")

    if how == "steps":
        for _ in range(run.steps, 200):
            step()
    while how == "progress" and run.progress < 200:
        step()
    while how == "break" and run.progress < 200:
        for batch in loader:
            step(batch)
            if run.progress >= 200:
                break
    for _ in range(4 if how == "stream" else 0):
        for batch in loader:
            step(batch)
    run.merge()
    print("result", json.dumps([float(loss(one.eval(), INPUTS, TARGETS)) for one in (model, average)]))
    if RANK:
        mark(folder, "finished")


@nightly
@pytest.mark.parametrize("how", ["steps", "progress", "break", "stream"])
def test_a_late_rank_does_not_prolong_a_loop_over_steps(cluster, tmp_path, how):
    logs = finish(cluster, submit(cluster, limited, str(tmp_path), how))
    late, last = steps(logs[1, 0]), steps(logs[0, 1])
    assert 50 <= len(late) <= 130 and 170 <= late[-1] <= 230 and len(last) <= 40, logs
    for key in ((1, 0), (0, 1)):
        model, average = json.loads(lines(logs[key], "result")[0])
        assert model < 0.2 and average < 0.2, logs


def share_a_stream(folder, accumulation, is_late):
    """The stream has no length, and is equal on all ranks."""
    model, optimizer, _ = make()  # the first optimizer takes seconds, in which the other rank could finish
    mark(folder, f"started {RANK}")
    wait_for(folder, f"started {1 - RANK}")
    if RANK and is_late:
        wait_for(folder, "middle")
    loader = DataLoader(type("Same", (IterableDataset,), {"__iter__": lambda _: iter(NUMBERED)})(), 4)
    run = nexus.torch.diloco(model, optimizer, loader)
    scheduler, numbers = linear(optimizer, 4 * 2 * BATCHES // accumulation), []
    for epoch in range(4):
        for index, (x, y, more) in enumerate(loader, 1):
            loss(model, x, y).backward()
            numbers += more.tolist()
            is_awaited = (
                epoch == 2 and not Path(folder, f"trained {1 - RANK}").exists()
            )  # both must share all of the last pass
            time.sleep(0 if run.is_void else 0.5 if is_awaited else 0.04)
            if not index % accumulation:
                optimizer.step()
                optimizer.zero_grad()
                scheduler.step()
                if not run.is_void:
                    print("step", json.dumps([epoch, run.progress, scheduler.last_epoch, numbers]))
                    mark(folder, f"trained {RANK}")
                numbers = []
            if index == 20:
                mark(folder, "middle")
    show(model, scheduler.last_epoch)


@pytest.mark.nightly
@pytest.mark.parametrize(("accumulation", "is_late"), [(1, True), (2, False)])
def test_ranks_share_a_stream_without_a_length(cluster, tmp_path, accumulation, is_late):
    logs = finish(cluster, submit(cluster, share_a_stream, str(tmp_path), accumulation, is_late), attempts=1)
    counts = Counter((step[0], sample) for text in logs.values() for step in steps(text) for sample in step[3])
    assert {counts[3, sample] for sample in range(len(INPUTS))} == {1}, logs
    assert abs(len(counts) - 4 * len(INPUTS)) <= 16 and abs(sum(counts.values()) - len(counts)) <= 32, logs
    assert all(len(steps(text)) > 10 for text in logs.values()), logs
    check_schedule(logs, accumulation)
    assert lines(logs[0, 0], "final") == lines(logs[1, 0], "final") != []


def draw_rounds(folder):
    """Has no loader, and draws its batches with a generator of its own. Rank 1 joins after 40 steps."""
    if RANK:
        wait_for(folder, "middle")
    model, optimizer, _ = make()
    source = torch.Generator().manual_seed(7)
    run = nexus.torch.diloco(model, optimizer, every=4)
    for turn in range(25):
        for _ in range(4):
            x, y, numbers = NUMBERED[torch.randint(len(NUMBERED), (8,), generator=source)]
            optimizer.zero_grad()
            loss(model, x, y).backward()
            is_computed = not run.is_void
            optimizer.step()
            if is_computed and not run.replaying:
                print("step", json.dumps(numbers.tolist()))
                mark(folder, f"trained {RANK}")
                time.sleep(0.03)
        if turn == 10 and not RANK:
            mark(folder, "middle")
            wait_for(folder, "trained 1")
    run.merge()
    show(model)


def test_a_late_rank_shares_the_steps_of_a_loop_without_a_loader(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, draw_rounds, str(tmp_path)), attempts=1)
    source = torch.Generator().manual_seed(7)
    expected = [torch.randint(len(NUMBERED), (8,), generator=source).tolist() for _ in range(100)]
    assert sorted(steps(logs[0, 0]) + steps(logs[1, 0])) == sorted(expected), logs
    assert lines(logs[0, 0], "final") == lines(logs[1, 0], "final") != []


def large(folder, codec):
    """Two fragments, buffers, two optimizers, and early stopping. Rank 0 returns after the end."""
    if ATTEMPT and not RANK:
        wait_for(folder, "finished")
    body, _, loader = make(NUMBERED, shuffle=True)
    head, table = torch.nn.BatchNorm1d(1), torch.nn.Embedding(4200, 1000)
    model = torch.nn.Sequential(body, head)
    optimizers = [torch.optim.AdamW(model.parameters(), 0.01), torch.optim.SGD(table.parameters(), 0.1)]
    run = nexus.torch.diloco([model, table], optimizers, loader, codec=codec)
    best, bad = float("inf"), 0
    for epoch in range(20):
        for x, y, _ in loader:
            (loss(model, x, y) + table.weight[-1].square().sum()).backward()
            for optimizer in optimizers:
                optimizer.step()
                optimizer.zero_grad()
        score = max(2 - epoch, 0) + 1.0
        best, bad = (score, 0) if score < best else (best, bad + 1)
        if RANK:
            mark(folder, "joined")
        elif (ATTEMPT, epoch) == (0, 0):
            wait_for(folder, "joined")
            die()
        if bad == 2:
            break
    run.finish()
    row = table.weight[-1].detach()
    show(model, epoch, head.running_mean.tolist(), float(row.double().sum()), float(row.abs().max()))
    assert len(list(loader)) == BATCHES and float(loss(model.eval(), INPUTS, TARGETS)) < 0.5
    mark(folder, "finished")


# The table's last row begins above 3. A busy machine makes only five exchanges, and their rounding then leaves up to
# 0.1 of it with int4, and 0.6 with int2. The default may be either of these.
@nightly
@pytest.mark.parametrize(("codec", "bound"), [("int8", 0.1), ("auto", 1)])
def test_fragments_and_buffers_reach_a_rank_0_that_stops_early_where_the_group_did(cluster, tmp_path, codec, bound):
    logs = finish(cluster, submit(cluster, large, str(tmp_path), codec))
    (final,) = lines(logs[0, 1], "final")
    assert [final] == lines(logs[1, 0], "final") and final.split()[1] == "4", logs
    assert float(final.split()[-1]) < bound, logs[0, 0] + logs[1, 0]  # they name the codec
    assert "the ranks exchange" in logs[0, 0] + logs[1, 0] and "[0.0]" not in final


def refused(how):
    data = Subset(NUMBERED, range(RANK, 200 + RANK)) if how == "data" else NUMBERED
    data = TensorDataset(*data[:]) if how == "data" else data
    model, optimizer, loader = make(data, sampler=DistributedSampler(data, 2, RANK) if how == "sampler" else None)
    if how == "ddp":
        nexus.torch.DistributedDataParallel(model, optimizer, loader)
    nexus.torch.diloco(model, optimizer, loader, buffers="local" if how == "buffers" else "mean")
    for _ in range(10_000):
        for x, y, _ in loader:
            optimizer.zero_grad()
            loss(model, x, y).backward()
            optimizer.step()
            time.sleep(0.05)
        if how == "weights":
            model[0].reset_parameters()


def interrupted():
    model, optimizer, loader = make(NUMBERED)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    nexus.torch.diloco(model, optimizer, loader)
    for x, y, _ in loader:
        loss(model, x, y).backward()
        optimizer.step()
        signal.raise_signal(signal.SIGTERM)


@nightly
def test_a_script_that_ends_well_after_a_foreign_signal_has_not_finished(cluster):
    job = submit(cluster, interrupted, ranks=(1, 1), restart={"attempts": 0})
    finish(cluster, job, "failed", ranks=1, attempts=1)
    assert "has ended after SIGTERM" in cluster.nexus("job", "show", job)


@nightly
@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("ddp", "needs all ranks in every step"),
        ("sampler", "DistributedSampler divides the data by rank"),
        ("data", "has other data"),
        ("weights", "has loaded or set weights"),
        ("buffers", 'buffers="local"'),
    ],
)
def test_what_cannot_be_elastic_is_refused(cluster, how, reason):
    job = submit(cluster, refused, how)
    logs = finish(cluster, job, "failed", attempts=1)
    assert reason in logs[0, 0] and "gang.elastic" in logs[0, 0], logs
    shown = json.loads(cluster.nexus("job", "show", job, "--json"))
    assert len(shown["tasks"][0]["runs"]) == 1 and "exited with code 78: " in shown["job"]["message"], shown


# ---- steps that are hard to see ------------------------------------------------------------------------------

needs_fused = pytest.mark.skipif(torch.__version__ < "2.4", reason="this PyTorch has no fused optimizer for processors")


@pytest.mark.parametrize("options", [{}, pytest.param({"fused": True}, marks=needs_fused)])
def test_the_step_of_each_optimizer_is_a_write(options):
    model, writes = torch.nn.Linear(2, 1), StepDetector()
    optimizer = torch.optim.AdamW(model.parameters(), **options)
    for _ in range(2):
        writes.begin([optimizer])
        model(torch.ones(2)).backward()
        assert not writes.has_stepped
        optimizer.step()
        assert writes.has_stepped


def skip_a_batch():
    model, _, loader = make(NUMBERED)
    optimizer = torch.optim.AdamW(model.parameters(), fused=True)
    run = nexus.torch.diloco(model, optimizer, loader)
    for number, (x, y, _) in enumerate(loader):
        if number != 5:
            loss(model, x, y).backward()
            optimizer.step()
    print(f"period {run._driver.counter.batches_per_update} after {run.steps} steps")


@nightly
@needs_fused
def test_a_skipped_batch_is_not_taken_for_an_accumulation(cluster):
    logs = finish(cluster, submit(cluster, skip_a_batch, ranks=(1, 1)), "succeeded", ranks=1, attempts=1)
    assert f"period 1 after {BATCHES - 1} steps" in logs[0, 0], logs


def train_unseen(how):
    """There is no GPU, so PyTorch's answer about a capture is a test double."""
    model, optimizer, loader = make(NUMBERED)
    replay = optimizer.step  # as a graph does, it runs no code of Nexus
    nexus.torch.diloco(model, optimizer, loader)
    if how == "capture":
        with mock.patch.multiple(torch.cuda, is_initialized=lambda: True, is_current_stream_capturing=lambda: True):
            optimizer.step()
    if how == "test":
        model.load_state_dict({name: 2 * one for name, one in model.state_dict().items()})
    if how == "convert":
        model.bfloat16()
        return
    for x, y, _ in loader:
        loss(model, x, y).backward()
        if how != "test":
            replay()


@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("replay", "Nexus has seen no step with a batch"),
        pytest.param("capture", "captures optimizer.step in a CUDA graph", marks=nightly),
        pytest.param("test", "", marks=nightly),
        pytest.param("convert", "", marks=nightly),
    ],
)
def test_a_rank_that_trains_with_unseen_steps_fails(cluster, how, reason):
    job = submit(cluster, train_unseen, how, ranks=(1, 1))
    finish(cluster, job, "failed" if reason else "succeeded", ranks=1, attempts=1)
    message = json.loads(cluster.nexus("job", "show", job, "--json"))["job"]["message"]
    assert not reason or "exited with code 78: " in message and reason in message, message


def test_other_jobs_warn_of_a_captured_step(monkeypatch, caplog):
    optimizer = make()[1]
    auto_steps.call_after_step(optimizer, lambda: None)
    monkeypatch.setattr(auto_steps, "in_job", lambda: True)
    optimizer.step()
    assert "CUDA graph" not in caplog.text
    monkeypatch.setattr(auto_steps, "is_capturing", lambda: True)
    optimizer.step()
    assert "CUDA graph" in caplog.text
