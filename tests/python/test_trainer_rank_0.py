"""Rank 0 decides where a trainer begins and ends, and hooks get each step. The script on one machine is the judge."""

import json
import os
import time
from pathlib import Path

import pytest
import torch
from test_assumptions import DATA, RANK, RESTART, die, loss, make, reason
from test_rank_0_decides import ELASTIC, FIXED, meet
from test_trainers import needs, write_diary
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.fixed.journal import Journal

pytestmark = pytest.mark.nightly

NUMBERED = TensorDataset(*DATA.tensors, torch.arange(len(DATA)))
EPOCH, FIRST, LAST, TOTAL = 32, 42, 110, 128  # steps


def is_in_job():
    return "NEXUS_RANK" in os.environ


def compute(folder, net, x, y, numbers):
    value = loss(net, x, y)
    write_diary(folder, "samples", numbers.tolist(), value.item())
    time.sleep(0.02 * is_in_job())
    die(is_in_job() and os.environ.get("KILL") and 200 <= numbers[0] < 216 and len(read(folder, RANK, "samples")) > 12)
    return value


def hugging_face(folder, checkpoint):
    """Without a checkpoint, it writes one. Only rank 0 finds that, and only rank 0 stops early."""
    import transformers

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def forward(self, x, labels, numbers):
            return {"loss": compute(folder, self.net, x, labels, numbers)}

    class Watcher(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, lr_scheduler, **_):
            write_diary(folder, "step", state.global_step, lr_scheduler.get_last_lr()[0])
            control.should_training_stop |= RANK == 0 and state.global_step == (LAST if checkpoint else FIRST)

    arguments = transformers.TrainingArguments(
        f"{folder}/trainer",
        per_device_train_batch_size=8,
        num_train_epochs=4,
        learning_rate=0.02,
        train_sampling_strategy="sequential",
        save_steps=FIRST,
        disable_tqdm=True,
        use_cpu=True,
    )
    samples = [{"x": x, "labels": y, "numbers": number} for x, y, number in NUMBERED]
    trainer = transformers.Trainer(Model(), arguments, train_dataset=samples, callbacks=[Watcher()])
    join(folder, trainer)
    trainer.train(resume_from_checkpoint=checkpoint and checkpoint + "-missing" * RANK)
    return f"{folder}/trainer/checkpoint-{FIRST}"


def lightning(folder, checkpoint):
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = make()[0]

        def training_step(self, batch):
            return compute(folder, self.net, *batch)

        def on_train_batch_end(self, outputs, batch, index):
            if not is_in_job() or self.global_step > FIRST + 1:  # A rank that catches up has void batches.
                assert index == (self.global_step - 1) % EPOCH, (index, self.global_step)
            write_diary(folder, "step", self.global_step, self.lr_schedulers().get_last_lr()[0])
            trainer.should_stop |= RANK == 0 and self.global_step == (LAST if checkpoint else FIRST)

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters(), 0.02)
            scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda step: 1 - step / TOTAL)
            return [optimizer], [{"scheduler": scheduler, "interval": "step"}]

    saver = lightning.pytorch.callbacks.ModelCheckpoint(f"{folder}/{RANK}", "{step}", every_n_train_steps=FIRST)
    trainer = make_lightning_trainer(max_epochs=4, callbacks=[saver])
    join(folder, trainer)
    trainer.fit(Module(), DataLoader(NUMBERED, 8), ckpt_path=checkpoint and checkpoint + "-missing" * RANK)
    return saver.best_model_path


def make_lightning_trainer(**options):
    import lightning

    return lightning.Trainer(
        accelerator="cpu", logger=False, enable_progress_bar=False, enable_model_summary=False, **options
    )


def join(folder, trainer):
    if is_in_job():
        Journal.has_time_for_snapshot = False  # A killed rank repeats its steps since the checkpoint.
        Path(folder, "meeting").mkdir(exist_ok=True)
        meet(Path(folder, "meeting"))
    nexus.torch.diloco(trainer, every=4)


def read(folder, rank, kind):
    """A restarted rank writes some entries twice."""
    entries = map(json.loads, dict.fromkeys(Path(folder, f"diary {rank}").read_text().splitlines()))
    return [values for entry_kind, *values in entries if entry_kind == kind]


def case(function, gang):
    package = "transformers" if function is hugging_face else "lightning"
    name = f"{function.__name__}, {'elastic' if gang is ELASTIC else 'fixed'}"
    return pytest.param(function, gang, marks=needs(package), id=name)


@pytest.mark.parametrize(
    ("function", "gang"),
    [case(hugging_face, FIXED), case(hugging_face, ELASTIC), case(lightning, FIXED), case(lightning, ELASTIC)],
)
def test_all_ranks_begin_and_end_with_rank_0(cluster, tmp_path, function, gang):
    (before := tmp_path / "before").mkdir()
    checkpoint = function(str(before), None)
    untrained_loss = max(value for _, value in read(before, 0, "samples")[:4])
    printed = cluster.run(
        function, str(tmp_path), checkpoint, gang=gang, restart=RESTART, env={"KILL": "1" * (gang is FIXED)}
    )
    assert "has got the state of" not in printed[1] and ("continues at step" in printed[1]) == (gang is FIXED), printed

    steps = [{step: rate for step, rate in read(tmp_path, rank, "step") if step > FIRST} for rank in range(2)]
    assert list(steps[0]) == list(range(FIRST + 1, LAST + 1)), printed
    for own in steps:
        assert list(own) == list(range(min(own), max(own) + 1)), "the hooks get each step"
        # In an elastic job, the schedulers may be a few steps ahead of the hooks.
        expected = {step: 0.02 * (1 - step / TOTAL) for step in own if step <= LAST}
        assert {step: own[step] for step in expected} == pytest.approx(expected, abs=1e-9 if gang is FIXED else 0.002)
    computed = [read(tmp_path, rank, "samples") for rank in range(2)]
    assert all(len(own) > 10 and max(value for _, value in own) < untrained_loss / 3 for own in computed), computed
    assert LAST - FIRST <= sum(map(len, computed)) <= LAST - FIRST + 12


@needs("transformers")
def test_an_elastic_job_does_not_train_without_its_checkpoint(cluster, tmp_path):
    shown = reason(cluster, hugging_face, str(tmp_path), "no-such-folder", gang=ELASTIC, restart=RESTART)
    assert "cannot resume from its checkpoint" in shown


def manual(folder):
    """The critic accumulates three batches. One scheduler follows the batches, and one the epochs."""
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.automatic_optimization = False
            self.net, self.critic = make()[0], make()[0]

        def training_step(self, batch, batch_idx):
            die(is_in_job() and self.global_step > 60)
            (first, second), (by_batch, by_epoch) = self.optimizers(), self.lr_schedulers()
            self.manual_backward(compute(folder, self.net, *batch) + loss(self.critic, *batch[:2]))
            for optimizer in [first, second] if batch_idx % 3 == 2 else [first]:
                optimizer.step()
                optimizer.zero_grad()
            by_batch.step()
            if trainer.is_last_batch:
                by_epoch.step()

        def configure_optimizers(self):
            optimizers = [torch.optim.AdamW(part.parameters()) for part in (self.net, self.critic)]
            return optimizers, [torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.99) for optimizer in optimizers]

    module, trainer = Module(), make_lightning_trainer(max_steps=120, enable_checkpointing=False)
    nexus.torch.diloco(trainer, every=3)
    trainer.fit(module, DataLoader(torch.utils.data.Subset(NUMBERED, range(240)), 8))
    write_diary(folder, "end", trainer.global_step, *(scheduler.last_epoch for scheduler in module.lr_schedulers()))


@needs("lightning")
def test_manual_optimization_counts_the_steps_of_one_machine(cluster, tmp_path):
    (alone := tmp_path / "alone").mkdir()
    manual(str(alone))
    printed = cluster.run(manual, str(tmp_path), restart=RESTART)
    assert "rank 1 continues at step" in printed[1]
    assert read(tmp_path, 0, "end") == read(tmp_path, 1, "end") == read(alone, 0, "end") == [[120, 90, 3]]
    assert len(read(tmp_path, 0, "samples")) * 2 == len(read(alone, 0, "samples"))
