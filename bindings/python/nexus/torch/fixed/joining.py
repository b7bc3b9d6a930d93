"""How a rank that starts finds its place in the training.

It reads the last notes, and takes the first way that is open:

1. Its files reach the cycle of the notes, or the one before. It *follows*: it replays them.
2. It says that it is lost. If another rank has its state, the lost one sits out a cycle, and gets that state.
3. All ranks are lost. Each offers the newest state that it has on disk or in the checkpoint. The newest offer gives the
   aggregators a new *generation* of fragments, so nothing that they may still have is mixed with it. Ranks with that
   state follow, and the others are lost again. Without an offer the training begins: this is also the first start.
4. The training is over, and the others may have left. The rank takes the final state from the checkpoint. Rank 0 has
   written it before it said that it had finished, and no rank leaves earlier.

Each decision depends only on the last notes. So a rank that fails in the middle reads them again, and continues.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass

import torch

from nexus.errors import Corrupt
from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.exchange import Fragment, MergeRule, Push, first_model
from nexus.torch.core.model import Tensors
from nexus.torch.core.rank import Refusal, log, patience_s
from nexus.torch.core.rank.hello import Feature
from nexus.torch.core.state import GroupCheckpoint, loading
from nexus.torch.fixed import checkpoints, handover
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.journal import CycleResult, Journal, Mark, Trail
from nexus.torch.fixed.sync_header import HeaderTable, RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.transfer import Timing, Transfer

_RESTORES_MAX = 3
#: If an uplink needs longer for a rank's share of the first model, the ranks train while it travels.
_SLOW_SHARE_S = 1.0


@dataclass
class StartingPoint:
    """trail: from which the rank continues; None: the training begins. notes: the last ones of the group."""

    trail: Trail | None
    notes: SyncHeaders


class Joining:
    def __init__(
        self,
        group: Group,
        board: HeaderTable,
        base: BaseParameters,
        store: Journal,
        checkpoint: GroupCheckpoint,
        codec: Callable[[SyncHeaders], str],
        tensors: Tensors,
    ):
        self._group, self._rank, self._codec, self._tensors = group, group.rank, codec, tensors
        self._board, self._base, self._store, self._checkpoint = board, base, store, checkpoint
        self._offers_blocks = Feature.KNOWN_BLOCKS in board.common.features
        self._trail = store.find_trail()
        self._has_base = False
        self._restores = 0
        self._momentum: torch.Tensor | None = None  # of the checkpoint that this rank offers
        self._is_cut_off = False  # an earlier attempt may have sent the note of a cycle, but not all fragments

    def find_place(self, compare_models: Callable[[], None]) -> StartingPoint:
        if place := self._find_end():
            return place
        notes = self._board.read()
        if notes.is_cycle:
            self._has_base = self._base.read(notes)
            if self._has_base and self._can_follow(notes):
                return StartingPoint(self._trail, notes)
            if notes.is_end:
                return self._take_final(notes)
            self._is_cut_off = self._rank not in notes.training or len(self._base.merged) < len(self._base.travelling)
            if self._has_base:
                self._sit_out(notes, self._base.merged)
        while True:
            if notes.having(RankStatus.OFFER) and self._restore(notes, compare_models):
                return StartingPoint(self._trail, notes)
            notes = self._board.say(self._offer(notes) if notes.lost and not notes.is_cycle else self._lost())
            if notes.is_end or len(notes.ranks) < self._group.world_size and not notes.is_cycle:
                return self._take_final(notes)
            if notes.is_cycle and self._get_state(notes):
                return StartingPoint(self._trail, notes)

    # ---- after the end -----------------------------------------------------------------------------------

    def _find_end(self) -> StartingPoint | None:
        """Returns the place if the files of this rank reach the end. It then needs nobody else."""
        end = self._store.recall("end").notes
        if not self._trail or not end or self._trail.last + 1 != end.first.cycle:
            return None
        self._base.load(self._store.read_result(self._trail.last))
        return StartingPoint(self._trail, end)

    def _take_final(self, notes: SyncHeaders) -> StartingPoint:
        self._trail = checkpoints.take_final(self._checkpoint, self._store, notes, self._rank, self._group.world_size)
        if place := self._find_end():
            return place
        raise Refusal(
            f"rank {self._rank} was restarted after the end of the training, and has lost its state. The masters "
            "do not have the final model, and the log of rank 0 says why: use the outputs of the other ranks, or "
            "submit the job again"
        )

    # ---- following ---------------------------------------------------------------------------------------

    def _can_follow(self, notes: SyncHeaders) -> bool:
        trail = self._trail
        if not trail or self._store.recall("generation").number != notes.first.generation:
            return False
        if trail.last != notes.first.cycle and (trail.last + 1 != notes.first.cycle or self._rank in notes.lost):
            return False
        if notes.first.level and not self._fits(self._store.read_result(trail.last).base, notes):
            return False
        if trail.seconds > patience_s() and not notes.is_end:
            log.warning(
                "rank %d would need %d s to repeat the steps since its snapshot, and the others would not wait "
                "that long: it asks for the state of another rank. A higher NEXUS_TIMEOUT prevents that",
                self._rank,
                trail.seconds,
            )
            return False
        return True

    def _fits(self, last: torch.Tensor, notes: SyncHeaders) -> bool:
        """Frozen parameters may have joined since the last result. In that cycle, reading also creates lost fragments."""
        base = self._base.fragments.base
        return torch.equal(last, base) if notes.first.grows else len(last) == len(base)

    # ---- lost among others -------------------------------------------------------------------------------

    def _lost(self) -> SyncHeader:
        return SyncHeader(RankStatus.LOST, has_state=bool(self._trail))

    def _sit_out(self, notes: SyncHeaders, merged: set[Fragment]) -> None:
        if notes.training:
            window = Transfer(
                self._base, self._rank, Timing(), self._codec, notes, lambda _: None, merged, is_lost=True
            )
            window.advance(0, True, False)
        self._base.version = notes.first.version + bool(notes.training)
        if notes.leader == self._rank:  # lost ranks wait for the state of its earlier attempt
            handover.send(None, self._rank, notes.lost, notes.first.cycle)

    def _get_state(self, notes: SyncHeaders) -> bool:
        if not self._has_base or notes.first.grows:
            self._has_base = self._base.read(notes)
            if not self._has_base:
                raise Corrupt(
                    f"rank {self._rank} cannot read the parameters with which rank {notes.leader} trains: "
                    "aggregators were lost while it started"
                )
            self._sit_out(notes, self._base.merged)
        else:
            self._sit_out(notes, set())
        path, cycle = self._store.folder.with_suffix(".received"), notes.first.cycle
        try:
            if self._rank not in notes.lost or not handover.receive(path, notes.leader, self._rank, cycle):
                return False
            result = self._base.as_result(notes, 0.0)
            state = loading.read(path)
            skipped = state.pop(handover.SKIPPED, {}).get(self._rank, (0, 0))[self._is_cut_off]
            self._trail = checkpoints.adopt(self._store, cycle, state, result, self._rank)
        finally:
            path.unlink(missing_ok=True)
        self._store.remember("generation", Mark(self._base.generation))
        log.info("rank %d has got the state of rank %d", self._rank, notes.leader)
        checkpoints.tell_skipped(self._rank, skipped)
        return True

    # ---- all are lost ------------------------------------------------------------------------------------

    def _offer(self, lost: SyncHeaders) -> SyncHeader:
        if not self._rank or not any(note.has_state for note in lost.ranks.values()):
            self._trail, self._momentum = checkpoints.prefer_newer(
                self._checkpoint, self._store, self._trail, self._group, self._tensors, self._base.fragments
            )
        is_first, layout = not self._group.attempt and not self._restores, self._base.layout
        note = SyncHeader(
            RankStatus.OFFER,
            generation=0 if is_first else int.from_bytes(os.urandom(4), "little"),
            seed=start.draw_order_seed(),
            checksum=layout.checksum,
        )
        if not self._trail:
            return self._describe_first_model(note) if is_first else note
        checksum = self._load_own()
        has_momentum = self._find_momentum(self._store.read_result(self._trail.last)) is not None
        return note._replace(
            has_state=True,
            cycle=self._trail.last,
            checksum=checksum,
            is_lean=layout.is_lean,
            level=layout.level,
            has_momentum=has_momentum,
        )

    def _describe_first_model(self, offer: SyncHeader) -> SyncHeader:
        if not self._offers_blocks or not first_model.is_worth_comparing(self._base.travelling):
            return offer
        size = 4 * len(self._base.fragments.base)
        if not (rate := self._group.measure_link(size)):
            return offer
        is_slow = rate * _SLOW_SHARE_S < size / self._group.world_size
        return offer._replace(first_model=first_model.checksum(self._base.travelling), is_slow=is_slow)

    def _find_momentum(self, result: CycleResult | None) -> torch.Tensor | None:
        """Returns the outer momentum that belongs to the last result of this rank."""
        return result.momentum if result and self._momentum is None else self._momentum

    def _load_own(self) -> int:
        """Gives the base the last result in the files of this rank. Returns its checksum."""
        assert self._trail
        self._base.load(self._store.read_result(self._trail.last))
        self._has_base = False
        return self._base.checksum()

    def _restore(self, notes: SyncHeaders, compare_models: Callable[[], None]) -> bool:
        """Gives the aggregators the newest offer. Returns whether this rank has that state."""
        self._restores += 1
        if (donor := notes.donor) is None:
            self._begin(notes, compare_models)
            return True
        best, trail = notes.ranks[donor], self._trail
        follows = bool(trail and trail.last == best.cycle and self._load_own() == best.checksum)
        self._base.layout.choose(best.is_lean)
        self._base.set_level(best.level)
        result = self._store.read_result(best.cycle) if follows and donor == self._rank else None
        if self._offers_blocks:
            versions = self._base.create(
                notes.ranks[0].generation, first_model.know_all(self._base.travelling, follows)
            )
            self._base.version = 0
        else:
            versions = self._add_to_zeros(notes.ranks[0].generation, donor, result)
        if notes.has_momentum:
            self._give_momentum(versions, donor, result)
        self._has_base = self._base.checksum() == best.checksum  # not if the donor has lost its files since its offer
        if not self._has_base and self._restores >= _RESTORES_MAX:
            raise Corrupt(f"the aggregators have not got the parameters of rank {donor} in {self._restores} attempts")
        if self._has_base and not self._rank:
            log.info(
                "the ranks continue after exchange %d, with the parameters that rank %d has kept", best.cycle, donor
            )
        if self._has_base and follows:
            self._store.remember("generation", Mark(self._base.generation))
        return self._has_base and follows

    def _begin(self, notes: SyncHeaders, compare_models: Callable[[], None]) -> None:
        compare_models()
        self._base.release()
        self._base.set_level(0)
        # Ranks whose scripts have made different entries need those of rank 0.
        checksums = {note.checksum for note in notes.ranks.values()}
        self._base.layout.choose(len(checksums) == 1)
        for fragment in self._base.travelling if self._group.attempt else ():
            self._base.fragments.read(fragment, fragment.base)
        generation = notes.ranks[0].generation
        if self._may_defer(notes):
            self._base.defer(generation)
        else:
            self._base.create(generation, self._base.compare(generation) if self._offers_blocks else None)
        self._base.version = 0
        self._trail = None
        self._store.clear()
        self._store.remember("generation", Mark(self._base.generation))

    def _may_defer(self, offers: SyncHeaders) -> bool:
        """Returns whether all ranks have the same first model, and a link would need long for it."""
        models = {(note.first_model, note.checksum) for note in offers.ranks.values()}
        said = offers.ranks[self._rank].first_model
        if len(models) > 1 or not said or not any(note.is_slow for note in offers.ranks.values()):
            return False
        if self._group.attempt and said != first_model.checksum(self._base.travelling):
            raise Refusal(
                f"rank {self._rank} was restarted before its first step, and its script has made another "
                "model: call torch.manual_seed with a constant before the model is made"
            )
        return True

    def _add_to_zeros(self, generation: int, donor: int, result: CycleResult | None) -> dict[Fragment, int]:
        """Beside ranks of 0.4.0, new parameters are those of rank 0. So another donor adds its result to zeros, which
        changes no bit. Returns the versions that the fragments had."""
        base, fragments = self._base, self._base.fragments
        base.release()
        for fragment in base.travelling if donor else ():
            fragment.base.zero_()
        versions = base.create(generation, None)
        for fragment in [one for one, version in versions.items() if version == 0] if donor else ():
            sent = fragments.lend(fragment).copy_(base.select(result, fragment) if result else fragment.base)
            base.send(push := Push(fragments, fragment, lambda _: None, sent), MergeRule(), float(donor == self._rank))
            push.wait()
            fragments.release(fragment, sent)
        base.version = 1 if donor else 0
        return versions

    def _give_momentum(self, versions: dict[Fragment, int], donor: int, result: CycleResult | None) -> None:
        for fragment in [one for one, version in versions.items() if version <= self._base.version]:
            self._base.give_momentum(fragment, self._find_momentum(result), float(donor == self._rank))
        self._base.version += 1
