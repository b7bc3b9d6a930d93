"""A training that is stopped leaves its model, and another job continues it at any size."""

import json
import os
import re
import time
from collections import Counter
from pathlib import Path

import pytest
import torch
from torch import nn
from torch.optim.lr_scheduler import CosineAnnealingLR, LambdaLR, LinearLR, OneCycleLR, SequentialLR, StepLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.core.state import TrainState, SavedVariables, schedules

nightly = pytest.mark.nightly
SOURCE = torch.Generator().manual_seed(1)
X = torch.randn(2 * 960, 16, generator=SOURCE)
Y = (X @ torch.randn(16, 4, generator=SOURCE) + 2 * torch.randn(len(X), 4, generator=SOURCE)).argmax(1)
DATA, EPOCHS, BATCH = TensorDataset(X[:960], Y[:960], torch.arange(960)), 4, 4
CURVES = {
    "one cycle": lambda one, total: OneCycleLR(one, 0.1, total_steps=total),
    "cosine": CosineAnnealingLR,
    "function": lambda one, total: LambdaLR(one, lambda step: 1 - step / total),
    "chain": lambda one, total: SequentialLR(
        one, [LinearLR(one, 0.1, 1, total // 10), CosineAnnealingLR(one, total - total // 10)], [total // 10]
    ),
}


def schedule(curve, total, steps):
    optimizer = torch.optim.SGD([nn.Parameter(torch.zeros(1))], 0.1, momentum=0.9)
    scheduler = curve(optimizer, total)
    for _ in range(steps):
        optimizer.step()
        scheduler.step()
    return TrainState([optimizer], state={"scheduler": scheduler})


@pytest.mark.parametrize("curve", CURVES)
@pytest.mark.parametrize(("total", "scale"), [(200, 0.5), (400, 1), (1200, 3)])
def test_a_schedule_continues_at_the_same_place_of_its_curve(curve, total, scale):
    saved, holders = schedules.read_schedule(schedule(CURVES[curve], 400, 100), 2), schedule(CURVES[curve], total, 1)
    resizing = schedules.Resizing(holders, saved, finished_epochs=1, default=0.5, ratio=3 if scale == 3 else 0.5)
    assert resizing.scale == scale
    moved = schedules.replay(holders, schedules.read_rates(holders), resizing.convert_scheduler_steps() or [100])
    assert schedules.read_rates(holders) == schedules.read_rates(schedule(CURVES[curve], total, 1))
    assert moved == schedules.read_rates(schedule(CURVES[curve], total, round(100 * scale)))


@pytest.mark.parametrize("given", [0, 1, 800, 802, 1699])
def test_the_last_step_is_that_of_the_schedule(given):
    """A pass has 3,400 batches: 1,700 for each of two ranks, and 1,134 for each of three."""
    curve, moved = CURVES["one cycle"], given * 2 // 3
    resizing = schedules.Resizing(
        schedule(curve, 3 * 1134, 0), schedules.read_schedule(schedule(curve, 3 * 1700, 1700 + given), 2), 1, 2 / 3
    )
    resizing.align(1700 + given, given, moved)
    assert resizing.convert_scheduler_steps() == [1134 + moved]


@pytest.mark.parametrize("total", [100, 250, 600])
def test_more_or_fewer_epochs_do_not_move_the_place_at_another_size(total):
    saved = schedules.read_schedule(schedule(CURVES["cosine"], 400, 150), 2)
    assert schedules.Resizing(
        schedule(CURVES["cosine"], total, 0), saved, finished_epochs=1, default=0.5
    ).convert_scheduler_steps() == [75]


def test_the_epochs_of_a_trainer_tell_its_size_from_its_length():
    holders = schedule(CURVES["cosine"], 400, 150)
    assert (
        schedules.Resizing(holders, schedules.read_schedule(holders, 2, 400), 0, 0.5, total=400, stretch=2).scale == 0.5
    )


def test_only_what_counts_steps_is_moved():
    by_pass = lambda one, _: StepLR(one, 2)
    saved = schedules.read_schedule(schedule(by_pass, 0, 3), 2)
    resizing = schedules.Resizing(schedule(by_pass, 0, 0), saved, finished_epochs=3, default=2)
    variables = SavedVariables({"epoch": 3, "step": 101, "best": 17}, first={"epoch": 0, "step": 1, "best": 0})
    resizing.convert_script_counters(variables, 100)
    assert resizing.convert_scheduler_steps() is None and variables.numbers == {"epoch": 3, "step": 201, "best": 17}


# ---- with a cluster ------------------------------------------------------------------------------------------


def make_model(width=32):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(16, width), nn.Linear(width, 4))


def note(folder, numbers, rate):
    """Records a batch. The first job goes on slowly from the middle, until it is stopped."""
    name = f"{os.environ.get('NEXUS_JOB_ID')}-{os.environ.get('NEXUS_RANK')}-{os.environ.get('NEXUS_PROCESS')}"
    with Path(folder, f"{name}.batches").open("a") as file:
        print(json.dumps([time.time(), numbers.tolist(), float(rate)]), file=file)
    time.sleep(0.005)
    if not Path(folder, "resumed").exists() and len(read_batches(folder)) > 0.45 * EPOCHS * len(DATA) / BATCH:
        print("middle")
        time.sleep(0.1)


def read_batches(folder):
    return [line for path in Path(folder).glob("*.batches") for line in path.read_text().splitlines()]


def step(folder, model, optimizer, scheduler, batch, run=None):
    x, y, numbers = batch
    optimizer.zero_grad()
    loss = nn.functional.cross_entropy(model(x), y)
    loss.backward()
    if not (run and run.is_void):
        note(folder, numbers, optimizer.param_groups[0]["lr"])
    optimizer.step()
    scheduler.step()
    return loss


def own_loop(folder, how):
    data = TensorDataset(X[960:], Y[960:], torch.arange(960)) if Path(folder, "other data").exists() else DATA
    net, loader = make_model(48 if Path(folder, "wider").exists() else 32), DataLoader(data, BATCH, shuffle=True)
    model, optimizer = net, torch.optim.AdamW(net.parameters(), 0.005)
    if int(os.environ.get("NEXUS_PROCESSES", "1")) > 1:
        torch.distributed.init_process_group("gloo")
        model = nn.parallel.DistributedDataParallel(net)
    if how == "ddp":
        model, run = nexus.torch.DistributedDataParallel(net, optimizer, loader), None
    else:
        run = nexus.torch.diloco(model, optimizer, loader, every=5)
    total = EPOCHS * len(loader)
    scheduler = LambdaLR(optimizer, lambda done: 1 - done / total)
    for _ in range(EPOCHS):
        for batch in loader:
            loss = step(folder, model, optimizer, scheduler, batch, run)  # noqa: F841 - Nexus reads it
    return net


def explicit(folder, _):
    model, loader = make_model(), DataLoader(DATA, BATCH, shuffle=True)
    optimizer = torch.optim.AdamW(model.parameters(), 0.005)
    run = nexus.torch.DiLoCo(model, optimizer, every=5)
    batches = run.batches(loader)
    scheduler = run.state["scheduler"] = LinearLR(optimizer, 1, 0, EPOCHS * len(batches))
    with run:
        for _ in run.epochs(EPOCHS):
            for batch in batches:
                run.report(loss=step(folder, model, optimizer, scheduler, batch).item())
                run.step()
    return model


def hugging_face(folder, _):
    import transformers

    class Trainer(transformers.Trainer):
        def compute_loss(self, model, inputs, **_):
            note(folder, inputs["number"], self.optimizer.param_groups[0]["lr"])
            return nn.functional.cross_entropy(model(inputs["x"]), inputs["y"])

    arguments = transformers.TrainingArguments(
        "out",
        num_train_epochs=EPOCHS,
        per_device_train_batch_size=BATCH,
        learning_rate=0.005,
        save_strategy="no",
        report_to=[],
        disable_tqdm=True,
        use_cpu=True,
        remove_unused_columns=False,
        max_grad_norm=0,
    )
    trainer = Trainer(
        make_model(), arguments, train_dataset=[{"x": x, "y": y, "number": number} for x, y, number in DATA]
    )
    nexus.torch.diloco(trainer, every=5)
    metrics = trainer.train().metrics
    if hasattr(trainer, "_initial_global_step") and os.environ.get("NEXUS_RESUMED"):
        assert metrics["train_samples_per_second"] * metrics["train_runtime"] < 0.7 * EPOCHS * len(
            DATA
        )  # not those of the former job
    return trainer.model


def lightning(folder, _):
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make_model()

        def training_step(self, batch):
            note(folder, batch[2], self.trainer.optimizers[0].param_groups[0]["lr"])
            return nn.functional.cross_entropy(self.net(batch[0]), batch[1])

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters(), 0.005)
            return [optimizer], [
                {"scheduler": LinearLR(optimizer, 1, 0, self.trainer.estimated_stepping_batches), "interval": "step"}
            ]

    trainer, module = (
        lightning.Trainer(max_epochs=EPOCHS, logger=False, enable_checkpointing=False, enable_progress_bar=False),
        Module(),
    )
    nexus.torch.diloco(trainer, every=5)
    trainer.fit(module, DataLoader(DATA, BATCH, shuffle=True))
    return module.net


LOOPS = {"lines": own_loop, "ddp": own_loop, "class": explicit, "trainer": hugging_face, "lightning": lightning}


def train(folder, how):
    print("result", measure(LOOPS[how](folder, how)))


def measure(model):
    """On the trained data. On so few other samples, the order of the batches alone moves the loss by nearly 1 %."""
    return nn.functional.cross_entropy(model(X[:960]), Y[:960]).item()


def train_alone():
    model, loader = make_model(), DataLoader(DATA, 2 * BATCH, shuffle=True)
    optimizer = torch.optim.AdamW(model.parameters(), 0.005)
    scheduler = LinearLR(optimizer, 1, 0, EPOCHS * len(loader))
    for x, y, _ in (batch for _ in range(EPOCHS) for batch in loader):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
        scheduler.step()
    return model


def submit(cluster, ranks, *program):
    least, _, most = ranks.partition("x")[0].partition(":")
    gang = {"min": int(least), "max": int(most), "elastic": True} if most else {"min": int(least)}
    return cluster.submit(*program, gang=gang, **{"processes": 2} if "x" in ranks else {})


def stop_in_the_middle(cluster, folder, job):
    cluster.wait_for(job, 0, "middle")
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    (folder / "resumed").touch()
    return job


def resume(cluster, job, ranks):
    printed = cluster.nexus(
        "job", "resume", job, "--ranks", ranks.partition("x")[0], *["--processes", "2"] * ("x" in ranks)
    )
    return next(name for name in re.findall(r"(?:train|slide)-\d+", printed) if name != job)


def read_result(cluster, job):
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    return float(re.findall("^result (.*)", cluster.logs(job, 0), re.MULTILINE)[0])


def list_models(cluster, job):
    return json.loads(cluster.nexus("job", "model", job, "--list", "--json"))["models"]


@pytest.mark.parametrize(
    ("how", "before", "after"),
    [
        ("lines", "2", "3"),
        *(
            pytest.param(*case.split(), marks=nightly)
            for case in (
                "lines 1:2 3:3",
                "lines 2:2 1:1",
                "lines 1 2",
                "lines 2 1",
                "lines 2 2x2",
                "class 3 1:2",
                "ddp 2 3",
                "trainer 2 3",
                "lightning 2 1:3",
                "lines 1:2 1:2x2",
            )
        ),
    ],
)
def test_a_stopped_training_continues_at_another_size(cluster, tmp_path, how, before, after):
    if how in ("trainer", "lightning"):
        pytest.importorskip("transformers" if how == "trainer" else how)
    first = stop_in_the_middle(cluster, tmp_path, submit(cluster, before, train, str(tmp_path), how))
    trained, newest = len(read_batches(tmp_path)), max(list_models(cluster, first), key=lambda one: one["progress"])
    assert trained - 60 <= newest["progress"] <= trained and 0 < newest["loss"] < 5
    job = resume(cluster, first, after)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0) + cluster.logs(job, 1)

    assert (
        max(one["progress"] for one in list_models(cluster, job)) >= EPOCHS * len(DATA) / BATCH - 4
    )  # the final model
    batches, log = sorted(map(json.loads, read_batches(tmp_path))), cluster.logs(job, 0)
    counts = Counter(number for _, numbers, _ in batches for number in numbers)
    wrong = sum(abs(counts[number] - EPOCHS) for number in range(len(DATA))) / BATCH
    assert wrong <= (130 if "1" in (before, after) or ("x" in before) != ("x" in after) else 60), (
        log
    )  # these have other orders
    for share in (0.6, 0.8, 0.98):
        assert batches[int(share * len(batches))][2] == pytest.approx(0.005 * (1 - share), abs=0.0003), log
    result, expected = read_result(cluster, job), measure(train_alone())
    print(how, before, after, "batches off:", wrong, "loss:", result, expected)
    assert result < (1.05 if "x" in after else 1.02) * expected  # more processes make fewer steps
    if before == "1:2" or how == "trainer":
        size = after if "x" in after else before
        assert result < 1.01 * read_result(cluster, submit(cluster, size, train, str(tmp_path), how))  # undisturbed


@nightly
@pytest.mark.parametrize(("how", "ranks"), [("lines", "2"), ("lines", "1:2"), ("ddp", "2")])
def test_another_model_or_other_data_is_refused(cluster, tmp_path, how, ranks):
    first = stop_in_the_middle(cluster, tmp_path, submit(cluster, ranks, train, str(tmp_path), how))
    (tmp_path / "wider").touch()
    job = resume(cluster, first, ranks)
    assert cluster.wait(
        job
    ) == "failed" and "the checkpoint is of another model: it differs in 0.weight" in cluster.nexus("job", "show", job)
    (tmp_path / "wider").rename(tmp_path / "other data")
    job = resume(cluster, first, ranks)
    assert cluster.wait(job) == "failed" and "has other data" in cluster.nexus("job", "show", job)


def slide(folder):
    """In the first job, the weight grows by 1 in each step of each rank. Afterwards only the outer momentum moves it."""
    model, is_resumed = nn.Linear(1, 1, bias=False), Path(folder, "resumed").exists()
    optimizer = torch.optim.SGD(model.parameters(), 1)
    with nexus.torch.DiLoCo(model, optimizer, every=2, outer_lr=1, outer_momentum=0.8) as run:
        for step, _ in enumerate(run.batches(DataLoader(range(1200)))):
            if step == 0:
                print("first", model.weight.item())
            if step == 100:
                print("middle")
            model.weight.grad = torch.full((1, 1), 0.0 if is_resumed else -1.0)
            optimizer.step()
            time.sleep(0.002 if is_resumed else 0.03)
            run.step()
    print("last", model.weight.item())


@nightly
@pytest.mark.parametrize(("before", "after"), [("2", "3"), ("2", "1:2"), ("1:2", "1:2")])
def test_the_outer_momentum_continues(cluster, tmp_path, before, after):
    first = stop_in_the_middle(cluster, tmp_path, submit(cluster, before, slide, str(tmp_path)))
    job = resume(cluster, first, after)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    log = cluster.logs(job, 0) + cluster.logs(job, 1)  # either may begin first
    began, ended = (min(map(float, re.findall(f"^{word} (.*)", log, re.MULTILINE))) for word in ("first", "last"))
    # A cycle has two steps, so the momentum is 2 / (1 - 0.8). It moves the weight by 0.8 ** 2 / (1 - 0.8) times that.
    assert ended - began == pytest.approx(32, rel=0.3 if ":" in before else 0.001), cluster.logs(first, 0)
