"""Connects a learner with libraries that run the training loop. Nexus imports none of them."""

from __future__ import annotations

from typing import Any

from nexus.torch.trainers import elastic_hugging_face, elastic_lightning, hugging_face, lightning

_MODULES: dict[str, tuple[Any, Any]] = {  # for fixed and for elastic jobs
    "transformers.trainer": (hugging_face, elastic_hugging_face),
    "lightning.pytorch.trainer.trainer": (lightning, elastic_lightning),
    "pytorch_lightning.trainer.trainer": (lightning, elastic_lightning),
}


def find(thing: Any) -> tuple[Any, Any] | None:
    """Returns the modules that connect this trainer, or None if it is no trainer."""
    return next((_MODULES[kind.__module__] for kind in type(thing).__mro__ if kind.__module__ in _MODULES), None)
