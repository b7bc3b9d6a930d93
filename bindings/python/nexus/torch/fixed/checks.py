"""What the ranks of a fixed job compare: their models at the start and the end, and their digests in each exchange."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core.model import same_model, sketches_are_close
from nexus.torch.core.model.frozen import FrozenChanges
from nexus.torch.core.rank import ending, gather_durable, log, task_path
from nexus.torch.core.state import REMEDY, TrainState
from nexus.torch.fixed.exchange import Digest
from nexus.torch.fixed.frozen import FrozenParameters

_LOST_COUNT_ADVICE = (
    f"If the loop depends on a count or an object that a restarted rank loses, use run.steps, or {REMEDY}"
)
_RATES_CHECKSUM_MODULUS = 64


def compare_models(group: Group, models: Sequence[torch.nn.Module], frozen: FrozenParameters) -> None:
    """Raises :class:`Invalid` on all ranks if their models differ. Gives all ranks the frozen parameters of rank 0."""
    checksums_by_rank = gather_durable(group, "models", [frozen.checksum, *map(same_model.checksum_layout, models)])
    _, *checksums_by_model = zip(*checksums_by_rank)
    for model, checksums in zip(models, checksums_by_model):
        if len(set(checksums)) > 1:
            same_model.compare_layouts(group, model)
    frozen.broadcast_from_rank_0()


class ConsistencyChecks:
    """The checks that compare the digests of the ranks, to notice scripts that have diverged.

    Attributes:
        same_rates: The ranks had equal learning rates in the last exchange.
    """

    def __init__(self, group: Group, train_state: TrainState):
        self._group = group
        self._train_state = train_state
        self.same_rates = False
        self.digest_of_rank_0: Digest | None = None  # Of the last exchange.
        # The ranks had equal learning rates in the last exchange, and this rank was restarted since then.
        self._expects_same_rates = False

    def restore(self, same_rates: bool) -> None:
        """Restores ``same_rates`` after a restart. If it is True, the next exchange must find equal rates too."""
        self.same_rates = same_rates
        self._expects_same_rates = same_rates

    def make_digest(self, finished: bool, weights_checksum: int) -> Digest:
        """Returns this rank's digest, with its current learning rates."""
        return Digest(finished, self._train_state.checksum_of_rates % _RATES_CHECKSUM_MODULUS, weights_checksum)

    def check_exchange(self, own: Digest, digests: dict[int, Digest]) -> None:
        """Raises an error if the ranks have set different weights, or if a restart has changed this rank's rate.

        If the script of another rank has ended, this only logs that.
        """
        rank = self._group.rank
        finished_ranks = [other for other, digest in digests.items() if digest.finished]
        if finished_ranks:
            if rank not in finished_ranks:
                log.info("the script of rank %d has ended: this rank waits for its exit or restart", finished_ranks[0])
            return
        if len({digest.weights for digest in digests.values()}) > 1:
            raise ending.DifferentWeights(
                "the ranks have loaded or set different weights after the call of diloco. Load the same "
                "weights on all ranks, or set them before that call: then all ranks get those of rank 0"
            )
        self.digest_of_rank_0 = digests.get(0)
        if len({digest.block for digest in digests.values()} - {0, 1}) > 1:
            raise ending.Refusal(
                "the first steps of the ranks have different numbers of batches, so they cannot share the data: let "
                "all ranks of a fixed job accumulate equally"
            )
        self.same_rates = len({digest.rates for digest in digests.values()}) == 1
        expects_same_rates = self._expects_same_rates
        self._expects_same_rates = False
        # If this rank repeats an exchange, the digests include that of its earlier attempt, not ``own``.
        rates_differ = any(digest.rates != own.rates for digest in digests.values())
        if expects_same_rates and rates_differ and not self._train_state.follows_metrics:
            raise ending.record_disagreement(
                self._group,
                f"rank {rank} was restarted, and now has another learning rate than the others. {_LOST_COUNT_ADVICE}",
            )

    def require_all_finished(self, digests: dict[int, Digest], steps: int) -> None:
        """Raises an error if another rank still trains, although this rank's script has ended after ``steps`` steps.

        The script may have given up because of a transient fault, so the first error lets the rank restart. If the
        script ends at the same step again, the error is a ``Refusal``.
        """
        training_ranks = [rank for rank, digest in digests.items() if not digest.finished]
        if not training_ranks:
            return
        message = (
            f"the script of rank {self._group.rank} has ended at step {steps}, but rank {training_ranks[0]} trains on. "
            "All ranks must train the same number of batches, but each has its own training loss, its own moving "
            "average, and within an epoch its own model. So stop by a test of the model itself, and within an epoch "
            f"call run.merge() before that test; or give the job a range of ranks. {_LOST_COUNT_ADVICE}"
        )
        marker_file = task_path(self._group, f"ended-at-{steps}")
        has_ended_here_before = marker_file.exists()
        marker_file.touch()
        if has_ended_here_before:
            raise ending.Refusal(message)
        raise Invalid(message)

    def check_end(
        self, digests: list[Digest], is_same: bool, changed: list[str], frozen: FrozenChanges, may_differ: bool
    ) -> None:
        """Raises an error if the ranks end with clearly different models, and warns of lesser differences.

        Args:
            is_same: All ranks have the same parameters.
            changed: The parameters that this rank's script has changed after the last exchange.
            may_differ: A trainer may have given each rank its own weights, so a difference is no error.
        """
        rank = self._group.rank
        # A rank that has loaded weights, such as its best ones, has another model on purpose.
        sketches = [digest.sketch for digest in digests if not digest.weights]
        if not is_same and not may_differ and not sketches_are_close(sketches):
            cause = f"rank {rank} has changed {changed[0]}" if changed else "a rank has changed parameters"
            raise ending.record_disagreement(
                self._group,
                f"the ranks end with different models: {cause} after the last exchange. "
                "If the script does that on purpose, call run.finish() before",
            )
        if rank != 0:
            return
        # A checksum of 0 means that the rank has loaded no weights.
        loaded_checksums = {digest.weights for digest in digests}
        have_loaded_different_weights = len(loaded_checksums) > 1 and 0 not in loaded_checksums
        if not is_same or have_loaded_different_weights:
            log.warning(
                "the ranks agreed when the training ended, but have different weights now, for example their "
                "own best or averaged ones"
            )
        frozen.warn_if_different(digest.frozen for digest in digests)
