"""The driver of an elastic job. It opens the passes of a rank, and lets its schedulers follow the group."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import ExitStack
from itertools import repeat
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core import driver, start
from nexus.torch.core.data import division, loaders, make_whole
from nexus.torch.core.rank import RESUMED, Refusal, activity, ending, job_ends, log, replica
from nexus.torch.core.state import SavedVariables, Snapshot, TrainState
from nexus.torch.core.state.revision import tell_of_early_end
from nexus.torch.elastic import conversion
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches, Unit, divide_units
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.epochs import Epoch, GroupEpoch
from nexus.torch.elastic.first_step import FirstStep
from nexus.torch.elastic.learner import ElasticLearner
from nexus.torch.elastic.member import Member
from nexus.torch.elastic.rates import Rates
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.stop import StopSignal
from nexus.torch.elastic.unleased import UnleasedEpochs

_UNSEEN_STEPS = (
    "the weights have changed, but Nexus has seen no step with a batch, so each rank has trained alone "
    "and the job has no model. Give diloco the optimizer and the loader that the loop uses, and call "
    "optimizer.step from Python; without an optimizer object, call run.step() after each update"
)


class ElasticLoop(driver.Loop):
    """The loop of a framework. A rank that comes late begins in the newest pass."""

    _driver: ElasticDriver

    def start(self) -> None:
        """A handler of SIGTERM that the framework has set since calls that of the driver, and must not delay it."""
        self._driver.skip_to_newest()

    def finish(self) -> None:
        self._driver.skip_to_end()

    def note_scheduler(self, scheduler: Any) -> None:
        """The rates follow this one from now on."""

    def note_step(self) -> None:
        """An optimizer has made a step."""

    def note_merge(self) -> None:
        """The script wants the common model, and may not train on."""

    def arrive(self, note: EpochRecord | None) -> None:
        """The script is where the group is. note: whose state it gets."""


class ElasticDriver(driver.JobDriver):
    """seed: of the order of the data, if this rank founds the timeline."""

    is_elastic = True
    loop: ElasticLoop
    _learner: ElasticLearner  # these two from ``attach`` on
    _member: Member

    def __init__(
        self,
        group: Group,
        options: start.Options,
        holders: TrainState,
        make_loop: Callable[[ElasticDriver], ElasticLoop],
    ):
        if options.buffers != "mean":
            raise Refusal(
                'with gang.elastic a rank can be replaced at any time, so it cannot keep buffers="local": '
                "remove one of the two"
            )
        self._script_seed, self.seed = torch.initial_seed(), replica.lead("the seed", start.draw_order_seed)
        self.tally = StepCounter()
        self._leased: tuple[Any, LeasedBatches | StreamBatches] | None = (
            None  # the arguments of the last ``lease``, and their data
        )
        self._batches_of_pass: LeasedBatches | StreamBatches | None = None  # the last result of ``prepare``
        self._epoch: Epoch | None = None  # its result
        self._step = ExitStack()  # ends the present step of a framework
        super().__init__(group, options, holders, make_loop)
        self.rates = Rates(holders, self.tally, lambda: self._learner.status.progress, self.loop.note_scheduler)
        self.stop_signal = StopSignal(self._prepare_stop)
        replica.is_stopping = lambda: self.stop_signal.has_come or group.stopping

    def _join(self) -> None:
        self._learner = ElasticLearner(self.group, self._options, self.holders, self)
        self._member = Member(
            self._learner,
            self.tally,
            self.rates,
            self.holders,
            self.rank,
            self.attempt > 0,
            self._arrive,
            self.revision,
        )
        if RESUMED:
            self._learner.show_checkpoint()
        start.seed_attempt(self._script_seed, self.rank, self.attempt)
        ending.call_at_exit(
            self.group,
            lambda: self._end_script(self._finish_at_exit),
            lambda: self._learner.is_unmerged or self.tally.has_batch,
        )
        if replica.size == 1:
            ending.call_at_any_exit(self._learner.drain_after_error)

    def _prepare_stop(self) -> bool:
        """The stop signal has come. Returns whether the rank may end at once, or has work for its next step."""
        if not self.is_attached:
            return True
        if self._learner.is_unmerged:
            return False
        if not self._learner.status.is_leader or self.is_finished:
            return True
        if activity.is_exchanging or replica.size > 1:
            return not job_ends()
        self._learner.save_last()
        return True

    def note_entry(self) -> None:
        if torch.initial_seed() == self._script_seed:  # the script has seeded the generators again
            start.seed_attempt(self._script_seed, self.rank, self.attempt)
        if progress := self._learner.status.progress:
            self.rates.warm_up(int(self._total))
            log.info(
                "rank %d joins after %d batches of the group%s",
                self.rank,
                progress,
                ", with a new optimizer that warms up" * (not RESUMED or self.group.attempt > 0),
            )

    def _arrive(self, note: EpochRecord | None) -> None:
        self.loop.arrive(note)
        if self.returning:
            self._saved_model.note_change()

    @property
    def has_entered(self) -> bool:
        """Whether the model is that of the group."""
        return self.is_attached and self._learner.timeline > 0

    @property
    def is_finished(self) -> bool:
        return self._learner.is_finished

    @property
    def steps(self) -> int:
        return self.tally.steps

    def set_steps(self, steps: int) -> None:
        self.tally.set_steps(steps)

    @property
    def progress(self) -> int:
        return self._learner.status.progress if self.has_entered else 0

    @property
    def script_progress(self) -> int:
        """The same for a script that repeats the finished epochs."""
        return self._member.replayed if self.returning else self.progress

    @property
    def version(self) -> int:
        return self._learner.status.cycle if self.has_entered else 0

    @property
    def returning(self) -> bool:
        return self.is_attached and self._member.returning

    @property
    def is_void(self) -> bool:
        return self.returning or self.tally.has_batch and self.tally.is_void

    @property
    def total(self) -> int | None:
        return int(self._total) or self.rates.total

    def report(self, values: dict[str, float]) -> None:
        if not (self.returning if self.loop.is_framework else self.is_void):  # a framework also tests in a void batch
            self.group.report(self.progress, **values)

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._learner.find_common(tensor)

    def _outlive_signal(self) -> None:
        self.stop_signal.leave_to_script()

    # ---- passes ----

    def divide(self, loader: Any, is_first: bool, together: int) -> None:
        self.revision.note_loader(loader)
        make_whole(loader)

    def prepare(self, loader: Any, size: int = 1, limit: int | None = None) -> LeasedBatches | StreamBatches | None:
        """Returns the data of a loader, or of a number of batches, in units of a size. None: a stream has no known end."""
        if isinstance(loader, int):
            self._batches_of_pass = StreamBatches(repeat(None), size, loader)
            return self._batches_of_pass
        self.revision.note_loader(loader)
        division.require_whole(loader, self.rank, self.world)
        length = limit or loaders.find_length(loader)
        self._batches_of_pass = (
            LeasedBatches(loader, self.world, size, length)
            if loaders.can_divide(loader)
            else StreamBatches(loader, size, length)
            if length
            else None
        )
        return self._batches_of_pass

    def convert(self, saved: Snapshot) -> tuple[EpochRecord, int, int]:
        note, done = conversion.convert(saved, self.holders, self._batches_of_pass, self._total, self.revision)
        return note, len(self._batches_of_pass or ()), done

    @activity.exchanging
    def lease(self, loader: Any, number: int, size: int, limit: int | None) -> Epoch:
        if not self._leased or self._leased[0] != (loader, size, limit, loaders.find_length(loader)):
            if (batches := self.prepare(loader, size, limit)) is None:
                raise Refusal(
                    "with gang.elastic the ranks must know where a stream ends: give its dataset a length, or set a limit"
                )
            self._leased = (loader, size, limit, loaders.find_length(loader)), batches
        if self._epoch is not None:
            self._epoch.close()
        self.rates.search()
        self.epoch, self._epoch = number, Epoch(self._member, self._leased[1], number, size, self._step)
        return self._epoch

    def make_pass(self, batches: LeasedBatches | StreamBatches, number: int, *for_replay: Any) -> GroupEpoch:
        return GroupEpoch(self._member, batches, number, *for_replay)

    def make_first_step(self) -> FirstStep:
        return FirstStep(self.group, self.holders, lambda: self._learner.timeline)

    def make_free_passes(
        self, read_variables: Callable[[], SavedVariables], on_repeated: Callable[[EpochRecord], None]
    ) -> UnleasedEpochs:
        return UnleasedEpochs(self._member, self.make_first_step(), read_variables, on_repeated)

    def preview(
        self, batches: LeasedBatches | StreamBatches, number: int
    ) -> Generator[tuple[Unit, list[Any]], None, None]:
        """Yields the units of a whole pass, without leases."""
        status = self._learner.status
        batches.seed = status.seed if status.timeline else self.seed
        return batches.load(divide_units(number, len(batches)))

    def enter(self) -> tuple[bool, EpochRecord | None, int]:
        """Gives the model the parameters of the group. Returns whether it has changed, the newest note, and the newest pass."""
        changed, status = self._learner.enter(), self._learner.update()
        return changed, self._learner.note, max(status.passes, status.note_pass, 0)

    def skip_to_newest(self) -> None:
        fixed = self._learner.peek()
        self.epoch = conversion.find_first_pass(fixed, self._total) if fixed else self._member.skip_to_newest()

    def skip_to_end(self) -> None:
        if self._epoch is not None:
            self._epoch.close()
        if self.returning:  # the training was over before this rank came
            self._member.arrive(self._learner.note)
            self._learner.settle(request=True)

    # ---- steps ----

    @activity.exchanging
    def begin_step(self) -> None:
        self._step.close()
        self.tally.begin_step(self.returning)
        if not self.tally.is_void:
            activity.begin_steps()
        self._learner.before_step()
        if self.loop.is_framework:
            self._step.enter_context(self.rates.following())

    @activity.exchanging
    def step(self, is_last: bool = True) -> None:
        if self._learner.after_step(is_last, self.loop.is_guessed):
            self._saved_model.note_change()
            self._schedule.step()
            if is_last:
                self._report_step(self.progress)
        self.loop.note_step()
        self._step.close()

    def end_batch(self) -> None:
        self._learner.end_batch()

    def merge(self, may_lag: bool = False) -> None:
        self.raise_postponed()
        if self.loop.is_framework:  # it merges before it tests or saves the model
            activity.end_steps()
        if self.is_attached:
            if not (may_lag or self.is_finished):
                self.loop.note_merge()
            self._learner.merge(may_lag)

    # ---- the end ----

    def finish(self) -> None:
        self.loop.finish()
        self.merge()
        self._leave()

    @property
    def _has_loaded(self) -> bool:
        return self._learner.has_loaded

    def _finish_at_exit(self) -> int:
        if (
            replica.lead("the signal", lambda: self.stop_signal.has_come) and not self.is_finished
        ):  # exit code 0 would end all ranks
            raise Invalid(
                f"the script of rank {self.rank} has ended after SIGTERM, so the training does not count as finished"
            )
        self._learner.merge_at_exit()
        self._leave()
        self._learner.coordinator.close()
        return self._learner.count_parameters()

    def _ends_early(self) -> bool:
        """Returns whether the script has fewer epochs than a former job has trained."""
        if not (RESUMED and self.returning):
            return False
        self._learner.update()
        note = self._learner.note
        return not note or note.rank < 0 or self.revision.is_former(note.settings)

    def _leave(self) -> None:
        if self.is_finished or replica.has_to_stop():
            return
        if ends_early := self._ends_early():
            if self.has_entered and self._learner.note:
                self._member.load(self._learner.note)  # for the final checkpoint
                self._learner.settle(request=True)
            tell_of_early_end(self.rank)
        status = self._learner.stop()
        activity.note_end()
        if not status.progress and self._learner.has_trained_unseen():
            raise Refusal(_UNSEEN_STEPS)
        if self.returning and status.progress and not ends_early:
            raise ending.explain_unfinished_return(self.rank)
        if self._learner.leave(status):
            self._schedule.end()
