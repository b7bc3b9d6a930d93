"""Trainer, Lightning and Accelerate with their own DDP or FSDP2 inside each rank. One follower is killed."""

import json
import re
import time
from collections import Counter
from pathlib import Path

import pytest
import torch
from device import device_cluster, standin_path  # noqa: F401
from test_replicas import ATTEMPT, EPOCHS, LOSS_MAX, PROCESS, RANK, RESTART, SAMPLES, die_at, make, meet
from torch import nn
from torch.utils.data import DataLoader

import nexus.torch
from nexus.torch.core.model import shards

pytestmark = pytest.mark.nightly


class Net(nn.Module):
    """Notes the samples that it trains on."""

    def __init__(self, folder, dies):
        super().__init__()
        self.net, _, loader = make(None)
        self.data, self.batches, self.dies = loader.dataset, 0, dies
        self.diary = Path(folder, f"samples {RANK} {PROCESS} {ATTEMPT}")

    def forward(self, x, labels, numbers):
        if self.training:
            self.batches += 1
            die_at(16 if self.dies else 0, self.batches, (1, 1))
            time.sleep(0.02)
            with self.diary.open("a") as diary:
                print(*numbers.tolist(), file=diary)
        return {"loss": (self.net(x) - labels).square().mean()}

    def show(self, steps):
        values = {name: shards.whole(tensor) for name, tensor in self.net.state_dict().items()}
        plain, (inputs, targets, _) = make(None)[0], self.data.tensors
        plain.load_state_dict(values)
        kinds = any(map(shards.is_sharded, self.parameters()))
        print("result", json.dumps([float((plain(inputs) - targets).square().mean()), steps, kinds]))


def hugging_face(folder, inside, dies):
    import transformers

    model = Net(folder, dies)
    samples = [{"x": x, "labels": y, "numbers": number} for x, y, number in model.data]
    devices = (
        {"fsdp": True, "fsdp_config": {"version": 2, "auto_wrap_policy": "NO_WRAP"}}
        if inside == "fsdp"
        else {"use_cpu": True}
    )
    arguments = transformers.TrainingArguments(
        "out",
        per_device_train_batch_size=4,
        num_train_epochs=EPOCHS,
        learning_rate=0.006,
        optim="adamw_torch",
        report_to=[],
        save_strategy="no",
        disable_tqdm=True,
        dataloader_pin_memory=False,
        **devices,
    )
    trainer = transformers.Trainer(model, arguments, train_dataset=samples)
    meet(folder)
    nexus.torch.diloco(trainer, every=4)
    trainer.train()
    model.show(trainer.state.global_step)


def lightning(folder, inside, dies):
    import lightning.pytorch as pl

    class Module(pl.LightningModule):
        def __init__(self):
            super().__init__()
            self.model = Net(folder, dies)

        def configure_model(self):
            if inside == "fsdp":
                from torch.distributed.fsdp import fully_shard

                fully_shard(self.model, mesh=self.device_mesh["data_parallel"])

        def training_step(self, batch):
            return self.model(*batch)["loss"]

        def configure_optimizers(self):
            return torch.optim.AdamW([one for one in self.parameters() if one.requires_grad], 0.003)

    module = Module()
    strategy = (
        pl.strategies.ModelParallelStrategy(data_parallel_size=2, tensor_parallel_size=1) if inside == "fsdp" else "ddp"
    )
    trainer = pl.Trainer(
        accelerator="cpu",
        devices=2,
        strategy=strategy,
        max_epochs=EPOCHS,
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
    )
    meet(folder)
    nexus.torch.diloco(trainer, every=4)
    trainer.fit(module, DataLoader(module.model.data, 4, shuffle=True))
    module.model.show(trainer.global_step)


def accelerate(folder, inside, dies):
    import accelerate

    plugin = accelerate.FullyShardedDataParallelPlugin(fsdp_version=2) if inside == "fsdp" else None
    accelerator, net = accelerate.Accelerator(cpu=inside != "fsdp", fsdp_plugin=plugin), Net(folder, dies)
    optimizer = torch.optim.AdamW([one for one in net.parameters() if one.requires_grad], 0.003)
    model, optimizer, loader = accelerator.prepare(net, optimizer, DataLoader(net.data, 4, shuffle=True))
    meet(folder)
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
    for _ in range(EPOCHS):
        for batch in loader:
            accelerator.backward(model(*batch)["loss"])
            optimizer.step()
            optimizer.zero_grad()
    net.show(run.progress if run.group.min_ranks else run.steps)


@pytest.mark.parametrize(
    "program, inside, kind",
    [  # each pair of choices
        (lightning, "fsdp", "fixed"),
        (lightning, "ddp", "elastic"),
        (hugging_face, "ddp", "fixed"),
        pytest.param(hugging_face, "fsdp", "elastic", marks=pytest.mark.standin),
        (accelerate, "ddp", "elastic"),
        pytest.param(accelerate, "fsdp", "fixed", marks=pytest.mark.standin),
    ],
)
def test_the_replicas_of_a_trainer_train_each_sample(request, tmp_path, program, inside, kind):
    pytest.importorskip({"hugging_face": "transformers"}.get(program.__name__, program.__name__))
    is_on_device = inside == "fsdp" and program is not lightning  # Accelerate shards only on GPUs
    cluster = request.getfixturevalue("device_cluster" if is_on_device else "cluster")
    gang = {"min": 2} if kind == "fixed" else {"min": 1, "max": 2, "elastic": True}
    printed = cluster.run(program, str(tmp_path), inside, True, processes=2, restart=RESTART, gang=gang)
    results = [json.loads(one) for one in re.findall(r"result (\[.*)", printed[0])]
    loss, steps, is_sharded = results[0]
    assert results == [results[0]] * 2 and loss < LOSS_MAX and is_sharded == (inside == "fsdp")
    assert steps == EPOCHS * SAMPLES // (8 if kind == "fixed" else 4)
    samples = Counter(" ".join(path.read_text() for path in tmp_path.glob("samples *")).split())
    assert len(samples) == SAMPLES and min(samples.values()) >= EPOCHS - (kind == "elastic")
    # A script's own loop has no further places for lost batches, so it drops them if the killed rank returns too late.
    assert EPOCHS * SAMPLES * (0.95 if program is accelerate and kind == "elastic" else 1) <= samples.total()
    assert samples.total() < 1.4 * EPOCHS * SAMPLES
    if kind == "fixed":
        assert "rank 1 continues at step" in printed[1] and f"result {json.dumps(results[0])}" in printed[1]
