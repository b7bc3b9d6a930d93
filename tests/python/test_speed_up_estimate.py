"""The warning that one machine would probably be done sooner is true, and rare."""

import csv
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from nexus.elastic import LinkClass, Links, Role
from nexus.errors import Unavailable
from nexus.torch.core.exchange import LinkWatch, Measurements, Overrides, advice
from nexus.torch.elastic import costs
from nexus.torch.elastic.job_warning import JobWarning

with (Path(__file__).parents[1] / "bench/speedup/published.csv").open() as file:
    PUBLISHED = list(csv.DictReader(file))
ELEMENTS, STEP_S = 1_450_000, 0.25


def measure_homes(ratio, is_elastic=True, total=300):
    """Returns what a home of the benchmark knows. Its first exchanges have waited for the first model."""
    return Measurements(
        4,
        ELEMENTS,
        is_elastic=is_elastic,
        steps=10,
        total=total,
        step_seconds=STEP_S,
        exchange_seconds=ratio * STEP_S / 2,
        link_rate=4 * ELEMENTS / (ratio * STEP_S),
        cores=2,
    )


@pytest.mark.parametrize("row", PUBLISHED, ids=lambda row: f"{row['job']}-{row['ratio']}-{row['fast_worker']}")
def test_the_estimate_agrees_with_the_published_rows(row):
    speed_up, share = float(row["speed_up"]), 0 if row["fast_worker"] == "yes" else 1 / 4
    homes = measure_homes(int(row["ratio"]), row["job"] == "elastic")
    # The estimate lacks the start of a job, and the time in which the four homes wait for two cores.
    assert speed_up - 0.1 < advice.estimate_speed_up(Overrides(), homes, share) < speed_up + 0.35
    for error in (0.8, 1, 1.25):  # of the measured rate
        warning = advice.explain_slow_link(Overrides(), replace(homes, link_rate=error * homes.link_rate), share)
        assert (warning is not None) == (speed_up < 1)


def test_each_remedy_ends_the_warning():
    homes = measure_homes(400)
    warning = advice.explain_slow_link(Overrides(), homes, 1 / 4)
    assert "the training has 300. What helps: start a worker beside the master, on a fast link; train fewer" in warning
    assert not advice.explain_slow_link(Overrides(), homes, 0)
    for change in ({"elements": ELEMENTS // 10}, {"step_seconds": 4 * STEP_S}, {"total": 1200}):
        assert not advice.explain_slow_link(Overrides(), replace(homes, **change), 1 / 4)
    assert "What helps: train fewer" in advice.explain_slow_link(Overrides(), measure_homes(2000), 0)


@pytest.mark.parametrize(
    ("cost", "total", "wishes", "remedy"),
    [
        (50, 5000, {}, None),
        (400, 5000, {}, None),
        (900, 0, {}, None),
        (50, 5000, {"every": 100}, None),
        (400, 1000, {}, "LoRA"),
        (1100, 0, {}, "LoRA"),
        (400, 1000, {"every": 10}, "LoRA"),
        (50, 5000, {"every": 10}, "remove every"),
    ],
)
def test_a_link_is_too_slow_if_the_ranks_would_wait_too_long(cost, total, wishes, remedy):
    situation = Measurements(4, 10**8, 16, steps=1, total=total, step_seconds=1, exchange_seconds=cost)
    line = advice.explain_slow_link(Overrides(**wishes), situation, 0)
    assert remedy in line and f"as long as {cost:,} steps" in line if remedy else line is None
    assert advice.explain_slow_link(Overrides(**wishes), replace(situation, ranks=1), 0) is None


def test_the_log_warns_once_and_the_status_follows_the_link(monkeypatch):
    monkeypatch.setattr(advice.log, "warning", warn := Mock())
    group, homes = Mock(link_rate=0, served_share=1 / 4), [measure_homes(400)]
    watch = LinkWatch(group, Overrides(), lambda: homes[0])

    def record(*round_trips_s):
        for seconds in round_trips_s:
            watch.record_round_trip(seconds)
        return group.note_speed_up.call_args.args[0]

    watch.update()  # The rate of the link suffices.
    assert 0 < record() < 1 and warn.call_count == 1
    assert 0 < record(15, 6) < 1  # A fragment has travelled alone.
    group.served_share = 0  # A fast worker has joined.
    assert record(15) > 1
    group.served_share = 1 / 4
    assert record(1) == 0
    assert 0 < record(*[15] * 6) < 1 and warn.call_count == 1
    homes[0] = None  # Its link has fallen behind the others.
    assert record(15) == 0


class Aggregators:
    """Keeps the first value of a name, as those of a job do. Its answers wait for ``answer``."""

    def __init__(self):
        self._kept, self._open = {}, []

    def make_group(self, rank):
        def base(values, name, **_):
            first = self._kept.setdefault(name, values.clone())
            return Mock(add_done_callback=lambda callback: self._open.append((values, first, callback)))

        return Mock(rank=rank, base=base)

    def answer(self, error=None):
        while self._open:
            values, first, callback = self._open.pop()
            if not error:
                values.copy_(first)
            callback(Mock(wait=Mock(side_effect=error)))


@pytest.mark.parametrize(
    ("leaders", "error", "logged"),
    [
        ([0, 0, 1, 0, 1], None, ["rank 0"]),
        ([2, 1, 0], None, ["rank 1"]),  # Rank 2 has no estimate.
        ([2], None, []),
        ([1, 1], Unavailable("the aggregator is lost"), ["rank 1"]),
    ],
)
def test_one_leader_logs_the_warning(monkeypatch, leaders, error, logged):
    monkeypatch.setattr(advice.log, "warning", warn := Mock())
    aggregators, status = Aggregators(), Mock()
    warnings = [JobWarning(aggregators.make_group(r), "slow", lambda r=r: status.leader == r) for r in range(2)]
    for status.leader in leaders:
        for rank, warning in enumerate(warnings):
            warning.log(f"rank {rank}")
    aggregators.answer(error)
    assert [call.args[1] for call in warn.call_args_list] == logged


def test_the_estimate_follows_the_links_within_a_cycle(monkeypatch):
    monkeypatch.setattr(costs, "time", clock := Mock())
    own = LinkClass(speed=20, step_seconds=0.05)
    slow, fast = own._replace(rate=125_000), own._replace(rate=12_500_000)
    exchange_costs = costs.ExchangeCosts(Overrides())

    def measure(seconds, role, *classes):
        clock.monotonic.return_value = seconds
        measurements = exchange_costs.measure_if_typical(lambda: Links(role, slow.rate, classes))
        return measurements and (measurements.ranks, measurements.link_rate)

    assert measure(10, Role.PROMPT, fast, slow) is None  # It has made no plan.
    training = Measurements(2, 1 << 20, 16, is_elastic=True, steps=100, total=200)
    exchange_costs.make_plan(Links(Role.PROMPT, fast.rate, (fast, slow)), own, training)
    assert measure(10, Role.PROMPT, fast, slow) == (1, fast.rate)
    assert measure(20, Role.PROMPT, slow._replace(ranks=2, speed=40)) == (2, slow.rate)
    assert measure(30, Role.IDLE, fast, slow) is None


def test_a_busy_machine_gets_no_warning(monkeypatch):
    monkeypatch.setattr(advice.log, "warning", warn := Mock())
    group, short = Mock(link_rate=0, served_share=0), Measurements(4, 10**8, total=5, step_seconds=1)
    watch = LinkWatch(group, Overrides(), lambda: short)
    for _ in range(6):
        watch.record_round_trip(4)
    assert not warn.called and not group.note_speed_up.called


@pytest.mark.parametrize(("ratio", "share"), [(80, 1 / 4), (400, 0), (4000, 1)])
def test_a_rate_alone_gives_no_warning_if_it_suffices_or_is_that_of_the_fast_worker(monkeypatch, ratio, share):
    monkeypatch.setattr(advice.log, "warning", warn := Mock())
    LinkWatch(Mock(link_rate=0, served_share=share), Overrides(), lambda: measure_homes(ratio)).update()
    assert not warn.called
