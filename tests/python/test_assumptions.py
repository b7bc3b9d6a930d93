"""Scripts whose loops differ from the plain one: the ranks end with the right model, or the job fails and says why."""

import copy
import hashlib
import itertools
import os
import re
import shutil
import sys
import time
from pathlib import Path

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset, Subset, TensorDataset, random_split

import nexus
import nexus.torch
from nexus.torch.core.data.share import agree
from nexus.torch.fixed.journal import Journal

RANK = int(os.environ.get("NEXUS_RANK", "0"))
RESTART = {"attempts": 3, "delay": "100ms"}
INPUTS = torch.randn(256, 8, generator=torch.Generator().manual_seed(0))
DATA = TensorDataset(INPUTS, INPUTS[:, :1] - INPUTS[:, 1:2])


def make(data=DATA, **options):
    if "NEXUS_RANK" in os.environ:
        Journal.has_time_for_snapshot = True  # otherwise a training this short is repeated from its first step
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(8, 16), nn.Tanh(), nn.Dropout(0.1), nn.Linear(16, 1))
    return model, torch.optim.AdamW(model.parameters(), 0.01), DataLoader(data, 8, **options)


def connect(method, model, optimizer, loader):
    if method == "ddp":
        return nexus.torch.DistributedDataParallel(model, optimizer, loader)
    nexus.torch.diloco(model, optimizer, loader, every=6)
    return model


def loss(model, x, y):
    return (model(x) - y).square().mean()


def step(model, optimizer, batch):
    optimizer.zero_grad()
    loss(model, *batch).backward()
    optimizer.step()


def show(model, *more):
    print("final", hashlib.sha256(str([one.tolist() for one in model.parameters()]).encode()).hexdigest()[:12], *more)


def die(now):
    if now and RANK == 1 and os.environ["NEXUS_ATTEMPT"] == "0":
        os.kill(os.getpid(), 9)


def lose_files():
    """As on another worker."""
    for pattern in ("state-*", "history-*", ".nexus-group"):
        for folder in Path(os.environ["NEXUS_TASK_FILE"]).parent.glob(pattern):
            shutil.rmtree(folder, ignore_errors=True)


def finals(printed):
    return {line for text in printed for line in text.splitlines() if line.startswith("final")}


def failure(cluster, function, *arguments, **fields):
    """Runs a job that must fail. Returns what its ranks have printed in their first and their latest run, which the
    end of the job may have cut short."""
    job = cluster.submit(function, *arguments, **fields)
    phase = cluster.wait(job)
    printed = "".join(cluster.logs(job, rank, *run) for rank in (0, 1) for run in (("--attempt", "0"), ()))
    assert phase == "failed", printed
    return printed


def reason(cluster, function, *arguments, **fields):
    """Runs a job that must fail. Returns what nexus job show says."""
    job = cluster.submit(function, *arguments, **fields)
    assert cluster.wait(job) == "failed"
    return cluster.nexus("job", "show", job)


def check_restart(cluster, function, *arguments):
    """Returns what the restarted rank has printed."""
    calm = cluster.run(function, False, *arguments)
    printed = cluster.run(function, True, *arguments, restart=RESTART)
    assert "rank 1 continues at step" in printed[1]
    assert len(finals(calm)) == 1 and finals(printed) == finals(calm)
    assert re.findall("^own .*", printed[1], re.MULTILINE) == re.findall("^own .*", calm[1], re.MULTILINE)
    return printed[1]


# ---- all state is found ------------------------------------------------------------------------------------


class Noisy(TensorDataset):
    def __getitem__(self, index):
        x, y = super().__getitem__(index)
        return x + torch.randn(8) / 10, y


class Stream(IterableDataset):
    def __iter__(self):
        return (DATA[2 * int(index) + RANK] for index in torch.randperm(128))


def accumulate(kill, method, stream):
    """Has a schedule, gradients that are accumulated by the number of the batch, and random data."""
    model, optimizer, loader = make(Stream()) if stream else make(Noisy(*DATA.tensors), shuffle=True, num_workers=1)
    net = connect(method, model, optimizer, loader)
    scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda done: 1 - done / 20)
    for epoch in range(3):
        for number, batch in enumerate(loader):
            die(kill and (epoch, number) == (not stream, 10))
            loss(net, *batch).backward()
            if number % 4 == 3:
                optimizer.step()
                optimizer.zero_grad()
                scheduler.step()
    show(model, *scheduler.get_last_lr())


@pytest.mark.parametrize(
    "method, stream",
    [
        ("diloco", False),
        pytest.param("diloco", True, marks=pytest.mark.nightly),
        pytest.param("ddp", True, marks=pytest.mark.nightly),
    ],
)
def test_a_restart_changes_no_bit(cluster, method, stream):
    check_restart(cluster, accumulate, method, stream)


def overlap(kill):
    """A pass has 16 batches. Rank 1 fails after a snapshot of its last one, and then after a merge inside a batch."""
    model, optimizer, loader = make(shuffle=True)
    run = nexus.torch.diloco(model, optimizer, loader, every=7, overlap=2)
    Journal.has_time_for_snapshot = property(lambda _: run.version in (1, 4))
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)
    for epoch in range(3):
        for number, batch in enumerate(loader):
            step(model, optimizer, batch)
            if (epoch, number) == (1, 10):
                run.merge()
            scheduler.step()
            if kill and RANK == 1 and (epoch, number, run.attempt) in ((1, 3, 0), (2, 3, 1)):
                os.kill(os.getpid(), 9)
        scheduler.step()
    show(model)


@pytest.mark.nightly
def test_a_restart_replays_the_exchanges_since_its_snapshot(cluster):
    check_restart(cluster, overlap)


def draw_batches(kill):
    """Has no loader. It loads weights and makes its scheduler after the call of diloco. Its named state changes before
    and after a step, and a scaler skips steps of one rank."""
    model, optimizer, _ = make()
    weights = {name: tensor / 2 for name, tensor in model.state_dict().items()}
    state = {"source": torch.Generator().manual_seed(RANK), "drawn": 0, "done": 0, "mean": torch.zeros(8)}
    run = nexus.torch.diloco(model, optimizer, every=4, state=state)
    model.load_state_dict(weights)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 22)
    scaler = (
        torch.amp.GradScaler("cpu") if hasattr(torch.amp, "GradScaler") else torch.cuda.amp.GradScaler(enabled=False)
    )
    number = 0
    while number < 22:
        die(kill and number == 14)
        state["drawn"] += 1
        x, y = DATA[
            (
                torch.randint(256, (8,))
                + torch.randint(256, (8,), generator=state["source"])
                + state["drawn"]
                + state["done"]
            )
            % 256
        ]
        optimizer.zero_grad()
        scaler.scale(loss(model, x, y)).backward()
        if not run.is_void:  # The batch of a skipped step depends on the steps that this process has computed.
            state["mean"].lerp_(x[0], 0.1)
        if RANK and number in (0, 11, 12) and scaler.is_enabled():
            model[0].weight.grad[0, 0] = float("inf")
        scaler.step(optimizer)
        scaler.update()
        scheduler.step()
        state["done"] += 1
        number += 1
    run.merge()
    print("own", state["mean"].tolist())
    show(model, *scheduler.get_last_lr(), state["drawn"], state["done"])


@pytest.mark.nightly
def test_a_restart_without_a_loader(cluster):
    check_restart(cluster, draw_batches)


def follow_averages(kill):
    """Tests four moving averages after each pass."""
    model, optimizer, loader = make(shuffle=True)
    teacher, twin = copy.deepcopy(model).requires_grad_(False), copy.deepcopy(model)
    named, unnamed = ({name: one.clone() for name, one in model.state_dict().items()} for _ in range(2))
    run = nexus.torch.diloco([model, teacher], optimizer, loader, every=6, state={"average": named})
    seen = []
    for epoch in range(5):
        total = 0.0
        for number, batch in enumerate(loader):
            step(model, optimizer, batch)
            total += 0 if run.is_void else float(batch[0].sum())  # A restarted rank repeats another batch at first.
            for average in (named, unnamed, twin.state_dict(), *[teacher.state_dict()] * bool(epoch)):
                for name, value in model.state_dict().items():
                    average[name].lerp_(value, 0.1)
            die(kill and (epoch, number) == (3, 9))
        seen.append(
            [total, *(one["3.bias"].item() for one in (named, unnamed, twin.state_dict(), teacher.state_dict()))]
        )
    print("own", seen)
    show(model)


@pytest.mark.nightly
def test_a_restarted_script_sees_the_state_of_each_pass(cluster):
    printed = check_restart(cluster, follow_averages)
    assert "has not restored" not in printed
    assert re.search("variables of the script are restored: .*total, twin, unnamed", printed)


class Textbook:
    """Counts its steps, sets the rate and a moving average by hand, keeps the best model, and stops early."""

    def __init__(self, method):
        self.model, self.optimizer, self.loader = make(shuffle=True)
        self.average = copy.deepcopy(self.model)
        self.net = connect(method, self.model, self.optimizer, self.loader)
        self.steps = 0

    def train_epoch(self, how):
        total = 0.0
        for batch in self.loader:
            self.steps += 1
            if how == "move" and (self.steps, RANK, os.environ["NEXUS_ATTEMPT"]) == (73, 1, "0"):
                lose_files()
            die(how and self.steps == 73)
            self.optimizer.param_groups[0]["lr"] = 0.3 / (10 + self.steps)
            step(self.net, self.optimizer, batch)
            total += float(batch[0].sum())
            for mean, value in zip(self.average.parameters(), self.model.parameters()):
                mean.data.lerp_(value.data, 0.1)
        return total


def textbook(how, method):
    trainer, best, bad, losses = Textbook(method), float("inf"), 0, []
    for epoch in range(9):
        total = trainer.train_epoch(how)
        losses.append(loss(trainer.model.eval(), *DATA.tensors).item() + (epoch > 2))
        trainer.model.train()
        best, bad = (losses[-1], 0) if losses[-1] < best else (best, bad + 1)
        if not bad:
            torch.save(trainer.model.state_dict(), "best.pt")
        torch.save(trainer.optimizer.state_dict(), f"optimizer-{epoch}.pt")
        if bad == 3:
            break
    assert torch.load("optimizer-1.pt")["state"][0]["step"] == 32
    print("average", RANK, total, loss(trainer.average.eval(), *DATA.tensors).item())
    trainer.model.load_state_dict(torch.load("best.pt"))
    show(trainer.model, trainer.steps, losses)


@pytest.mark.parametrize("method", ["diloco", pytest.param("ddp", marks=pytest.mark.nightly)])
def test_a_script_gets_its_variables_and_its_best_model_back(cluster, method):
    calm = cluster.run(textbook, "", method)
    printed = cluster.run(textbook, "kill", method, restart=RESTART)
    assert "rank 1 continues at step" in printed[1] and len(finals(calm)) == 1 and finals(printed) == finals(calm)
    assert re.findall("average 1.*", printed[1]) == re.findall("average 1.*", calm[1]) != []
    assert "has not restored" not in printed[1]


@pytest.mark.nightly
def test_a_rank_that_moves_gets_the_history_of_another(cluster):
    assert len(finals(cluster.run(textbook, "move", "diloco", restart=RESTART))) == 1


def count_steps(method, slow_disk=False):
    model, optimizer, loader = make()
    net = connect(method, model, optimizer, loader)
    numbers = itertools.count(1)  # Nexus cannot save it
    for _ in range(3):
        for batch in loader:
            number = next(numbers)
            if slow_disk and number == 44 and RANK == 1 and os.environ["NEXUS_ATTEMPT"] == "0":
                Journal.write_snapshot = lambda *_: None  # the rank repeats the next exchange
            die(number == (26 if method == "ddp" else 58))  # Finished epochs are replayed with one batch.
            optimizer.param_groups[0]["lr"] = 0.01 / number
            step(net, optimizer, batch)
    print("rate", optimizer.param_groups[0]["lr"])


@pytest.mark.nightly
def test_a_rate_that_a_restart_has_changed_fails_a_synchronous_job(cluster):
    printed = failure(cluster, count_steps, "ddp", restart={"attempts": 1, "delay": "100ms"})
    assert "learning rate" in printed and "state={" in printed


@pytest.mark.nightly
@pytest.mark.parametrize("slow_disk", [False, True])
def test_a_rate_that_a_restart_has_changed_follows_rank_0(cluster, slow_disk):
    printed = cluster.run(count_steps, "diloco", slow_disk, restart={"attempts": 1, "delay": "100ms"})
    first, restarted = (float(re.search("^rate (.*)", text, re.MULTILINE)[1]) for text in printed)
    assert "takes the learning rate of rank 0" in printed[1] and restarted == pytest.approx(first, rel=0.15)


# ---- only the optimizer changes the weights ---------------------------------------------------------------------


def load_later(ranks):
    """Loads weights before the first pass and after it, and does not learn. Leaves the last pass by break."""
    model, optimizer, loader = make()
    temperature = nn.Parameter(torch.ones(()))
    optimizer = torch.optim.SGD([{"params": model.parameters(), "lr": 0}, {"params": [temperature]}], 0.1)
    nexus.torch.diloco(model, optimizer, loader, every=6, codec="int8")
    for value in (0.5, -0.25):
        if RANK in ranks:
            model.load_state_dict({name: torch.full_like(one, value) for name, one in model.state_dict().items()})
        for number, batch in enumerate(loader):
            optimizer.zero_grad()
            (loss(model, *batch) * temperature.square() / 100).backward()
            optimizer.step()
            if value < 0 and number == 8:
                break
        assert all(torch.allclose(one, torch.tensor(value), atol=0.01) for one in model.parameters())
    assert temperature != 1
    show(model, temperature.item())


@pytest.mark.nightly
def test_weights_that_a_script_loads_stay(cluster):
    assert len(finals(cluster.run(load_later, (0, 1)))) == 1


@pytest.mark.nightly
def test_weights_that_one_rank_loads_fail_the_job(cluster):
    assert "have loaded or set different weights" in failure(cluster, load_later, (0,))


def change_at_the_end(method):
    model, optimizer, loader = make()
    net = connect(method, model, optimizer, loader)
    for batch in loader:
        step(net, optimizer, batch)
    if RANK == 1 and os.environ["NEXUS_ATTEMPT"] == "0":
        model[3].bias.data += 0.1


@pytest.mark.parametrize("method", [pytest.param("diloco", marks=pytest.mark.nightly), "ddp"])
def test_different_models_fail_the_job(cluster, method):
    printed = failure(cluster, change_at_the_end, method, restart={"attempts": 1, "delay": "100ms"})
    assert "the ranks end with different models" in printed and "3.bias" in printed


def keep_the_best(method):
    """Changes that a script makes on purpose."""
    model, optimizer, loader = make()
    best = {name: tensor.clone() for name, tensor in model.state_dict().items()}
    net = connect(method, model, optimizer, loader)
    for batch in loader:
        step(net, optimizer, batch)
        model[0].weight.data.clamp_(-0.2, 0.2)
    torch.save(model, "whole.pt")
    with open("whole.pt", "rb") as file:
        assert b"nexus" not in file.read()
    if RANK == 0:
        model.load_state_dict(best)
    print("final")


@pytest.mark.nightly
@pytest.mark.parametrize("method", ["diloco", pytest.param("ddp", marks=pytest.mark.nightly)])
def test_a_rank_may_load_its_best_model(cluster, method):
    assert finals(cluster.run(keep_the_best, method)) == {"final"}


# ---- steps pass the loader ------------------------------------------------------------------------------------


def make_mistake(kind):
    model, optimizer, loader = make()
    net = connect("ddp" if kind == "ddp ends early" else "diloco", model, optimizer, loader)
    batches = {"list": list(loader) * 3} if kind == "list" else {}
    for _ in range({"ends early": 2 - RANK, "ddp ends early": 1 + RANK}.get(kind, 1)):
        for batch in batches.get(kind, loader):
            step(net, optimizer, batch)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "kind, text",
    [
        pytest.param("list", "steps without batches of the loader", marks=pytest.mark.nightly),
        ("ends early", "the script of rank 1 has ended at step 16, but rank 0 trains on"),
        pytest.param(
            "ddp ends early", "the script of rank 0 has ended, but other ranks train on", marks=pytest.mark.nightly
        ),
    ],
)
def test_loops_that_cannot_end_with_one_model(cluster, kind, text):
    assert text in failure(cluster, make_mistake, kind)


@pytest.mark.nightly
def test_a_quorum_is_refused(cluster):
    assert "remove the quorum" in reason(cluster, make_mistake, "", aggregation={"shards": 1, "quorum": 1})


def exit_once(kill):
    """Python does not tell at the end of a script whether it has failed in this way."""
    model, optimizer, loader = make()
    connect("diloco", model, optimizer, loader)
    for epoch in range(2):
        for number, batch in enumerate(loader):
            if kill and (RANK, epoch, number, os.environ["NEXUS_ATTEMPT"]) == (1, 1, 3, "0"):
                sys.exit(1)
            step(model, optimizer, batch)
    show(model)


@pytest.mark.nightly
def test_a_rank_that_exits_with_an_error_returns(cluster):
    check_restart(cluster, exit_once)


def fail_after_break(kill, method):
    model, optimizer, loader = make()
    net = connect(method, model, optimizer, loader)
    for number, batch in enumerate(loader):
        step(net, optimizer, batch)
        if number == 8:
            break
    die(kill)
    show(model)


@pytest.mark.nightly
@pytest.mark.parametrize("method", ["ddp", pytest.param("diloco", marks=pytest.mark.nightly)])
def test_a_rank_that_fails_after_a_break_does_not_train_again(cluster, method):
    printed = cluster.run(fail_after_break, True, method, restart=RESTART)
    assert len(finals(printed)) == 1 and "rank 1 continues at step" in printed[1]


def linger(method, code):
    """Ranks have work after the training for which rank 2 does not wait."""
    model, optimizer, loader = make()
    net = connect(method, model, optimizer, loader)
    for batch in loader:
        step(net, optimizer, batch)
    time.sleep(0 if RANK == 2 or code else 25)
    sys.exit(0 if RANK else code)


@pytest.mark.nightly
@pytest.mark.parametrize("method", ["diloco", "ddp"])
def test_the_end_of_a_script_decides(cluster, method):
    assert "has not compared its model" in cluster.run(linger, method, 0, ranks=3, env={"NEXUS_TIMEOUT": "15"})[2]
    failure(cluster, linger, method, 3, restart={"attempts": 1, "delay": "100ms"}, env={"NEXUS_TIMEOUT": "15"})


# ---- data is divided once -------------------------------------------------------------------------------------


def compare_loaders():
    class Renamed:
        """The group, with other names for its parameters."""

        rank, world_size = RANK, 2

        def __init__(self, prefix):
            self.prefix = prefix

        def __getattr__(self, method):
            return lambda *arrays, name, **options: getattr(nexus.join(), method)(
                *arrays, name=self.prefix + name, **options
            )

    numbers = itertools.count()

    def division(data, **options):
        found = agree(Renamed(str(next(numbers))), DataLoader(data, 8, **options), 7)
        return found.is_divided_by_script, found.batches_max

    torch.manual_seed(RANK)
    assert division(DATA, shuffle=True) == (False, 0)
    assert division(Noisy(*DATA.tensors)) == (False, 0)
    assert division(random_split(DATA, [200, 56], torch.Generator().manual_seed(0))[0]) == (False, 0)
    with pytest.raises(nexus.Invalid, match="rank 1 has another split of the data than rank 0"):
        division(random_split(DATA, [200, 56])[0])
    with pytest.raises(nexus.Invalid, match="rank 1 has other data than rank 0, although"):
        division(TensorDataset(INPUTS, torch.arange(256) + RANK * (torch.arange(256) == 77)))
    assert division(Subset(DATA, range(150, 256) if RANK else range(150))) == (True, 14)
    assert division(DATA, sampler=DistributedSampler(DATA, 2, RANK)) == (True, 16)
    assert division(DATA, sampler=range(RANK, 256, 2)) == (True, 16)
    assert division(Subset(DATA, range(RANK, 256, 2))) == (True, 16)
    assert division(INPUTS[:100] if RANK else INPUTS[100:]) == (True, 13)
    with pytest.raises(nexus.Invalid, match="DistributedSampler is made for rank 3 of 4"):
        division(DATA, sampler=DistributedSampler(DATA, 4, 3))

    model, optimizer, loader = make(range(256), sampler=DistributedSampler(DATA, 2, RANK))
    net = connect("ddp", model, optimizer, loader)
    for indices in loader:
        step(net, optimizer, DATA[indices])
        print("samples", *indices.tolist())


def test_data_that_a_script_has_divided_is_not_divided_again(cluster):
    printed = "".join(cluster.run(compare_loaders))
    seen = [int(word) for line in printed.splitlines() if line.startswith("samples") for word in line.split()[1:]]
    assert sorted(seen) == list(range(256)), printed
