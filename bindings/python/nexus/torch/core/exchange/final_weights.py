"""Reads the weights that a script has set after its last exchange, such as its best or averaged ones."""

from __future__ import annotations

from typing import NamedTuple

import torch

from nexus.torch.core.exchange import momentum
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.rank import log


class FinalWeights(NamedTuple):
    """In the order of the base."""

    parameters: torch.Tensor
    buffers: torch.Tensor


def _differs(owner: Fragments, fragment: Fragment) -> bool:
    values = owner.lend(fragment)
    owner.read(fragment, values)
    changes = fragment.find_changes(values)
    owner.release(fragment, values)
    return bool(changes)


def _read(owner: Fragments, fragments: list[Fragment]) -> torch.Tensor:
    count = sum(len(fragment.base) for fragment in fragments)
    whole = momentum.map_array(count) if count else fragments[0].base
    for fragment in fragments:
        values = owner.lend(fragment)
        owner.read(fragment, values)
        whole[fragment.start : fragment.start + len(values)] = values
        owner.release(fragment, values)
    return whole


def read_changed(lots: list[Fragments]) -> list[FinalWeights] | None:
    """Returns the model's weights for each lot. None: they are the common ones, or cannot become the final model."""
    try:
        if not any(_differs(lot, fragment) for lot in lots for fragment in lot):
            return None
        found = [FinalWeights(_read(lot, lot.trained), _read(lot, [lot.buffers])) for lot in lots]
        if any(one.parameters.isnan().any() for one in found):
            raise ValueError("they contain NaN")
    except (OSError, RuntimeError, ValueError) as error:  # the script may also have freed or reshaped a tensor
        log.warning(
            "the final model is that of the last exchange, without the weights that the script has set afterwards: %s",
            error,
        )
        return None
    log.info("the final model has the weights that were set after the last step, such as the best or averaged ones")
    return found
