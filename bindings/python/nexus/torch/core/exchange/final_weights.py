"""Reads the weights that a script has set after its last exchange, such as its best or averaged ones."""

from __future__ import annotations

from typing import NamedTuple

import torch

from nexus.torch.core.exchange import momentum
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.rank import log


class FinalWeights(NamedTuple):
    """The weights that a script has set after its last exchange, as flat arrays in the order of the base."""

    parameters: torch.Tensor
    buffers: torch.Tensor


def _differs_from_base(fragments: Fragments) -> bool:
    return any(fragment.find_changes(values) for fragment, values in fragments.read_each(fragments))


def _read_model_values(owner: Fragments, fragments: list[Fragment]) -> torch.Tensor:
    """Copies the model's current values of these fragments into one flat array, which is backed by a file."""
    count = sum(len(fragment.base) for fragment in fragments)
    # An empty file cannot be mapped, so an empty base stands for the empty array.
    whole = momentum.allocate_in_file(count) if count else fragments[0].base
    for fragment, values in owner.read_each(fragments):
        whole[fragment.start : fragment.start + len(values)] = values
    return whole


def read_changed(fragment_sets: list[Fragments]) -> list[FinalWeights] | None:
    """Reads the model's weights if the script has changed them since the last exchange, as by loading its best ones.

    Returns:
        The weights for each set of fragments. None if they are still the base, or if they cannot become the
        final model, which gives a warning.
    """
    try:
        if not any(map(_differs_from_base, fragment_sets)):
            return None
        all_weights = [
            FinalWeights(
                parameters=_read_model_values(fragments, fragments.trained),
                buffers=_read_model_values(fragments, [fragments.buffers]),
            )
            for fragments in fragment_sets
        ]
        if any(weights.parameters.isnan().any() for weights in all_weights):
            raise ValueError("they contain NaN")
    except (OSError, RuntimeError, ValueError) as error:  # The script may also have freed or reshaped a tensor.
        log.warning(
            "the final model is that of the last exchange, without the weights that the script has set afterwards: %s",
            error,
        )
        return None
    log.info("the final model has the weights that were set after the last step, such as the best or averaged ones")
    return all_weights
