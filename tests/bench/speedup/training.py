"""The training that the ranks and the references have in common. It does not use Nexus."""

from __future__ import annotations

from dataclasses import dataclass

import torch
from accuracy.workloads import BATCH, WORKLOADS, Data, Pythia
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader


@dataclass
class Training:
    """A model with its optimizer and its data."""

    model: Pythia
    optimizer: torch.optim.Optimizer
    loader: DataLoader[torch.Tensor]

    def make_scheduler(self) -> OneCycleLR:
        """The rate rises for a twentieth of the loader's batches, and then falls to nearly 0."""
        return OneCycleLR(
            self.optimizer,
            max_lr=self.optimizer.defaults["lr"],
            total_steps=len(self.loader),
            pct_start=0.05,
            anneal_strategy="linear",
            div_factor=15,
            cycle_momentum=False,
        )

    def compute_gradients(self, batch: torch.Tensor) -> None:
        self.optimizer.zero_grad()
        self.model(batch).backward()
        torch.nn.utils.clip_grad_norm_(self.model.parameters(), 1.0, foreach=True)


def make_training(
    data: Data, workload: str, seed: int, steps: int, machines: int = 1, rate_factor: float = 1
) -> Training:
    """Returns a training in which each step has the batches of so many machines. No sample occurs twice."""
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    torch.manual_seed(seed)
    model = Pythia(WORKLOADS[workload], data.weights)
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    optimizer = torch.optim.AdamW(trained, WORKLOADS[workload].lr * rate_factor, weight_decay=0, fused=True)
    count = steps * machines * BATCH
    if count > len(data.samples):
        raise ValueError(f"the training needs {count} samples, and the text has {len(data.samples)}: use fewer steps")
    return Training(model, optimizer, DataLoader(data.draw(seed, count), machines * BATCH))
