"""A slow link slows only its own rank: elastic jobs in the simulator, with the defaults."""

import functools
import re
from dataclasses import replace
from typing import NamedTuple

import pytest
from simulated import simulated  # isort: skip (it finds the package training)

from training import checks, runner
from training.scenario import LOOPS, SLOTS, Machine, Scenario

FRAGMENTS, STEP_S, BATCHES = 2, 0.1, 300


def home(ratio, **fields):
    """Returns a machine whose uplink carries the model in so many steps."""
    return Machine(STEP_S, round(4 * SLOTS * FRAGMENTS / (ratio * STEP_S)), delay_s=0.005, **fields)


FAST, LATE, IDLE = home(20), home(140), home(600)


class Outcome(NamedTuple):
    seconds: float  # until rank 0 has the final model
    steps: list  # of each rank
    last_step_s: list
    log: str

    @property
    def cycles(self):
        return re.findall(r"exchange every (\d+) steps.* with codec (\w+)", self.log)


def train(machines, **fields):
    def inspect(training):
        checks.check_all(training)
        steps = [[step.time for step in training.steps if step.process.rank == rank] for rank in range(len(machines))]
        (first,) = [process for process in training.processes if process.rank == 0]
        log = "\n".join(line.text for line in training.lines)
        return Outcome(first.work[-1][0], [len(times) for times in steps], [max(times) for times in steps], log)

    scenario = Scenario(1, True, machines, epochs=1, batches=BATCHES, fragments=FRAGMENTS, options={}, has_hub=True)
    outcome = runner.run(replace(scenario, **fields), inspect=inspect)
    assert isinstance(outcome, Outcome), outcome
    return outcome


@functools.cache
def train_three():
    return train([FAST] * 3)


@pytest.mark.parametrize("rank", [0, pytest.param(3, marks=pytest.mark.nightly)])
@simulated
def test_a_rank_that_cannot_help_does_no_harm(rank):
    alone = train_three()
    together = train([*[FAST] * rank, IDLE, *[FAST] * (3 - rank)])
    assert together.seconds < 1.05 * alone.seconds
    assert together.steps[rank] <= 8
    assert together.cycles[-1] == alone.cycles[-1]
    warnings = re.findall(r"warning: (.*)", together.log)
    assert len(warnings) == 1
    assert re.fullmatch(rf"rank {rank} adds nothing .* too slow. Its uplink carries .* would need .*", warnings[0])


@pytest.mark.parametrize("rank", [pytest.param(0, marks=pytest.mark.nightly), 3])
@simulated
def test_a_late_rank_trains_and_nothing_waits_for_it(rank):
    alone = train_three()
    together = train([*[FAST] * rank, LATE, *[FAST] * (3 - rank)])
    assert together.seconds < alone.seconds
    assert together.steps[rank] > 20
    assert together.last_step_s[rank] < max(together.last_step_s) - 10 * STEP_S
    assert together.cycles[-1] == alone.cycles[-1]
    assert f"the link of rank {rank} is slow, so its changes come late" in together.log
    assert "warning" not in together.log


@pytest.mark.parametrize("loop", ["stream", *(pytest.param(loop, marks=pytest.mark.nightly) for loop in LOOPS[1:4])])
@simulated
def test_each_kind_of_loop_goes_on_without_a_rank_that_cannot_help(loop):
    fields = {"loop": loop, "seed": 2, "epochs": 2, "batches": 120}
    alone, together = train([FAST] * 3, **fields), train([*[FAST] * 3, IDLE], **fields)
    assert together.seconds < 1.1 * alone.seconds
    assert sum(together.steps[:3]) > 240 - 15


@pytest.mark.nightly
@simulated
def test_a_rank_on_a_slow_link_trains_while_it_is_alone():
    outcome = train([IDLE, replace(FAST, joins_at_s=25)], batches=250)
    assert outcome.steps[0] > 20
    assert outcome.last_step_s[0] < outcome.last_step_s[1] - 3
    assert "rank 0 adds nothing" in outcome.log


@pytest.mark.nightly
@simulated
def test_equal_slow_links_all_count():
    outcome = train([LATE] * 4)
    assert min(outcome.steps) > 60
    assert not re.search("adds nothing|come late", outcome.log)
