"""Keeps the huge values of one rank out of the common model.

A rank alone cannot tell a fault from a training in which all ranks make a large step. So it sends a fragment with an
*outlier*, a tensor that has jumped to a huge value, with a tiny weight. If all ranks do that, their mean has the same
bits as with full weights. Otherwise the other ranks decide, and the rank sees in the result that it was alone.
docs/internals/aggregation.md has the whole rule.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.model import TensorsByName, as_real

#: A parameter is an outlier if it has a value of more than so many times its scale.
PARAMETER_GROWTH = 16.0
#: The same for a buffer. A variance is a square, and follows the data of its rank, so buffers may grow more.
BUFFER_GROWTH = 1024.0
#: Multiplies the weight of a contribution with an outlier. A power of two changes no bit of a mean.
OUTLIER_WEIGHT = 2.0**-64
#: A larger value would reach the mean even with that weight.
SIZE_MAX = 2.0**48

_ADVICE = "If all ranks report this, try a lower learning rate. Otherwise this rank's worker may be broken"


def largest_magnitude(values: torch.Tensor) -> torch.Tensor:
    """Returns the largest absolute value, or NaN. It reads the values once, copies nothing, and waits for no GPU."""
    if not values.numel():
        return values.new_zeros(())
    minimum, maximum = torch.aminmax(values)
    return torch.maximum(-minimum, maximum)


def _scale(values: torch.Tensor) -> float:
    """Returns the magnitude against which outliers are measured: the largest absolute value.

    The result is at least 1, because a tensor may begin with zeros.
    """
    return max(float(largest_magnitude(values)), 1.0)


@dataclass(frozen=True)
class Outlier:
    """A tensor of one rank that has jumped to a value far beyond its base.

    Attributes:
        base: A view of the tensor's base. A merge changes it.
        size: The largest absolute value that the rank has in the tensor.
        excess: How many times ``size`` exceeds the allowed bound.
        growth: The allowed bound, as a multiple of the scale of ``base``.
    """

    rank: int
    name: str
    base: torch.Tensor
    size: float
    excess: float
    growth: float

    def make_error(self) -> Invalid:
        """Returns the error for a tensor that has jumped so far that it must not be merged with the other ranks."""
        return Invalid(f"rank {self.rank}: {self.name} has jumped to {self.size:.2g}. {_ADVICE}")

    def check_result(self, outer_lr: float) -> None:
        """Raises :class:`Invalid` if the finished merge shows that the other ranks had no such huge value."""
        # If all ranks had jumped, the merge would have moved the base about this far.
        expected_size = self.size * min(outer_lr, 1.0)
        if expected_size > self.growth * _scale(self.base):
            raise Invalid(
                f"rank {self.rank}: {self.name} has jumped to {self.size:.2g} on this rank only, and was not "
                "merged. Its worker may be broken, or its data"
            )


def _list_non_finite(tensors: TensorsByName) -> list[str]:
    """Returns the names of the dense floating-point tensors that contain NaN or infinity."""
    dense = {
        name: as_real(tensor)
        for name, tensor in tensors.items()
        if tensor.layout == torch.strided and not tensor.is_meta
    }
    # All reductions start before the first result is read, because reading waits for the GPU.
    sizes = {name: largest_magnitude(values) for name, values in dense.items() if values.is_floating_point()}
    return [name for name, size in sizes.items() if not math.isfinite(size)]


def _explain_non_finite(rank: int, name: str) -> str:
    return f"rank {rank}: {name} contains NaN or infinity. {_ADVICE}"


class FiniteCheck:
    """A check for NaN and infinity in weights that are not sent to the aggregators."""

    def __init__(self, tensors: TensorsByName, rank: int):
        """Exempts the tensors that are not finite from the start, because the script has made them so."""
        self._exempt_names = set(_list_non_finite(tensors))
        self._rank = rank

    def require(self, tensors: TensorsByName, error_class: type[Invalid] = Invalid) -> None:
        """Raises ``error_class`` if a tensor that was finite at the start contains NaN or infinity."""
        for name in _list_non_finite(tensors):
            if name not in self._exempt_names:
                raise error_class(_explain_non_finite(self._rank, name))


def check(
    fragments: Fragments, fragment: Fragment, sent: torch.Tensor, rank: int, has_base: bool = True
) -> Outlier | None:
    """Returns the largest outlier in ``sent``, if any. There is none unless the model has started from the base.

    Raises :class:`Invalid` if a value is not finite, or so large that even a tiny weight would let it spoil the mean.
    """
    growth = BUFFER_GROWTH if fragment is fragments.buffers else PARAMETER_GROWTH
    outliers = []
    for name, _, place in fragment.spans:
        size = float(largest_magnitude(sent[place]))
        base = fragment.base[place]
        if not math.isfinite(size):
            raise Invalid(_explain_non_finite(rank, name))
        # A scale is at least 1, so a smaller size cannot exceed the bound, and the base need not be read.
        if has_base and size > growth:
            excess = size / growth / _scale(base)
            if excess > 1:
                outliers.append(Outlier(rank, name, base, size, excess, growth))
    worst = max(outliers, key=lambda outlier: outlier.size, default=None)
    if worst and worst.size > SIZE_MAX:
        raise worst.make_error()
    return worst
