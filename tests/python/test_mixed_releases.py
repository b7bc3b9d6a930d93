"""A rank of release 0.3.0 trains beside one of this release. This file imports only what both releases have."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
import torch
from conftest import QUICK_START, build_release
from torch.utils.data import DataLoader

import nexus.torch

pytestmark = pytest.mark.nightly

SAMPLES, BATCH, EPOCHS = 90, 4, 4  # a rank has 12 steps in a pass


def show_release():
    library = re.search(r"libnexus\.so\.(\d+\.\d+\.\d+)", Path("/proc/self/maps").read_text())[1]
    print("package", nexus.__version__, "library", library)


def count_samples():
    """Each sample has a weight. Training it adds 2 there, which is 1 in the mean of the two ranks."""
    model = torch.nn.Embedding.from_pretrained(torch.zeros(SAMPLES, 1), freeze=False)
    optimizer, loader = torch.optim.SGD(model.parameters(), lr=2), DataLoader(range(SAMPLES), BATCH)
    run = nexus.torch.diloco(model, optimizer, loader, every=4, overlap=0, outer_lr=1, outer_momentum=0, codec="none")
    show_release()
    for _ in range(EPOCHS):
        for samples in loader:
            print("step", run.steps, samples.tolist())
            optimizer.zero_grad()
            (-model(samples)).sum().backward()
            optimizer.step()
            if nexus.__version__ == "0.3.0":
                time.sleep(0.1)  # a rank spends only a share of its time on snapshots
                if run.steps == 30:
                    os.kill(os.getpid(), 9)
    print("counts", sorted({round(count, 3) for count in model.weight.flatten().tolist()}))


def learn_behind_a_frozen_layer(folder, every=4):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16).requires_grad_(False), torch.nn.Linear(16, 1))
    inputs = torch.randn(SAMPLES, 4)
    optimizer, loader = torch.optim.SGD(model[1].parameters(), lr=0.03), DataLoader(inputs, BATCH)
    run = nexus.torch.diloco(model, optimizer, loader, every=every)
    show_release()
    for _ in range(20):
        for x in loader:
            optimizer.zero_grad()
            (model(x) - x[:, :1]).square().mean().backward()
            optimizer.step()
            Path(folder, str(run.rank)).touch()
            time.sleep(0.01 if Path(folder, str(1 - run.rank)).exists() else 0.3)  # leaves work for the other rank
    print("loss", (model(inputs) - inputs[:, :1]).square().mean().item())
    print("final", [one.tolist() for one in model.parameters()])


def train_in_any_way(kind, dies):
    """Has dropout, a scheduler, and in a loop over a loader accumulated gradients."""
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16), torch.nn.BatchNorm1d(16), torch.nn.Dropout(0.2), torch.nn.Linear(16, 1))
    inputs, optimizer = torch.randn(96, 4), torch.optim.AdamW(model.parameters(), 0.01)
    loader, scheduler = DataLoader(inputs, BATCH, shuffle=True), torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.98)
    options, trained = {"every": 5, "overlap": 2}, model

    def train(x, steps=True):
        (trained(x) - x[:, :1]).square().mean().backward()
        if steps:
            optimizer.step()
            optimizer.zero_grad()
            scheduler.step()
        if dies and os.environ["NEXUS_RANK"] == os.environ["NEXUS_ATTEMPT"] == "0":
            time.sleep(0.1)  # a rank spends only a share of its time on snapshots
            if scheduler.last_epoch == 19:
                os.kill(os.getpid(), 9)
        return steps

    if kind == "class":
        with nexus.torch.DiLoCo(model, optimizer, state={"scheduler": scheduler}, **options) as run:
            for _ in run.epochs(EPOCHS):
                for x in run.batches(loader):
                    train(x)
                    run.step()
    elif kind == "no loader":
        run = nexus.torch.diloco(model, optimizer, **options)
        for _ in range(run.steps, 42):
            train(inputs[torch.randint(96, (BATCH,))])
        run.merge()
    else:
        if kind == "synchronous":
            trained = nexus.torch.DistributedDataParallel(model, optimizer, loader)
        else:
            nexus.torch.diloco(model, optimizer, loader, **options)
        for _ in range(EPOCHS):
            for number, x in enumerate(loader):
                train(x, number % 2)
    show_release()
    print("final", [one.tolist() for one in model.parameters()])


def run_mixed(cluster, function, *arguments, is_old="0.0", **fields):
    """Returns what rank 0 has printed in its first attempt, and what both have in their last one.

    is_old: matches RANK.ATTEMPT of those that run release 0.3.0.
    """
    old = build_release("6c9be5b2")
    choose = f'case $NEXUS_RANK.$NEXUS_ATTEMPT in {is_old}) export PYTHONPATH="{old}/python:$PYTHONPATH";; esac; exec "$@"'
    call = f"{QUICK_START}; import {__name__}; {__name__}.{function.__name__}(*{arguments!r})"
    job = cluster.submit(function, command=["sh", "-c", choose, "sh", sys.executable, "-c", call], **fields)
    phase = cluster.wait(job)
    printed = cluster.logs(job, 0, "--attempt", "0"), cluster.logs(job, 0), cluster.logs(job, 1)
    assert phase == "succeeded", "\n".join(printed)
    if is_old == "0.0":
        assert "package 0.3.0 library 0.3.0" in printed[0], printed[0]
        assert f"package {nexus.__version__} library {nexus.__version__}" in printed[2], printed[2]
    elif is_old == "*":
        taken = subprocess.run([Path(os.environ["NEXUS_BUILD"], "nexus"), "job", "model", job, "--dir", cluster], capture_output=True, text=True)
        assert taken.returncode and "release 0.3.0 or an earlier one" in taken.stderr, taken.stderr
    return printed


@pytest.mark.parametrize("kind", ["loader", "no loader", "class", "synchronous"])
def test_a_rank_that_restarts_with_this_release_keeps_its_bits(cluster, kind):
    calm = run_mixed(cluster, train_in_any_way, kind, False, is_old="*")[1]
    _, new, old = run_mixed(cluster, train_in_any_way, kind, True, is_old="*.0", restart={"attempts": 1, "delay": "100ms"})
    assert f"package {nexus.__version__}" in new and "package 0.3.0" in old and re.search("continues at step [1-9]", new), new
    assert re.findall("^final .*", calm + new + old, re.MULTILINE) == re.findall("^final .*", calm, re.MULTILINE) * 3 != []


def test_a_fixed_job_deals_out_single_samples_to_its_end(cluster):
    old, returned, new = run_mixed(cluster, count_samples, restart={"attempts": 1, "delay": "100ms"})
    steps = []
    for rank in range(2):
        own = list(range(rank, SAMPLES, 2))
        batches = [own[first:first + BATCH] for first in range(0, len(own), BATCH)] * EPOCHS
        steps.append([f"step {number} {batch}" for number, batch in enumerate(batches)])
    assert re.findall("^step .*", old, re.MULTILINE) == steps[0][:31]
    assert re.findall("^step .*", new, re.MULTILINE) == steps[1]
    continued = re.search(r"continues at step ([1-9]\d*)", returned)
    assert continued and f"package {nexus.__version__}" in returned, returned
    rest = steps[0][int(continued[1]):]
    assert re.findall("^step .*", returned, re.MULTILINE)[-len(rest):] == rest
    assert f"counts [{EPOCHS}.0]" in returned and f"counts [{EPOCHS}.0]" in new, returned + new


def test_an_elastic_job_with_a_frozen_layer_ends_with_one_model(cluster, tmp_path):
    old, _, new = run_mixed(cluster, learn_behind_a_frozen_layer, str(tmp_path), gang={"min": 2, "max": 2, "elastic": True})
    assert sorted(os.listdir(tmp_path)) == ["0", "1"]
    assert re.findall("^final .*", old, re.MULTILINE) == re.findall("^final .*", new, re.MULTILINE) != []
    assert float(re.search("^loss (.*)", new, re.MULTILINE)[1]) < 0.01, new


def learn_on_a_slow_link(folder):
    """Only this release asks for the rate of its link."""
    if nexus.__version__ != "0.3.0":
        from nexus.torch.core.exchange import slow_link
        nexus.Group.link_rate, slow_link.ELEMENTS_MIN = 10, 0
    learn_behind_a_frozen_layer(folder, every=None)


@pytest.mark.parametrize("gang", [{"min": 2}, {"min": 2, "max": 2, "elastic": True}])
def test_both_releases_end_with_one_model_on_a_slow_link(cluster, tmp_path, gang):
    old, _, new = run_mixed(cluster, learn_on_a_slow_link, str(tmp_path), gang=gang, aggregation={"shards": 2})
    assert re.findall("^final .*", old, re.MULTILINE) == re.findall("^final .*", new, re.MULTILINE) != []
    assert float(re.search("^loss (.*)", new, re.MULTILINE)[1]) < 0.01, new
