"""What the training has changed comes back, whatever holds it, and epochs that run again leave no trace."""

import argparse
import builtins
import copy
import itertools
import logging
import random
import re
import sys
import time
import weakref
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import numpy
import pytest
import torch
from torch import nn

from nexus.torch import Refusal
from nexus.torch.auto import best_files, objects
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.replay import ReplayGuard, split_by_size
from nexus.torch.auto.rewind import Rewind
from nexus.torch.auto.scopes import format_names
from nexus.torch.auto.variables import ScriptVariables, keep_changed
from nexus.torch.core.state import SavedObjects, SavedVariables, loading, write_state
from nexus.torch.elastic.epoch_record import EpochRecord


@pytest.fixture
def restart(tmp_path, monkeypatch):
    """Runs a script twice. Where the first run calls ``there``, the second one gets its variables through a file."""

    def run(script, rank=0):
        def start(attempt):
            torch.manual_seed(0)
            model = nn.Sequential(nn.Linear(200, 100), nn.BatchNorm1d(100))
            state = DiscoveredState([torch.optim.Adam(model.parameters())])
            state.untrained.models = [model]

            def there():
                if attempt:
                    state.variables.write(SavedVariables.from_dict(loading.read(tmp_path / "state")))
                    state.variables.log_restored()
                else:
                    write_state(tmp_path / "state", state.variables.describe().to_dict(), flush=False)

            return script(model, not attempt, state.variables.record_initial, there)

        first = start(0)
        monkeypatch.setenv("NEXUS_RANK", str(rank))
        return first, start(1)

    run.list_saved = lambda: format_names(SavedVariables.from_dict(loading.read(tmp_path / "state")).objects.values)
    return run


class Stopper:
    best, bad = float("inf"), 0

    def __init__(self, patience=3):
        self.patience = patience

    def __call__(self, value):
        self.best, self.bad = (value, 0) if value < self.best else (self.best, self.bad + 1)
        return self.bad >= self.patience


@dataclass
class Result:
    epoch: int
    scores: list


class Pair(NamedTuple):
    name: str
    value: float


def total(tensors):
    return sum(tensor.double().sum().item() for tensor in tensors)


def test_each_kind_of_value_comes_back(restart, caplog):
    def script(model, trains, begin, there):
        losses, window, seen, counts, curves = [], deque(maxlen=2), set(), Counter(), defaultdict(list)
        by_epoch, stopper, path, result, array = {}, Stopper(), "", None, numpy.zeros(3)
        average = {name: tensor.clone() for name, tensor in model.state_dict().items()}
        aliases, center, best, twin = list(average.values()), torch.ones(4), None, None
        norm = nn.BatchNorm1d(2, affine=False)
        dice = torch.Generator().manual_seed(1), numpy.random.default_rng(1), random.Random(1)
        legacy = numpy.random.RandomState(1)

        def draw():
            return torch.rand(1, generator=dice[0]).item(), dice[1].random(), dice[2].random(), legacy.rand()

        begin()
        for epoch in range(3 * trains):
            losses.append(sum(draw()))
            window.append(Pair("loss", losses[-1]))
            seen.add((epoch, "x"))
            counts["a"] += 1
            curves["loss"].append(numpy.float32(epoch))
            by_epoch[epoch], path, result = Result(epoch, [1.0]), f"best-{epoch}.pt", Result(epoch, losses)
            stopper(epoch)
            array[epoch] += 1
            model[0].weight.data += 1
            average["0.weight"].data.lerp_(model[0].weight.data, 0.5)
            center, best, twin = center / 2, copy.deepcopy(model.state_dict()), copy.deepcopy(model)
            first_made_here = copy.deepcopy(best)
            norm(torch.ones(2, 2))
        there()
        assert result.scores is losses and window.maxlen == 2
        curves["new"].append(1)
        tensors = aliases, [center], best.values(), twin.parameters(), first_made_here.values(), norm.buffers()
        plain = losses, window, seen, counts, curves, by_epoch, vars(stopper), path, result, array.tolist()
        return plain, list(map(total, tensors)), draw()

    first, second = restart(script)
    assert first == second and len(first[0][0]) == 3
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


def test_a_setting_beside_the_state_is_that_of_the_new_script(restart):
    def script(_, trains, begin, there):
        stopper, config = Stopper(3 if trains else 9), {"limit": 10 if trains else 20, "step": 0, "log": []}
        options = argparse.Namespace(name="old" if trains else "new", inner=argparse.Namespace(stage=0))
        begin()
        if trains:
            stopper(1.0)
            config["step"] = options.inner.stage = 5
            config["log"].append("a")
        there()
        return stopper.patience, stopper.best, config, options.name, options.inner.stage

    assert restart(script)[1] == (9, 1.0, {"limit": 20, "step": 5, "log": ["a"]}, "new", 5)


def test_a_batch_is_not_saved_and_no_data_is_overwritten(restart, caplog):
    def script(model, trains, begin, there):
        data, rows = torch.randn(400, 200), [{"label": 0}, {"label": 1}]
        images, row, label = data[:100], rows[0], data[0, :1]
        weights, context = model.state_dict(), {"model": model}
        begin()
        for images in data.split(100) if trains else ():
            doubled, output = 2 * images, model(images)
            row, label = rows[1], images[0, :1]
            assert doubled.shape and output.shape and weights and context
        there()
        return total([data]), rows, row, label.item()

    first, second = restart(script)
    assert first == second and restart.list_saved() == ["label", "row"] and "would lose" not in caplog.text


def test_what_cannot_be_kept_is_named_when_it_is_saved(restart, caplog, monkeypatch, tmp_path):
    monkeypatch.setattr(objects, "BYTES_MAX", 1000)

    def script(_, trains, begin, there):
        bank, counter, sources, file, small = torch.zeros(1000), itertools.count(), [], None, []
        begin()
        with (tmp_path / "log").open("w") as file:  # noqa: F811 - it is declared before the training
            if trains:
                bank += next(counter)
                sources.append(iter(()))
                small.append(file.name)
            there()
            assert "would lose what the training has changed in: bank, counter, sources. " in caplog.text
        return small

    first, second = restart(script)
    assert first == second != []


def test_an_object_of_an_unknown_class_is_left_alone(restart, tmp_path):
    """A file stands for ``torch.cuda.Stream``: its class is written in C, and allows weak references."""
    touched = []

    class Lazy:
        __slots__ = ()

        def __getattribute__(self, name):
            touched.append(name)
            raise AttributeError(name)

    def script(_, trains, begin, there):
        lazy, dead, steps = Lazy(), weakref.proxy(Stopper()), 0
        holders = [Lazy(), {"proxy": weakref.proxy(Stopper())}, {"lazy": Lazy()}]
        file = (tmp_path / "log").open("w")
        references = sys.getrefcount(file), weakref.getweakrefcount(file)
        begin()
        assert (sys.getrefcount(file), weakref.getweakrefcount(file)) == references
        if trains:
            steps += 1
            holders.append(Lazy())
        there()
        assert weakref.getweakrefcount(file) == 0 and lazy is not dead
        file.close()
        return steps

    assert restart(script) == (1, 1) and not touched


@pytest.mark.parametrize("name", [name for name in ("frozenset", "frozendict") if hasattr(builtins, name)])
def test_a_replaced_frozen_container_is_named(restart, caplog, name):
    def script(_, trains, begin, there):
        seen = constant = getattr(builtins, name)({"a": 1})
        begin()
        if trains:
            seen = getattr(builtins, name)({"b": 2})
        there()
        return seen, constant

    restart(script)
    assert "would lose what the training has changed in: seen. " in caplog.text


def test_another_rank_keeps_its_share_of_the_data_and_draws_other_numbers(restart):
    def script(_, is_first, begin, there):
        share, dice, losses = [0, 2, 4] if is_first else [1, 3, 5], random.Random(is_first), []
        begin()
        if is_first:
            share.reverse()
            losses.append(dice.random())
        there()
        return share, dice.random(), losses

    first, second = restart(script, rank=1)
    assert second[0] == [1, 3, 5] and second[2] == first[2]
    assert second[1] not in (first[1], random.Random(False).random())


def test_a_path_of_another_machine_stays(restart, tmp_path):
    def script(_, trains, begin, there):
        path = ""
        begin()
        path = "/of/another/worker/3.log" if trains else str(tmp_path / "3.log")
        there()
        return path

    assert restart(script)[1] == str(tmp_path / "3.log")


def test_a_reading_of_a_clock_stays_also_within_a_value(restart):
    def script(_, trains, begin, there):
        begin()
        began = time.monotonic()
        timer = {"began": began, "laps": [2.5] * trains}
        there()
        return timer["began"] == began, timer["laps"]

    assert restart(script)[1] == (True, [2.5])


def test_a_tensor_returns_to_its_device():
    """The device "meta" has no values, but it is another one."""
    variables, memory = ScriptVariables([nn.Linear(1, 1, device="meta")]), None
    variables.record_initial()
    memory = [torch.ones(2)]
    saved, memory = variables.describe(), None
    (key,) = (key for key in saved.objects.values if key.endswith(":memory"))
    saved.objects.values[key][1][0] = "tensor", torch.ones(2), "meta", False
    variables.write(saved)
    assert memory[0].device.type == "meta"


def test_objects_in_a_list_stay_those_that_the_script_knows(restart):
    def script(model, trains, begin, there):
        stopper = Stopper()
        stopper.owner, stopper.weights = Stopper(), None
        callbacks, owner = [stopper], stopper.owner
        begin()
        if trains:
            stopper(2.0)
            stopper.weights = [parameter.detach().numpy().copy() for parameter in model.parameters()]
        there()
        return callbacks[0] is stopper, stopper.owner is owner, stopper.best, len(stopper.weights)

    assert restart(script) == ((True, True, 2.0, 4),) * 2


def test_a_saved_state_makes_no_object_of_a_library(caplog):
    variables, value = ScriptVariables([]), None
    variables.record_initial()
    value = Result(1, [])
    saved, value = variables.describe(), None
    (key,) = (key for key in saved.objects.values if key.endswith(":value"))
    tag, attributes, _, *rest = saved.objects.values[key]
    saved.objects.values[key] = tag, attributes, ("subprocess", "Popen"), *rest
    variables.write(saved)
    variables.log_restored()
    assert value is None and "has not restored: value. " in caplog.text


# ---- epochs that run again -----------------------------------------------------------------------------------

LOSSES = [9.0, 8.0, 7.0, 7.5, 6.0, 5.0, 4.0, 4.5, 4.6, 4.7, 4.8]


def by_class(run):
    stopper = Stopper()
    for epoch in range(20):
        if stopper(run(epoch)):
            break
    return epoch


def by_best_epoch(run):
    best, best_epoch = None, None
    for epoch in range(20):
        loss = run(epoch)
        if best is None or loss < best:
            best, best_epoch = loss, epoch
        if epoch - best_epoch >= 3:
            break
    return epoch


def by_countdown(run):
    state = {"best": float("inf"), "left": 3}
    for epoch in range(20):
        loss = run(epoch)
        state.update(best=min(loss, state["best"]), left=3 if loss < state["best"] else state["left"] - 1)
        if not state["left"]:
            break
    return epoch


def by_list(run):
    history = []
    for epoch in range(20):
        loss = run(epoch)
        history.append(loss)
        if epoch >= 3 and min(history[-3:]) >= min(history[:-3]):
            break
    return epoch


def by_dict_of_lists(run):
    history = defaultdict(list)
    for epoch in range(20):
        loss = run(epoch)
        history["test"].append(loss)
        if epoch - numpy.argmin(history["test"]) >= 3:
            break
    return epoch


def by_window(run):
    window = deque(maxlen=4)
    for epoch in range(20):
        loss = run(epoch)
        window.append(loss)
        if len(window) == 4 and min(window) == window[0]:
            break
    return epoch


def by_new_dict(run):
    best = {"loss": float("inf")}
    for epoch in range(20):
        loss = run(epoch)
        if loss < best["loss"]:
            best = {"loss": loss, "epoch": epoch}
        elif epoch - best["epoch"] >= 3:
            break
    return epoch


SCRIPTS = by_class, by_best_epoch, by_countdown, by_list, by_dict_of_lists, by_new_dict


# A window has lost the earlier losses. Saved one epoch before its end, it ends the script, and the last guard holds.
@pytest.mark.parametrize("script, target", [*itertools.product(SCRIPTS, (4, 7, 9)), (by_window, 4), (by_window, 7)])
def test_epochs_that_run_again_use_up_no_patience(script, target):
    def train(saved):
        variables = ScriptVariables([])
        rewind = Rewind(variables)

        def run(epoch):
            if not epoch:
                variables.record_initial()
            if saved and epoch < target:
                rewind.begin_epoch()
                rewind.end_epoch(saved[0], target, keeps_best=True)
                return LOSSES[target]
            if epoch == target and saved:
                variables.write(saved[0])
            elif epoch == target:
                states.append(copy.deepcopy(variables.describe()))
            return LOSSES[epoch]

        return script(run)

    states = []
    assert train(()) == train(tuple(states)) == 9


@pytest.mark.parametrize(
    ("epochs", "has_other_file", "fails"), [(20, False, True), (2, False, False), (20, True, False)]
)
def test_a_script_that_ends_on_its_way_fails_unless_it_may_have_fewer_epochs(epochs, has_other_file, fails):
    def begin(_epochs):
        variables = ScriptVariables([])
        variables.record_initial()
        return variables, keep_changed(variables.describe())

    saved = begin(10)[1]
    rewind = Rewind(begin(epochs)[0])
    for _ in range(2):
        rewind.end_epoch(replace(saved, program=(1, [])) if has_other_file else saved, 5, keeps_best=True)
    if fails:
        with pytest.raises(Refusal, match=r"ended after 2 of the epochs.*run\.epochs"):
            rewind.refuse_early_end()
        rewind.end()
    rewind.refuse_early_end()


# ---- elastic jobs --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_stale", [False, True])
def test_a_late_rank_gets_the_best_loss_only_with_the_best_weights(tmp_path, caplog, is_stale):
    model = nn.Linear(200, 100)
    replay = ReplayGuard(ScriptVariables([model]), [model], tmp_path / "marker")
    best_loss, best, losses, average = float("inf"), None, [], copy.deepcopy(model)
    replay.variables.record_initial()
    best_loss, best, losses = 2.0, copy.deepcopy(model.state_dict()), [2.0]
    average.weight.data.fill_(1)
    replay.read_changed()
    average.weight.data.fill_(2)
    checkpoint = copy.deepcopy(replay.read_large())
    if is_stale:
        best_loss, best = 1.0, {name: tensor + 1 for name, tensor in best.items()}
    recorded = split_by_size(keep_changed(replay.variables.describe(objects=replay.variables.objects.read(0))))[0]
    record = EpochRecord.decode(EpochRecord(variables=recorded).encode()).add_large_variables(checkpoint)
    best_loss, best, losses = 5.0, None, []
    replay.restore_caught_up(record.variables, [])
    assert losses == [2.0] and average.weight.mean() == 2
    assert (best_loss, best is None) == ((float("inf"), True) if is_stale else (2.0, False))
    assert ("no checkpoint has the present value of best," in caplog.text) == is_stale


@pytest.mark.parametrize("epoch, warns", [(5, False), (6, False), (2, True)])
def test_a_best_model_of_another_rank_or_epoch_comes_with_its_loss(caplog, tmp_path, epoch, warns):
    model = nn.Linear(200, 100)
    best_loss, best = float("inf"), None
    replay = ReplayGuard(ScriptVariables([model]), [model], tmp_path / "marker")
    replay.variables.record_initial()
    best_loss, best = 3.0, {name: torch.full_like(value, 3) for name, value in model.state_dict().items()}
    replay.read_changed(epoch)
    checkpoint = replay.read_large()
    best_loss, best = 2.0, {name: torch.full_like(value, 2) for name, value in model.state_dict().items()}
    record = EpochRecord(5, variables=replay.read_changed(5)).add_large_variables(checkpoint)
    best_loss, best = 9.0, None
    replay.restore_caught_up(record.variables, [])
    assert best_loss == best["bias"][0] == 3 and ("the script forgets it" in caplog.text) == warns


def test_a_checkpoint_has_an_average_of_epochs_as_it_was_when_the_epoch_began(tmp_path):
    model = nn.Linear(200, 100)
    average = torch.optim.swa_utils.AveragedModel(model)
    replay = ReplayGuard(ScriptVariables([model]), [model], tmp_path / "marker")
    replay.variables.record_initial()
    for epoch in range(4):
        replay.read_changed(epoch)
        model.weight.data += 1
        replay.end_epoch()
        average.update_parameters(model)
    (state,) = replay.read_large().modules.values()
    assert (state["n_averaged"], average.n_averaged) == (3, 4)


# ---- files


def save_in_epochs(folder, monkeypatch, epochs_by_path):
    """Returns what is kept after 8 epochs, of a model with 100 parameters."""
    folder.mkdir()
    monkeypatch.chdir(folder)
    files, saved = best_files.BestFiles(lambda: 100), SavedObjects()
    files.begin()
    for epoch in range(8):
        for path in (Path(path) for path, epochs in epochs_by_path.items() if epoch in epochs):
            path.parent.mkdir(exist_ok=True)
            path.write_text(str(epoch) * (epoch + (400 if path.suffix == ".pt" else 1)))
        files.begin_epoch()
    files.add_to(saved)
    return saved


def test_only_the_files_of_a_best_model_come_back(tmp_path, monkeypatch, caplog):
    best = (0, 1, 2, 5)
    epochs = {"best.pt": range(6), "top/model.pt": best, "config.json": best, "log.txt": (0, 2, 5)}
    others = {"last.pt": range(8), "third.pt": range(0, 8, 3), "epoch-4.pt": (4,)}
    saved = save_in_epochs(tmp_path / "first", monkeypatch, {**epochs, **others})
    (folder := tmp_path / "second").mkdir()
    monkeypatch.chdir(folder)
    Path("best.pt").write_text("from a replayed epoch")
    at_exit = []
    monkeypatch.setattr(best_files.ending, "call_at_any_exit", at_exit.append)
    best_files.BestFiles(lambda: 100).write(saved)
    found = {str(path): path.read_text()[0] for path in Path().rglob("*.*")}
    assert found == dict.fromkeys(("best.pt", "top/model.pt", "config.json"), "5")

    Path("last.pt").touch()
    monkeypatch.setattr(sys, "last_value", FileNotFoundError(2, "missing", "epoch-4.pt"), raising=False)
    at_exit[0]()
    assert sorted(re.findall(r"this rank lacks (\S+),", caplog.text)) == ["epoch-4.pt", "third.pt"]


def test_a_script_with_a_new_folder_is_told_where_its_best_model_is(tmp_path, monkeypatch, caplog):
    saved, at_exit = save_in_epochs(tmp_path / "first", monkeypatch, {"run-1/best.pt": (0, 1)}), []
    monkeypatch.setattr(best_files.ending, "call_at_any_exit", at_exit.append)
    best_files.BestFiles(lambda: 100).write(saved)
    monkeypatch.setattr(sys, "last_value", FileNotFoundError(2, "missing", "run-2/best.pt"), raising=False)
    at_exit[0]()
    assert "the best model is in run-1/best.pt" in caplog.text


def test_a_file_beyond_the_limit_is_named_when_it_is_saved(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(best_files, "BYTES_MAX", 300)
    assert not save_in_epochs(tmp_path / "first", monkeypatch, {"best.pt": (0, 1)}).values
    assert "a resumed job would lack best.pt" in caplog.text


@pytest.mark.parametrize(
    ("former", "present", "follows"),
    [
        ("0108-2359", "0109-0001", True),
        ("exp", "exp2", True),
        ("tmpabcdefgh", "tmpx_yzuvwq", True),
        ("ckpt", "logs", False),
    ],
)
def test_a_best_model_follows_into_the_folder_of_this_start(tmp_path, monkeypatch, former, present, follows):
    saved = save_in_epochs(tmp_path / "first", monkeypatch, {f"{former}/best.pt": (0, 1)})
    monkeypatch.setattr(best_files.ending, "call_at_any_exit", lambda _: None)
    (tmp_path / "second").mkdir()
    monkeypatch.chdir(tmp_path / "second")
    monkeypatch.setenv("NEXUS_TASK_FILE", str(tmp_path / "first"))
    Path(present).mkdir()
    best_files.BestFiles(lambda: 100).write(saved)
    assert list(Path().rglob("*.pt")) == [Path(present if follows else former, "best.pt")]


def test_a_call_that_runs_during_the_restore_still_fills_its_dict(restart):
    def script(model, trains, begin, there):
        begin()
        log = {"epoch": 3 * trains}
        log.update(there() or {"loss": 0.5})
        return log

    assert restart(script) == ({"epoch": 3, "loss": 0.5},) * 2
