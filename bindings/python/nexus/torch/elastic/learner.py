"""The model of a rank of an elastic job. It trains at its own speed, and merges when the coordinator opens a round."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from itertools import groupby
from typing import NoReturn, Protocol

import torch

from nexus.elastic import Coordinator, Status
from nexus.errors import Conflict, Error, Invalid, NoAggregators, NotFound, Unavailable
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, LinkWatch, Overrides, advice, copies, count_elements
from nexus.torch.core.model import (
    UNDONE,
    Loads,
    Tensors,
    Undoing,
    Writes,
    as_real,
    differ,
    explain_drift,
    same_model,
    sample,
)
from nexus.torch.core.rank import RESUMED, Refusal, activity, job_ends, log, replica
from nexus.torch.core.rank.ending import has_failed
from nexus.torch.core.rank.last_model import SAVE_ERRORS
from nexus.torch.core.start import Options
from nexus.torch.core.state import JointState, SavedTrainState, Snapshot, TrainState, has_only_schedulers, loading
from nexus.torch.core.state.revision import load_model
from nexus.torch.elastic.checkpoints import ElasticCheckpoint
from nexus.torch.elastic.conversion import CheckpointToConvert
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.first_offer import FirstOffer
from nexus.torch.elastic.interval import IntervalProposer
from nexus.torch.elastic.late_parameters import LateParameters, agree_on_checksum
from nexus.torch.elastic.merger import ATTRIBUTES, Merger
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.stop import StopSignal
from nexus.torch.elastic.timeline import Timeline, Waiting, is_fixed

_AGE_MAX = 2  # cycles
#: Calls of the coordinator that only the leader of a replica makes.
_STATEMENTS = ("train", "propose", "begin_pass", "end_pass", "trained", "request_cycle", "close")


def _hash(facts: list[int]) -> int:
    return int.from_bytes(hashlib.sha256(repr(facts).encode()).digest()[:8], "little")


class ElasticLearnerOwner(Protocol):
    """What a learner needs of its driver."""

    tally: StepCounter
    stop_signal: StopSignal
    seed: int  # of the order of the data, if this rank founds the timeline

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if they are known."""

    def convert(self, saved: Snapshot) -> tuple[EpochRecord, int, int]:
        """As that of a :class:`Source`."""

    def note_entry(self) -> None:
        """The model has got the parameters of the group."""


class ElasticLearner:
    """The constructor meets the coordinator. The model stays as it is until ``enter``, so the script may still load weights."""

    def __init__(self, group: Group, options: Options, holders: TrainState, owner: ElasticLearnerOwner):
        self._group, self._wishes, self._holders = group, options.find_wishes(group), holders
        self._owner, self._tally, self._stop_signal = owner, owner.tally, owner.stop_signal
        tensors = self._tensors = Tensors.find(holders.models, 2, True, holders.optimizers)
        tensors.spare_masks()
        holders.untrained.watch(tensors)
        self._loads, self._undoing = Loads(holders.models), Undoing(tensors.trained)
        copies.follow(tensors)
        state = JointState("state", lambda: self.read_state().to_dict(), has_followers=False)
        self.read_joint_state, self.read_loss, self.convert = state.read, holders.read_loss, owner.convert
        parts = cache(self._meet)
        self.coordinator = replica.mirror("coordinator", lambda: parts()[0], silent=_STATEMENTS)
        self._merger = replica.mirror("merger", lambda: parts()[1], ATTRIBUTES, ("find",))
        self._timeline = replica.mirror("timeline", lambda: parts()[2])
        self.status = self.coordinator.status()  # as last seen
        self.note: EpochRecord | None = None  # the newest one in it
        self._note_of = (0, -1)  # timeline and pass
        self._entered = 0  # the cycle in which this rank has last done that
        self._pace = IntervalProposer(
            self._wishes, self.coordinator, self._merger, self._tally, holders, lambda: owner.total
        )
        self._common: torch.Tensor | None = None  # a sample of the weights, as the last pass has left them
        self._made = sample(tensors.trained.values())  # the same before the training
        self._trained = 0  # batches since this rank started
        self._writes = Writes()
        self._trains = self._is_drained = False  # it takes part in the rounds; it has sent all because it must stop
        self._is_last = False  # the job ends, so a checkpoint also has the optimizers, for a job that resumes it
        self.is_unmerged = False  # the model has batches that the group lacks
        self._lags = False  # these batches are set aside, and the model is the base
        self.is_finished = False  # the script may do with its model what it wants

    def _meet(self) -> tuple[Coordinator, Merger, Timeline]:
        layout = BufferLayout(self._tensors)
        self._group.announce_model(len(layout.fragments.base), merges=True)
        facts = [*map(same_model.checksum, self._holders.models), len(layout.fragments.base)]
        frozen, sums = self._tensors.describe_frozen()
        model = _hash([*facts, agree_on_checksum(self._group, frozen) if sums else frozen])
        try:
            coordinator = Coordinator(
                self._group,
                model=model,
                seed=self._owner.seed,
                fragments=len(layout.fragments.trained),
                width=replica.size,
            )
        except NoAggregators:
            raise
        except Invalid as error:
            raise Invalid(
                f"{error}. Compare the sizes and types of the tensors on the ranks. If parameters are frozen, "
                "call torch.manual_seed before the model is made"
            ) from None
        late = LateParameters(self._group, coordinator, self._tensors, sums, layout.fragments)
        # With ``every`` the ranks do not wait, and exchange as often as the link permits.
        watch = LinkWatch(Overrides(), lambda: self._pace.situation if self.status.is_leader else None)
        offer = FirstOffer(layout.fragments)
        merger = Merger(self._group, coordinator, layout.fragments, late, self._wishes, watch, offer)
        timeline = Timeline(self._group, coordinator, layout, late, model, _hash(facts), self._tensors, self, offer)
        return coordinator, merger, timeline

    @property
    def timeline(self) -> int:
        """The timeline of the model; 0: it is still that of the script."""
        return self._merger.timeline

    def peek(self) -> Snapshot | None:
        """Returns the position of a fixed job that this rank will continue. It cannot enter before it has its data."""
        return self._timeline.peek() if RESUMED and not self.timeline else None

    def show_checkpoint(self) -> None:
        """Gives the model the values of the newest checkpoint, for the script. The rank enters only with its data."""
        if path := self._timeline.find_newest():
            load_model(path, self._tensors)
            self._made = sample(self._tensors.trained.values())

    @activity.exchanging
    def enter(self) -> bool:
        """Gives the model the parameters of the group, unless it has them. Returns whether that has changed it."""
        if self.timeline:
            return False
        self._tensors.refresh(self._holders.models, self._holders.optimizers)
        before = sample(self._tensors.trained.values())
        self._entered = self.coordinator.status().cycle
        self._merger.enter(self._timeline.enter())
        self.status, self._trains, self.is_unmerged = self.coordinator.status(), False, False
        self._pace.forget()
        self._tally.take_pending()
        self._write_base()
        self._owner.note_entry()
        return replica.lead("enter", lambda: not torch.equal(before, sample(self._tensors.trained.values())))

    def train(self) -> None:
        """From now on this rank takes part in the rounds."""
        if not self._trains:
            self.update()
            self._trains = True
            self.coordinator.train(True)
            self._pace.propose(self.status)

    def catch_up(self) -> None:
        """The same, for a rank that will train now. Its base has aged while it was read, and while the script replayed
        passes, so the aggregators might reject what it learns first."""
        if not self._trains and self.update().cycle > self._entered + _AGE_MAX:
            self.settle(request=True)
        self.train()

    def update(self) -> Status:
        """Asks the coordinator. If there is a newer timeline, the model gets its parameters."""
        status = self.status = self.coordinator.status()
        if self.timeline and status.timeline != self.timeline:
            self._enter_again()
            return self.update()
        if self._note_of != (status.timeline, status.note_pass):
            self._note_of, self.note = (
                (status.timeline, status.note_pass),
                EpochRecord.decode(status.note) if status.note else None,
            )
        return status

    def _enter_again(self) -> None:
        log.warning("the group returns to a checkpoint, so rank %d gives up its model", self._group.rank)
        self._end_lag(gives_back=False)
        self._merger.abandon()
        self.enter()
        self._tally.make_void()

    def require_timeline(self, timeline: int) -> None:
        """Raises :class:`Unavailable` if there is a newer one. The script cannot go back, but the next attempt can."""
        if self.timeline != timeline:
            self.is_finished = True
            raise Unavailable(
                f"the group has returned to a checkpoint, and the script of rank {self._group.rank} is further: "
                "the rank must start again"
            )

    @activity.exchanging
    def wait_until(self, condition: Callable[[Status], bool], reason: str) -> None:
        """Merges until the condition holds, or the timeline changes."""
        wait, timeline = Waiting(self.coordinator, self._group.rank, reason), self.timeline
        self._tally.stop_clock()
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
                    self.coordinator.begin_pass(number, 0, EpochRecord(refusal=reason).encode())
                self.coordinator.wait(0.1)
        raise Refusal(reason)

    # ---- the state ----

    def read_state(self) -> SavedTrainState:
        """Returns what checkpoints have beside the model. Schedulers travel in notes, because each rank takes them at each pass."""
        named, self._tensors.joined = self._holders.named, self._merger.joined
        return SavedTrainState(
            named={name: saved for name, saved in named.read().items() if not has_only_schedulers(named.values[name])},
            untrained=self._holders.untrained.read(),
            settings=self._holders.settings,
            optimizers=self._holders.read_common_optimizers() if self._is_last else None,
        )

    @property
    def has_loaded(self) -> bool:
        """Whether the script has loaded weights since the model was the common one."""
        return bool(self._loads)

    @property
    def has_final_weights(self) -> bool:
        return not self.is_unmerged or self.has_loaded

    def fetch_state(self, note: EpochRecord) -> SavedTrainState | None:
        """Returns that of the newest checkpoint, if the note may lack a part of it."""
        # The note of the first pass cannot know yet whether the training changes frozen parameters.
        may_have_more = note.has_more or not note.number and (self._tensors.frozen or self._holders.untrained.others)
        if not self.status.progress or not (may_have_more or RESUMED and not self._group.attempt):
            return None
        stored = loading.mark(self._timeline.read_newest())
        if not is_fixed(stored):
            return ElasticCheckpoint.from_dict(stored).state
        saved = CheckpointToConvert.from_dict(stored).state
        return SavedTrainState(
            saved.holders[: len(self._holders.optimizers)],
            named=saved.named,
            untrained=saved.untrained,
            settings=saved.settings,
        )

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        if not self.timeline:
            return None
        if replica.size == 1:  # otherwise the script may call this in one process only
            self._land()
        return self._merger.find(tensor)

    # ---- steps ----

    def before_step(self) -> None:
        if not self._tally.is_void and self._loads and self.timeline:
            self._refuse_weights()
        if not self._tally.is_void:
            self._end_lag()
        self._tensors.joined = self._merger.joined
        if self.timeline and (thawed := self._tensors.find_thawed(self._holders.optimizers)):
            self._guard(lambda: self._merger.thaw(thawed))
            log.info("parameters have thawed: rank %d exchanges %d more tensors", self._group.rank, len(thawed))
        self._holders.untrained.begin()
        self._undoing.before_step()
        self._writes.begin(self._holders.optimizers)

    def after_step(self, is_last: bool, is_update: bool) -> bool:
        """Returns whether the step has changed the group's model. is_last: of the optimizers. is_update: the loop knows
        that the step has done more than accumulate gradients."""
        trains = not self._tally.is_void and self.timeline > 0
        self._tally.end_step(trains and is_last, is_update or self._writes.has_written)
        if trains:
            self.report_trained()
            self.status, self._common = self.coordinator.status(), None
            if is_last and self._undoing.after_step():
                self.refuse(UNDONE)
        return trains

    @activity.exchanging
    def end_batch(self) -> None:
        """The loop has finished a batch, with its steps and schedulers."""
        if self._tally.end_batch():
            self._merger.count_step()
            self.serve()
        self._tally.start_clock()

    def report_trained(self) -> None:
        pending = self._tally.take_pending()
        for lease, batches in groupby(pending):
            self.coordinator.trained(lease, len(list(batches)))
        self._trained, self.is_unmerged = self._trained + len(pending), self.is_unmerged or bool(pending)

    def check_weights(self) -> None:
        """A pass begins. Raises :class:`Invalid` if the script has changed the model since the last one."""
        self._tensors.refresh(self._holders.models, self._holders.optimizers)
        if self._common is not None:
            common = self._common
            if replica.lead("the weights", lambda: bool(differ(common, sample(self._tensors.trained.values())).any())):
                self._refuse_weights()
            self._loads.clear()  # it has loaded the same weights again

    def _refuse_weights(self) -> NoReturn:
        self.refuse(
            "the script has loaded or set weights during the training. With gang.elastic the aggregators have the "
            "model, and a rank that joins would not repeat the change: set weights before the first batch, and "
            "test other weights in a copy of the model; or remove gang.elastic"
        )

    # ---- rounds ----

    def _guard(self, action: Callable[[], None]) -> None:
        try:
            action()
        except (Conflict, NotFound):  # the aggregators have another timeline
            self._enter_again()

    @activity.exchanging
    def serve(self) -> None:
        """Takes results, and sends the fragments of open rounds. It waits only if a round says so."""
        self._end_lag()
        if self._trains:
            self._guard(self._serve)
        if replica.has_to_stop() and not self._is_drained:
            self._drain()

    def _serve(self) -> None:
        merger, timeline = self._merger, self._timeline
        merger.collect()
        status = self.update()
        if timeline.is_due(status):
            if not merger.is_idle:
                return  # the base must stand still
            timeline.save(status)
        self._pace.propose(self.status)
        cycle_end = sum(merger.sends) + len(merger.sends)  # faster ranks may open rounds without end
        self._pace.start_rounds(self.status)
        wait = Waiting(self.coordinator, self._group.rank, "its exchange is on its way")
        while merger.must_wait:
            self._pause(wait)
            merger.collect()
            if sum(merger.sends) < cycle_end:
                self._pace.start_rounds(self.status)

    def _pause(self, wait: Waiting) -> None:
        if self._merger.is_idle:
            wait()
        else:
            self._merger.wait()
            wait.tell(self.status)

    def _land(self) -> None:
        """Waits for the merges that are on their way."""
        while not self._merger.is_idle:
            self._merger.wait()
            self._guard(self._merger.collect)

    @activity.exchanging
    def show_common(self, request: bool, may_lag: bool) -> None:
        """Gives the model common parameters. may_lag: those of the last rounds may suffice. Open rounds then wait for
        the next step. request: as for ``settle``."""
        if may_lag and not self._lags and self.is_unmerged and not self._loads:
            self._land()
            if not replica.has_to_stop() and replica.lead("a test", lambda: self._pace.may_lag(self.status)):
                self._lags = self._merger.show_common()
            if self._lags:
                self._write_base()
                self._tally.stop_clock()
            if self._lags and self.status.is_leader and not replica.process:
                advice.tell_of_lag()
        if not (may_lag and self._lags):
            self.settle(request)
        self._pace.note_test(self.status)

    def _end_lag(self, gives_back: bool = True) -> None:
        if self._lags:
            self._lags, self._common = False, None
            self._merger.end_lag(gives_back)

    @activity.exchanging
    def settle(self, request: bool) -> None:
        """Merges all that this rank has trained, and gives the model the common parameters.

        request: opens a cycle for that. A rank that has not taken part always does: its base may be old.
        """
        if self._loads and self.is_unmerged:
            self._refuse_weights()
        self._end_lag()
        if self._tensors.frozen:
            self._guard(self._merger.follow_late)
        if request or not self._trains:
            self.train()
            self.coordinator.request_cycle()
        merger, timeline, before = self._merger, self.timeline, list(self._merger.sends)
        wait = Waiting(self.coordinator, self._group.rank, "the last changes of the model are on their way")
        while not self.update().merged and self.timeline == timeline:
            is_between_passes = 0 <= self.status.note_pass < self.status.passes
            if not is_between_passes and all(now > then for now, then in zip(merger.sends, before)):
                break  # all fragments are sent, and other ranks may open rounds faster than this link takes them
            self._guard(lambda: self._pace.start_rounds(self.status))
            self._pause(wait)
            self._guard(merger.collect)
        self.write_model()
        self.require_timeline(timeline)
        self.is_unmerged = False
        self._tally.stop_clock()
        self._is_last = replica.lead("the end of the job", job_ends)
        is_stopping = self._is_last or replica.has_to_stop()
        if self._timeline.is_due(self.update(), is_stopping):
            self._timeline.save(self.status, waits=is_stopping)
        if not self._is_drained:
            self._stop_signal.obey()

    @activity.exchanging
    def write_model(self) -> None:
        self._land()
        self._write_base()

    def _write_base(self) -> None:
        self._merger.write_model()
        self._loads.clear()
        self._common = sample(self._tensors.trained.values())

    # ---- the end ----

    def _drain(self) -> None:
        """The rank must stop. It sends all fragments, and the leader saves the position."""
        self._is_drained = True
        if self.is_unmerged and not self._loads:
            self.settle(request=True)
            log.info("rank %d stops, and has sent all that it has learned", self._group.rank)
            self._timeline.save(self.status, waits=True)
        elif self.timeline and not self.is_finished:
            self._land()
            self._is_last = replica.lead("the end of the job", job_ends)
            self._timeline.save(self.status, waits=True)
        if self._stop_signal.is_fatal:
            self.coordinator.close()
            self._stop_signal.obey()

    def save_last(self) -> None:
        """The rank ends, and its script may be anywhere. The leader saves the base, unless a merge writes into it."""
        if self.timeline and not self.is_finished and self._merger.is_idle:
            with suppress(*SAVE_ERRORS):
                self._is_last = job_ends() and not self.is_unmerged  # otherwise an optimizer may be in its step
                self._timeline.save(self.coordinator.status(), waits=True)

    def drain_after_error(self) -> None:
        """The stop signal also ends the workers of a loader, and that ends the script with an exception."""
        if replica.has_to_stop() and not self.is_finished:
            with suppress(Error):
                self._drain()
        elif has_failed():
            self.save_last()

    def merge(self, may_lag: bool = False) -> None:
        if self._lags and self._loads and not may_lag:  # the script has chosen its final model
            self._give_up_batches()
        if self.is_unmerged and not self.is_finished:
            self.show_common(request=True, may_lag=may_lag)

    def _give_up_batches(self) -> None:
        self._end_lag(gives_back=False)
        self.is_unmerged = False
        if not self._group.rank and not replica.process:
            advice.tell_of_lagging_end()

    def merge_at_exit(self) -> None:
        if self._lags:
            self._give_up_batches()
        if self.is_unmerged and not self.is_finished and not self._loads:
            log.warning(
                "the script has ended between two exchanges, so the model that it has saved lacks the last steps "
                "of other ranks: call run.merge() before the model is saved"
            )
            self.merge()

    def count_parameters(self) -> int:
        return count_elements(self._tensors.trained)

    def _compare_frozen(self) -> None:
        """The aggregators keep the checksum of the first rank that ends."""

        def compare() -> None:
            own = self._tensors.describe_frozen()[0] % 2**24
            first = torch.tensor([own], dtype=torch.float32, device="cpu")
            with suppress(Error):
                self._group.base(first, name="frozen at the end", timeline=self.timeline)
            if int(first) != own:
                log.warning("%s", explain_drift(changed))

        changed = self._holders.untrained.list_changed()
        replica.lead("the frozen parameters", lambda: compare() if changed else None)

    def has_trained_unseen(self) -> bool:
        """Returns whether the weights have changed although the rank has never entered, and has loaded none."""

        def compare() -> bool:
            trained = list(self._tensors.trained.values())
            rows = zip(self._made, sample(trained), trained)  # the script may have converted the model to 16 bits
            return any(not torch.equal(made.to(as_real(tensor).dtype).float(), now) for made, now, tensor in rows)

        return not self.timeline and not self.has_loaded and replica.lead("unseen steps", compare)

    def stop(self) -> Status:
        """Ends the training of this rank. Raises the refusal of another one."""
        self.is_finished, self.status = True, self.coordinator.status()
        if self.status.note:
            EpochRecord.decode(self.status.note)
        return self.status

    def leave(self, status: Status) -> bool:
        """Leaves the rounds. status: the result of ``stop``. Returns whether this rank has the model of the group."""
        self._land()
        if has_model := self.timeline == status.timeline != 0:
            self._compare_frozen()
            self._is_last = True  # a job may train on from the final model
            self._timeline.finish(status)
        log.info(
            "the group has trained %d batches, and rank %d has trained %d since it started. %d batches were trained "
            "twice, and %d were dropped",
            status.progress,
            self._group.rank,
            self._trained,
            status.repeated,
            status.dropped,
        )
        return has_model
