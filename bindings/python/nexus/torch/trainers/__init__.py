"""Callbacks for libraries that run the training loop. They use only the class ``DiLoCo``, and import no such library."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from nexus.torch.explicit import DiLoCo
from nexus.torch.trainers import hugging_face, lightning

_CONNECT = {
    "transformers.trainer": hugging_face.connect,
    "lightning.pytorch.trainer.trainer": lightning.connect,
    "pytorch_lightning.trainer.trainer": lightning.connect,
}


def find(thing: Any) -> Callable[[DiLoCo, Any], None] | None:
    """Returns the function that gives this trainer the callback for a run without a model, or None if it is no trainer."""
    return next((_CONNECT[kind.__module__] for kind in type(thing).__mro__ if kind.__module__ in _CONNECT), None)
