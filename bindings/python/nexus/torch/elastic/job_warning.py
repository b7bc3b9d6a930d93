"""Logs a warning about the whole job once, although the ranks take turns as its leader."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import torch

from nexus._call import Call
from nexus.errors import Error
from nexus.group import Group
from nexus.torch.core.rank import log


class JobWarning:
    """A warning that only the first leader logs. The aggregators keep its rank under ``name``."""

    def __init__(self, group: Group, name: str, is_leader: Callable[[], bool]):
        self._group = group
        self._name = name
        self._is_leader = is_leader
        self._has_offered = False

    def log(self, text: str) -> None:
        """Offers this rank if it leads, and logs the text if the aggregators take it. It does not wait for them."""
        if self._has_offered or not self._is_leader():
            return
        self._has_offered = True
        first_rank = torch.tensor([self._group.rank], dtype=torch.float32, device="cpu")

        def log_if_first(call: Call[int]) -> None:
            with suppress(Error):  # Without an answer, each leader warns.
                call.wait()
            if int(first_rank) == self._group.rank:
                log.warning("%s", text)

        self._group.base(first_rank, name=self._name, timeline=1, async_op=True).add_done_callback(log_if_first)
