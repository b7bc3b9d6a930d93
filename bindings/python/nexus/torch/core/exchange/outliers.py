"""Keeps the huge values of one rank out of the common model.

A rank alone cannot tell a fault from a training in which all ranks make a large step. So it sends a tensor that has
*jumped* with a tiny weight. If all ranks do that, their mean has the same bits as with full weights. Otherwise the others
decide, and the rank sees in the result that it was alone. docs/internals/aggregation.md has the whole rule.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.model import ByName, as_real

#: A tensor has jumped if it has a value of more than so many times its scale. A variance is a square, and follows the
#: data of its rank, so buffers may grow more.
PARAMETER_GROWTH, BUFFER_GROWTH = 16.0, 1024.0
#: Multiplies the weight of a contribution with a jump. A power of two changes no bit of a mean.
JUMP_WEIGHT = 2.0**-64
#: A larger value would reach the mean even with that weight.
SIZE_MAX = 2.0**48

_ADVICE = "If all ranks report this, try a lower learning rate. Otherwise this rank's worker may be broken"


def largest(values: torch.Tensor) -> torch.Tensor:
    """Returns the largest absolute value, or NaN. It makes one pass and no copy, and does not wait for a GPU."""
    if not values.numel():
        return values.new_zeros(())
    least, most = torch.aminmax(values)
    return torch.maximum(-least, most)


def _scale(values: torch.Tensor) -> float:
    """Is at least 1, because a tensor may begin with zeros."""
    return max(float(largest(values)), 1.0)


@dataclass(frozen=True)
class Outlier:
    """A tensor with a value far beyond its common ones.

    base: those values; a merge changes them. size: of the value. excess: how many times the bound it is.
    """

    rank: int
    name: str
    base: torch.Tensor
    size: float
    excess: float
    growth: float

    def refusal(self) -> Invalid:
        """Returns the error for a jump that cannot be compared with the other ranks."""
        return Invalid(f"rank {self.rank}: {self.name} has jumped to {self.size:.2g}. {_ADVICE}")

    def check_result(self, outer_lr: float) -> None:
        """Raises :class:`Invalid` if the merge, which has ended, shows no such jump of the other ranks."""
        if self.size * min(outer_lr, 1.0) > self.growth * _scale(self.base):
            raise Invalid(
                f"rank {self.rank}: {self.name} has jumped to {self.size:.2g} on this rank only, and was not "
                "merged. Its worker may be broken, or its data"
            )


def _list_broken(tensors: ByName) -> list[str]:
    reals = {name: as_real(one) for name, one in tensors.items() if one.layout == torch.strided and not one.is_meta}
    sizes = {name: largest(values) for name, values in reals.items() if values.is_floating_point()}
    return [name for name, size in sizes.items() if not math.isfinite(size)]


def _explain_broken(rank: int, name: str) -> str:
    return f"rank {rank}: {name} contains NaN or infinity. {_ADVICE}"


class FiniteCheck:
    """Checks weights that are not sent. It spares those that the script has made with infinite values."""

    def __init__(self, tensors: ByName, rank: int):
        self._spared, self._rank = set(_list_broken(tensors)), rank

    def require(self, tensors: ByName, kind: type[Invalid] = Invalid) -> None:
        """Raises an error of this kind if a tensor is not finite."""
        for name in _list_broken(tensors):
            if name not in self._spared:
                raise kind(_explain_broken(self._rank, name))


def check(
    fragments: Fragments, fragment: Fragment, sent: torch.Tensor, rank: int, has_base: bool = True
) -> Outlier | None:
    """Returns the largest jump in ``sent``, a copy of the model's values. Raises :class:`Invalid` if they are not
    finite, or too large for any weight. has_base: the base is the one from which the model has started."""
    jumps, growth = [], BUFFER_GROWTH if fragment is fragments.buffers else PARAMETER_GROWTH
    for name, _, place in fragment.spans:
        size, base = float(largest(sent[place])), fragment.base[place]
        if not math.isfinite(size):
            raise Invalid(_explain_broken(rank, name))
        if has_base and size > growth and (excess := size / growth / _scale(base)) > 1:
            jumps.append(Outlier(rank, name, base, size, excess, growth))
    jump = max(jumps, key=lambda one: one.size, default=None)
    if jump and jump.size > SIZE_MAX:
        raise jump.refusal()
    return jump
