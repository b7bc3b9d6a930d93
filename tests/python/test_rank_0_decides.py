"""Rank 0 decides where a training begins and ends, and a script that saves after its loop gets the common model."""

import itertools
import operator
import os
import random
import time
from pathlib import Path

import pytest
import torch
from test_assumptions import DATA, RANK, RESTART, die, finals, make, reason, show, step
from torch.utils.data import DataLoader, IterableDataset

import nexus.torch
from nexus.torch.auto.first_step import Place, find_place
from nexus.torch.auto.lines_ahead import is_called_behind_loop
from nexus.torch.auto.loop_end import LoopEnd

FIXED, ELASTIC = {"min": 2}, {"min": 2, "max": 2, "elastic": True}


def nightly(*values, name):
    return pytest.param(*values, marks=pytest.mark.nightly, id=name)


def test_a_place_has_the_counts_of_the_running_loops():
    assert find_place() is None
    places, steps, correct = [], 7, 0
    for _epoch in range(2, 4):
        while steps % 3:
            places.append(find_place())
            steps += 1
            if steps:
                correct += 1
        steps += 1
    assert [place.counts[:4] for place in places] == [(2, 7, 7, 0), (2, 8, 8, 0), (3, 10, 10, 0), (3, 11, 11, 0)]
    assert all(one.is_before(later) and not later.is_before(one) for one, later in itertools.pairwise(places))
    assert Place.decode(places[0].encode()) == places[0]
    for _other in range(9, 10):
        assert not places[0].is_before(find_place())


def test_only_the_end_of_a_loop_merges():
    end, merged = LoopEnd(), []
    end.watch(lambda: merged.append(count), is_elastic=True)
    for count in range(5):  # noqa: B007 - the lambda reads it
        end.before_look()
        end.after_step()
    end.before_look()
    assert merged == [4, 4], "before a test in the last iteration, and after its step"
    while count < 9:
        count = count + 1
        end.after_step()
        end.before_look()
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        end.before_look()
    assert merged == [4, 4]
    end.before_look()
    end.before_look()
    assert merged == [4, 4, 9]


def count_in_while(step, look):
    count = 0
    while count < 9:
        step(count)
        count += 1
        look(count)


def break_after_the_last_test(step, look):
    """As nanoGPT."""
    count, limit = 0, 8
    while True:
        for _ in range(2):
            look(count)
        step(count)
        count += 1
        if count > limit:
            break


def break_from_epochs(step, look):
    count, limit = 0, 9
    for _epoch in range(100):
        for index in iter(range(8)):
            if index % 2:
                step(count)
                count += 1
                if count % 3 == 0:
                    look(count)
            if limit and count >= limit:
                break
        if count >= limit:
            break


def limit_each_epoch(step, look):
    for epoch in iter(range(3)):
        count = 0
        while count < 4:
            step(count)
            count += 1
        while count < 4 * epoch:
            step(count)
            count += 1
        look(count)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (count_in_while, ["step 8"]),
        (break_after_the_last_test, ["look 8", "step 8"]),
        (break_from_epochs, ["step 8"]),
        (limit_each_epoch, []),
    ],
)
def test_a_loop_merges_when_its_counter_reaches_the_limit(script, expected):
    end, calls, merged = LoopEnd(), [], []
    end.watch(lambda: merged.append(calls[-1]), is_elastic=True)
    script(
        lambda count: calls.append(f"step {count}") or end.after_step(),
        lambda count: calls.append(f"look {count}") or end.before_look(),
    )
    assert merged == expected


def test_a_step_behind_the_loop_is_foreseen():
    found = []

    def update():
        found.append(is_called_behind_loop())

    for _ in range(1):
        update()
    if not found:
        update()
    for _ in range(1):
        update()
    for _ in range(1):
        update()
    assert found == [True, False, False]


def test_the_steps_of_a_library_in_the_last_epoch_do_not_merge():
    end = LoopEnd()
    end.watch(pytest.fail, is_elastic=True)
    for _epoch in range(2):
        assert list(map(operator.call, [end.after_step, end.before_look] * 4)) == [None] * 8


def meet(folder):
    """An elastic rank that comes after the end makes no step."""
    Path(folder, str(RANK)).touch()
    while len(os.listdir(folder)) < 2:
        time.sleep(0.05)


def resume(folder, form, owner, dies):
    """Only one rank finds the checkpoint, which is from the middle of the training."""
    model, optimizer, loader = make()
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 8 * len(loader))
    start = 4 * len(loader) * (owner == RANK)
    for _ in range(start):
        optimizer.step()
        schedule.step()
    meet(folder)
    run = nexus.torch.diloco(model, optimizer, None if form == "steps" else loader, every=4)
    rates, count, history = {}, start, []

    def train(batch):
        die(dies and count == 6 * len(loader) + 5)
        if not run.is_void:
            rates[count] = optimizer.param_groups[0]["lr"]
        step(model, optimizer, batch)
        schedule.step()

    for epoch in range(start // len(loader), 8) if form == "epochs" else ():
        history.append(epoch)
        for batch in loader:
            train(batch)
            count += 1
        Path(f"epoch-{epoch}.txt").touch()
    while count < 8 * len(loader):
        train(DATA[count % 32 * 8 : count % 32 * 8 + 8])
        count += 1
    torch.save(model.state_dict(), "model.pt")
    rates.pop(0, None)  # Without a loader, a rank learns only in its first step that it is early.
    expected = {at: 0.005 * (1 + torch.tensor(torch.pi * at / 256).cos().item()) for at in rates}
    assert min(rates, default=128) >= 128 and rates == pytest.approx(expected, abs=1e-6)
    assert not Path("epoch-2.txt").exists() and history == ([4, 5, 6, 7] if form == "epochs" else [])
    show(model, count, schedule.last_epoch, run.steps)


@pytest.mark.parametrize(
    ("form", "gang", "dies"),
    [
        pytest.param("epochs", FIXED, True, id="epochs, fixed, killed"),
        nightly("steps", ELASTIC, False, name="steps, elastic"),
        nightly("steps", FIXED, True, name="steps, fixed, killed"),
        nightly("epochs", ELASTIC, False, name="epochs, elastic"),
    ],
)
def test_all_ranks_begin_where_rank_0_resumes(cluster, tmp_path, form, gang, dies):
    printed = cluster.run(resume, str(tmp_path), form, 0, dies, gang=gang, restart=RESTART)
    assert all("final" in text for text in printed), printed
    (final,) = finals(printed)
    assert final.endswith(" 256 256 128")


@pytest.mark.nightly
def test_a_fixed_rank_that_alone_resumes_is_refused(cluster, tmp_path):
    assert "only its machine has the script's checkpoint" in reason(cluster, resume, str(tmp_path), "epochs", 1, False)


def stop_early(last_step):
    model, optimizer, loader = make()
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
    for _ in range(1000):
        for batch in loader:
            step(model, optimizer, batch)
            if RANK == 0 and run.steps == last_step:
                break
        if RANK == 0 and run.steps == last_step:
            break
    show(model, run.steps)


@pytest.mark.parametrize("last_step", [64, nightly(45, name="within an epoch")])
def test_a_fixed_job_ends_with_rank_0(cluster, last_step):
    first, other = cluster.run(stop_early, last_step)
    assert finals([first]).pop().endswith(f" {last_step}")
    assert "rank 0 has ended the training" in other and not finals([other])


class Shards(IterableDataset):
    def __iter__(self):
        return (DATA[(index + 128 * RANK) % 256] for index in range(256))


def read_shards(folder):
    model, optimizer, _ = make()
    loader = DataLoader(Shards(), 8)
    meet(folder)
    nexus.torch.diloco(model, optimizer, loader)
    for _ in range(50):
        for batch in loader:
            step(model, optimizer, batch)


@pytest.mark.nightly
def test_an_elastic_stream_in_another_order_is_refused(cluster, tmp_path):
    assert "would repeat some samples" in reason(cluster, read_shards, str(tmp_path), gang=ELASTIC)


class Shuffler:
    """It keeps what it has shuffled. With ``is_wild``, Nexus cannot seed it."""

    def __init__(self, is_wild):
        self.indices, self.generator = list(range(256)), random.SystemRandom() if is_wild else random

    def __len__(self):
        return len(self.indices)

    def __iter__(self):
        self.generator.shuffle(self.indices)
        return iter(self.indices)


def shuffle_by_hand(folder, is_wild):
    model, optimizer, loader = make(sampler=Shuffler(is_wild))
    meet(folder)
    run = nexus.torch.diloco(model, optimizer, loader)
    for _ in range(3):
        for batch in loader:
            time.sleep(0.05 * (not run.is_void))
            step(model, optimizer, batch)


@pytest.mark.nightly
def test_only_a_sampler_in_another_order_is_refused(cluster, tmp_path_factory):
    tame, wild = (str(tmp_path_factory.mktemp("meeting")) for _ in range(2))
    assert "another order" not in "".join(cluster.run(shuffle_by_hand, tame, False, gang=ELASTIC))
    assert "would repeat some samples" in reason(cluster, shuffle_by_hand, wild, True, gang=ELASTIC)


def save_after_the_loop(folder, form):
    """The loop ends within an epoch, and the slow rank 1 still has batches then."""
    model, optimizer, loader = make()
    first = iter(loader)
    meet(folder)
    run = nexus.torch.diloco(model, optimizer, loader if form == "cycle" else None, every=5)
    batches, count = itertools.chain(first, itertools.cycle(loader)), 0
    while count < 47:
        batch = next(batches)
        time.sleep(0.05 * (1 + RANK) * (not run.is_void))
        step(model, optimizer, batch)
        count += 1
        if count == 46:
            run.merge()
    torch.save(model.state_dict(), "model.pt")
    model.load_state_dict(torch.load("model.pt"))
    show(model)


@pytest.mark.parametrize(
    ("form", "gang"),
    [
        pytest.param("cycle", ELASTIC, id="cycle, elastic"),
        nightly("cycle", FIXED, name="cycle, fixed"),
        nightly("steps", ELASTIC, name="steps, elastic"),
        nightly("steps", FIXED, name="steps, fixed"),
    ],
)
def test_a_model_that_is_saved_after_the_loop_has_all_steps(cluster, tmp_path, form, gang):
    printed = cluster.run(save_after_the_loop, str(tmp_path), form, gang=gang)
    assert all("final" in text for text in printed) and len(finals(printed)) == 1, printed
    assert gang is FIXED or "the group has trained 47 batches" in printed[0]


def train_gan(folder):
    """The generator's graph outlasts the first step, and the last batch has 6 samples."""
    generator, generator_optimizer, loader = make(torch.utils.data.Subset(DATA, range(126)))
    critic = torch.nn.Linear(1, 1)
    critic_optimizer = torch.optim.SGD(critic.parameters(), 0.01)
    meet(folder)
    nexus.torch.diloco([generator, critic], [generator_optimizer, critic_optimizer], loader)
    samples = []
    for _ in range(3):
        samples.append(0)
        for x, y in loader:
            fake = generator(x)
            critic_optimizer.zero_grad()
            (critic(fake.detach()) - critic(y)).mean().backward()
            critic_optimizer.step()
            generator_optimizer.zero_grad()
            critic(fake).mean().neg().backward()
            generator_optimizer.step()
            samples[-1] += len(x)
    show(generator, samples[-1])


@pytest.mark.parametrize("gang", [nightly(ELASTIC, name="elastic"), nightly(FIXED, name="fixed")])
def test_a_gan_counts_the_samples_of_one_machine(cluster, tmp_path, gang):
    (final,) = finals(cluster.run(train_gan, str(tmp_path), gang=gang))
    assert final.endswith(" 126")
