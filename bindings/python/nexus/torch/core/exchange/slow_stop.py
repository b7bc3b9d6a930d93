"""Makes the last checkpoint of a job smaller if a slow uplink must carry it. The job that resumes has other bits."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange import momentum
from nexus.torch.core.exchange.fragments import Fragments
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state.moments import round_moments

#: Bytes a second. On a faster link, a stop is worth its time.
_SLOW_RATE = 12.5e6


def is_needed(group: Group, fragments: Fragments) -> bool:
    """Returns whether the link is slow, and needs longer for the model than a stop waits for the outer momentum."""
    link_rate = group.measure_link(0)
    return 0 < link_rate < _SLOW_RATE and FLOAT32_BYTES * len(fragments.base) > link_rate * momentum.patience_s()


def warn_of_momentum() -> None:
    log.warning(
        "a job that resumes this one begins with an outer momentum of zero: "
        "the link needs more than a quarter of stop.grace for it"
    )


def shrink_optimizer(state_dict: Any) -> Any:
    """Returns the state of an optimizer with its moments in 16 bits, if the disk has room for them."""
    with suppress(OSError):
        if replica.size == 1:  # several processes write equal tensors once, and each its own shards
            return round_moments(state_dict, momentum.allocate_in_file)
    return state_dict
