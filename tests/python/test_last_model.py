"""The model that the masters keep is the newest one, however a training ends."""

import array
import functools
import json
import os
import random
import re
import signal
import time
from pathlib import Path

import pytest
import torch
from conftest import until
from torch import nn
from torch.nn.utils import prune
from torch.utils.data import DataLoader

import nexus.torch
from nexus.torch.core.exchange import Fragments, final_weights, fragments, momentum, outliers
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.model.last_step import LastStepWeights
from nexus.torch.core.rank import log, own_folder
from nexus.torch.elastic import rates

nightly = pytest.mark.nightly
GANGS = {
    "one": {"min": 1},
    "fixed": {"min": 2},
    "elastic": {"min": 2, "max": 2, "elastic": True},
    "lone elastic": {"min": 1, "max": 1, "elastic": True},
    "ddp": {"min": 2},
}


def test_weights_of_a_step_are_told_from_others():
    small, large = torch.zeros(2), torch.zeros(9)
    step = LastStepWeights({"small": small, "large": large})
    assert not step.is_in_model
    step.record()
    assert step.is_in_model
    large.data += 1  # a test swaps in averaged weights, and back
    assert not step.is_in_model
    large.data -= 1
    assert step.is_in_model
    small += 1  # an optimizer has begun its step
    assert not step.is_in_model


def test_only_weights_that_have_become_infinite_are_refused():
    tensors = {"mask": torch.tensor([-torch.inf, 0]), "weight": torch.ones(2, dtype=torch.bfloat16)}
    finite = outliers.FiniteCheck(tensors, 0)
    finite.require(tensors)
    tensors["weight"][1] = torch.nan
    with pytest.raises(nexus.Invalid, match="rank 0: weight contains NaN"):
        finite.require(tensors)


def test_weights_that_a_script_sets_at_its_end_are_read(tmp_path, monkeypatch):
    monkeypatch.setattr(momentum, "own_folder", lambda: tmp_path)
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 2)
    weights, mean = torch.arange(4.0), torch.zeros(1)
    lot = Fragments({"weights": weights}, {"mean": mean})
    assert final_weights.read_changed([lot]) is None
    mean += 7
    (found,) = final_weights.read_changed([lot])
    assert (found.parameters.tolist(), found.buffers.tolist()) == ([0, 1, 2, 3], [7])
    weights[3] = torch.nan
    assert final_weights.read_changed([lot]) is None


# ---- with a cluster ------------------------------------------------------------------------------------------


def take(cluster, job, path, *options):
    """Returns the values of a model with one tensor."""
    cluster.nexus("job", "model", job, str(path), *options)
    data = path.read_bytes()
    return torch.tensor(array.array("f", data[8 + int.from_bytes(data[:8], "little") :]))


class Counter(nn.Module):
    """With SGD at the rate 1, each step adds 1 to the weight."""

    def __init__(self):
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(1))

    def forward(self, factor=1):
        return -factor * self.weight.sum()


def count(kind, ending):
    model = net = Counter()
    optimizer, loader = torch.optim.SGD(net.parameters(), 1), DataLoader(range(74))
    if kind == "ddp":
        model = nexus.torch.DistributedDataParallel(net, optimizer, loader)
    else:
        nexus.torch.diloco(model, optimizer, loader, every=10, outer_lr=1, outer_momentum=0)
    if ending == "ignores the signal":
        signal.signal(signal.SIGTERM, lambda *_: None)
    for epoch in range(2):
        for number, _ in enumerate(loader, 1):
            optimizer.zero_grad()
            model(torch.nan if ending == "diverges" and epoch else 1).backward()
            optimizer.step()
            if ending == "tests in a batch" and epoch and number == len(loader):
                print("weight", net.weight.item())
                time.sleep(600)
            if ending == "checkpoints and fails" and epoch and number == len(loader) - 1:
                time.sleep(1)  # no exchange is on its way in the last batch
            if ending == "checkpoints and fails" and epoch and number == len(loader):
                (own_folder() / "model-wanted").touch()
    if ending == "loads":
        net.load_state_dict({"weight": torch.tensor([5.0])})
    print("weight", net.weight.item())
    if ending.endswith("fails"):
        raise NameError("a typo in the test")
    while ending in ("tests", "ignores the signal"):
        time.sleep(0.1)


def list_cases(quick, *others):
    return [quick, *(pytest.param(kind, marks=nightly) for kind in others)]


def read_weight(cluster, job):
    return float(re.findall("^weight (.*)", cluster.logs(job, 0), re.MULTILINE)[-1])


@pytest.mark.parametrize("kind", list_cases("one", "elastic", "ddp"))
def test_a_stop_during_a_test_leaves_the_tested_model(cluster, tmp_path, kind):
    job = cluster.submit(count, kind, "tests", gang=GANGS[kind])
    cluster.wait_for(job, 0, "weight")
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) > 70


@nightly
@pytest.mark.parametrize("ending", ["tests in a batch", "ignores the signal"])
@pytest.mark.parametrize("kind", ["one", "ddp"])
def test_a_script_that_does_not_return_to_its_loop_leaves_its_model(cluster, tmp_path, kind, ending):
    job = cluster.submit(count, kind, ending, gang=GANGS[kind])
    cluster.wait_for(job, 0, "weight")
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) > 70


@nightly
@pytest.mark.parametrize("kind", ["fixed", "elastic", "lone elastic", "ddp"])
def test_an_error_after_the_loop_leaves_the_trained_model(cluster, tmp_path, kind):
    job = cluster.submit(count, kind, "fails", gang=GANGS[kind])
    assert cluster.wait(job) == "failed"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) > 70


def fail_in_a_save():
    class Unreadable(nn.Module):
        def state_dict(self):
            if model.weight.item() >= 30:
                print("weight", model.weight.item())
                raise NameError("a typo in the state")
            return {}

    model = Counter()
    optimizer = torch.optim.SGD(model.parameters(), 1)
    with nexus.torch.DiLoCo(model, optimizer, state={"unreadable": Unreadable()}, every=10) as run:
        for _ in run.batches(1_000_000):
            optimizer.zero_grad()
            model().backward()
            optimizer.step()
            run.step()


@nightly
def test_an_error_in_a_save_leaves_the_trained_model(cluster, tmp_path):
    job = cluster.submit(fail_in_a_save, ranks=1)
    assert cluster.wait(job) == "failed"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) >= 30


def test_a_checkpoint_in_the_last_batch_does_not_hide_the_last_exchange(cluster, tmp_path):
    job = cluster.submit(count, "lone elastic", "checkpoints and fails", gang=GANGS["lone elastic"])
    assert cluster.wait(job) == "failed"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) == 148


@nightly
@pytest.mark.parametrize("kind", ["one", "fixed", "lone elastic", "ddp"])
def test_a_preempted_job_leaves_its_model(cluster, tmp_path, kind):
    job = cluster.submit(count, kind, "tests", gang=GANGS[kind], preemptible=True)
    cluster.wait_for(job, 0, "weight")
    spec = {
        "name": "urgent",
        "command": ["sh", "-c", "echo here; sleep 600"],
        "priority": 10,
        "gang": {"min": 2},
        "resources": {"cpu": 4},
    }
    urgent = re.search(r"urgent-\d+", cluster.nexus("job", "submit", "-", text=json.dumps(spec)))[0]
    cluster.wait_for(urgent, 0, "here")
    for one in (job, urgent):
        cluster.nexus("job", "stop", one)
        assert cluster.wait(one) == "cancelled"
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) > 70


@nightly
@pytest.mark.parametrize("kind", ["one", "ddp"])
def test_a_training_that_diverges_fails(cluster, kind):
    job = cluster.submit(count, kind, "diverges", gang=GANGS[kind])
    assert cluster.wait(job) == "failed" and "weight contains NaN" in cluster.nexus("job", "show", job)


@nightly
@pytest.mark.parametrize("kind", ["one", "fixed", "elastic", "ddp"])
def test_the_final_model_has_the_weights_that_the_script_has_loaded(cluster, tmp_path, kind):
    job = cluster.submit(count, kind, "loads", gang=GANGS[kind])
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    assert take(cluster, job, tmp_path / "model").item() == 5


def fit_with_an_average():
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = Counter()

        def training_step(self, _):
            return self.net()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 1)

    trainer = lightning.Trainer(
        max_epochs=2,
        callbacks=[lightning.pytorch.callbacks.WeightAveraging()],
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
    )
    nexus.torch.diloco(trainer, every=10, outer_lr=1, outer_momentum=0)
    trainer.fit(module := Module(), DataLoader(range(74)))
    print("weight", module.net.weight.item())


@nightly
@pytest.mark.parametrize("kind", ["one", "fixed", "elastic"])
def test_the_final_model_is_the_average_that_lightning_leaves(cluster, tmp_path, kind):
    pytest.importorskip("lightning")
    job = cluster.submit(fit_with_an_average, gang=GANGS[kind])
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    assert take(cluster, job, tmp_path / "model").item() == read_weight(cluster, job) < 100


# ---- models of an elastic job during kills ---------------------------------------------------------------------
#
# Each step has a column of its own, and adds 1 to all of it. A merge gives the column the share of the step's rank.
# After that, no element of the column may ever change, in any model. So a repeated or lost merge shows exactly.

COLUMNS, FRAGMENTS, ROWS, SHARDS = 8192, 3, 56, 2  # rows of each fragment. The aggregators send a model of this size.


def check_whole(model):
    """Each chunk of 256 KiB has versions of its own, so its rows must be equal."""
    assert 0 <= model.min() and model.max() <= 1, "a merge has counted twice"
    chunks = model.view(-1, 8, COLUMNS)
    assert (chunks == chunks[:, :1]).all(), "a chunk is torn"


def check_later(earlier, later):
    assert ((earlier == 0) | (earlier == later)).all(), "a merged step has changed"


def take_column(folder):
    with Path(folder, "columns").open("ab", buffering=0) as file:
        file.write(b".")
        return file.tell() - 1


@functools.cache
def get_view():
    """Returns what this process has done and seen. A restart would fill variables of the loop from other ranks."""
    return {"merged": torch.zeros(FRAGMENTS * ROWS, COLUMNS), "is_own": torch.zeros(COLUMNS, dtype=torch.bool)}


def check_view(now):
    view = get_view()
    merged = now.masked_fill(view["is_own"] & (now == 1), 0)  # these may not be merged yet
    check_whole(now)
    check_later(view["merged"], merged)
    view["merged"] = merged


def mark_columns(folder):
    fragments.FRAGMENT_ELEMENTS = ROWS * COLUMNS
    rates.WARM_UP_STEPS = 0  # a restarted rank makes whole steps too
    model = nn.ParameterList([torch.zeros(FRAGMENTS * ROWS, COLUMNS)])
    optimizer, loader = torch.optim.SGD(model.parameters(), 1), DataLoader(range(300))
    run = nexus.torch.diloco(model, optimizer, loader, every=6, outer_lr=1, outer_momentum=0, codec="none")
    for _ in range(1000):
        for _ in loader:
            if run.is_void:
                optimizer.step()
                continue
            column = take_column(folder)
            model[0].grad, get_view()["is_own"][column] = torch.zeros_like(model[0]), True
            model[0].grad[:, column] = -1
            optimizer.step()
            time.sleep(0.05 if column < COLUMNS - 500 else 5)
            check_view(model[0].detach())
            if column % 16 == 0:
                torch.save(get_view()["merged"], new := Path(folder, f"{os.getpid()}.new"))
                new.rename(new.with_suffix(".seen"))
                print("trains")


@nightly
@pytest.mark.parametrize("seed", [int(os.environ.get("NEXUS_SEED", "1"))])
def test_no_merge_is_torn_or_repeated_while_ranks_are_killed(cluster, tmp_path, seed):
    dice, taken = random.Random(seed), []
    job = cluster.submit(
        mark_columns,
        str(tmp_path),
        gang={"min": 1, "max": 3, "elastic": True},
        aggregation={"shards": SHARDS},
        restart={"attempts": 20, "delay": "100ms"},
    )
    attempts = [0, 0, 0]
    for _ in range(4):
        rank = dice.randrange(3)
        until(lambda rank=rank: "trains" in cluster.logs(job, rank, "--attempt", str(attempts[rank])))
        taken.append(take(cluster, job, tmp_path / "model", "--fresh"))
        time.sleep(dice.random())
        cluster.kill(job, rank)
        attempts[rank] += 1
        taken.append(take(cluster, job, tmp_path / "model"))
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    last = take(cluster, job, tmp_path / "model")

    logs = [cluster.logs(job, rank, "--attempt", str(one)) for rank in range(3) for one in range(attempts[rank] + 1)]
    assert "Traceback" not in "".join(logs)
    for model in [*taken, last]:
        check_whole(model)
    seen = [torch.load(path).view(-1) for path in tmp_path.glob("*.seen")]
    assert len(seen) >= 4 and taken[0].count_nonzero() < last.count_nonzero() and ((0 < last) & (last < 1)).any()
    for model in [*taken, *seen]:
        check_later(model, last)


def count_epochs(folder, waits):
    model, loader, step = Counter(), DataLoader(range(8)), 0
    model.frozen = nn.Parameter(torch.tensor(random.SystemRandom().random()), requires_grad=False)
    optimizer = torch.optim.SGD(model.parameters(), 1)
    nexus.torch.diloco(model, optimizer, loader, every=3, outer_lr=1, outer_momentum=0)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)
    for _ in range(int(Path(folder, "epochs").read_text())):
        for _ in loader:
            optimizer.zero_grad()
            model().backward()
            optimizer.step()
            step += 1
        scheduler.step()
    print("end", step / len(loader), model.weight.item() / len(loader), "frozen", model.frozen.item())
    while waits and not os.environ.get("NEXUS_RESUMED"):
        time.sleep(0.1)


@nightly
@pytest.mark.parametrize(("kind", "is_stopped"), [("one", False), ("fixed", False), ("one", True)])
def test_counters_schedulers_and_frozen_weights_continue(cluster, tmp_path, kind, is_stopped):
    (tmp_path / "epochs").write_text("2")
    first = cluster.submit(count_epochs, str(tmp_path), is_stopped, gang=GANGS[kind])
    if is_stopped:
        cluster.wait_for(first, 0, "end ")
        cluster.nexus("job", "stop", first)
    assert cluster.wait(first) == ("cancelled" if is_stopped else "succeeded")
    (tmp_path / "epochs").write_text("4")
    job = cluster.nexus("job", "resume", first).strip()
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    frozen = re.search("frozen .*", cluster.logs(first, 0).rpartition("end ")[2])[0]
    weight = 1.875 / GANGS[kind]["min"]  # A merge takes the mean of the ranks' steps.
    assert f"end 4.0 {weight} {frozen}" in cluster.logs(job, 0) and "repeat some steps" not in cluster.logs(job, 0)


def test_pruning_after_the_start_gets_a_warning(monkeypatch):
    lines, model = [], nn.Linear(2, 2)
    monkeypatch.setattr(log, "warning", lambda text, *values: lines.append(text % values))
    found = ModelTensors.find([model], 2, True)
    found.refresh([model], [])
    assert not lines
    prune.l1_unstructured(model, "weight", 0.5)
    found.refresh([model], [])
    assert len(lines) == 1 and "has pruned or reparametrized weight" in lines[0]
