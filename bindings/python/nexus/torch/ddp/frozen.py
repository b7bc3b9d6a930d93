"""Keeps a large frozen model out of the state of a synchronous training, if each script makes the same one."""

from __future__ import annotations

import torch

from nexus.group import Group
from nexus.torch.core.model import ByName, sum_bytes, tensors_of
from nexus.torch.core.rank import Refusal, gather_durable
from nexus.torch.core.state import UntrainedState

_BYTES_MIN = 16 << 20


class OmittedParameters:
    """sums: of the parameters that are left out, by name. 0: not added yet."""

    def __init__(self, model: torch.nn.Module):
        self._model, self.sums = model, dict[str, int]()
        frozen = self._find()
        is_large = sum(one.numel() * one.element_size() for one in frozen.values()) >= _BYTES_MIN
        self._made = sum(map(sum_bytes, frozen.values())) if is_large else None  # before rank 0 has sent its own

    def _find(self) -> ByName:
        return {
            name: one
            for name, one in tensors_of(self._model).items()
            if isinstance(one, torch.nn.Parameter) and not one.requires_grad
        }

    def agree(self, group: Group) -> None:
        if self._made is not None and len({row[0] for row in gather_durable(group, "frozen", [self._made])}) == 1:
            self.sums = dict.fromkeys(self._find(), 0)

    def leave_out(self, tensors: ByName, untrained: UntrainedState) -> ByName:
        """Returns the other tensors. One that the training has changed is never left out again."""
        frozen = self._find()
        changed = (
            {one.data_ptr() for one in untrained.read().values() if isinstance(one, torch.Tensor)}
            if self.sums
            else set()
        )
        self.sums = {
            name: total or sum_bytes(frozen[name].detach())
            for name, total in self.sums.items()
            if name in frozen and frozen[name].data_ptr() not in changed
        }
        return {name: one for name, one in tensors.items() if name not in self.sums}

    def check(self, rank: int) -> None:
        """Raises :class:`Refusal` if the restarted script has made other values than those that were left out."""
        tensors = tensors_of(self._model)
        for name in (name for name, total in self.sums.items() if total != sum_bytes(tensors[name].detach())):
            raise Refusal(
                f"rank {rank} was restarted, and has other values in the frozen {name} than the training had: give all "
                "workers the same files, and call torch.manual_seed before the model is made"
            )
