"""Connects the learner of an elastic job with a training loop that a script has written itself."""

from __future__ import annotations

import inspect
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from types import FrameType
from typing import Any

import torch

from nexus.elastic import Status
from nexus.torch.auto import frames
from nexus.torch.auto.elastic_learner import ScriptLearner
from nexus.torch.auto.holders import warn_of_schedulers
from nexus.torch.auto.steps import replace_iteration
from nexus.torch.auto.variables import Values
from nexus.torch.core.data import share
from nexus.torch.core.job.ending import Refusal
from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.elastic.batches import Batches, divide_units
from nexus.torch.elastic.first_step import FirstStep
from nexus.torch.elastic.notes import Note
from nexus.torch.elastic.passes import Pass, check_loader

_NOTE_S = 1.0  # without leases, the furthest rank says so often where it is


def _nothing() -> None:
    pass


class LoaderLoop:
    """A loop over a loader with a sampler.

    A script may also test with that loader, or look at a batch. So an iteration gives all batches, until the loop makes
    a step: only then it becomes a pass of the group. A line of the script that has trained before begins its pass at once.
    """

    def __init__(self, learner: ScriptLearner, loader: Any, optimizers: Sequence[Any]):
        before = len(loader)
        check_loader(learner, loader)
        warn_of_schedulers(optimizers, before, len(loader))
        self._learner, self._batches = learner, Batches(loader, learner.world)
        self._lines: set[Any] = set()  # that have trained
        self._pass: Pass | None = None
        replace_iteration(loader, lambda _: self._iterate())

    def _find_line(self) -> Any:
        frame: FrameType | None = sys._getframe(1)
        while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
            frame = frame.f_back
        modes = torch.is_grad_enabled(), *(model.training for model in self._learner.models)
        return frame and (frame.f_code, frame.f_lineno, modes)

    def _begin_pass(self, variables: Any) -> tuple[Pass, bool]:
        if self._pass:
            self._pass.close()  # the script has kept its iterator
        self._learner.stop_signal.install()
        changed = self._learner.enter()
        self._pass = Pass(self._learner, self._batches, self._pass.number + 1 if self._pass else self._find_first_pass(), variables)
        return self._pass, self._pass.open() or changed

    def _find_first_pass(self) -> int:
        """A restarted script may have loaded a checkpoint of its own, and skip the epochs before it."""
        learner, status = self._learner, self._learner.update()
        skipped = learner.replay.variables.count_skipped(learner.note.variables, learner.note.number) if learner.note else 0
        first = min(skipped, max(status.passes, status.note_pass, 0))
        if first < skipped:
            log.warning("the script of rank %d skips %d epochs, but the group has trained only %d, so the model lacks the others: "
                        "remove the code that resumes", learner.rank, skipped, first)
        return first

    def _iterate(self) -> Iterator[Any]:
        learner, batches, line = self._learner, self._batches, self._find_line()
        learner.raise_postponed()
        if not self._pass:
            learner.replay.begin()
        variables, given = learner.replay.read(), 0
        own: Pass | None = None

        def on_step() -> None:
            nonlocal own
            learner.on_step = _nothing
            self._lines.add(line)
            own, changed = self._begin_pass(variables)
            learner.begin_batch(None, void=True)
            own.keep(given, not changed)

        try:
            if line in self._lines and not learner.is_finished:
                own, _ = self._begin_pass(variables)
            else:
                number, status = self._pass.number + 1 if self._pass else 0, learner.status
                batches.seed = status.seed if status.timeline else learner.seed
                with closing(batches.load(divide_units(number, len(batches)))) as units:
                    for _, (batch,) in units:
                        learner.on_step, given = on_step, given + 1
                        yield batch
                        if own:
                            learner.end_batch()
                            break
            if not own:
                return
            with closing(own.give()) as leased:
                for (batch,) in leased:
                    learner.on_step = _nothing
                    yield batch
                    if own.is_closed:
                        raise Refusal("the script trains with two iterators of the loader at the same time, but with "
                                      "gang.elastic each one is a pass of the group: make a second loader for one of them")
        except GeneratorExit:
            if own and frames.left_on_purpose() and not replica.has_to_stop():
                learner.postpone(own.close)
            raise
        finally:
            if learner.on_step is on_step:
                learner.on_step = _nothing
            if not self._pass or self._pass.is_closed:
                batches.end_pass()


class FreeLoop:
    """A loop over a stream, or without a loader. There are no leases: the ranks differ in their random numbers.

    Each rank counts its own steps, as in a fixed job. The furthest rank writes notes. So a rank that joins continues at
    that step, and the first rank that ends a pass ends it for all. If the script reads ``run.progress`` before its first
    step, it counts the steps of all ranks, and so do its schedulers.
    """

    def __init__(self, learner: ScriptLearner, loader: Any):
        self._learner, self._has_loader = learner, loader is not None
        self._number = self._given = self._skipped = self._first_batch = self._timeline = 0
        self._has_begun = self._is_in_pass = self._follows = False
        self._due = 0.0  # the next note
        self._start: Note | None = None  # from which the script has got run.steps
        self._counts: dict[str, tuple[int, int]] = {}  # integers that joining has raised: before and after
        self._joined_at = 0  # the step
        self._first = FirstStep(learner)
        learner.on_step, learner.on_position = self._before_step, self._tell_position
        if loader is None:
            learner.on_stepped = learner.end_batch
        else:
            check_loader(learner, loader)
            replace_iteration(loader, partial(self._iterate, type(loader).__iter__))

    @property
    def _is_over(self) -> bool:
        """Whether a rank has finished this pass."""
        note = self._learner.note
        return note is not None and note.number + note.ended > self._number

    def _tell_position(self, name: str) -> None:
        learner = self._learner
        self._follows = self._follows or name == "progress" and not self._has_begun
        if learner.timeline or self._has_loader:
            return
        learner.enter()
        if learner.update().progress:
            learner.settle(request=True)  # the loop may be over, and then the script saves this model
        self._start = learner.note
        learner.replay.begin()
        learner.arrive(self._start)

    def _begin_pass(self) -> None:
        """The first step of a pass shows that it trains."""
        learner, is_first, pending = self._learner, not self._has_begun, self._learner.take_pending()
        if not learner.timeline and not self._has_loader:
            learner.replay.begin()
        if learner.timeline and not learner.returning:
            learner.check_weights()
        learner.stop_signal.install()
        changed = learner.enter()
        learner.update()
        self._has_begun, self._is_in_pass, self._timeline = True, True, self._timeline or learner.timeline
        if changed or self._is_over:
            learner.rates.is_void = True
        else:
            learner.count(pending)
        if not self._is_over:
            learner.catch_up()
            note = self._start or learner.note
            self._continue_at(note if note and note.number == self._number else None, is_first)

    def _continue_at(self, note: Note | None, is_first: bool) -> None:
        """Takes the position of the furthest rank."""
        learner = self._learner
        learner.rates.search()
        if note:
            learner.rates.write(note.rates)
            if (is_first or learner.returning) and note.rank == learner.rank and note.order == self._first_batch != 0:
                self._skipped = max(note.given - self._given, 0)  # the stream repeats what an earlier attempt has trained
            learner.own_steps, self._given = note.steps, max(self._given, note.given)
        before = learner.replay.variables.read() if is_first else {}
        learner.arrive(note if is_first or learner.returning else None)
        if note and is_first and note.steps and not (self._start or self._has_loader):
            self._watch_counts(before, note)
        if self._follows:
            learner.rates.follow(note.progress if note else learner.status.progress if is_first else learner.rates.position)

    def _watch_counts(self, before: Values, note: Note) -> None:
        self._joined_at, numbers = note.steps, note.variables.get("numbers", {})
        self._counts = {name: (before[name], value) for name, value in numbers.items()
                        if type(value) is type(before.get(name)) is int and value > before[name]}
        if not numbers:
            self._warn_of_beginning()

    def _check_counts(self) -> None:
        """A for loop gives its variable the next value, whatever that was set to. The loop has begun anew if it will
        take about as long as the whole training so far to reach the saved value. An inner loop is there soon."""
        steps, present = self._learner.own_steps - self._joined_at, self._learner.replay.variables.read()
        for name, (first, saved) in list(self._counts.items()):
            now = present.get(name)
            if now != saved or steps > self._joined_at:
                del self._counts[name]
                if type(now) is int and first < now < saved and 2 * (steps + 1) * (saved - first) >= self._joined_at * (now - first):
                    return self._warn_of_beginning()

    def _warn_of_beginning(self) -> None:
        self._counts = {}
        log.warning("rank %d joins at step %d, but its loop begins anew: begin it at run.steps", self._learner.rank,
                    self._joined_at)

    def _compare_data(self, note: Note) -> None:
        rank = self._learner.rank
        if note.number == self._number and note.rank != rank and note.order == self._first_batch != 0:
            self._learner.refuse(f"ranks {note.rank} and {rank} read the same batches from the stream. With gang.elastic "
                                 "Nexus cannot divide it: shuffle it with the generators of torch, numpy or random; "
                                 "or use a dataset that can be indexed, a trainer, or a job of a fixed size")

    def _write_note(self, ended: bool) -> None:
        learner = self._learner
        self._due = time.monotonic() + _NOTE_S
        progress = learner.rates.position if self._follows else learner.status.progress
        note = learner.make_note(self._number, progress, variables=learner.replay.read(), order=self._first_batch,
                                 given=self._given, ended=ended, rank=learner.rank)
        learner.coordinator.begin_pass(learner.status.note_pass + 1, 0, note.encode())

    def _before_step(self) -> None:
        learner = self._learner
        if not learner.has_batch:
            if self._has_loader:
                return
            learner.begin_batch(None)
        if not self._is_in_pass:
            self._begin_pass()
        elif self._counts:
            self._check_counts()
        if not self._has_loader and learner.changes.batch:
            self._first.compare(learner.changes.batch)
        learner.require_timeline(self._timeline)
        note = learner.note
        if note:
            self._compare_data(note)
        is_ahead = not note or (note.number, note.steps) < (self._number, learner.own_steps)
        if is_ahead and not self._is_over and replica.lead("a note", lambda: time.monotonic() >= self._due):
            self._write_note(ended=False)

    def _iterate(self, iterate: Callable[[Any], Iterator[Any]], stream: Any) -> Iterator[Any]:
        learner = self._learner
        learner.raise_postponed()
        if learner.is_finished or self._is_in_pass and not torch.is_grad_enabled():  # the second: a test within the pass
            yield from iterate(stream)
            return
        self._end_pass()
        if not self._has_begun:
            learner.replay.begin()
        if hasattr(stream, "iteration"):  # Accelerate passes it on to data that shuffles itself
            stream.set_epoch(hash((self._number, learner.rank, learner.attempt)) % 2**31)
        self._given, self._skipped, length = 0, 0, share.find_length(stream)
        try:
            for batch in iterate(stream):
                if self._skipped:
                    self._skipped -= 1
                    continue
                if not self._given:
                    self._first_batch = replica.lead("the first batch", partial(share.identify, batch))
                self._given += 1
                learner.begin_batch(None)
                yield batch
                learner.end_batch()
                if self._is_in_pass and (self._is_over or length and self._given >= length):
                    break
        except GeneratorExit:
            if frames.left_on_purpose() and not replica.has_to_stop():
                learner.postpone(self._end_pass)
            raise
        self._end_pass()

    def _end_pass(self) -> None:
        learner = self._learner
        learner.leave_batch()
        if not self._is_in_pass:
            learner.take_pending()  # the script has tested the model
            return
        self._is_in_pass = False
        learner.report_trained()
        while learner.update().timeline == self._timeline and not self._is_over:
            self._write_note(ended=True)
            learner.wait_until(partial(_has_note_after, learner.status.note_pass), "the coordinator has not ended the pass")
        learner.require_timeline(self._timeline)
        note = learner.note
        if note and note.number == self._number:
            self._continue_at(note, False)
        if learner.returning and note:
            learner.write_model()
            learner.repeat_pass(note)
        else:
            learner.settle(request=True)
        learner.rates.release(learner.status.progress)
        self._number, self._due = self._number + 1, 0.0


def _has_note_after(number: int, status: Status) -> bool:
    return status.note_pass > number
