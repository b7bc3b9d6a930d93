"""The class DiLoCo: its loop, its named state, and that it gives the bits of the two lines."""

import copy
import os
import random
import re
import sys
import time
from collections import Counter, OrderedDict, deque
from itertools import pairwise
from pathlib import Path

import numpy
import pytest
import torch
from test_assumptions import DATA, RANK, RESTART, Noisy, finals, loss, make, show
from torch import nn
from torch.optim.lr_scheduler import CosineAnnealingLR, OneCycleLR, StepLR
from torch.utils.data import DataLoader, TensorDataset

import nexus
import nexus.torch
from nexus.torch.core.state.named_state import NamedState
from nexus.torch.core.state.train_state import TrainState
from nexus.torch.core.state.untrained import UntrainedState
from nexus.torch.core.state.state_file import read_state, write_state
from nexus.torch.core.model.weights import UndoDetector

ATTEMPT = int(os.environ.get("NEXUS_ATTEMPT", "0"))


def through_file(state, folder):
    write_state(folder / "state", state, flush=False)
    return read_state(folder / "state")


# ---- the state -----------------------------------------------------------------------------------------------


def make_state(seed=0):
    return {
        "best": float("inf"),
        "average": {"weight": torch.zeros(3)},
        "losses": deque(maxlen=2),
        "seen": set(),
        "parts": [nn.Linear(1, 1), (numpy.zeros(2), 0)],
        "torch": torch.Generator().manual_seed(seed),
        "random": random.Random(seed),
        "numpy": numpy.random.default_rng(seed),
    }


def draw(state):
    return float(torch.rand((), generator=state["torch"])), state["random"].random(), state["numpy"].random()


def test_named_state_is_restored_in_place(tmp_path):
    state = make_state()
    named = NamedState(state)
    draw(state)
    state.update(best=numpy.float32(0.5), later=torch.ones(2))
    state["average"]["weight"] += 1
    state["losses"].extend([1, 2, 3])
    state["seen"].add("a")
    state["parts"][1][0][:] = 7
    saved = through_file(named.read(), tmp_path)

    again = make_state()
    weight, losses, (layer, (array, _)) = again["average"]["weight"], again["losses"], again["parts"]
    NamedState(again).write(saved)
    assert (again["best"], again["later"].tolist(), again["seen"]) == (0.5, [1, 1], {"a"})
    assert (weight.tolist(), list(losses), losses.maxlen, array.tolist()) == ([1, 1, 1], [2, 3], 2, [7, 7])
    assert torch.equal(layer.weight, state["parts"][0].weight) and draw(again) == draw(state)


@pytest.mark.parametrize("kind", [OrderedDict, Counter])
def test_a_special_dict_is_restored_whole(tmp_path, kind):
    again = {"best": kind(old=1)}
    NamedState(again).write(through_file(NamedState({"best": kind(b=2, a=3)}).read(), tmp_path))
    assert type(again["best"]) is kind and list(again["best"].items()) == [("b", 2), ("a", 3)]


def test_a_generator_with_another_seed_keeps_its_own_numbers(tmp_path):
    giver, taker = make_state(0), make_state(1)
    NamedState(taker).write(through_file(NamedState(giver).read(), tmp_path))
    assert not set(draw(taker)) & {*draw(giver), *draw(make_state(1))}


def test_state_that_cannot_be_restored_is_refused_by_name():
    with pytest.raises(nexus.Invalid, match=re.escape("state['a'][1] is a object, which cannot be saved")):
        NamedState({"a": [1, object()]})
    with pytest.raises(nexus.Invalid, match=re.escape("has state['layer'], but the restarted script has not made")):
        NamedState({}).write(NamedState({"layer": nn.Linear(1, 1)}).read())


def test_only_changed_frozen_and_hidden_tensors_are_saved(tmp_path):
    def build():
        torch.manual_seed(0)
        model = nn.ModuleDict({name: nn.Linear(300, 1, bias=False) for name in ("base", "teacher", "queue")})
        model.register_buffer("centre", torch.zeros(2), persistent=False)
        rest = UntrainedState([model.requires_grad_(False)])
        rest.begin()
        return model, rest

    model, rest = build()
    model["teacher"].weight.data.mul_(2)  # PyTorch does not count this write
    model["queue"].weight[0, 1] = 5  # a sample misses this one
    model.centre += 1
    saved = through_file(rest.read(), tmp_path)
    assert set(saved) == {"teacher.weight", "queue.weight", ".centre"}
    again, rest = build()
    rest.write(saved)
    assert all(map(torch.equal, [*model.parameters(), model.centre], [*again.parameters(), again.centre]))
    assert set(rest.read()) == set(saved)


def test_schedulers_count_also_in_a_list():
    optimizer = make()[1]
    schedulers = [StepLR(optimizer, 1), CosineAnnealingLR(optimizer, 4)]
    assert TrainState([optimizer], state={"parts": {"rates": schedulers}}).schedulers == schedulers


def test_a_reported_loss_outlasts_the_next_run_of_a_cuda_graph():
    holders, output = TrainState([make()[1]]), torch.tensor(2.0)
    holders.record_loss(output)
    output.zero_()
    if hasattr(torch._C, "_set_storage_access_error_msg"):  # as mode="reduce-overhead" does
        torch._C._set_storage_access_error_msg(output, "overwritten")
    assert holders.read_loss() == 2


def test_a_scheduler_without_a_name_is_noticed():
    optimizer = make()[1]
    scheduler = StepLR(optimizer, 1)
    assert TrainState([optimizer]).find_unsaved() == ["the scheduler of the optimizer"]
    assert TrainState([optimizer], state={"scheduler": scheduler}).find_unsaved() == []


@pytest.mark.parametrize("keeps_copy", [False, True])
@pytest.mark.parametrize("every", [2, 5, 20])
@pytest.mark.parametrize("kind", [torch.optim.SGD, torch.optim.Adam])
def test_an_optimizer_that_undoes_exchanges_is_noticed(kind, every, keeps_copy):
    """The two ranks pull the weights towards different targets."""
    chance = torch.Generator().manual_seed(0)
    weights = [torch.zeros(50, 40) for _ in range(2)]
    copies = [one.clone() if keeps_copy else one for one in weights]
    optimizers, targets = [kind([one], 0.02) for one in copies], torch.randn(2, 50, 40, generator=chance)
    undoing, noticed = UndoDetector({"weight": weights[0]}), False
    for step in range(1, 30 * every):
        undoing.before_step()
        for weight, own, optimizer, target in zip(weights, copies, optimizers, targets):
            own.grad = own - target + torch.randn(50, 40, generator=chance) / 10
            optimizer.step()
            weight.copy_(own)
        noticed |= undoing.after_step()
        if step % every == 0:
            weights[1].copy_(weights[0].lerp_(weights[1], 0.5))
    assert noticed == keeps_copy


# ---- outside a job ---------------------------------------------------------------------------------------------


def test_outside_a_job_the_loop_trains_alone_and_nothing_is_replaced():
    model, optimizer, loader = make()
    before = torch.save, sys.exit, dict(vars(optimizer)), dict(vars(loader))
    with nexus.torch.DiLoCo(model, optimizer) as run:
        assert len(run.batches(loader)) == 32
        for _ in run.epochs(2):
            for _ in run.batches(loader):
                run.step()
    assert (run.steps, run.progress, run.rank, run.world) == (64, 64, 0, 1)
    assert (torch.save, sys.exit, vars(optimizer), vars(loader)) == before and type(loader) is DataLoader


def without_step(run):
    list(run.batches(3))


def step_outside(run):
    run.step()


def without_batches(run):
    list(run.epochs(2))


def two_loops(run):
    for _ in run.epochs(1):
        list(run.batches(1))
        list(run.batches(1))


def used_iterator(run):
    batches = iter(range(3))
    for _ in run.epochs(2):
        for _ in run.batches(batches):
            run.step()


def late_object(run):
    run.state["layer"] = nn.Linear(1, 1)
    for _ in run.batches(1):
        run.step()


@pytest.mark.parametrize(
    ("loop", "words"),
    [
        (without_step, "does not call run.step"),
        (step_outside, "inside a loop over run.batches"),
        (without_batches, "epoch 0 has no loop"),
        (two_loops, "epoch 0 has a second loop"),
        (used_iterator, "no batch for epoch 1"),
        (late_object, "name it before the with statement"),
        (lambda run: run.batches(0), "a number of batches above 0"),
    ],
)
def test_a_wrong_loop_fails_already_outside_a_job(loop, words):
    with pytest.raises(nexus.Invalid, match=words), nexus.torch.DiLoCo(make()[0]) as run:
        loop(run)


@pytest.mark.parametrize("change", [0, 1])
def test_steps_that_change_no_weight_cause_a_warning(caplog, change):
    model = nn.Linear(2, 1)
    with nexus.torch.DiLoCo(model) as run:
        for _ in run.batches(3):
            model.bias.detach().add_(change)
            run.step()
    assert ("no weight has changed" in caplog.text) == (not change)


def slip(kind):
    model, optimizer, loader = make()
    with nexus.torch.DiLoCo(model, optimizer, **{"outer_rate": 0.7} if kind == "keyword" else {"every": 2}) as run:
        for batch in run.batches(DataLoader(loader.dataset, 10_000, drop_last=True) if kind == "no batch" else loader):
            loss(model, *batch).backward()
            optimizer.step()


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("kind", "words"),
    [("keyword", "outer_rate"), ("no batch", "the loader gives no batch"), ("no step", "does not call run.step")],
)
def test_a_slip_fails_the_job_without_a_restart(cluster, kind, words):
    job = cluster.submit(slip, kind, restart={"attempts": 3})
    assert cluster.wait(job) == "failed"
    assert re.search(f"code 78.*{words}", cluster.nexus("job", "show", job))


# ---- a fixed job -----------------------------------------------------------------------------------------------


def die_at(place, deaths):
    """deaths: the place at which each attempt of rank 1 ends."""
    if RANK == 1 and deaths[ATTEMPT : ATTEMPT + 1] == [place]:
        os.kill(os.getpid(), 9)


def train_batch(model, optimizer, scheduler, average, index, batch):
    """Returns whether it has made a step."""
    loss(model, *batch).backward()
    if index % 2:
        optimizer.step()
        scheduler.step()
        optimizer.zero_grad()
        average.lerp_(model[0].bias.detach(), 0.1)
    return index % 2


def explicit(deaths):
    model, optimizer, loader = make(Noisy(*DATA.tensors), shuffle=True)
    before = torch.save, sys.exit, type(loader), loader.batch_sampler, OneCycleLR.step
    run = nexus.torch.DiLoCo(
        model, optimizer, state={"average": torch.zeros(16), "epochs": 0, "batches": 0}, every=5, overlap=2
    )
    batches, state = run.batches(loader), run.state
    scheduler = state["scheduler"] = OneCycleLR(optimizer, 0.03, total_steps=4 * len(batches) // 2)
    with run:
        for epoch in run.epochs(4):
            print("epoch", epoch)
            state["epochs"] += 1
            for batch in batches:
                die_at([epoch, state["batches"] % 16], deaths)
                if train_batch(model, optimizer, scheduler, state["average"], state["batches"], batch):
                    run.step()
                state["batches"] += 1
            die_at([epoch, "end"], deaths)
    assert (torch.save, sys.exit, type(loader), loader.batch_sampler, OneCycleLR.step) == before
    die_at("after", deaths)
    show(model, state["average"].sum().item(), state["epochs"], state["batches"])


def test_restarts_change_no_bit(cluster):
    """The rank fails with accumulated gradients, at the beginning of an epoch, between two, and after the last one."""
    calm = cluster.run(explicit, [])
    job = cluster.submit(explicit, [[1, 9], [2, 1], [2, "end"], "after"], restart={"attempts": 4, "delay": "10ms"})
    phase, logs = cluster.wait(job), [cluster.logs(job, 1, "--attempt", str(attempt)) for attempt in range(5)]
    assert phase == "succeeded", "\n".join(logs)
    assert [finals([cluster.logs(job, 0)]), finals(logs)] == [finals([text]) for text in calm]
    assert [re.findall(r"^epoch (\d)", text, re.MULTILINE) for text in logs] == [
        ["0", "1"],
        ["1", "2"],
        ["2"],
        ["2", "3"],
        [],
    ]
    assert "has restored: the model, the optimizer, state['average'], state['epochs']" in logs[1]


def draw_batches(is_explicit, deaths):
    model, optimizer, _ = make()
    scheduler = CosineAnnealingLR(optimizer, 40)
    run = (nexus.torch.DiLoCo if is_explicit else nexus.torch.diloco)(
        model, optimizer, every=4, state={"rate": scheduler}
    )
    for _ in run.batches(80) if is_explicit else range(run.steps, 40):
        die_at(run.steps, deaths)
        train_batch(model, optimizer, scheduler, torch.zeros(16), 1, DATA[torch.randint(256, (8,))])
        if is_explicit:
            run.step()
    run.finish()
    show(model, run.steps)


@pytest.mark.nightly
def test_both_forms_give_the_same_bits_without_a_loader(cluster):
    calm = finals(cluster.run(draw_batches, False, []))
    assert len(calm) == 1 and finals(cluster.run(draw_batches, True, [22], restart=RESTART)) == calm


def keep_copy():
    torch.manual_seed(0)
    model = nn.Linear(8, 1, bias=False)
    own = model.weight.detach().clone()
    with nexus.torch.DiLoCo(model, every=4) as run:
        for _ in run.batches(400):
            model.weight.detach().copy_(own.lerp_(torch.full((1, 8), float(RANK)), 0.05))
            run.step()


@pytest.mark.nightly
def test_undone_exchanges_fail_the_job(cluster):
    job = cluster.submit(keep_copy)
    assert cluster.wait(job) == "failed" and "undoes each exchange" in cluster.nexus("job", "show", job)


# ---- an elastic job ----------------------------------------------------------------------------------------------


def elastic(folder):
    """Rank 0 fails in epoch 2, when it has written a checkpoint. Rank 1 comes late, and rank 0 waits for it."""
    numbered = TensorDataset(*DATA.tensors, torch.arange(len(DATA)))
    model, optimizer, loader = make(numbered, shuffle=True)
    teacher = copy.deepcopy(model).requires_grad_(False)
    scheduler = OneCycleLR(optimizer, 0.03, total_steps=5 * len(loader))
    state = {"scheduler": scheduler, "epochs": 0, "large": torch.zeros(10_000)}
    while RANK and not Path(folder, "restarted").exists():
        time.sleep(0.02)
    with nexus.torch.DiLoCo([model, teacher], optimizer, state=state, every=4) as run:
        print("starts with", state["large"][0].item(), teacher[0].bias[0].item() == 7)
        for epoch in run.epochs(5):
            state["epochs"] += 1
            for x, y, numbers in run.batches(loader):
                state["large"].fill_(1)
                teacher[0].bias.fill_(7)
                print("batch", epoch, run.progress, scheduler.last_epoch, *numbers.tolist())
                Path(folder, "joined" if RANK else "restarted" if ATTEMPT else "begun").touch()
                if train_batch(model, optimizer, scheduler, torch.zeros(16), 1, (x, y)):
                    run.step()
                if (
                    epoch == 1
                    and not RANK
                    and not any(Path(os.environ["NEXUS_TASK_FILE"]).parent.glob(".nexus-group/*.state"))
                ):
                    time.sleep(0.2)
                if epoch == 2 and not RANK and not ATTEMPT:
                    os.kill(os.getpid(), 9)
                while epoch == 3 and not Path(folder, "joined").exists():
                    time.sleep(0.02)
    show(model, state["epochs"], scheduler.last_epoch)
    print("loss", loss(model.eval(), *DATA.tensors).item())


def test_ranks_of_an_elastic_job_begin_in_the_open_epoch_with_the_named_state(cluster, tmp_path):
    job = cluster.submit(elastic, str(tmp_path), gang={"min": 1, "max": 2, "elastic": True}, restart=RESTART)
    phase = cluster.wait(job)
    logs = first, again, late = [cluster.logs(job, rank, "--attempt", attempt) for rank, attempt in ("00", "01", "10")]
    assert phase == "succeeded", "\n".join(logs)
    assert "starts with 0.0 False" in first and "starts with 1.0 True" in again
    assert (
        "restored: the model, what the model has beside its trained weights, OneCycleLR, state['epochs'], state['large']"
        in again
    )
    batches = [[[*map(int, line.split())] for line in re.findall(r"^batch (.*)$", text, re.MULTILINE)] for text in logs]
    assert batches[1][0][0] == 2 and batches[2][0][0] in (2, 3)
    counts = Counter(number for some in batches for batch in some for number in batch[3:])
    assert len(counts) == len(DATA) and min(counts.values()) >= 5
    # The other rank trains on after the step of the scheduler, even into later epochs. An epoch has 32 batches.
    for (epoch, before, *_), (_, progress, steps, *_) in [*pairwise(batches[0]), *pairwise(batches[1][2:])]:
        assert min(before, 32 * (epoch + 1)) - 8 <= steps <= progress + 8, first + again
    assert [line.split(maxsplit=2)[2] for line in finals([again, late])] == ["5 160"], again + late
    assert max(map(float, re.findall(r"^loss (.*)$", again + late, re.MULTILINE))) < 0.5, again + late


# ---- the manual ----------------------------------------------------------------------------------------------------


def read_example(number):
    return (Path(__file__).parents[2] / "docs/use/explicit.md").read_text().split("```python\n")[number].split("```")[0]


def framework(deaths):
    model, optimizer, loader = make(shuffle=True)
    run, names = nexus.torch.DiLoCo(every=5), {"torch": torch}
    model.register_forward_hook(lambda *_: die_at(run.steps, deaths))
    exec(read_example(2), names)  # noqa: S102
    names["fit"](run, model, optimizer, loader, 3)
    die_at("after", deaths)
    show(model, run.progress, loss(model.eval(), *DATA.tensors).item() < 0.5)


@pytest.mark.nightly
def test_the_framework_of_the_manual(cluster, capsys):
    framework([])
    assert capsys.readouterr().out.endswith(" 96 True\n")
    (calm,) = finals(cluster.run(framework, []))
    printed = cluster.run(framework, [23, "after"], restart=RESTART)
    assert calm.endswith(" 96 True") and finals(printed) == {calm} and "rank 1 continues at step 48" in printed[1]
    (elastic,) = finals(cluster.run(framework, [], ranks=1, gang={"min": 1, "max": 1, "elastic": True}))
    assert elastic.endswith(" 96 True")


@pytest.mark.parametrize(
    ("model", "call", "words"),
    [
        (None, lambda run: run.start(), "run.start needs a model"),
        (None, lambda run: run.batches(3), "has got its model"),
        (None, lambda run: run.step(), "call run.begin_step"),
        (None, lambda run: run.attach(None), "expected a model"),
        (None, lambda run: run.attach(nn.Tanh()) or run.lease([], 0), "call run.divide"),
        (nn.Tanh(), lambda run: run.begin_step(), "is for a framework"),
    ],
)
def test_the_calls_of_scripts_and_of_frameworks_do_not_mix(model, call, words):
    with pytest.raises(nexus.torch.Refusal, match=words):
        call(nexus.torch.DiLoCo(model))


@pytest.mark.nightly
@pytest.mark.parametrize("ranks", ["2", "1:2"])
def test_the_script_of_the_manual(cluster, tmp_path, ranks):
    (tmp_path / "train.py").write_text(read_example(1))
    printed = cluster.nexus(
        "job",
        "submit",
        str(tmp_path / "train.py"),
        "--ranks",
        ranks,
        "--outputs",
        "model.pt",
        "--wait",
        "--env",
        f"PATH={Path(sys.executable).parent}:{os.defpath}",
    )
    assert "best loss 0.00" in cluster.logs(re.findall(r"train-\d+", printed)[0], 0)


def slide(steps):
    """Each step adds 0.001 to the weight. Prints how far the last ten steps have moved it, and a whole cycle before them."""
    model = nn.Linear(1, 1, bias=False)
    optimizer, weights = torch.optim.SGD(model.parameters(), 0.001), []
    with nexus.torch.DiLoCo(model, optimizer, every=100) as run:
        for _ in run.batches(steps):
            weights.append(model.weight.item())
            model.weight.grad = torch.full((1, 1), -1.0)
            optimizer.step()
            time.sleep(0.002)
            run.step()
    print("moved", model.weight.item() - weights[-10], weights[-10] - weights[-110])


@pytest.mark.nightly
@pytest.mark.parametrize(("ranks", "gang"), [(2, {"min": 2}), (1, {"min": 1, "max": 1, "elastic": True})])
def test_the_short_last_cycle_of_an_epoch_gets_no_whole_step_of_momentum(cluster, ranks, gang):
    printed = cluster.run(slide, ranks * 1520, ranks=ranks, gang=gang)
    last, whole = map(float, re.search("moved (.*) (.*)", printed[0]).groups())
    assert whole > 0.2 and 0.1 * whole < last < 0.4 * whole, printed[0]
