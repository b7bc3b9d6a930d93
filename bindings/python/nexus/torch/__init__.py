"""PyTorch on all ranks of a Nexus job.

:func:`diloco` lets a training loop or a trainer run on many machines, also over slow networks.
:class:`DistributedDataParallel` averages the gradients in every step.
``torch.distributed.init_process_group("nexus")`` works as soon as this module is imported.
"""

from __future__ import annotations

from nexus.torch import backend as _backend
from nexus.torch.ddp import DistributedDataParallel
from nexus.torch.entry import diloco
from nexus.torch.run import Run

__all__ = ["DistributedDataParallel", "Run", "diloco"]

_backend.register()
