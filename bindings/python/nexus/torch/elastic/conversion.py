"""Lets an elastic job continue a fixed job.

The founder of the timeline turns the fixed job's snapshot into the epoch record that an elastic job would have had.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import NamedTuple

from nexus.torch.core.data import Position, Rota
from nexus.torch.core.state import Record, SavedClock, SavedObjects, SavedVariables, Snapshot, TrainState
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.schedules import Resizing
from nexus.torch.elastic.batches import UNKNOWN_ORDER, LeasedBatches, StreamBatches
from nexus.torch.elastic.epoch_record import NO_RANK, EpochRecord


@dataclass
class CheckpointToConvert(Record):
    """The parts of a fixed job's checkpoint that an elastic job reads."""

    state: Snapshot
    result: object = None  # only the checkpoint of a fixed job has this key
    momentum: object = None  # of the outer optimizer


@dataclass
class _SavedTrainerPosition(Record):
    """The part of a trainer's saved position that an elastic job reads."""

    epoch: int = 0


class Conversion(NamedTuple):
    """The point at which an elastic job continues a fixed job, or a trainer's checkpoint."""

    record: EpochRecord  # of the open epoch
    units: int  # of that epoch, or 0 if the loop has no leases
    done_units: int  # that are trained


def _find_position(saved: Snapshot) -> Position:
    """Returns the position in the data at which the training continues. Epochs that did not train are not counted.

    A script with ``nexus.torch.diloco()`` saves before its own code for the end of an epoch, so it continues in that
    epoch. A script with the ``DiLoCo`` class saves after that code, so it continues with the next epoch.
    """
    position = Position(*saved.position)
    position = replace(position, epoch=position.epoch - position.untrained_epochs)
    has_left_epoch = position.ended and not saved.script
    is_before_first_epoch = position.epoch < 0
    if has_left_epoch or is_before_first_epoch:
        return Position(position.epoch + 1)
    return position


def find_first_epoch(saved: Snapshot, total_steps: float) -> int:
    """Returns an epoch with which the loop may begin when it continues the snapshot of a fixed job."""
    if saved.position:
        return _find_position(saved).epoch
    if saved.schedule and saved.schedule.total != total_steps:
        return _SavedTrainerPosition.from_dict(saved.framework or {}).epoch
    return 0


def _convert_variables(saved: Snapshot) -> SavedVariables:
    """Returns the script's variables from a fixed job's saved state, in the small form that joining ranks get.

    That form has only the numbers that the training has changed, and only the names of the other variables.
    """
    variables = saved.find_variables()
    changed_numbers = {name: variables.numbers[name] for name in variables.changed}
    objects = variables.objects or SavedObjects()
    return replace(
        variables,
        numbers=changed_numbers,
        modules={},
        copies=list(variables.modules),
        objects=replace(objects, values={}),
        sums=dict.fromkeys((*variables.modules, *objects.values), 0),
    )


def convert(
    saved: Snapshot,
    train_state: TrainState,
    batches: LeasedBatches | StreamBatches | None,
    total_steps: float,
    revision: Revision,
) -> Conversion:
    """Turns the saved state of a fixed job into the position, learning rates and variables of an elastic job.

    A fixed job counts the batches of one process, and an elastic job counts those of all processes together.

    Args:
        batches: The data of the epoch, or None if the loop has no leases.
        total_steps: The steps of the whole training, if a trainer tells them.
    """
    assert saved.schedule
    if saved.clock and not saved.clock.processes:
        return _convert_clock(saved, saved.clock, batches)
    former_processes = saved.schedule.width
    batches_per_process = (saved.batches or 0) + saved.since
    if saved.clock:  # the trainer has counted the steps of all ranks
        former_processes, batches_per_process = saved.clock.processes, saved.clock.steps
    position = _find_position(saved) if saved.position else Position(0)
    is_data_shared = batches is not None or bool(saved.deals)
    data_scale = former_processes if is_data_shared else 1
    resizing = Resizing(
        train_state,
        saved.schedule,
        position.epoch,
        data_scale,
        total_steps,
        former_processes,
        revision.find_epoch_ratio(saved.settings),
    )

    if saved.framework is not None and batches:  # a trainer's position follows from its step
        progress = round(batches_per_process * resizing.scale)
        epoch, batches_given = divmod(progress, len(batches))
    else:
        progress = batches_per_process * former_processes
        epoch = position.epoch
        batches_given = (position.batches_given - position.pending_batches) * data_scale
    units = len(batches) if batches else 0
    done_units = 0
    if units:
        reached_units = units if position.ended else batches_given
        done_units = min(reached_units, units, progress)

    rates = saved.schedule.rates
    settings = saved.settings
    scheduler_steps = resizing.convert_scheduler_steps(done_units / max(batches_per_process, 1))
    if scheduler_steps and train_state.schedulers:  # otherwise each rank revises the rates when it takes them
        rates = revision.revise(settings, rates, scheduler_steps)
        settings = train_state.settings

    record = EpochRecord(
        epoch, progress - done_units, saved.steps, rates, batches_given=batches_given, settings=settings
    )
    return _complete(replace(record, claims={} if saved.deals else None), saved, position, batches, done_units)


def _convert_clock(saved: Snapshot, clock: SavedClock, batches: LeasedBatches | StreamBatches | None) -> Conversion:
    """Converts the state of a script that has made the steps of all ranks, so that its schedulers stay as they are.

    With leases, a rank takes a record's state at the beginning of an epoch. This state is from a later place, so the
    record gets no clock, and each script skips through all steps.
    """
    assert saved.schedule
    position = _find_position(saved) if saved.position else Position(0)
    rota = Rota.from_dict(clock.rota or {})
    reached = max(clock.position, min(rota.trained_end, clock.length or rota.trained_end))
    record = EpochRecord(position.epoch, clock.batches, clock.steps, saved.schedule.rates, settings=saved.settings)
    done_units = 0
    if batches:
        done_units = reached * len(batches) // (clock.length or len(batches))
        record.progress = (
            (clock.batches + position.pending_batches - clock.position) * len(batches) // (clock.length or len(batches))
        )
    else:
        is_at_batch = not (clock.is_after_loop or position.ended)
        record = replace(record, batches_given=reached, claims={}, clock=clock if is_at_batch else None)
    return _complete(record, saved, position, batches, done_units)


def _complete(
    record: EpochRecord,
    saved: Snapshot,
    position: Position,
    batches: LeasedBatches | StreamBatches | None,
    done_units: int,
) -> Conversion:
    record = replace(
        record,
        variables=_convert_variables(saved),
        order_checksum=UNKNOWN_ORDER,
        has_ended=position.ended,
        rank=NO_RANK,
        has_large_state=True,
        unfrozen=saved.unfrozen,
    )
    units = len(batches) if batches else 0
    if batches:
        record.batching = batches.batching
        record.data_checksum = batches.identity
        record.fingerprint = batches.fingerprint
        if batches.fingerprint and saved.fingerprints:  # the ranks compare their data with that of the fixed job
            record.fingerprint = [units, *saved.fingerprints[0]]
    return Conversion(record, units, done_units)
