"""A rank of the last release trains beside one of this release. This file imports only what all releases have."""

import os
import re
import sys
import time
from pathlib import Path

import pytest
import torch
from conftest import QUICK_START, build_release, until
from torch.utils.data import DataLoader

import nexus.torch

pytestmark = pytest.mark.nightly

LAST, TOO_OLD = "0.5.0", "0.4.0"
COMMITS = {"0.1.0": "7317fe0", "0.4.0": "ffc1543a", "0.5.0": "18138b5e"}
ONE_RESTART = {"attempts": 1, "delay": "100ms"}
SAMPLES, BATCH, EPOCHS = 90, 4, 4  # a rank has 12 steps in a pass


def show_release():
    library = re.search(r"libnexus\.so\.(\d+\.\d+\.\d+)", Path("/proc/self/maps").read_text())[1]
    print("package", nexus.__version__, "library", library)


def learn_behind_a_frozen_layer(folder, every=4, batch_size=BATCH):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16).requires_grad_(False), torch.nn.Linear(16, 1))
    inputs = torch.randn(SAMPLES, 4)
    optimizer, loader = torch.optim.SGD(model[1].parameters(), lr=0.03), DataLoader(inputs, batch_size)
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
    model = torch.nn.Sequential(
        torch.nn.Linear(4, 16), torch.nn.BatchNorm1d(16), torch.nn.Dropout(0.2), torch.nn.Linear(16, 1)
    )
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


def thaw_or_stream(kind):
    class Samples(torch.utils.data.IterableDataset):
        def __iter__(self):
            return iter(inputs)

    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16).requires_grad_(False), torch.nn.Linear(16, 1))
    inputs, optimizer, trained = torch.randn(96, 4), torch.optim.SGD(model.parameters(), 0.03), model
    loader = DataLoader(inputs if kind == "thaw" else Samples(), BATCH)
    if kind == "synchronous stream":
        trained = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        nexus.torch.diloco(model, optimizer, loader, every=4)
    for epoch in range(EPOCHS):
        model[0].requires_grad_(kind == "thaw" and epoch > 1)
        for x in loader:
            optimizer.zero_grad()
            (trained(x) - x[:, :1]).square().mean().backward()
            optimizer.step()
    show_release()
    print("final", [one.tolist() for one in model.parameters()])


def submit(cluster, function, *arguments, is_old, is_too_old="none", version=LAST, **fields):
    """is_old and is_too_old match RANK.ATTEMPT of those that run ``version`` and ``TOO_OLD``."""
    cases = "".join(
        f'{pattern}) export PYTHONPATH="{build_release(COMMITS[one])}/python:$PYTHONPATH";; '
        for pattern, one in ((is_old, version), (is_too_old, TOO_OLD))
    )
    choose = f'case $NEXUS_RANK.$NEXUS_ATTEMPT in {cases}esac; exec "$@"'
    call = f"{QUICK_START}; import {__name__}; {__name__}.{function.__name__}(*{arguments!r})"
    return cluster.submit(function, command=["sh", "-c", choose, "sh", sys.executable, "-c", call], **fields)


def run_mixed(cluster, function, *arguments, is_old="0.*", **fields):
    """Returns what both ranks have printed in their last attempt."""
    job = submit(cluster, function, *arguments, is_old=is_old, **fields)
    phase = cluster.wait(job)
    printed = cluster.logs(job, 0), cluster.logs(job, 1)
    assert phase == "succeeded", "\n".join(printed)
    if is_old == "0.*":
        assert has_release(printed[0], LAST) and has_release(printed[1], nexus.__version__), printed
    return printed


def has_release(printed, version):
    return f"package {version} library {version}" in printed


def find_model(*printed):
    """Returns the model with which all these ranks have ended."""
    models = re.findall("^final .*", "\n".join(printed), re.MULTILINE)
    assert len(models) == len(printed) and len(set(models)) == 1, printed
    return models[0]


@pytest.mark.parametrize("kind", ["loader", "no loader", "class", "synchronous"])
def test_this_release_has_the_bits_of_the_last_one(cluster, kind):
    """It has them alone, and if one rank restarts with it."""
    before = find_model(*run_mixed(cluster, train_in_any_way, kind, False, is_old="*"))
    alone = run_mixed(cluster, train_in_any_way, kind, False, is_old="none")
    assert find_model(*alone) == before and LAST not in alone[0], alone[0]
    new, old = run_mixed(cluster, train_in_any_way, kind, True, is_old="*.0", restart=ONE_RESTART)
    assert (
        has_release(new, nexus.__version__) and has_release(old, LAST) and re.search("continues at step [1-9]", new)
    ), new
    assert find_model(new, old) == before


@pytest.mark.parametrize(
    "kind, is_old", [("thaw", "0.*"), ("thaw", "1.*"), ("stream", "1.*"), ("synchronous stream", "0.*")]
)
def test_two_releases_begin_together(cluster, kind, is_old):
    before = find_model(*run_mixed(cluster, thaw_or_stream, kind, is_old="*"))
    assert find_model(*run_mixed(cluster, thaw_or_stream, kind, is_old=is_old, restart={"attempts": 0})) == before


@pytest.mark.parametrize("kind", ["loader", "synchronous"])
def test_a_rank_restarts_with_the_last_release(cluster, kind):
    """That happens if it moves to a worker that has joined since the start. The other rank trains on."""
    job = submit(cluster, train_in_any_way, kind, True, is_old="0.[1-9]", restart={"attempts": 2, "delay": "100ms"})
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0) + cluster.logs(job, 1)
    old, new = cluster.logs(job, 0), cluster.logs(job, 1)
    assert has_release(old, LAST) and find_model(old, new)
    assert "continues at step" in old and "continues at step" not in new


@pytest.mark.parametrize("kind", ["loader", "synchronous"])
@pytest.mark.parametrize("is_upgraded", [True, False])
def test_a_job_that_has_had_a_rank_of_0_4_needs_this_release_on_all_ranks(cluster, kind, is_upgraded):
    """Rank 0 begins with 0.4.0, so rank 1 with 0.5.0 sends no Hello. Then rank 0 restarts with this release."""
    job = submit(
        cluster,
        train_in_any_way,
        kind,
        True,
        is_old="1.0" if is_upgraded else "1.*",
        is_too_old="0.0",
        env={"NEXUS_TIMEOUT": "20"},
        restart={"attempts": 3 if is_upgraded else 1, "delay": "100ms"},
    )
    phase = cluster.wait(job)
    printed = cluster.logs(job, 0), cluster.logs(job, 1)
    assert phase == ("succeeded" if is_upgraded else "failed") and "upgrade all workers" in printed[0], printed
    if is_upgraded:
        assert find_model(*printed) == find_model(*run_mixed(cluster, train_in_any_way, kind, False, is_old="none"))


@pytest.mark.parametrize("kind", ["loader", "synchronous", "elastic"])
def test_a_rank_that_is_too_old_is_told_so_and_restarts(cluster, tmp_path, kind):
    if kind == "elastic":
        job = submit(
            cluster,
            learn_behind_a_frozen_layer,
            str(tmp_path),
            is_old="1.0",
            version=TOO_OLD,
            gang={"min": 2, "max": 2, "elastic": True},
            restart=ONE_RESTART,
        )
    else:
        job = submit(cluster, train_in_any_way, kind, True, is_old="*.0", version=TOO_OLD, restart=ONE_RESTART)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0) + cluster.logs(job, 1)
    assert re.search(
        f"rank 1 has Nexus {TOO_OLD[:3]}, which is too old for rank 0 .*: upgrade release by release, or stop all",
        cluster.logs(job, 1, "--attempt", "0"),
    )
    assert find_model(cluster.logs(job, 0), cluster.logs(job, 1))


@pytest.mark.parametrize("version", ["0.1.0", TOO_OLD])
def test_a_job_fails_if_a_rank_stays_too_old(cluster, version):
    job = submit(cluster, learn_behind_a_frozen_layer, "unused", is_old="1.*", version=version, restart=ONE_RESTART)
    assert cluster.wait(job) == "failed"
    assert f"rank 1 has Nexus {version[:3]}, which is too old" in cluster.logs(job, 1)


def train_with_momentum(dies):
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 16), torch.nn.BatchNorm1d(16), torch.nn.Linear(16, 1))
    inputs, optimizer = torch.randn(96, 4), torch.optim.SGD(model.parameters(), 0.01, momentum=0.9)
    loader = DataLoader(inputs, BATCH, shuffle=True)
    nexus.torch.diloco(model, optimizer, loader, every=4, outer_lr=0.7, outer_momentum=0.9, codec="none")
    scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.98)
    for _ in range(EPOCHS):
        for x in loader:
            optimizer.zero_grad()
            (model(x) - x[:, :1]).square().mean().backward()
            optimizer.step()
            scheduler.step()
            if dies and os.environ["NEXUS_ATTEMPT"] == "0" and scheduler.last_epoch == 19:
                until(lambda: nexus.join().load_checkpoint()[0] == 4)
                Path(dies, os.environ["NEXUS_RANK"]).touch()
                until(lambda: len(os.listdir(dies)) == int(os.environ["NEXUS_WORLD_SIZE"]))
                os.kill(os.getpid(), 9)
    print("final", *torch.cat([one.flatten() for one in model.state_dict().values()]).tolist())


@pytest.mark.parametrize("ranks", [1, 2])
def test_a_training_of_the_first_release_continues_with_its_momentum(cluster, tmp_path, ranks):
    def train(dies):
        job = submit(
            cluster, train_with_momentum, dies, is_old="*.0", version="0.1.0", ranks=ranks, restart=ONE_RESTART
        )
        assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
        printed = cluster.logs(job, ranks - 1)
        assert not dies or "has converted its state" in printed and "continues at step 16" in printed, printed
        return [float(word) for word in find_model(printed).split()[1:]]

    assert train(str(tmp_path)) == pytest.approx(train(""), abs=1e-4)


def test_an_elastic_job_with_a_frozen_layer_ends_with_one_model(cluster, tmp_path):
    old, new = run_mixed(
        cluster, learn_behind_a_frozen_layer, str(tmp_path), gang={"min": 2, "max": 2, "elastic": True}
    )
    assert sorted(os.listdir(tmp_path)) == ["0", "1"] and find_model(old, new)
    assert float(re.search("^loss (.*)", new, re.MULTILINE)[1]) < 0.01, new


def learn_with_different_batches(folder, first_rank):
    rank = os.environ["NEXUS_RANK"]
    while rank != first_rank and not Path(folder, first_rank).exists():
        time.sleep(0.05)
    learn_behind_a_frozen_layer(folder, batch_size=BATCH + int(rank))


@pytest.mark.parametrize("first_rank", ["0", "1"])
def test_a_rank_of_the_last_release_never_trains_beside_other_batches(cluster, tmp_path, first_rank):
    gang = {"min": 1, "max": 2, "elastic": True}
    job = submit(
        cluster, learn_with_different_batches, str(tmp_path), first_rank, is_old="0.*", gang=gang, restart=ONE_RESTART
    )
    assert cluster.wait(job) == "failed"
    assert re.search("same (data and )?batch size|has other data", cluster.logs(job, 0) + cluster.logs(job, 1))


def learn_on_a_slow_link(folder, slow_rank):
    from nexus.torch.core import exchange

    nexus.Group.link_rate = 10 * (os.environ["NEXUS_RANK"] == slow_rank)
    exchange.policy.ELEMENTS_MIN = 0
    learn_behind_a_frozen_layer(folder, every=None)


@pytest.mark.parametrize("slow_rank", ["0", "1"])
def test_both_releases_follow_a_rank_with_a_slow_link(cluster, tmp_path, slow_rank):
    old, new = run_mixed(cluster, learn_on_a_slow_link, str(tmp_path), slow_rank, aggregation={"shards": 2})
    assert find_model(old, new) and float(re.search("^loss (.*)", new, re.MULTILINE)[1]) < 0.01, new
