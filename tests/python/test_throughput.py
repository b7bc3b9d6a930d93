"""The steps and the length of a training, on their way from its loop to ``job show``, ``job top`` and the API."""

import gc
import json
import os
import re
import time
import weakref
from types import SimpleNamespace

import pytest
import torch
from conftest import until
from test_assumptions import DATA, RANK, loss, step
from test_trainers import needs
from torch.optim.lr_scheduler import CosineAnnealingLR, LinearLR, SequentialLR
from torch.utils.data import DataLoader

import nexus.torch
from nexus.group import BETWEEN_STEPS, IN_EXCHANGE, IN_STEPS, SKIPPING
from nexus.torch.core.length import LengthEstimator
from nexus.torch.core.rank import activity as rank_activity
from nexus.torch.core.rank.activity import Activity

EPOCHS, BATCHES = 1000, len(DATA) // 8
FIXED, ELASTIC = {"min": 2}, {"min": 1, "max": 2, "elastic": True}
nightly = pytest.mark.nightly


def make():
    torch.manual_seed(0)
    model = torch.nn.Linear(8, 1)
    return model, torch.optim.AdamW(model.parameters(), 0.01), DataLoader(DATA, 8)


# ---- without a cluster ----


def test_only_the_outer_call_of_an_exchange_counts():
    activity, told = Activity(), []
    activity.start(SimpleNamespace(set_activity=told.append, count_steps=lambda *counts: told.append(counts)), 4)

    @activity.exchanging
    def merge(again):
        activity.end_steps()
        if not again:
            raise KeyboardInterrupt
        merge(False)

    with pytest.raises(KeyboardInterrupt):
        merge(True)
    activity.begin_steps()
    activity.record_progress(3, 9.9)
    activity.count_step()
    assert told == [(0,), IN_EXCHANGE, BETWEEN_STEPS, IN_STEPS, (4, 3, 10)]


def test_many_skipped_steps_are_one_report():
    activity, told = Activity(), []
    activity.start(SimpleNamespace(set_activity=told.append, count_steps=lambda *_: None), 1)
    for _ in range(3):
        activity.begin_skipping()
    activity.exchanging(lambda: None)()
    activity.begin_steps()
    activity.begin_steps()
    assert told == [SKIPPING, IN_EXCHANGE, SKIPPING, IN_STEPS]


def test_a_step_counts_by_its_size():
    activity, told = Activity(), []
    activity.start(SimpleNamespace(count_steps=lambda steps, *_: told.append(steps)), 1)
    activity.set_step_size(0.75)
    for _ in range(8):
        activity.count_step()
    assert told == [0, 0, 1, 1, 1, 0, 1, 1, 1]


def test_a_model_is_sure_to_have_the_steps_before_the_former_exchange():
    activity, told = Activity(), {}
    activity.start(SimpleNamespace(count_steps=lambda *_: None, note_progress=told.__setitem__), 1)
    for progress in range(101, 114):  # after a restart; an exchange ends after each fourth step
        activity.report_model_progress(progress, (progress - 1) // 4)
    assert [told[progress] for progress in (101, 105, 108, 109, 112, 113)] == [0, 0, 0, 104, 104, 108]


@pytest.mark.parametrize("period, warm_up", [(1, 0), (1, 10), (25, 0)])
def test_a_scheduler_tells_the_length(period, warm_up):
    optimizer = make()[1]
    first = LinearLR(optimizer, total_iters=warm_up)
    cosine = CosineAnnealingLR(optimizer, 100 // period - warm_up)
    scheduler = SequentialLR(optimizer, [first, cosine], [warm_up]) if warm_up else cosine
    length, found = LengthEstimator(SimpleNamespace(has_searched=True, schedulers=[first, cosine])), []
    for done in range(1, 61):
        optimizer.step()
        found.append(length.estimate(done))
        if not done % period:
            scheduler.step()
    assert all(100 <= total <= 104 for total in found[max(period, warm_up, 25) + 1 :]), found
    assert not any(found[: max(period, warm_up)])


def test_the_length_keeps_no_scheduler_alive():
    """The search of the two lines would find one that the script has replaced."""
    holders = SimpleNamespace(has_searched=True, schedulers=[CosineAnnealingLR(make()[1], 10)])
    length = LengthEstimator(holders)
    length.estimate(1)
    scheduler = weakref.ref(holders.schedulers.pop())
    gc.collect()
    assert scheduler() is None and length.estimate(2) == 0


# ---- ranks: a step of rank 1 takes three times as long ----


def pause():
    time.sleep(0.09 if RANK else 0.03)


def two_lines(is_synchronous=False):
    model, optimizer, loader = make()
    if is_synchronous:
        run = model = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        run = nexus.torch.diloco(model, optimizer, loader, every=4)
    scheduler = CosineAnnealingLR(optimizer, EPOCHS * len(loader))
    for _ in range(EPOCHS):
        for batch in loader:
            if not run.is_void:
                pause()
            step(model, optimizer, batch)
            scheduler.step()


def synchronous():
    two_lines(is_synchronous=True)


def explicit():
    model, optimizer, loader = make()
    with nexus.torch.DiLoCo(model, optimizer, every=4) as run:
        for _ in run.epochs(EPOCHS):
            for batch in run.batches(loader):
                pause()
                step(model, optimizer, batch)
                run.step()


def hugging_face():
    import transformers

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels):
            pause()
            return {"loss": loss(self.net, x, labels)}

    arguments = transformers.TrainingArguments(
        "trainer",
        per_device_train_batch_size=8,
        num_train_epochs=EPOCHS,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
    )
    trainer = transformers.Trainer(Model(), arguments, train_dataset=[{"x": x, "labels": y} for x, y in DATA])
    nexus.torch.diloco(trainer, every=4)
    trainer.train()


def lightning():
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def training_step(self, batch, number):
            pause()
            return loss(self.net, *batch)

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), 0.02)

    trainer = lightning.Trainer(
        max_epochs=EPOCHS, accelerator="cpu", logger=False, enable_checkpointing=False, enable_progress_bar=False
    )
    nexus.torch.diloco(trainer, every=4)
    trainer.fit(Module(), make()[2])


def read(cluster, job):
    profile = json.loads(cluster.nexus("job", "top", job, "--json"))
    assert profile["phase"] != "failed", cluster.logs(job, 0)
    return profile


def is_measured(profile, gang):
    """A pause of a process spoils the figures only until the measurement is longer."""
    found = profile["throughput"]
    print(found)
    if not (found["factor"] and found["end_ms"]):
        return False
    fast, slow = sorted(found["ranks"], key=lambda rank: rank["rank"])
    steps_left = (found["end_ms"] / 1000 - time.time()) * found["steps_per_s"]
    knows_length = 0.8 < steps_left / (EPOCHS * BATCHES * (1 - found["progress_percent"] / 100)) < 1.2
    knows_speeds = 18 < fast["alone_steps_per_s"] < 35 and 8 < slow["alone_steps_per_s"] < 11.7
    if gang is ELASTIC:
        return knows_length and knows_speeds and fast["steps_per_s"] > 1.5 * slow["steps_per_s"]
    is_named = f"waiting for the slower rank 1 on {slow['worker']}" in found["statement"]
    return knows_length and knows_speeds and is_named and found["factor"] < 1


@pytest.mark.parametrize(
    "program, gang",
    [
        (two_lines, FIXED),
        (explicit, ELASTIC),
        pytest.param(two_lines, ELASTIC, marks=nightly),
        pytest.param(explicit, FIXED, marks=nightly),
        pytest.param(synchronous, FIXED, marks=nightly),
        *(
            pytest.param(program, gang, marks=[nightly, needs(package)])
            for gang in (FIXED, ELASTIC)
            for program, package in ((hugging_face, "transformers"), (lightning, "lightning"))
        ),
    ],
    ids=lambda value: getattr(value, "__name__", "fixed" if value is FIXED else "elastic"),
)
def test_a_job_says_whether_further_machines_help(cluster, program, gang):
    job = cluster.submit(program, gang=gang, stop={"grace": "1s"})
    until(lambda: is_measured(read(cluster, job), gang))
    lines = (
        r"^Steps +2 machines do \d\.\d times the steps of the faster one; .*\.\n"
        r"Progress +\d+ % done, about [.\d]+ (min|h) left \(until [-\d]+ [:\d]+\)$"
    )
    for view in ("show", "top"):
        until(lambda view=view: re.search(lines, cluster.nexus("job", view, job), re.MULTILINE))
    if gang is FIXED and program is not synchronous:
        until(lambda: "With --ranks MIN:MAX" in read(cluster, job)["throughput"]["statement"])
    else:
        assert "--ranks" not in read(cluster, job)["throughput"]["statement"]
    if gang is ELASTIC:
        cluster.kill(job, 1)
        alone = r"One rank does [.\d]+ steps a second; [^.]*\.$"
        until(lambda: re.match(alone, read(cluster, job)["throughput"]["statement"]))
    cluster.nexus("job", "stop", job)
    cluster.wait(job)
    assert not re.search("^(Steps|Progress)", cluster.nexus("job", "show", job), re.MULTILINE)


def without_a_scheduler(file):
    """Has no known end until the file exists. It spends half of its time as if it skipped steps."""
    model, optimizer, loader = make()
    nexus.torch.diloco(model, optimizer, loader, every=4)

    def train_epoch():
        for batch in loader:
            rank_activity.begin_skipping()
            time.sleep(0.02)
            rank_activity.begin_steps()
            time.sleep(0.02)
            step(model, optimizer, batch)

    while not os.path.exists(file):
        train_epoch()
    for _ in range(EPOCHS):
        train_epoch()


@pytest.mark.parametrize("gang", [FIXED, pytest.param(ELASTIC, marks=nightly)], ids=["fixed", "elastic"])
def test_a_job_knows_how_far_its_loop_is(cluster, tmp_path, gang):
    job = cluster.submit(without_a_scheduler, str(tmp_path / "go"), gang=gang, stop={"grace": "1s"})
    lines = (
        r"Skipping the steps of other ranks takes \d+ % of the time\..*\n"
        r"Progress +epoch \d+, step \d+; to see the end, loop over range\(N\) or run.epochs\(N\)$"
    )
    until(lambda: read(cluster, job) and re.search(lines, cluster.nexus("job", "show", job), re.MULTILINE))
    (tmp_path / "go").touch()

    def knows_length():
        found = read(cluster, job)["throughput"]
        steps_left = (found["end_ms"] / 1000 - time.time()) * found["steps_per_s"]
        return 0.8 < steps_left / (EPOCHS * BATCHES) < 1.2

    until(knows_length)
    cluster.nexus("job", "stop", job)
    cluster.wait(job)


def run_ahead_of_a_queue(every):
    """A test double for a GPU's queue: a step takes 100 ms there, and the loop waits for it only at the next batch."""
    from nexus.torch.core.exchange import copies
    from nexus.torch.core.model import weights

    ends = [0.0]

    def record_events(_):
        end = ends[-1]
        return lambda: time.sleep(max(end - time.monotonic(), 0))

    copies.record_events = weights.record_events = record_events
    model = torch.nn.Linear(4, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.01)
    with nexus.torch.DiLoCo(model, optimizer, every=every) as run:
        for _ in run.batches(120):
            record_events(())()
            ends.append(time.monotonic() + 0.1)
            model(torch.randn(4)).backward()
            optimizer.step()
            run.step()


@nightly
@pytest.mark.parametrize(
    ("gang", "every"),
    [(FIXED, None), (ELASTIC, None), (ELASTIC, 2), (ELASTIC, 5)],
    ids=["fixed", "elastic", "every 2 in the background", "every 5 in the background"],
)
def test_a_step_includes_the_work_that_the_host_has_only_begun(cluster, gang, every):
    log = "".join(cluster.run(run_ahead_of_a_queue, every, gang=gang))
    times = list(map(float, re.findall(r"a step takes ([\d.]+) ms", log)))
    assert times and min(times) > 40, log  # the first steps are expected to be twice as long as later ones
