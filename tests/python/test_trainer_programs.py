"""Programs of other libraries as jobs, each judged against itself without Nexus: see tests/programs/README.md."""

import itertools
import math
import os
import random
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1] / "programs"))
import catalog
import harness
import verdict
from verdict import Step, Terms

SEED = 0
SAMPLES, SIZE, PASSES = 256, 8, 4


def shuffle(seed, together=1):
    """Returns the batches of all passes. together: so many neighbours stay in one batch."""
    draw, batches = random.Random(seed), []
    for _ in range(PASSES):
        order = [first + at for first in draw.sample(range(0, SAMPLES, together), SAMPLES // together) for at in range(together)]
        batches += [order[at:at + SIZE] for at in range(0, SAMPLES, SIZE)]
    return batches


def train(batches, ranks=1, curve=lambda done: 1 - done):
    return [Step(at % ranks, 0, 0, at, curve(at / len(batches)), [batch]) for at, batch in enumerate(batches)]


def kinds(judge, job, **terms):
    return {problem.split(":")[0] for problem in verdict.compare_steps(judge, job, Terms(**terms))}


both_kinds = pytest.mark.parametrize("elastic", [False, True])


@both_kinds
@pytest.mark.parametrize("together", [1, 2])
def test_another_order_is_right(elastic, together):
    assert not kinds(train(shuffle(0, together)), train(shuffle(1, together), 2), elastic=elastic)


def test_torn_groups_are_found():
    assert kinds(train(shuffle(0, together=2)), train(shuffle(1), 2)) == {"batches"}


def test_torn_batches_of_a_fixed_order_are_found():
    judge = train(shuffle(0)[:32] * PASSES)
    assert not kinds(judge, train(shuffle(0)[:32] * PASSES, 2))
    assert kinds(judge, train(shuffle(1)[:32] * PASSES, 2)) == {"batches"}


def test_torn_repeats_are_found():
    """GRPO has each prompt several times in a batch."""
    judge = train([batch * 2 for batch in shuffle(0)])
    assert "batches" in kinds(judge, train([one + other for one, other in zip(shuffle(1), shuffle(2))], 2))


@both_kinds
def test_a_missing_batch_is_found_unless_the_log_names_it(elastic):
    judge, job = train(shuffle(0)), train(shuffle(1)[1:], 2)
    assert kinds(judge, job, elastic=elastic) == {"samples"}
    assert not kinds(judge, job, elastic=elastic, skipped=1)


@pytest.mark.parametrize("stopped", [False, True])
def test_ranks_with_different_orders_are_found(stopped):
    job = train([orders[at % 2] for at, orders in enumerate(zip(shuffle(1), shuffle(2)))], 2)
    assert kinds(train(shuffle(0)), job[:52] if stopped else job, stopped=stopped) == {"samples"}


@both_kinds
def test_ranks_that_each_train_all_data_are_found(elastic):
    assert kinds(train(shuffle(0)), train(shuffle(1) + shuffle(2), 2), elastic=elastic) == {"samples"}


def test_ranks_that_draw_the_same_batches_are_found():
    judge = train(shuffle(0))
    assert not kinds(judge, train(shuffle(1) + shuffle(2), 2), length="draws")
    assert kinds(judge, train([batch for batch in shuffle(1) for _ in range(2)], 2), length="draws") == {"samples"}


@both_kinds
@pytest.mark.parametrize("curve", [lambda done: max(1 - 2 * done, 0), lambda done: 1 - done / 2, lambda done: (1 - done) / 2,
                                   lambda done: math.nan], ids=["ends halfway", "gets halfway", "too low", "nan"])
def test_another_curve_is_found(elastic, curve):
    assert kinds(train(shuffle(0)), train(shuffle(1), 2, curve), elastic=elastic) == {"rate"}


@pytest.mark.parametrize("steps, problems", [(1, set()), (6, set()), (30, set()), (200, {"rate"})])
def test_a_rank_of_an_elastic_job_may_warm_up_briefly(steps, problems):
    job = [replace(step, rate=step.rate * min((step.time // 2 + 1) / steps, 1)) for step in train(shuffle(1), 2)]
    assert kinds(train(shuffle(0)), job, elastic=True) == problems


def test_a_restarted_rank_may_repeat_steps_but_not_its_curve():
    judge, job = train(shuffle(0)), train(shuffle(1), 2)
    before, again = [step for step in job if step.rank or step.time < 50], [step for step in job[40:] if not step.rank]
    assert not kinds(judge, before + [replace(step, attempt=1) for step in again])
    assert kinds(judge, before + [replace(step, attempt=1, rate=step.rate + 40 / 128) for step in again]) == {"rate"}


@pytest.mark.parametrize("judged, losses, problem", [
    (1.0, {0: 1.1, 1: 1.1}, None), (1.0, {0: 3.0}, "rank 0 have 3"), (1.0, {0: 2.0}, "rank 0 have 2"), (1.0, {0: math.nan}, "have nan"),
    (1.0, {0: 1.1, 1: 1.2}, "different models"), (2.99, {0: 2.99}, "too little")])
def test_losses(judged, losses, problem):
    found = list(verdict.compare_losses(3.0, judged, losses, Terms()))
    assert [problem in one for one in found] == ([True] if problem else [])


def test_a_stale_file_is_found():
    judge, job = train(shuffle(0)), train(shuffle(1), 2)
    assert not list(verdict.compare_age(judge, job, Terms(), saved=128))
    assert "stale" in next(verdict.compare_age(judge, job, Terms(), saved=95))


def test_four_nights_have_all_pairs():
    rows = [(name, setting.elastic, setting.processes, setting.fault) for day in range(4) for name, setting in catalog.cover_on_day(SEED, day)]
    choices = catalog.PROGRAMS, (False, True), (1, 2), catalog.FAULTS
    for one, other in itertools.combinations(range(4), 2):
        assert {(row[one], row[other]) for row in rows} == set(itertools.product(choices[one], choices[other]))


@pytest.mark.parametrize("name", catalog.PROGRAMS)
def test_a_program_has_only_the_two_lines(name):
    rest, count = harness.TWO_LINES.subn("", (harness.HERE / "scripts" / f"{name}.py").read_text())
    assert count == 2 and "nexus" not in rest.lower()


def check(name, setting, folder, monkeypatch, pretrained):
    for variable, value in harness.VARIABLES.items():
        monkeypatch.setenv(variable, value)
    result = harness.run(harness.prepare(name, pretrained), setting, folder)
    assert not result.problems, f"{result}\nThe logs are in {folder}"
    shutil.rmtree(folder)  # pytest would keep the checkpoints of all trials


# The full tier has both kinds of job, and Lightning and TRL.
USUAL = {("kill", True), ("stop", False)}


@pytest.mark.parametrize("name, setting", [(name, one) for name, one in catalog.select(SEED, 8) if (one.fault, one.elastic) in USUAL], ids=str)
def test_tiny(name, setting, tmp_path, monkeypatch):
    check(name, setting, tmp_path, monkeypatch, pretrained=False)


@pytest.mark.nightly
@pytest.mark.parametrize("name, setting", catalog.cover_on_day(SEED, int(os.environ.get("NIGHTLY_DAY", "0"))), ids=str)
def test_pretrained(name, setting, tmp_path, monkeypatch):
    check(name, setting, tmp_path, monkeypatch, pretrained=True)
