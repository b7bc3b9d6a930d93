"""The cycles of a fixed job are the same on all ranks, whenever their results arrive."""

import pytest

from nexus.torch.core.exchange import Measurements, Overrides
from nexus.torch.fixed.sync_header import RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.transfer import Timing
from nexus.torch.legacy import RELEASE_0_5


@pytest.mark.parametrize("timing, every", [(Timing(), 1), (Timing(9, is_eager=True), 10)])
def test_no_exchange_begins_while_another_rank_may_be_in_the_former_one(timing, every):
    pace = SyncInterval(Overrides(), lambda: Measurements(2, 1000))
    note = SyncHeader(
        RankStatus.TRAINING, batches=10, step_seconds=1, exchange_seconds=0.001, release=RELEASE_0_5, cores=8
    )
    pace.choose(SyncHeaders({0: note, 1: note}), (1, 0.9), timing)
    assert pace.every == every


@pytest.mark.parametrize(
    ("elements", "affordable", "codec"),
    [(10**6, (0, 2), "int2"), (10**6, (2, 1), "int4"), (10**6, (2, 2), "int8"), (1000, (2, 2), "none")],
)
def test_a_closing_exchange_has_the_finest_codec_that_all_links_carry(elements, affordable, codec):
    pace = SyncInterval(Overrides(), lambda: Measurements(2, elements))
    note = SyncHeader(RankStatus.TRAINING, batches=10, step_seconds=0.1, link_rate=1e6, release=RELEASE_0_5)
    headers = SyncHeaders({rank: note._replace(fine_codec=count) for rank, count in enumerate(affordable)})
    assert pace.find_codec(headers) == codec


@pytest.mark.parametrize("periods, is_limited", [((16, 16), False), ((16, 0), True)])
def test_the_longest_cycle_counts_steps_of_the_optimizer(periods, is_limited):
    """An exchange costs 1,120 batches. A rank of release 0.5.0 tells no period, and limits the batches."""
    pace = SyncInterval(Overrides(), lambda: Measurements(2, 1_500_000_000, 8))
    note = SyncHeader(RankStatus.TRAINING, batches=16, step_seconds=0.3, link_rate=2.5e6, release=RELEASE_0_5, cores=16)
    headers = SyncHeaders({rank: note._replace(period=period) for rank, period in enumerate(periods)})
    timing = pace.find_timing(headers)
    pace.choose(headers, (16, 0.9), timing)
    assert (pace.every, timing.overlap) == (500, 499) if is_limited else pace.every > timing.overlap > 1120
