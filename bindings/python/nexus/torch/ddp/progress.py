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
from nexus.torch.core import start
from nexus.torch.core.data import DividedData, EpochIterator, EpochListener, Position, Share, Stream, resize_data
from nexus.torch.core.exchange import outliers
from nexus.torch.core.length import LengthEstimator
from nexus.torch.core.model import ModelTensors, TensorsByName, read_gradients, tensors_of
from nexus.torch.core.model.last_step import LastStepWeights
from nexus.torch.core.rank import RESUMED, Refusal, activity, log, may_have_trained_before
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
    log_restored,
    make_lean,
    read_model,
    schedules,
    to_plain,
    write_gradients,
)
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.snapshots import SavedSchedule
from nexus.torch.ddp.frozen import OmittedParameters, find_changed_addresses
from nexus.torch.ddp.rng_history import RngHistory

#: The fields of a ``Position`` that a snapshot has in its ``details``, by their stored keys.
_POSITION_DETAILS = {
    "ended": "ended",
    "unused": "untrained_epochs",
    "pending": "pending_batches",
    "period": "batches_per_step",
}


def _read_position(saved: SynchronousSnapshot) -> Position:
    """Returns the position in the data that a snapshot has. The position has this rank's present generators."""
    details = {_POSITION_DETAILS[key]: value for key, value in saved.details.items()}
    return Position(*saved.position, **details)


class ScriptObserver(Protocol):
    """Reads and restores what only the interpreter knows about a script: its variables and its loops."""

    def read_variables(self) -> State:
        """Returns the present values of the script's variables."""

    def find_epoch_variables(self) -> dict[str, int]:
        """Returns the variables that may count epochs."""

    def describe(self, values: State, for_others: bool) -> SavedScript:
        """Returns what a snapshot saves of the script, given the values of its variables.

        Args:
            for_others: Whether other ranks may restore the snapshot.
        """

    def set_target(self, saved: SavedScript) -> None:
        """Sets the saved state of the script with which the restarted script catches up."""

    def watch_step_variables(self, position: Position, *totals: int) -> None:
        """Reports that the script has got its variables back at this position, after so many steps."""

    def follow(
        self,
        loader: Any,
        optimizers: list[Any],
        share: Share | None,
        stream: Stream | None,
        listener: EpochListener,
        target: Position | None,
    ) -> EpochIterator:
        """Begins to tell the listener about the script's epochs and batches over the loader.

        Args:
            target: The position with which a restarted script must catch up, or None.
        """


class Progress:
    """All state that a rank needs to continue: the position in the data, the model, and the train state.

    The state is read during an exchange, in the middle of a batch. So this class keeps the earlier values of what the
    script changes between its last step and that point. It is also the ``EpochListener`` of the script's loader.

    Attributes:
        steps: How many exchanges of gradients the state includes.
        can_save: False once an attempt to save the state has failed.
        is_catching_up: Whether a restarted script is still catching up with its saved position.
        last_step: Tells whether the model still has the weights of its last step.
    """

    # ``begin`` sets these two.
    _epoch_iterator: EpochIterator
    _on_model_restored: Callable[[], None]

    def __init__(
        self, group: Group, train_state: TrainState, script: ScriptObserver, loader: DataLoader[Any], folder: Path
    ):
        """Sets up the records of a rank that has made no step yet.

        Args:
            group: The ranks of the job.
            train_state: The model, the optimizers and the other objects to save.
            script: Reads and restores the variables of the user's script, and watches its loop.
            loader: The loader whose batches are divided among the ranks.
            folder: A folder on the worker that survives a restart, for the states of the random generators.
        """
        self._group = group
        self.train_state = train_state
        self._script = script
        self._loader = loader
        self._model = train_state.models[0]
        # The frozen parameters that are not saved.
        self._omitted = OmittedParameters(self._model)
        self._rng_after_steps = RngHistory(folder / "generators")
        self._rng_at_epoch_starts = RngHistory(folder / "passes")
        self._data = DividedData(group, start.propose_order_seed())
        # The stream that the ranks have compared in this attempt.
        self._stream: Stream | None = None
        self._batches_per_epoch: int | None = None

        # The script's variables and its named state, after the batch of the last exchange.
        self._variables: State = {}
        self._named_state: State | None = None
        # The variables that may count epochs, as the first epoch began.
        self._first_epoch_counters: dict[str, int] = {}
        # The position that the last exchange has included.
        self._position = Position(0, 0, start_generators={})
        # The gradients that the last exchange has averaged, if no step has used them yet.
        self._accumulated_gradients: TensorsByName = {}
        # The buffers after the last exchange, before the next forward.
        self._buffers: TensorsByName = {}
        self._batch_has_exchanged = False
        # The train state at the end of an epoch. It is kept until the next epoch has made a step.
        self._state_at_epoch_end: SavedTrainState | None = None
        # The last epoch that ``_rng_at_epoch_starts`` has.
        self._last_recorded_epoch = -1
        # The batches of this epoch for which the body of the loop has ended.
        self._finished_batches = 0

        # These four serve a job that resumes a job with another number of ranks. The former schedule is kept until the
        # first epoch begins. The batches are those of the open epoch, in the former job and in this job.
        self._former_schedule: SavedSchedule | None = None
        self._batches_before_resize = 0
        self._batches_after_resize = 0
        self._resized_scheduler_steps: list[int] | None = None

        # Records the script's settings, because the script of a resumed job may have changed them.
        self._revision = Revision(train_state)
        self._revision.record_batch_size(loader)
        self._revision.record_buffers()
        # In a resumed job, until the first epoch: the model as the script has created it.
        self._script_model: TensorsByName = {}
        # The state of another rank or of a checkpoint, if this rank has restarted or resumes a former job.
        self._saved = SynchronousSnapshot()
        self._length = LengthEstimator(train_state)
        self.last_step = LastStepWeights(self._trained_parameters)
        self._finite_check = outliers.FiniteCheck(self._trained_parameters, group.rank)
        self.last_step.watch(train_state.optimizers)
        self.steps = 0
        self.can_save = True
        self.is_catching_up = False

    @property
    def _trained_parameters(self) -> TensorsByName:
        return {name: parameter for name, parameter in self._model.named_parameters() if parameter.requires_grad}

    def require_finite(self) -> None:
        """Raises :class:`Refusal` if a trained weight is infinite or NaN.

        All ranks have the same weights, so no restart can repair them.
        """
        self._finite_check.require(self._trained_parameters, Refusal)

    def agree_on_data(self) -> bool:
        """Agrees with all ranks on the seed of the data order, and on how the data is divided.

        Returns:
            Whether rank 0 was restarted before this agreement. Then all ranks were restarted, or no rank has trained.
        """
        group = self._group
        proposal = torch.tensor([self._data.seed, may_have_trained_before(group)], device="cpu")
        seed, is_restarted = group.broadcast(proposal, name="start").tolist()
        self._data = DividedData(group, seed)
        stream = self._data.deal(self._loader)
        if stream:
            self._stream = stream
            stream.decide_dealing()
        else:
            division = self._data.agree(self._loader)
            if division.fingerprints and group.world_size > 1:
                self._omitted.agree(group)
        return bool(is_restarted)

    def begin(self, saved: SynchronousSnapshot | None, on_model_restored: Callable[[], None]) -> None:
        """Gives this rank its share of the data, and begins to follow the script's loop over the loader.

        Args:
            saved: The state of another rank or of a checkpoint with which the script must catch up, or None.
            on_model_restored: Is called whenever this class has overwritten the model.
        """
        self._on_model_restored = on_model_restored
        if saved:
            self._begin_catching_up(saved)
        stream = None if self._data.deals_stream is None else self._data.deal(self._loader)
        if self._stream and self._stream.is_dealt and not self._data.deals_stream:
            # The checkpoint is of a training that does not deal out the batches of its stream.
            self._stream.stop_dealing()
        share = None if stream else self._data.divide(self._loader, has_processes=False)
        self._data.watch_stream(stream)
        start.seed_rank(self._group.rank)
        self.keep_buffers()
        self._batches_per_epoch = len(share) if share else None
        optimizers = self.train_state.optimizers
        target = self._find_saved_position() if self.is_catching_up else None
        self._epoch_iterator = self._script.follow(self._loader, optimizers, share, stream, self, target)

    def _begin_catching_up(self, saved: SynchronousSnapshot) -> None:
        """Loads the data split and the weights of a saved state as the script starts. ``restore`` loads the rest."""
        has_data_division = saved.agreed or saved.deals is not None
        if saved.schedule and saved.schedule.width != self._group.world_size:
            self._resize_position(saved, saved.schedule)
        # If the saved division does not fit the new number of ranks, keep the division that they have just agreed on.
        if not self._former_schedule or resize_data(saved):
            self._data = DividedData(self._group, saved.seed, saved if has_data_division else None)
        self._saved = saved
        self._first_epoch_counters = saved.epochs
        self._omitted.checksums = dict(saved.frozen)
        # If all ranks have failed before the first checkpoint, they share the state of a rank that has made no step.
        self.is_catching_up = saved.steps > 0
        self._script.set_target(saved.script)
        if RESUMED and saved.is_checkpoint:
            self._script_model = {
                name: tensor.detach().to("cpu", copy=True) for name, tensor in self._list_saved_tensors().items()
            }
        # A checkpoint of this same job is applied later, because the script may have loaded a checkpoint of its own.
        if RESUMED or not saved.is_checkpoint:
            self.restore_model()
        if not self.is_catching_up:
            self._omitted.check(self._group.rank)

    def _resize_position(self, saved: SynchronousSnapshot, former_schedule: SavedSchedule) -> None:
        """Converts the position in the snapshot of a job with another number of ranks to the batches of this job.

        The new position follows an optimizer step, so the accumulated gradients are dropped.
        """
        before = _read_position(saved)
        after = before.resize(former_schedule.width / self._group.world_size)
        self._batches_before_resize = 0 if before.ended else before.batches_given
        self._batches_after_resize = 0 if before.ended else after.batches_given
        saved.position = (after.epoch, after.batches_given)
        saved.details = {**saved.details, "pending": 0}
        saved.gradients = {}
        self._former_schedule = former_schedule

    def _find_saved_position(self) -> Position:
        """Returns the position in the snapshot, with this rank's generators from the start of that epoch if known."""
        position = _read_position(self._saved)
        position.start_generators = self._rng_at_epoch_starts.read(position.epoch) or position.start_generators
        return position

    def _list_saved_tensors(self) -> TensorsByName:
        """Returns the parameters and buffers that a snapshot contains: all but the omitted frozen parameters."""
        return {name: tensor for name, tensor in tensors_of(self._model).items() if name not in self._omitted.checksums}

    def restore_model(self) -> None:
        """Gives the model the saved weights and buffers from which this restarted or resumed rank continues."""
        self._load_model(self._saved.model)

    def _load_model(self, values: TensorsByName) -> None:
        """Copies saved values into the model's parameters and buffers, and reports that the model has changed."""
        for name, tensor in self._list_saved_tensors().items():
            loading.copy(tensor, values[name])
        self.keep_buffers()
        self._on_model_restored()

    @property
    def is_resuming(self) -> bool:
        """Whether the script has yet to reach the position of a checkpoint that another job has written."""
        return self.is_catching_up and self._revision.is_of_former_job(self._saved.settings)

    # ---- for the exchange of gradients ----

    def write_rng_history(self) -> None:
        """Saves this rank's random generators to disk for a restart. Call it before the ranks accept a step."""
        self._rng_after_steps.write(self.steps + 1, generators.get_state())
        if self._batches_per_epoch is not None:
            return
        # A stream may shuffle. To repeat its order, a restarted rank needs the generators from the start of the epoch.
        position = self._epoch_iterator.position
        if self._last_recorded_epoch != position.epoch:
            self._last_recorded_epoch = position.epoch
            self._rng_at_epoch_starts.write(position.epoch, position.start_generators)

    def keep_rng_for_checkpoint(self) -> None:
        """Keeps this rank's generators of the last step for longer, because rank 0 writes a checkpoint of that step."""
        self._rng_after_steps.keep(self.steps)
        self._rng_at_epoch_starts.keep(self._position.epoch)

    def keep_buffers(self) -> None:
        """Copies the model's buffers, because the next forward changes them before the state can be read."""
        self._buffers = {
            name: tensor.clone()
            for name, tensor in tensors_of(self._model).items()
            if not isinstance(tensor, torch.nn.Parameter)
        }

    def count_exchange(self) -> None:
        """Counts a step whose gradients all ranks have averaged, and records the data position and buffers after it."""
        self.steps += 1
        self.last_step.forget()
        activity.record_progress(self.steps, self._length.estimate(self.steps))
        activity.report_model_progress(self.steps * self._group.world_size, self.steps)
        self.keep_buffers()
        self._position = replace(self._epoch_iterator.position, pending_batches=0)
        self._accumulated_gradients = {}
        self._batch_has_exchanged = True
        self._state_at_epoch_end = None

    @contextmanager
    def tolerating_save_errors(self) -> Iterator[None]:
        """Turns an error in a block that saves the state into one warning, and clears ``can_save``.

        Saving is only a precaution. A training whose optimizer is sharded, for example, goes on without it.
        """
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

    def read_state(self, is_checkpoint: bool | None = None) -> State:
        """Returns a snapshot of the state after the last step, as a dict. Its parameters are not copied."""
        position = self._position
        tensors = {name: tensor.detach() for name, tensor in tensors_of(self._model).items()}
        model = self._omitted.leave_out(tensors, self.train_state.untrained)
        return SynchronousSnapshot(
            **vars(self._state_at_epoch_end or self._read_train_state()),
            **vars(self._data.save()),
            model={**model, **self._buffers},
            frozen=self._omitted.checksums,
            gradients=self._accumulated_gradients,
            steps=self.steps,
            seed=self._data.seed,
            agreed=self._data.is_agreed,
            position=(position.epoch, position.batches_given),
            script=self._script.describe(self._variables, for_others=True),
            epochs=self._first_epoch_counters,
            details={key: getattr(position, name) for key, name in _POSITION_DETAILS.items()},
            is_checkpoint=is_checkpoint,
            schedule=schedules.read_schedule(self.train_state, self._group.world_size) if is_checkpoint else None,
        ).to_dict()

    @cached_property
    def _tensors(self) -> ModelTensors:
        """The model's tensors, sorted into frozen parameters (``frozen``) and all others (``local``)."""
        return ModelTensors.find([self._model], world=1, average_buffers=False)

    def index_model(self, stored: State) -> ModelIndex:
        """Returns a table that says where the model's tensors are in ``stored``, a result of ``read_state``.

        A checkpoint ends with this table, so that the cluster's masters can serve the weights from the file. The table
        has a frozen parameter only if the training has changed it.
        """
        saved = SynchronousSnapshot.from_dict(stored)
        world_size = self._group.world_size
        loss = saved.schedule.loss if saved.schedule else None
        index = ModelIndex(self._tensors, "synchronous", world_size, saved.steps * world_size, loss, make_lean(stored))
        changed = find_changed_addresses(self.train_state.untrained)
        self._tensors.refresh([self._model], ())
        # The snapshot may have a tensor under another name than the index.
        saved_names = {id(tensor): name for name, tensor in tensors_of(self._model).items()}
        indexed = {}
        for name, tensor in {**self._tensors.frozen, **self._tensors.local}.items():
            if name in self._tensors.local or tensor.data_ptr() in changed:
                indexed[name] = saved.model.get(saved_names.get(id(tensor), ""))
        index.add_unexchanged(indexed, {})
        return index

    def check_checkpoint_fits(self, path: Path) -> None:
        """Raises :class:`Refusal` if this job resumes a former job whose checkpoint has another model."""
        if RESUMED:
            read_model(path, self._tensors)

    def _read_train_state(self) -> SavedTrainState:
        """Returns the state of the optimizers, schedulers and named objects after the last step, as plain values."""
        saved = self.train_state.read()
        if self._named_state is not None:
            saved.named = self._named_state
        # The snapshot has the untrained tensors in its model.
        saved.untrained = {
            name: value for name, value in saved.untrained.items() if not isinstance(value, torch.Tensor)
        }
        return SavedTrainState.from_dict(to_plain(saved.to_dict()))

    def keep_script_values(self) -> None:
        """Records the script's variables and its ``state=`` dict, in case the state is saved during the next backward.

        Plain values and tensors are copied, because the next batch may change them before its exchange. Stateful
        objects need no copy, because they change only after a step.
        """
        named = self.train_state.named
        self._variables = self._script.read_variables()
        self._named_state = {
            name: saved if is_stateful(named.values[name]) else deepcopy(saved) for name, saved in named.read().items()
        }

    # ---- for the loader ----

    @property
    def skips_all_epochs(self) -> bool:
        """Whether the script has begun no epoch since it got a checkpoint. It then has a checkpoint of its own."""
        return bool(self._saved.is_checkpoint) and self._epoch_iterator.position.epoch < 0

    def begin_epoch(self) -> None:
        """Prepares for an epoch that the script is about to begin.

        Before the first epoch, it also adapts a saved state to the size of this job, and notices a script that resumes
        from a checkpoint of its own.
        """
        activity.begin_steps()
        # The script may have created more stateful objects.
        self.train_state.invalidate_search()
        previous_epoch = self._epoch_iterator.position
        if previous_epoch.epoch >= 0:
            if previous_epoch.trains:
                self._revision.stop_recording()
            else:
                self._revision.record_new_schedulers()
            return

        self._revision.begin_loop()
        script_model = self._script_model
        self._script_model = {}
        if self._former_schedule:
            self._resize_schedules(self._former_schedule)
        epoch_counters = self._script.find_epoch_variables()
        if self._saved.is_checkpoint and self._begins_at_other_epoch(epoch_counters):
            self._discard_checkpoint(script_model)
        if not self.is_catching_up:
            self._first_epoch_counters = epoch_counters

    def _resize_schedules(self, former_schedule: SavedSchedule) -> None:
        """Converts the saved step counts of the schedulers and of the script to this job's number of ranks.

        Args:
            former_schedule: The learning rate schedule in the checkpoint, with the former number of ranks (``width``).
        """
        epoch, _ = self._saved.position
        ratio = former_schedule.width / self._group.world_size
        resizing = schedules.Resizing(self.train_state, former_schedule, epoch, ratio)
        resizing.align(self._saved.steps, self._batches_before_resize, self._batches_after_resize)
        resizing.convert_script_counters(self._saved.script.variables, self._saved.steps)
        self._resized_scheduler_steps = resizing.convert_scheduler_steps()
        self._former_schedule = None

    def _begins_at_other_epoch(self, epoch_counters: dict[str, int]) -> bool:
        """Returns whether the script's epoch counters begin with other values than in the saved training."""
        return any(epoch_counters.get(name, first) != first for name, first in self._first_epoch_counters.items())

    def _discard_checkpoint(self, script_model: TensorsByName) -> None:
        """Stops catching up with the checkpoint of Nexus, because the script resumes from a checkpoint of its own.

        Args:
            script_model: The model that the script had before the checkpoint overwrote it. It may be empty.
        """
        log.info("the script of rank %d resumes by itself, so the checkpoint of Nexus is not used", self._group.rank)
        # The script may also have loaded its model after the constructor. That model must stay.
        tensors = self._list_saved_tensors()
        if script_model and all(torch.equal(tensor.cpu(), self._saved.model[name]) for name, tensor in tensors.items()):
            self._load_model(script_model)
        self.steps = self._saved.steps
        self._saved = SynchronousSnapshot()
        self.is_catching_up = False
        self._script.set_target(SavedScript())

    @activity.exchanging
    def after_batch(self) -> None:
        """Handles the end of a batch. If its gradients were averaged, records what a restart from here would need."""
        position = self._epoch_iterator.position
        self._finished_batches = position.batches_given
        if self._data.is_watching:
            has_trained = self._batch_has_exchanged or self._epoch_iterator.steps > 0
            self._data.record_batch(has_trained, self.train_state.optimizers, can_gather=False)
        if not self._batch_has_exchanged:
            return
        self._position = replace(position)
        self._batch_has_exchanged = False
        self.keep_script_values()
        self.last_step.record()
        if position.pending_batches:
            # The script accumulates gradients, and the next backward changes them.
            gradients = read_gradients(self.train_state.optimizers)
            self._accumulated_gradients = {name: gradient.clone() for name, gradient in gradients.items()}

    def leave_epoch(self) -> None:
        """Handles a ``break`` out of the loop over the loader, which ends the epoch like any other end."""
        self._finished_batches = self._epoch_iterator.position.batches_given
        self.keep_script_values()
        self.merge()

    @activity.exchanging
    def merge(self) -> None:
        """Records where a restarted rank continues after the end of an epoch. The models are equal, and need no merge.

        It is called when an epoch ends. A restarted rank then repeats the script's code after that epoch, and needs
        the train state as it is at this point.

        If the end of an epoch was not seen, it is called when the next epoch begins. The script has then run that code
        already, so a restarted rank begins with the next epoch.
        """
        activity.end_steps()
        if self.is_catching_up or self._state_at_epoch_end or self._epoch_iterator.position.epoch < 0:
            return
        position = self._epoch_iterator.position
        has_seen_end = self._finished_batches == position.batches_given
        if has_seen_end:
            with self.tolerating_save_errors():
                self._state_at_epoch_end = self._read_train_state()
            # The train state has just found its schedulers, which tell the length of the training.
            self._length.estimate(self.steps)
            self._position.ended = self._position.epoch == position.epoch and position.ended
        else:
            self.keep_script_values()
            self._variables = {}
            epochs_without_training = position.untrained_epochs if position.trains else position.untrained_epochs + 1
            self._position = Position(position.epoch + 1, start_generators={}, untrained_epochs=epochs_without_training)

    def restore(self) -> None:
        """Loads the whole saved state when a restarted script has caught up, and gets its first new batch.

        That undoes what the script has done to the model, the optimizers and the generators while it was catching up.
        """
        if not self.is_catching_up:
            return
        self._omitted.check(self._group.rank)
        self.restore_model()
        self._position = self._find_saved_position()
        saved = self._saved
        self._saved = SynchronousSnapshot()
        self.is_catching_up = False

        self._script.watch_step_variables(self._position, saved.steps)
        self._revision.write(saved, counts=self._resized_scheduler_steps)
        self.steps = saved.steps
        self._accumulated_gradients = saved.gradients
        write_gradients(self.train_state.optimizers, self._accumulated_gradients)
        self._epoch_iterator.position = replace(self._position)
        self._finished_batches = self._position.batches_given
        self.keep_script_values()
        has_all_batches = self._batches_per_epoch is not None and self._finished_batches >= self._batches_per_epoch
        if self._position.ended or has_all_batches:
            self._state_at_epoch_end = self._read_train_state()

        rng_state = self._rng_after_steps.read(self.steps)
        if rng_state:
            generators.set_state(rng_state)
        else:
            start.seed_rank(self._group.rank + self.steps)
        log.info("rank %d continues at step %d", self._group.rank, self.steps)
        log_restored(self._group.rank, saved, has_generators=bool(rng_state))
