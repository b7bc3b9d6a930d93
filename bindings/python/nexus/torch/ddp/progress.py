"""Where a rank is in synchronous training, and how it gets there again after a restart."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch.utils.data import DataLoader

from nexus.group import Group
from nexus.torch.auto import resuming
from nexus.torch.auto.holders import FoundHolders
from nexus.torch.auto.passes import ScriptPasses
from nexus.torch.auto.script import Script
from nexus.torch.auto.steps import call_after_step
from nexus.torch.auto.variables import Values
from nexus.torch.core.data.passes import Position
from nexus.torch.core.data.share import Division, agree, check_again, divide
from nexus.torch.core.job.messages import log
from nexus.torch.core.model.same_model import tensors_of
from nexus.torch.core.model.tensors import read_gradients, write_gradients
from nexus.torch.core.state import generators, loading
from nexus.torch.core.state.holders import list_state, tell_restored
from nexus.torch.core.state.named_state import is_stateful
from nexus.torch.core.state.state_file import plain
from nexus.torch.ddp.diary import Diary
from nexus.torch.ddp.frozen import Frozen

State = dict[str, Any]
#: Rank 0 adds this to its seed if it was restarted. Ranks of earlier releases take it as a part of the seed.
_RESTARTED = 1 << 24


class Progress:
    """All state that a rank needs to continue: the position in the data, the model, and what the holders have.
    It divides the loader's data among the ranks, and the loader tells it when passes begin and end.

    The state is read in the middle of a batch, so this keeps what the script changes between its last step and there.

    steps: how many exchanges of gradients the state includes.
    """

    def __init__(self, group: Group, model: torch.nn.Module, holders: FoundHolders, loader: DataLoader[Any], folder: Path):
        self._group, self._model, self._optimizers = group, model, holders.optimizers
        self._loader, self._diary, self._starts = loader, Diary(folder / "generators"), Diary(folder / "passes")
        self._batches: int | None = None  # of a pass, if that is known
        self.holders, holders.untrained.models = holders, [model]
        self.script, self._frozen = Script(group, holders), Frozen(model)
        self._variables: Values = {}  # of the script, after the batch of the last exchange
        self._named: State | None = None  # at the same moment
        self._epochs: dict[str, int] = {}  # some variables, as the first pass began
        self._division, self._agreed = Division(torch.initial_seed() & 0xffffff), False
        self._passes: ScriptPasses | None = None
        self._position = Position(0, 0, start={})  # that the last exchange has included
        self._gradients: dict[str, torch.Tensor] = {}  # averaged in that exchange, and not used by a step yet
        self._exchanged = False  # in the present batch
        self._end_of_pass: State | None = None  # of the holders, until the next pass has made a step
        self._started = -1  # the last pass in its diary
        self._finished = 0  # batches of this pass, with all that the loop does with them
        self._buffers: dict[str, torch.Tensor] = {}  # after the last exchange, before the next forward
        self._state: State = {}  # of the others, if this rank has restarted
        self.can_save = True
        self.steps = 0
        self.has_old_rank = False
        """Whether ranks run Nexus 0.1.0, which compares neither learning rates nor models."""
        self.returning = False
        """Whether a restarted program is not yet where it was."""
        self.restored: Callable[[], None] = lambda: None
        """Is called when the model has been changed."""

    def agree(self) -> bool:
        """Agrees with all ranks how the data is divided. Returns whether rank 0 was restarted before that: then all ranks
        were, or none has trained."""
        own = self._division.seed + _RESTARTED * bool(self._group.attempt)
        is_restarted, seed = divmod(int(self._group.broadcast(torch.tensor([own], device="cpu"))), _RESTARTED)
        self._division, self._agreed = agree(self._group, self._loader, seed), True
        if self._group.world_size > 1 and self._division.fingerprints:  # release 0.2.0 has none
            self._frozen.agree(self._group)
        return bool(is_restarted)

    def begin(self, state: State) -> None:
        """Divides the data. state: that of another rank or of a checkpoint, if this rank has restarted."""
        group, self._state = self._group, state
        if state:
            self._division = Division.load(state, state["seed"])
            check_again(self._loader, group.rank, group.world_size, self._division)
            self.has_old_rank, self._epochs = state.get("old", True), state.get("epochs", {})
            self.script.expect(state.get("script", {}))
            self._frozen.sums = dict(state.get("frozen", {}))
            if "checkpoint" not in state:  # otherwise the script may have loaded one of its own
                self.restore_model()
        # If all ranks have failed before the first checkpoint, they share the state of a rank that begins.
        self.returning = bool(state) and state["steps"] > 0
        if not self.returning and state:
            self._frozen.check(group.rank)
        if not state.get("agreed", True):
            self._division = agree(group, self._loader, self._division.seed)
        self._agreed = True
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
        for name, tensor in tensors_of(self._model).items():
            if name not in self._frozen.sums:
                loading.copy(tensor, self._state["model"][name])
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

    def keep_generators(self) -> None:
        """The present state becomes a checkpoint."""
        self._diary.keep(self.steps)
        self._starts.keep(self._position.number)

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

    @contextmanager
    def saving(self) -> Iterator[None]:
        """Reads the state as a precaution. A training whose optimizer is sharded, for example, goes on without that."""
        try:
            yield
        except Exception as error:
            if self.can_save:
                self.can_save = False
                log.warning("the state of rank %d cannot be saved, so the training will not survive a failure: %r",
                            self._group.rank, error)

    def read(self) -> State:
        """Returns the state after the last step: plain values, and the tensors themselves."""
        position = self._position
        model = self._frozen.leave_out({name: one.detach() for name, one in tensors_of(self._model).items()}, self.holders.untrained)
        return {**(self._end_of_pass or self._read_holders()), "model": {**model, **self._buffers},
                "seed": self._division.seed, **self._division.save(), "agreed": self._agreed, "frozen": self._frozen.sums,
                "old": self.has_old_rank, "steps": self.steps, "position": (position.number, position.given),
                "details": {name: getattr(position, name) for name in ("ended", "unused", "pending", "period")},
                "script": self.script.read(self._variables, for_others=True), "epochs": self._epochs,
                "gradients": self._gradients}

    def _read_holders(self) -> State:
        held = self.holders.read()
        held["named"] = held["named"] if self._named is None else self._named
        held["model rest"] = {name: value for name, value in held["model rest"].items()
                              if not isinstance(value, torch.Tensor)}  # the state has all tensors of the model
        return dict(plain(held))

    def _keep_values(self) -> None:
        """The next batch may change a named tensor before its exchange. Objects change theirs after a step."""
        named = self.holders.named
        self._variables = self.script.variables.read()
        self._named = {name: saved if is_stateful(named.values[name]) else deepcopy(saved)
                       for name, saved in named.read().items()}

    # ---- for the loader ----

    @property
    def skips_all(self) -> bool:
        """Whether the script has begun no pass since it has got a checkpoint. It then has one of its own."""
        return "checkpoint" in self._state and self._passes is not None and self._passes.position.number < 0

    def begin_pass(self) -> None:
        assert self._passes
        self.holders.forget()
        if self._passes.position.number >= 0:
            return
        epochs = resuming.find_epochs(self.script.variables.read())
        if "checkpoint" in self._state and resuming.skips_epochs(self._epochs, epochs):
            log.info("the script of rank %d resumes by itself, so the checkpoint of Nexus is not used", self._group.rank)
            self.steps, self._state, self.returning = self._state["steps"], {}, False
            self.script.expect({})
        if not self.returning:
            self._epochs = epochs

    def after_batch(self) -> None:
        assert self._passes
        position = self._passes.position
        self._finished = position.given
        if self._exchanged:
            self._position, self._exchanged = replace(position), False
            self._keep_values()
            if position.pending:
                self._gradients = {name: one.clone() for name, one in read_gradients(self._optimizers).items()}

    def leave_pass(self) -> None:
        """The loop has left a pass by break. That is an end like any other."""
        assert self._passes
        self._finished = self._passes.position.given
        self._keep_values()
        self.merge()

    def merge(self) -> None:
        """A pass has ended, or the next one begins and its end was not seen. What the script does after a pass, a
        restarted rank does again, with the holders as they are now. In the second case, the script has done
        that already, so a restarted rank begins with the next pass."""
        if self.returning or self._end_of_pass or not self._passes or self._passes.position.number < 0:
            return
        position = self._passes.position
        if self._finished == position.given:
            with self.saving():
                self._end_of_pass = self._read_holders()
            self._position.ended = self._position.number == position.number and position.ended
        else:
            self._keep_values()
            self._variables = {}
            self._position = Position(position.number + 1, start={}, unused=position.unused + (not position.trains))

    def restore(self) -> None:
        """The loop gets its first new batch: undoes what the script did on its way there."""
        if not self.returning or not self._passes:
            return
        self._frozen.check(self._group.rank)
        self.restore_model()
        self._position = self._target()
        state, self._state, self.returning = self._state, {}, False
        self.holders.write(state)
        self.steps, self._gradients = state["steps"], state.get("gradients", {})
        write_gradients(self._optimizers, self._gradients)
        self._passes.position = replace(self._position)
        self._finished = self._position.given
        self._keep_values()
        if self._position.ended or self._batches is not None and self._finished >= self._batches:
            self._end_of_pass = self._read_holders()
        own = self._diary.read(self.steps)
        if own:
            generators.set(own)
        else:
            generators.seed(torch.initial_seed() + self._group.rank + self.steps)
        log.info("rank %d continues at step %d", self._group.rank, self.steps)
        tell_restored(self._group.rank, ["the model", *list_state(state), *["the random generators"] * bool(own),
                                         "the position in the data"], state.get("unsaved", ()))
