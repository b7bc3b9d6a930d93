"""The cycles of a fixed job are the same on all ranks, whenever their results arrive."""

import pytest

from nexus.torch.core.exchange import Situation, Wishes
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.fixed.notes import Kind, Note, Notes
from nexus.torch.fixed.pace import Pace
from nexus.torch.fixed.window import Timing


@pytest.mark.parametrize("timing, every", [(Timing(), 1), (Timing(9, is_eager=True), 10)])
def test_no_exchange_begins_while_another_rank_may_be_in_the_former_one(timing, every):
    pace = Pace(Wishes(), lambda: Situation(2, 1000), RELEASE_0_5)
    note = Note(Kind.TRAINING, batches=10, step_seconds=1, exchange_seconds=0.001, release=RELEASE_0_5, cores=8)
    pace.choose(Notes({0: note, 1: note}), (1, 0.9), timing)
    assert pace.every == every
