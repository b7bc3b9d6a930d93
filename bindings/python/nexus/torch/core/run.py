"""What a training script sees of its job."""

from __future__ import annotations

import os
from typing import Any

import torch
import torch.distributed

from nexus import _durable_file
from nexus.errors import Invalid
from nexus.group import in_job
from nexus.torch.core.driver import Driver, Loop
from nexus.torch.core.model import shards
from nexus.torch.core.rank import replica
from nexus.torch.core.state import TrainState


class Run:
    """A training on the ranks of a job. Outside a job, there is one rank, and nothing is exchanged.

    A script gets its run from :func:`diloco` or :class:`DiLoCo`.

    Attributes:
        rank: The number of this rank, from 0.
        world: The number of ranks.
        attempt: How often this rank was started before. A job that this job resumes counts once.
        state: The dict of the argument ``state``, whose values a restarted rank gets back.
        process: In a job with ``processes``, the number of this process within its rank.
        processes: The number of processes of this rank.
    """

    process = replica.process
    processes = replica.size

    def __init__(self, models: list[torch.nn.Module]):
        self._use_driver(Driver(TrainState(), Loop))
        self._driver.attach(models, ())

    def _use_driver(self, driver: Driver) -> None:
        """Sets the driver, and copies its rank, world and state."""
        self._driver = driver
        self.state = driver.train_state.named.values
        self.rank = driver.rank
        self.world = driver.world
        self.attempt = driver.attempt

    def __repr__(self) -> str:
        return f"<{type(self).__name__} rank {self.rank} of {self.world}, step {self.steps}>"

    @property
    def steps(self) -> int:
        """How many steps the script has made, including the steps before a restart.

        With :func:`diloco`, the steps that this rank has skipped count too. A loop without a loader that reads this
        value before its first step skips none: it counts the steps of its rank, as with :class:`DiLoCo`.
        """
        self._driver.on_loop_start()  # A script that reads this value may be asking where its loop must begin.
        return self._driver.loop.read_steps()

    @steps.setter
    def steps(self, steps: int) -> None:
        self._driver.set_steps(steps)

    @property
    def progress(self) -> int:
        """How many batches all ranks have trained together; without a loader or with a trainer, how many steps.

        In a loop that skips the steps of other ranks, these are the batches up to the script's own place.
        If the ranks of an elastic job have different batch sizes, each counts the samples of all in its own batches.
        """
        self._driver.on_loop_start()  # A script that reads this value may be asking where its loop must begin.
        return self._driver.loop.read_progress()

    @property
    def version(self) -> int:
        """How many exchanges the parameters include."""
        return self._driver.version

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped: save what you need, and exit.

        After a script has read this property, the stop signal no longer ends the script.
        """
        return self._driver.stopping

    @property
    def replaying(self) -> bool:
        """Whether this rank was restarted, and its script is still catching up with its former position."""
        return self._driver.is_replaying

    @property
    def is_void(self) -> bool:
        """Whether this rank does not train the current batch, as in a skipped step, which repeats the last loss."""
        return self._driver.is_void or self._driver.loop.is_skipping

    def report(self, **values: float) -> None:
        """Reports metrics of this step, for example ``report(loss=0.3)``. ``nexus job metrics`` shows them."""
        if "loss" in values and not self._driver.is_void:
            self._driver.train_state.record_loss(values["loss"])
        self._driver.report(values)

    def step(self) -> None:
        """Counts a step. Call it after each update in a loop without an optimizer object."""

    def merge(self, *, may_lag: bool = False) -> None:
        """Exchanges now what the ranks have learned since the last exchange.

        Every rank must call it at the same step. A merge happens by itself at the end of each epoch and of the loop.
        Call this method before a test within an epoch that must see the common model.

        Args:
            may_lag: The script only tests or saves the model, and then trains on. On a slow link the script may get the
                common model of the last exchange instead, and the rank's later steps return with its next step.
        """
        self._driver.merge(may_lag)

    def finish(self) -> None:
        """Ends the training: merges, and compares the ranks' models. Raises :class:`nexus.Invalid` if they differ.

        Without this call, the training ends at the end of the script. Call it on all ranks if the script then changes
        the model on some of them.
        """

    def _read_common_state_dict(self, model: torch.nn.Module) -> dict[str, Any]:
        """Returns the model's ``state_dict`` with the weights of the last merge, which are the same on all ranks.

        Only the leader gets these weights, as whole tensors. The others get their local tensors.
        """
        is_leader = replica.process == 0
        state = model.state_dict(keep_vars=True)
        for name, tensor in state.items():
            if not isinstance(tensor, torch.Tensor):
                continue
            common = self._driver.find_common_values(tensor) if is_leader else None
            if shards.is_distributed(tensor):
                # If the leader has no common values, all processes must help to assemble the tensor from its shards.
                leader_lacks_values = replica.gather("run.save", common is None)[0]
                if leader_lacks_values:
                    common = shards.whole(tensor)
            if is_leader and common is not None:
                state[name] = common.to(tensor.dtype)
            else:
                state[name] = tensor.detach()
        return state

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes the ``state_dict`` of the model, as the ranks have agreed on it in the last exchange.

        ``load_state_dict(torch.load(path))`` reads the file, with or without Nexus. For several models the file holds a
        list. An existing file is replaced when the new file is complete. The first process of a rank writes the file,
        with whole tensors; with FSDP2 all processes must call this method.

        Raises:
            nexus.Invalid: The run belongs to a trainer. Let the trainer save the model.
        """
        models = self._driver.train_state.models
        if not models:
            raise Invalid("this run belongs to a trainer: let the trainer save the model")
        if not self._driver.loop.may_save(path):
            return
        states = [self._read_common_state_dict(model) for model in models]
        is_under_torchrun = not in_job() and torch.distributed.is_available() and torch.distributed.is_initialized()
        local_process = int(os.environ.get("LOCAL_RANK", "0")) if is_under_torchrun else replica.process
        if local_process == 0:
            torch.save(states[0] if len(states) == 1 else states, f"{path}.new")
            _durable_file.replace(f"{path}.new", path)
