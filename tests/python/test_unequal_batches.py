"""Ranks of an elastic job with different batch sizes: each sample is trained about once, and counts the same."""

import json
import random
import time
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch
from test_assumptions import INPUTS, RANK, loss, make, show
from test_elastic import ATTEMPT, NUMBERED, Coordinator, die, finish, lines, make_rates, mark, submit, wait_for
from test_simulated_recovery import MEAN, UNIT, Machine, Scenario, checks, runner, simulated
from torch.optim.lr_scheduler import CosineAnnealingLR, OneCycleLR, StepLR
from torch.utils.data import BatchSampler, DataLoader, IterableDataset, Sampler

import nexus.torch
from nexus.elastic import Lease
from nexus.torch.core.rank import Refusal
from nexus.torch.core.rank.replica import replica
from nexus.torch.core.state.revision import Revision
from nexus.torch.elastic.batches import LeasedBatches, describe_stream
from nexus.torch.elastic.data_check import DataCheck, are_equally_long
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.leases import LeaseQueue
from nexus.torch.elastic.recorded_rates import RecordedRates
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.units import Batching, Grid, Scale
from nexus.torch.elastic.weights import PushWeights

SAMPLES = 250

# ---- leases ----


def lease_data(batch_size, per_step=1, **options):
    return LeasedBatches(DataLoader(range(SAMPLES), batch_size, shuffle=True, **options), 2, per_step)


def train_leases(batches, units, ranges):
    """Returns the batches of each step, and the credits. The queue is empty after each range of units."""
    coordinator, steps, credits = Coordinator(), [], []
    queue = LeaseQueue(coordinator, 0, units, batches.steps.size, credits.extend)
    for start, stop in ranges:
        coordinator.leases += [Lease(0, 0, unit, unit + 1) for unit in range(start, stop)]
        while queue.fill():
            for step in batches.load(queue):
                steps.append([batch.tolist() for batch in step])
                credits += [credit for of_process in queue.steps.popleft() for credit in of_process]
    return steps, credits


def count_samples(steps):
    return Counter(sample for step in steps for batch in step for sample in batch)


@pytest.mark.parametrize(
    ("unit", "batch_size", "per_step"), [(16, 4, 1), (16, 6, 1), (6, 16, 1), (1, 64, 1), (16, 3, 2)]
)
@pytest.mark.parametrize("drop_last", [False, True])
def test_a_single_rank_gets_the_batches_of_its_loader_whatever_the_unit_is(unit, batch_size, per_step, drop_last):
    batches = lease_data(batch_size, per_step, drop_last=drop_last)
    units = Grid(unit, batches.steps.samples)
    steps, credits = train_leases(batches, units, [(0, units.pieces)])
    assert steps == train_leases(batches, batches.steps, [(0, len(batches))])[0]
    assert [len(batch) for step in steps for batch in step] == [
        len(batch) for batch in DataLoader(range(SAMPLES), batch_size, drop_last=drop_last)
    ]
    assert sum(credit.units for credit in credits) == units.pieces
    assert sum(credit.weight for credit in credits) == pytest.approx(units.pieces)


@pytest.mark.parametrize("unit", [16, 6])
@pytest.mark.parametrize("options", [{}, {"drop_last": True}, {"num_workers": 1}])
def test_two_ranks_train_each_sample_with_whole_batches(unit, options):
    large, small = lease_data(16, **options), lease_data(6, **options)
    units = lease_data(unit, **options).steps
    bounds = [0, *sorted(random.Random(unit).sample(range(1, units.pieces), 3)), units.pieces]
    ranges = list(zip(bounds, bounds[1:], strict=False))
    large_steps, _ = train_leases(large, units, ranges[::2])
    small_steps, _ = train_leases(small, units, ranges[1::2])
    counts = count_samples(large_steps + small_steps)
    assert len(counts) >= units.samples and sum(counts.values()) < units.samples + 2 * (16 + 6)
    assert {len(batch) for (batch,) in large_steps} == {16}
    assert {len(batch) for (batch,) in small_steps} <= {6, SAMPLES % 6}


def test_a_dataset_may_load_whole_batches():
    data = torch.arange(SAMPLES)
    loader = DataLoader(data, batch_size=None, sampler=BatchSampler(range(SAMPLES), 6, drop_last=True))
    steps, _ = train_leases(LeasedBatches(loader, 2), Grid(16, SAMPLES), [(1, 2)])
    assert steps == [[list(range(start, start + 6))] for start in (16, 22)] + [[[28, 29, 30, 31, 26, 27]]]


def test_a_unit_counts_when_its_last_sample_is_trained():
    _, credits = train_leases(lease_data(6), Grid(16, SAMPLES), [(0, 3)])
    finished = [(credit.lease.start, credit.units, credit.is_unfinished) for credit in credits[:4]]
    assert finished == [(0, 0, True), (0, 0, True), (0, 1, False), (1, 0, True)]


def test_the_processes_of_a_rank_share_its_samples(monkeypatch):
    monkeypatch.setattr(replica, "size", 2)
    steps = []
    for process in range(2):
        monkeypatch.setattr(replica, "process", process)
        own_steps, credits = train_leases(lease_data(6), Grid(16, SAMPLES), [(0, 3)])
        steps += own_steps
        assert len(own_steps) == 4 and sum(credit.units for credit in credits) == 3
    assert list(count_samples(steps).values()) == [1] * 48


# ---- progress and weights ----


def test_the_unit_stays_whichever_rank_is_first_and_all_ranks_end_together():
    first, other = lease_data(16, drop_last=True), lease_data(6, drop_last=True)
    scale = Scale()
    for _ in range(2):  # as a new rank, and as one that has trained
        proposal = scale.propose(other.batching, first.batching)
        assert (proposal.step, proposal.unit, proposal.samples) == (6, 16, 240)
        scale.adopt(other.batching, proposal)
    assert scale.to_own(7 * len(first)) == 7 * len(other) > scale.to_own(7 * len(first) - 1)
    assert scale.propose(lease_data(12).batching, proposal).unit == 32  # the script has doubled all batches


def test_a_step_of_a_stream_weighs_its_samples():
    class Numbers(IterableDataset):
        def __iter__(self):
            return iter(range(9))

    scale, own = Scale(), describe_stream(DataLoader(Numbers(), 4))
    scale.adopt(own, Batching(step=16, unit=16))
    assert (scale.stream_weight, scale.to_own(10), scale.propose(own, None).unit) == (0.25, 10, 16)
    scale.adopt(describe_stream(None), Batching(step=16, unit=16))
    assert scale.stream_weight == 1


def test_a_push_weighs_its_samples_also_without_a_finished_unit():
    weights = PushWeights()
    weights.add(0, 0.375)
    assert weights.weigh(0, 0) == 0.375
    weights.add(1, 0.75)
    assert (weights.weigh(0, 1), weights.weigh(1, 1)) == (0.75, 1.125)
    assert (weights.weigh(0, 1), weights.weigh(1, 0)) == (0.75, 0)  # a closing cycle is repeated; an idle rank


def find_shares(training):
    """Returns for each rank its share of the samples, and the weights with which its steps are in the model."""
    checks.check_all(training)
    counts = training.jobs[-1].newest_copy.model["counts"][0] / UNIT
    merged = [(step, float(count)) for step, count in zip(training.steps, counts, strict=False) if count]
    samples = [sum(len(step.samples) for step, _ in merged if step.process.rank == rank) for rank in range(2)]
    weights = [[weight for step, weight in merged if step.process.rank == rank] for rank in range(2)]
    return [own / sum(samples) for own in samples], weights


@pytest.mark.parametrize("loop", ["two lines", "explicit", "framework"])
@simulated
def test_a_change_counts_by_its_samples(loop):
    machines = [Machine(batch_sizes=(6,)), Machine(batch_sizes=(1,))]
    scenario = Scenario(1, True, machines, loop, epochs=1, batches=240, options={**MEAN, "every": 1000}, min_ranks=2)
    shares, weights = runner.run(scenario, inspect=find_shares)
    assert 0.05 < shares[1] < 0.3  # with as many steps as the other rank
    for share, own in zip(shares, weights, strict=True):
        assert own == pytest.approx([share] * len(own), abs=0.025)


# ---- schedulers ----


@pytest.mark.parametrize("accumulation", [1, 2, 4])
@pytest.mark.parametrize("is_trainer", [False, True])
def test_a_rank_that_joins_steps_its_own_schedulers_to_the_samples_of_the_group(accumulation, is_trainer):
    def start(steps_per_epoch):
        optimizer = make()[1]
        optimizer.step()
        return optimizer, OneCycleLR(optimizer, 0.1, total_steps=5 * steps_per_epoch), StepLR(optimizer, 1, 1.0)

    def write_record():
        optimizer, cycle, decay = start(10)
        for scheduler in [cycle] * 20 + [decay] * 2:
            scheduler.step()
        rates = make_rates(optimizer)
        periods = [int(scheduler is cycle) for scheduler in rates.schedulers]
        return EpochRecord(2, rates=rates.read(), batching=Batching(periods=periods))

    record = write_record()
    optimizer, cycle, decay = start(40 // accumulation)
    counter, progress = StepCounter(), 80
    rates = make_rates(optimizer, lambda: progress, counter)
    rates.find_schedulers()
    recorded = RecordedRates(rates, rates._train_state, Revision(rates._train_state, is_resumed=False))
    if is_trainer:
        recorded.load(record)
    recorded.load(record, ratio=4)
    rates.begin_epoch(80, 40)
    for _ in range(2):
        counter.batches += accumulation
        progress += accumulation
        rates.step(cycle)
    assert (cycle.total_steps, cycle.last_epoch) == (200 // accumulation, progress // accumulation)
    assert decay.last_epoch == 2
    expected_optimizer, expected, _ = start(40 // accumulation)
    for _ in range(cycle.last_epoch):
        expected.step()
    assert optimizer.param_groups[0]["lr"] == pytest.approx(expected_optimizer.param_groups[0]["lr"])


@pytest.mark.parametrize("ratio, is_named", [(1, True), (4, False)])
def test_the_steps_of_smaller_batches_are_no_change_of_the_script(caplog, ratio, is_named):
    def start(steps):
        optimizer = make()[1]
        optimizer.step()
        scheduler, rates = OneCycleLR(optimizer, 0.1, total_steps=steps), make_rates(optimizer)
        rates.find_schedulers()
        revision = Revision(rates._train_state, is_resumed=True)
        revision.record_settings()
        return scheduler, rates, revision

    scheduler, rates, _ = start(50)
    for _ in range(20):
        scheduler.step()
    settings = replace(rates._train_state.settings, job="former")
    record = EpochRecord(2, rates=rates.read(), batching=Batching(periods=[1]), settings=settings)
    scheduler, rates, revision = start(200)
    with caplog.at_level("INFO", "nexus"):
        RecordedRates(rates, rates._train_state, revision).load(record, ratio)
    assert ("has changed total_steps" in caplog.text) == is_named


# ---- what cannot differ ----


class Grouped(Sampler):
    def __init__(self, batch_size):
        self.batch_size = batch_size

    def __len__(self):
        return SAMPLES

    def __iter__(self):
        return iter(range(SAMPLES))


def compare(loader, other_loader, is_old=False):
    def refuse(reason):
        raise Refusal(reason)

    member = SimpleNamespace(rank=1, learner=SimpleNamespace(participant=SimpleNamespace(fail_all_ranks=refuse)))
    other = LeasedBatches(other_loader, 2)
    record = EpochRecord(fingerprint=other.fingerprint, batching=None if is_old else other.batching)
    check = DataCheck(member, LeasedBatches(loader, 2), EpochRecord.decode(record.encode()))
    check.compare_data()
    return check.step_ratio


def test_only_samples_that_all_ranks_draw_alike_may_have_different_batches():
    data = range(SAMPLES)
    assert compare(DataLoader(data, 5), DataLoader(data, 25)) == 5
    assert compare(DataLoader(data, 5), DataLoader(data, 5), is_old=True) == 1
    assert compare(DataLoader(data, 5, sampler=Grouped(5)), DataLoader(data, 5, sampler=Grouped(5))) == 1
    with pytest.raises(Refusal, match=r"Release 0\.5\.0 or an earlier one has begun"):
        compare(DataLoader(data, 5), DataLoader(data, 25), is_old=True)
    with pytest.raises(Refusal, match="a sampler that does not know the batch size"):
        compare(DataLoader(data, 5, sampler=Grouped(5)), DataLoader(data, 25, sampler=Grouped(25)))
    with pytest.raises(Refusal, match="With a batch sampler or a stream, give all ranks the same batches"):
        compare(DataLoader(data, batch_sampler=[[0], [1]]), DataLoader(data, batch_sampler=[[0, 1]]))
    with pytest.raises(Refusal, match="rank 1 has other data"):
        compare(DataLoader(range(1, SAMPLES + 1), 5), DataLoader(data, 25))


def test_trainers_must_plan_the_same_samples():
    assert are_equally_long(3, 16, 3, 42) and are_equally_long(100 / 16, 16, 266 / 42, 42)
    assert not are_equally_long(100 / 16, 16, 100 / 42, 42)


# ---- real ranks ----

EPOCHS = 6


def train(folder):
    """Rank 1 joins in the second epoch with batches of 6. Rank 0 has 16, is killed, and returns with 8 times 4."""
    batch_size, accumulation = (6, 1) if RANK else (8, 4) if ATTEMPT else (16, 1)
    model, optimizer, _ = make()
    loader = DataLoader(NUMBERED, batch_size, shuffle=True)
    if RANK:
        wait_for(folder, "second epoch")
    run = nexus.torch.diloco(model, optimizer, loader, every=64 // batch_size)
    scheduler = CosineAnnealingLR(optimizer, EPOCHS * len(loader) // accumulation)
    for epoch in range(EPOCHS):
        for index, (x, y, numbers) in enumerate(loader, 1):
            loss(model, x, y).backward()
            print("samples", [] if run.is_void else numbers.tolist())
            if index % accumulation:
                continue
            optimizer.step()
            scheduler.step()
            if not run.is_void:
                progress = min(run.progress / len(loader), epoch + 1) / EPOCHS
                print("lag", progress - scheduler.last_epoch / scheduler.T_max)
                tell(folder, epoch)
            optimizer.zero_grad()
    show(model, run.progress / len(loader), scheduler.last_epoch / scheduler.T_max)


def tell(folder, epoch):
    """Each rank waits within an epoch until the next one has made a step, so that all of them train."""
    if RANK:
        mark(folder, "joined")
    elif ATTEMPT:
        mark(folder, "returned")
    elif epoch == 1:
        mark(folder, "second epoch")
        wait_for(folder, "joined")
    if not RANK and not ATTEMPT and epoch >= 2:
        die()
    if RANK and epoch >= 4:
        wait_for(folder, "returned")
    time.sleep(0.01)


def test_ranks_with_different_batches_train_each_sample_with_one_schedule(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, train, str(tmp_path)))
    counts = Counter(sample for text in logs.values() for line in lines(text, "samples") for sample in json.loads(line))
    # The scripts may have no place left for a batch of the killed rank. The log must then count it.
    dropped = int(logs[1, 0].rpartition(" were dropped")[0].split()[-1])
    missing = sum(max(EPOCHS - count, 0) for count in counts.values())
    assert len(counts) == len(INPUTS) and missing <= 16 * dropped <= len(INPUTS) // 2
    assert sum(counts.values()) <= (EPOCHS + 3) * len(INPUTS)
    for key in (0, 0), (1, 0), (0, 1):
        _, *lags = lines(logs[key], "lag")  # after its first step, a rank knows how its script calls the scheduler
        assert all(abs(float(lag)) < 0.05 for lag in lags), logs[key]
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final")
    assert lines(logs[1, 0], "final")[0].endswith(f" {EPOCHS}.0 1.0")
