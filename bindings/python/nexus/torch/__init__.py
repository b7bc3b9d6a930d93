"""PyTorch on all ranks of a Nexus job.

:func:`diloco` lets an unchanged loop or trainer train on many machines, also over slow networks.
:class:`DiLoCo` does that for a script that names its state and its loop itself.
:class:`DistributedDataParallel` averages the gradients in every step.
``torch.distributed.init_process_group("nexus")`` works as soon as this module is imported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from torch import distributed as _distributed

from nexus.torch.auto import files as _files
from nexus.torch.auto.entry import diloco
from nexus.torch.core.rank import Refusal
from nexus.torch.core.run import Run
from nexus.torch.explicit import DiLoCo

__all__ = ["DiLoCo", "DistributedDataParallel", "Refusal", "Run", "diloco"]

_files.record_from_here()

if TYPE_CHECKING or _distributed.is_available():
    from nexus.torch import backend as _backend
    from nexus.torch.ddp import DistributedDataParallel

    _backend.register()
else:
    def DistributedDataParallel(*_, **__):
        raise Refusal("this build of PyTorch lacks torch.distributed, which DistributedDataParallel needs: install "
                      "another one, or use nexus.torch.diloco")
