"""A rank of an elastic job. It trains at its own speed, and merges when the coordinator opens a round.

A :class:`Learner` does not know the loop around it. ``loop.py``, ``framework.py`` or the two lines tell it what happens.
"""

from __future__ import annotations

import atexit
import hashlib
import os
import statistics
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from itertools import groupby
from typing import Any, NoReturn

import torch

from nexus.elastic import Coordinator, Lease, Pace, Status
from nexus.errors import Conflict, Error, Invalid, NoAggregators, NotFound, Unavailable
from nexus.group import Group
from nexus.torch.core.exchange import copies, recipe
from nexus.torch.core.exchange.fragments import count_elements
from nexus.torch.core.exchange.layout import Layout
from nexus.torch.core.job import ending
from nexus.torch.core.job.ending import Refusal
from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.core.job.run import JobRun, Options
from nexus.torch.core.model import same_model, shards
from nexus.torch.core.model.frozen import explain_drift
from nexus.torch.core.model.tensors import Tensors, optimized
from nexus.torch.core.model.weights import UNDONE, Loads, Undoing, differ, sample
from nexus.torch.core.state import generators, loading
from nexus.torch.core.state.holders import Holders, has_only_schedulers, list_state, tell_restored
from nexus.torch.core.state.joint_state import JointState
from nexus.torch.core.state.named_state import count_bytes, flatten
from nexus.torch.elastic.late import Late, agree_on_checksum
from nexus.torch.elastic.merger import ATTRIBUTES, Merger
from nexus.torch.elastic.notes import Note
from nexus.torch.elastic.rates import Rates
from nexus.torch.elastic.stop import StopSignal
from nexus.torch.elastic.timeline import Timeline, Waiting

_AGE_MAX = 2  # cycles
_NOTED_BYTES_MAX = 16 << 10  # of a named value
#: Calls of the coordinator that only the leader of a replica makes.
_STATEMENTS = ("train", "propose", "begin_pass", "end_pass", "trained", "request_cycle", "close")


def _hash(facts: list[int]) -> int:
    return int.from_bytes(hashlib.sha256(repr(facts).encode()).digest()[:8], "little")


class Learner(JobRun):
    """The step of a *void* batch does not count, and the model does not keep it.

    status: of the coordinator, as last seen. note: the newest one in it.
    total: the batches of the whole training, if a framework tells them.
    tests_in_batches: a framework does that, so its reports count also in a void batch.
    is_finished: the script may do with its model what it wants.
    has_batch: the loop has a batch. seed: of the order of the data, if this rank founds the timeline.
    replayed: the progress at the pass in which a returning script is.
    """

    def __init__(self, group: Group, options: Options, holders: Holders):
        super().__init__(group, holders)
        if options.buffers != "mean":
            raise Refusal('with gang.elastic a rank can be replaced at any time, so it cannot keep buffers="local": '
                          "remove one of the two")
        self.total: int | None = None
        self.replayed = 0
        self.note: Note | None = None
        self.rates = Rates(self.holders, lambda: self.status.progress)
        self.tests_in_batches = False
        self._kept: dict[str, Any] | None = None  # the state in the checkpoint, while this rank returns
        self.has_stepped = False  # in the present batch
        self._options, self._seed = options, torch.initial_seed()
        self.seed = replica.lead("the seed", lambda: self._seed & 0xffffff)
        self._wishes = replace(options.wishes, overlap=None)
        self._described: recipe.Choice | None = None
        self._proposed = -1  # for this cycle
        self._entered = 0  # in this cycle
        self._note_of = (0, -1)  # timeline and pass
        self._pending: list[Lease | None] = []  # batches whose gradients wait for a step
        self._trained = 0
        self._step_seconds: deque[float] = deque(maxlen=15)
        self._batch_began: float | None = None
        self._common: torch.Tensor | None = None  # a sample of the weights, as the last pass has left them
        self._has_joined = self._trains = self._unmerged = self.has_batch = self._drained = self.is_finished = False
        self.stop_signal = StopSignal(lambda: self._unmerged)
        replica.is_stopping = lambda: self.stop_signal.has_come or group.stopping

    # ---- what the script sees ----------------------------------------------------------------------

    @property
    def steps(self) -> int:
        return self.own_steps

    @steps.setter
    def steps(self, steps: int) -> None:
        self.own_steps = steps

    @property
    def progress(self) -> int:
        return self.status.progress if self.timeline else 0

    @property
    def version(self) -> int:
        return self.status.cycle if self.timeline else 0

    @property
    def is_void(self) -> bool:
        return self.returning or self.has_batch and self.rates.is_void

    def report(self, **values: float) -> None:
        if not (self.returning if self.tests_in_batches else self.is_void):
            self.group.report(self.status.progress if self.timeline else 0, **values)

    def _outlive_signal(self) -> None:
        self.stop_signal.leave_to_script()

    def merge(self) -> None:
        self.raise_postponed()
        if self._unmerged and not self.is_finished:
            self.settle(request=True)

    def finish(self) -> None:
        self.merge()
        self._end()

    def _find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        if not self.timeline:
            return None
        if replica.size == 1:  # otherwise the script may call this in one process only
            self._land()
        return self._merger.find(tensor)

    # ---- joining -----------------------------------------------------------------------------------

    def join(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Meets the coordinator. The model stays as it is until ``enter``, so the script may still load weights."""
        self.take(models, optimizers)
        tensors = self._tensors = Tensors.find(self._models, 2, True, optimizers)
        tensors.spare_masks()
        self.holders.untrained.watch(tensors)
        self._loads, self._undoing = Loads(self._models), Undoing(tensors.trained)
        copies.follow(tensors)
        state = JointState("state", self._read_state, has_followers=False)
        parts = cache(lambda: self._meet(state))
        self.coordinator = replica.mirror("coordinator", lambda: parts()[0], silent=_STATEMENTS)
        self._merger = replica.mirror("merger", lambda: parts()[1], ATTRIBUTES, ("find",))
        self._timeline = replica.mirror("timeline", lambda: parts()[2])
        self.status, self._has_joined = self.coordinator.status(), True
        self.returning = self.attempt > 0 or self.status.note_pass > 0
        self._seed_generators()
        ending.call_at_exit(self.group, self._finish_at_exit, lambda: self._unmerged or self.has_batch)
        if replica.size == 1:
            atexit.register(self._drain_at_exit, os.getpid())

    def _meet(self, state: JointState) -> tuple[Coordinator, Merger, Timeline]:
        layout = Layout(self._tensors)
        self.group.announce_model(len(layout.fragments.base), merges=True)
        facts = [*map(same_model.checksum, self._models), len(layout.fragments.base)]
        frozen, sums = self._tensors.describe_frozen()
        model = _hash([*facts, agree_on_checksum(self.group, frozen) if sums else frozen])
        try:
            coordinator = Coordinator(self.group, model=model, seed=self.seed, fragments=len(layout.fragments.trained),
                                      width=replica.size)
        except NoAggregators:
            raise
        except Invalid as error:
            raise Invalid(f"{error}. Compare the sizes and types of the tensors on the ranks. If parameters are frozen, "
                          "call torch.manual_seed before the model is made") from None
        late = Late(self.group, coordinator, self._tensors, sums, layout.fragments)
        return (coordinator, Merger(self.group, coordinator, layout.fragments, late, self._options.codec),
                Timeline(self.group, coordinator, layout, late, model, _hash(facts), state.read))

    def _seed_generators(self) -> None:
        """Gives each attempt of each rank other random numbers."""
        if self.rank or self.attempt:
            generators.seed(hash((self._seed, self.rank, self.attempt)) % 2**63)

    @property
    def timeline(self) -> int:
        """The timeline of the model; 0: it is still that of the script."""
        return self._merger.timeline if self._has_joined else 0

    def enter(self) -> bool:
        """Gives the model the parameters of the group, unless it has them. Returns whether that has changed it."""
        if self.timeline:
            return False
        self._tensors.refresh(self._models, self.holders.optimizers)
        before = sample(self._tensors.trained.values())
        self._entered = self.coordinator.status().cycle
        self._merger.timeline = self._timeline.enter()
        self.status, self._trains, self._proposed = self.coordinator.status(), False, -1
        self._pending, self._unmerged = [], False
        self.write_model()
        if torch.initial_seed() == self._seed:  # the script has seeded the generators again
            self._seed_generators()
        if self.status.progress:
            self.rates.warm_up(self.total or 0)
            log.info("rank %d joins after %d batches of the group, with a new optimizer that warms up", self.rank, self.status.progress)
        return replica.lead("enter", lambda: not torch.equal(before, sample(self._tensors.trained.values())))

    def train(self) -> None:
        """From now on this rank takes part in the rounds."""
        if not self._trains:
            self.update()
            self._trains = True
            self.coordinator.train(True)
            self._propose()

    def catch_up(self) -> None:
        """The same, for a rank that will train now. Its base has aged while it was read, and while the script replayed
        passes, so the aggregators might reject what it learns first."""
        if not self._trains and self.update().cycle > self._entered + _AGE_MAX:
            self.settle(request=True)
        self.train()

    # ---- the state ---------------------------------------------------------------------------------

    def _read_state(self) -> dict[str, Any]:
        """Schedulers travel apart, because each rank takes them at each pass."""
        named, self._tensors.joined = self.holders.named, self._merger.joined
        return {"named": {name: saved for name, saved in named.read().items() if not has_only_schedulers(named.values[name])},
                "model rest": self.holders.untrained.read()}

    def make_note(self, number: int, progress: int, **fields: Any) -> Note:
        """Returns what ranks that come later need of this one."""
        state = self._read_state()
        small = {name: saved for name, saved in state["named"].items()
                 if count_bytes(saved) <= _NOTED_BYTES_MAX and not any(map(shards.is_distributed, flatten(saved)))}
        return Note(number, progress, self.own_steps, self.rates.read(), named=small, unsaved=self.holders.find_unsaved(),
                    thawed=self.holders.read_thawed(),
                    has_more=len(small) < len(state["named"]) or bool(state["model rest"]), **fields)

    def load(self, note: Note) -> dict[str, Any]:
        """Gives the script the state of the group, and returns it."""
        if self._kept is None:
            # The note of the first pass cannot know yet whether the training changes frozen parameters.
            may_have_more = self.status.progress and (note.has_more or not note.number and (self._tensors.frozen or self.holders.untrained.others))
            self._kept = loading.mark(self._timeline.read_newest().get("state", {})) if may_have_more else {}
        state = {**self._kept, "named": {**self._kept.get("named", {}), **note.named}}
        self.own_steps = note.steps
        self.holders.named.write(state["named"])
        self.holders.untrained.write(state.get("model rest", {}))
        return state

    def arrive(self, note: Note | None) -> None:
        """The script is where the group is. note: whose state it gets."""
        if self.returning:
            self._saved_model.note_change()
        self.returning = False
        if not note:
            return
        self.holders.write_thawed(note.thawed)
        state = self.load(note)
        if self.status.progress:
            kinds = [type(scheduler).__name__ for scheduler in self.rates.schedulers]
            tell_restored(self.rank, ["the model", *list_state({**state, "kinds": kinds}), "the position in the data"],
                          [*note.unsaved, *(["the objects of also"] if self.holders.also else [])])
            if note.has_more and not self._kept:
                log.warning("the group has no checkpoint yet, so rank %d has not got the large parts of its state", self.rank)
        self._kept = None

    def repeat_pass(self, note: Note) -> None:
        """A returning script has ended a pass that the group has finished."""

    def update(self) -> Status:
        """Asks the coordinator. If there is a newer timeline, the model gets its parameters."""
        status = self.status = self.coordinator.status()
        if self.timeline and status.timeline != self.timeline:
            self._enter_again()
            return self.update()
        if self._note_of != (status.timeline, status.note_pass):
            self._note_of, self.note = (status.timeline, status.note_pass), Note.decode(status.note) if status.note else None
        return status

    def _enter_again(self) -> None:
        log.warning("the group returns to a checkpoint, so rank %d gives up its model", self.rank)
        self._merger.abandon()
        self.enter()
        self.rates.is_void = self.has_batch

    def require_timeline(self, timeline: int) -> None:
        """Raises :class:`Unavailable` if there is a newer one. The script cannot go back, but the next attempt can."""
        if self.timeline != timeline:
            self.is_finished = True
            raise Unavailable(f"the group has returned to a checkpoint, and the script of rank {self.rank} is further: "
                              "the rank must start again")

    def wait_until(self, condition: Callable[[Status], bool], reason: str) -> None:
        """Merges until the condition holds, or the timeline changes."""
        wait, timeline = Waiting(self.coordinator, self.rank, reason), self.timeline
        self._batch_began = None
        while not condition(self.update()) and self.timeline == timeline:
            self.serve()
            self._pause(wait)

    def refuse(self, reason: str) -> NoReturn:
        """Fails on all ranks: those that stay would end with a wrong model."""
        replica.lead("a refusal", lambda: self._refuse(reason))
        raise AssertionError

    def _refuse(self, reason: str) -> None:
        self.train()
        number, deadline = -1, time.monotonic() + 10
        with suppress(Refusal):  # update raises it when the group has the note
            while time.monotonic() < deadline:
                if self.update().note_pass >= number:  # at first, or the note of another rank has come first
                    number = self.status.note_pass + 1
                    self.coordinator.begin_pass(number, 0, Note(refusal=reason).encode())
                self.coordinator.wait(0.1)
        raise Refusal(reason)

    # ---- steps -------------------------------------------------------------------------------------

    def begin_batch(self, leases: Sequence[Lease | None] | None, void: bool = False) -> None:
        """The loop of each process gets a batch. leases: of these batches; None if the data has none."""
        self.rates.batches += 1
        self.rates.is_void, self.has_batch, self.has_stepped = void, True, False
        if not void:
            self._pending += leases or [None] * replica.size

    def count(self, leases: Sequence[Lease | None]) -> None:
        """The present batch trains, although it began as a void one. Its step includes these batches."""
        self.rates.is_void = False
        self._pending += leases

    def take_pending(self) -> list[Lease | None]:
        """Returns the batches since the last step, which then do not count."""
        pending, self._pending = self._pending, []
        return pending

    def end_batch(self) -> None:
        """The loop has finished a batch, with its steps and schedulers."""
        now = time.monotonic()
        if self._batch_began is not None and not self.rates.is_void:
            self._step_seconds.append(now - self._batch_began)
        self.has_batch = False
        if self.has_stepped and not self.rates.is_void:
            self._merger.count_step()
            self.serve()
        self._batch_began = time.monotonic()

    def leave_batch(self) -> None:
        self.has_batch, self._batch_began = False, None

    def before_step(self) -> None:
        """An optimizer is about to change the weights."""
        if not self.rates.is_void and self._loads and self.timeline:
            self._refuse_weights()
        self._tensors.joined = self._merger.joined
        if self.timeline and (thawed := self._tensors.find_thawed()):
            self._guard(lambda: self._merger.thaw(thawed))
            log.info("parameters have thawed: rank %d exchanges %d more tensors", self.rank, len(thawed))
        self.holders.untrained.begin()
        self._undoing.before_step()

    def after_step(self, is_last: bool = True) -> None:
        """is_last: of the optimizers."""
        self.has_stepped = True
        if not self.rates.is_void and self.timeline:
            self.report_trained()
            self.status, self._common = self.coordinator.status(), None
            self.own_steps += is_last
            self._saved_model.note_change()
            self._schedule.step()
            if is_last and self._undoing.after_step():
                self.refuse(UNDONE)

    def report_trained(self) -> None:
        for lease, batches in groupby(self._pending):
            self.coordinator.trained(lease, len(list(batches)))
        self._trained += len(self._pending)
        self._unmerged = self._unmerged or bool(self._pending)
        self._pending = []

    def drop_gradients(self) -> None:
        for tensor in optimized(self.holders.optimizers).values():
            tensor.grad = None

    def check_weights(self) -> None:
        """A pass begins. Raises :class:`Invalid` if the script has changed the model since the last one."""
        self._tensors.refresh(self._models, self.holders.optimizers)
        if self._common is not None:
            common = self._common
            if replica.lead("the weights", lambda: bool(differ(common, sample(self._tensors.trained.values())).any())):
                self._refuse_weights()
            self._loads.clear()  # it has loaded the same weights again

    def _refuse_weights(self) -> NoReturn:
        self.refuse("the script has loaded or set weights during the training. With gang.elastic the aggregators have the "
                    "model, and a rank that joins would not repeat the change: set weights before the first batch, and "
                    "test other weights in a copy of the model; or remove gang.elastic")

    # ---- rounds ------------------------------------------------------------------------------------

    def _guard(self, action: Callable[[], None]) -> None:
        try:
            action()
        except (Conflict, NotFound):  # the aggregators have another timeline
            self._enter_again()

    def serve(self) -> None:
        """Takes results, and sends the fragments of open rounds. It waits only if a round says so."""
        if self._trains:
            self._guard(self._serve)
        if replica.has_to_stop() and not self._drained:
            self._drain()

    def _serve(self) -> None:
        merger, timeline = self._merger, self._timeline
        merger.collect()
        status = self.update()
        if timeline.is_due(status):
            if not merger.is_idle:
                return  # the base must stand still
            timeline.save(status)
        self._propose()
        cycle_end = sum(merger.sends) + len(merger.sends)  # faster ranks may open rounds without end
        merger.start()
        while merger.must_wait:
            merger.wait()
            merger.collect()
            if sum(merger.sends) < cycle_end:
                merger.start()

    def _pause(self, wait: Waiting) -> None:
        if self._merger.is_idle:
            wait()
        else:
            self._merger.wait()

    def _land(self) -> None:
        """Waits for the merges that are on their way."""
        while not self._merger.is_idle:
            self._merger.wait()
            self._guard(self._merger.collect)

    def _propose(self) -> None:
        status = self.status
        if status.cycle == self._proposed:
            return
        self._proposed, ranks, total = status.cycle, max(status.ranks, 1), self.total or self.rates.total
        is_measured = self._step_seconds and self._merger.exchange_seconds
        seconds = (statistics.median(self._step_seconds), self._merger.exchange_seconds) if is_measured else (0.0, 0.0)
        situation = recipe.Situation(status.progress / ranks / replica.size, total and total / ranks / replica.size, ranks,
                                     *seconds, len(self._merger.sends))
        choice = recipe.choose(self._wishes, situation)
        # Ranks wait only during the start. Later, exchanges without overlap are so short that they may run in the background.
        is_start = choice.every < recipe.INTERVALS[0] or seconds[1] > recipe.WAITING_MAX * choice.every * seconds[0]
        waits = self._wishes.every is None and not choice.overlap and is_start
        choice = replace(choice, overlap=0 if waits else max(choice.overlap, 1))
        self.coordinator.propose(Pace(choice.every, waits, choice.outer_lr, choice.outer_momentum))
        if status.is_leader and (line := recipe.describe(choice, self._described, situation)):
            self._described = choice
            log.info("%s", line)

    def settle(self, request: bool) -> None:
        """Merges all that this rank has trained, and gives the model the common parameters.

        request: opens a cycle for that. A rank that has not taken part always does: its base may be old.
        """
        if self._loads and self._unmerged:
            self._refuse_weights()
        if self._tensors.frozen:
            self._guard(self._merger.follow_late)
        if request or not self._trains:
            self.train()
            self.coordinator.request_cycle()
        merger, timeline, before = self._merger, self.timeline, list(self._merger.sends)
        wait = Waiting(self.coordinator, self.rank, "the rounds that merge the model are not complete")
        # While a pass is open, other ranks may open rounds faster than this link takes them.
        while not self.update().merged and self.timeline == timeline and (
                0 <= self.status.note_pass < self.status.passes or any(map(int.__eq__, before, merger.sends))):
            self._guard(merger.start)
            self._pause(wait)
            self._guard(merger.collect)
        self.write_model()
        self.require_timeline(timeline)
        self._unmerged, self._batch_began = False, None
        if self._timeline.is_due(self.update()):
            self._timeline.save(self.status)
        if not self._drained:
            self.stop_signal.obey()

    def write_model(self) -> None:
        self._land()
        self._merger.write_model()
        self._loads.clear()
        self._common = sample(self._tensors.trained.values())

    # ---- the end -----------------------------------------------------------------------------------

    def _drain(self) -> None:
        """The rank must stop. It sends all fragments, and the leader saves the position."""
        self._drained = True
        if self._unmerged and not self._loads:
            self.settle(request=True)
            log.info("rank %d stops, and has sent all that it has learned", self.rank)
            self._timeline.save(self.status, waits=True)
        if self.stop_signal.is_fatal:
            self.coordinator.close()
            self.stop_signal.obey()

    def _drain_at_exit(self, process: int) -> None:
        """The stop signal also ends the workers of a loader, and that ends the script with an exception."""
        if process == os.getpid() and replica.has_to_stop() and not self.is_finished:
            with suppress(Error):
                self._drain()

    def _finish_at_exit(self) -> None:
        if self._error:
            raise Invalid(f"the last exchange has failed: {self._error!r}")
        if replica.lead("the signal", lambda: self.stop_signal.has_come) and not self.is_finished:  # exit code 0 would end the training of all ranks
            raise Invalid(f"the script of rank {self.rank} has ended after SIGTERM, so the training does not count as "
                          "finished")
        if self._unmerged and not self.is_finished and not self._loads:
            log.warning("the script has ended between two exchanges, so the model that it has saved lacks the last steps "
                        "of other ranks: call run.merge() before the model is saved")
            self.merge()
        self._end()
        self.coordinator.close()
        if not self.rank and not self.process:
            self._saved_model.tell(count_elements(self._tensors.trained), self.attempt > 0)

    def _compare_frozen(self) -> None:
        """The aggregators keep the checksum of the first rank that ends."""
        def compare() -> None:
            own = self._tensors.describe_frozen()[0] % 2**24
            first = torch.tensor([own], dtype=torch.float32, device="cpu")
            with suppress(Error):
                self.group.base(first, name="frozen at the end", timeline=self.timeline)
            if int(first) != own:
                log.warning("%s", explain_drift(changed))

        changed = self.holders.untrained.list_changed()
        replica.lead("the frozen parameters", lambda: compare() if changed else None)

    def _end(self) -> None:
        if self.is_finished or replica.has_to_stop():
            return
        self.is_finished = True
        status = self.status = self.coordinator.status()
        if status.note:
            Note.decode(status.note)
        if self.returning and status.progress:
            raise Invalid(f"rank {self.rank} has joined a training that had begun, and its script has ended before it was "
                          "where the group is. With gang.elastic a script must not skip epochs to resume, and must not "
                          "stop early while run.replaying is true")
        self._land()
        if self.timeline == status.timeline != 0:
            self._compare_frozen()
            self._schedule.end()
            self._timeline.finish(status)
        log.info("the group has trained %d batches, and rank %d has trained %d since it started. %d batches were trained "
                 "twice, and %d were dropped", status.progress, self.rank, self._trained, status.repeated, status.dropped)
