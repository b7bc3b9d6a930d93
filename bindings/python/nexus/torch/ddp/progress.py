"""Where a rank is in synchronous training, and how it gets there again after a restart."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Sequence
from dataclasses import astuple, replace
from pathlib import Path
from typing import Any

import torch
from torch.utils.data import DataLoader

from nexus.group import Group
from nexus.torch.auto.holders import FoundHolders
from nexus.torch.auto.passes import ScriptPasses
from nexus.torch.auto.script import Script
from nexus.torch.auto.steps import call_after_step
from nexus.torch.auto.variables import Values
from nexus.torch.core import generators
from nexus.torch.core.messages import log
from nexus.torch.core.passes import Position
from nexus.torch.core.same_model import tensors_of
from nexus.torch.core.share import Division, agree, divide
from nexus.torch.core.snapshots import pack, unpack
from nexus.torch.core.tensors import read_gradients, write_gradients


class Diary:
    """The random generators of this rank after its last two steps that have changed them: the last one may
    not count. No other rank has them, so they are in a file beside the task's."""

    def __init__(self, path: Path):
        self._path = path
        self._entries: list[tuple[int, bytes]] = []

    def write(self, step: int, generators: dict[str, Any]) -> None:
        state = pickle.dumps(generators)
        if self._entries and self._entries[-1][1] == state:
            return
        self._entries = [*self._entries[-1:], (step, state)]
        temporary = self._path.with_suffix(".new")
        temporary.write_bytes(pickle.dumps(self._entries))
        temporary.replace(self._path)

    def read(self, step: int) -> dict[str, Any] | None:
        """Returns the generators after a step, or None if this rank was on another worker then."""
        written = pickle.loads(self._path.read_bytes()) if self._path.exists() else []
        self._entries = [entry for entry in written if entry[0] <= step]
        return pickle.loads(self._entries[-1][1]) if self._entries else None


class Progress:
    """All state that a rank needs to continue: the position in the data, the model, its optimizers and
    their schedulers. It divides the loader's data among the ranks, and the loader tells it when passes
    begin and end.

    steps: how many exchanges of gradients the state includes.
    """

    def __init__(self, group: Group, model: torch.nn.Module, optimizers: list[Any],
                 loader: DataLoader[Any], also: Sequence[Any], folder: Path):
        self._group, self._model, self._optimizers = group, model, optimizers
        self._loader, self._diary, self._starts = loader, Diary(folder / "generators"), Diary(folder / "passes")
        self._batches: int | None = None  # of a pass, if that is known
        self.holders = FoundHolders(optimizers, also)
        self.script = Script(group, [model])
        self._variables: Values = {}  # of the script, after the batch of the last exchange
        self._division = Division(torch.initial_seed() & 0xffffff)
        self._passes: ScriptPasses | None = None
        self._position = Position(0, 0, start={})  # that the last exchange has included
        self._gradients: dict[str, torch.Tensor] = {}  # averaged in that exchange, and not used by a step yet
        self._exchanged = False  # in the present batch
        self._end_of_pass: list[Any] | None = None  # until the next pass has made a step
        self._started = -1  # the last pass in its diary
        self._finished = 0  # batches of this pass, with all that the loop does with them
        self._buffers: dict[str, torch.Tensor] = {}  # after the last exchange, before the next forward
        self._state: dict[str, Any] = {}  # of the others, if this rank has restarted
        self.steps = 0
        self.has_old_rank = False
        """Whether ranks run Nexus 0.1.0, which compares neither learning rates nor models."""
        self.returning = False
        """Whether a restarted program is not yet where it was."""
        self.restored: Callable[[], None] = lambda: None
        """Is called when the model has been changed."""

    def begin(self, state: bytes = b"") -> None:
        """Divides the data. state: that of the other ranks, if this one has restarted."""
        group = self._group
        if state:
            self._state = unpack(state)
            self._division = Division(*self._state.get("division", [self._state["seed"]]))
            self.has_old_rank = self._state.get("old", True)
            self.script.expect(self._state.get("script", {}))
            self.restore_model()
        else:
            seed = int(group.broadcast(torch.tensor([self._division.seed])))
            self._division = agree(group, self._loader, seed)
        # If all ranks have failed, they share the state of a rank that begins.
        self.returning = bool(state) and self._state["steps"] > 0
        if not self._state.get("agreed", True):
            self._division = agree(group, self._loader, self._division.seed)
        if group.rank:
            generators.seed(torch.initial_seed() + group.rank)  # for dropout and augmentation
        self._keep_buffers()
        share = divide(self._loader, group.rank, group.world_size, self._division)
        passes = self._passes = ScriptPasses(self._loader, share, self, self._target() if self.returning else None,
                                       self.script)
        self._batches = len(share) if share else None
        for optimizer in self._optimizers:
            call_after_step(optimizer, lambda: passes.count_step(len(self._optimizers)))

    def _target(self) -> Position:
        position = Position(*self._state["position"], **self._state.get("details", {}))
        position.start = self._starts.read(position.number) or position.start
        return position

    def restore_model(self) -> None:
        with torch.no_grad():
            for name, tensor in tensors_of(self._model).items():
                tensor.copy_(self._state["model"][name])
        self._keep_buffers()
        self.restored()

    # ---- for the exchange of gradients ----

    def write_diary(self) -> None:
        """Must be called before an exchange can count."""
        assert self._passes
        self._diary.write(self.steps + 1, generators.get())
        if self._batches is None and self._started != self._passes.position.number:  # a stream may shuffle
            self._started = self._passes.position.number
            self._starts.write(self._started, self._passes.position.start)

    def _keep_buffers(self) -> None:
        self._buffers = {name: tensor.clone() for name, tensor in tensors_of(self._model).items()
                         if not isinstance(tensor, torch.nn.Parameter)}

    def count(self) -> None:
        """An exchange has counted, and the model has its results."""
        assert self._passes
        self.steps += 1
        self._keep_buffers()
        self._position, self._gradients, self._exchanged = replace(self._passes.position, pending=0), {}, True
        self._end_of_pass = None

    def read(self) -> bytes:
        """Returns the state after the last step, for another rank."""
        optimizers = [optimizer.state_dict() for optimizer in self._optimizers]
        rates, schedulers, kinds = self._end_of_pass or self._read_schedulers()
        for optimizer, groups in zip(optimizers, rates):
            optimizer["param_groups"] = [{**new, "params": old["params"]} for old, new in
                                         zip(optimizer["param_groups"], groups)]
        position = self._position
        return pack({"seed": self._division.seed, "division": astuple(self._division), "agreed": bool(self._passes),
                     "old": self.has_old_rank, "steps": self.steps, "position": (position.number, position.given),
                     "details": {name: getattr(position, name) for name in ("ended", "unused", "pending", "period")},
                     "model": {**{name: tensor.detach() for name, tensor in
                                  tensors_of(self._model).items()}, **self._buffers},
                     "optimizers": optimizers, "schedulers": schedulers, "kinds": kinds,
                     "script": self.script.read(self._variables, for_others=True),
                     "gradients": self._gradients, "also": [thing.state_dict() for thing in self.holders.also]})

    def _read_schedulers(self) -> list[Any]:
        """Returns what a script changes after a pass: learning rates, and schedulers."""
        rates = [[{name: value for name, value in group.items() if name != "params"}
                  for group in optimizer.param_groups] for optimizer in self._optimizers]
        return [rates, self.holders.read_found(), self.holders.kinds]

    # ---- for the loader ----

    def begin_pass(self) -> None:
        self.holders.forget()

    def after_batch(self) -> None:
        assert self._passes
        position = self._passes.position
        self._finished = position.given
        if self._exchanged:
            self._position, self._exchanged = replace(position), False
            self._variables = self.script.variables.read()
            if position.pending:
                self._gradients = {name: one.clone() for name, one in read_gradients(self._optimizers).items()}

    def leave_pass(self) -> None:
        """The loop has left a pass by break. That is an end like any other."""
        assert self._passes
        self._finished, self._variables = self._passes.position.given, self.script.variables.read()
        self.merge()

    def merge(self) -> None:
        """A pass has ended, or the next one begins and its end was not seen. What the script does after a pass, a
        restarted rank does again, with the schedulers as they are now. In the second case, the script has done
        that already, so a restarted rank begins with the next pass."""
        if self.returning or self._end_of_pass or not self._passes or self._passes.position.number < 0:
            return
        position = self._passes.position
        if self._finished == position.given:
            self._end_of_pass = self._read_schedulers()
            self._position.ended = self._position.number == position.number and position.ended
        else:
            self._variables = {}
            self._position = Position(position.number + 1, start={}, unused=position.unused + (not position.trains))

    def restore(self) -> None:
        """The loop gets its first new batch: undoes what the script did on its way there."""
        if not self.returning or not self._passes:
            return
        self.restore_model()
        self._position = self._target()
        state, self._state, self.returning = self._state, {}, False
        self.holders.write(state)
        self.steps, self._gradients = state["steps"], state.get("gradients", {})
        write_gradients(self._optimizers, self._gradients)
        self._passes.position = replace(self._position)
        self._finished, self._variables = self._position.given, self.script.variables.read()
        if self._position.ended or self._batches is not None and self._finished >= self._batches:
            self._end_of_pass = self._read_schedulers()
        own = self._diary.read(self.steps)
        if own:
            generators.set(own)
        else:
            generators.seed(torch.initial_seed() + self._group.rank + self.steps)
        log.info("rank %d continues at step %d", self._group.rank, self.steps)
