"""What the ranks of a fixed job compare: their models at the start and at the end, and their signs in each exchange."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core.model import are_close, explain_drift, same_model
from nexus.torch.core.rank import ending, gather_durable, log, task_path
from nexus.torch.core.state import REMEDY, TrainState
from nexus.torch.fixed.exchange import Digest
from nexus.torch.fixed.frozen import FrozenParameters

_COUNTS = f"If the loop depends on a count or an object that a restarted rank loses, use run.steps, or {REMEDY}"


def compare_models(group: Group, models: Sequence[torch.nn.Module], frozen: FrozenParameters) -> None:
    """Raises :class:`Invalid` on all ranks if their models differ. Gives them the frozen parameters of rank 0."""
    rows = gather_durable(group, "models", [frozen.checksum, *map(same_model.checksum, models)])
    _, *layouts = zip(*rows)
    for model, layout in zip(models, layouts):
        if len(set(layout)) > 1:
            same_model.compare(group, model)
    frozen.equalize()


class ConsistencyChecks:
    """same_rates: the ranks had equal learning rates in the last exchange."""

    def __init__(self, group: Group, holders: TrainState):
        self._group, self._holders = group, holders
        self.same_rates = self._expects_same = False  # the second: and this rank was restarted since then
        self._sent_rates = 0

    def restore(self, same_rates: bool) -> None:
        self.same_rates = self._expects_same = same_rates

    def make_signs(self, finished: bool, weights: int) -> Digest:
        self._sent_rates = self._holders.checksum_of_rates % 64
        return Digest(finished, self._sent_rates, weights)

    def check_exchange(self, signs: dict[int, Digest]) -> None:
        rank, ended = self._group.rank, [rank for rank, one in signs.items() if one.finished]
        if ended:
            if rank not in ended:
                log.warning(
                    "the script of rank %d has ended, but this rank trains on: it waits for a restart", ended[0]
                )
            return
        if len({one.weights for one in signs.values()}) > 1:
            raise ending.DifferentWeights(
                "the ranks have loaded or set different weights after the call of diloco. Load the same "
                "weights on all ranks, or set them before that call: then all ranks get those of rank 0"
            )
        self.same_rates = len({one.rates for one in signs.values()}) == 1
        expected, self._expects_same = self._expects_same, False
        # If this rank repeats an exchange, the result has the note of its earlier attempt, not the one just sent.
        differs = any(one.rates != self._sent_rates for one in signs.values())
        if expected and differs and not self._holders.follow_metrics:
            raise ending.disagree(
                self._group, f"rank {rank} was restarted, and now has another learning rate than the others. {_COUNTS}"
            )

    def require_ended(self, signs: dict[int, Digest], steps: int) -> None:
        """The script may have given up because of a passing fault. If it ends at the same step again, it has not."""
        for other in (rank for rank, one in signs.items() if not one.finished):
            text = (
                f"the script of rank {self._group.rank} has ended at step {steps}, but rank {other} trains on. All ranks must "
                "train on the same number of batches. So early stopping must follow a test of the common model, not the "
                f"training loss of a rank. {_COUNTS}"
            )
            path = task_path(self._group, f"ended-at-{steps}")
            is_repeated = path.exists()
            path.touch()
            raise ending.Refusal(text) if is_repeated else Invalid(text)

    def check_end(
        self, signs: list[Digest], is_same: bool, changed: list[str], changed_frozen: list[str], may_differ: bool
    ) -> None:
        """is_same: all ranks have the same parameters. changed, changed_frozen: those that the script of this one has changed."""
        rank, loaded = self._group.rank, {one.weights for one in signs}
        if not (is_same or may_differ) and not are_close([one.sketch for one in signs]):
            found = f"rank {rank} has changed {changed[0]}" if changed else "a rank has changed parameters"
            raise ending.disagree(
                self._group,
                f"the ranks end with different models: {found} after the last exchange. "
                "If the script does that on purpose, call run.finish() before",
            )
        if (not is_same or len(loaded) > 1 and 0 not in loaded) and not rank:
            log.warning(
                "the ranks agreed when the training ended, but have different weights now, for example their "
                "own best or averaged ones"
            )
        if len({one.frozen for one in signs} - {0}) > 1 and not rank:
            log.warning("%s", explain_drift(changed_frozen))
