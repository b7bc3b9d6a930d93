"""Ranks of an elastic job that draw the same batches get a warning."""

import os
import time
from pathlib import Path

import pytest
import torch

import nexus.torch
from nexus.torch.core.data import duplicates
from nexus.torch.core.state.train_state import TrainState


class Aggregators:
    """Keep the first array that they get."""

    kept = None

    def base(self, array, name, timeline):
        self.kept = array.clone() if self.kept is None else self.kept
        array.copy_(self.kept)

    def release_base(self, name):
        pass


def make_step(group, rank, seed, kind=torch.optim.AdamW, rate=0.1, scale=1.0, clears=True, named=False, late=False):
    """A batch changes two rows, which a sample of the weights misses."""
    torch.manual_seed(rank * late)
    model, source = torch.nn.Embedding(5000, 2), torch.Generator().manual_seed(seed)
    optimizer = kind(model.parameters(), rate, weight_decay=0.1)
    state = {"unused": torch.Generator().manual_seed(0), "data": [source if named else None]}
    group.rank, holders = rank, TrainState(state=state)
    holders.set_models_and_optimizers([model], [optimizer])
    first = duplicates.DuplicateBatchCheck(group, holders, lambda: 1)
    for _ in range(2):
        first.before_batch()
        (model(torch.randint(1, 70, (2,), generator=source)).square().sum() * scale).backward()
        optimizer.step()
        if clears:
            optimizer.zero_grad(set_to_none=True)
        first.after_step()


@pytest.mark.parametrize(
    ("options", "is_noticed"),
    [
        ({}, True),
        ({"rate": 0.0}, True),
        ({"kind": torch.optim.SGD}, True),
        ({"kind": torch.optim.SGD, "clears": False}, True),
        ({"late": True, "named": True}, True),
        ({"kind": torch.optim.SGD, "rate": 0.0}, False),
        ({"scale": 0.0}, False),
        ({"scale": float("nan")}, False),
    ],
)
def test_only_equal_batches_cause_a_warning(monkeypatch, options, is_noticed):
    warned, group = [], Aggregators()
    monkeypatch.setattr(duplicates.log, "warning", lambda text, *ranks: warned.append(ranks))
    for rank, seed in ((70_000, 7), (1, 8), (2, 7), (70_000, 7)):  # the last one is a restart
        make_step(group, rank, seed, **options)
    assert warned == [(70_000, 2)] * is_noticed


def draw(folder):
    """Rank 1 comes late. The loop ends after its first step."""
    rank, model, source = int(os.environ["NEXUS_RANK"]), torch.nn.Linear(2, 1), torch.Generator().manual_seed(7)
    optimizer = torch.optim.SGD(model.parameters(), 0.01)
    while rank and not Path(folder, "0").exists():
        time.sleep(0.02)
    with nexus.torch.DiLoCo(model, optimizer, state={"source": source}, every=4) as run:
        for _ in run.batches(100_000):
            optimizer.zero_grad()
            model(torch.randn(8, 2, generator=source)).square().mean().backward()
            optimizer.step()
            run.step()
            Path(folder, str(rank)).touch()
            if Path(folder, "1").exists():
                break
            time.sleep(0.02)


@pytest.mark.nightly
def test_the_explicit_loop_warns(cluster, tmp_path):
    job = cluster.submit(draw, str(tmp_path), gang={"min": 1, "max": 2, "elastic": True})
    phase, logs = cluster.wait(job), [cluster.logs(job, rank) for rank in range(2)]
    assert phase == "succeeded" and [text.count("ranks 0 and 1 train on the same batches") for text in logs] == [
        0,
        1,
    ], logs
