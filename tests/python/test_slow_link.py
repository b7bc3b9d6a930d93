"""What a rank makes of the rate of its link. The group is a mock, because a test cannot choose what a worker measures."""

import threading
from unittest.mock import Mock

import pytest
import torch

from nexus.torch.core.exchange import Fragments, Wishes, first_model, momentum, slow_link
from nexus.torch.elastic.first_offer import FirstOffer
from nexus.torch.elastic.merger import Merger


def make_merger(group, every=None):
    fragments = Fragments({"weights": torch.ones(40_000)}, {})
    return Merger(group, Mock(), fragments, Mock(thawed=[]), Wishes(every), "auto", Mock(), FirstOffer(fragments))


def judge(rates, every=None, round_seconds=()):
    group, found = Mock(), []
    merger = make_merger(group, every)
    merger._seconds.extend(round_seconds)
    for rate in rates:
        group.link_rate = rate
        found.append(merger.judge_link(1.0))
    return found


@pytest.mark.parametrize(("every", "expected"), [(None, [0, 2.25, 2.5, 0]), (20, [0] * 4)])
def test_an_elastic_job_keeps_its_cycles_while_the_rate_dips(every, expected):
    assert judge([0, 10_000, 1000, 100_000], every, round_seconds=[2.5, 9]) == pytest.approx(expected)


def test_a_leader_on_a_better_link_follows_the_usual_one():
    assert judge([10_000, 1000], round_seconds=[12, 13]) == pytest.approx([2.25, 12])


def test_a_link_stays_slow_while_it_is_not_full():
    assert judge([10_000, 0]) == pytest.approx([2.25, 2.25])


@pytest.mark.parametrize(("steps", "is_slow"), [(1, True), (3, True), (4, False)])
def test_a_long_first_step_does_not_hide_a_slow_link(steps, is_slow):
    step_seconds = slow_link.estimate_step(60.0, steps)
    assert (slow_link.estimate_slow_exchange(2_500_000, 25_000_000, step_seconds) > 0) == is_slow


def test_a_rank_says_how_long_its_first_model_travels(monkeypatch):
    lines, told = [], threading.Event()
    monkeypatch.setattr(slow_link, "_NOTICE_S", 0)
    monkeypatch.setattr(slow_link.log, "warning", lambda text, *values: (lines.append(text % values), told.set()))
    with slow_link.giving_model(Mock(link_rate=12_500_000), 10**9):
        assert told.wait(60)
    assert "4000 MB at 100 Mbit/s take up to 11 min, and each later exchange at least 45.0 s" in lines[0]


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
    offer = FirstOffer(fragments)
    offer.begin([call], first_model.know_all(fragments.trained, True))
    weights += 1
    fragments.base += 10
    offer.collect()
    assert offer.is_open and not call.waits and weights.tolist() == [1, 2, 3, 4, 5, 6]
    call.has_ended = True
    offer.collect()
    assert not offer.is_open and weights.tolist() == [11, 12, 13, 14, 15, 16]


def test_an_elastic_rank_waits_for_a_first_model_that_it_lacks():
    fragments, call = Fragments({"weights": torch.ones(6)}, {}), Offer()
    offer = FirstOffer(fragments)
    offer.begin([call], first_model.know_all(fragments.trained, False))
    assert call.waits and not offer.is_open
