"""Keeps the workers of a ``DataLoader`` alive while a stopped rank trains on to its last exchange.

The stop signal reaches every process of a rank. A worker that ends by it would end the script with an error, in a place
where only the model can be saved.
"""

from __future__ import annotations

import functools
import importlib
import os
import signal
import threading
from typing import Any

from nexus.torch.core.rank.task_files import job_ends

_POLL_S = 0.05


def _take_signals(parent: int) -> None:
    """As in PyTorch's own handler, the parent's signal ends the worker quietly."""
    sender = signal.sigwaitinfo({signal.SIGTERM}).si_pid
    if sender != parent and not job_ends():
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
        signal.raise_signal(signal.SIGTERM)
    while sender != parent and os.getppid() == parent:
        if taken := signal.sigtimedwait({signal.SIGTERM}, _POLL_S):
            sender = taken.si_pid
    os._exit(0)


@functools.cache
def spare_at_stop() -> None:
    """Holds for the workers that this process forks from now on."""
    module: Any = importlib.import_module("torch.utils.data._utils.signal_handling")
    set_handlers = module._set_worker_signal_handlers

    def set_handlers_and_wait() -> None:
        set_handlers()
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        threading.Thread(target=_take_signals, args=(os.getppid(),), name="stop signal", daemon=True).start()

    module._set_worker_signal_handlers = set_handlers_and_wait
