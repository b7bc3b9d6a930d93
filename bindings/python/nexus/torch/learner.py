"""Local steps on each rank, and an exchange of what they have learned now and then.

A :class:`Learner` does not know the loop around it. ``loops.py`` and ``trainers/`` tell it what happens there.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import astuple, dataclass
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch import _same_model, ending, generators
from nexus.torch.exchange import Agreed, Note, Signs
from nexus.torch.holders import Holders
from nexus.torch.messages import log
from nexus.torch.once import gather_once
from nexus.torch.pace import Pace
from nexus.torch.run import Run, unwrap
from nexus.torch.share import Division, Share, agree, divide
from nexus.torch.snapshots import Snapshot, Snapshots, pack, unpack
from nexus.torch.task_files import task_path
from nexus.torch.tensors import Tensors
from nexus.torch.weights import Loads, Watch

_COUNTS = ("A restarted rank gets back the numbers in the variables of its loop, but not other objects: count with "
           "run.steps, or name an object with state_dict in also")


@dataclass
class Options:
    """The options of ``diloco``."""

    every: int | None
    overlap: int | None
    outer_lr: float
    outer_momentum: float
    codec: str
    average_buffers: bool
    also: Sequence[Any]


class Learner(Run):
    """A rank that trains by local steps.

    saved: the state that a restarted rank returns to; empty otherwise.
    returning: until the loop is where this rank was before it was restarted.
    read_loop: returns what the loop needs in the saved state.
    on_step: is called by ``run.step()``. resume: restores the saved state, if the loop can't tell when it begins.
    clean_up: is called when no rank can be restarted any more.
    libraries: objects with the state of libraries that the script uses.
    defers_saving: the loop calls ``save_state`` after an exchange, at a moment at which it can continue.
    """

    def __init__(self, group: Group, options: Options):
        super().__init__([])
        ending.check_group(group)
        self.rank, self.world, self.attempt = group.rank, group.world_size, group.attempt
        self.saved: dict[str, Any] = {}
        self.returning = self.defers_saving = False
        self.read_loop: Callable[[], dict[str, Any]] = dict
        self.on_step: Callable[[], None] = lambda: None
        self.resume: Callable[[], None] = lambda: None
        self.clean_up: Callable[[], None] = lambda: None
        self.libraries: dict[str, Any] = {}
        self.holders = Holders([], options.also)
        self.group, self._options, self._pace = group, options, Pace(options.every, options.overlap)
        self._snapshots = Snapshots(group)
        self._version, self._seed = 0, torch.initial_seed() & 0xffffff
        self._division: Division | None = None
        self._since = 0  # batches since the last exchange began; without a loader steps
        self._learned = False  # there were steps since then
        self._sent_steps = False  # there were steps before the last exchange
        self._travels = False  # an exchange runs in the background
        self._unsaved = False
        self._stepped = False  # in the present batch
        self._same_rates = False  # the ranks had equal learning rates in the last exchange
        self._expects_rates = False  # and this rank was restarted since then
        self._sent_rates = 0  # their checksum in this rank's last note
        self._warned = False
        self._divided = self._finished = False
        self._sealed: list[str] | None = None
        self._error: BaseException | None = None  # that the script has not got yet

    @property
    def version(self) -> int:
        return self._version

    @property
    def stopping(self) -> bool:
        return self.group.stopping

    @property
    def replaying(self) -> bool:
        return self.returning

    @property
    def models(self) -> list[torch.nn.Module]:
        return self._models

    @property
    def is_asked(self) -> bool:
        """Whether a rank that has moved waits for the state."""
        return any(self._agreed.notes.lost)

    def report(self, **values: float) -> None:
        if not self.returning:
            self.group.report(self.steps, **values)

    def _state_dict(self, model: torch.nn.Module) -> dict[str, Any]:
        state = model.state_dict(keep_vars=True)
        for name, tensor in state.items():
            agreed = self._agreed.find(tensor)
            state[name] = tensor.detach() if agreed is None else agreed.to(tensor.dtype)
        return state

    # ---- joining -----------------------------------------------------------------------------------

    def join(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any] = ()) -> None:
        """Gets the parameters of the group, and finds the state of this rank if it was restarted."""
        options = self._options
        self._models = [unwrap(model) for model in models]
        self.holders.optimizers = list(optimizers)
        self._tensors = Tensors.find(self._models, self.world, options.average_buffers, optimizers)
        self._agreed = Agreed(self.group, self._tensors.trained, self._tensors.averaged, options.outer_lr,
                              options.outer_momentum, options.codec)
        snapshot = self._snapshots.newest()
        if snapshot:
            self._version, self.saved = snapshot.version, unpack(snapshot.progress)
            self._agreed.state = snapshot.agreed
        if self.world > 1:
            self._catch_up(snapshot)
        self._agreed.write_model()
        self._watch = Watch(self._models, self._tensors.trained)
        if self.saved:
            self._division = Division(*self.saved.get("division") or [self._seed])
        self.returning = bool(self.saved) and self._version > 0  # otherwise the script reaches that state itself
        if self.attempt and not self.saved:
            log.warning("rank %d was restarted, but finds no saved state: it begins anew", self.rank)
        if not self.returning:
            self.saved = {}
        ending.call_at_exit(self.group, self._finish_at_exit)

    def _compare(self) -> None:
        """Raises :class:`Invalid` on all ranks if their models differ."""
        numbers = [int(self._tensors.frozen_checksum()), *map(_same_model.checksum, self._models)]
        frozen, *layouts = zip(*gather_once(self.group, "models", numbers))
        for model, layout in zip(self._models, layouts):
            if len(set(layout)) > 1:
                _same_model.compare(self.group, model)
        if len(set(frozen)) > 1:
            raise Invalid("the ranks have different frozen parameters, which are not exchanged: call "
                          "torch.manual_seed before the model is made")

    def _catch_up(self, snapshot: Snapshot | None) -> None:
        """Compares the exchanges that this rank has seen with those of the group."""
        try:
            missed = self._agreed.fetch(Note(self._version, self._seed), snapshot is not None)
        except Invalid:
            self._compare()  # says better what differs
            raise
        self._version += missed
        if not snapshot and not self._version and not self._agreed.is_ahead:
            self._compare()
        self._seed = self._agreed.notes.seed
        if missed or not snapshot and (self._version or self._agreed.is_ahead):
            self._ask()
        elif snapshot and not self._agreed.is_ahead:
            self._help(snapshot.progress)

    def _ask(self) -> None:
        """Gets the state of another rank. This worker has none: the rank has moved."""
        while self._agreed.is_ahead or not self._agreed.notes.lost[self.rank]:
            self._version += 1
            self._agreed.start(Note(self._version, self._seed, lost=True))
            self._agreed.finish()
        state = self._help(b"")
        if not state:
            self.saved = {}
            log.warning("no rank has its state any more: the optimizers begin anew")
            return
        self.saved = unpack(state)
        with generators.seeded(torch.initial_seed() + self.rank + self._version):
            self.saved["generators"] = generators.get()
        self._snapshots.write(Snapshot(self._version, pack(self.saved), self._agreed.state))

    def _help(self, state: bytes) -> bytes:
        """If ranks have lost their state, copies that of the first other rank to them."""
        lost = self._agreed.notes.lost
        record = task_path(self.group, f"copied-{self._version}")
        if not any(lost) or all(lost) or state and record.exists():  # the others may be far ahead
            return b""
        root = lost.index(False)
        size = torch.tensor([len(state)])
        self.group.broadcast(size, root, step=2 * self._version)
        data = torch.zeros(int(size), dtype=torch.uint8)
        if root == self.rank:
            data = torch.frombuffer(bytearray(state), dtype=torch.uint8)
        self.group.broadcast(data, root, step=2 * self._version + 1)
        record.touch()
        return bytes(data.numpy())

    def follow(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Takes the objects that a trainer has made after ``join``."""
        made = [unwrap(model) for model in models]
        if any(new is not old for new, old in zip(made, self._models)):
            self._models, self._watch.loads = made, Loads(made)
        self.holders.optimizers = list(optimizers)
        self._tensors.refresh(self._models, optimizers)

    def divide(self, loader: Any) -> Share | None:
        """Lets a loader give this rank's share. The ranks compare the first one."""
        first = self._division or agree(self.group, loader, self._seed)
        division = Division(first.seed, first.own) if self._division and self._divided else first
        self._division, self._divided = first, True
        return divide(loader, self.rank, self.world, division)

    def seed(self) -> None:
        """Gives the ranks different random numbers, for dropout and augmentation."""
        if self.rank:
            generators.seed(torch.initial_seed() + self.rank)

    # ---- steps -----------------------------------------------------------------------------------------

    def before_step(self) -> None:
        """An optimizer is about to change the weights."""
        self._raise_postponed()
        if not self._learned and not self.returning:
            self._tensors.refresh(self._models, self.holders.optimizers)
        self._watch.before_step()

    def after_step(self) -> None:
        self._stepped = self._learned = True
        self._watch.after_step()

    def step(self) -> None:
        self.on_step()

    def begin_pass(self) -> None:
        self._raise_postponed()
        self.holders.forget()
        self._pace.resume()

    def after_batch(self) -> None:
        """The loop has finished a batch, with its steps and schedulers.

        Batches decide about exchanges, because their number is equal on all ranks. Steps are not: a
        GradScaler skips some.
        """
        self._since += 1
        self.steps += self._stepped
        self._stepped = False
        if self.returning or self._finished:
            return
        if self._since >= self._pace.every:
            self._begin()
        if self._travels:
            if self.world > 1:
                self._pace.watch(self._agreed.done)
            if self._since >= self._pace.overlap:
                self._end()

    def merge(self) -> None:
        self._raise_postponed()
        self.resume()
        if self._stepped:  # the loop was left in this batch
            self.after_batch()
        if self._travels:
            self._end()
        if self._since and not self.returning and not self._finished:
            self._begin()
            self._end()

    def leave_pass(self) -> None:
        """The loop has dropped its iterator. Python ignores exceptions there, so the script gets them later."""
        try:
            if not self.stopping:
                self.merge()
        except BaseException as error:
            self._error = error

    def _raise_postponed(self) -> None:
        error, self._error = self._error, None
        if error:
            raise error

    def _note(self, finished: bool = False) -> Note:
        self._sent_rates = self.holders.rates % 64
        signs = Signs(finished, self._sent_rates, self._watch.mark)
        return Note(self._version + 1, self._seed, self._pace.step_seconds, self._pace.exchange_seconds, signs=signs)

    def _begin(self) -> None:
        """Begins an exchange."""
        self.save_state()
        self._pace.begin_exchange(self._since)
        self._snapshots.wait()
        self._finished = True  # if this fails
        if self.world > 1:
            self._tensors.refresh(self._models, self.holders.optimizers)
            self._agreed.start(self._note(), self._watch.is_set)
            self._watch.begin(False)
        self._since, self._sent_steps, self._learned = 0, self._learned, False
        self._travels, self._finished = True, False

    def _end(self) -> None:
        """Ends the exchange."""
        self._pace.wait()
        self._travels, self._finished = False, True  # if this fails
        if self.world > 1:
            self._receive()
        self._finished = False
        self._version += 1
        if not self._version & self._version - 1:
            self.holders.forget()  # a loop without passes may make schedulers at any time
        self._unsaved = True
        if not self.defers_saving:
            self.save_state()
        self._pace.end_exchange()

    def _receive(self) -> None:
        same = self._agreed.finish(self._check_notes)
        if not self._watch.loads:  # otherwise the script has loaded other weights meanwhile
            if self._since:
                self._agreed.update_model()
            else:
                self._agreed.write_model()
            self._watch.begin(not self._since)
        chosen = self._pace.choose(self._agreed.notes)
        if self.rank == 0 and chosen:
            log.info("%s", chosen)
        if self.rank == 0 and same and self._sent_steps and not self._warned:
            log.warning("all ranks have learned the same: they train on the same data. Give diloco the "
                        "loader, or divide the data by run.rank and run.world")
            self._warned = True

    def _check_notes(self) -> None:
        """Checks what the ranks say in an exchange."""
        signs = {rank: one for rank, one in enumerate(self._agreed.notes.signs) if one}
        ended = [rank for rank, one in signs.items() if one.finished]
        if ended:
            if self.rank not in ended:
                log.warning("the script of rank %d has ended, but this rank trains on: it waits for a restart", ended[0])
            return
        if len({one.weights for one in signs.values()}) > 1:
            raise Invalid("the ranks have loaded or set different weights after the call of diloco. Load the same "
                          "weights on all ranks, or set them before that call: then all ranks get those of rank 0")
        self._same_rates = len({one.rates for one in signs.values()}) == 1
        expected, self._expects_rates = self._expects_rates, False
        # If this rank repeats an exchange, the result has the note of its earlier attempt, not the one just sent.
        differs = any(one.rates != self._sent_rates for one in signs.values())
        if expected and differs and not self.holders.follow_metrics:
            raise ending.disagree(self.group, f"rank {self.rank} was restarted, and now has another learning rate "
                                              f"than the others. {_COUNTS}")

    # ---- the state of this rank --------------------------------------------------------------------------

    def own_tensors(self) -> dict[str, torch.Tensor]:
        """Returns the tensors that differ from the agreed ones."""
        return {**self._tensors.own, **(self._tensors.exchanged if self._since else {})}

    def save_state(self, first: bool = False) -> None:
        """Saves the state after an exchange, if that is not done yet. first: or that before the first step."""
        if not (self._unsaved or first and not self._version and not self.steps):
            return
        self._unsaved = False
        holders = self.holders
        state = pack({"position": (), "steps": self.steps, "since": self._since, "pace": self._pace.state,
                      "division": self._division and astuple(self._division), "same rates": self._same_rates,
                      "own": {name: tensor.detach() for name, tensor in self.own_tensors().items()},
                      "holders": [*(one.state_dict() for one in holders.optimizers), *holders.read_found(),
                                  *(one.state_dict() for one in holders.also)],
                      "kinds": holders.kinds, "generators": generators.get(), **self.read_loop(),
                      "libraries": {name: one.state_dict() for name, one in self.libraries.items()}})
        self._snapshots.write(Snapshot(self._version, state, self._agreed.state))
        if self.is_asked:
            self._snapshots.wait()  # after a restart, the same bytes are sent again
            self._help(state)

    def restore_model(self) -> None:
        """Gives the model the weights and buffers of the saved state."""
        self._tensors.refresh(self._models, self.holders.optimizers)
        self._since = self.saved["since"]
        self._agreed.write_model()
        with torch.no_grad():
            for name, tensor in self.own_tensors().items():
                tensor.copy_(self.saved["own"].get(name, tensor))
        self._watch.begin(not self._since)

    def restore(self) -> None:
        """Undoes what a restarted script did on its way to the saved state."""
        state = self.saved
        self.restore_model()
        optimizers, also = len(self.holders.optimizers), len(state["holders"]) - len(self.holders.also)
        kinds = [] if state.get("ended") else state.get("kinds")  # then a trainer may not make its schedulers again
        self.holders.write(state["holders"][:optimizers], state["holders"][optimizers:also], state["holders"][also:], kinds)
        for name, saved in state.get("libraries", {}).items():
            self.libraries[name].load_state_dict(saved)
        self._pace.state = state["pace"]
        self.steps, self._stepped, self._learned = state["steps"], False, self._since > 0
        self._same_rates = self._expects_rates = state.get("same rates", False)
        generators.set(state["generators"])
        self.saved, self.returning = {}, False
        log.info("rank %d continues at step %d", self.rank, self.steps)

    # ---- the end -----------------------------------------------------------------------------------------

    def seal(self) -> None:
        """The training is over. The script may change the model from now on."""
        self.merge()
        self.save_state()
        self._sealed = self._find_changes()

    def _find_changes(self) -> list[str]:
        """Returns the names of the parameters that should have the agreed values, but do not."""
        return [] if self._since or self._stepped or self._watch.loads else self._agreed.find_changes()

    def finish(self) -> None:
        self.merge()
        self._compare_at_end()

    def _finish_at_exit(self) -> None:
        if self._error:
            raise Invalid(f"the last exchange has failed: {self._error!r}")
        if not self._watch.loads:
            self.resume()
        self._compare_at_end()

    def _compare_at_end(self) -> None:
        if self._finished:
            return
        self._finished = True
        if self.returning:
            raise Invalid(f"rank {self.rank} was restarted, and has ended before step {self.saved['steps']}, where it was. "
                          "A script must not skip epochs to resume, and must not stop early while run.replaying is true")
        unmerged = self._since + self._stepped + self._travels
        if self.world > 1:
            if self._travels:
                self._receive()
                self._version += 1
                self._unsaved = self.is_asked
            self.save_state()
            self._meet(self._find_changes() if self._sealed is None else self._sealed)
            if unmerged and not self._version:
                raise Invalid(f"the script has ended after {self.steps} steps, before the first exchange, so each rank "
                              "has trained alone: call run.merge() before the model is saved")
        self.clean_up()
        if self.rank == 0 and unmerged and self.world > 1:
            log.warning("the script has ended between two exchanges, so the last steps of the ranks were not merged: "
                        "call run.merge() before the model is saved")
        if self.rank == 0:
            log.info("%d steps and %d exchanges, for which rank 0 waited %.1f s", self.steps, self._version,
                     self._pace.waited_seconds)

    def _meet(self, changes: list[str]) -> None:
        """Waits until the scripts of all ranks have ended, and compares the models."""
        if self._version and self._agreed.notes.has_old_rank:
            return
        while True:
            self._snapshots.wait()
            note = self._note(finished=True)
            assert note.signs
            note.signs.weights = self._watch.present_mark() if self._watch.loads or self._sealed is not None else 0
            same = self._agreed.compare(note, bool(changes))
            notes = self._agreed.notes
            training = [rank for rank, one in enumerate(notes.signs) if one and not one.finished]
            if training:
                raise Invalid(f"the script of rank {self.rank} has ended at step {self.steps}, but rank {training[0]} "
                              f"trains on. All ranks must train on the same number of batches. {_COUNTS}")
            if not any(notes.lost):
                break
            self._agreed.complete()  # a rank has moved, and needs the state
            self._version += 1
            self._unsaved = True
            self.save_state()
        loaded = {one.weights for one in notes.signs if one}
        if len(loaded) > 1 and 0 not in loaded and not self.rank:
            log.warning("the ranks agreed when the training ended, but have different weights now, for example their "
                        "own best or averaged ones")
        if not same:
            found = f"rank {self.rank} has changed {changes[0]}" if changes else "a rank has changed parameters"
            raise ending.disagree(self.group, f"the ranks end with different models: {found} after the last exchange. "
                                              "If the script does that on purpose, call run.finish() before")
