"""The choice of cycles and of the outer optimizer, over whole trainings. It needs neither PyTorch nor a cluster."""

import importlib.util
import random
import sys
from itertools import pairwise
from pathlib import Path

import pytest

# The package around it would load PyTorch.
_spec = importlib.util.spec_from_file_location("recipe", Path(__file__).parents[2] / "bindings/python/nexus/torch/core/exchange/recipe.py")
recipe = sys.modules["recipe"] = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(recipe)
Choice, Situation, Wishes = recipe.Choice, recipe.Situation, recipe.Wishes

COSTS = (0.01, 0.3, 1, 2, 3, 7, 8, 30, 100, 5000)  # of an exchange, in steps


def train(cost, steps=5000, total=None, fragments=1, noise=0, **wishes):
    """Returns the situation and the choice of each cycle. The first one has no times."""
    cycles, done, dice = [], 0, random.Random(1)
    while done < steps:
        times = (0.1, 0.1 * cost * dice.uniform(1 - noise, 1 + noise)) if done else (0, 0)
        situation = Situation(done, total, 4, *times, fragments)
        cycles.append((situation, recipe.choose(Wishes(**wishes), situation)))
        done += cycles[-1][1].every
    return cycles


def choices(*arguments, **options):
    return [choice for _, choice in train(*arguments, **options)]


def lines(cycles):
    found, before = [], None
    for situation, choice in cycles:
        if line := recipe.describe(choice, before, situation):
            found.append(line)
            before = choice
    return found


def test_on_a_fast_link_cycles_and_momentum_grow_from_a_plain_mean_after_each_step():
    found = choices(0.1, total=5000)
    assert found[:100] == [Choice(1, 0, 1, 0)] * 100
    assert all(a.every <= b.every and a.outer_momentum <= b.outer_momentum for a, b in pairwise(found))
    assert found[-1] == Choice(20, 0, 0.8, 0.8)


@pytest.mark.parametrize(("cost", "every", "overlap"), [(1, 20, 0), (2, 50, 0), (3, 20, 5), (30, 150, 45), (5000, 500, 499)])
def test_after_the_start_the_link_decides(cost, every, overlap):
    last = choices(cost)[-1]
    assert (last.every, last.overlap) == (every, overlap)


@pytest.mark.parametrize("cost", COSTS)
def test_the_start_waits_a_fifth_of_the_time_at_most_and_ends(cost):
    cycles = train(cost, 20000)
    for situation, choice in cycles[5:]:  # the first ones measure
        limit = 0.2 if situation.steps < 1500 else 0.05
        assert choice.overlap or cost / (cost + choice.every) <= limit + 1e-9


def test_one_slow_first_exchange_does_not_cause_a_long_cycle():
    assert recipe.choose(Wishes(), Situation(1, None, 4, 0.01, 3, 1)).every == 4


@pytest.mark.parametrize("cost", COSTS)
@pytest.mark.parametrize("total", [None, 1, 40, 5000])
def test_each_choice_is_possible_and_stable(cost, total):
    for choice in choices(cost, total=total, fragments=16, noise=0.5):
        assert 0 <= choice.overlap < choice.every <= 500
        assert not choice.overlap or choice.overlap >= 17 / 2
        # Nesterov's method diverges from 2 on, if the ranks reach a minimum within a cycle.
        assert 0 < choice.outer_lr * (1 + 2 * choice.outer_momentum) / (1 + choice.outer_momentum) < 1.25


def test_momentum_needs_steps_and_exchanges():
    assert choices(0.1, 100)[-1].outer_momentum == 0
    assert max(choice.outer_momentum for choice in choices(1, 2000, every=500)) <= 0.2
    assert max(choice.outer_momentum for choice in choices(1, every=1)) < 0.4


@pytest.mark.parametrize(("period", "inner", "expected"), [(1, 0, 0.8), (1, 0.9, 0.8), (4, 0.9, 2 / 3), (1, 0.95, 2 / 3), (4, 0.95, 1 / 3)])
def test_momentum_is_lower_if_a_cycle_has_few_steps_beside_the_memory_of_the_inner_optimizer(period, inner, expected):
    assert recipe.choose(Wishes(every=16), Situation(4000, 5000, 4, 0, 0, 1, period, inner)).outer_momentum == pytest.approx(expected)


def test_momentum_rises_earlier_in_a_training_that_is_known_to_be_short():
    assert choices(2, 300, total=300)[-1].outer_momentum == 0.8 > 2 * choices(2, 300)[-1].outer_momentum
    assert choices(2, total=100000) == choices(2, total=5000)


def test_momentum_stays_lower_without_a_known_end():
    assert choices(2)[-1].outer_momentum == 0.7


def test_every_holds_from_the_start_whatever_the_times():
    found = choices(0.1, every=50)
    assert {(choice.every, choice.overlap) for choice in found} == {(50, 0)}
    assert found == choices(100, noise=0.5, every=50)
    assert {(choice.every, choice.overlap) for choice in choices(1, every=50, overlap=49)} == {(50, 49)}


@pytest.mark.parametrize("cost", COSTS)
@pytest.mark.parametrize("overlap", [0, 1, 19])
def test_overlap_holds_from_the_start(cost, overlap):
    assert {choice.overlap for choice in choices(cost, overlap=overlap)} == {overlap}


@pytest.mark.parametrize(("wishes", "expected"), [({"outer_lr": 0.7, "outer_momentum": 0.9}, (0.7, 0.9)),
                                                  ({"outer_lr": 1}, (1, 0.5)), ({"outer_momentum": 0}, (0.8, 0))])
def test_a_given_outer_optimizer_is_constant(wishes, expected):
    assert {(choice.outer_lr, choice.outer_momentum) for choice in choices(1, **wishes)} == {expected}


@pytest.mark.parametrize("cost", COSTS)
def test_the_log_has_few_lines_although_times_vary(cost):
    found = lines(train(cost, 100000, noise=0.4))
    assert 1 <= len(found) <= 6
    assert found[-1].endswith("and momentum 0.7")


def test_a_line_says_what_was_measured_and_chosen():
    assert lines(train(0.1))[0] == ("a step takes 100 ms and an exchange 10 ms; from step 1 the ranks exchange after each "
                                    "step (9.1% of the time), with outer rate 1 and momentum 0")
    assert "every 150 steps, in the background" in lines(train(30))[-1]


@pytest.mark.parametrize(("cost", "total", "wishes", "remedy"), [
    (50, 5000, {}, None), (400, 5000, {}, None), (900, None, {}, None), (50, 5000, {"every": 100}, None),
    (4, 5, {}, None),  # a busy machine
    (400, 1000, {}, "LoRA"), (1100, None, {}, "LoRA"), (400, 1000, {"every": 10}, "LoRA"), (50, 5000, {"every": 10}, "remove every")])
def test_a_link_is_too_slow_if_the_ranks_would_wait_as_long_as_they_train(cost, total, wishes, remedy):
    line = recipe.explain_slow_link(Wishes(**wishes), Situation(1, total, 4, 1.0, cost, 16))
    assert remedy in line and f"as long as {cost:,} steps" in line if remedy else line is None
    assert recipe.explain_slow_link(Wishes(**wishes), Situation(1, total, 1, 1.0, cost, 16)) is None


@pytest.mark.parametrize("momentum", [0.1, 0.5, 0.8])
@pytest.mark.parametrize("steps", [0, 1, 10, 14])
def test_a_short_cycle_moves_the_model_less_and_keeps_the_speed_of_the_training(momentum, steps):
    rate, kept = recipe.fit_to_cycle(Wishes(), 0.8, momentum, steps, [20, 20, 2])
    assert rate / (1 - kept) == pytest.approx(0.8 / (1 - momentum))
    assert momentum < kept < 1 and 0.8 * steps / 20 < rate < 0.8
    if momentum == 0.8:
        assert rate * kept**2 <= (steps / 20 + 0.1) * 0.8 * kept  # the step that the old momentum makes


@pytest.mark.parametrize(("wishes", "momentum", "steps", "recent"), [
    ({}, 0.8, 20, [20, 2, 20]), ({}, 0.8, 5, [5, 5, 5]), ({}, 0.8, 18, [21]), ({}, 0.8, 1, []), ({}, 0.8, 0, [0]), ({}, 0.0, 1, [20]),
    ({"outer_lr": 0.8}, 0.5, 1, [20]), ({"outer_momentum": 0.5}, 0.5, 1, [20])])
def test_usual_cycles_plain_means_and_the_choice_of_the_script_stay(wishes, momentum, steps, recent):
    assert recipe.fit_to_cycle(Wishes(**wishes), 0.8, momentum, steps, recent) == (0.8, momentum)


@pytest.mark.parametrize(("cost", "fragments", "every"),
                         [(2, 16, 10), (7, 16, 14), (50, 16, 57), (50, 1, 75), (900, 16, 500)])
def test_a_slow_link_is_kept_busy_unless_results_would_be_late(cost, fragments, every):
    choice = recipe.choose(Wishes(), Situation(1, None, 4, 1, cost, fragments, is_slow=True))
    assert (choice.every, choice.outer_lr) == (every, 1) and choice.overlap >= min(cost, every - 1)


def test_the_last_cycle_on_a_slow_link_ends_with_the_training():
    steps, rules = 1, []
    while steps < 1000:
        choice = recipe.choose(Wishes(), Situation(steps, 1000, 4, 1, 50, 16, is_slow=True))
        steps, rules = steps + choice.every, [*rules, (choice.outer_lr, choice.outer_momentum)]
    assert (steps, len(rules), rules[0], rules[-1]) == (1000, 17, (1.3, 0.3), (1, 0.3))


def test_the_last_cycle_of_each_epoch_on_a_slow_link_ends_with_it():
    steps, ends = 1, []
    while steps < 600:
        situation = Situation(steps, None, 4, 1, 11, 6, is_slow=True, epoch_end=(steps // 200 + 1) * 200)
        steps += recipe.choose(Wishes(), situation).every
        ends.append(steps)
    assert {200, 400, 600} <= set(ends)


@pytest.mark.parametrize("fragments", [3, 6, 16])
@pytest.mark.parametrize("cost", [11, 56, 200])
def test_a_fixed_job_on_a_slow_link_has_room_for_late_fragments(cost, fragments):
    situation = Situation(1, None, 4, 1, cost, fragments, is_slow=True, margins=recipe.FIXED_MARGINS)
    assert recipe.choose(Wishes(), situation).overlap >= 1.5 * cost


@pytest.mark.parametrize(("steps", "rule"), [(2000, (0.8, 0.8)), (4860, (1, 0.5)), (4980, (1, 0.3)), (9000, (1, 0.3))])
def test_momentum_fades_in_the_last_cycles_on_a_slow_link(steps, rule):
    choice = recipe.choose(Wishes(), Situation(steps, 5000, 4, 1, 7, 16, is_slow=True))
    assert (choice.outer_lr, choice.outer_momentum) == pytest.approx(rule)
