"""An elastic job chooses its cycle, its codec and the roles of its ranks by what their links have carried."""

import itertools
from dataclasses import replace

import pytest

from nexus.elastic import LinkClass, Links, Role
from nexus.torch.core.exchange import Measurements, Overrides, policy
from nexus.torch.elastic import roles
from nexus.torch.elastic.costs import ExchangeCosts

JOB = Measurements(4, 40_000, 1, is_elastic=True)
OWN = LinkClass(speed=1, step_seconds=1)
UNTOLD = Links(Role.PROMPT, 0, ())


def judge(rates, round_seconds=()):
    """Returns the codec and the steps of an exchange that a rank finds by itself after each rate."""
    costs, found = ExchangeCosts(Overrides()), []
    for seconds in round_seconds:
        costs.record_round(seconds)
    for rate in rates:
        costs.record_rate(rate)
        plan = costs.make_plan(UNTOLD, OWN._replace(exchange_seconds=costs.measure_exchange(1)), JOB)
        found.append((plan.choice.codec, round(policy.estimate_cost(Overrides(), plan.measurements), 1)))
    return found


def homes(ratio, ranks=1, step_seconds=1):
    """Returns ranks whose uplinks carry the model in so many seconds."""
    return LinkClass(round(4 * JOB.elements / ratio), ranks, ranks / step_seconds, step_seconds=step_seconds)


def plan_for(*classes, batches=1200, previous=None, **overrides):
    return roles.make_plan(Overrides(**overrides), classes, replace(JOB, total=batches), previous)


def find_role(plan, link):
    return Role(sum(link.rate < rate for rate in (plan.prompt_rate, plan.late_rate)))


def test_an_elastic_job_keeps_its_cycles_while_the_rate_dips():
    assert judge([0, 10_000, 1000, 30_000], [2.5, 9]) == [("none", 0), ("int2", 2.2), ("int2", 2.5), ("int2", 1.4)]


def test_a_leader_on_a_better_link_follows_the_usual_one():
    assert judge([10_000, 1000], round_seconds=[12, 13]) == [("int2", 2.2), ("int2", 12)]


def test_a_link_stays_slow_while_it_is_not_full():
    assert judge([10_000, 0]) == [("int2", 2.2)] * 2


def test_a_link_that_has_become_clearly_fast_gets_more_bits_again():
    rates = [10**10, 30_000, 10_000, 30_000, 50_000, 10**10]
    assert [codec for codec, _ in judge(rates)] == ["none", "int4", "int2", "int2", "int4", "none"]


def test_only_the_first_round_on_a_slow_link_waits_for_a_whole_exchange():
    costs = ExchangeCosts(Overrides())
    costs.record_rate(10_000)
    costs.make_plan(UNTOLD, OWN, JOB)
    assert round(costs.grace_min_s, 1) == 2.2
    costs.record_round(3)
    assert costs.grace_min_s == 0


@pytest.mark.parametrize(("ratio", "role"), [(50, Role.PROMPT), (240, Role.LATE), (400, Role.IDLE), (1200, Role.IDLE)])
def test_the_others_keep_their_cycle_and_codec_beside_a_slow_link(ratio, role):
    three, slow = homes(40, ranks=3), homes(ratio)
    plan = plan_for(three, slow)
    assert (find_role(plan, three), find_role(plan, slow)) == (Role.PROMPT, role)
    assert role is Role.PROMPT or plan.choice == plan_for(three).choice


def test_a_slow_link_sets_the_cycle_if_that_is_quicker():
    fast, slow = homes(2), homes(100)
    assert find_role(plan_for(fast, slow, batches=100), slow) is Role.IDLE
    assert find_role(plan_for(fast, slow, batches=10_000), slow) is Role.PROMPT
    strong = homes(100, ranks=4, step_seconds=0.2)
    assert find_role(plan_for(fast, strong, batches=4000), strong) is Role.PROMPT


def test_a_slower_link_needs_more_than_the_least_estimated_gain(monkeypatch):
    three = homes(40, ranks=3)

    def find_border():
        return next(ratio for ratio in range(40, 400) if plan_for(three, homes(ratio)).measurements.ranks == 3)

    border = find_border()
    monkeypatch.setattr(roles, "_EXCHANGES_MARGIN", 1)
    assert 80 < border < 0.95 * find_border()


@pytest.mark.parametrize(("served_share", "is_prompt"), [(0, False), (0.75, True)])
def test_a_link_that_fits_into_the_cycle_of_serving_homes_is_prompt(served_share, is_prompt):
    faster, half = (homes(20), homes(40, step_seconds=2), homes(80, step_seconds=1.33)), homes(160)
    plan = plan_for(*faster, half)
    prompt_rate, late_rate = roles.propose_rates(plan, served_share)
    assert plan.choice == plan_for(*faster).choice
    assert (half.rate >= prompt_rate) == is_prompt and homes(800).rate < late_rate <= prompt_rate


@pytest.mark.parametrize("batches", [0, 20, 1200])
@pytest.mark.parametrize("ratio", [1, 80, 4000])
def test_equal_links_are_all_prompt(ratio, batches):
    four = homes(ratio, ranks=4)
    assert find_role(plan_for(four, batches=batches), four._replace(rate=0.6 * four.rate)) is Role.PROMPT
    measured = [homes(ratio * noise) for noise in (0.8, 1, 1.2, 1.5)]
    assert {find_role(plan_for(*measured, batches=batches), home) for home in measured} == {Role.PROMPT}


def test_no_link_is_too_slow_for_a_tiny_model():
    plan = roles.make_plan(Overrides(), [homes(1), homes(10**5)], replace(JOB, elements=100))
    assert (plan.prompt_rate, plan.late_rate, plan.measurements.ranks) == (0, 0, 2)


def test_a_rate_at_the_border_does_not_change_the_prompt_ranks_in_each_cycle():
    three = homes(40, ranks=3)
    border = next(ratio for ratio in range(40, 400) if plan_for(three, homes(ratio)).measurements.ranks == 3)
    plan, counts = None, set()
    for factor in [0.97, 1.03] * 3:
        plan = plan_for(three, homes(border * factor), previous=plan)
        counts.add(plan.measurements.ranks)
    assert counts == {4}


def test_the_plan_does_not_depend_on_the_rank_that_makes_it():
    classes = (homes(10, step_seconds=3), homes(40, ranks=2)._replace(exchange_seconds=4, cores=8), homes(900))
    plans = []
    for own, rate in itertools.product((OWN, LinkClass(0, 1, 9, 60, 0.1, 4, 2, 64)), (0, 100)):
        costs = ExchangeCosts(Overrides())
        costs.record_rate(rate)
        plans.append(costs.make_plan(Links(Role.PROMPT, rate, classes), own, replace(JOB, steps=600, total=1200)))
    assert plans == plans[:1] * 4
    assert plans[0].measurements.steps == pytest.approx(600 / (2 + 1 / 3))


def test_the_uplink_that_a_rank_is_told_makes_it_prompt():
    three, slow = homes(40, ranks=3), homes(900)
    costs, training = ExchangeCosts(Overrides()), replace(JOB, total=1200)
    plan = costs.make_plan(Links(Role.IDLE, slow.rate, (three, slow)), slow, training)
    for factor, ranks in (1, 4), (1 / 1.5, 3):
        better = slow._replace(rate=round(factor * costs.needed_rate))
        left_out = replace(plan, prompt_rate=better.rate + 1)  # as after a gradual rise of its rate
        assert plan_for(three, better, previous=left_out).measurements.ranks == ranks


def test_a_late_change_moves_the_model_by_half_an_ordinary_one():
    costs, late = ExchangeCosts(Overrides()), homes(120)
    links = Links(Role.LATE, late.rate, (homes(40, ranks=3), late))
    costs.make_plan(links, late, replace(JOB, total=1200))
    assert [cycles * costs.weigh(links, 10 * cycles, cycles) for cycles in (1, 2, 4)] == [5, 5, 5]
    assert costs.weigh(links._replace(role=Role.PROMPT), 20, 2) == 20


def test_a_late_rank_sends_two_bits_unless_a_codec_is_named():
    named = Overrides(codec="int8"), Overrides(job_codec="none"), Overrides()
    assert [ExchangeCosts(overrides).choose_codec(Role.LATE) for overrides in named] == ["int8", "none", "int2"]


@pytest.mark.parametrize(
    ("ratios", "steps", "seconds", "codec"),
    [
        ((10,), 300, 1000, "int8"),
        ((10,), 300, 200, "int4"),
        ((10,), 300, 100, "int2"),
        ((10,), 100, 1000, "int2"),  # later exchanges correct the error
        ((10, 3000), 300, 1000, "int2"),
    ],
)
def test_the_last_exchange_gets_more_bits_if_all_links_have_room(ratios, steps, seconds, codec):
    costs = ExchangeCosts(Overrides())
    classes = (homes(ratios[0], 3), *map(homes, ratios[1:]))
    links = Links(Role.PROMPT, classes[0].rate, classes)
    plan = costs.make_plan(links, OWN, replace(JOB, steps=4 * steps, total=1200))
    assert plan.choice.codec == "int2" and costs.choose_closing_codec(links, seconds) == codec
