"""Hugging Face's Trainer, Accelerate and Lightning train with diloco, report their loss, and survive a killed rank."""

import importlib.util
import json
import os
import re
import time
from pathlib import Path

import pytest
import torch
from conftest import until
from test_assumptions import DATA, RANK, RESTART, die, finals, lose_files, loss, make, show
from torch.utils.data import DataLoader, IterableDataset

import nexus.torch


def needs(package):
    return pytest.mark.skipif(not importlib.util.find_spec(package), reason=f"needs the package {package}")


def run(cluster, function, *arguments):
    """Returns what the ranks have printed, and the job."""
    job = cluster.submit(function, *arguments, restart=RESTART)
    phase = cluster.wait(job, 300)
    printed = [cluster.nexus("job", "logs", job, "--rank", str(rank)) for rank in range(2)]
    assert phase == "succeeded", "\n".join(printed)
    return printed, job


def newest_values(cluster, job):
    points = json.loads(cluster.nexus("job", "metrics", job, "--json"))["points"]
    return {point["name"]: point["value"] for point in points}


def connect(trainer, every):
    """A rank that is killed gets no help from the search of the two lines: the callback must name all state."""
    if RANK:
        nexus.torch.trainers.find_connect_function(trainer)(nexus.torch.DiLoCo(every=every), trainer)
    else:
        nexus.torch.diloco(trainer, every=every)


def check(cluster, function, steps, *arguments):
    """Trains with and without a killed rank. Returns the job without one. Its last values may come after its end."""
    calm, job = run(cluster, function, "", *arguments)
    assert len(finals(calm)) == 1 and f"{steps} steps and" in calm[0], calm
    until(lambda: 0 < newest_values(cluster, job).get("loss", 0) < 1)  # about 2 at first
    printed, _ = run(cluster, function, "kill", *arguments)
    assert "rank 1 continues at step" in printed[1] and finals(printed) == finals(calm), printed
    return job


def fail(how, now):
    """ "move": the rank also loses its saved state, as on another worker."""
    if how == "move" and now and RANK == 1 and os.environ["NEXUS_ATTEMPT"] == "0":
        lose_files()
    die(how and now)


class Samples(IterableDataset):
    def __iter__(self):
        return ({"x": x, "labels": y} for _ in range(9) for x, y in DATA)


def hugging_face(how, stream=False, moment=19):
    import transformers

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels):
            return {"loss": loss(self.net, x, labels)}

    class Fault(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **_):
            fail(how, state.global_step / 2 == moment)

    samples = [{"x": x, "labels": y} for x, y in DATA]
    arguments = transformers.TrainingArguments(
        "trainer",
        per_device_train_batch_size=4,
        gradient_accumulation_steps=3,
        max_steps=65,
        learning_rate=0.02,
        eval_strategy="steps",
        eval_steps=17,
        save_steps=35,
        disable_tqdm=True,
        use_cpu=True,
    )
    trainer = transformers.Trainer(
        Model(),
        arguments,
        train_dataset=Samples() if stream else samples,
        eval_dataset=samples[:32],
        callbacks=[Fault()],
    )
    connect(trainer, 4)
    trainer.train()
    fail(how, moment is None)
    assert os.path.isdir("trainer/checkpoint-35") == (RANK == 0)
    tested = [one["step"] for one in trainer.state.log_history if "eval_loss" in one]
    assert trainer.state.global_step == trainer.lr_scheduler.last_epoch == 65 and tested == [17, 34, 51, 65], tested
    show(trainer.model)


@needs("transformers")
def test_hugging_face(cluster):
    job = check(cluster, hugging_face, 33)  # each of the two ranks computes half of max_steps
    until(lambda: "eval_loss" in newest_values(cluster, job))


def own_loader(how):
    """As ms-swift: the sampler has the name of one of Accelerate, and the trainer makes its loader again to resume."""
    import transformers.trainer

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels):
            fail(how, trainer.state.global_step == 54)
            return {"loss": loss(self.net, x, labels)}

    class BatchSamplerShard:
        def __init__(self, skipped):
            self.skipped, self.epoch = skipped, 0

        def __len__(self):
            return 32 - self.skipped

        def __iter__(self):
            order = torch.randperm(256, generator=torch.Generator().manual_seed(self.epoch))
            return iter(order.view(32, 8).tolist()[self.skipped :])

    class Loader(DataLoader):
        def set_epoch(self, epoch):
            self.original.epoch = epoch

    class Trainer(transformers.Trainer):
        def get_train_dataloader(self, skip_batches=0):
            loader = Loader([{"x": x, "labels": y} for x, y in DATA], batch_sampler=BatchSamplerShard(skip_batches))
            loader.original = loader.batch_sampler
            return loader

    transformers.trainer.skip_first_batches = lambda _, count: trainer.get_train_dataloader(skip_batches=count)
    trainer = Trainer(
        Model(),
        transformers.TrainingArguments(
            "trainer", num_train_epochs=3, learning_rate=0.02, disable_tqdm=True, use_cpu=True, save_strategy="no"
        ),
    )
    connect(trainer, 4)
    trainer.train()
    show(trainer.model, trainer.state.global_step)


@pytest.mark.nightly
@needs("transformers")
def test_a_trainer_with_its_own_loader_continues_at_its_batch(cluster):
    check(cluster, own_loader, 48)


def accelerate(how):
    import accelerate

    accelerator = accelerate.Accelerator(cpu=True, gradient_accumulation_steps=3)
    model, optimizer, loader = accelerator.prepare(*make(shuffle=True))
    nexus.torch.diloco(model, optimizer, loader, every=4)
    scheduler = accelerator.prepare(torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.05, total_steps=19))
    for epoch in range(3):
        for number, batch in enumerate(loader):
            fail(how, (epoch, number) == (1, 9))
            with accelerator.accumulate(model):
                accelerator.backward(loss(model, *batch))
                optimizer.step()
                scheduler.step()
                optimizer.zero_grad()
        accelerator.log({"train/epoch": epoch, "note": "text"})
    show(model, *scheduler.get_last_lr())


@pytest.mark.nightly
@needs("accelerate")
def test_accelerate(cluster):
    job = check(cluster, accelerate, 18)
    until(lambda: newest_values(cluster, job).get("train/epoch") == 2)


def lightning(how, stream=False, moment=22):
    import lightning

    class Part(IterableDataset):
        def __iter__(self):
            return (DATA[index] for index in range(trainer.global_rank, 256, trainer.world_size))

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def training_step(self, batch, number):
            fail(how, self.global_step / (1 if stream else 2) == moment)
            return loss(self.net, *batch)

        def validation_step(self, batch, number):
            self.log("val/loss", loss(self.net, *batch) + self.current_epoch)

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters(), 0.02)
            return [optimizer], [torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.8)]

    module, best = Module(), lightning.pytorch.callbacks.ModelCheckpoint(monitor="val/loss")
    average = lightning.pytorch.callbacks.StochasticWeightAveraging(0.01, 1, 2, device="cpu")
    trainer = lightning.Trainer(
        max_epochs=3,
        accumulate_grad_batches=2,
        accelerator="cpu",
        enable_progress_bar=False,
        default_root_dir="lightning",
        callbacks=[best, average],
    )
    connect(trainer, 5)
    loader = DataLoader(Part(), 4) if stream else DataLoader(DATA, 4, shuffle=True)
    trainer.fit(module, loader, DataLoader(DATA, 128))
    fail(how, moment is None)
    assert os.path.exists(best.best_model_path) and ("epoch=0" in best.best_model_path or how == "move")
    assert trainer.global_step == (48 if stream else 96)  # a script that divides its data counts by its rank
    show(module, trainer.global_step, trainer.optimizers[0].param_groups[0]["lr"])


@pytest.mark.nightly
@needs("lightning")
def test_lightning(cluster):
    job = check(cluster, lightning, 48)
    until(lambda: "val/loss" in newest_values(cluster, job))


TRAINERS = [
    pytest.param(hugging_face, 33, marks=needs("transformers")),
    pytest.param(lightning, 48, marks=needs("lightning")),
]


@pytest.mark.nightly
@pytest.mark.parametrize("function, steps", TRAINERS)
def test_streams(cluster, function, steps):
    check(cluster, function, steps, True)


@pytest.mark.nightly
@pytest.mark.parametrize("function, steps", TRAINERS)
@pytest.mark.parametrize("how, moment", [("move", 20), ("move", None), ("kill", None), ("kill", 17), ("kill", 2)])
def test_a_rank_returns_at_any_moment(cluster, function, steps, how, moment):
    printed, _ = run(cluster, function, how, False, moment)
    assert len(finals(printed)) == 1 and f"{steps} steps and" in printed[0], printed


def write_diary(folder, *entry):
    with Path(folder, f"diary {RANK}").open("a") as diary:
        print(json.dumps(entry), file=diary)


def counting_hugging_face(folder, stream):
    """It ends by its tokens, of which each batch has another number."""
    import transformers

    class Model(torch.nn.Module):
        main_input_name = "x"

        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels, attention_mask):
            write_diary(folder, "samples", trainer.state.global_step, x[:, 0].tolist())
            return {"loss": loss(self.net, x, labels)}

    class Budget(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, lr_scheduler, **_):
            fail("NEXUS_RANK" in os.environ, state.global_step == 32)
            counts = state.num_input_tokens_seen, round(state.epoch, 0 if stream else 6), lr_scheduler.get_last_lr()
            write_diary(folder, "step", state.global_step, *counts)
            control.should_training_stop |= state.num_input_tokens_seen >= 2600

        def on_log(self, args, state, control, logs, **_):
            if "loss" in logs:
                write_diary(folder, "log", state.global_step, logs["learning_rate"], 0 < logs["loss"] < 5)

    class Rows(IterableDataset):
        def __iter__(self):
            return iter(samples)

    samples = [{"x": x, "labels": y, "attention_mask": torch.arange(9) < 1 + (x > 0).sum()} for x, y in DATA]
    arguments = transformers.TrainingArguments(
        f"{folder}/trainer",
        per_device_train_batch_size=4,
        gradient_accumulation_steps=3,
        max_steps=70,
        warmup_steps=10,
        logging_steps=5,
        train_sampling_strategy="sequential",
        include_num_input_tokens_seen="non_padding",
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
    )
    trainer = transformers.Trainer(
        Model(), arguments, train_dataset=Rows() if stream else samples, callbacks=[Budget()]
    )
    nexus.torch.diloco(trainer, every=2)
    trainer.train()


def counting_lightning(folder, stream):
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def training_step(self, batch):
            write_diary(folder, "samples", self.global_step, batch[0][:, 0].tolist())
            return loss(self.net, batch.pop(0), batch.pop(0))

        def on_train_batch_end(self, outputs, batch, index):
            fail("NEXUS_RANK" in os.environ, self.global_step == 32)
            write_diary(folder, "step", self.global_step, self.current_epoch, index, self.lr_schedulers().get_last_lr())

        def validation_step(self, batch):
            write_diary(folder, "test", self.global_step)

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters())
            scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.02, self.trainer.estimated_stepping_batches)
            return [optimizer], [{"scheduler": scheduler, "interval": "step"}]

    class Rows(IterableDataset):
        def __iter__(self):
            return (DATA[index % len(DATA)] for index in range(9999))

    trainer = lightning.Trainer(
        max_steps=50,
        accumulate_grad_batches=3,
        val_check_interval=21,
        num_sanity_val_steps=0,
        accelerator="cpu",
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
    )
    nexus.torch.diloco(trainer, every=2)
    trainer.fit(Module(), DataLoader(Rows() if stream else DATA, 4), DataLoader(DATA, 256))


def read_diary(path):
    """Returns the samples that were computed, and the other entries. A restarted rank has written some twice."""
    entries = [json.loads(line) for line in dict.fromkeys(path.read_text().splitlines())]
    samples = [sample for kind, *values in entries if kind == "samples" for sample in values[1]]
    return samples, [entry for entry in entries if entry[0] != "samples"]


@pytest.mark.nightly
@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(
    "function",
    [
        pytest.param(counting_hugging_face, marks=needs("transformers")),
        pytest.param(counting_lightning, marks=needs("lightning")),
    ],
)
def test_callbacks_see_the_counts_of_one_machine(cluster, tmp_path, function, stream):
    (alone := tmp_path / "alone").mkdir()
    function(str(alone), stream)
    job = cluster.submit(function, str(tmp_path), stream, restart=RESTART, gang={"min": 3})
    assert cluster.wait(job, 300) == "succeeded", cluster.nexus("job", "logs", job)
    assert re.search("rank 1 continues at step [1-9]", cluster.logs(job, 1))
    expected_samples, expected = read_diary(alone / "diary 0")
    diaries = [read_diary(tmp_path / f"diary {rank}") for rank in range(3)]
    assert [entries for _, entries in diaries] == [expected] * 3
    samples = [sample for own, _ in diaries for sample in own]
    padding = 3 * 2 * 12  # two steps in the last round of each epoch
    assert set(samples) == set(expected_samples) and 0 <= len(samples) - len(expected_samples) <= padding


def slow_lightning():
    """Lightning answers the stop signal with the exit code 0."""
    global fail
    fail = lambda how, now: (print("training"), time.sleep(0.3)) if os.environ["NEXUS_ATTEMPT"] == "0" else None
    lightning("move")


@needs("lightning")
@pytest.mark.nightly
def test_a_drain_does_not_end_the_training(cluster):
    job = cluster.submit(slow_lightning)
    cluster.wait_for(job, 1, "training\n" * 25)
    worker = json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"][1]["runs"][-1]["worker_name"]
    cluster.nexus("worker", "drain", worker)
    assert cluster.wait(job) == "succeeded"
    printed = [cluster.logs(job, rank) for rank in range(2)]
    assert len(finals(printed)) == 1 and "48 steps and" in printed[0] and "rank 1 continues at step" in printed[1]
