"""Notices what a script does to its frozen parameters: it may unfreeze them, or change them without an optimizer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from nexus.torch.core.model.same_model import explain_drift
from nexus.torch.core.model.tensors import ModelTensors
from nexus.torch.core.rank import log, replica


def find_unfrozen(tensors: ModelTensors, optimizers: Sequence[Any] = ()) -> list[str]:
    """Returns the names of the parameters that the script has unfrozen, and that the ranks do not exchange yet."""
    return tensors.find_unfrozen(optimizers)


class FrozenChanges:
    """The frozen parameters that the training has changed. They are not exchanged, so ranks compare them at the end.

    Attributes:
        checksum: 32 bits of all frozen parameters, or 0 if none has changed. All processes of a rank compute it.
    """

    def __init__(self, tensors: ModelTensors, names: list[str]):
        self._names = names
        checksum = replica.lead("the frozen parameters", lambda: tensors.checksum_frozen()[0] if names else 0)
        self.checksum: int = checksum % 2**32

    def warn_if_different(self, checksums: Iterable[int]) -> None:
        """Warns if the checksums of some ranks show that these have changed the parameters in different ways."""
        if len(set(checksums) - {0}) > 1:
            log.warning("%s", explain_drift(self._names))
