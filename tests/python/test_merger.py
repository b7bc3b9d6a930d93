"""The merger of an elastic job keeps its codec while the rounds pause."""

from unittest.mock import Mock

import torch

from nexus.torch.core.exchange import Fragments, Measurements, Overrides
from nexus.torch.elastic.merger import Merger


def test_an_idle_link_stays_slow_also_after_a_merge_that_has_not_filled_it():
    group, coordinator = Mock(rank=0), Mock()
    coordinator.send.return_value = 1
    fragments = Fragments({"weights": torch.ones(40_000)}, {})
    merger = Merger(group, coordinator, fragments, Mock(unfrozen_lots=[]), Overrides(), Mock(), Mock(is_open=False))
    for rate in (10_000, 0):
        coordinator.next_round.side_effect = [Mock(fragment=0, learning_rate=1.0, momentum=0.0, grace=0.0), None]
        group.link_rate = rate
        merger.start()
        while not merger.is_idle:
            merger.collect()
        group.link_rate = 0
        assert merger.choose(merger.add_costs(Measurements(2, 0, step_seconds=1.0))).codec == "int2"
