"""Callbacks for libraries that run the training loop. They use only ``DiLoCo``, and import no such library."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from nexus.torch.explicit import DiLoCo
from nexus.torch.trainers import hugging_face, lightning

#: The function that adds the callback, by the module that defines the library's class ``Trainer``.
_CONNECT_BY_MODULE = {
    "transformers.trainer": hugging_face.connect,
    "lightning.pytorch.trainer.trainer": lightning.connect,
    "pytorch_lightning.trainer.trainer": lightning.connect,
}


def find_connect_function(candidate: Any) -> Callable[[DiLoCo, Any], None] | None:
    """Returns the ``connect`` function for a trainer of Hugging Face or Lightning, and None for any other object.

    ``connect(run, trainer)`` adds the DiLoCo callback to the trainer. The run must have been made without a model.
    """
    for cls in type(candidate).__mro__:
        if cls.__module__ in _CONNECT_BY_MODULE:
            return _CONNECT_BY_MODULE[cls.__module__]
    return None
