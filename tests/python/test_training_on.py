"""A job that resumes another trains with the changes of its script, in each kind of job and of loop."""

import json
import os
import re
import signal
import struct
import sys
import time
from pathlib import Path

import pytest
import torch
from torch import nn
from torch.optim.lr_scheduler import LambdaLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch

nightly = pytest.mark.nightly
X = torch.randn(96, 8, generator=torch.Generator().manual_seed(1))
DATA, BATCH = TensorDataset(X, X[:, :2].sum(1, keepdim=True)), 4
BATCHES = len(DATA) // BATCH


class Script:
    """The settings of a job are in a file, and the job records the settings of each step that counts."""

    def __init__(self, folder):
        vars(self).update(json.loads(Path(folder, "settings").read_text()), folder=folder)
        torch.manual_seed(0)
        self.model, self.loader = nn.Linear(8, 1), DataLoader(DATA, BATCH, shuffle=True)

    def make_optimizer(self):
        return torch.optim.AdamW(self.model.parameters(), self.rate, weight_decay=self.decay)

    def record(self, optimizer, is_void):
        group, name = optimizer.param_groups[0], f"{os.environ['NEXUS_JOB_ID']}-{os.environ['NEXUS_RANK']}.steps"
        with Path(self.folder, name).open("a") as file:
            file.write("" if is_void else json.dumps([time.time(), group["lr"], group["weight_decay"]]) + "\n")
        time.sleep(0.02 if self.epochs > 100 else 0)

    def find_loss(self, x, y, optimizer, is_void):
        self.record(optimizer, is_void)
        return nn.functional.mse_loss(self.model(x), y)

    def step(self, x, y, optimizer, run):
        optimizer.zero_grad()
        nn.functional.mse_loss(self.model(x), y).backward()
        optimizer.step()
        self.record(optimizer, getattr(run, "is_void", run.replaying))

    def tell(self, word):
        print(word, sum(one.double().sum().item() for one in self.model.parameters()))


def lines(script, how):
    """Its scheduler steps after each epoch, and its variables are gone when the final checkpoint is written."""
    optimizer, epochs, trained = script.make_optimizer(), script.epochs, 0
    if how == "ddp":
        net, run = script.model, nexus.torch.DistributedDataParallel(script.model, optimizer, script.loader)
        script.model = run
    else:
        net, run = script.model, nexus.torch.diloco(script.model, optimizer, script.loader, every=4)
    script.tell("first")
    scheduler = LambdaLR(optimizer, lambda epoch: 1 - epoch / epochs)
    for epoch in range(epochs):
        for x, y in script.loader:
            script.step(x, y, optimizer, run)
            trained += 1
        scheduler.step()
        print("epoch", epoch, "is over after", trained)
    script.model = net


def steps(script, _):
    optimizer = script.make_optimizer()
    run = nexus.torch.diloco(script.model, optimizer, every=4)
    script.tell("first")
    total = script.epochs * BATCHES
    scheduler = LambdaLR(optimizer, lambda step: 1 - step / total)
    for _ in range(run.steps, total):
        x, y = DATA[torch.randint(len(DATA), (BATCH,))]
        script.step(x, y, optimizer, run)
        scheduler.step()
    run.merge()


def explicit(script, _):
    optimizer = script.make_optimizer()
    scheduler = LambdaLR(optimizer, lambda epoch: 1 - epoch / script.epochs)
    run = nexus.torch.DiLoCo(script.model, optimizer, every=4, state={"scheduler": scheduler})
    script.tell("first")
    with run:
        for epoch in run.epochs(script.epochs):
            for x, y in run.batches(script.loader):
                script.step(x, y, optimizer, run)
                run.step()
            scheduler.step()
            print("epoch", epoch, "is over")


def hugging_face(script, how):
    import transformers

    class Trainer(transformers.Trainer):
        def compute_loss(self, model, inputs, **_):
            return script.find_loss(inputs["x"], inputs["y"], self.optimizer, run.is_void)

    arguments = transformers.TrainingArguments(
        "out",
        num_train_epochs=script.epochs,
        per_device_train_batch_size=BATCH,
        learning_rate=script.rate,
        max_steps=int(script.epochs * BATCHES) if "steps" in how else -1,
        weight_decay=script.decay,
        save_strategy="no",
        report_to=[],
        disable_tqdm=True,
        use_cpu=True,
        remove_unused_columns=False,
    )
    trainer = Trainer(script.model, arguments, train_dataset=[{"x": x, "y": y} for x, y in DATA])
    run = nexus.torch.diloco(trainer, every=4)
    trainer.train()


def lightning(script, how):
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = script.model

        def training_step(self, batch):
            return script.find_loss(*batch, self.trainer.optimizers[0], run.is_void)

        def configure_optimizers(self):
            optimizer, total = script.make_optimizer(), self.trainer.estimated_stepping_batches
            return [optimizer], [{"scheduler": LambdaLR(optimizer, lambda step: 1 - step / total), "interval": "step"}]

    length = {"max_steps": int(script.epochs * BATCHES)} if "steps" in how else {"max_epochs": script.epochs}
    trainer = lightning.Trainer(**length, logger=False, enable_checkpointing=False, enable_progress_bar=False)
    run = nexus.torch.diloco(trainer, every=4)
    trainer.fit(Module(), script.loader)


LOOPS = {
    "lines": lines,
    "ddp": lines,
    "steps": steps,
    "class": explicit,
    "trainer": hugging_face,
    "lightning": lightning,
}


def train(folder, how):
    script = Script(folder)
    LOOPS[how.partition("-")[0]](script, how)
    script.tell("last")


class Jobs:
    """A job, and those that resume it."""

    def __init__(self, cluster, folder, how, ranks, program=train):
        self.program = program
        if how.startswith(("trainer", "lightning")):
            pytest.importorskip("transformers" if how.startswith("trainer") else "lightning")
        self.cluster, self.folder, self.how, self.ranks, self.job = cluster, folder, how, ranks, ""

    def start(self, *options, **settings):
        (self.folder / "settings").write_text(json.dumps({"rate": 0.02, "decay": 0.01, **settings}))
        least, _, most = self.ranks.partition(":")
        gang = {"min": int(least), "max": int(most), "elastic": True} if most else {"min": int(least)}
        if self.job:
            printed = self.cluster.nexus("job", "resume", self.job, *options)
            self.job = next(name for name in re.findall(rf"{self.program.__name__}-\d+", printed) if name != self.job)
        else:
            self.job = self.cluster.submit(self.program, str(self.folder), self.how, gang=gang, restart={"attempts": 1})

    def stop_after(self, count):
        while len(self.read_steps()) < count:
            assert self.cluster.phase(self.job) != "failed", self.cluster.logs(self.job, 0)
            time.sleep(0.1)
        self.cluster.nexus("job", "stop", self.job)
        self.cluster.wait(self.job)

    def finish(self):
        """Returns the log of rank 0."""
        assert self.cluster.wait(self.job) == "succeeded", self.cluster.nexus("job", "logs", self.job)
        return self.cluster.logs(self.job, 0)

    def run(self, *options, **settings):
        self.start(*options, **settings)
        return self.finish()

    def read_steps(self):
        """Returns the rate and the weight decay of each step of all ranks."""
        files = self.folder.glob(f"{self.job}-*.steps")
        return [step[1:] for step in sorted(json.loads(line) for one in files for line in one.read_text().splitlines())]


def read_sum(log, word):
    return float(re.findall(f"^{word} (.*)", log, re.MULTILINE)[-1])


def list_cases(first, *others):
    return [*([first.split()] if first else []), *(pytest.param(*case.split(), marks=nightly) for case in others)]


@pytest.mark.parametrize(
    ("how", "ranks"),
    list_cases(
        "lines 1",
        "lines 2",
        "lines 1:1",
        "ddp 2",
        "steps 2",
        "steps 1:1",
        "class 2",
        "class 1:1",
        "trainer 1",
        "trainer 1:1",
        "trainer-steps 1:1",
        "lightning 1",
        "lightning 1:1",
        "lightning-steps 1",
    ),
)
def test_a_job_that_has_succeeded_trains_on_with_the_changes_of_its_script(cluster, tmp_path, how, ranks):
    jobs, epochs = Jobs(cluster, tmp_path, how, ranks), 2.5 if how.endswith("-steps") else 2
    before = read_sum(jobs.run(epochs=epochs), "last")
    log = jobs.run(epochs=4, rate=0.002, decay=0.5)
    rates, decays = zip(*jobs.read_steps())
    width = 2 if (how, ranks) == ("steps", "2") else 1  # without a loader each rank makes all steps
    assert len(rates) == (4 - epochs) * BATCHES * width and set(decays) == {0.5}, log
    first, last = 0.002 * (1 - epochs / 4), 0.002 / (4 if how in ("lines", "ddp", "class") else 4 * BATCHES)
    assert rates[-1] == pytest.approx(last) and max(rates) <= first * 1.0001, log
    assert ":" in ranks or rates[0] == pytest.approx(first)  # the optimizer of an elastic job warms up
    assert "the script has changed the learning rate from 0.02 to 0.002" in log
    assert "the script has changed weight_decay of the optimizer from 0.01 to 0.5" in log
    if how in ("class", "trainer", "lightning"):
        assert "the script has changed the number of epochs from 2 to 4" in log
    if how in ("lines", "ddp") and ":" not in ranks:
        assert f"epoch 3 is over after {4 * BATCHES // (2 if how == 'ddp' else 1)}" in log
    if "first" in log.split():
        assert read_sum(log, "first") == before
    if (how, ranks) != ("lines", "1"):
        assert read_sum(jobs.run(epochs=4, rate=0.002, decay=0.5), "last") == read_sum(log, "last")
        assert not jobs.read_steps()


@nightly
@pytest.mark.parametrize(
    ("how", "ranks"),
    [case.split() for case in ("lines 1", "lines 2", "lines 1:2", "ddp 2", "class 1", "trainer 1", "lightning 1")],
)
def test_a_script_with_fewer_epochs_ends_with_the_trained_model(cluster, tmp_path, how, ranks):
    jobs = Jobs(cluster, tmp_path, how, ranks)
    jobs.start(epochs=1000)
    jobs.stop_after(4.5 * BATCHES)
    cluster.nexus("job", "model", jobs.job, str(tmp_path / "before"))
    log = jobs.run(epochs=2)
    assert not jobs.read_steps()
    assert "it has trained nothing" in log or "the number of epochs from 1000 to 2" in log, log
    cluster.nexus("job", "model", jobs.job, str(tmp_path / "after"))
    before, after = ((tmp_path / name).read_bytes()[-36:] for name in ("before", "after"))  # nine weights
    assert before == after
    if how != "ddp":  # there the script sees the model after its last epoch
        assert read_sum(log, "last") == pytest.approx(sum(struct.unpack("<9f", after)), abs=0.02)


def linger(folder, _):
    """Like Lightning, it handles the stop signal itself, and makes one more step if that comes between two steps."""
    script, signals = Script(folder), []
    signal.signal(signal.SIGTERM, lambda *_: signals.append(True))
    optimizer = script.make_optimizer()
    with nexus.torch.DiLoCo(script.model, optimizer, every=1000) as run:
        for epoch in run.epochs(script.epochs):
            for number, (x, y) in enumerate(run.batches(script.loader), 1):
                is_last = bool(signals)
                script.step(x, y, optimizer, run)
                run.step()
                if is_last:
                    sys.exit(1)
                while script.waits and (epoch, number) == (1, 10) and not (signals and run.stopping):
                    time.sleep(0.05)


def test_a_step_after_the_stop_signal_does_not_lose_the_state_that_the_stop_has_saved(cluster, tmp_path):
    jobs = Jobs(cluster, tmp_path, "class", "1", linger)
    jobs.start(epochs=2, waits=True)
    jobs.stop_after(BATCHES + 10)
    assert len(jobs.read_steps()) == BATCHES + 11
    log = jobs.run(waits=False, epochs=2)
    assert len(jobs.read_steps()) == BATCHES - 10, log


@nightly
@pytest.mark.parametrize(("before", "after"), [("2", "2"), ("1:2", "1:2"), ("1", "2"), ("2", "1:2")])
def test_the_changes_survive_a_restart(cluster, tmp_path, before, after):
    def wait_for_steps(count):
        path = tmp_path / f"{jobs.job}-{int(after[-1]) - 1 if jobs.job != first else 0}.steps"
        while not path.exists() or len(path.read_text().splitlines()) < count:
            assert cluster.phase(jobs.job) != "failed", cluster.nexus("job", "logs", jobs.job)
            time.sleep(0.1)
        return len(path.read_text().splitlines())

    jobs = Jobs(cluster, tmp_path, "lines", before)
    jobs.start(epochs=10_000)
    first = jobs.job
    wait_for_steps(30)
    cluster.nexus("job", "stop", jobs.job)
    cluster.wait(jobs.job)
    jobs.start("--ranks", after, epochs=10_000, rate=0.002, decay=0.5)
    count = wait_for_steps(40)
    cluster.kill(jobs.job, 1)
    wait_for_steps(count + 80)
    cluster.nexus("job", "stop", jobs.job)
    cluster.wait(jobs.job)
    rates, decays = zip(*jobs.read_steps())
    assert 0.0019 < min(rates) <= max(rates) <= 0.002 and set(decays) == {0.5}
    assert "rank 1 has restored" in cluster.logs(jobs.job, 1)


def patient(folder, _):
    """It stops early if two tests in a row find no better model."""
    script = Script(folder)
    optimizer, best, stale = script.make_optimizer(), float("inf"), 0
    run = nexus.torch.diloco(script.model, optimizer, script.loader, every=4)
    for epoch in range(script.epochs):
        for x, y in script.loader:
            script.step(x, y, optimizer, run)
        with torch.no_grad():
            loss = nn.functional.mse_loss(script.model(X), DATA.tensors[1]).item()
        best, stale = (loss, 0) if loss < best else (best, stale + 1)
        print("epoch", epoch, "is over")
        if stale == 2:
            break


def counted(folder, _):
    script = Script(folder)
    optimizer, batches = script.make_optimizer(), (batch for _ in range(10_000) for batch in script.loader)
    run = nexus.torch.diloco(script.model, optimizer, script.loader, every=4)
    if script.uses_while:
        number = 0
        while number < script.epochs * BATCHES:
            script.step(*next(batches), optimizer, run)
            number += 1
    else:
        for number in range(script.epochs * BATCHES):  # noqa: B007 - Nexus reads it
            script.step(*next(batches), optimizer, run)
    run.merge()
    print("the optimizer has made", int(optimizer.state[script.model.bias]["step"]), "steps")


@nightly
def test_the_way_to_the_checkpoint_does_not_mislead_a_script(cluster, tmp_path):
    jobs = Jobs(cluster, tmp_path, "lines", "1", patient)
    jobs.start(epochs=1000, rate=1e-4)
    jobs.stop_after(5.5 * BATCHES)
    assert "epoch 39 is over" in jobs.run(epochs=40, rate=1e-4)


@nightly
@pytest.mark.parametrize("ranks", ["1", "2"])
@pytest.mark.parametrize("uses_while", [False, True])
def test_a_loop_over_steps_continues_with_the_steps_of_one_machine(cluster, tmp_path, ranks, uses_while):
    jobs = Jobs(cluster, tmp_path, "lines", ranks, counted)
    jobs.start(epochs=1000, uses_while=uses_while)
    jobs.stop_after(5.5 * BATCHES)
    log = jobs.run(epochs=40, uses_while=uses_while)
    assert f"the optimizer has made {40 * BATCHES // int(ranks)} steps" in log, log
