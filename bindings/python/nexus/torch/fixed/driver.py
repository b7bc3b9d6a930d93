"""The driver of a fixed job. It knows the steps and the data of a rank, and when its state is saved and restored."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import torch

from nexus.errors import Invalid, Unavailable
from nexus.group import Group
from nexus.torch.core import driver, start
from nexus.torch.core.data import DividedData, Position, Share, Stream, resize_data
from nexus.torch.core.model import ByName, shards
from nexus.torch.core.rank import RELEASE_0_4, RESUMED, activity, ending, log, replica, task_path
from nexus.torch.core.state import (
    SavedData,
    Snapshot,
    State,
    TrainState,
    generators,
    schedules,
    tell_restored,
    write_gradients,
)
from nexus.torch.core.state.revision import tell_of_early_end
from nexus.torch.core.state.schedules import Resizing
from nexus.torch.core.state.snapshots import SavedSchedule, Settings
from nexus.torch.fixed.interval import resize_pace
from nexus.torch.fixed.learner import FixedLearner


class FixedLoop(driver.Loop):
    """A loop in a fixed job also knows its position in the data."""

    _driver: FixedDriver
    has_passes = True  # it may test the model or make schedulers after each merge

    @property
    def until_epoch_end(self) -> int:
        """The batches until the next end of an epoch; 0: not known."""
        return 0

    @property
    def can_rewind(self) -> bool:
        """Whether ``describe`` gives the end of the last pass, wherever the script is. Only a resumed job uses that."""
        return False

    def describe(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds that position. for_others: a rank that has moved may get the snapshot."""

    def offer_saving(self, own: ByName) -> None:
        """An exchange has ended, and waits for ``save_state``. own: the tensors that differ from the common ones."""

    def arrive(self) -> None:
        """The script needs its restored state now, although its loop has not begun."""


class FixedDriver(driver.JobDriver):
    """saved: the state to which a restarted rank returns; None once it is there."""

    loop: FixedLoop
    _learner: FixedLearner  # these two from ``attach`` on
    _data: DividedData

    def __init__(
        self, group: Group, options: start.Options, holders: TrainState, make_loop: Callable[[FixedDriver], FixedLoop]
    ):
        ending.check_group(group)
        self.saved: Snapshot | None = None
        self._has_stepped = self._accumulates = False  # the present batch has a step; the last one had none
        self._has_paused = True  # since a merge, the script may have done other things than steps
        self._has_saved, self._width = False, group.world_size * replica.size
        self._former: SavedSchedule | None = None  # of a job of another size, until ``saved`` is converted
        self._given = 0, 0  # the batches of the open pass, in that job and in this one
        self._counts: list[int] | None = None  # then: the steps of the schedulers in this job
        self._scale = 1.0  # and its steps for each former one
        self._inherited: tuple[int, Snapshot] | None = None  # the version and state of a former job, until a step
        super().__init__(group, options, holders, make_loop)

    def _join(self) -> None:
        learner = self._learner = FixedLearner(self.group, self._options, self.holders, self)
        saved = learner.join()
        data: SavedData | None = saved
        if saved and learner.exchange.version and self.revision.is_former(saved.settings):
            self._inherited = learner.exchange.version, Snapshot.from_dict(saved.to_dict())
        if saved and saved.schedule and saved.schedule.width != self._width:
            self._former, data = saved.schedule, resize_data(saved)
            if saved.position:
                before = Position(*saved.position)
                after = before.resize(saved.schedule.width / self._width)
                saved.position, saved.gradients, self._given = (
                    after.encode(),
                    {},
                    (0, 0) if before.ended else (before.given, after.given),
                )
        self._data = DividedData(
            self.group,
            saved.division[0] if saved and saved.division else learner.exchange.seed,
            data,
            by_batch=not saved or saved.release >= RELEASE_0_4,
        )
        self.saved = saved if learner.exchange.version else None  # otherwise the script reaches that state itself
        if self.attempt and not saved:
            log.warning("rank %d was restarted, but finds no saved state: it begins anew", self.rank)
        elif self.attempt and not self.saved:
            log.info("rank %d continues at step 0", self.rank)
        if RESUMED:
            self.load_model()
        ending.call_at_exit(
            self.group, lambda: self._end_script(self._finish_at_exit), lambda: bool(learner.since or self._has_stepped)
        )

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        super().attach(models, optimizers, total)
        self._learner.refresh()
        if total:
            self._resize()

    @property
    def former_width(self) -> int | None:
        """The processes of all ranks in the saved state, if they were others."""
        schedule = self.saved and self.saved.schedule
        return schedule.width if schedule and schedule.width != self._width else None

    @property
    def is_resuming(self) -> bool:
        """Whether the saved state is that of a former job."""
        return bool(self.saved and self._inherited)

    def has_more_to_do(self, has_ended: bool) -> bool:
        """Returns whether a framework trains on from that state. has_ended: it has finished there, perhaps early."""
        assert self.saved
        former = self.saved.settings or Settings(total=self.saved.schedule.total if self.saved.schedule else 0)
        is_left = not self._total or self.saved.steps < self._total
        return is_left and (not has_ended or self.revision.is_longer(former, self._scale))

    def _resize(self) -> None:
        """Converts the counts of a job of another size. The script has made its schedulers."""
        saved, former, self._former = self.saved, self._former, None
        if not (saved and former):
            return
        ratio, steps, batches = former.width / self._width, saved.steps, (saved.batches or 0) + saved.since
        has_data = bool(saved.position) or saved.framework is not None
        resizing = Resizing(
            self.holders,
            former,
            saved.position[0] if saved.position else 0,
            ratio if has_data else 1,
            self._total,
            ratio,
            self.revision.find_stretch(saved.settings),
        )
        if saved.position:
            resizing.align(batches, *self._given)
        self._counts, self._scale = resizing.move_counts(), resizing.scale
        saved.steps, saved.same_rates, saved.total = round(steps * resizing.scale), False, 0.0
        saved.batches = saved.steps if saved.framework is not None else round(batches * ratio) - saved.since
        saved.pace = resize_pace(saved.pace, saved.batches)
        for variables in [one.variables for one in (saved.script, saved.at_step) if one]:
            resizing.move_counters(variables, steps, batches)
        if not self.rank:
            log.info(
                "the number of processes was %d and is %d now, so its step %d counts as step %d%s",
                former.width,
                self._width,
                steps,
                saved.steps,
                ". A mean over this epoch may be wrong" * bool(self._given[0])
                + ". The rest of the epoch has another order"
                * (bool(self._given[0]) and 1 in (former.width, self._width)),
            )

    @property
    def version(self) -> int:
        return self._learner.exchange.version if self.is_attached else 0

    @property
    def progress(self) -> int:
        if self.saved and self._former:
            return ((self.saved.batches or 0) + self.saved.since) * self._former.width
        if self.saved:  # a loop without a loader begins at the saved step
            batches = (self.saved.batches or self.steps) + self.saved.since
        else:
            batches = self._learner.batches + self._learner.since if self.is_attached else 0
        return batches * self.world * replica.size

    @property
    def returning(self) -> bool:
        return bool(self.saved)

    @property
    def total(self) -> float:
        return self._total

    @property
    def until_epoch_end(self) -> int:
        return self.loop.until_epoch_end

    @property
    def can_rewind(self) -> bool:
        return self.loop.can_rewind

    def report(self, values: dict[str, float]) -> None:
        if not self.saved:
            self.group.report(self.steps, **values)

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._learner.exchange.find(tensor)

    # ---- the data ----

    @property
    def divides_data(self) -> bool:
        return self._data.is_known

    def divide(self, loader: Any, is_first: bool, together: int) -> Share | None:
        self.revision.note_loader(loader)
        return self._data.divide(loader, is_first, together, is_seeded=self.loop.is_framework)

    def deal(self, loader: Any, together: int, always: bool) -> Stream | None:
        self.revision.note_loader(loader)
        stream = self._data.deal(loader, together, always)
        if not self.loop.is_framework:
            self._data.watch(stream)
        elif stream:
            stream.settle()
        return stream

    # ---- steps ----

    @activity.exchanging
    def begin_pass(self) -> None:
        activity.begin_steps()
        self.raise_postponed()
        self.holders.forget()
        self.note_loop()
        self._resize()
        self._learner.exchange.resume()
        self._has_paused = False

    @activity.exchanging
    def begin_step(self) -> None:
        activity.begin_steps()
        if self.loop.is_framework:
            self._learner.end_lag()  # the saved state needs these batches
            self.resume()
        self.raise_postponed()
        self.revision.complete(searches=not self.loop.has_passes)
        if not self.saved:
            self._learner.before_step()

    @activity.exchanging
    def step(self, is_last: bool = True) -> None:
        self._has_stepped = True
        self._saved_model.note_change()
        if not self.saved:
            self._inherited = None
            self._schedule.step()
            self._learner.after_step()
        if is_last and self.loop.is_framework:
            self.end_batch()

    @activity.exchanging
    def end_batch(self) -> None:
        """The loop has finished a batch, with its steps and schedulers."""
        activity.begin_steps()  # the script may have merged in this batch
        replica.lead("the next batch", lambda: None)
        if self._data.is_watching:
            self._data.note_batch(self._has_stepped, self.holders.optimizers)
        version = self.version
        self._count_batch()
        self._note_exchange(version)

    def _count_batch(self) -> None:
        self._steps += self._has_stepped
        self._accumulates, self._has_stepped = not self._has_stepped, False
        if self.saved:
            return
        if not self._accumulates:
            self._report_step(self._learner.batches + self._learner.since + 1)
        self._learner.count_batch()

    @activity.exchanging
    def merge(self, may_lag: bool = False) -> None:
        if not self.is_attached:
            return
        if self.loop.has_passes:
            activity.end_steps()
        self.raise_postponed()
        self.loop.arrive()
        version, self._has_paused = self.version, True
        if self._has_stepped:  # the loop was left in this batch
            self._count_batch()
        if not self.saved:
            self._learner.merge(may_lag)
        self._note_exchange(version)

    def _note_exchange(self, before: int) -> None:
        if self.version > before and self.world > 1:
            self._saved_model.note_change()
        if self.version > before and self._learner.is_unsaved:
            self.loop.offer_saving(self._learner.find_own())

    # ---- saving and restoring ----

    def resume(self) -> None:
        """The loop is at a place at which a restarted one could continue. Restores the state, or saves it if that is due."""
        if self._has_paused and self.loop.has_passes:
            self.begin_pass()
        self.restore()
        self.save_state()

    @activity.exchanging
    def save_state(self) -> None:
        if not (
            self._accumulates and shards.is_in_use()
        ):  # FSDP2 may keep accumulated gradients where nobody can read them
            self._learner.save(
                True, is_first=not (self._has_saved or self.version or self.steps or self._learner.batches)
            )
            self._has_saved = True

    def read_state(self) -> State:
        if self._inherited and self._inherited[0] == self.version:  # the next script continues where the former one was
            return self._inherited[1].to_dict()
        held = self.holders.read()
        snapshot = Snapshot(
            **vars(replace(held, optimizers=None, found=None, also=None)),
            **vars(self._data.save()),
            steps=self.steps,
            holders=[*(held.optimizers or ()), *(held.found or ()), *(held.also or ())],
            generators=generators.get(),
            schedule=schedules.describe(self.holders, self._width, self._total),
        )
        self._learner.describe(snapshot)
        self.loop.describe(snapshot, self._learner.exchange.is_asked and not replica.process)
        return snapshot.to_dict()

    def load_model(self) -> None:
        """Gives the model the weights and buffers of the saved state, if there is one."""
        if self.saved:
            self._learner.load_model(self.saved)

    def load(self, saved: Snapshot) -> None:
        """Gives the script a state. Only ``restore`` thaws parameters, because the script may still do that."""
        self._resize()
        self._learner.load_model(saved)
        self.revision.write(
            saved.find_held(len(self.holders.optimizers), len(self.holders.also)),
            saved.schedule.rates if saved.schedule else None,
            self._counts,
        )
        if self._inherited:  # the script may have changed the schedule
            saved = replace(saved, total=0.0, same_rates=False)
        if saved.gradients is not None or not self.loop.is_framework:
            write_gradients(self.holders.optimizers, saved.gradients)
        self._learner.load_counts(saved)
        self._steps, self._has_stepped = saved.steps, False
        generators.set(saved.generators)

    def restore(self, **changes: Any) -> None:
        """A restarted script is where it was. Undoes what it did on its way there. changes: of the saved state."""
        if not self.saved:
            return
        self._resize()
        saved = replace(self.saved, **changes)
        self.holders.write_thawed(saved.thawed)
        self.load(saved)
        self.saved = None
        log.info("rank %d continues at step %d", self.rank, self.steps)
        tell_restored(
            self.rank, saved.find_held(len(self.holders.optimizers), len(self.holders.also)), has_generators=True
        )

    def drop_saved(self) -> None:
        """The restarted script has loaded a checkpoint of its own, which is newer than the saved state."""
        assert self.saved
        if self.world > 1:
            shutil.rmtree(task_path(self.group, "state"), ignore_errors=True)
            raise Unavailable(
                f"the script of rank {self.rank} skips epochs that this rank would have to repeat. It starts again, "
                "and takes the state of another rank. To prevent that, remove the code that resumes"
            )
        log.info("the script resumes by itself, so the state that Nexus has saved is not used")
        self._learner.load_counts(self.saved)
        self._steps, self.saved, self._inherited = self.saved.steps, None, None

    # ---- the end ----

    def finish(self) -> None:
        self.loop.finish()
        self.merge()
        self._meet()

    @property
    def _has_loaded(self) -> bool:
        return self._learner.has_loaded

    def _finish_at_exit(self) -> int:
        if not self._learner.has_loaded:
            self.loop.arrive()
        self._meet()
        return self._learner.count_parameters()

    def _end_early(self, saved: Snapshot) -> None:
        """The script has fewer epochs than the former job has trained. Its objects may be gone, and are not needed."""
        self._learner.load_model(replace(saved, since=0, has_unsent=False))
        self._learner.load_counts(saved)
        self._steps, self._has_stepped, self.saved = saved.steps, False, None
        tell_of_early_end(self.rank)

    def _meet(self) -> None:
        learner = self._learner
        if learner.is_over:
            return
        if self.saved and self._inherited:
            self._end_early(self.saved)
        has_unmerged = (learner.stop() or self._has_stepped) and self.world > 1
        if self.saved:
            raise ending.explain_unfinished_return(self.rank)
        self._has_saved = True
        self.save_state()
        version = self.version
        learner.meet(self._has_stepped, may_differ=self.loop.is_framework and self.loop.has_passes)
        self._schedule.end()
        if has_unmerged and not version:
            raise Invalid(
                f"the script has ended after {self.steps} steps, before the first exchange, so each rank "
                "has trained alone: call run.merge() before the model is saved"
            )
        if has_unmerged and not self.rank:
            log.warning(
                "the script has ended between two exchanges, so the last steps of the ranks were not merged: "
                "call run.merge() before the model is saved"
            )
        if not self.rank:
            log.info(
                "%d steps and %d exchanges, for which rank 0 waited %.1f s",
                self.steps,
                version,
                learner.exchange.waited_seconds,
            )
