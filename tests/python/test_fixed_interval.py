"""The cycles of a fixed job are the same on all ranks, whenever their results arrive."""

import pytest

from nexus.torch.core.exchange import Measurements, Overrides
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.fixed.sync_header import RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.transfer import Timing


@pytest.mark.parametrize("timing, every", [(Timing(), 1), (Timing(9, is_eager=True), 10)])
def test_no_exchange_begins_while_another_rank_may_be_in_the_former_one(timing, every):
    pace = SyncInterval(Overrides(), lambda: Measurements(2, 1000))
    note = SyncHeader(
        RankStatus.TRAINING, batches=10, step_seconds=1, exchange_seconds=0.001, release=RELEASE_0_5, cores=8
    )
    pace.choose(SyncHeaders({0: note, 1: note}), (1, 0.9), timing)
    assert pace.every == every
