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

    rank, world: this rank, and how many there are. attempt: how often this rank was started before; a job that it resumes counts once.
    steps: how many steps this rank has done, also before a restart.
    state: the dict of named state, which a restarted rank gets back.
    process, processes: in a job with ``processes``, this one among those of its rank, and how many there are.
    """

    process, processes = replica.process, replica.size

    def __init__(self, models: list[torch.nn.Module]):
        self._take(Driver(TrainState(), Loop))
        self._driver.attach(models, ())

    def _take(self, driver: Driver) -> None:
        self._driver, self.state = driver, driver.holders.named.values
        self.rank, self.world, self.attempt = driver.rank, driver.world, driver.attempt

    def __repr__(self) -> str:
        return f"<{type(self).__name__} rank {self.rank} of {self.world}, step {self.steps}>"

    @property
    def steps(self) -> int:
        self._driver.note_loop()
        return self._driver.loop.read_steps()

    @steps.setter
    def steps(self, steps: int) -> None:
        self._driver.set_steps(steps)

    @property
    def progress(self) -> int:
        """How many batches all ranks have trained together; without a loader or with a trainer, how many steps."""
        self._driver.note_loop()
        return self._driver.loop.read_progress()

    @property
    def version(self) -> int:
        """How many exchanges the parameters include."""
        return self._driver.version

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped: save what you need, and exit. After a script has read this, the stop signal no
        longer ends it."""
        return self._driver.stopping

    @property
    def replaying(self) -> bool:
        """Whether this rank was restarted, and its script is still on the way to where it was."""
        return self._driver.returning

    @property
    def is_void(self) -> bool:
        """Whether the present batch does not train, so that its loss says nothing."""
        return self._driver.is_void

    def report(self, **values: float) -> None:
        """Reports measured values of this step, for example ``report(loss=0.3)``. ``nexus job
        metrics`` shows them."""
        if "loss" in values and not self.is_void:
            self._driver.holders.note_loss(values["loss"])
        self._driver.report(values)

    def step(self) -> None:
        """Counts a step. Call it after each update in a loop without an optimizer object."""

    def merge(self, *, may_lag: bool = False) -> None:
        """Exchanges now what the ranks have learned since the last exchange. Every rank must call it at
        the same step. It happens by itself at the end of each pass over the data; call it after a
        loop without a loader.

        may_lag: the script only tests or saves the model, and then trains on. On a slow link it may get the common
            model of the last exchange instead, and the rank's later steps return with its next step.
        """
        self._driver.merge(may_lag)

    def finish(self) -> None:
        """Ends the training: merges, and compares the models of all ranks. Raises :class:`Invalid` if they differ.
        Without this call, that happens at the end of the script. Call it on all ranks if the script then changes
        the model on some of them."""

    def _state_dict(self, model: torch.nn.Module) -> dict[str, Any]:
        """Of a follower, it lacks the large tensors."""
        state = model.state_dict(keep_vars=True)
        for name, tensor in state.items():
            if isinstance(tensor, torch.Tensor):
                common = None if replica.process else self._driver.find_common(tensor)
                if shards.is_distributed(tensor) and replica.gather("run.save", common is None)[0]:
                    common = shards.whole(tensor)
                state[name] = tensor.detach() if common is None or replica.process else common.to(tensor.dtype)
        return state

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes the ``state_dict`` of the model, as the ranks have agreed on it in the last exchange.
        ``load_state_dict(torch.load(path))`` reads it, with or without Nexus. For several models it
        is a list. The file is replaced when the new one is complete. Of a rank's processes, the first one
        writes it, with whole tensors; with FSDP2 all must call this."""
        if not (models := self._driver.holders.models):
            raise Invalid("this run belongs to a trainer: let the trainer save the model")
        if not self._driver.loop.may_save(path):
            return
        states = [self._state_dict(model) for model in models]
        is_under_torchrun = not in_job() and torch.distributed.is_available() and torch.distributed.is_initialized()
        if not (int(os.environ.get("LOCAL_RANK", "0")) if is_under_torchrun else replica.process):
            torch.save(states[0] if len(states) == 1 else states, f"{path}.new")
            _durable_file.replace(f"{path}.new", path)
