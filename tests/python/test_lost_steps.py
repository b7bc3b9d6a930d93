"""An elastic job trains the samples of one machine: after a kill, behind the loop, and if the accumulation changes."""

import random
import re
import time
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from test_assumptions import RESTART, die, finals, show
from test_rank_0_decides import ELASTIC, FIXED, meet, nightly
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset

import nexus.torch
from nexus.torch.elastic.backlog import Backlog, Place


@pytest.mark.parametrize("seed", range(10))
def test_a_backlog_loses_no_batch(seed):
    chance, backlog, claimed, repeated = random.Random(seed), Backlog(), 0, 0
    held = {}
    for _ in range(300):
        rank = chance.randrange(4)
        if chance.random() < 0.05:
            backlog = backlog.lose([rank])
            held.pop(rank, None)
            continue
        backlog, repeats = backlog.take_lost(chance.randrange(3), Place(1, 0))
        size = chance.randint(1, 3)
        held[rank] = [*held.get(rank, []), *repeats, *(Place(0, claimed + index) for index in range(size))]
        backlog = Backlog.from_dict(backlog.hold(rank, held[rank]).to_dict())
        claimed, repeated = claimed + size, repeated + len(repeats)
        assert backlog.ranks[-1] == rank and max(map(len, [backlog.lost, *backlog.held])) <= 64
    assert repeated and len(backlog.lose(range(4)).list_lost(Place(1, 0))) == claimed


def test_the_rank_that_is_silent_for_longest_counts_as_lost():
    backlog = Backlog().hold(2, [Place(0, 0)]).hold(0, [Place(0, 1)]).hold(1, [Place(0, 2)])
    assert backlog.lose_silent(own_rank=1, living_ranks=3) == backlog
    assert backlog.lose_silent(own_rank=2, living_ranks=2).list_lost(Place(0, 2)) == [Place(0, 1)]
    assert backlog.lose([0, 1]).take_lost(2, end=Place(0, 2))[1] == [Place(0, 1)]


class Rows(IterableDataset):
    def __init__(self, count):
        self._rows = torch.arange(count).view(-1, 2)

    def __iter__(self):
        return iter(self._rows)


def make_table(rows):
    """A weight for each sample, which is 0 until that sample is trained."""
    table = torch.nn.Embedding.from_pretrained(torch.zeros(rows, 1), freeze=False)
    return table, torch.optim.SGD(table.parameters(), lr=0.5)


def add_gradients(run, table, rows):
    (table(rows) - 1).square().sum().backward()
    time.sleep(0.03 * (not run.is_void))


def update(optimizer):
    optimizer.step()
    optimizer.zero_grad()


def list_untrained(table):
    return (table.weight.abs() < 1e-6).nonzero()[:, 0].tolist()


def lose_a_cycle(folder, form):
    table, optimizer = make_table(100_000)
    loader = DataLoader(Rows(1600), batch_size=None)
    meet(folder)
    run = nexus.torch.diloco(table, optimizer, loader if form == "stream" else None, every=50)
    computed = 0
    for batch in loader if form == "stream" else range(800):
        rows = batch if form == "stream" else torch.randint(100_000, (2,))
        if not run.is_void:
            computed += 1
            with Path(folder + ".rows").open("a") as file:
                print(*rows.tolist(), file=file)
        die(computed == 90)
        add_gradients(run, table, rows)
        update(optimizer)
    drawn = set(map(int, Path(folder + ".rows").read_text().split()))
    print("samples", len(drawn), len(drawn.intersection(list_untrained(table))))


@pytest.mark.parametrize("form", ["stream", nightly("steps", name="steps")])
def test_the_steps_of_a_killed_rank_are_repeated_without_leases(cluster, tmp_path, form):
    printed = cluster.run(lose_a_cycle, str(tmp_path), form, gang=ELASTIC, restart=RESTART)
    drawn, untrained = map(int, re.search(r"samples (\d+) (\d+)", printed[0]).groups())
    # Without a loader, a rank learns only within its first step that this step is void.
    assert drawn > 1570 and untrained <= 2 * (form == "steps") and "and 0 were dropped" in printed[0], printed


def step_behind_loop(form):
    dist.init_process_group("gloo")
    table, optimizer = make_table(248)
    samples = torch.arange(248)
    loader = DataLoader(samples, 2, sampler=DistributedSampler(samples))
    if form == "stream":
        loader = DataLoader(Rows(124), batch_size=None)
    model = torch.nn.parallel.DistributedDataParallel(table)
    run = nexus.torch.diloco(model, optimizer, loader)
    for number, rows in enumerate(loader, 1):
        add_gradients(run, model, rows * 2 + dist.get_rank() if form == "stream" else rows)
        if number % 8 == 0:
            update(optimizer)
    if number % 8:
        update(optimizer)
    show(table, list_untrained(table))


@pytest.mark.nightly
@pytest.mark.parametrize("form", ["sampler", "stream"])
def test_ranks_with_several_processes_keep_a_step_behind_the_loop(cluster, form):
    printed = cluster.run(step_behind_loop, form, gang=ELASTIC, processes=2)
    assert len(finals(printed)) == 1 and finals(printed).pop().endswith(" []"), printed


def accumulate_more(folder):
    table, optimizer = make_table(600)
    loader = DataLoader(torch.arange(600), 2, shuffle=True)
    meet(folder)
    run = nexus.torch.diloco(table, optimizer, loader)
    sizes, size, steps = [], 0, 0
    for epoch in range(3):
        for number, rows in enumerate(loader, 1):
            size += not run.is_void
            add_gradients(run, table, rows)
            if number % (2, 3, 5)[epoch] == 0 or number == len(loader):
                update(optimizer)
                sizes += [size] * (size > 0)
                size, steps = 0, steps + 1
    print("steps", len(sizes), steps, sizes)


@pytest.mark.nightly
@pytest.mark.parametrize("gang", [ELASTIC, FIXED], ids=["elastic", "fixed"])
def test_a_growing_accumulation_makes_the_steps_of_one_machine(cluster, tmp_path, gang):
    printed = cluster.run(accumulate_more, str(tmp_path), gang=gang)
    counts = [re.search(r"^steps (\d+) (\d+)", text, re.MULTILINE).groups() for text in printed]
    # After each of the two changes, both ranks of a fixed job compute parts of seven steps. Elastic ranks share the
    # last two steps of an epoch.
    assert 310 <= sum(int(own) for own, _ in counts) <= 310 + (14 if gang is FIXED else 6), printed


def save_in_last_iteration(folder, form):
    table, optimizer = make_table(400)
    loader = DataLoader(torch.arange(400), 2)
    meet(folder)
    run = nexus.torch.diloco(table, optimizer, loader if form == "for" else None, every=20)
    (save_in_while if form == "while" else save_in_for)(run, table, optimizer, loader)
    table.load_state_dict(torch.load("model.pt"))
    show(table, [row for row in list_untrained(table) if row < 300])


def save_in_while(run, table, optimizer, _):
    count = 0
    while True:
        if count % 50 == 0:
            torch.save(table.state_dict(), "model.pt")
        add_gradients(run, table, torch.tensor([2 * count, 2 * count + 1]))
        update(optimizer)
        count += 1
        if count > 150:
            break


def save_in_for(run, table, optimizer, loader):
    count = 0
    for _ in range(100):
        for rows in loader:
            add_gradients(run, table, rows)
            update(optimizer)
            count += 1
            if count % 50 == 0:
                torch.save(table.state_dict(), "model.pt")
            if count >= 150:
                break
        if count >= 150:
            break


@pytest.mark.nightly
@pytest.mark.parametrize("gang", [ELASTIC, FIXED], ids=["elastic", "fixed"])
@pytest.mark.parametrize("form", ["while", "for"])
def test_a_save_in_the_last_iteration_has_all_steps(cluster, tmp_path, form, gang):
    printed = cluster.run(save_in_last_iteration, str(tmp_path), form, gang=gang)
    assert len(finals(printed)) == 1 and finals(printed).pop().endswith(" []"), printed


class Samples(IterableDataset):
    def __iter__(self):
        return iter(range(203))


def count_samples(folder):
    table, optimizer = make_table(203)
    loader = DataLoader(Samples(), 4)
    meet(folder)
    run = nexus.torch.diloco(table, optimizer, loader)
    counts = []
    for _ in range(3):
        counts.append(0)
        for rows in loader:
            add_gradients(run, table, rows)
            update(optimizer)
            counts[-1] += len(rows)
    show(table, counts, list_untrained(table))


@pytest.mark.nightly
@pytest.mark.parametrize("gang", [ELASTIC, FIXED], ids=["elastic", "fixed"])
def test_each_rank_gets_the_short_last_batch_of_a_stream(cluster, tmp_path, gang):
    (final,) = finals(cluster.run(count_samples, str(tmp_path), gang=gang))
    assert final.endswith("[203, 203, 203] []")
