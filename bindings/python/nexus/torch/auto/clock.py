"""One clock: the script makes every step on each rank, and the rank computes only its own batches."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from typing import Any, Protocol

import torch

from nexus.torch.auto import frames
from nexus.torch.auto.calls import SMALL_BYTES, count_bytes, list_tensors, map_tensors, read_version
from nexus.torch.auto.recent import ComputedBatch, RecentBatches
from nexus.torch.auto.seeds import capture_generators
from nexus.torch.auto.skipping import Skipper, Turn
from nexus.torch.auto.steps import call_after_skipped_step, call_after_step
from nexus.torch.core.data import loaders
from nexus.torch.core.rank import activity, replica
from nexus.torch.core.state import SavedClock, TrainState, last_step
from nexus.torch.core.state.first_rate import RateHistory

#: A prefetcher draws at most so many batches before their steps.
_LOOK_AHEAD_MAX = 8
#: The last batch is always copied if it is no larger. Otherwise only if the script has changed one in place.
_COPIED_BYTES_MAX = 16 * SMALL_BYTES


class StepListener(Protocol):
    """A loop that is told of each step of an optimizer. ``is_computed`` says whether it changes the model."""

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        """Returns whether the step is still computed."""

    def after_step(self, is_last: bool, is_computed: bool) -> None: ...


class _LastBatch:
    """The last batch that the script has got to compute, as it was before the script has changed it."""

    def __init__(self) -> None:
        self.value: Any = None
        self.exists = False
        self._is_changed: bool | None = None  # Whether the script changes large tensors in place.
        self._versions: list[tuple[torch.Tensor, int]] = []

    def _copy(self, batch: Any) -> Any:
        def copy(tensor: torch.Tensor) -> torch.Tensor:
            return (
                tensor.clone() if self._is_changed is not False or count_bytes(tensor) <= _COPIED_BYTES_MAX else tensor
            )

        return map_tensors(copy, batch)

    def keep(self, batch: Any) -> None:
        self.value, self.exists = self._copy(batch), True
        self._versions = [(tensor, read_version(tensor)) for tensor in list_tensors(batch)]

    def end(self) -> None:
        if self._versions:
            self._is_changed = self._is_changed or any(read_version(one) != at for one, at in self._versions)
        self._versions = []

    def repeat(self) -> Any:
        return self._copy(self.value)


class ShortBatch:
    """The last batch of an epoch, if it has fewer samples. Each rank gets it once, so that scripts count them right."""

    def __init__(self, loader: Any, load: Callable[[], Any]):
        """``load`` returns that batch, and is called at most once."""
        base = loaders.base_loader(loader)
        sampler, yields_samples = loaders.find_item_sampler(base)
        batching = getattr(base, loaders.sampler_name(base))
        is_possible = yields_samples and not batching.drop_last and replica.size == 1
        self._samples = len(sampler) % batching.batch_size if is_possible else 0
        self._load = cache(load)
        self.is_due = False  # The script has not got it in this epoch.

    def matches(self, batch: Any) -> bool:
        tensors = list_tensors(batch) if self._samples else []
        return bool(tensors) and tensors[0].shape[:1] == (self._samples,)

    def begin_epoch(self) -> None:
        self.is_due = self._samples > 0

    def repeat(self) -> Any:
        """Returns the batch if it is due, and if Nexus can tell it from a whole one. Otherwise None."""
        return map_tensors(torch.clone, self._load()) if self.is_due and self.matches(self._load()) else None


class ShortStreamBatch:
    """The same for a stream, of which each rank reads all batches."""

    def __init__(self, loader: Any):
        self._size = getattr(loaders.base_loader(loader), "batch_size", None) if replica.size == 1 else None
        self._was_whole = False
        self._batch: Any = None
        self.is_due = False

    def see(self, batch: Any) -> bool:
        """Returns whether the next batch of the stream is short."""
        tensors = list_tensors(batch) if self._size else []
        samples = len(tensors[0]) if tensors and tensors[0].dim() else 0
        self._batch = batch if self._was_whole and 0 < samples < (self._size or 0) else None
        self._was_whole = samples == self._size
        return self._batch is not None

    def matches(self, batch: Any) -> bool:
        return self._batch is not None and batch is self._batch

    def begin_epoch(self) -> None:
        self._batch = None

    def repeat(self) -> Any:
        return self._batch


class Clock:
    """Counts the script's steps and batches, and knows whose turn the present one is.

    Attributes:
        steps: The steps of the script, as ``run.steps``.
        batches: The batches that these steps have used.
        updates: The batches in which any optimizer has stepped.
        pending: The batches since the last step of any optimizer.
        block: The backward passes that the last step has accumulated, each in a batch of its own.
        look_ahead: How many batches the loop draws before it uses them, as a prefetcher does.
        first_place: See :class:`SavedClock`.
    """

    def __init__(self, train_state: TrainState, listener: StepListener, has_long_gaps: bool = False):
        """With ``has_long_gaps``, the rank may skip many steps in a row."""
        self._train_state = train_state
        self.listener = listener
        self.skipper = Skipper(train_state, self._decide)
        self.rates = RateHistory(train_state)
        self.steps = self.batches = self.updates = self.pending = self.look_ahead = 0
        self.block = 1
        self.first_place: bytes | None = None
        self.short_batch: ShortBatch | ShortStreamBatch | None = None
        self._last_batch = _LastBatch()
        self._recent = RecentBatches() if has_long_gaps else None
        self._is_batch_new = False  # The last batch is not among the recent ones yet.
        self._turns: deque[Turn] = deque(maxlen=1024)  # Of the latest batches.
        self._new_turns = 0  # The last of these, which no call of the script has used yet.
        self._first_draws: int | None = 0  # Before the first call of the script; None once ``look_ahead`` is known.
        self._has_data_ended = False
        self._is_computed = False  # The present step.
        self._steps_in_batch = 0
        self._most_steps_in_batch = 0
        self._passes_at_batch = self._passes_at_step = self._accumulated = 0
        self._repeat_generators: Callable[[], None] = lambda: None
        self._restore_generators: Callable[[], None] | None = None
        self._is_on = True

    def watch_steps(self) -> None:
        optimizers = self._train_state.optimizers
        for optimizer in optimizers:
            before = partial(self._before_step, optimizer)
            after = partial(self._after_step, optimizer is optimizers[-1])
            call_after_step(optimizer, after, before)
            call_after_skipped_step(optimizer, partial(self._count_overflow, before, after))

    def stop(self) -> None:
        """Lets the script compute everything from now on, and tells the listener of no further step."""
        self._is_on = False
        self._new_turns = 0
        self.skipper.loop_end.forget_steps()
        self.skipper.begin_batch(Turn.FREE)

    # ---- what the loop asks ----

    @property
    def is_skipping(self) -> bool:
        """Whether the batch that the script uses, or will use next, belongs to another rank."""
        turns = list(islice(reversed(self._turns), self.look_ahead, self.look_ahead + 1)) if self._is_on else []
        return turns in ([Turn.SKIP], [Turn.DRY])

    @property
    def has_batch(self) -> bool:
        """Whether there is a batch to repeat."""
        return self._last_batch.exists

    @property
    def open_block(self) -> int:
        """What ``block`` will be after a step in the present batch."""
        return self._accumulated + 1

    @property
    def has_trained_batch(self) -> bool:
        """Whether the script has made a backward pass or a step since it has got its last batch."""
        return self.skipper.backward_passes > self._passes_at_batch or self._steps_in_batch > 0

    @property
    def has_gradients(self) -> bool:
        """Whether this rank has computed gradients that no step has used yet."""
        return self.skipper.has_gradients and self.skipper.backward_passes != self._passes_at_step

    @property
    def unused_batches(self) -> int:
        """This rank's own batches that wait in the script's prefetcher."""
        return sum(turn is Turn.OWN for turn in islice(reversed(self._turns), self.look_ahead))

    @property
    def has_used_all(self) -> bool:
        """Whether the script's prefetcher has no batch left, after the end of the data."""
        return all(turn is Turn.FREE for turn in islice(reversed(self._turns), self.look_ahead + 1))

    @property
    def is_batch_over(self) -> bool:
        """Whether the present batch has had as many steps as any before. Ask it after a step."""
        most = max(self._most_steps_in_batch, len(self._train_state.optimizers))
        return self._steps_in_batch >= most and not self.look_ahead

    def estimate_total(self, fewest_steps: int = 1) -> float:
        """Returns the batches of the whole training, if a scheduler with so many steps tells them, and otherwise 0."""
        totals = [0.0]
        for scheduler in self._train_state.schedulers:
            length, done = last_step(scheduler), getattr(scheduler, "last_epoch", 0)
            if length and fewest_steps <= done < length:
                # Rounded, this is the same whether the scheduler has made its step for this batch or not.
                totals.append(length * (round(self.batches / done) or self.batches / done))
        return max(totals)

    def describe(self, position: int, length: int = 0) -> SavedClock:
        return SavedClock(self.steps, self.batches, position, length, self.updates, first_place=self.first_place)

    def restore(self, saved: SavedClock, ratio: float = 1) -> None:
        """Takes the counts of a script that makes ``1 / ratio`` steps for each step of this one."""
        self.steps, self.batches = round(saved.steps * ratio), round(saved.batches * ratio)
        self.updates = saved.updates
        self.rates.forget()

    def pass_over(self, batches: int) -> None:
        """Counts the batches that a script does not get while it replays an epoch."""
        self.batches += max(batches, 0)
        self._accumulated = 0

    # ---- batches ----

    def begin_iteration(self) -> None:
        self._has_data_ended = False
        if self.short_batch:
            self.short_batch.begin_epoch()
        if self._first_draws is not None:
            self._first_draws = self._new_turns = 0

    def keep(self, batch: Any) -> None:
        """Makes a batch the one that ``repeat`` returns."""
        self._last_batch.keep(batch)

    def give(self, batch: Any, turn: Turn = Turn.OWN) -> Any:
        """Returns a batch that the script must compute. Call ``end_batch`` before the next one is loaded."""
        self._remember_batch()
        short = None if self.look_ahead else self.short_batch
        is_short = short is not None and short.matches(batch)
        if short and is_short:
            short.is_due = False
        self.skipper.keeps_results = is_short and self.has_batch  # Later steps must repeat a whole batch.
        if turn is not Turn.FREE and not self.skipper.keeps_results:
            self._last_batch.keep(batch)
            self._repeat_generators = capture_generators()
            self._is_batch_new = True
        if turn is Turn.DRY and not self.look_ahead:
            self._restore_generators = capture_generators()
        self.begin_batch(turn)
        return batch

    def _remember_batch(self) -> None:
        if self._recent and self._is_batch_new:
            # The results belong to an earlier batch if the last one is still unused, as in a prefetcher.
            is_used = self._first_draws is None and not (self.look_ahead or self._new_turns)
            results = self.skipper.calls.export() if is_used else {}
            self._recent.add(ComputedBatch(self._last_batch.value, self._repeat_generators, results))
        self._is_batch_new = False

    def repeat(self, ends_epoch: bool = False) -> Any:
        """Returns a batch to skip: a computed one, with its random numbers, so that mixup and noise fit the results."""
        self._remember_batch()
        if self._recent and (computed := self._recent.take()):
            self._last_batch.value, self._repeat_generators, results = computed
            self.skipper.calls.load(results)
        if not self.look_ahead:
            self._restore_generators = capture_generators()
            self._repeat_generators()
        self.begin_batch(Turn.SKIP)
        short = self.short_batch if ends_epoch and not self.look_ahead else None
        batch = short.repeat() if short else None
        self.skipper.keeps_results = batch is not None
        return self._last_batch.repeat() if batch is None else batch

    def begin_batch(self, turn: Turn) -> None:
        if self._first_draws == 0 and frames.is_in_plain_for():
            self._first_draws = None
        if turn is Turn.SKIP:
            activity.begin_skipping()
        else:
            activity.begin_steps()
        self.pending += 1
        self._steps_in_batch = 0
        self._passes_at_batch = self.skipper.backward_passes
        self._turns.append(turn)
        self._new_turns += 1

    def end_batch(self) -> None:
        self._last_batch.end()
        self._most_steps_in_batch = max(self._most_steps_in_batch, self._steps_in_batch)
        self._accumulated += self.has_trained_batch and not self._steps_in_batch
        if self._restore_generators:
            self._restore_generators()
            self._restore_generators = None

    def end_iteration(self, has_trained: bool, is_exhausted: bool) -> None:
        """Records that the loop gets no further batch. A prefetcher may still have some."""
        if self._restore_generators:
            self.end_batch()
        self.batches += self.pending * has_trained
        self.pending = 0
        self._has_data_ended = True
        if has_trained:
            self.skipper.loop_end.forget_steps()
        if not (self.look_ahead and is_exhausted):
            self._turns.clear()
            self._new_turns = 0
        self._turns.append(Turn.FREE)
        self._new_turns += 1
        if len(self._turns) == 1:
            self._decide()

    def _decide(self) -> None:
        """Tells the skipper which batches the script uses now, at its first call after it has drawn some."""
        new, self._new_turns = self._new_turns, 0
        if not new:
            return
        if self._first_draws and not self._has_data_ended:
            ahead = self._first_draws - new
            self.look_ahead = ahead if 0 < ahead <= _LOOK_AHEAD_MAX else 0
            self._first_draws = None
        elif self._first_draws is not None and not self._has_data_ended:
            self._first_draws = new
        used = list(islice(reversed(self._turns), self.look_ahead, self.look_ahead + new)) or [self._turns[-1]]
        if not self.has_gradients:
            self.skipper.forget_gradients()
        self.skipper.begin_batch(max((turn for turn in used if turn is not Turn.FREE), default=Turn.FREE))

    # ---- steps ----

    def _before_step(self, optimizer: Any) -> bool:
        """Returns whether the optimizer must leave out its step."""
        if not self._is_on:
            return False
        self._decide()
        skipper = self.skipper
        is_computed = skipper.has_gradients or skipper.turn is Turn.OWN
        is_computed |= skipper.turn is Turn.FREE and not skipper.has_foreign_gradients
        self._is_computed = self.listener.before_step(optimizer, is_computed) and is_computed
        if is_computed and not self._is_computed:
            skipper.disown_gradients()
        scaler = getattr(optimizer, "scaler", None)
        if scaler and not self._is_computed:  # Accelerate's optimizer would have ended the scaler's step.
            with suppress(RuntimeError, AssertionError):
                scaler.unscale_(optimizer.optimizer)
            with suppress(AssertionError):
                scaler.update()
        return not self._is_computed

    def _after_step(self, is_last: bool) -> None:
        if not self._is_on:
            return
        self.steps += is_last
        self._steps_in_batch += 1
        self._passes_at_step = self.skipper.backward_passes
        if self.pending:
            self.block, self._accumulated = self.open_block, 0
            self.updates += 1
        self.batches += self.pending
        self.pending = 0
        if is_last and self._has_data_ended:
            self._turns.append(Turn.FREE)
            self._new_turns += 1
        self.listener.after_step(is_last, self._is_computed)
        if is_last and not self._has_data_ended:
            self.skipper.loop_end.after_step()

    def _count_overflow(self, before: Callable[[], bool], after: Callable[[], None]) -> None:
        """Counts a step that a ``GradScaler`` has left out like any other, so that all ranks count the same steps."""
        before()
        after()
