"""Notices what a script does to its frozen parameters: it may unfreeze them, or change them without an optimizer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from nexus.torch.core.model.same_model import abbreviate_names
from nexus.torch.core.model.tensors import ModelTensors, optimized_tensors
from nexus.torch.core.rank import log, replica


def find_unfrozen(tensors: ModelTensors, optimizers: Sequence[Any] = ()) -> list[str]:
    """Returns the names of the parameters that the script has unfrozen, and that the ranks do not exchange yet.

    A script may freeze a parameter again between the backward pass and the step. An optimizer still changes each of
    its parameters that has a gradient, so these count as unfrozen too.
    """
    if tensors.alone:
        return []
    unexchanged = {name: tensor for name, tensor in tensors.frozen.items() if name not in tensors.joined}
    stepped_ids = {id(tensor) for tensor in unexchanged.values() if tensor.grad is not None}
    if stepped_ids:
        stepped_ids &= set(map(id, optimized_tensors(optimizers).values()))
    return [name for name, tensor in unexchanged.items() if tensor.requires_grad or id(tensor) in stepped_ids]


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
            log.warning(
                "the ranks end with different models: the script has changed the frozen %s on each rank in another "
                "way, and frozen parameters are not exchanged. Call run.merge() before it changes them; a moving "
                "average that changes in each step needs no repair",
                abbreviate_names(self._names),
            )
