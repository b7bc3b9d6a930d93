"""Gives a rank the learning rates and schedulers of an epoch record, whose writer may have another batch size.

The schedulers of such a writer count other steps, and have curves of another length. So the rank keeps its own
schedulers, and steps them to the same number of samples.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from functools import partial

from nexus.torch.core.state import SavedRates, TrainState
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.schedules import count_steps, write_rates
from nexus.torch.core.state.snapshots import Settings
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.rates import GroupLearningRates


def convert_counts(record: EpochRecord, ratio: float, periods: list[int]) -> list[int] | None:
    """Returns the steps that this rank's schedulers have at a record, or None if none has stepped within an epoch.

    Args:
        ratio: The steps of this rank for each step of the writer.
        periods: As in the record, for this rank. A period that one side does not know is taken to be that of the other.
    """
    written_periods = record.batching.periods if record.batching else []
    counts = []
    is_converted = False
    for state, own, written in zip(record.rates.states, periods, written_periods or [0] * len(periods)):
        count = count_steps(state)
        if count and (written or count > record.number + 1):
            count = round(count * ratio * (written / own if written and own else 1))
            is_converted = True
        counts.append(count)
    return counts if is_converted else None


def _find_settings(record: EpochRecord) -> Settings | None:
    """Returns the settings of a record. If its samples are leased, a resumed job may have any batch size."""
    is_leased = record.batching and record.batching.samples
    return replace(record.settings, batch_size=0) if record.settings and is_leased else record.settings


class RecordedRates:
    """Loads the rates of epoch records. Those of a former job first get the changes that the script has made since."""

    def __init__(self, rates: GroupLearningRates, train_state: TrainState, revision: Revision):
        self._rates = rates
        self._train_state = train_state
        self._revision = revision
        # From before the first load for this epoch. A trainer loads a record before it knows its batch size.
        self._own = SavedRates()
        self._counts: list[int] | None = None  # of the last conversion

    def load(self, record: EpochRecord, ratio: float = 1) -> None:
        """Loads a record. This rank makes ``ratio`` steps for each step of its writer."""
        present = self._rates.read()
        if self._own.scheduler_classes != present.scheduler_classes:
            self._own = deepcopy(present)
        self._rates.watch_periods(None)
        if ratio == 1 or not self._own.states or self._own.scheduler_classes != record.rates.scheduler_classes:
            self._rates.write(self._revision.revise(_find_settings(record), record.rates))
        else:
            self._convert(record, ratio)
            self._rates.watch_periods(partial(self._correct, record, ratio))

    def _convert(self, record: EpochRecord, ratio: float) -> None:
        self._counts = convert_counts(record, ratio, self._rates.periods)
        write_rates(self._train_state, self._own)
        with self._rates.step_freely():
            settings = _find_settings(record)
            rates = self._revision.revise(settings, record.rates, self._counts, self._own, has_other_batches=True)
        # A scheduler that has not stepped yet may step within epochs later, so it keeps its own curve.
        states = [state if count_steps(state) else own for state, own in zip(rates.states, self._own.states)]
        self._rates.write(replace(rates, states=states))

    def _correct(self, record: EpochRecord, ratio: float) -> None:
        """Converts a record again if the script accumulates other numbers of batches than the writer's script does."""
        if convert_counts(record, ratio, self._rates.periods) != self._counts:
            self._convert(record, ratio)
            self._rates.forget_steps()

    def end_epoch(self) -> None:
        """Lets the next conversion begin with the schedulers as the training has left them."""
        self._own = SavedRates()
        self._rates.watch_periods(None)
