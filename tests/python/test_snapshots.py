"""The keys of stored state never change: ranks of other releases read them."""

from dataclasses import fields

import pytest

from nexus.torch.core.state import SavedObjects, SavedStep, SavedScript, SavedVariables, Snapshot, SynchronousSnapshot
from nexus.torch.elastic import checkpoints as elastic_checkpoints
from nexus.torch.elastic import epoch_record
from nexus.torch.fixed import checkpoints, journal
from nexus.torch.fixed.sync_header import SyncHeaders

HELD = (
    "optimizers, schedulers, kinds, also, named, model rest, unsaved, thawed, libraries, settings, averages, "
    "large variables, on gpus"
)
DATA = "division, fingerprints, by batch, deals, trained"
KEYS = {
    Snapshot: f"{HELD}, {DATA}, holders, generators, own, rest, batches, since, total, pace, same rates, release, sums, given, steps, "
    "position, gradients, over, script, early, at step, ended, framework, trainer, callbacks, loop, objects, schedule, clock",
    SynchronousSnapshot: f"{HELD}, {DATA}, model, frozen, gradients, steps, seed, agreed, position, details, script, epochs, checkpoint, "
    "schedule",
    SavedVariables: "numbers, changed, in place, first, roles, opened, devices, modules, copies, rates, objects, sums, program, epoch",
    SavedObjects: "rank, values, copies, origins, files",
    SavedScript: "variables, idle, history, spare",
    SavedStep: "variables, generators",
    journal.CycleResult: "base, buffers, named notes, seconds, momentum",
    journal.Mark: "number, named notes",
    checkpoints.FixedCheckpoint: "state, result, named end, at exit, momentum, model, batches, is changed",
    elastic_checkpoints.ElasticCheckpoint: "model, shapes, position, base, buffers, late, momentum, time, state, own, "
    "is changed, has momentum",
    epoch_record.EpochRecord: "number, progress, steps, rates, variables, data, order, given, ended, rank, refusal, named, has_more, unsaved, "
    "fingerprint, thawed, claims, settings, batching, clock, rates ahead, backlog",
}


@pytest.mark.parametrize("kind", KEYS, ids=lambda kind: f"{kind.__module__.split('.')[2]}.{kind.__name__}")
def test_the_keys_are_those_of_the_releases(kind):
    values = {one.name: SyncHeaders({}) if "SyncHeaders" in one.type else 1 for one in fields(kind)}
    assert set(kind(**values).to_dict()) == set(KEYS[kind].split(", "))


def test_a_snapshot_of_another_release_opens():
    stored = {
        "steps": 7,
        "holders": ["optimizer", "scheduler", "average"],
        "script": {},
        "of a later release": 1,
        "at step": {"variables": {"in place": ["x"]}, "generators": {}},
    }
    snapshot = Snapshot.from_dict(stored)
    held = snapshot.extract_train_state(optimizers=1, also=1)
    assert (held.optimizers, held.found, held.also, held.found_classes) == (
        ["optimizer"],
        ["scheduler"],
        ["average"],
        None,
    )
    assert (
        snapshot.steps,
        snapshot.release,
        snapshot.by_batch,
        snapshot.script,
        snapshot.at_step.variables.in_place,
    ) == (7, 3, False, None, ["x"])
    assert (
        Snapshot.from_dict(snapshot.to_dict()) == snapshot and not {"ended", "optimizers"} & snapshot.to_dict().keys()
    )
