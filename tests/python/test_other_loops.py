"""Loops and objects of other libraries: counted epochs, spare iterators, engines, and state without a plain form."""

import copy
import itertools
import os
import re
import signal
from collections import UserList
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch
from test_data_order import Loop
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.auto.counts import StepVariableCheck
from nexus.torch.auto.engines import RestoredEngines
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.epochs import ScriptEpochs
from nexus.torch.auto.script import ScriptState
from nexus.torch.core import start
from nexus.torch.core.data.share import Division, divide
from nexus.torch.core.model.tensors import ModelTensors
from nexus.torch.core.model.frozen import find_unfrozen
from nexus.torch.core.rank import Refusal
from nexus.torch.core.state import SavedTrainState, TrainState, NamedState, SavedVariables, pack, unpack

RANK, ATTEMPT = (int(os.environ.get(f"NEXUS_{name}", "0")) for name in ("RANK", "ATTEMPT"))
RESTART = {"attempts": 1, "delay": "100ms"}
X = torch.randn(128, 4, generator=torch.Generator().manual_seed(1))
Y = X.sum(1, keepdim=True)
BATCHES = 8  # of each of two ranks, so the script gets twice as many


def make():
    torch.manual_seed(0)
    model = nn.Linear(4, 1)
    return model, torch.optim.Adam(model.parameters(), 0.02), DataLoader(TensorDataset(X, Y), 8, shuffle=True)


def step(model, optimizer, batch):
    optimizer.zero_grad()
    nn.functional.mse_loss(model(batch[0]), batch[1]).backward()
    optimizer.step()


def store(holders):
    return SavedTrainState.from_dict(unpack(pack(holders.read().to_dict())))


# ---- state ----


class Unknown:
    pass


class OwnLists(torch.optim.SGD):
    """As the optimizer of fastai."""

    def __init__(self, rate):
        super().__init__([nn.Parameter(torch.ones(1))], 0.1)
        self.own = {"rates": UserList([{"lr": rate}]), "steps": [{"rule": Unknown(), "rate": rate}]}

    def state_dict(self):
        return {"inner": super().state_dict(), **self.own}

    def load_state_dict(self, state):
        self.own = {name: state[name] for name in self.own}


@pytest.mark.parametrize("hold", [lambda one: TrainState([one]), lambda one: TrainState(state={"one": one})])
def test_an_object_gets_back_its_lists_and_what_was_not_saved(hold):
    trained, restarted = OwnLists(0.5), OwnLists(0.1)
    rule = restarted.own["steps"][0]["rule"]
    hold(restarted).write(store(hold(trained)))
    assert type(restarted.own["rates"]) is UserList
    assert restarted.own == {"rates": [{"lr": 0.5}], "steps": [{"rule": rule, "rate": 0.5}]}


class BareEMA:
    """As that of Ultralytics, which has no state_dict."""

    def __init__(self, model, decay):
        self.model, self.ema, self.shadow = model, copy.deepcopy(model), {}
        self.decay, self.updates, self.ramp = decay, 0, lambda updates: 1 - 1 / updates


def test_moving_averages_without_state_dict_are_restored(caplog):
    def hold(model):
        holders = DiscoveredState()
        holders.untrained.models = [model]
        return holders

    model = make()[0]
    averages = [BareEMA(model, decay) for decay in (0.9, 0.5)]
    for average in averages:
        average.updates, average.shadow["bias"] = 7, torch.tensor([average.decay])
        nn.init.constant_(average.ema.weight, average.decay)
    held = store(hold(model))
    assert [sorted(state) for _, state in held.averages] == [["decay", "ema", "shadow", "updates"]] * 2
    del averages, average
    hold(model).write(held)
    assert "the moving average BareEMA is not restored" in caplog.text
    averages = [BareEMA(model, decay) for decay in (0.5, 0.9)]
    hold(model).write(held)
    for average, decay in zip(averages, (0.5, 0.9)):
        assert (average.decay, average.updates, average.model) == (decay, 7, model)
        assert [average.ema.weight[0, 0].item(), average.shadow["bias"].item()] == pytest.approx([decay] * 2)


def test_the_average_of_a_progress_bar_is_no_state():
    of_bar, of_script = (type("EMA", (), {"__module__": module})() for module in ("tqdm.std", "train"))
    found = DiscoveredState().averages
    assert of_script in found and of_bar not in found


def test_a_frozen_parameter_with_a_gradient_has_thawed_if_an_optimizer_has_it():
    model = nn.Linear(4, 1).requires_grad_(False)
    tensors, optimizers = ModelTensors.find([model], 2, True), [torch.optim.SGD([model.weight], 0.1)]
    assert not find_unfrozen(tensors, optimizers)
    model.requires_grad_(True)(X).sum().backward()
    model.requires_grad_(False)
    assert find_unfrozen(tensors, optimizers) == ["weight"]


# ---- refusals ----


def test_a_lazy_module_is_refused_until_it_has_seen_a_batch():
    model = nn.Sequential(nn.Linear(4, 4), nn.LazyLinear(1))
    with pytest.raises(nexus.Invalid, match="1.weight has no shape yet.*call the model once"):
        start.check_models([model])
    with pytest.raises(Refusal, match="1.weight has no shape yet"):
        nexus.torch.DistributedDataParallel(model)
    model(X)
    start.require_initialized([model])


def test_the_advice_for_an_optimizer_fits_the_mistake():
    model, _, loader = make()
    with pytest.raises(Refusal, match="type Unknown, which has no method step.*pass None instead"):
        nexus.torch.diloco(model, Unknown(), loader)
    with pytest.raises(Refusal, match="type DataLoader; pass the model, then the optimizer"):
        nexus.torch.diloco(model, loader)


# ---- loops ----


@pytest.mark.parametrize(
    ("values", "stops"),
    [
        ([100, 5], True),  # a for loop over the steps
        ([101, 102], False),  # a while loop
        ([101, 0, 1], False),  # a second training begins
        ([101, 102, 103, 5], False),
    ],
)
def test_a_count_that_falls_after_a_restart(values, stops):
    saved = SavedVariables({"main:step": 100, "main:size": 50}, first={"main:step": 0})
    for step in [0]:  # noqa: B007 - the check is about the variables of running loops
        counts = StepVariableCheck({"main:step": 4, "main:size": 1}, saved, 100, 3)
    with pytest.raises(Refusal, match="begin its range at run.steps") if stops else nullcontext():
        for step in values:
            counts.check({"main:step": step, "main:size": 2}.copy)


def follow(folder, monkeypatch, loader, model, saved=None, target=None):
    monkeypatch.setattr("nexus.torch.auto.script.task_path", lambda *_: folder)
    holders, owner = DiscoveredState(), Loop(target is not None)
    holders.untrained.models = [model]
    script = ScriptState(SimpleNamespace(rank=0, world_size=2), holders)
    if saved:
        script.set_target(saved)
    share = divide(loader, 0, 2, Division(7))
    return ScriptEpochs(loader, share, owner, target, script), script


@pytest.mark.parametrize("always", [False, True])
def test_a_restarted_script_may_leave_out_spare_iterators(tmp_path, monkeypatch, always):
    def train(saved=None, target=None):
        model, _, loader = make()
        passes, script = follow(tmp_path, monkeypatch, loader, model, saved, target)
        for epoch in range(4):
            taken = 0
            for batch in itertools.islice(loader, BATCHES):
                taken += 1
                passes.count_step()
                if not passes.listener.is_catching_up:
                    yield epoch, batch[1].tolist(), script.describe(), replace(passes.position)
            if taken == BATCHES or always:
                iter(loader)

    calm = list(train())
    *_, saved, target = calm[2 * BATCHES + 2]
    assert [one[:2] for one in train(copy.deepcopy(saved), target)] == [one[:2] for one in calm[2 * BATCHES + 3 :]]


class Engine:
    """Counts as that of Ignite does."""

    def __init__(self):
        self.iteration = self.epoch = self.length = 0

    def state_dict(self):
        return {"iteration": self.iteration, "epoch_length": self.length}

    def load_state_dict(self, state):
        self.iteration, self.length = state["iteration"], state["epoch_length"]
        self.epoch = self.iteration // self.length

    def run(self, loader, epochs):
        """Yields each batch, and None after each epoch."""
        self.length, batches = len(loader), itertools.chain.from_iterable(itertools.repeat(loader))
        while self.epoch < epochs:
            self.epoch += 1
            for _ in range(self.iteration % self.length, self.length):
                batch = next(batches)
                self.iteration += 1
                yield batch
            yield None


def test_only_an_engine_that_has_counted_the_training_gets_its_state_early():
    trainer, tester = Engine(), Engine()
    saved = {name: ("object", {"iteration": count, "epoch_length": 8}) for name, count in (("a", 19), ("b", 3))}
    engines = RestoredEngines(NamedState({"a": trainer, "b": tester}), {**saved, "c": 19}, 19)
    assert (engines.names, trainer.epoch, tester.iteration) == (["a"], 2, 0)
    engines.require_position()
    trainer.iteration = 0
    with pytest.raises(Refusal, match="has begun anew"):
        engines.require_position()


# ---- real ranks ----


def die_if(condition):
    if condition and (RANK, ATTEMPT) == (1, 0):
        os.kill(os.getpid(), signal.SIGKILL)


def find_results(printed):
    return [re.findall("^result (.*)", text, re.MULTILINE) for text in printed]


def run_engine(death):
    (model, optimizer, loader), engine = make(), Engine()
    average = BareEMA(model, 0.5)
    nexus.torch.diloco(model, optimizer, loader, every=3, state={"engine": engine})
    for batch in engine.run(loader, 4):
        if batch is None:
            with torch.inference_mode():
                print("result", engine.epoch, engine.iteration, average.updates, model(X).sum().item())
            continue
        step(model, optimizer, batch)
        average.updates += 1
        die_if(engine.iteration == death)


@pytest.mark.nightly
def test_an_engine_tests_the_common_model_and_continues_in_its_epoch(cluster):
    calm = find_results(cluster.run(run_engine, 0))
    assert calm[0] == calm[1] and [line.split()[0] for line in calm[0]] == list("1234")
    for death in (4 * BATCHES + 1, 4 * BATCHES + 9):
        printed = cluster.run(run_engine, death, restart=RESTART)
        killed = find_results(printed)
        assert killed[0] == calm[0] and killed[1][-2:] == calm[0][-2:] and "not restored" not in printed[1]


def hide_steps():
    """As Keras does. The exchange after 7 batches leaves only the last one."""
    model, optimizer, loader = make()
    nexus.torch.diloco(model, None, loader, every=BATCHES - 1)
    for _ in range(2):
        batches = iter(loader)
        for _ in range(len(loader)):
            step(model, optimizer, next(batches))
        batches = iter(loader)
        print("result", model(X).sum().item())


@pytest.mark.nightly
def test_the_last_batch_of_a_loop_without_visible_steps_is_merged(cluster):
    one, other = find_results(cluster.run(hide_steps))
    assert one == other and len(one) == 2


def count_steps(how):
    model, optimizer, loader = make()
    batches = (batch for _ in itertools.count() for batch in loader)
    if how.startswith("ddp"):
        model = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        run = nexus.torch.diloco(model, optimizer, loader, every=4)

    def train(number):
        batch = next(batches)
        step(model, optimizer, batch)
        die_if(number == 3 * BATCHES + 6)

    number = 0
    if how.endswith("while"):
        while number < 6 * BATCHES:
            train(number)
            number += 1
    else:
        for number in range(run.steps if how == "run.steps" else 0, 6 * BATCHES):
            train(number)
    if not how.startswith("ddp"):
        run.merge()
    print("result", int(next(iter(optimizer.state.values()))["step"]))
    globals()["kept"] = batches  # until the interpreter ends


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["for", "run.steps", "while", "ddp", "ddp while"])
def test_a_loop_over_steps_continues_and_ends_quietly(cluster, how):
    printed = cluster.run(count_steps, how, restart=RESTART)
    own_steps = 6 * BATCHES if how.startswith("ddp") else 3 * BATCHES
    assert find_results(printed) == [[str(own_steps)]] * 2 and "continues at step" in printed[1]
    assert not re.search("begun anew|Traceback|Exception ignored", "".join(printed))


def thaw_for_backward(death):
    model, _, loader = make()
    networks = [model.requires_grad_(False), nn.Linear(4, 1).requires_grad_(False)]
    optimizers = [torch.optim.Adam(one.parameters(), 0.05) for one in networks]
    nexus.torch.diloco(networks, optimizers, loader, every=4)
    for epoch in range(12):
        for x, y in loader:
            for network, optimizer in zip(networks, optimizers):
                optimizer.zero_grad()
                nn.functional.mse_loss(network.requires_grad_(True)(x), y).backward()
                network.requires_grad_(False)
                optimizer.step()
            die_if(epoch == death)
    print("result", *(nn.functional.mse_loss(one(X), Y).item() for one in networks))


@pytest.mark.nightly
@pytest.mark.parametrize("gang", [{"min": 2}, {"min": 2, "max": 2, "elastic": True}], ids=["fixed", "elastic"])
def test_networks_that_thaw_only_for_backward_are_exchanged(cluster, gang):
    one, other = find_results(cluster.run(thaw_for_backward, 5, gang=gang, restart=RESTART))
    assert one == other and max(map(float, one[0].split())) < 0.1
