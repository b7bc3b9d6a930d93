"""The exchange of one step: what the ranks send in which order, with data or without, and what they check."""

from __future__ import annotations

import warnings
import zlib
from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

import torch

from nexus.errors import Invalid
from nexus.torch.core.rank import activity, record_disagreement
from nexus.torch.core.state import REMEDY
from nexus.torch.ddp.channel import Channel, zeros
from nexus.torch.ddp.header import Header
from nexus.torch.ddp.metadata import Metadata
from nexus.torch.ddp.parts import GradientParts
from nexus.torch.ddp.zero_copy import ZeroCopyResults

#: After so many equal checksums of gradients in a row, the ranks train on the same data.
EQUAL_MAX = 5
#: The checksum in a header is between 1 and this number. It is small, so that its sums are exact in float32.
_CHECKSUM_MAX = 64


class JoinOptions(NamedTuple):
    """What the script's ``with model.join()`` asks for if some ranks have no more data."""

    divides_by_active: bool = False
    needs_all_ranks: bool = False


class Receipt(Enum):
    """How a rank learns that all ranks have the means. Without a copy in libnexus, they must not change before."""

    VOTE = auto()  # Ranks that can restart vote after each exchange anyway.
    OFFERED = auto()  # In the first exchange: it becomes CONFIRMED if all ranks offer that, and otherwise NOT_NEEDED.
    CONFIRMED = auto()  # By one more all-reduce.
    NOT_NEEDED = auto()  # libnexus keeps a copy.


class GradientAverager:
    """Averages the gradients and the buffers of one model across the ranks."""

    def __init__(self, channel: Channel, parts: GradientParts, metadata: Metadata, zero_copy: ZeroCopyResults):
        self._channel = channel
        self._group = channel.group
        self._rounds = channel.rounds
        self.parts = parts
        self.metadata = metadata
        self._zero_copy = zero_copy
        if self._rounds:
            self._receipt = Receipt.VOTE
        else:
            self._receipt = Receipt.OFFERED if zero_copy.enabled else Receipt.NOT_NEEDED
        self.join_options = JoinOptions()
        self.steps = 0  # The exchanges in which this rank has had data.
        self._steps_with_equal_gradients = 0

    def enter_step(self) -> bool:
        """Returns whether this rank averages the gradients of the current step with the other ranks.

        A rank that catches up does not, because these steps will be undone. A rank that has loaded the final
        checkpoint and trains on first checks that the other ranks do so too.
        """
        if not self._rounds:
            return True
        if self._rounds.progress.is_catching_up:
            return False
        if self._rounds.started_after_end:
            self._rounds.reopen()
        return True

    @activity.exchanging
    def exchange(self, buckets: Sequence[torch.Tensor], used: torch.Tensor | None) -> None:
        """Waits for the means, and writes them into torch's buckets, its map of used parameters, and the buffers."""
        assert self.parts.are_sent
        if self._rounds:
            self._rounds.begin_round()
        while (total := self._try_exchange()) is None:
            self.parts.resend()
        self._check_active_ranks(total)
        self._compare_checksums(total)
        self.parts.unstage()
        self.parts.clear()
        # The aggregators divide by all ranks, also by those without data.
        scale = self._group.world_size / total.active
        if self.join_options.divides_by_active and scale != 1:
            for bucket in buckets:
                bucket.mul_(scale)
        self.metadata.apply(scale, used)
        if self._rounds:
            self._rounds.progress.count_exchange()

    def abandon_step(self) -> None:
        """Gives up the arrays of an exchange that has failed."""
        self._zero_copy.release_all()
        self.parts.clear()

    def _try_exchange(self) -> Header | None:
        """Returns the sum of the headers, or None if the exchange must be repeated with a restarted rank."""
        checksum = 1 + self._compute_checksum() % _CHECKSUM_MAX
        writes_checkpoint = bool(self._rounds and self._rounds.wants_checkpoint())
        header = Header(
            active=1,
            writing=int(writes_checkpoint),
            confirming=int(self._receipt is Receipt.OFFERED),
            checksum=checksum,
            square=checksum**2,
        )
        total = self.metadata.average(header)
        self.parts.wait()
        others_have_gradients = total.checksum > checksum
        if others_have_gradients:
            self.parts.check_spikes()
            self.metadata.check_spikes()
        if not self._rounds:
            self._confirm_receipt(total)
            return total
        round_counts = self._rounds.end_round(any_rank_writes=total.writing > 0, this_rank_writes=writes_checkpoint)
        return total if round_counts else None

    def _confirm_receipt(self, total: Header) -> None:
        """Waits, if necessary, until all ranks have the means."""
        assert self._receipt is not Receipt.VOTE
        if self._receipt is Receipt.OFFERED:
            # All ranks have the same sum of headers, so they decide alike.
            self._zero_copy.enabled = total.confirming == self._group.world_size
            self._receipt = Receipt.CONFIRMED if self._zero_copy.enabled else Receipt.NOT_NEEDED
        assert self._zero_copy.enabled == (self._receipt is Receipt.CONFIRMED), "a mean has a copy or a receipt"
        if self._receipt is Receipt.CONFIRMED:
            self._channel.start_average("received", zeros(1)).wait()
        self._zero_copy.release_all()

    def _compute_checksum(self) -> int:
        """Returns the number that the ranks compare in this step.

        At first it covers some gradients, which should differ between the ranks. If ranks can restart, it later covers
        the learning rates, which must be equal.
        """
        if self._rounds and self._rounds.progress.steps >= EQUAL_MAX:
            return self._rounds.progress.train_state.checksum_of_rates
        return zlib.crc32(self.parts.sample.cpu().numpy().tobytes())

    def _compare_checksums(self, total: Header) -> None:
        """Counts the step. Raises an error if the learning rates differ, and warns if the first gradients are equal."""
        world_size = self._group.world_size
        # The square of a sum of n numbers is n times the sum of their squares only if all numbers are equal.
        checksums_are_equal = total.checksum**2 == total.square * total.active
        compares_rates = self._rounds and self._rounds.progress.steps >= EQUAL_MAX
        if compares_rates:
            if not checksums_are_equal:
                raise record_disagreement(
                    self._group,
                    "the ranks have different learning rates, so their models drift apart. "
                    "The rate must depend neither on a rank's own loss nor on an object that a restarted "
                    f"rank loses: use a scheduler, or {REMEDY}",
                )
        elif checksums_are_equal and total.active == world_size:
            self._steps_with_equal_gradients += 1
        self.steps += 1
        if self.steps == EQUAL_MAX and self._steps_with_equal_gradients == EQUAL_MAX and world_size > 1:
            warnings.warn(
                "all ranks train on the same data: give the loader to "
                "nexus.torch.DistributedDataParallel, or use a DistributedSampler",
                stacklevel=1,
            )

    def _check_active_ranks(self, total: Header) -> None:
        world_size = self._group.world_size
        if self.join_options.needs_all_ranks and 0 < total.active < world_size:
            raise RuntimeError(f"{world_size - total.active} of {world_size} ranks have no more data")

    # ---- ranks without gradients ----

    def send_zeros(self) -> bool:
        """Takes part in a step as a restarted rank, which has no gradients yet. Returns whether training goes on."""
        return self._average_zeros(Header(active=1), script_has_ended=False) is not None

    def _average_zeros(self, header: Header, script_has_ended: bool) -> Header | None:
        """Returns the sum of the headers, or None if the training is over: no rank has data or writes a checkpoint."""
        total = self.metadata.average_zeros(header)
        if not total.active and not total.writing:
            return None
        if script_has_ended and total.checksum:
            raise Invalid(
                f"the script of rank {self._group.rank} has ended, but other ranks train on. All ranks must "
                'train on the same number of batches, or their loop must be in "with model.join():"'
            )
        self.parts.average_zeros()
        return total

    def exchange_without_data(self, script_has_ended: bool = False) -> bool:
        """Takes part in a step after this rank has run out of data. Call it again until it returns False.

        If its script has ended, rank 0 writes the final checkpoint in such an exchange.
        """
        rounds = self._rounds
        writes_final = bool(script_has_ended and rounds and rounds.wants_checkpoint(script_has_ended))
        total = self._average_zeros(Header(writing=int(writes_final)), script_has_ended)
        if total is None:
            return False
        if not rounds:
            self._confirm_receipt(total)
        self._check_active_ranks(total)
        if rounds:
            if writes_final:
                rounds.write_final_checkpoint()
            round_counts = rounds.vote(waits_for_checkpoint=total.writing > 0)
            # Only ranks with gradients send a checksum, so other ranks have made a step.
            if round_counts and total.checksum:
                rounds.progress.steps += 1
        return True
