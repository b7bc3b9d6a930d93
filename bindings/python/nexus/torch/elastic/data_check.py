"""Checks that a rank can train an epoch together with the writer of its record."""

from __future__ import annotations

from nexus.torch.core.data import GIVE_ALL_DATA_ADVICE, DifferenceKind
from nexus.torch.core.rank import log
from nexus.torch.elastic.batches import UNKNOWN_ORDER, LeasedBatches, StreamBatches
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.member import GroupMember
from nexus.torch.elastic.units import Batching

#: A rank warns of a different order or length of an epoch only in so many first epochs.
_WARNING_EPOCHS = 2
#: The trainings of two ranks may differ in their length by this share, besides the rounding of their steps.
_LENGTH_TOLERANCE = 0.02

_CUT_ADVICE = (
    "Batch sizes may differ only if the DataLoader has a batch_size and a dataset with an index. With a batch sampler "
    "or a stream, give all ranks the same batches"
)
_RELEASE_ADVICE = (
    "Release 0.5.0 or an earlier one has begun this epoch, so it needs the same batch size on all ranks. For "
    "different sizes, train into the next epoch first"
)


def are_equally_long(epochs: float, steps: int, other_epochs: float, other_steps: int) -> bool:
    """Returns whether two trainers plan the same samples. Their epochs have so many steps. 0 epochs: not known."""
    longer = max(epochs, other_epochs)
    rounding = (longer + 1) * (1 / steps + 1 / other_steps)
    return not (epochs and other_epochs) or abs(epochs - other_epochs) <= rounding + _LENGTH_TOLERANCE * longer


class DataCheck:
    """Compares the data of this rank with an epoch record. What would spoil the training fails on all ranks.

    Attributes:
        step_ratio: The steps of this rank for each step of the record's writer.
    """

    def __init__(self, member: GroupMember, batches: LeasedBatches | StreamBatches, record: EpochRecord):
        self._member = member
        self._fail = member.learner.participant.fail_all_ranks
        self._batches = batches
        self._record = record
        self._own = batches.batching
        self._can_cut = self._own.can_cut(record.batching)
        self._written = record.batching or Batching()
        self._has_other_step = self._can_cut and self._own.step != self._written.step
        self.step_ratio = len(batches) / record.fingerprint[0] if self._has_other_step else 1

    def _warn(self, text: str) -> None:
        if self._record.number < _WARNING_EPOCHS or self._member.is_catching_up:
            log.warning("%s", text)

    def compare_data(self) -> None:
        """Fails if this rank has other samples than the record describes, or has them in another order."""
        record = self._record
        fingerprint = [len(self._batches), *record.fingerprint[1:]] if self._can_cut else record.fingerprint
        if difference := self._batches.compare(record.data_checksum, fingerprint):
            text = difference.explain(f"rank {self._member.rank}", "the ranks before it")
            if difference.kind is DifferenceKind.OTHER:
                text += f". With gang.elastic any rank must be able to train any batch: {GIVE_ALL_DATA_ADVICE}"
                if fingerprint[:1] != [len(self._batches)]:
                    text += f". {_CUT_ADVICE if record.batching else _RELEASE_ADVICE}"
            self._fail(text)
        if self._can_cut:
            self._compare_batches()

    def _compare_batches(self) -> None:
        own, written = self._own, self._written
        if self._batches.has_order_by_batch and (self._has_other_step or own.step != written.unit):
            self._refuse_order()
        if abs(own.samples - written.samples) >= own.step + max(written.step, written.unit):
            self._warn(
                f"an epoch has {own.samples} samples on rank {self._member.rank}, and {written.samples} on the ranks "
                "before it. A limit counts the batches of one rank: give it as a share, or divide it by the batch size"
            )

    def _refuse_order(self) -> None:
        other_step = self._written.step if self._has_other_step else self._written.unit
        self._fail(
            f"rank {self._member.rank} has steps of {self._own.step} samples, and the ranks before it of {other_step}. "
            "But the order of its sampler may depend on that size, so an epoch would miss samples: use a sampler that "
            "does not know the batch size, or give all ranks steps of equal size"
        )

    def compare_plans(self, proposed: EpochRecord) -> None:
        """Compares the order and the length of the training with those in this rank's own record of the epoch."""
        record, rank = self._record, self._member.rank
        if record.order_checksum not in (UNKNOWN_ORDER, proposed.order_checksum):
            if self._has_other_step:
                self._refuse_order()
            source = "sampler" if isinstance(self._batches, LeasedBatches) else "stream"
            text = (
                f"the {source} gives rank {rank} another order than other ranks, so an epoch would repeat some samples "
                "and miss others: sort lists of files, and give your own generators a seed"
            )
            if record.number == 0:
                self._fail(text)
            elif record.number < _WARNING_EPOCHS:  # The data is the same, but a late rank has shuffled it less often.
                log.warning("%s", text)
        if self.step_ratio == 1 or self._member.is_of_former_job(record):
            return
        assert proposed.batching
        epochs, other_epochs = proposed.batching.epochs, self._written.epochs
        if not are_equally_long(epochs, len(self._batches), other_epochs, record.fingerprint[0]):
            self._fail(
                f"the trainer of rank {rank} would end after {epochs:.3g} epochs, and that of another rank after "
                f"{other_epochs:.3g}. max_steps counts steps of the rank's own size, which is {self._own.step} samples "
                f"here and {self._written.step} there: set it to the samples of the training divided by that size"
            )
