"""The choice of codec, cycles and outer step, over whole trainings. It needs neither PyTorch nor a cluster."""

import importlib.util
import random
import sys
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

# The package around it would load PyTorch.
_path = Path(__file__).parents[2] / "bindings/python/nexus/torch/core/exchange/policy.py"
_spec = importlib.util.spec_from_file_location("policy", _path)
policy = sys.modules["policy"] = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(policy)
Choice, Measurements, Overrides = policy.Choice, policy.Measurements, policy.Overrides

MBIT = 125_000
COSTS = (0.01, 0.3, 1, 2, 3, 7, 8, 30, 100, 5000)  # of an exchange, in steps


def fast(cost, **fields):
    """The processor makes an exchange take so many steps."""
    return Measurements(4, 10**7, **{"step_seconds": 0.3 / cost, "exchange_seconds": 0.3, **fields})


def slow(cost, **fields):
    """The link makes an exchange with 2 bits take so many steps of a second."""
    return Measurements(4, 10**6, step_seconds=1, exchange_seconds=cost, link_rate=2 * 0.07 * 4e6 / cost, **fields)


def train(situation, steps=5000, noise=0, decays=False, **wishes):
    """Returns the step at which each cycle begins, and its choice."""
    cycles, done, dice = [], 1, random.Random(1)
    while done < steps:
        seconds = situation.exchange_seconds * dice.uniform(1 - noise, 1 + noise)
        now = replace(situation, steps=done, exchange_seconds=seconds, rate_share=1 - decays * done / steps)
        cycles.append((done, policy.choose(Overrides(**wishes), now)))
        done += cycles[-1][1].every
    return cycles


def choices(*arguments, **options):
    return [choice for _, choice in train(*arguments, **options)]


# ---- the codec ----


@pytest.mark.parametrize(
    ("elements", "mbit", "wishes", "codec"),
    [
        (10**7, 0, {}, "int4"),
        (10**9, 0, {}, "int4"),
        (10**5, 0, {}, "none"),
        (10**7, 0, {"every": 20}, "int4"),
        (10**7, 900, {}, "int4"),
        (10**7, 20, {}, "int2"),
        (10**5, 20, {}, "int4"),
        (10**4, 1, {}, "none"),
        (10**7, 20, {"every": 20}, "int4"),
        (10**7, 20, {"codec": "none"}, "none"),
        (10, 0, {"codec": "int2"}, "int2"),
    ],
)
def test_the_codec_follows_the_time_of_the_bytes(elements, mbit, wishes, codec):
    assert (
        policy.choose(Overrides(**wishes), Measurements(4, elements, step_seconds=1, link_rate=mbit * MBIT)).codec
        == codec
    )


@pytest.mark.parametrize(("steps", "is_slow"), [(1, True), (3, True), (4, False)])
def test_a_long_first_step_does_not_hide_a_slow_link(steps, is_slow):
    situation = Measurements(4, 25_000_000, step_seconds=policy.estimate_step(60, steps), link_rate=20 * MBIT)
    assert situation.is_link_slow == is_slow


# ---- cycles ----


def test_cheap_exchanges_grow_from_a_plain_mean_after_each_step():
    found = choices(fast(0.02, total=9000))
    assert found[:98] == [Choice(1, 0, 1, 0, "int4")] * 98
    assert all(a.every <= b.every and a.outer_momentum <= b.outer_momentum for a, b in pairwise(found))
    assert (found[-1].every, found[-1].overlap, found[-1].outer_momentum) == (20, 0, 0.8)


@pytest.mark.parametrize(
    ("cost", "first", "later"), [(0.2, (2, 1), (20, 0)), (2, (14, 6), (20, 6)), (9, (60, 27), (60, 27))]
)
def test_on_a_fast_link_the_work_of_an_exchange_sets_the_shortest_cycle(cost, first, later):
    found = choices(fast(cost))
    assert [(choice.every, choice.overlap) for choice in (found[0], found[-1])] == [first, later]


@pytest.mark.parametrize("is_elastic", [False, True])
@pytest.mark.parametrize("fragments", [1, 3, 16])
@pytest.mark.parametrize("mbit", [0, 900, 100, 20, 5, 1])
def test_ranks_wait_8_percent_at_most_from_the_first_step(mbit, fragments, is_elastic):
    for step_seconds in (0.05, 0.5, 5, 50):
        situation = Measurements(
            4, fragments * 4_000_000, fragments, is_elastic, step_seconds=step_seconds, link_rate=mbit * MBIT
        )
        cost = policy.estimate_cost(Overrides(), situation)
        for choice in choices(situation, 2000):
            assert cost - choice.overlap <= 0.08 * choice.every + 1e-9 or choice.every == policy.STEPS_MAX


def test_only_a_long_training_waits_longer_in_its_first_cycles():
    short, long = (choices(fast(0.7, total=total), 299) for total in (300, 1500))
    assert short[0].overlap and (long[0].every, long[0].overlap) == (3, 0)
    assert not any(choice.overlap for choice in long) and choices(fast(2, total=1500))[0].overlap


def test_in_a_long_training_the_outer_rate_falls_while_the_momentum_rises():
    halfway = choices(fast(0.7, total=1500), 400)[-1]
    assert 0.3 < halfway.outer_momentum < 0.5 and halfway.outer_lr == 1 - halfway.outer_momentum / 4


def test_idle_cores_let_the_link_set_the_cycle():
    situation = Measurements(4, 10**9, 16, steps=1, step_seconds=1, link_rate=100 * MBIT)
    assert [policy.choose(Overrides(), replace(situation, cores=cores)).every for cores in (2, 16)] == [467, 69]


def test_one_slow_exchange_does_not_cause_a_long_cycle():
    assert policy.choose(Overrides(), Measurements(4, 1000, steps=1, step_seconds=0.01, exchange_seconds=3)).every == 7
    assert policy.choose(Overrides(), replace(slow(10, fragments=16, steps=900), exchange_seconds=600)).every <= 32


def test_round_trips_count_once_they_are_measured():
    choice = policy.choose(Overrides(), Measurements(4, 1000, steps=100, step_seconds=0.1, exchange_seconds=1))
    assert (choice.every, choice.overlap) == (16, 15)


@pytest.mark.parametrize("cost", COSTS)
@pytest.mark.parametrize("total", [0, 1, 40, 5000])
def test_each_choice_is_possible_and_stable(cost, total):
    for link in (fast, slow):
        for choice in choices(link(cost, total=total, fragments=16), noise=0.5, decays=True):
            assert 0 <= choice.overlap < choice.every <= 500
            # Nesterov's method diverges from 2 on, if the ranks reach a minimum within a cycle.
            gain = choice.outer_lr * (1 + 2 * choice.outer_momentum) / (1 + choice.outer_momentum)
            assert 0 < gain < (1.45 if link is fast else 1.75)


@pytest.mark.parametrize(
    ("cost", "fragments", "every"),
    [(1.9, 1, 9), (2, 16, 10), (7, 16, 14), (49.9, 16, 56), (49.9, 1, 76), (900, 16, 500)],
)
def test_a_slow_link_is_kept_busy_unless_results_would_be_late(cost, fragments, every):
    choice = policy.choose(Overrides(), slow(cost, steps=1, fragments=fragments, is_elastic=True))
    assert (choice.every, choice.outer_lr) == (every, 1) and choice.overlap >= min(cost, every - 1)


@pytest.mark.parametrize("fragments", [3, 6, 16])
@pytest.mark.parametrize("cost", [11, 56, 200])
def test_a_fixed_job_on_a_slow_link_has_room_for_late_fragments(cost, fragments):
    assert policy.choose(Overrides(), slow(cost, steps=1, fragments=fragments)).overlap >= 1.5 * cost


def test_the_last_cycle_of_each_epoch_ends_with_it():
    steps, ends = 1, []
    while steps < 600:
        steps += policy.choose(
            Overrides(), slow(11, steps=steps, fragments=6, epoch_end=(steps // 200 + 1) * 200)
        ).every
        ends.append(steps)
    assert {200, 400, 600} <= set(ends)


def test_the_long_cycles_of_a_slow_link_begin_with_longer_steps():
    cycles = train(slow(50, total=1000, fragments=16, is_elastic=True), 1000)
    (_, first), (step, last) = cycles[0], cycles[-1]
    assert (step, len(cycles), last.last_steps) == (950, 17, 0)
    assert [(choice.outer_lr, choice.outer_momentum) for choice in (first, last)] == [(1.3, 0.3), (1, 0.3)]


def test_after_a_decayed_rate_the_last_exchange_arrives_with_the_last_step():
    *earlier, (step, last) = train(slow(50, total=1000, fragments=16), 1000, decays=True)
    assert (step, last.overlap, last.last_steps) == (950, 50, 25) and step + last.every > 1000
    assert not any(choice.last_steps for step, choice in earlier if step < 660)


@pytest.mark.parametrize(
    ("situation", "wishes"),
    [
        (slow(5, total=1000), {}),
        (fast(50, total=1000), {}),
        (slow(50), {}),
        (slow(50, total=1000), {"every": 80}),
        (slow(50, total=1000), {"overlap": 0}),
        (slow(900, total=1000), {}),
    ],
)
def test_the_last_exchange_stays_if_it_is_cheap_or_needed(situation, wishes):
    step, last = train(replace(situation, fragments=8), 1000, decays=True, **wishes)[-1]
    assert not last.last_steps, step


def test_the_last_exchange_of_a_single_fragment_stays():
    assert not any(choice.last_steps for choice in choices(slow(50, total=1000), 1000, decays=True))


# ---- options ----


def test_every_holds_from_the_start_whatever_the_times():
    found = choices(fast(0.1, total=5000), every=50, codec="int8")
    assert {(choice.every, choice.overlap, choice.codec) for choice in found} == {(50, 0, "int8")}
    assert found == choices(slow(100, total=5000), noise=0.5, every=50, codec="int8")
    assert {(choice.every, choice.overlap) for choice in choices(fast(1), every=900, overlap=899)} == {(900, 899)}


@pytest.mark.parametrize("cost", COSTS)
@pytest.mark.parametrize("overlap", [0, 1, 19])
def test_overlap_holds_from_the_start(cost, overlap):
    for choice in choices(fast(cost), overlap=overlap):
        assert choice.overlap == overlap and (cost - overlap <= 0.15 * choice.every + 1e-9 or choice.every == 500)


@pytest.mark.parametrize(
    ("wishes", "expected"),
    [
        ({"outer_lr": 0.7, "outer_momentum": 0.9}, (0.7, 0.9)),
        ({"outer_lr": 1}, (1, 0.5)),
        ({"outer_momentum": 0}, (0.8, 0)),
    ],
)
def test_a_given_outer_optimizer_is_constant(wishes, expected):
    assert {(choice.outer_lr, choice.outer_momentum) for choice in choices(slow(9, total=5000), **wishes)} == {expected}


# ---- the outer step ----


def test_momentum_needs_steps_and_exchanges():
    assert choices(fast(0.1), 100)[-1].outer_momentum == 0
    assert max(choice.outer_momentum for choice in choices(fast(1), 2000, every=500)) < 0.2
    assert max(choice.outer_momentum for choice in choices(fast(1), every=1)) < 0.4


@pytest.mark.parametrize(
    ("period", "inner", "expected"), [(1, 0, 0.8), (1, 0.9, 0.8), (4, 0.9, 2 / 3), (1, 0.95, 2 / 3), (4, 0.95, 1 / 3)]
)
def test_momentum_is_lower_if_a_cycle_has_few_steps_beside_the_memory_of_the_inner_optimizer(period, inner, expected):
    situation = fast(1, steps=4000, total=5000, period=period, inner_momentum=inner)
    assert policy.choose(Overrides(every=16), situation).outer_momentum == pytest.approx(expected)


def test_momentum_rises_earlier_in_a_training_that_is_known_to_be_short():
    known, unknown = (choices(fast(0.5, total=total), 150)[-1].outer_momentum for total in (300, 0))
    assert known > 0.6 and unknown < 0.1


def test_momentum_stays_lower_without_a_known_end():
    assert choices(fast(2))[-1].outer_momentum == 0.7


@pytest.mark.parametrize("link", [fast, slow])
@pytest.mark.parametrize(("steps", "rule"), [(2000, (0.8, 0.8)), (4860, (1, 0.5)), (4980, (1, 0.3)), (9000, (1, 0.3))])
def test_momentum_fades_in_the_last_cycles(link, steps, rule):
    choice = policy.choose(Overrides(), link(2, steps=steps, total=5000, fragments=16))
    assert (choice.outer_lr, choice.outer_momentum) == pytest.approx(rule)


@pytest.mark.parametrize("momentum", [0.1, 0.5, 0.8])
@pytest.mark.parametrize("steps", [0, 1, 10, 14])
def test_a_short_cycle_moves_the_model_less_and_keeps_the_speed_of_the_training(momentum, steps):
    rate, kept = policy.fit_to_cycle(Overrides(), 0.8, momentum, steps, [20, 20, 2])
    assert rate / (1 - kept) == pytest.approx(0.8 / (1 - momentum))
    assert momentum < kept < 1 and 0.8 * steps / 20 < rate < 0.8
    if momentum == 0.8:
        assert rate * kept**2 <= (steps / 20 + 0.1) * 0.8 * kept  # the step that the old momentum makes


@pytest.mark.parametrize(
    ("wishes", "momentum", "steps", "recent"),
    [
        ({}, 0.8, 20, [20, 2, 20]),
        ({}, 0.8, 5, [5, 5, 5]),
        ({}, 0.8, 18, [21]),
        ({}, 0.8, 1, []),
        ({}, 0.8, 0, [0]),
        ({}, 0.0, 1, [20]),
        ({"outer_lr": 0.8}, 0.5, 1, [20]),
        ({"outer_momentum": 0.5}, 0.5, 1, [20]),
    ],
)
def test_usual_cycles_plain_means_and_the_choice_of_the_script_stay(wishes, momentum, steps, recent):
    assert policy.fit_to_cycle(Overrides(**wishes), 0.8, momentum, steps, recent) == (0.8, momentum)


@pytest.mark.parametrize(
    ("mbit", "codec", "wishes", "expected"),
    [
        (3, "int2", {}, "int2"),
        (10, "int2", {}, "int4"),  # 0.4 s more
        (30, "int2", {}, "int8"),
        (10, "int4", {}, "int4"),
        (0, "int4", {}, "int8"),
        (0, "none", {}, "none"),
        (0, "int4", {"codec": "int4"}, "int4"),
        (0, "int4", {"job_codec": "int4"}, "int4"),
        (0, "int4", {"every": 50}, "int4"),
    ],
)
def test_a_closing_exchange_gets_the_bits_that_fit_into_a_percent_of_the_time(mbit, codec, wishes, expected):
    link = Measurements(4, 10**6, link_rate=mbit * MBIT)
    assert policy.choose_closing_codec(policy.Overrides(**wishes), link, codec, seconds=60) == expected
