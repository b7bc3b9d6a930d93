"""The three trials that a check compares, and what follows from the two without a fault."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

from nexus._rehearsal.plan import RANKS
from nexus._rehearsal.trial import Trial, count_samples

_SAME_LENGTH_TOLERANCE = 0.02


@dataclass(frozen=True)
class Comparison:
    """``trial`` is checked. It may be ``calm`` itself."""

    baseline: Trial  # one rank, without Nexus's training
    calm: Trial  # two ranks, without a fault
    trial: Trial

    @cached_property
    def has_one_clock(self) -> bool:
        """Whether each rank makes all steps of the script, and skips those of the other one."""
        first, *_, last = ({step.script_step for step in one.steps} for one in self.calm.leaders * 2)
        return len(first & last) < min(len(first), len(last)) / 2  # an elastic job may repeat some

    @property
    def amount(self) -> float:
        """How many times the baseline's samples a job should train.

        1 with one clock, or if epochs end the training. 2 if each rank counts its own steps. Less than 1 in an elastic
        job whose ranks have several processes, if a trainer's ``max_steps`` counts the batches of all processes.
        """
        if self.has_one_clock:
            return 1
        found = count_samples(self.calm.steps) / count_samples(self.baseline.steps)
        if not self.calm.is_elastic:
            return RANKS if found > 1.5 else 1
        if found < 0.9 and self.calm.width > 1:
            return 1 / self.calm.width
        return RANKS if self.counts_own_steps else 1

    @property
    def may_stop_early(self) -> bool:
        """Whether the script tests between its steps, so that the results may choose where it ends."""
        first = self.baseline.leaders[0]
        return any(evaluation.step < len(first.steps) for evaluation in first.evaluations)

    @property
    def may_have_stopped_elsewhere(self) -> bool:
        """Whether early stopping may explain why the trial has another length than the baseline or the calm job."""
        samples = count_samples(self.trial.steps)
        shares = samples / (self.amount * count_samples(self.baseline.steps)), samples / count_samples(self.calm.steps)
        tests, wanted = (len(one.leaders[0].evaluations) for one in (self.trial, self.baseline))
        has_other_tests = bool(self.trial.fault) or tests != wanted
        return self.may_stop_early and has_other_tests and any(abs(one - 1) > _SAME_LENGTH_TOLERANCE for one in shares)

    @property
    def counts_own_steps(self) -> bool:
        """Whether the ranks of an elastic job each make about the steps of the baseline."""
        lengths = sorted(len(process.steps) for process in self.calm.leaders)
        return lengths[-1] >= 0.9 * self.baseline.rank_steps and sum(lengths) > 1.1 * self.baseline.rank_steps
