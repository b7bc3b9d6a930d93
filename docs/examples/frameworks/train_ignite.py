"""Trains with an engine of Ignite, alone or on the ranks of a fixed job. See docs/use/frameworks.md."""

from typing import Any

import torch
from ignite.engine import Events, create_supervised_evaluator, create_supervised_trainer
from ignite.metrics import Loss
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch


def connect(trainer: Any, model: Any, optimizer: Any, loader: DataLoader[Any], epochs: int) -> nexus.torch.DiLoCo:
    """Call it before other handlers are added, and before a scheduler that needs len(loader)."""
    run = nexus.torch.DiLoCo()
    if run.is_elastic:
        raise nexus.torch.Refusal("these handlers need a fixed job: give --ranks one number")
    run.attach(model, optimizer)
    share = run.divide(loader)
    saved = run.attach(model, optimizer, total=epochs * len(loader), epochs=epochs)

    def start() -> None:
        run.start()
        trainer.state.iteration = epochs * len(loader) if saved.get("ended") else run.steps
        trainer.state.epoch = trainer.state.iteration // len(loader)

    def begin_epoch() -> None:
        if share:
            share.begin(trainer.state.epoch - 1)
            share.skipped = trainer.state.iteration % len(loader)

    trainer.add_event_handler(Events.STARTED, start)
    trainer.add_event_handler(Events.EPOCH_STARTED, begin_epoch)
    trainer.add_event_handler(Events.ITERATION_STARTED, lambda _: run.begin_step())
    trainer.add_event_handler(Events.ITERATION_COMPLETED, lambda _: run.step())
    trainer.add_event_handler(Events.EPOCH_COMPLETED, lambda _: run.merge())
    trainer.add_event_handler(Events.COMPLETED, lambda _: run.finish())
    return run


torch.manual_seed(0)
inputs = torch.randn(1280, 16)
targets = inputs[:, :1] * inputs[:, 1:2] + 0.5 * torch.randn(1280, 1)
train = DataLoader(TensorDataset(inputs[:1024], targets[:1024]), batch_size=32, shuffle=True)
test = DataLoader(TensorDataset(inputs[1024:], targets[1024:]), batch_size=256)

model = torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.BatchNorm1d(32), torch.nn.ReLU(), torch.nn.Linear(32, 1))
optimizer = torch.optim.Adam(model.parameters(), 0.02)
trainer = create_supervised_trainer(model, optimizer, torch.nn.MSELoss())
evaluator = create_supervised_evaluator(model, {"loss": Loss(torch.nn.MSELoss())})

run = connect(trainer, model, optimizer, train, epochs=8)
scheduler = run.state["scheduler"] = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.8)
trainer.add_event_handler(Events.EPOCH_COMPLETED, lambda _: scheduler.step())
trainer.add_event_handler(Events.EPOCH_COMPLETED, lambda _: run.report(**evaluator.run(test).metrics))
trainer.run(train, max_epochs=8)
print(f"test loss {evaluator.run(test).metrics['loss']:.4f}")
torch.save(model.state_dict(), "model.pt")
