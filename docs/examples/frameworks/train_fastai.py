"""Trains with a learner of fastai, alone or on the ranks of a fixed job. See docs/use/frameworks.md."""

import fastai.callback.schedule  # noqa: F401 (it gives the learner fit_one_cycle)
import torch
from fastai.basics import Callback, CancelEpochException, DataLoaders, Learner, MSELossFlat
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch


class Together(Callback):  # type: ignore[misc]
    """Give it to one call of fit, not to the learner."""

    order = 55  # after the recorder, and before the schedules

    def before_fit(self) -> None:
        run = self.diloco = nexus.torch.DiLoCo()
        if run.is_elastic:
            raise nexus.torch.Refusal("this callback needs a fixed job: give --ranks one number")
        run.attach(self.model, self.opt)
        # fastai's loader has no sampler. So Nexus divides one of PyTorch, which only gives the order.
        order = DataLoader(self.dls.train.dataset, self.dls.train.bs, shuffle=True, drop_last=True)
        self.share, self.length = run.divide(order), len(order)
        saved = run.attach(self.model, self.opt, total=self.n_epoch * self.length, epochs=self.n_epoch)
        run.start()
        self.first_epoch = self.n_epoch if saved.get("ended") else run.steps // self.length

    def before_epoch(self) -> None:
        if self.epoch < self.first_epoch:
            raise CancelEpochException

    def before_train(self) -> None:
        if self.share:
            self.share.begin(self.epoch)
            self.share.skipped = self.diloco.steps % self.length
            indices = [index for batch in self.share for index in batch]
            self.learn.dl = self.dl.new(get_idxs=lambda: indices, n=len(indices))

    def before_batch(self) -> None:
        if self.training:
            self.diloco.begin_step()
            self.learn.pct_train = self.diloco.steps / (self.n_epoch * self.length)

    def after_batch(self) -> None:
        if self.training:
            self.diloco.step()

    def after_train(self) -> None:
        self.diloco.merge()

    def after_fit(self) -> None:
        self.diloco.finish()


torch.manual_seed(0)
inputs = torch.randn(1280, 16)
targets = inputs[:, :1] * inputs[:, 1:2] + 0.5 * torch.randn(1280, 1)
train, test = TensorDataset(inputs[:1024], targets[:1024]), TensorDataset(inputs[1024:], targets[1024:])

model = torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.BatchNorm1d(32), torch.nn.ReLU(), torch.nn.Linear(32, 1))
learner = Learner(DataLoaders.from_dsets(train, test, bs=32, num_workers=0), model, MSELossFlat())
with learner.no_bar():
    learner.fit_one_cycle(8, 0.03, cbs=Together())
    print(f"test loss {learner.validate()[0]:.4f}")
torch.save(model.state_dict(), "model.pt")
