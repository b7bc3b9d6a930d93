"""Trains a model of Ultralytics, alone or on the ranks of a fixed job. See docs/use/frameworks.md.

    python3 train_ultralytics.py yolo26n.pt settings.yaml

The second file has the arguments of train, such as data and epochs.
"""

import sys
from typing import Any

from torch.utils.data import DataLoader
from ultralytics import YOLO

import nexus.torch


class Together:
    """Each method is a callback. The trainer cannot begin within an epoch, so a restarted rank repeats the first
    batches, and begin_step undoes them."""

    def on_pretrain_routine_end(self, trainer: Any) -> None:
        run = self.run = nexus.torch.DiLoCo()
        if run.is_elastic:
            raise nexus.torch.Refusal("these callbacks need a fixed job: give --ranks one number")
        endless = trainer.train_loader  # it has begun to read, so it cannot be divided
        endless.close()
        loader: Any = DataLoader(
            endless.dataset,
            endless.batch_size,
            sampler=endless.sampler,
            num_workers=endless.num_workers,
            collate_fn=endless.collate_fn,
        )
        trainer.train_loader, loader.reset = loader, lambda: None
        run.attach(trainer.model, trainer.optimizer)
        self.share, total = run.divide(loader), trainer.epochs * len(loader)
        run.state.update(average=trainer.ema.ema, scheduler=trainer.scheduler, scaler=trainer.scaler)
        if not (ended := run.attach(trainer.model, trainer.optimizer, total=total, epochs=trainer.epochs).get("ended")):
            run.start()
        epoch, self.repeated = (trainer.epochs - 1, len(loader)) if ended else divmod(run.steps, len(loader))
        if epoch:
            trainer.resume = True
            trainer.resume_training({"epoch": epoch - 1})

    def on_train_epoch_start(self, trainer: Any) -> None:
        if self.share:
            self.share.begin(trainer.epoch)

    def on_train_batch_start(self, trainer: Any) -> None:
        if not self.repeated:
            self.run.state["numbers"] = trainer.ema.updates, trainer.best_fitness
            self.run.begin_step()
            trainer.ema.updates, trainer.best_fitness = self.run.state["numbers"]

    def on_train_batch_end(self, trainer: Any) -> None:
        if not self.repeated:
            self.run.step()
        self.repeated = max(self.repeated - 1, 0)

    def on_train_epoch_end(self, trainer: Any) -> None:
        self.run.merge()
        if trainer.epoch + 1 == trainer.epochs:
            self.run.finish()


model, together = YOLO(sys.argv[1]), Together()
for event in vars(Together):
    if event.startswith("on_"):
        model.add_callback(event, getattr(together, event))
model.train(cfg=sys.argv[2], patience=0)  # each rank tests its own average, so the ranks would stop in different epochs
