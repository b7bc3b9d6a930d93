"""Gives a rank of a synchronous training its part of the data."""

from __future__ import annotations

from typing import Any

import torch
from torch.utils.data import DataLoader

from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.data import DividedData, Share, Stream, resize_data
from nexus.torch.core.rank import may_have_trained_before
from nexus.torch.core.state import SynchronousSnapshot
from nexus.torch.ddp.frozen import OmittedParameters


class RankData:
    """The script's loader and its division. The ranks agree on a division, but a saved one takes precedence."""

    def __init__(self, group: Group, loader: DataLoader[Any]):
        self._group = group
        self.loader = loader
        self.divided = DividedData(group, start.propose_order_seed())
        self._compared_stream: Stream | None = None
        self.batches_per_epoch: int | None = None

    def agree(self, omitted: OmittedParameters) -> bool:
        """Agrees with all ranks on the seed of the order, on the division, and then on the omitted parameters.

        Returns whether rank 0 was restarted before. Then all ranks were restarted, or no rank has trained.
        """
        group = self._group
        proposal = torch.tensor([self.divided.seed, may_have_trained_before(group)], device="cpu")
        seed, is_restarted = group.broadcast(proposal, name="start").tolist()
        self.divided = DividedData(group, seed)
        self._compared_stream = self.divided.deal(self.loader)
        if self._compared_stream:
            self._compared_stream.decide_dealing()
        else:
            division = self.divided.agree(self.loader)
            if division.fingerprints and group.world_size > 1:
                omitted.agree(group)
        return bool(is_restarted)

    def adopt(self, saved: SynchronousSnapshot) -> None:
        """Takes the division of a snapshot, unless it does not fit a new number of ranks."""
        has_division = saved.agreed or saved.deals is not None
        is_resized = saved.schedule and saved.schedule.width != self._group.world_size
        if not is_resized or resize_data(saved):
            self.divided = DividedData(self._group, saved.seed, saved if has_division else None)

    def divide(self) -> tuple[Share | None, Stream | None]:
        """Lets the loader give only this rank's batches."""
        stream = None if self.divided.deals_stream is None else self.divided.deal(self.loader)
        if self._compared_stream and self._compared_stream.is_dealt and not self.divided.deals_stream:
            # The checkpoint is of a training that does not deal out the batches of its stream.
            self._compared_stream.stop_dealing()
        share = None if stream else self.divided.divide(self.loader, has_processes=False)
        self.divided.watch_stream(stream)
        self.batches_per_epoch = len(share) if share else None
        return share, stream
