"""A script with early stopping and a copy of its best weights does not notice a resume."""

import copy
import re
import time

import pytest
import torch
from test_training_on import Jobs, Script, list_cases

import nexus.torch

PATIENCE, BEST_BIAS = 3, 1.0


class EarlyStopping:
    best, bad = float("inf"), 0

    def __call__(self, value):
        self.best, self.bad = (value, 0) if value < self.best else (self.best, self.bad + 1)
        return self.bad >= PATIENCE


def fit(folder, how):
    """The bias grows with each step, and passes its best value after more epochs than the patience."""
    script = Script(folder)
    model = script.model
    torch.nn.init.zeros_(model.bias)
    optimizer = torch.optim.SGD(model.parameters(), 0.008)
    if how == "ddp":
        net = run = nexus.torch.DistributedDataParallel(model, optimizer, script.loader)
    else:
        net, run = model, nexus.torch.diloco(model, optimizer, script.loader, every=4, outer_lr=1, outer_momentum=0)
    stopper, best_weights, history = EarlyStopping(), None, []
    for epoch in run.epochs(script.epochs) if how == "epochs" else range(script.epochs):
        for x, _ in script.loader:
            optimizer.zero_grad()
            (-net(0 * x).mean()).backward()
            optimizer.step()
            if script.is_first and stopper.bad:
                print("the best epoch is over")
                time.sleep(1)
        history.append(abs(model.bias.item() - BEST_BIAS))
        print("epoch", epoch, "is over")
        if history[-1] < stopper.best:
            best_weights = copy.deepcopy(model.state_dict())
            torch.save(best_weights, "best.pt")
        if stopper(history[-1]) or (script.in_replay == "break" and run.replaying):
            break
        if script.in_replay == "return" and run.replaying:
            return
    assert torch.load("best.pt")["bias"] == best_weights["bias"]
    best_epoch = history.index(min(history))
    print("result", best_epoch, epoch, len(history), stopper.best, abs(best_weights["bias"].item() - BEST_BIAS))


def stop_late(cluster, folder, how, ranks):
    jobs = Jobs(cluster, folder, how, ranks, program=fit)
    jobs.start(epochs=40, is_first=True, in_replay=None)
    cluster.wait_for(jobs.job, 0, "the best epoch is over")
    cluster.nexus("job", "stop", jobs.job)
    cluster.wait(jobs.job)
    return jobs


@pytest.mark.parametrize(("how", "ranks"), list_cases("lines 2", "lines 2:2", "ddp 2", "epochs 2", "epochs 2:2"))
def test_a_resumed_script_ends_with_its_best_weights(cluster, tmp_path, how, ranks):
    log = stop_late(cluster, tmp_path, how, ranks).run(epochs=40, is_first=False, in_replay=None)
    best_epoch, last_epoch, tests, best_loss, loss = map(
        float, re.findall("^result (.*)", log, re.MULTILINE)[0].split()
    )
    assert best_epoch > PATIENCE and last_epoch == best_epoch + PATIENCE == tests - 1, log
    assert loss == best_loss < 0.1, log
    assert ("epoch 0 is over" in log) == (how != "epochs"), log
    assert not re.search("not restored|would lose|no checkpoint has|lacks best", log), log


@pytest.mark.nightly
def test_a_job_that_ends_before_its_saved_place_fails(cluster, tmp_path):
    jobs = stop_late(cluster, tmp_path, "lines", "2:2")
    jobs.start(epochs=40, is_first=False, in_replay="return")
    assert cluster.wait(jobs.job) == "failed"
    assert "before it has reached the place of the checkpoint" in cluster.nexus("job", "show", jobs.job)


@pytest.mark.nightly
def test_a_job_that_fails_before_its_saved_place_says_why(cluster, tmp_path):
    jobs = stop_late(cluster, tmp_path, "lines", "2:2")
    jobs.start(epochs=40, is_first=False, in_replay="break")  # It then loads best.pt, which is not back yet.
    assert cluster.wait(jobs.job) == "failed"
    assert "the script has failed after 1 of the epochs that it runs again" in cluster.nexus("job", "logs", jobs.job)
