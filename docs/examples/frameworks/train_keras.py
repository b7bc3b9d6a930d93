"""Trains a model of Keras, alone or on the ranks of a fixed job. See docs/use/frameworks.md."""

import os
from typing import Any

os.environ["KERAS_BACKEND"] = "torch"

import keras
import torch
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch


class Together(keras.callbacks.Callback):  # type: ignore[misc]
    """Make it after compile, and give it to fit as the first callback."""

    def __init__(self, model: Any, loader: DataLoader[Any], epochs: int):
        super().__init__()
        run = self.run = nexus.torch.DiLoCo()
        if run.is_elastic:
            raise nexus.torch.Refusal("this callback needs a fixed job: give --ranks one number")
        model.optimizer.build(model.trainable_variables)
        run.state["optimizer"] = [variable.value for variable in model.optimizer.variables]
        statistics = torch.nn.Module()  # Nexus averages buffers, and Keras keeps those of BatchNorm in parameters
        for number, variable in enumerate(model.non_trainable_weights):
            statistics.register_buffer(str(number), variable.value.detach())
        run.attach([model, statistics])
        self.share = run.divide(loader)
        saved = run.attach([model, statistics], total=epochs * len(loader), epochs=epochs)
        run.start()
        self.first_epoch, self.skipped = (epochs, 0) if saved.get("ended") else divmod(run.steps, len(loader))

    def on_epoch_begin(self, epoch: int, logs: Any = None) -> None:
        if self.share:
            self.share.begin(epoch)
            self.share.skipped, self.skipped = self.skipped, 0

    def on_train_batch_begin(self, batch: int, logs: Any = None) -> None:
        self.run.begin_step()

    def on_train_batch_end(self, batch: int, logs: Any = None) -> None:
        self.run.step()

    def on_test_begin(self, logs: Any = None) -> None:
        self.run.merge()

    def on_epoch_end(self, epoch: int, logs: Any = None) -> None:
        self.run.merge()
        self.run.report(**logs)

    def on_train_end(self, logs: Any = None) -> None:
        self.run.finish()


keras.utils.set_random_seed(0)
inputs = torch.randn(1280, 16)
targets = inputs[:, :1] * inputs[:, 1:2] + 0.5 * torch.randn(1280, 1)
train = DataLoader(TensorDataset(inputs[:1024], targets[:1024]), batch_size=32, shuffle=True)
test = DataLoader(TensorDataset(inputs[1024:], targets[1024:]), batch_size=256)

layers = keras.layers
model = keras.Sequential(
    [keras.Input([16]), layers.Dense(32), layers.BatchNormalization(momentum=0.9), layers.ReLU(), layers.Dense(1)]
)
model.compile(keras.optimizers.Adam(0.01), "mse")
together = Together(model, train, epochs=8)
model.fit(train, validation_data=test, epochs=8, initial_epoch=together.first_epoch, callbacks=[together], verbose=2)
print(f"test loss {model.evaluate(test, verbose=0):.4f}")
model.save("model.keras")
