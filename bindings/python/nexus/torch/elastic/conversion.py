"""Lets an elastic job continue a fixed one. Its founder turns the snapshot into the note that such a job would have had."""

from __future__ import annotations

from dataclasses import dataclass, replace

from nexus.torch.core.data import Position
from nexus.torch.core.state import Record, SavedVariables, Snapshot, TrainState
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.schedules import Resizing
from nexus.torch.elastic.batches import NO_ORDER, LeasedBatches, StreamBatches
from nexus.torch.elastic.epoch_record import EpochRecord


@dataclass
class CheckpointToConvert(Record):
    state: Snapshot
    result: object = None  # only such a one has it
    momentum: object = None


@dataclass
class _Framework(Record):
    epoch: int = 0


def _find_position(saved: Snapshot) -> Position:
    """The two lines save at the end of a pass before the script's code for that, and the class after it."""
    position = Position(*saved.position)
    position = replace(position, number=position.number - position.unused)
    return Position(position.number + 1) if position.ended and not saved.script or position.number < 0 else position


def find_first_pass(saved: Snapshot, total: float) -> int:
    """Returns one with which the loop may begin."""
    if saved.position:
        return _find_position(saved).number
    return _Framework.from_dict(saved.framework or {}).epoch if saved.schedule and saved.schedule.total != total else 0


def convert(
    saved: Snapshot,
    holders: TrainState,
    batches: LeasedBatches | StreamBatches | None,
    total: float,
    revision: Revision,
) -> tuple[EpochRecord, int]:
    """Returns the note of the open pass, and how many of its units are done. batches: None if the loop has no leases."""
    assert saved.schedule
    width, count = saved.schedule.width, (saved.batches or 0) + saved.since
    position = _find_position(saved) if saved.position else Position(0)
    is_shared = batches is not None or bool(saved.deals)
    resizing = Resizing(
        holders,
        saved.schedule,
        position.number,
        width if is_shared else 1,
        total,
        width,
        revision.find_stretch(saved.settings),
    )
    number, progress, given = (
        position.number,
        count * width,
        (position.given - position.pending) * (width if is_shared else 1),
    )
    if saved.framework is not None and batches:
        progress = round(count * resizing.scale)
        number, given = divmod(progress, len(batches))
    done = min(len(batches) if position.ended else given, len(batches), progress) if batches else 0
    variables = next((one.variables for one in (saved.script, saved.at_step) if one), SavedVariables())
    variables = replace(
        variables,
        numbers={name: variables.numbers[name] for name in variables.changed},
        modules={},
        copies=list(variables.modules),
    )
    rates, settings = saved.schedule.rates, saved.settings
    counts = resizing.move_counts(done / max(count, 1))
    if counts and holders.schedulers:  # otherwise each rank revises the rates when it takes them
        rates, settings = revision.revise(settings, rates, counts), holders.settings
    note = EpochRecord(
        number,
        progress - done,
        saved.steps,
        rates,
        variables,
        order=NO_ORDER,
        given=given,
        ended=position.ended,
        rank=-1,
        has_more=True,
        thawed=saved.thawed,
        claims={} if saved.deals else None,
        settings=settings,
    )
    if batches:
        note.data, note.fingerprint = batches.identity, batches.fingerprint
        if batches.fingerprint and saved.fingerprints:
            note.fingerprint = [len(batches), *saved.fingerprints[0]]
    return note, done
