"""What a rank makes of the rate of its link. The group is a mock, because a test cannot choose what a worker measures."""

import threading
from unittest.mock import Mock

import pytest
import torch

from nexus.torch.core.exchange import Fragments, Wishes, slow_link
from nexus.torch.elastic.merger import Merger


@pytest.mark.parametrize(("every", "expected"), [(None, [0, 2.25, 2.25, 0]), (20, [0] * 4)])
def test_an_elastic_job_keeps_its_cycles_while_the_rate_dips(every, expected):
    group, found = Mock(), []
    merger = Merger(group, Mock(), Fragments({"weights": torch.ones(40_000)}, {}), Mock(thawed=[]), Wishes(every), "auto", Mock())
    for rate in (0, 10_000, 1000, 100_000):
        group.link_rate = rate
        found.append(merger.judge_link(1.0))
    assert found == pytest.approx(expected)


@pytest.mark.parametrize(("steps", "is_slow"), [(1, True), (3, True), (4, False)])
def test_a_long_first_step_does_not_hide_a_slow_link(steps, is_slow):
    assert (slow_link.estimate_slow_exchange(2_500_000, 25_000_000, 60.0, steps) > 0) == is_slow


def test_a_rank_says_how_long_its_first_model_travels(monkeypatch):
    lines, told = [], threading.Event()
    monkeypatch.setattr(slow_link, "_NOTICE_S", 0)
    monkeypatch.setattr(slow_link.log, "warning", lambda text, *values: (lines.append(text % values), told.set()))
    with slow_link.giving_model(Mock(link_rate=12_500_000), 10**9):
        assert told.wait(60)
    assert "4000 MB at 100 Mbit/s take up to 11 min, and each later exchange at least 45.0 s" in lines[0]
