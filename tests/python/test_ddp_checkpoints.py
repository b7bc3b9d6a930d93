"""DistributedDataParallel continues when all ranks are lost, and when a rank is lost after the end of the training."""

import hashlib
import json
import os
import re
import shutil
import signal
import sys
import time
from pathlib import Path

import pytest
import torch
from conftest import until
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch

RANK, ATTEMPT = int(os.environ.get("NEXUS_RANK", "0")), int(os.environ.get("NEXUS_ATTEMPT", "0"))
RESTART = {"attempts": 4, "delay": "100ms"}
STEPS, CHECKPOINT = 64, 21  # a pass has 16 steps
END = STEPS + 1


def strike(fault):
    if fault == "exit":
        sys.exit(1)
    if fault in ("wait", "move"):
        print("waits", flush=True)
    if fault == "wait":
        time.sleep(300)
    if fault == "move":  # as on another worker
        folder = Path(os.environ["NEXUS_TASK_FILE"]).parent
        until(lambda: not Path(os.environ["HOLD"]).exists())
        for path in [*folder.glob("generators*"), *folder.glob("history-*"), folder / ".nexus-group"]:
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)
    if fault:
        os.kill(os.getpid(), signal.SIGKILL)


def make(dropout):
    torch.manual_seed(0)
    inputs = torch.randn(256, 8)
    loader = DataLoader(TensorDataset(inputs, inputs[:, :1] - inputs[:, 1:2]), 8, shuffle=True)
    model = nn.Sequential(nn.Linear(8, 16), nn.BatchNorm1d(16), nn.Tanh(), nn.Dropout(dropout), nn.Linear(16, 1))
    return model, torch.optim.AdamW(model.parameters(), 0.01), loader


def checkpoint_when(is_due):
    from nexus.torch.core.state.group_checkpoint import GroupCheckpoint

    GroupCheckpoint.is_due = lambda _: is_due()


def show(model, *more):
    values = [tensor.tolist() for tensor in model.state_dict().values()]
    print("final", hashlib.sha256(str(values).encode()).hexdigest()[:12], *more, flush=True)


def train(faults, dropout=0.1):
    """faults: by rank and attempt, a step and what happens before it. The named state changes before each exchange."""
    model, optimizer, loader = make(dropout)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.8)
    net = nexus.torch.DistributedDataParallel(
        model, optimizer, loader, state={"scheduler": scheduler, "steps": 0, "scale": torch.ones(1)}
    )
    state, (moment, fault) = net.nexus_state, faults.get((RANK, ATTEMPT), (0, ""))
    checkpoint_when(lambda: state["steps"] == CHECKPOINT + 1)
    counts = {"batches": 0}
    for _ in range(4):
        for x, y in loader:
            counts["batches"] += 1
            state["steps"] += 1
            state["scale"].mul_(0.99)
            strike(fault if state["steps"] == moment and not net.replaying else "")
            optimizer.zero_grad()
            (net(x * state["scale"]) - y).square().mean().backward()
            optimizer.step()
        scheduler.step()
    net.finish()
    strike(fault if moment == END else "")
    show(model, state["steps"], *scheduler.get_last_lr())


def both(attempt, step, fault):
    return {(rank, attempt): (step, fault) for rank in range(2)}


def result(cluster, job):
    """Waits for the job. Returns the line with which both ranks have ended."""
    phase, logs = cluster.wait(job), [cluster.logs(job, rank) for rank in range(2)]
    found = [line for text in logs for line in text.splitlines() if line.startswith("final")]
    assert phase == "succeeded" and len(found) == 2 and found[0] == found[1], "\n".join(logs)
    return found[0]


@pytest.fixture(scope="module")
def calm(cluster):
    return result(cluster, cluster.submit(train, {}))


def test_all_ranks_are_killed_and_then_one_after_the_end(cluster, calm):
    job = cluster.submit(train, {**both(0, 40, "kill"), (0, 1): (END, "kill")}, restart=RESTART)
    assert result(cluster, job) == calm
    assert f"rank 1 continues at step {CHECKPOINT}\n" in cluster.logs(job, 1)
    assert (
        "restored: the model, the optimizer, state['scheduler'], state['steps'], state['scale'], the"
        in cluster.logs(job, 1)
    )
    assert re.search("variables of the script are restored: .*counts", cluster.logs(job, 1))
    assert f"rank 0 continues at step {STEPS}\n" in cluster.logs(job, 0)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "faults, step",
    [
        ({(0, 0): (33, "kill"), (1, 0): (49, "kill")}, 48),
        (both(0, 10, "kill"), 0),
        (both(0, 40, "exit"), 39),
        (both(0, END, "kill"), STEPS),
    ],
    ids=["one by one", "no checkpoint", "all exit", "all after the end"],
)
def test_other_losses_change_no_bit(cluster, calm, faults, step):
    job = cluster.submit(train, faults, restart=RESTART)
    assert result(cluster, job) == calm
    assert (
        f"rank 1 continues at step {step}\n" in cluster.logs(job, 1) if step else "begins anew" in cluster.logs(job, 0)
    )


def kill_aggregator(cluster, job):
    detail = json.loads(cluster.nexus("job", "show", job, "--json"))
    name = next(worker["name"] for worker in detail["workers"] if worker["key"] == detail["shards"][0]["worker"])
    os.kill(int((cluster / name / "node.lock").read_text()), signal.SIGKILL)  # the supervisor starts it again


def wait_for_copy(cluster, job):
    for rank in range(2):
        cluster.wait_for(job, rank, "waits")
    until(lambda: "on the masters" in cluster.nexus("job", "show", job))


@pytest.mark.nightly
def test_the_aggregators_are_lost_too(cluster):
    """Ranks may move, so there is no dropout."""
    expected = result(cluster, cluster.submit(train, {}, 0))
    job = cluster.submit(train, both(0, 40, "wait"), 0, restart=RESTART, aggregation={"shards": 1, "replicas": 1})
    wait_for_copy(cluster, job)
    kill_aggregator(cluster, job)
    for rank in range(2):
        cluster.kill(job, rank)
    assert result(cluster, job) == expected
    assert f"rank 1 continues at step {CHECKPOINT}\n" in cluster.logs(job, 1)


@pytest.mark.nightly
@pytest.mark.parametrize("rank", [0, 1])
def test_the_aggregators_are_lost_after_the_end(cluster, calm, rank):
    job = cluster.submit(train, {(rank, 0): (END, "wait")}, restart=RESTART, aggregation={"shards": 1, "replicas": 1})
    cluster.wait_for(job, rank, "waits")
    until(lambda: json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"][1 - rank]["phase"] == "succeeded")
    kill_aggregator(cluster, job)
    cluster.kill(job, rank)
    assert result(cluster, job) == calm


@pytest.mark.nightly
def test_all_ranks_move_and_then_one_after_the_end(cluster, tmp_path):
    expected = result(cluster, cluster.submit(train, {}, 0))
    (tmp_path / "hold").touch()
    job = cluster.submit(
        train, {**both(0, 40, "move"), (0, 1): (END, "move")}, 0, restart=RESTART, env={"HOLD": str(tmp_path / "hold")}
    )
    wait_for_copy(cluster, job)
    (tmp_path / "hold").unlink()
    assert result(cluster, job) == expected
    assert f"rank 1 continues at step {CHECKPOINT}\n" in cluster.logs(job, 1)


def resume_by_itself():
    model, optimizer, loader = make(0)
    start_epoch, done = 0, []
    if os.path.exists("own.pt"):
        saved = torch.load("own.pt")
        model.load_state_dict(saved["model"])
        start_epoch, done = len(saved["done"]), saved["done"]
    net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    checkpoint_when(lambda: True)
    for epoch in range(start_epoch, 4):
        done.append(0)
        for x, y in loader:
            strike("kill" if (epoch, ATTEMPT) == (2, 0) else "")
            optimizer.zero_grad()
            (net(x) - y).square().mean().backward()
            optimizer.step()
            done[-1] += not net.replaying
        torch.save({"model": model.state_dict(), "done": done}, "own.pt")
    show(model, done)


@pytest.mark.nightly
def test_a_script_that_resumes_by_itself_trains_all_its_epochs(cluster):
    assert result(cluster, cluster.submit(resume_by_itself, restart=RESTART)).endswith("[16, 16, 16, 16]")


def test_the_rng_history_has_the_generators_of_a_checkpoint(tmp_path):
    from nexus.torch.ddp.rng_history import RngHistory

    diary = RngHistory(tmp_path / "generators")
    for step in range(1, 10):
        diary.write(step, {"step": step})
        if step == 4:
            diary.keep(3)
    found = [RngHistory(tmp_path / "generators").read(step) for step in (3, 5, 8, 9)]
    assert found == [{"step": 3}, None, {"step": 8}, {"step": 9}]
    (tmp_path / "generators").write_bytes(b"")  # as after a power failure
    assert diary.read(9) is None


def train_with_break(faults, keeps_iterator):
    """Each step takes two batches, and each epoch is left after three steps. faults: by rank and attempt, an epoch."""
    model, optimizer, loader = make(0.0)
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.8)
    net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    for epoch in range(4):
        batches = iter(loader) if keeps_iterator else loader  # a kept iterator hides the end of the epoch
        for index, (x, y) in enumerate(batches):
            strike("kill" if faults.get((RANK, ATTEMPT)) == epoch else "")
            if index % 2 == 0:
                with net.no_sync():
                    (net(x) - y).square().mean().backward()
                continue
            (net(x) - y).square().mean().backward()
            optimizer.step()
            optimizer.zero_grad()
            if index == 5:
                break
        scheduler.step()
    show(model, *scheduler.get_last_lr())


@pytest.mark.nightly
@pytest.mark.parametrize("keeps_iterator", [False, True])
def test_a_loss_in_the_first_step_after_a_break_changes_no_bit(cluster, keeps_iterator):
    job = cluster.submit(train_with_break, {(1, 0): 2}, keeps_iterator, restart=RESTART)
    assert result(cluster, job) == result(cluster, cluster.submit(train_with_break, {}, keeps_iterator))
    assert "rank 1 continues at step 6\n" in cluster.logs(job, 1)
