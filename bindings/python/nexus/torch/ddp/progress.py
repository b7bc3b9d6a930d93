"""Where a rank is in synchronous training, and how it gets there again after a restart."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol

import torch
from torch.utils.data import DataLoader

from nexus.group import Group
from nexus.torch import release_0_4
from nexus.torch.core import start
from nexus.torch.core.data import DividedData, EpochIterator, EpochListener, Position, Share, Stream, resize_data
from nexus.torch.core.exchange import outliers
from nexus.torch.core.length import Length
from nexus.torch.core.model import ByName, Tensors, read_gradients, tensors_of
from nexus.torch.core.model.last_step import LastStep
from nexus.torch.core.rank import RESUMED, Feature, Hello, Refusal, activity, has_past, log
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import (
    ModelIndex,
    SavedScript,
    SavedTrainState,
    State,
    SynchronousSnapshot,
    TrainState,
    generators,
    is_stateful,
    loading,
    plain,
    read_model,
    schedules,
    shorten,
    tell_restored,
    write_gradients,
)
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.snapshots import SavedSchedule
from nexus.torch.ddp.frozen import OmittedParameters
from nexus.torch.ddp.rng_history import RngHistory


class ScriptObserver(Protocol):
    """What only the interpreter knows."""

    def read_variables(self) -> State: ...

    def find_epochs(self) -> dict[str, int]:
        """Returns the variables that may count epochs."""

    def describe(self, values: State, for_others: bool) -> SavedScript: ...

    def expect(self, saved: SavedScript) -> None:
        """Takes the state to which the script returns."""

    def watch_counts(self, position: Position, *totals: int) -> None:
        """The script has got its variables there, after so many steps."""

    def follow(
        self,
        loader: Any,
        optimizers: list[Any],
        share: Share | None,
        stream: Stream | None,
        owner: EpochListener,
        target: Position | None,
    ) -> EpochIterator:
        """From now on the owner is told about the passes over the loader."""


class Progress:
    """All state that a rank needs to continue: the position in the data, the model, and what the holders have.

    The state is read in the middle of a batch, so this keeps what the script changes between its last step and there.

    steps: how many exchanges of gradients the state includes. returning: a restarted script is not yet where it was.
    """

    _passes: EpochIterator  # these two from ``begin`` on
    _on_restored: Callable[[], None]

    def __init__(
        self, group: Group, holders: TrainState, script: ScriptObserver, loader: DataLoader[Any], folder: Path
    ):
        self._group, self.holders, self._script, self._loader = group, holders, script, loader
        self._model, self._frozen = holders.models[0], OmittedParameters(holders.models[0])
        self._diary, self._starts = RngHistory(folder / "generators"), RngHistory(folder / "passes")
        self._data = DividedData(group, start.draw_order_seed())
        self._stream: Stream | None = None  # that the ranks have compared in this attempt
        self._batches: int | None = None  # of a pass, if that is known
        self._variables: State = {}  # of the script, after the batch of the last exchange
        self._named: State | None = None  # at the same moment
        self._epochs: dict[str, int] = {}  # some variables, as the first pass began
        self._position = Position(0, 0, start={})  # that the last exchange has included
        self._gradients: ByName = {}  # averaged in that exchange, and not used by a step yet
        self._buffers: ByName = {}  # after that exchange, before the next forward
        self._exchanged = False  # in the present batch
        self._end_of_pass: SavedTrainState | None = None  # until the next pass has made a step
        self._started = -1  # the last pass in its diary
        self._finished = 0  # batches of this pass, with all that the loop does with them
        self._former: SavedSchedule | None = None  # of a job of another size, until the first pass begins
        self._given = 0, 0  # the batches of the open pass, in that job and in this one
        self._counts: list[int] | None = None  # then: the steps of the schedulers in this job
        self._revision = Revision(holders, not RESUMED or group.oldest_release >= RELEASE_0_5)
        self._revision.note_loader(loader)
        self._revision.note_buffers()
        self._made: ByName = {}  # in a resumed job, until the first pass: the model as the script has made it
        self._saved = SynchronousSnapshot()  # of the others, if this rank has restarted
        self._length = Length(holders)
        self.last_step, self._finite = LastStep(self._trained), outliers.FiniteCheck(self._trained, group.rank)
        self.last_step.watch(holders.optimizers)
        self.steps, self.can_save, self.returning = 0, True, False

    @property
    def _trained(self) -> ByName:
        return {name: one for name, one in self._model.named_parameters() if one.requires_grad}

    def require_finite(self) -> None:
        """All ranks have the same weights, so no restart can mend them."""
        self._finite.require(self._trained, Refusal)

    def agree(self, common: Hello) -> bool:
        """Agrees with all ranks how the data is divided. Returns whether rank 0 was restarted before that: then all ranks
        were, or none has trained. common: what all ranks know."""
        group = self._group
        if Feature.NAMED_FIELDS in common.features:
            own = torch.tensor([self._data.seed, has_past(group)], device="cpu")
            seed, is_restarted = group.broadcast(own, name="start").tolist()
            compares_streams = True
        else:
            seed, is_restarted = release_0_4.broadcast_start(group, self._data.seed, has_past(group))
            compares_streams = group.world_size <= release_0_4.RANKS_WITH_CHECKSUMS_MAX
        self._data = DividedData(group, seed)
        if compares_streams and (stream := self._data.deal(self._loader)):
            self._stream = stream
            stream.settle()
        elif self._data.agree(self._loader).fingerprints and group.world_size > 1:
            self._frozen.agree(group)
        return bool(is_restarted)

    def begin(self, saved: SynchronousSnapshot | None, on_restored: Callable[[], None]) -> None:
        """Divides the data. saved: of another rank or of a checkpoint. on_restored: is called when the model has changed."""
        self._on_restored = on_restored
        if saved:
            data = saved if saved.agreed or saved.deals is not None else None
            if saved.schedule and saved.schedule.width != self._group.world_size:
                before = Position(*saved.position, **saved.details)
                position = before.resize(saved.schedule.width / self._group.world_size)
                self._given = (0, 0) if before.ended else (before.given, position.given)
                saved.position, saved.details, saved.gradients = (
                    (position.number, position.given),
                    {**saved.details, "pending": 0},
                    {},
                )
                self._former = saved.schedule
            if not self._former or resize_data(saved):  # otherwise the ranks have just compared their data
                self._data = DividedData(self._group, saved.seed, data)
            self._saved = saved
            self._epochs, self._frozen.sums = saved.epochs, dict(saved.frozen)
            self.returning = (
                saved.steps > 0
            )  # if all ranks have failed before a checkpoint, they share the state of one that begins
            self._script.expect(saved.script)
            if RESUMED and saved.is_checkpoint:
                self._made = {name: one.detach().to("cpu", copy=True) for name, one in self._list_saved().items()}
            if RESUMED or not saved.is_checkpoint:  # otherwise the script may have loaded one of its own
                self.restore_model()
            if not self.returning:
                self._frozen.check(self._group.rank)
        stream = None if self._data.deals is None else self._data.deal(self._loader)
        if (
            self._stream and self._stream.is_dealt and not self._data.deals
        ):  # the checkpoint is of a training that does not deal
            self._stream.give_whole()
        share = None if stream else self._data.divide(self._loader, has_processes=False)
        self._data.watch(stream)
        start.seed_rank(self._group.rank)
        self.keep_buffers()
        self._batches = len(share) if share else None
        self._passes = self._script.follow(
            self._loader, self.holders.optimizers, share, stream, self, self._target() if self.returning else None
        )

    def _target(self) -> Position:
        position = Position(*self._saved.position, **self._saved.details)
        position.start = self._starts.read(position.number) or position.start
        return position

    def _list_saved(self) -> ByName:
        return {name: tensor for name, tensor in tensors_of(self._model).items() if name not in self._frozen.sums}

    def restore_model(self) -> None:
        self._write_model(self._saved.model)

    def _write_model(self, values: ByName) -> None:
        for name, tensor in self._list_saved().items():
            loading.copy(tensor, values[name])
        self.keep_buffers()
        self._on_restored()

    @property
    def is_resuming(self) -> bool:
        """Whether the script is on its way to the state of a former job."""
        return self.returning and self._revision.is_former(self._saved.settings)

    # ---- for the exchange of gradients ----

    def write_diary(self) -> None:
        """Must be called before an exchange can count."""
        self._diary.write(self.steps + 1, generators.get())
        if self._batches is None and self._started != self._passes.position.number:  # a stream may shuffle
            self._started = self._passes.position.number
            self._starts.write(self._started, self._passes.position.start)

    def keep_generators(self) -> None:
        """The present state becomes a checkpoint."""
        self._diary.keep(self.steps)
        self._starts.keep(self._position.number)

    def keep_buffers(self) -> None:
        self._buffers = {
            name: tensor.clone()
            for name, tensor in tensors_of(self._model).items()
            if not isinstance(tensor, torch.nn.Parameter)
        }

    def count(self) -> None:
        """An exchange has counted, and the model has its results."""
        self.steps += 1
        self.last_step.forget()
        activity.note_progress(self.steps, self._length.find(self.steps))
        activity.note_model(self.steps * self._group.world_size, self.steps)
        self.keep_buffers()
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
                log.warning(
                    "the state of rank %d cannot be saved, so the training will not survive a failure: %r",
                    self._group.rank,
                    error,
                )

    def read(self, is_checkpoint: bool | None = None) -> State:
        """Returns the state after the last step: plain values, and the tensors themselves."""
        position = self._position
        model = self._frozen.leave_out(
            {name: one.detach() for name, one in tensors_of(self._model).items()}, self.holders.untrained
        )
        return SynchronousSnapshot(
            **vars(self._end_of_pass or self._read_holders()),
            **vars(self._data.save()),
            model={**model, **self._buffers},
            frozen=self._frozen.sums,
            gradients=self._gradients,
            steps=self.steps,
            seed=self._data.seed,
            agreed=self._data.is_agreed,
            position=(position.number, position.given),
            script=self._script.describe(self._variables, True),
            epochs=self._epochs,
            details={name: getattr(position, name) for name in ("ended", "unused", "pending", "period")},
            is_checkpoint=is_checkpoint,
            schedule=schedules.describe(self.holders, self._group.world_size) if is_checkpoint else None,
        ).to_dict()

    @cached_property
    def _tensors(self) -> Tensors:
        return Tensors.find([self._model], 1, False)

    def index_model(self, stored: State) -> ModelIndex:
        """Says where a result of ``read`` has the model."""
        saved, world = SynchronousSnapshot.from_dict(stored), self._group.world_size
        index = ModelIndex(
            self._tensors,
            "synchronous",
            world,
            saved.steps * world,
            saved.schedule.loss if saved.schedule else None,
            shorten(stored),
        )
        changed = {one.data_ptr() for one in self.holders.untrained.read().values() if isinstance(one, torch.Tensor)}
        self._tensors.refresh([self._model], ())
        keys = {id(tensor): key for key, tensor in tensors_of(self._model).items()}
        index.add(
            {
                name: saved.model.get(keys.get(id(one), ""))
                for name, one in {**self._tensors.frozen, **self._tensors.own}.items()
                if name in self._tensors.own or one.data_ptr() in changed
            },
            {},
        )
        return index

    def check_model(self, path: Path) -> None:
        if RESUMED:
            read_model(path, self._tensors)

    def _read_holders(self) -> SavedTrainState:
        held = self.holders.read()
        held.named = held.named if self._named is None else self._named
        held.untrained = {
            name: one for name, one in held.untrained.items() if not isinstance(one, torch.Tensor)
        }  # model has these
        return SavedTrainState.from_dict(plain(held.to_dict()))

    def keep_values(self) -> None:
        """The next batch may change a named tensor before its exchange. Objects change theirs after a step."""
        named = self.holders.named
        self._variables = self._script.read_variables()
        self._named = {
            name: saved if is_stateful(named.values[name]) else deepcopy(saved) for name, saved in named.read().items()
        }

    # ---- for the loader ----

    @property
    def skips_all(self) -> bool:
        """Whether the script has begun no pass since it has got a checkpoint. It then has one of its own."""
        return bool(self._saved.is_checkpoint) and self._passes.position.number < 0

    def begin_pass(self) -> None:
        activity.begin_steps()
        self.holders.forget()
        if self._passes.position.number >= 0:
            if not self._passes.position.trains:
                self._revision.find_schedulers()
            else:
                self._revision.close()
            return
        self._revision.begin_loop()
        made, self._made = self._made, {}
        if former := self._former:
            resizing = schedules.Resizing(
                self.holders, former, self._saved.position[0], former.width / self._group.world_size
            )
            resizing.align(self._saved.steps, *self._given)
            resizing.move_counters(self._saved.script.variables, self._saved.steps)
            self._former, self._counts = None, resizing.move_counts()
        epochs = self._script.find_epochs()
        if self._saved.is_checkpoint and any(epochs.get(name, first) != first for name, first in self._epochs.items()):
            log.info(
                "the script of rank %d resumes by itself, so the checkpoint of Nexus is not used", self._group.rank
            )
            present = self._list_saved()  # the script may also load its model after the constructor
            if made and all(torch.equal(one.cpu(), self._saved.model[name]) for name, one in present.items()):
                self._write_model(made)
            self.steps, self._saved, self.returning = self._saved.steps, SynchronousSnapshot(), False
            self._script.expect(SavedScript())
        if not self.returning:
            self._epochs = epochs

    @activity.exchanging
    def after_batch(self) -> None:
        position = self._passes.position
        self._finished = position.given
        if self._data.is_watching:
            self._data.note_batch(self._exchanged or self._passes.steps > 0, self.holders.optimizers, can_gather=False)
        if self._exchanged:
            self._position, self._exchanged = replace(position), False
            self.keep_values()
            self.last_step.note()
            if position.pending:
                self._gradients = {name: one.clone() for name, one in read_gradients(self.holders.optimizers).items()}

    def leave_pass(self) -> None:
        """The loop has left a pass by break. That is an end like any other."""
        self._finished = self._passes.position.given
        self.keep_values()
        self.merge()

    @activity.exchanging
    def merge(self) -> None:
        """A pass has ended, or the next one begins and its end was not seen. What the script does after a pass, a
        restarted rank does again, with the holders as they are now. In the second case, the script has done
        that already, so a restarted rank begins with the next pass."""
        activity.end_steps()
        if self.returning or self._end_of_pass or self._passes.position.number < 0:
            return
        position = self._passes.position
        if self._finished == position.given:
            with self.saving():
                self._end_of_pass = self._read_holders()
            self._length.find(self.steps)  # now the holders know their schedulers
            self._position.ended = self._position.number == position.number and position.ended
        else:
            self.keep_values()
            self._variables = {}
            self._position = Position(position.number + 1, start={}, unused=position.unused + (not position.trains))

    def restore(self) -> None:
        """The loop gets its first new batch: undoes what the script did on its way there."""
        if not self.returning:
            return
        self._frozen.check(self._group.rank)
        self.restore_model()
        self._position = self._target()
        saved, self._saved, self.returning = self._saved, SynchronousSnapshot(), False
        self._script.watch_counts(self._position, saved.steps)
        self._revision.write(saved, counts=self._counts)
        self.steps, self._gradients = saved.steps, saved.gradients
        write_gradients(self.holders.optimizers, self._gradients)
        self._passes.position = replace(self._position)
        self._finished = self._position.given
        self.keep_values()
        if self._position.ended or self._batches is not None and self._finished >= self._batches:
            self._end_of_pass = self._read_holders()
        own = self._diary.read(self.steps)
        if own:
            generators.set(own)
        else:
            start.seed_rank(self._group.rank + self.steps)
        log.info("rank %d continues at step %d", self._group.rank, self.steps)
        tell_restored(self._group.rank, saved, bool(own))
