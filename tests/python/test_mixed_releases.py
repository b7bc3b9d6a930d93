"""A rank of release 0.3.0 trains beside one of this release. This file imports only what both releases have."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
import torch
from torch.utils.data import DataLoader

import nexus.torch

pytestmark = pytest.mark.nightly

CACHE = os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache"))  # before a fixture replaces it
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


def learn_behind_a_frozen_layer(folder):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16).requires_grad_(False), torch.nn.Linear(16, 1))
    inputs = torch.randn(SAMPLES, 4)
    optimizer, loader = torch.optim.SGD(model[1].parameters(), lr=0.03), DataLoader(inputs, BATCH)
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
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


def run_mixed(cluster, function, *arguments, **fields):
    """Returns what rank 0 has printed in its first attempt, with release 0.3.0, and what both have in their last one."""
    built = subprocess.run([Path(__file__).parent.parent / "releases" / "build", "6c9be5b2"], stdout=subprocess.PIPE,
                           text=True, env={**os.environ, "USER_CACHE_HOME": CACHE})
    if built.returncode == 69:
        pytest.skip("the git history lacks the release")
    old = built.stdout.strip()
    choose = f'[ "$NEXUS_RANK.$NEXUS_ATTEMPT" != 0.0 ] || export PYTHONPATH="{old}/python:$PYTHONPATH"; exec "$@"'
    call = f"import {__name__}; {__name__}.{function.__name__}(*{arguments!r})"
    job = cluster.submit(function, command=["sh", "-c", choose, "sh", sys.executable, "-c", call], **fields)
    phase = cluster.wait(job)
    printed = cluster.logs(job, 0, "--attempt", "0"), cluster.logs(job, 0), cluster.logs(job, 1)
    assert phase == "succeeded", "\n".join(printed)
    assert "package 0.3.0 library 0.3.0" in printed[0], printed[0]
    assert f"package {nexus.__version__} library {nexus.__version__}" in printed[2], printed[2]
    return printed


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
