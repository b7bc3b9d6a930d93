"""Trainers in elastic jobs: their steps, schedules, tests and checkpoints follow the progress of the group."""

import json
import math
import time
from collections import Counter
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch
from conftest import until
from test_assumptions import INPUTS, RANK, loss, make, show
from test_elastic import ATTEMPT, NUMBERED, TARGETS, die, finish, linear, lines, mark, submit, wait_for
from test_trainers import needs
from torch.utils.data import DataLoader, IterableDataset

import nexus.torch

EPOCHS, ACCUMULATION = 4, 3
STEPS = 22  # of an epoch: 64 batches
SAMPLES = 960  # of a training with max_steps


def choose_batches(how):
    """Returns the batch size and the accumulation. With "unequal", rank 1 has steps of 10 samples instead of 12."""
    return (5, 2) if "unequal" in how and RANK else (4, ACCUMULATION)


def choose_max_steps(how):
    batch_size, accumulation = choose_batches(how)
    if how in ("stream", "steps", "unequal, equal steps"):
        return 80
    return SAMPLES // (batch_size * accumulation) if how == "unequal steps" else -1


class Story:
    """Rank 1 joins in the second epoch, and trains beside rank 0. That is killed, and returns after the end."""

    def __init__(self, folder, how):
        self.folder, self.is_alone, self.steps, self.samples = folder, how == "alone", 0, []

    def begin(self):
        if RANK or ATTEMPT:
            wait_for(self.folder, "middle" if RANK else "finished")

    def step(self, step, trains, rate):
        """The optimizer is about to make a step."""
        samples, self.samples = self.samples, []
        if not trains:
            return
        print("step", json.dumps([step, rate, samples]))
        self.steps += 1
        if self.is_alone:
            return
        time.sleep(0.05)
        if RANK:
            mark(self.folder, "joined")
            if step > 45:
                wait_for(self.folder, "killed")
        elif self.steps == 27:
            mark(self.folder, "middle")
            wait_for(self.folder, "joined")
        elif step > 55:
            mark(self.folder, "killed")
            die()

    def end(self, model, *more):
        print("result", json.dumps([float(loss(model.eval(), INPUTS, TARGETS)), *more]))
        show(model)
        mark(self.folder, "finished")


class Stream(IterableDataset):
    def __init__(self, samples):
        self.samples = samples

    def __iter__(self):
        return iter(self.samples)


def hugging_face(folder, how):
    import transformers

    story = Story(folder, how)

    class Model(torch.nn.Module):
        main_input_name = "x"

        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels, numbers):
            story.samples += numbers.tolist() if self.training else []
            return {"loss": loss(self.net, x, labels)}

    class Watcher(transformers.TrainerCallback):
        def on_optimizer_step(self, args, state, control, model, optimizer, **_):
            story.step(state.global_step, next(model.parameters()).grad is not None, optimizer.param_groups[0]["lr"])

        def on_step_end(self, args, state, control, **_):
            seen.append(state.global_step)

    seen = []
    samples = [{"x": x, "labels": y, "numbers": number} for x, y, number in NUMBERED]
    batch_size, accumulation = choose_batches(how)
    arguments = transformers.TrainingArguments(
        f"{folder}/trainer",
        per_device_train_batch_size=batch_size,
        gradient_accumulation_steps=accumulation,
        learning_rate=0.01,
        num_train_epochs=EPOCHS,
        max_steps=choose_max_steps(how),
        logging_steps=5,
        include_num_input_tokens_seen="all",
        save_steps=20,
        eval_strategy="steps" if how == "steps" else "epoch",
        eval_steps=16,
        disable_tqdm=True,
        use_cpu=True,
    )
    trainer = transformers.Trainer(
        Model(),
        arguments,
        train_dataset=Stream(samples) if how == "stream" else samples,
        eval_dataset=samples[:32],
        callbacks=[Watcher()],
    )
    story.begin()
    nexus.torch.diloco(trainer, every=4)
    trainer.train()
    seen = [step for step in seen if step]  # a rank that catches up is at step 0
    assert set(seen) == set(range(seen[0], trainer.state.global_step + 1)), seen
    tokens_per_step = INPUTS.shape[1] * batch_size * accumulation
    assert trainer.state.num_input_tokens_seen == pytest.approx(trainer.state.global_step * tokens_per_step, rel=0.05)
    history = trainer.state.log_history
    assert all(0 < one["loss"] < 3 for one in history if "loss" in one), history
    story.end(
        trainer.model.net,
        trainer.state.global_step,
        [one["step"] for one in history if "eval_loss" in one],
        sorted(int(path.name.split("-")[1]) for path in Path(folder).glob("trainer/checkpoint-*")),
    )


def lightning(folder, how):
    import lightning

    story, tested = Story(folder, how), []

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def training_step(self, batch, number):
            story.samples += batch[2].tolist()
            return loss(self.net, *batch[:2])

        def on_before_optimizer_step(self, optimizer):
            story.step(
                self.global_step, next(self.parameters()).grad is not None, self.lr_schedulers()[0].get_last_lr()[0]
            )

        def validation_step(self, batch, number):
            self.log("val/loss", loss(self.net, *batch[:2]))
            tested.extend([] if trainer.sanity_checking else [self.global_step])

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters(), 0.01)
            return [optimizer], [
                {"scheduler": linear(optimizer, trainer.estimated_stepping_batches), "interval": "step"},
                torch.optim.lr_scheduler.StepLR(optimizer, 1, 1.0),
            ]

    saver = lightning.pytorch.callbacks.ModelCheckpoint(
        f"{folder}/lightning", "{step}", save_top_k=-1, every_n_train_steps=20
    )
    (batch_size, accumulation), max_steps = choose_batches(how), choose_max_steps(how)
    limits = {"max_steps": max_steps} if max_steps > 0 else {"max_epochs": EPOCHS}
    module = Module()
    trainer = lightning.Trainer(
        **limits,
        accumulate_grad_batches=accumulation,
        accelerator="cpu",
        logger=False,
        enable_progress_bar=False,
        enable_model_summary=False,
        callbacks=[saver],
    )
    story.begin()
    nexus.torch.diloco(trainer, every=4)
    loader = DataLoader(Stream(NUMBERED), 4) if how == "stream" else DataLoader(NUMBERED, batch_size, shuffle=True)
    trainer.fit(module, loader, DataLoader(NUMBERED, 256))
    assert max_steps > 0 or module.lr_schedulers()[1].last_epoch == trainer.current_epoch == EPOCHS
    saved = {int(path.stem.split("=")[1].split("-")[0]) for path in Path(folder).glob("lightning/*")}
    story.end(module.net, trainer.global_step, tested, sorted(saved))


def accelerate(folder, how):
    import accelerate

    batch_size, accumulation = choose_batches(how)
    story, accelerator = Story(folder, how), accelerate.Accelerator(cpu=True, gradient_accumulation_steps=accumulation)
    model, optimizer, _ = make()
    model, optimizer, loader = accelerator.prepare(model, optimizer, DataLoader(NUMBERED, batch_size, shuffle=True))
    story.begin()
    run = nexus.torch.diloco(model, optimizer, loader, every=12)
    scheduler = accelerator.prepare(linear(optimizer, EPOCHS * math.ceil(len(loader) / accumulation)))
    for _ in range(EPOCHS):
        for x, y, numbers in loader:
            with accelerator.accumulate(model):
                trains = not run.is_void
                story.samples += numbers.tolist()
                accelerator.backward(loss(model, x, y))
                optimizer.step()
                if accelerator.sync_gradients:
                    story.step(scheduler.scheduler.last_epoch, trains, scheduler.get_last_lr()[0])
                scheduler.step()
                optimizer.zero_grad()
    story.end(model, scheduler.scheduler.last_epoch, [], [])


TRAINERS = [pytest.param(hugging_face, marks=needs("transformers")), pytest.param(lightning, marks=needs("lightning"))]
ACCELERATE = pytest.param(accelerate, marks=needs("accelerate"))


def read(text, word):
    return [json.loads(line) for line in lines(text, word)]


@pytest.mark.parametrize("function", [*TRAINERS, ACCELERATE])
def test_one_rank_trains_as_without_nexus(cluster, tmp_path, function):
    text = finish(cluster, submit(cluster, function, str(tmp_path), "alone", ranks=(1, 1)))[0, 0]
    steps, total = read(text, "step"), EPOCHS * STEPS
    assert [step for step, *_ in steps] == list(range(total))
    assert [rate for _, rate, _ in steps] == pytest.approx([0.01 * (1 - step / total) for step in range(total)])
    assert Counter(sample for *_, samples in steps for sample in samples) == dict.fromkeys(range(len(INPUTS)), EPOCHS)
    _, step, tested, saved = read(text, "result")[0]
    assert step == total and (function is accelerate or tested == [22, 44, 66, 88] and saved[:4] == [20, 40, 60, 80])


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["epochs", "steps", "stream"])
@pytest.mark.parametrize("function", TRAINERS)
def test_ranks_join_and_leave(cluster, tmp_path, function, how):
    logs = finish(cluster, submit(cluster, function, str(tmp_path), how))
    total = EPOCHS * STEPS if how == "epochs" else 80
    steps = read(logs[0, 0], "step") + read(logs[1, 0], "step")
    assert total <= len(steps) <= total + 15 and not read(logs[0, 1], "step"), logs
    assert all(abs(rate - 0.01 * (1 - step / total)) < 0.001 for step, rate, _ in steps[:27] + steps[-15:]), steps
    assert len({sample for *_, samples in steps for sample in samples}) == len(INPUTS)
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final")
    (error, step, tested, _), (_, last, _, saved) = read(logs[1, 0], "result")[0], read(logs[0, 1], "result")[0]
    assert error < 0.2 and step == last == total, logs
    assert saved[0] == 20 and saved[1] in (40, STEPS * -(-40 // STEPS)), (
        logs
    )  # the other rank may end the epoch meanwhile
    assert function is lightning or saved[-1] == total
    if how == "epochs":
        assert tested == [22, 44, 66, 88][function is lightning :], tested  # Only the log_history is shared.
    elif function is hugging_face and how == "steps":
        assert tested[-3:] == [48, 64, 80], tested


@pytest.mark.nightly
@needs("accelerate")
def test_ranks_with_accelerate_join_and_leave(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, accelerate, str(tmp_path), "epochs"))
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final")
    error, step, *_ = read(logs[1, 0], "result")[0]
    assert error < 0.2 and abs(step - EPOCHS * STEPS) <= EPOCHS, logs


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["unequal epochs", "unequal steps"])
@pytest.mark.parametrize("function", TRAINERS)
def test_trainers_with_different_steps_share_the_samples(cluster, tmp_path, function, how):
    logs = finish(cluster, submit(cluster, function, str(tmp_path), how))
    totals, samples = ((88, 104), EPOCHS * len(INPUTS)) if how == "unequal epochs" else ((80, 96), SAMPLES)
    steps = [read(logs[rank, 0], "step") for rank in range(2)]
    counts = Counter(sample for own in steps for *_, trained in own for sample in trained)
    assert min(counts.values()) >= samples // len(INPUTS) and len(counts) == len(INPUTS), logs
    assert 0.95 * samples <= sum(counts.values()) <= samples + len(INPUTS), logs
    assert all(abs(rate - 0.01 * (1 - step / totals[1])) < 0.001 for step, rate, _ in steps[1][-15:]), steps
    assert [read(logs[key], "result")[0][1] for key in ((0, 1), (1, 0))] == list(totals)
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final") and read(logs[1, 0], "result")[0][0] < 0.2


@pytest.mark.nightly
@needs("transformers")
def test_one_max_steps_for_different_steps_is_refused(cluster, tmp_path):
    job = submit(cluster, hugging_face, str(tmp_path), "unequal, equal steps")
    until(lambda: "max_steps counts" in cluster.nexus("job", "logs", job, check=False))
    mark(tmp_path, "joined")
    assert "which is 10 samples here and 12 there" in finish(cluster, job, "failed")[1, 0]


@pytest.mark.nightly
@needs("accelerate")
def test_ranks_with_accelerate_have_different_batches(cluster, tmp_path):
    logs = finish(cluster, submit(cluster, accelerate, str(tmp_path), "unequal epochs"))
    assert lines(logs[0, 1], "final") == lines(logs[1, 0], "final")
    error, step, *_ = read(logs[1, 0], "result")[0]
    assert error < 0.2 and abs(step - EPOCHS * 26) <= EPOCHS, logs


@needs("lightning")
@pytest.mark.parametrize("fused", [False, True])
def test_a_void_batch_of_lightning_with_a_scaler_changes_no_weight(fused):
    """On processors Lightning replaces 16-mixed by bfloat16, so the test gives it a scaler."""
    import lightning.pytorch as lightning

    from nexus.torch.trainers.lightning.elastic import ElasticLightningCallback

    hooks, changes = Mock(), []

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight = torch.nn.Parameter(torch.ones(2))

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), lr=0.1, fused=fused)

        def training_step(self, batch, index):
            hooks._run.is_void, self.before = index in (0, 2, 3), self.weight.tolist()
            return None if index == 3 else (self.weight * batch).sum()

        def on_before_optimizer_step(self, optimizer):
            ElasticLightningCallback.on_before_optimizer_step(hooks, self.trainer, self, optimizer)

        def on_train_batch_end(self, *_):
            changes.append(self.weight.tolist() != self.before)

    precision = lightning.plugins.MixedPrecision("16-mixed", "cpu", torch.amp.GradScaler("cpu"))
    trainer = lightning.Trainer(accelerator="cpu", max_epochs=1, plugins=[precision], barebones=True)
    trainer.fit(Module(), torch.utils.data.DataLoader(torch.ones(5, 2)))
    assert changes == [False, True, False, False, True]
