"""Keeps large frozen parameters out of the saved state, if the scripts of all ranks create the same values."""

from __future__ import annotations

import torch

from nexus.group import Group
from nexus.torch.core.model import TensorsByName, sum_bytes, tensors_of
from nexus.torch.core.rank import Refusal, gather_durable
from nexus.torch.core.state import UntrainedState

#: If the frozen parameters are smaller than this in total, they are always saved.
_BYTES_MIN = 16 << 20
_NOT_COMPUTED = 0


def find_changed_addresses(untrained: UntrainedState) -> set[int]:
    """Returns the ``data_ptr`` of each tensor that has changed although no optimizer trains it. It must be saved."""
    return {value.data_ptr() for value in untrained.read().values() if isinstance(value, torch.Tensor)}


class OmittedParameters:
    """The frozen parameters that the saved state leaves out, because a restarted script creates them again.

    Attributes:
        checksums: The checksum of each omitted parameter, by name, or 0 if it has not been computed yet.
    """

    def __init__(self, model: torch.nn.Module):
        self._model = model
        self.checksums: dict[str, int] = {}
        frozen = self._find_frozen()
        frozen_bytes = sum(parameter.numel() * parameter.element_size() for parameter in frozen.values())
        # The checksum of the values that this script has created, before rank 0 overwrites them with its own.
        self._initial_checksum = sum(map(sum_bytes, frozen.values())) if frozen_bytes >= _BYTES_MIN else None

    def _find_frozen(self) -> TensorsByName:
        return {
            name: tensor
            for name, tensor in tensors_of(self._model).items()
            if isinstance(tensor, torch.nn.Parameter) and not tensor.requires_grad
        }

    def agree(self, group: Group) -> None:
        """Decides with all ranks to save no frozen parameters, if these are large and equal on all ranks."""
        if self._initial_checksum is None:
            return
        rows = gather_durable(group, "frozen", [self._initial_checksum])
        distinct_checksums = {row[0] for row in rows}
        if len(distinct_checksums) == 1:
            self.checksums = dict.fromkeys(self._find_frozen(), _NOT_COMPUTED)

    def leave_out(self, tensors: TensorsByName, untrained: UntrainedState) -> TensorsByName:
        """Returns the tensors to save: all but the frozen parameters that a restarted script creates again.

        It computes the missing checksums of those parameters. A parameter that the training has unfrozen or changed is
        saved from then on.
        """
        frozen = self._find_frozen()
        changed = find_changed_addresses(untrained) if self.checksums else set()
        self.checksums = {
            name: checksum or sum_bytes(frozen[name].detach())
            for name, checksum in self.checksums.items()
            if name in frozen and frozen[name].data_ptr() not in changed
        }
        return {name: tensor for name, tensor in tensors.items() if name not in self.checksums}

    def check(self, rank: int) -> None:
        """Raises :class:`Refusal` if the restarted script has created other values for an unsaved frozen parameter."""
        tensors = tensors_of(self._model)
        for name, checksum in self.checksums.items():
            if checksum != sum_bytes(tensors[name].detach()):
                raise Refusal(
                    f"rank {rank} was restarted, and has other values in the frozen {name} than the training had: "
                    "give all workers the same files, and call torch.manual_seed before the model is made"
                )
