"""What a rank makes of the rate of its link. The group is a mock, because a test cannot choose what a worker measures."""

import os
import random
import re
import signal
import threading
import time
from unittest.mock import Mock

import pytest
import torch

import nexus.torch
from nexus.elastic import Coordinator
from nexus.torch.legacy import cycles as legacy_cycles
from nexus.torch.core.exchange import (
    Fragments,
    Measurements,
    Overrides,
    advice,
    first_model,
    fragments,
    momentum,
    policy,
)
from nexus.torch.core.exchange.lag import CommonValues, Lag
from nexus.torch.elastic.first_upload import FirstModelUpload
from nexus.torch.fixed.exchange import Clock


def describe_training(cost, steps):
    lines, done, dice, choices = [], 1, random.Random(1), advice.ChoiceLog(Overrides())
    while done < steps:
        seconds = 0.1 * cost * dice.uniform(0.6, 1.4)
        situation = Measurements(4, 10**6, steps=done, step_seconds=0.1, exchange_seconds=seconds)
        choice = policy.choose(Overrides(), situation)
        lines, done = [*lines, *filter(None, [choices.describe(choice, situation)])], done + choice.every
    return lines


@pytest.mark.parametrize("cost", [0.01, 0.3, 1, 3, 30, 5000])
def test_the_log_has_few_lines_although_times_vary(cost):
    lines = describe_training(cost, 100_000)
    assert 1 <= len(lines) <= 7 and lines[-1].endswith("and momentum 0.7"), lines


def test_a_line_says_what_was_measured_and_chosen():
    situation = Measurements(4, 10**6, steps=1, step_seconds=1, exchange_seconds=0.01)
    assert advice.ChoiceLog(Overrides()).describe(policy.choose(Overrides(), situation), situation) == (
        "a step takes 1.0 s and an exchange 10 ms; from step 1 the ranks exchange after each step (1.0% of the time), "
        "with codec int4, outer rate 1 and momentum 0"
    )
    assert "steps, in the background" in describe_training(30, 5000)[-1]


@pytest.mark.parametrize(
    ("cost", "steps", "is_slow", "cycle"),
    [
        (0.1, 1, False, (1, 0)),
        (1, 300, False, (6, 0)),
        (2, 2000, False, (50, 0)),
        (30, 2000, False, (150, 45)),
        (300, 1, False, (4, 0)),
        (7, 1, True, (14, 13)),
        (50, 1, True, (57, 75)),
    ],
)
def test_the_cycles_of_release_0_4_stay(cost, steps, is_slow, cycle):
    situation = Measurements(4, 0, 16, steps=steps, step_seconds=1, exchange_seconds=cost)
    assert legacy_cycles.choose_cycle(None, situation, is_slow) == cycle


def test_a_rank_says_how_long_its_first_model_travels(monkeypatch):
    lines, told = [], threading.Event()
    monkeypatch.setattr(advice, "_NOTICE_S", 0)
    monkeypatch.setattr(advice.log, "warning", lambda text, *values: (lines.append(text % values), told.set()))
    with advice.warn_if_first_model_is_slow(Mock(link_rate=12_500_000), 10**9):
        assert told.wait(60)
    assert "4000 MB at 100 Mbit/s take up to 11 min, and each later exchange at least 44.8 s" in lines[0]


class Offer:
    """A call that ends when the test says so."""

    def __init__(self):
        self.has_ended, self.waits = False, 0

    def done(self):
        return self.has_ended

    def wait(self, seconds=None):
        self.waits += seconds is None
        if seconds is not None and not self.has_ended:
            raise TimeoutError


def test_an_elastic_rank_keeps_its_steps_if_others_merge_while_it_gives_the_first_model(tmp_path, monkeypatch):
    monkeypatch.setattr(momentum, "own_folder", lambda: tmp_path)
    weights, call = torch.arange(6.0), Offer()
    fragments = Fragments({"weights": weights}, {})
    offer = FirstModelUpload(fragments)
    offer.begin([call], first_model.mark_all_blocks(fragments.trained, True))
    weights += 1
    fragments.base += 10
    offer.collect()
    assert offer.is_open and not call.waits and weights.tolist() == [1, 2, 3, 4, 5, 6]
    call.has_ended = True
    offer.collect()
    assert not offer.is_open and weights.tolist() == [11, 12, 13, 14, 15, 16]


def test_an_elastic_rank_waits_for_a_first_model_that_it_lacks():
    fragments, call = Fragments({"weights": torch.ones(6)}, {}), Offer()
    offer = FirstModelUpload(fragments)
    offer.begin([call], first_model.mark_all_blocks(fragments.trained, False))
    assert call.waits and not offer.is_open


def pretend_slow_links(cost):
    """The link is fast, so its rate and its cost are made up. An elastic rank gets the rates from its coordinator."""
    read_links = Coordinator.links

    def read_slow_links(coordinator):
        links = read_links(coordinator)
        return links._replace(rate=1000, classes=tuple(link._replace(rate=1000) for link in links.classes))

    nexus.Group.link_rate, Coordinator.links, policy.estimate_cost = 1000, read_slow_links, lambda *_: cost


def train_with_a_decaying_rate(decay):
    """The loop adds the learning rate to all weights."""
    pretend_slow_links(cost=8)
    fragments.FRAGMENT_ELEMENTS = 10_000
    model = torch.nn.ParameterList([torch.zeros(40_000)])
    optimizer, loader = torch.optim.SGD(model.parameters(), 1.0), torch.utils.data.DataLoader(range(160))
    run = nexus.torch.diloco(model, optimizer, loader, outer_lr=1, outer_momentum=0)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, len(loader), eta_min=1 - decay)
    for _ in loader:
        model[0].grad = -torch.ones(40_000)
        time.sleep(0.03)
        optimizer.step()
        scheduler.step()
    if (run.rank, run.attempt) == (1, 0) and not run.is_elastic:
        os.kill(os.getpid(), signal.SIGKILL)
    print("weights", model[0].min().item(), model[0].max().item(), flush=True)


@pytest.mark.parametrize(
    ("is_elastic", "decay"),
    [(False, 1), pytest.param(True, 1, marks=pytest.mark.nightly), pytest.param(False, 0, marks=pytest.mark.nightly)],
)
def test_the_ranks_leave_out_the_last_exchange_after_a_decayed_rate(cluster, is_elastic, decay):
    gang = {"min": 2, "max": 2, "elastic": True} if is_elastic else {"min": 2}
    printed = cluster.run(train_with_a_decaying_rate, decay, gang=gang, restart={"attempts": 1, "delay": "100ms"})
    (weights,) = {re.findall("weights (.*) (.*)", text)[-1] for text in printed}
    least, most = map(float, weights)
    assert ("leave out the last exchange" in "".join(printed)) == bool(decay)
    if not decay:
        assert (least, most) == pytest.approx((80, 80), abs=0.3)
    elif is_elastic:
        assert least > 33  # if one rank makes more steps, these add more
    else:
        assert 39 < least < 40.49 and most < 40.7  # all steps together add 40.5


def test_a_rank_gets_its_steps_back_after_a_test(tmp_path, monkeypatch):
    monkeypatch.setattr(momentum, "own_folder", lambda: tmp_path)
    weights = torch.arange(4.0, dtype=torch.bfloat16)
    parts = Fragments({"weights": weights}, {})
    parts.base += 0.001  # too small for the model
    weights += 0.5
    lag = Lag(0, lambda: [CommonValues(parts, one, one.base) for one in parts])
    lag.begin(tells_user=False)
    assert weights.tolist() == pytest.approx([0, 1, 2, 3], abs=0.002)
    weights[3] = 1  # the script clips a weight
    lag.end(restore=True)
    assert weights.tolist() == [0.5, 1.5, 2.5, 1.5]


def test_without_a_disk_only_a_rank_that_gives_up_its_steps_lags(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setattr(momentum, "own_folder", lambda: tmp_path / "file" / "folder")
    weights = torch.zeros(2)
    parts = Fragments({"weights": weights}, {})
    weights += 1
    lag = Lag(0, lambda: [CommonValues(parts, one, one.base) for one in parts])
    lag.begin(tells_user=False)
    assert not lag.is_active and weights.tolist() == [1, 1]
    lag.begin(tells_user=False, give_up=lambda _: parts.write_model())
    assert lag.is_active
    lag.end(restore=True)
    assert weights.tolist() == [0, 0]


def test_the_steps_before_a_test_count_for_the_time_of_a_step(monkeypatch):
    now = [0]
    monkeypatch.setattr(time, "perf_counter", lambda: now[0])
    clock = Clock()
    for seconds, event in ((3, clock.keep_step_time), (50, clock.resume)):
        now[0] += seconds
        event()
    now[0] += 1
    assert clock.lap() == (4, 54)
    clock.resume()
    assert clock.peek() == 0


def train_with_tests(stops_early):
    """Each step adds 1 to all weights."""
    pretend_slow_links(cost=4)
    model = torch.nn.ParameterList([torch.zeros(40_000)])
    optimizer, loader = torch.optim.SGD(model.parameters(), 1.0), torch.utils.data.DataLoader(range(80))
    run = nexus.torch.diloco(model, optimizer, loader, outer_lr=1, outer_momentum=0, codec="none")
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 3 * len(loader), eta_min=1)
    for epoch in range(3):
        for _ in loader:
            model[0].grad = -torch.ones(40_000)
            time.sleep(0.03)
            optimizer.step()
            scheduler.step()
        if (run.rank, run.attempt, epoch) == (1, 0, 1) and not run.is_elastic:
            os.kill(os.getpid(), signal.SIGKILL)
        print("epoch", epoch, round(model[0].mean().item(), 2), flush=True)
        if stops_early and epoch == 1:
            break


@pytest.mark.parametrize(
    ("is_elastic", "stops_early"),
    [
        (False, False),
        pytest.param(True, False, marks=pytest.mark.nightly),
        pytest.param(False, True, marks=pytest.mark.nightly),
        pytest.param(True, True, marks=pytest.mark.nightly),
    ],
)
def test_the_ranks_do_not_wait_at_the_end_of_a_short_epoch(cluster, is_elastic, stops_early):
    gang = {"min": 2, "max": 2, "elastic": True} if is_elastic else {"min": 2}
    printed = cluster.run(train_with_tests, stops_early, gang=gang, restart={"attempts": 1, "delay": "100ms"})
    first, second = ([float(mean) for mean in dict(re.findall(r"epoch (.) (.*)", text)).values()] for text in printed)
    assert "do not wait for an exchange before a test" in printed[0]
    assert ("has ended before its schedule" in printed[0]) == stops_early
    if not is_elastic:
        assert first == second and 20 < first[0] < 40 < first[1] < 80
    if not stops_early:  # in an elastic job, a faster rank counts more
        assert first[2] == second[2] and 119.9 < first[2] < (135 if is_elastic else 120.1)
