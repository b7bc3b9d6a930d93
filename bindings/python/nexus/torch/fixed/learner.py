"""Local steps on each rank, and an exchange of what they have learned now and then.

A :class:`Learner` does not know the loop around it. ``loop.py``, ``framework.py`` or the two lines tell it what happens there.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from typing import Any

import torch

from nexus.errors import Invalid, Unavailable
from nexus.group import Group
from nexus.torch.core.data.division import Data
from nexus.torch.core.exchange import copies
from nexus.torch.core.exchange.fragments import count_elements
from nexus.torch.core.job import ending
from nexus.torch.core.job.agreement import THIS_RELEASE, gather_with_release
from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.core.job.run import JobRun, Options
from nexus.torch.core.job.task_files import task_path
from nexus.torch.core.model import same_model, shards
from nexus.torch.core.model.frozen import SEED, explain_drift
from nexus.torch.core.model.tensors import Tensors, mark_gradients, write_gradients
from nexus.torch.core.model.weights import UNDONE, Loads, Undoing, Watch, are_close, sketch
from nexus.torch.core.state import generators, loading
from nexus.torch.core.state.holders import REMEDY, Holders, last_step, list_state, tell_restored
from nexus.torch.core.state.joint_state import JointState, select_own
from nexus.torch.fixed.choose import choose_exchange
from nexus.torch.fixed.exchange import ATTRIBUTES, Cycle, Exchange, Signs, State
from nexus.torch.fixed.frozen import Frozen

_COUNTS = f"If the loop depends on a count or an object that a restarted rank loses, use run.steps, or {REMEDY}"


class Learner(JobRun):
    """A rank of a fixed job that trains by local steps.

    saved: the state that a restarted rank returns to; empty otherwise.
    total: the batches of the whole training, as ``after_batch`` counts them; 0: not known.
    read_loop: returns what the loop needs in the saved state.
    on_step: is called by ``run.step()``. resume: restores the saved state, if the loop can't tell when it begins.
    defers_saving: the loop calls ``save_state`` after an exchange, at a moment at which it can continue.
    on_deferred: is called after an exchange whose state is saved in that way.
    has_paused: the loop has merged since it began a pass, so it may have done other things than steps.
    is_in_batch: tells that the script has merged in the body of its loop, where a restarted rank could not continue.
    """

    _exchange: Exchange  # these two from join on
    data: Data

    def __init__(self, group: Group, options: Options, holders: Holders):
        super().__init__(group, holders)
        ending.check_group(group)
        self.saved: State = {}
        self.total = 0.0
        self.defers_saving, self.has_paused = False, True
        self.read_loop: Callable[[], State] = dict
        self.on_step: Callable[[], None] = lambda: None
        self.on_deferred: Callable[[], None] = lambda: None
        self.is_in_batch: Callable[[], bool] = lambda: False
        self.resume: Callable[[], None] = lambda: None
        self._options = options
        self._release = THIS_RELEASE  # the oldest one with which a rank has begun the training
        self._accumulates = False  # the last batch had no step
        self._found_total = 0.0  # from a scheduler
        self._batches = 0  # before the last exchange
        self._since = 0  # batches since it began; without a loader steps
        self._learned = False  # there were steps since then
        self._travels = False  # an exchange runs in the background
        self._has_unsent = False  # the last exchange has left something in the model that the rank has not sent
        self._unsaved = False
        self._stepped = False  # in the present batch
        self._same_rates = False  # the ranks had equal learning rates in the last exchange
        self._expects_rates = False  # and this rank was restarted since then
        self._sent_rates = 0  # their checksum in this rank's last note
        self._gradients: list[tuple[int, int]] = []  # after the last batch
        self._warned = False
        self._joined = self._finished = False

    @property
    def version(self) -> int:
        return self._exchange.version if self._joined else 0

    @property
    def progress(self) -> int:
        if self.returning:  # a loop without a loader begins at the saved step
            return int(self.saved.get("batches", self.steps) + self.saved["since"]) * self.world * self.processes
        return (self._batches + self._since) * self.world * self.processes

    @property
    def is_asked(self) -> bool:
        """Whether a rank that has moved waits for the state."""
        return self._exchange.is_asked

    def _find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._exchange.find(tensor)

    # ---- joining -----------------------------------------------------------------------------------

    def join(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any] = ()) -> None:
        """Gets the parameters of the group, and finds the state of this rank if it was restarted."""
        options = self._options
        self.take(models, optimizers)
        self._tensors = Tensors.find(self._models, self.world, options.buffers == "mean", optimizers)
        copies.follow(self._tensors)
        self._state = JointState("state", self._read_state)
        self._exchange = replica.mirror("exchange", lambda: choose_exchange(self.group, self._tensors, options.wishes,
                                                                            options.codec), ATTRIBUTES, ("resume", "find"))
        self._frozen = Frozen(self.group, self._tensors)
        saved, self._joined = select_own(self._exchange.join(self._compare)), True
        self._tensors.set_level(self._exchange.level)
        if not self._exchange.level:  # otherwise the loop does that: a pass that it repeats may need the frozen values
            self._exchange.write_model()
        self._tensors.own_extra(saved.get("own", ()))
        self.holders.untrained.watch(self._tensors)
        self._frozen.keep(self.holders.untrained, saved)
        self._watch, self._undoing = Watch(self._models, self._tensors.trained), Undoing(self._tensors.trained)
        self._release = saved.get("release", 3) if saved else replica.lead("the release", lambda: self._release)
        if self._exchange.has_old_ranks:
            self._release = 1
        self.data = Data(self.group, self._exchange.seed, self._release == THIS_RELEASE, saved if saved or self._release == 1 else None)
        self.returning = bool(saved) and self.version > 0  # otherwise the script reaches that state itself
        self.saved = saved if self.returning else {}
        if self.attempt and not saved:
            log.warning("rank %d was restarted, but finds no saved state: it begins anew", self.rank)
        elif self.attempt and not self.returning:
            log.info("rank %d continues at step 0", self.rank)
        ending.call_at_exit(self.group, self._finish_at_exit, lambda: bool(self._since or self._stepped))

    def _compare(self) -> None:
        """Raises :class:`Invalid` on all ranks if their models differ."""
        if self._exchange.has_old_ranks:
            for model in self._models:
                same_model.compare(self.group, model)
            frozen = self.group.all_gather(torch.tensor(self._frozen.checksum, device="cpu")).tolist()
        else:
            numbers = [self._frozen.checksum, *map(same_model.checksum, self._models)]
            rows, self._release = gather_with_release(self.group, "models", numbers)
            frozen, *layouts = zip(*rows)
            for model, layout in zip(self._models, layouts):
                if len(set(layout)) > 1:
                    same_model.compare(self.group, model)
        if self._release == THIS_RELEASE and not self._exchange.has_old_ranks:
            self._frozen.equalize()
        elif len(set(frozen)) > 1:
            raise Invalid(f"the ranks have different frozen parameters, which a rank of an earlier release cannot exchange: {SEED}")

    def follow(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Takes the objects that a trainer has made after ``join``."""
        before = self._models
        self.take(models, optimizers)
        if any(new is not old for new, old in zip(self._models, before)):
            self._watch.loads = Loads(self._models)
        self._tensors.refresh(self._models, optimizers)

    def seed(self) -> None:
        """Gives the ranks different random numbers, for dropout and augmentation."""
        if self.rank:
            generators.seed(torch.initial_seed() + self.rank * generators.STRIDE)

    # ---- steps -----------------------------------------------------------------------------------------

    def before_step(self) -> None:
        """An optimizer is about to change the weights."""
        self.raise_postponed()
        if not self._learned and not self.returning:
            self._tensors.refresh(self._models, self.holders.optimizers)
        if not self.returning:
            self._frozen.note_thawed(self._release)
        self.holders.untrained.begin()
        self._watch.before_step()
        self._undoing.before_step()

    def after_step(self) -> None:
        self._stepped = self._learned = True
        self._watch.after_step()
        self._saved_model.note_change()
        if not self.returning:
            self._schedule.step()
        if not self.returning and self._undoing.after_step():
            raise ending.Refusal(UNDONE)

    def step(self) -> None:
        self.on_step()

    def begin_pass(self) -> None:
        self.raise_postponed()
        self.holders.forget()
        self._exchange.resume()
        self.has_paused = False

    def after_batch(self) -> None:
        """The loop has finished a batch, with its steps and schedulers.

        Batches decide about exchanges, because their number is equal on all ranks. Steps are not: a
        GradScaler skips some.
        """
        replica.lead("the next batch", lambda: None)
        if self.data.is_watching and not self.returning:
            before, self._gradients = self._gradients, mark_gradients(self.holders.optimizers)
            self.data.note_batch(self._stepped or self._gradients != before)
        self._count_batch()
        self._offer_state()

    def _count_batch(self) -> None:
        self._since += 1
        self.steps += self._stepped
        self._accumulates, self._stepped = not self._stepped, False
        if self.returning or self._finished:
            return
        if self._since >= self._exchange.every and not self._travels:
            self._begin(is_closing=False)
        if self._travels:
            self._advance(hurry=False)

    def merge(self) -> None:
        self.raise_postponed()
        self.resume()
        version, self.has_paused = self.version, True
        if self._stepped:  # the loop was left in this batch
            self._count_batch()
        if self._travels:
            self._advance(hurry=True)
        if self.returning or self._finished:
            return
        if self._since:
            self._begin(is_closing=True)
            self._advance(hurry=True)
        elif self._has_unsent and not self._watch.loads:
            self._exchange.write_model()
            self._watch.begin(True)
            self._has_unsent = False
        if self.version > version and not self.is_in_batch():
            self._offer_state()

    def leave_pass(self) -> None:
        """The loop has dropped its iterator. Python ignores exceptions there, so the script gets them later."""
        if not replica.has_to_stop():
            self.postpone(self.merge)

    def _signs(self, finished: bool, weights: int) -> Signs:
        self._sent_rates = self.holders.rates % 64
        return Signs(finished, self._sent_rates, weights)

    def _find_total(self) -> float:
        """Returns the batches of the whole training, if a scheduler tells its length and has begun."""
        ends = [(last, self._batches / scheduler.last_epoch) for scheduler in self.holders.schedulers
                if (last := last_step(scheduler)) and 0 < getattr(scheduler, "last_epoch", 0) < last]
        # Rounded, the batches of a scheduler's step are the same whether it has made its step for this batch or not.
        return max((float(last * (round(batches) or batches)) for last, batches in ends), default=0.0)

    def _begin(self, is_closing: bool) -> None:
        """Begins an exchange."""
        self._save(can_continue=False)
        self._finished = True  # if this fails
        self._batches += self._since
        cycle = Cycle(self._signs(False, self._watch.mark), self._since, self._watch.is_set, is_closing)
        if not self.version & self.version + 1:  # what costs time is done ever more rarely
            self.holders.forget()  # a loop without passes may make schedulers at any time
            if self._learned and not self._warned:  # dropout hides equal batches in the weights
                cycle.learned = not self.data.is_known and self.holders.batch or self._watch.learned()
            self._found_total = 0.0 if self.total or self.world == 1 else self._find_total()
        cycle.total = self.total or self._found_total
        if self.world > 1:
            self._tensors.refresh(self._models, self.holders.optimizers)
        self._frozen.note_thawed(self._release)
        cycle.level, grows = self._frozen.level, self._frozen.level > self._exchange.level
        cycle.is_closing = cycle.is_closing or grows
        self._exchange.begin(cycle, self._check_signs)
        if grows:
            self._tensors.set_level(cycle.level)
            self._watch.begin(False)
            if not self.rank:
                log.info("parameters have thawed: from step %d the ranks exchange %d more tensors", self.steps, len(self._tensors.joined))
        self._watch.loads.clear()
        self._since, self._learned = 0, False
        self._travels, self._finished = True, False

    def _advance(self, hurry: bool) -> None:
        """Does what is due of the exchange."""
        exchange, applies = self._exchange, not self._watch.loads  # otherwise the script has loaded other weights
        finished, self._travels, self._finished = self._finished, False, True  # if this fails
        self._travels, self._finished = not exchange.advance(self._since, hurry, applies), finished
        if self._travels:
            if not self._since:
                self._watch.begin(False)
            return
        self._has_unsent, self._unsaved = not exchange.is_common, exchange.wants_state
        if self.world > 1:
            self._saved_model.note_change()
        if applies:
            self._watch.begin(exchange.is_common)
        if exchange.learned_the_same and not self._warned:
            self._warned = True
            if not self.rank:
                log.warning("all ranks have learned the same: they train on the same data. Give diloco the loader, or divide the data "
                            "by run.rank and run.world%s", ": torch.distributed knows only the processes of one rank" * (self.processes > 1))

    def _check_signs(self, signs: dict[int, Signs]) -> None:
        """Checks what the ranks say in an exchange."""
        ended = [rank for rank, one in signs.items() if one.finished]
        if ended:
            if self.rank not in ended:
                log.warning("the script of rank %d has ended, but this rank trains on: it waits for a restart", ended[0])
            return
        if len({one.weights for one in signs.values()}) > 1:
            raise ending.DifferentWeights("the ranks have loaded or set different weights after the call of diloco. Load the same "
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
        return {**self._tensors.own, **(self._tensors.exchanged if self._since or self._has_unsent else {})}

    def _read_state(self) -> State:
        held = self.holders.read()
        held["holders"] = [*held.pop("optimizers"), *held.pop("schedulers"), *held.pop("also")]
        return {"position": (), "steps": self.steps, "since": self._since, "pace": self._exchange.pace_state,
                "batches": self._batches, "total": self._found_total, "rest": self._has_unsent,
                "same rates": self._same_rates, "release": self._release, **self.data.save(), **self._frozen.save(),
                "own": {name: tensor.detach() for name, tensor in self.own_tensors().items()},
                "generators": generators.get(), **held, **self.read_loop()}

    def _find_held(self) -> State:
        """Returns the saved state as the holders have read it. A snapshot has their lists in one."""
        state, first = self.saved, len(self.holders.optimizers)
        also = max(len(state["holders"]) - len(self.holders.also), first)
        return {**state, "optimizers": state["holders"][:first], "schedulers": state["holders"][first:also],
                "also": state["holders"][also:],
                "kinds": [] if state.get("ended") else state.get("kinds")}  # a trainer may not make its schedulers again

    def _save(self, can_continue: bool) -> None:
        if self._unsaved:
            self._unsaved = False
            self._exchange.save(self._state.read, can_continue)

    def _offer_state(self) -> None:
        """Saves the state after the last exchange, or lets the loop do that soon."""
        if self._unsaved and self.defers_saving:
            self.on_deferred()
        else:
            self.save_state()

    def save_state(self, first: bool = False) -> None:
        """Saves the state after an exchange, if that is due. first: or that before the first step."""
        self._unsaved = self._unsaved or first and not self.version and not self.steps and not self._batches
        if not (self._accumulates and shards.is_in_use()):  # FSDP2 may keep accumulated gradients where nobody can read them
            self._save(can_continue=True)

    def restore_model(self) -> None:
        """Gives the model the weights and buffers of the saved state."""
        self._tensors.refresh(self._models, self.holders.optimizers)
        self._since, self._has_unsent = self.saved["since"], self.saved.get("rest", False)
        self._exchange.write_model()
        for name, tensor in self.own_tensors().items():
            loading.copy(tensor, self.saved["own"].get(name, tensor))
        self.holders.untrained.write(self.saved.get("model rest", {}))
        self._watch.begin(not self._since and not self._has_unsent)

    def load(self) -> None:
        """Gives the script the saved state. Only ``restore`` thaws parameters, because the script may still do that."""
        state = self.saved
        self.restore_model()
        self.holders.write(self._find_held())
        if "gradients" in state:
            write_gradients(self.holders.optimizers, state["gradients"])
        self._exchange.pace_state = state["pace"]
        self._exchange.resume()
        self._batches, self._found_total = state.get("batches", state["steps"]), state.get("total", 0.0)
        self.steps, self._stepped, self._learned = state["steps"], False, self._since > 0
        self._same_rates = self._expects_rates = state.get("same rates", False)
        generators.set(state["generators"])

    def leave_saved_state(self) -> None:
        """The restarted script has loaded a checkpoint of its own, which is newer than the saved state."""
        if self.world > 1:
            shutil.rmtree(task_path(self.group, "state"), ignore_errors=True)
            raise Unavailable(f"the script of rank {self.rank} skips epochs that this rank would have to repeat. It starts again, "
                              "and takes the state of another rank. To prevent that, remove the code that resumes")
        log.info("the script resumes by itself, so the state that Nexus has saved is not used")
        self.steps, self._batches = self.saved["steps"], self.saved["batches"]
        self.saved, self.returning = {}, False

    def restore(self) -> None:
        """The restarted script is where it was. Undoes what it did on its way there."""
        self.holders.write_thawed(self.saved.get("thawed", {}))
        self.load()
        held, self.saved, self.returning = self._find_held(), {}, False
        log.info("rank %d continues at step %d", self.rank, self.steps)
        tell_restored(self.rank, ["the model", *list_state(held), "the random generators", "the position in the data"],
                      held.get("unsaved", ()))

    # ---- the end -----------------------------------------------------------------------------------------

    def _find_changes(self) -> list[str]:
        """Returns the names of the parameters that should have the agreed values, but do not."""
        may_differ = self._since or self._stepped or self._has_unsent or self._watch.loads
        return [] if may_differ else self._exchange.find_changes()

    def finish(self) -> None:
        self.merge()
        self._compare_at_end()

    def _finish_at_exit(self) -> None:
        if self._error:
            raise Invalid(f"the last exchange has failed: {self._error!r}")
        if not self._watch.loads:
            self.resume()
        self._compare_at_end()
        if not self.rank and not self.process:
            self._saved_model.tell(count_elements(self._tensors.learned))

    def _compare_at_end(self) -> None:
        if self._finished:
            return
        self._finished = True
        if self.returning:
            raise Invalid(f"rank {self.rank} was restarted, and has ended before step {self.saved['steps']}, where it was. "
                          "A script must not skip epochs to resume, and must not stop early while run.replaying is true")
        unmerged = self._since + self._stepped + self._travels
        if self._travels:
            self._advance(hurry=True)
        self.save_state()
        version = self.version
        self._meet(self._find_changes())
        self._schedule.end()
        if unmerged and not version and self.world > 1:
            raise Invalid(f"the script has ended after {self.steps} steps, before the first exchange, so each rank "
                          "has trained alone: call run.merge() before the model is saved")
        if self.rank == 0 and unmerged and self.world > 1:
            log.warning("the script has ended between two exchanges, so the last steps of the ranks were not merged: "
                        "call run.merge() before the model is saved")
        if self.rank == 0:
            log.info("%d steps and %d exchanges, for which rank 0 waited %.1f s", self.steps, version,
                     self._exchange.waited_seconds)

    def _explain_early_end(self, other: int) -> Invalid:
        """The script may have given up because of a passing fault. If it ends at the same step again, it has not."""
        text = (f"the script of rank {self.rank} has ended at step {self.steps}, but rank {other} trains on. All ranks must "
                "train on the same number of batches. So early stopping must follow a test of the common model, not the "
                f"training loss of a rank. {_COUNTS}")
        path = task_path(self.group, f"ended-at-{self.steps}")
        is_repeated = path.exists()
        path.touch()
        return ending.Refusal(text) if is_repeated else Invalid(text)

    def _meet(self, changes: list[str]) -> None:
        """Waits until the scripts of all ranks have ended, and compares the models."""
        said: list[Signs] = []

        def check(signs: dict[int, Signs]) -> None:
            training = [rank for rank, one in signs.items() if not one.finished]
            if training:
                raise self._explain_early_end(training[0])
            said[:] = signs.values()

        own = self._signs(True, self._watch.present_mark() if self._watch.loads else 0)
        own.sketch, frozen = sketch(self._tensors.trained.values()), self.holders.untrained.list_changed() if self.world > 1 else []
        own.frozen = replica.lead("the frozen parameters", lambda: self._tensors.describe_frozen()[0] % 2**32 if frozen else 0)
        same = self._exchange.meet(own, bool(changes), check, self._state.read)
        said = replica.lead("the signs", lambda: said)
        loaded = {one.weights for one in said}
        if not same and not are_close([one.sketch for one in said]):
            found = f"rank {self.rank} has changed {changes[0]}" if changes else "a rank has changed parameters"
            raise ending.disagree(self.group, f"the ranks end with different models: {found} after the last exchange. "
                                              "If the script does that on purpose, call run.finish() before")
        if (not same or len(loaded) > 1 and 0 not in loaded) and not self.rank:
            log.warning("the ranks agreed when the training ended, but have different weights now, for example their "
                        "own best or averaged ones")
        if len({one.frozen for one in said} - {0}) > 1 and not self.rank:
            log.warning("%s", explain_drift(frozen))
