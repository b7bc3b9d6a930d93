"""Trainings with a trainer, or with a quantized layer. They use only what each release since 0.2.0 has.

    release_libraries.py hugging_face|lightning|quantized calm|held

The last line has the steps, the learning rate and two sums of the model. The first attempt of a held rank waits in the middle
of a cycle. An elastic one goes on slowly when the file "go" exists beside the cluster, so that it can save when it is stopped.
"""

import os
import sys
import time
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.optim.lr_scheduler import CosineAnnealingLR, StepLR

import nexus.torch

INPUTS = torch.randn(256, 8, generator=torch.Generator().manual_seed(0))
SAMPLES = [{"x": x, "labels": x[:1] - x[1:2]} for x in INPUTS]
# The defaults differ between the releases.
OPTIONS = {"every": 4, "codec": "none", "outer_lr": 0.8, "outer_momentum": 0.5}
HELD_BATCH = 47


class Quantized(nn.Linear):
    """Adds entries to its state_dict as Linear4bit of bitsandbytes does. Release 0.2.0 has exchanged them."""

    def __init__(self) -> None:
        super().__init__(8, 8)
        self.scales, self.level = torch.rand(1000), torch.zeros(1)

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        return super().forward(inputs) * self.scales[:8] + self.level

    def _save_to_state_dict(self, destination: dict[str, Any], prefix: str, keep_vars: bool) -> None:
        super()._save_to_state_dict(destination, prefix, keep_vars)
        destination[f"{prefix}weight.absmax"] = self.scales.detach()
        destination[f"{prefix}level"] = self.level
        destination[f"{prefix}weight.state"] = torch.tensor([self.in_features], dtype=torch.uint8)


class Model(nn.Module):
    def __init__(self, *layers: nn.Module) -> None:
        super().__init__()
        self.net = nn.Sequential(*(layers or (nn.Linear(8, 16), nn.Tanh(), nn.Dropout(0.1), nn.Linear(16, 1))))
        self.batches = 0

    def forward(self, x: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        self.batches += 1
        if sys.argv[2] == "held" and os.environ["NEXUS_ATTEMPT"] == "0" and not Path("../../../../hurry").exists():
            self.linger()
        return {"loss": (self.net(x) - labels).square().mean()}

    def linger(self) -> None:
        time.sleep(0.1 if self.batches < HELD_BATCH else 1)  # a rank spends only a share of its time on snapshots
        if self.batches == HELD_BATCH:
            print("holds", flush=True)
            while not ("elastic" in os.environ["NEXUS_JOB_ID"] and Path("../../../../go").exists()):
                time.sleep(0.1)

    def show(self, steps: int, optimizer: torch.optim.Optimizer) -> None:
        values = torch.cat([one.flatten().double() for one in self.state_dict().values() if one.is_floating_point()])
        print(f"\nfinal {steps} {optimizer.param_groups[0]['lr']:.6f} {values.sum():.6f} {values.square().sum():.6f}")


def hugging_face() -> None:
    import transformers

    arguments = transformers.TrainingArguments(
        "trainer",
        per_device_train_batch_size=4,
        num_train_epochs=2,
        learning_rate=0.02,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
    )
    torch.manual_seed(0)
    trainer = transformers.Trainer(Model(), arguments, train_dataset=SAMPLES)
    nexus.torch.diloco(trainer, **OPTIONS)
    trainer.train()
    trainer.model.show(trainer.state.global_step, trainer.optimizer)


def lightning() -> None:
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.model = Model()

        def training_step(self, batch: dict[str, torch.Tensor], number: int) -> Any:
            return self.model(**batch)

        def configure_optimizers(self) -> Any:
            optimizer = torch.optim.AdamW(self.parameters(), 0.02)
            each_step = {"scheduler": CosineAnnealingLR(optimizer, 200), "interval": "step"}
            return [optimizer], [StepLR(optimizer, 1, 0.8), each_step]

    torch.manual_seed(0)
    module, trainer = Module(), lightning.Trainer(max_epochs=2, accelerator="cpu", barebones=True)
    nexus.torch.diloco(trainer, **OPTIONS)
    trainer.fit(module, torch.utils.data.DataLoader(SAMPLES, 4, shuffle=True))
    module.model.show(trainer.global_step, trainer.optimizers[0])


def quantized() -> None:
    torch.manual_seed(0)
    layer = Quantized().requires_grad_(False)
    model = Model(layer, nn.BatchNorm1d(8), nn.Linear(8, 1))
    optimizer = torch.optim.SGD(model.net[1:].parameters(), 0.05)
    loader = torch.utils.data.DataLoader(SAMPLES, 4)
    run = nexus.torch.diloco(model, optimizer, loader, overlap=0, **OPTIONS)
    for _ in range(2):
        for batch in loader:
            optimizer.zero_grad()
            model(**batch)["loss"].backward()
            layer.level += 0.01
            optimizer.step()
    run.finish()
    model.show(2 * len(loader), optimizer)


if __name__ == "__main__":
    torch.set_num_threads(1)
    {"hugging_face": hugging_face, "lightning": lightning, "quantized": quantized}[sys.argv[1]]()
