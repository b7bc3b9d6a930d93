"""How a rank that starts finds the point from which it continues the training.

The rank reads the last sync headers, and takes the first way that is open:

1. Its journal reaches the cycle of the headers, or the cycle before. The rank replays the journal.
2. It reports that it is lost. If another rank has its state, the lost rank sits out a cycle, and gets that state.
3. All ranks are lost. Each rank offers the newest state that it has on disk or in the checkpoint. The newest offer
   gives the aggregators a new *generation* of fragments, so nothing that they may still have is mixed with it. Ranks
   with that state replay it, and the other ranks are lost again. If no rank offers a state, the training begins: this
   is also the first start.
4. The training is over, and the other ranks may have left. The rank takes the final state from the checkpoint. Rank 0
   has written that checkpoint before it reported that it had finished, and no rank leaves earlier.

Each decision depends only on the last headers. So a rank that fails in the middle reads them again, and continues.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import NamedTuple

import torch

from nexus.errors import Corrupt, NotFound
from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.exchange import Fragment, first_model
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.rank import Refusal, log, patience_s
from nexus.torch.core.state import GroupCheckpoint, loading
from nexus.torch.fixed import checkpoints, handover
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.journal import CycleResult, Journal, Mark, ReplayRange
from nexus.torch.fixed.sync_header import HeaderTable, RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.transfer import Timing, Transfer

_RESTORES_MAX = 3
#: If an uplink needs longer for a rank's share of the first model, the ranks train while that model travels.
_SLOW_SHARE_S = 1.0


class StartingPoint(NamedTuple):
    """The point from which a rank continues the training.

    Attributes:
        replay_range: The cycles that the rank replays from its journal, or None if the training begins.
        headers: The last sync headers of the group.
    """

    replay_range: ReplayRange | None
    headers: SyncHeaders


class Joining:
    """The protocol with which a new or restarted rank gets the base and a state to continue from."""

    def __init__(
        self,
        group: Group,
        header_table: HeaderTable,
        base: BaseParameters,
        journal: Journal,
        checkpoint: GroupCheckpoint,
        find_codec: Callable[[SyncHeaders], str],
        tensors: ModelTensors,
    ):
        self._group = group
        self._rank = group.rank
        self._header_table = header_table
        self._base = base
        self._journal = journal
        self._checkpoint = checkpoint
        self._find_codec = find_codec
        self._tensors = tensors
        self._replay_range = journal.find_replay_range()
        # The base has the group's current parameters, from the aggregators.
        self._has_base = False
        self._restore_count = 0
        # The outer momentum of the checkpoint that this rank offers.
        self._momentum: torch.Tensor | None = None

    def find_starting_point(self, compare_models: Callable[[], None]) -> StartingPoint:
        """Takes the first way that is open. ``compare_models`` is called only if the training begins."""
        if finished := self._load_finished_training():
            return finished
        try:
            headers = self._header_table.read()
        except NotFound:  # The aggregators have lost the table, and rank 0, which creates it, has succeeded.
            return self._adopt_final_checkpoint(SyncHeaders({}))
        was_cut_off = False
        if headers.is_cycle:
            self._has_base = self._base.read(headers)
            if self._has_base and self._can_replay_journal(headers):
                return StartingPoint(self._replay_range, headers)
            if headers.is_end:
                return self._adopt_final_checkpoint(headers)
            lacks_fragments = len(self._base.merged) < len(self._base.nonempty_fragments)
            was_cut_off = self._rank not in headers.training or lacks_fragments
            if self._has_base:
                self._sit_out_cycle(headers, self._base.merged)
        while True:
            if headers.with_status(RankStatus.OFFER) and self._restore_from_offers(headers, compare_models):
                return StartingPoint(self._replay_range, headers)
            all_are_lost = bool(headers.lost) and not headers.is_cycle
            own_header = self._make_offer(headers) if all_are_lost else self._make_lost_header()
            headers = self._header_table.all_gather(own_header)
            # The header of an earlier attempt may have counted in place of this one.
            was_cut_off |= self._rank in headers.training
            others_have_left = len(headers.ranks) < self._group.world_size and not headers.is_cycle
            if headers.is_end or others_have_left:
                return self._adopt_final_checkpoint(headers)
            if headers.is_cycle and self._receive_state(headers, was_cut_off):
                return StartingPoint(self._replay_range, headers)

    # ---- after the end -----------------------------------------------------------------------------------

    def _load_finished_training(self) -> StartingPoint | None:
        """Loads the final base if the journal reaches the end of the training. Such a rank needs no other rank."""
        final_headers = self._journal.read_mark("end").headers
        if (
            not self._replay_range
            or not final_headers
            or self._replay_range.last + 1 != final_headers.leader_header.cycle
        ):
            return None
        self._base.load(self._journal.read_result(self._replay_range.last))
        return StartingPoint(self._replay_range, final_headers)

    def _adopt_final_checkpoint(self, headers: SyncHeaders) -> StartingPoint:
        """Takes the state from the final checkpoint, because the training is over and no rank can hand over a state."""
        self._replay_range = checkpoints.adopt_final(
            self._checkpoint, self._journal, headers, self._rank, self._group.world_size
        )
        if finished := self._load_finished_training():
            return finished
        raise Refusal(
            f"rank {self._rank} was restarted after the end of the training, and has lost its state. The masters "
            "do not have the final model, and the log of rank 0 says why: use the outputs of the other ranks, or "
            "submit the job again"
        )

    # ---- replaying the journal ---------------------------------------------------------------------------

    def _can_replay_journal(self, headers: SyncHeaders) -> bool:
        """Returns whether the journal takes this rank to the group's last ``headers``, before the others time out."""
        replay_range = self._replay_range
        leader_header = headers.leader_header
        if not replay_range or self._journal.read_mark("generation").number != leader_header.generation:
            return False
        is_up_to_date = replay_range.last == leader_header.cycle
        can_repeat_last_cycle = replay_range.last + 1 == leader_header.cycle and self._rank not in headers.lost
        if not is_up_to_date and not can_repeat_last_cycle:
            return False
        if leader_header.level and not self._fits_base(self._journal.read_result(replay_range.last).base, headers):
            return False
        if replay_range.seconds > patience_s() and not headers.is_end:
            log.warning(
                "rank %d would need %d s to repeat the steps since its snapshot, and the others would not wait "
                "that long: it asks for the state of another rank. A higher NEXUS_TIMEOUT prevents that",
                self._rank,
                replay_range.seconds,
            )
            return False
        return True

    def _fits_base(self, last_result: torch.Tensor, headers: SyncHeaders) -> bool:
        """Returns whether the journal's last result fits the base, which unfrozen parameters may have joined since."""
        base = self._base.fragments.base
        if headers.leader_header.grows:
            # In the cycle in which they join, reading also creates lost fragments. So the size proves nothing.
            return torch.equal(last_result, base)
        return len(last_result) == len(base)

    # ---- lost among other ranks --------------------------------------------------------------------------

    def _make_lost_header(self) -> SyncHeader:
        return SyncHeader(RankStatus.LOST, has_state=bool(self._replay_range))

    def _sit_out_cycle(self, headers: SyncHeaders, merged: set[Fragment]) -> None:
        """Takes part in an exchange with weight 0, so that the other ranks need not wait for this rank's recovery."""
        if headers.training:
            transfer = Transfer(
                self._base,
                Timing(),
                self._find_codec,
                headers,
                check_headers=lambda _: None,
                merged=merged,
                is_lost=True,
            )
            transfer.advance(batches=0, wait=True, apply_results=False)
        self._base.version = headers.version_after
        if headers.leader == self._rank:
            # Lost ranks wait for the state of this rank's earlier attempt. They must ask again.
            handover.send(path=None, sender=self._rank, receivers=headers.lost, cycle=headers.leader_header.cycle)

    def _receive_state(self, headers: SyncHeaders, was_cut_off: bool) -> bool:
        """Sits out a cycle, and then receives the leader's state into the journal. Returns whether it has arrived.

        With ``was_cut_off``, an earlier attempt may have sent the sync header of a cycle, but not all fragments.
        """
        if not self._has_base or headers.leader_header.grows:
            self._has_base = self._base.read(headers)
            if not self._has_base:
                raise Corrupt(
                    f"rank {self._rank} cannot read the parameters with which rank {headers.leader} trains: "
                    "aggregators were lost while it started"
                )
            self._sit_out_cycle(headers, self._base.merged)
        else:
            self._sit_out_cycle(headers, merged=set())
        path = self._journal.folder.with_suffix(".received")
        cycle = headers.leader_header.cycle
        try:
            if self._rank not in headers.lost or not handover.receive(path, headers.leader, self._rank, cycle):
                return False
            result = self._base.as_result(headers, seconds=0.0)
            state = loading.read(path)
            skipped_if_counted, skipped_if_cut_off = state.pop(handover.SKIPPED, {}).get(self._rank, (0, 0))
            self._replay_range = checkpoints.adopt_state(
                self._journal, cycle, state, result, reseed_for_rank=self._rank
            )
        finally:
            path.unlink(missing_ok=True)
        self._journal.write_mark("generation", Mark(self._base.generation))
        log.info("rank %d has got the state of rank %d", self._rank, headers.leader)
        checkpoints.log_skipped_batches(self._rank, skipped_if_cut_off if was_cut_off else skipped_if_counted)
        return True

    # ---- all ranks are lost ------------------------------------------------------------------------------

    def _make_offer(self, lost_headers: SyncHeaders) -> SyncHeader:
        """Returns the sync header that describes this rank's newest saved state.

        Rank 0 also considers the job's checkpoint. The other ranks do so only if no rank has a saved state.
        """
        any_rank_has_state = any(header.has_state for header in lost_headers.ranks.values())
        if self._rank == 0 or not any_rank_has_state:
            self._replay_range, self._momentum = checkpoints.adopt_checkpoint_if_newer(
                self._checkpoint, self._journal, self._replay_range, self._group, self._tensors, self._base.fragments
            )
        is_first_start = not self._group.attempt and not self._restore_count
        layout = self._base.layout
        offer = SyncHeader(
            RankStatus.OFFER,
            generation=0 if is_first_start else int.from_bytes(os.urandom(4), "little"),
            seed=start.propose_order_seed(),
            checksum=layout.checksum,
        )
        if not self._replay_range:
            return self._add_first_model(offer) if is_first_start else offer
        checksum = self._load_last_result()
        has_momentum = self._find_momentum(self._journal.read_result(self._replay_range.last)) is not None
        return offer._replace(
            has_state=True,
            cycle=self._replay_range.last,
            checksum=checksum,
            is_lean=layout.is_lean,
            level=layout.level,
            has_momentum=has_momentum,
        )

    def _add_first_model(self, offer: SyncHeader) -> SyncHeader:
        """Adds what ``_may_defer_upload`` needs to an offer, if the model is large and the link's rate is known."""
        if not first_model.is_worth_comparing(self._base.nonempty_fragments):
            return offer
        model_bytes = self._base.size_bytes
        link_rate = self._group.measure_link(model_bytes)
        if not link_rate:
            return offer
        is_slow = link_rate * _SLOW_SHARE_S < model_bytes / self._group.world_size
        return offer._replace(first_model=first_model.checksum(self._base.nonempty_fragments), is_slow=is_slow)

    def _find_momentum(self, last_result: CycleResult | None) -> torch.Tensor | None:
        """Returns the saved outer momentum: that of the checkpoint, or that of the last result."""
        if last_result and self._momentum is None:
            momentum: torch.Tensor | None = last_result.momentum
            return momentum
        return self._momentum

    def _load_last_result(self) -> int:
        """Loads the journal's last result into the base, and returns its checksum."""
        assert self._replay_range
        self._base.load(self._journal.read_result(self._replay_range.last))
        self._has_base = False
        return self._base.checksum()

    def _restore_from_offers(self, offers: SyncHeaders, compare_models: Callable[[], None]) -> bool:
        """Gives the aggregators the base of the newest offer, or begins the training if no offer has a state.

        Returns whether this rank can continue. If not, it needs the state of another rank, or the ranks must try again.
        """
        self._restore_count += 1
        donor = offers.donor
        if donor is None:
            self._begin_training(offers, compare_models)
            return True
        best_offer = offers.ranks[donor]
        has_same_cycle = self._replay_range is not None and self._replay_range.last == best_offer.cycle
        has_same_state = has_same_cycle and self._load_last_result() == best_offer.checksum
        self._base.layout.set_lean(best_offer.is_lean)
        self._base.set_level(best_offer.level)
        result = self._journal.read_result(best_offer.cycle) if has_same_state and donor == self._rank else None
        generation = offers.ranks[0].generation
        known = first_model.mark_all_blocks(self._base.nonempty_fragments, has_same_state)
        versions = self._base.create(generation, known)
        self._base.version = 0
        if offers.has_momentum:
            self._upload_momentum(versions, donor, result)
        # The checksums differ if the donor has lost its files since its offer.
        self._has_base = self._base.checksum() == best_offer.checksum
        if not self._has_base:
            if self._restore_count >= _RESTORES_MAX:
                raise Corrupt(
                    f"the aggregators have not got the parameters of rank {donor} in {self._restore_count} attempts"
                )
            return False
        if self._rank == 0:
            log.info(
                "the ranks continue after exchange %d, with the parameters that rank %d has kept",
                best_offer.cycle,
                donor,
            )
        if has_same_state:
            self._journal.write_mark("generation", Mark(self._base.generation))
        return has_same_state

    def _begin_training(self, offers: SyncHeaders, compare_models: Callable[[], None]) -> None:
        """Compares the models, gives all ranks the weights of rank 0, and clears the journal."""
        compare_models()
        self._base.release()
        self._base.set_level(0)
        # If the scripts have made different buffer entries, the ranks need all entries of rank 0: no lean layout.
        layout_checksums = {offer.checksum for offer in offers.ranks.values()}
        self._base.layout.set_lean(len(layout_checksums) == 1)
        if self._group.attempt:
            # A restarted rank may have read other values into its base, so it copies its model again.
            for fragment in self._base.nonempty_fragments:
                self._base.fragments.read(fragment, fragment.base)
        generation = offers.ranks[0].generation
        if self._may_defer_upload(offers):
            self._base.defer_upload(generation)
        else:
            known = self._base.compare_with_rank_0(generation)
            self._base.create(generation, known)
        self._base.version = 0
        self._replay_range = None
        self._journal.clear()
        self._journal.write_mark("generation", Mark(self._base.generation))

    def _may_defer_upload(self, offers: SyncHeaders) -> bool:
        """Returns whether the ranks train while the first model travels: all have it, and a link is slow for it."""
        distinct_models = {(offer.first_model, offer.checksum) for offer in offers.ranks.values()}
        offered_checksum = offers.ranks[self._rank].first_model
        has_slow_link = any(offer.is_slow for offer in offers.ranks.values())
        if len(distinct_models) > 1 or not offered_checksum or not has_slow_link:
            return False
        if self._group.attempt and offered_checksum != first_model.checksum(self._base.nonempty_fragments):
            raise Refusal(
                f"rank {self._rank} was restarted before its first step, and its script has made another "
                "model: call torch.manual_seed with a constant before the model is made"
            )
        return True

    def _upload_momentum(self, versions: dict[Fragment, int], donor: int, result: CycleResult | None) -> None:
        """Gives the aggregators the outer momentum of the donor. Only that rank has a ``result``, and a weight.

        A fragment with a higher version has got its momentum in an earlier attempt.
        """
        weight = 1.0 if donor == self._rank else 0.0
        for fragment, version in versions.items():
            if version <= self._base.version:
                self._base.upload_momentum(fragment, self._find_momentum(result), weight)
        self._base.version += 1
