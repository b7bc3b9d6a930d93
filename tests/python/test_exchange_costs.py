"""A rank of an elastic job chooses its codec and its waits by what its link has carried."""

from nexus.torch.core.exchange import Measurements, Overrides, policy
from nexus.torch.elastic.costs import ExchangeCosts

JOB = Measurements(4, 40_000, 1, is_elastic=True, step_seconds=1)


def judge(rates, round_seconds=()):
    """Returns the codec and the steps of an exchange that a rank finds after each rate."""
    costs, found = ExchangeCosts(Overrides()), []
    for seconds in round_seconds:
        costs.record_round(seconds)
    for rate in rates:
        costs.record_rate(rate)
        situation = costs.add_to(JOB)
        found.append((costs.choose(situation).codec, round(policy.estimate_cost(Overrides(), situation), 1)))
    return found


def test_an_elastic_job_keeps_its_cycles_while_the_rate_dips():
    assert judge([0, 10_000, 1000, 100_000], [2.5, 9]) == [("none", 0), ("int2", 2.2), ("int2", 2.5), ("int2", 0.4)]


def test_a_leader_on_a_better_link_follows_the_usual_one():
    assert judge([10_000, 1000], round_seconds=[12, 13]) == [("int2", 2.2), ("int2", 12)]


def test_a_link_stays_slow_while_it_is_not_full():
    assert judge([10_000, 0]) == [("int2", 2.2)] * 2


def test_two_bits_stay_when_the_link_becomes_fast():
    assert [codec for codec, _ in judge([10**10, 10_000, 10**10])] == ["none", "int2", "int2"]


def test_only_the_first_round_on_a_slow_link_waits_for_a_whole_exchange():
    costs = ExchangeCosts(Overrides())
    costs.record_rate(10_000)
    costs.choose(costs.add_to(JOB))
    assert round(costs.grace_min_s, 1) == 2.2
    costs.record_round(3)
    assert costs.grace_min_s == 0
