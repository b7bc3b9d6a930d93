"""``diloco`` in a job whose ranks come and go. docs/use/elastic.md says what a script sees of that."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import torch

from nexus.group import Group
from nexus.torch import share, trainers
from nexus.torch.elastic import hugging_face, lightning
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.loops import FreeLoop, LoaderLoop
from nexus.torch.learner import Options

_CONNECTORS: dict[Any, Callable[[Learner, Any], None]] = {
    trainers.hugging_face.connect: hugging_face.connect,
    trainers.lightning.connect: lightning.connect,
}


def start(group: Group, options: Options, models: Sequence[torch.nn.Module], optimizers: Sequence[Any],
          loader: Any) -> Learner:
    """Connects a learner with the script's loop. models: or a trainer alone."""
    learner = Learner(group, options)
    if trainer := trainers.find(models[0]):
        learner.has_trainer = True
        _CONNECTORS[trainer](learner, models[0])
        return learner
    if loader is not None and share.can_divide(loader):
        LoaderLoop(learner, loader)
    else:
        FreeLoop(learner, loader)
    learner.join(models, optimizers)
    trainers.connect_accelerator(learner)
    return learner
