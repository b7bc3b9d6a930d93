"""Local steps on each rank, and an exchange of what they have learned now and then."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Protocol

from nexus.group import Group
from nexus.torch.core.exchange import advice, copies, count_elements
from nexus.torch.core.model import UNDONE, ByName, Tensors, Undoing, WeightWatch, sketch
from nexus.torch.core.model.last_step import LastStep
from nexus.torch.core.rank import RELEASE_0_4, Refusal, job_ends, log, replica, task_path
from nexus.torch.core.rank.last_model import LastModel
from nexus.torch.core.start import Options
from nexus.torch.core.state import (
    JointState,
    Snapshot,
    State,
    TrainState,
    is_power_of_two,
    last_step,
    loading,
    select_own,
)
from nexus.torch.fixed.alone import SingleRankExchange
from nexus.torch.fixed.checkpoints import adopt_first_release
from nexus.torch.fixed.checks import ConsistencyChecks, compare_models
from nexus.torch.fixed.exchange import ATTRIBUTES, Cycle, Digest, Exchange
from nexus.torch.fixed.frozen import FrozenParameters
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.streaming import StreamingExchange

#: When the job is stopped, the ranks train on for at most so long, to reach the next exchange.
_LAST_EXCHANGE_S = 3.0


class FixedLearnerOwner(Protocol):
    """What a learner needs of its driver."""

    @property
    def steps(self) -> int: ...

    @property
    def total(self) -> float:
        """The batches of the whole training; 0: not known."""

    @property
    def until_epoch_end(self) -> int:
        """The batches until the next end of an epoch; 0: not known."""

    @property
    def divides_data(self) -> bool:
        """Whether the ranks are known to get different batches."""

    @property
    def returning(self) -> bool: ...

    @property
    def can_rewind(self) -> bool:
        """Whether the state suits a resumed job, although the script may be in a test."""

    def read_state(self) -> State: ...


def _make_exchange(group: Group, tensors: Tensors, options: Options) -> Exchange:
    store, wishes = Journal(task_path(group, "state"), group.rank), options.find_wishes(group)
    adopt_first_release(store, group, wishes)
    if group.world_size == 1:
        return SingleRankExchange(group, store, tensors, wishes)
    return StreamingExchange(group, store, tensors, wishes)


class FixedLearner:
    """The model of a rank, and its exchanges. Batches decide about these, because their number is equal on all ranks. That of
    the steps is not: a GradScaler skips some."""

    def __init__(self, group: Group, options: Options, holders: TrainState, owner: FixedLearnerOwner):
        self._group, self._holders, self._owner = group, holders, owner
        self._tensors = Tensors.find(holders.models, group.world_size, options.buffers == "mean", holders.optimizers)
        copies.follow(self._tensors)
        self._state = JointState("state", owner.read_state)
        self.exchange: Exchange = replica.mirror(
            "exchange",
            lambda: _make_exchange(group, self._tensors, options),
            ATTRIBUTES,
            ("resume", "find", "save_last"),
        )
        self._frozen, self._checks = FrozenParameters(group, self._tensors), ConsistencyChecks(group, holders)
        self._watch, self._undoing = WeightWatch(holders.models, self._tensors.trained), Undoing(self._tensors.trained)
        self._last_step = LastStep(self._tensors.learned) if group.world_size == replica.size == 1 else None
        self._release = RELEASE_0_4  # as in a Snapshot
        self.batches = self.since = 0  # before the last exchange, and since it began
        self._found_total = 0.0  # from a scheduler
        self._has_learned = False  # there were steps since the last exchange began
        self._travels = False  # that exchange runs in the background
        self._has_unsent = False  # it has left something in the model
        self._lags = False  # the model is that of the last exchange, and the later batches are set aside
        self.is_unsaved = False  # it has ended, and wants a call of ``save``
        self.is_over = False  # the training has ended, or an exchange has failed
        self._has_warned = self._is_saving = self._has_stopped = False
        self._leaves = False  # the job ends, and the last exchange has ended

    def join(self) -> Snapshot | None:
        """Gives the model the parameters of the group. Returns the state of this rank if it was restarted."""
        compare = partial(compare_models, self._group, self._holders.models, self._frozen)
        stored = select_own(self.exchange.join(compare))
        saved = Snapshot.from_dict(stored) if stored else None
        self._tensors.set_level(self.exchange.level)
        if (
            not self.exchange.level
        ):  # otherwise ``load_model`` does that: a pass that is repeated may need the frozen values
            self.exchange.write_model()
        self._tensors.own_extra(saved.own if saved else ())
        self._holders.untrained.watch(self._tensors)
        self._frozen.keep(self._holders.untrained, saved)
        self._watch.begin(True)
        self._last_model = LastModel(self._save_last, _LAST_EXCHANGE_S, is_alone=bool(self._last_step))
        self._release = saved.release if saved else self._release
        return saved

    def _count_own_batches(self) -> int | None:
        """Returns those that the model of a single rank has. None: its weights may be others."""
        step = self._last_step
        if not (step and step.is_in_model) or self._owner.returning:
            return None
        return self.batches + self.since + (1 if step.is_in_batch else 0)

    def _save_last(self) -> bool:
        if not self._group.rank and not self._is_saving:
            batches = self._count_own_batches()
            if batches and job_ends() and self._owner.can_rewind and not self.is_over:
                self.exchange.save_now(self._state.read)
            self.exchange.save_last(batches)
        is_needed = replica.process > 0 and job_ends() and not self._leaves  # by the leader
        return not (self._is_saving or is_needed)

    def refresh(self) -> None:
        """Follows the tensors that the script has replaced, and the modules that a trainer has wrapped."""
        self._watch.loads.watch(self._holders.models)
        self._tensors.refresh(self._holders.models, self._holders.optimizers)
        if self._last_step:
            self._last_step.follow(self._tensors.learned)
            self._last_step.watch(self._holders.optimizers)

    # ---- steps and exchanges ----

    def before_step(self) -> None:
        if not self._has_learned:
            self.refresh()
        self._frozen.note_thawed(self._holders.optimizers)
        self._holders.untrained.begin()
        self.end_lag()
        self._watch.before_step()
        self._undoing.before_step()

    def after_step(self) -> None:
        self._has_learned = True
        self._watch.after_step()
        if self._undoing.after_step():
            raise Refusal(UNDONE)

    def count_batch(self) -> None:
        self.end_lag()
        self.since += 1
        if self._last_step:
            self._last_step.note()
        if is_power_of_two(self.batches + self.since):  # the peak of the rate may lie between two exchanges
            self._holders.read_rate_share()
        is_last = self._last_model.is_waiting and self._group.world_size == replica.size == 1  # it needs no other rank
        if (self.since >= self.exchange.every or is_last) and not (self._travels or self.is_over or self._skips):
            self._begin(is_closing=False)
        self._advance(hurry=False)

    def end_lag(self) -> None:
        """Weights that the script has loaded replace the batches that were set aside."""
        if self._lags:
            self._lags = False
            with self._watch.overlooking():
                self.exchange.end_lag(gives_back=not self._watch.loads)

    def _drop_batches(self) -> None:
        self.exchange.skip(self.since)
        self.batches, self.since, self._has_learned = self.batches + self.since, 0, False

    def merge(self, may_lag: bool) -> None:
        self._advance(hurry=True)
        if self.is_over or self._lags and may_lag:
            return
        self.end_lag()
        if self.exchange.show_common(self.since, may_lag and not self._needs_exchange):
            self._lags = True
            self._watch.begin(True)
            return
        if self.since and self._skips:
            self._drop_batches()
            self._has_unsent = True
            if not self._group.rank and not replica.process:
                advice.tell_of_skipped_exchange()
        if self.since:
            self._begin(is_closing=True)
            self._advance(hurry=True)
        elif self._has_unsent and not self._watch.loads:
            self.exchange.write_model()
            self._watch.begin(True)
            self._has_unsent = False

    @property
    def _needs_exchange(self) -> bool:
        """Whether the model has new or thawed weights."""
        return self._watch.is_set or self._frozen.level > self.exchange.level

    @property
    def _skips(self) -> bool:
        """Whether the exchange that would begin now is left out."""
        return self.since in self.exchange.skipped and not self._needs_exchange

    @contextmanager
    def _exchanging(self) -> Iterator[None]:
        """After a failure the ranks may be at different exchanges, so this one begins no other."""
        try:
            yield
        except BaseException:
            self._travels, self.is_over = False, True
            raise

    def _find_total(self) -> float:
        """Returns the batches of the whole training, if a scheduler tells its length and has begun."""
        ends = [
            (last, self.batches / scheduler.last_epoch)
            for scheduler in self._holders.schedulers
            if (last := last_step(scheduler)) and 0 < getattr(scheduler, "last_epoch", 0) < last
        ]
        # Rounded, the batches of a scheduler's step are the same whether it has made its step for this batch or not.
        return max((float(last * (round(batches) or batches)) for last, batches in ends), default=0.0)

    def _describe_cycle(self, is_closing: bool) -> Cycle:
        cycle = Cycle(self._checks.make_signs(False, self._watch.mark), self.since, self._watch.is_set, is_closing)
        has_others = self._group.world_size > 1
        if is_power_of_two(self.exchange.version + 1):  # this takes time
            self._holders.forget()  # a loop without passes may make schedulers at any time
            if self._has_learned and not self._has_warned:  # dropout hides equal batches in the weights
                cycle.learned = not self._owner.divides_data and self._holders.batch or self._watch.learned()
            self._found_total = self._find_total() if has_others and not self._owner.total else 0.0
        if has_others:
            self.refresh()
        self._frozen.note_thawed(self._holders.optimizers)
        cycle.total, cycle.level = self._owner.total or self._found_total, self._frozen.level
        cycle.until_epoch_end, cycle.rate_share = self._owner.until_epoch_end, self._holders.read_rate_share()
        cycle.inner = round(self.batches / (self._owner.steps or self.batches)), self._holders.momentum
        cycle.is_closing = is_closing or cycle.level > self.exchange.level
        return cycle

    def _begin(self, is_closing: bool) -> None:
        self.save(can_continue=False)
        with self._exchanging():
            self.batches += self.since
            cycle, level = self._describe_cycle(is_closing), self.exchange.level
            self.exchange.begin(cycle, self._checks.check_exchange)
        if cycle.level > level:
            self._tensors.set_level(cycle.level)
            self._watch.begin(False)
            if not self._group.rank:
                log.info(
                    "parameters have thawed: from step %d the ranks exchange %d more tensors",
                    self._owner.steps,
                    len(self._tensors.joined),
                )
        self._watch.loads.clear()
        self.since, self._has_learned, self._travels = 0, False, True

    def _advance(self, hurry: bool) -> None:
        """Does what is due of the exchange that travels."""
        if not self._travels:
            return
        exchange, applies = self.exchange, not self._watch.loads  # otherwise the script has loaded other weights
        with self._exchanging():
            self._travels = not exchange.advance(self.since, hurry, applies)
        if self._travels:
            if not self.since:
                self._watch.begin(False)
            return
        self._has_unsent, self.is_unsaved = not exchange.is_common, exchange.wants_state
        self._leaves = self._last_model.is_waiting
        if applies:
            self._watch.begin(exchange.is_common)
        if exchange.learned_the_same and not self._has_warned:
            self._has_warned = True
            if not self._group.rank:
                log.warning(
                    "all ranks have learned the same: they train on the same data. Give diloco the loader, or divide the data "
                    "by run.rank and run.world%s",
                    ": torch.distributed knows only the processes of one rank" * (replica.size > 1),
                )

    # ---- the state of this rank ----

    def find_own(self) -> ByName:
        """Returns the tensors that differ from the common ones."""
        return {**self._tensors.own, **(self._tensors.exchanged if self.since or self._has_unsent else {})}

    def describe(self, snapshot: Snapshot) -> None:
        snapshot.own, snapshot.has_unsent = (
            {name: tensor.detach() for name, tensor in self.find_own().items()},
            self._has_unsent,
        )
        snapshot.batches, snapshot.since, snapshot.total = self.batches, self.since, self._found_total
        snapshot.pace, snapshot.same_rates = self.exchange.pace_state, self._checks.same_rates
        snapshot.release = self._release
        snapshot.sums, snapshot.given = self._frozen.sums, self._frozen.given

    def save(self, can_continue: bool, is_first: bool = False) -> None:
        """can_continue: a restarted loop could continue at this moment. is_first: no step has been made yet."""
        if (self.is_unsaved or is_first) and not self._lags:
            self.is_unsaved, self._is_saving = False, True
            self.exchange.save(self._state.read, can_continue)
            self._is_saving = False
        if self._leaves and can_continue:
            self._last_model.offer()
        elif can_continue and not (self._group.rank or self._has_stopped or self._travels) and replica.has_to_stop():
            self._has_stopped = self._is_saving = (
                True  # a script that handles the signal itself may end before the next exchange
            )
            self.exchange.save_now(self._state.read)
            self._is_saving = False

    def load_model(self, saved: Snapshot) -> None:
        self.refresh()
        self.since, self._has_unsent, self._has_learned = saved.since, saved.has_unsent, saved.since > 0
        self.exchange.write_model()
        for name, tensor in self.find_own().items():
            loading.copy(tensor, saved.own.get(name, tensor))
        self._holders.untrained.write(saved.untrained)
        self._watch.begin(not self.since and not self._has_unsent)

    def load_counts(self, saved: Snapshot) -> None:
        self.batches, self._found_total = saved.steps if saved.batches is None else saved.batches, saved.total
        self.exchange.pace_state = saved.pace
        self.exchange.resume()
        self._checks.restore(saved.same_rates)

    # ---- the end ----

    @property
    def has_loaded(self) -> bool:
        """Whether the script has loaded weights since the last exchange."""
        return bool(self._watch.loads)

    def count_parameters(self) -> int:
        return count_elements(self._tensors.learned)

    def stop(self) -> bool:
        """Ends the exchanges. Returns whether the model has batches that are not merged."""
        if self._lags:
            self._lags = self._has_unsent = False
            self.exchange.end_lag(gives_back=False)
            self._drop_batches()
            if not self._group.rank and not replica.process:
                advice.tell_of_lagging_end()
        has_unmerged, self.is_over = bool(self.since or self._travels), True
        self._advance(hurry=True)
        return has_unmerged

    def meet(self, is_in_batch: bool, may_differ: bool) -> None:
        """Waits until the scripts of all ranks have ended, and compares the models. may_differ: a trainer may have
        given each rank weights of its own since the last exchange."""
        said: list[Digest] = []

        def check(signs: dict[int, Digest]) -> None:
            self._checks.require_ended(signs, self._owner.steps)
            said[:] = signs.values()

        if self._last_step:
            self.refresh()  # a conversion to another type replaces the buffers
        is_merged = not (self.since or is_in_batch or self._has_unsent)
        changed = self.exchange.find_changes() if is_merged and not self.has_loaded else []
        own = self._checks.make_signs(True, self._watch.present_mark() if self.has_loaded else 0)
        frozen = self._holders.untrained.list_changed() if self._group.world_size > 1 else []
        own.sketch = sketch(self._tensors.trained.values())
        own.frozen = replica.lead(
            "the frozen parameters", lambda: self._tensors.describe_frozen()[0] % 2**32 if frozen else 0
        )
        is_same = self.exchange.meet(own, bool(changed), check, self._state.read, is_merged or self.has_loaded)
        self._checks.check_end(replica.lead("the signs", lambda: said), is_same, changed, frozen, may_differ)
