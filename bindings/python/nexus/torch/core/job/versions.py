"""Which PyTorch this is, and whether Nexus was tested with it."""

from __future__ import annotations

import functools

import torch

from nexus.torch.core.job.messages import log, show_log

TORCH_VERSION = tuple(int(number) for number in torch.__version__.split(".")[:2])
NEWEST_TESTED = (2, 16)  # that of tests/requirements.txt


@functools.cache
def warn_if_untested(rank: int) -> None:
    """Warns once, on rank 0. Nexus uses private interfaces of PyTorch, and each release of PyTorch may change them."""
    if rank == 0 and TORCH_VERSION > NEWEST_TESTED:
        tested = ".".join(map(str, NEWEST_TESTED))
        show_log()
        log.warning(f"PyTorch {torch.__version__} is newer than {tested}, the newest one that this release of Nexus was "
                    f"tested with. If the job fails or learns badly, upgrade Nexus, or write torch=={tested}.* in its "
                    "requirements")
