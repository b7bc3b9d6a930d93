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

from nexus.torch.core.rank.task_files import is_job_ending

_POLL_S = 0.05


def _wait_for_stop_signals(parent_pid: int) -> None:
    """Receives SIGTERM in a thread of a ``DataLoader`` worker, and decides when the worker ends.

    While the whole job ends, the worker lives until its parent signals it or exits, so that the parent can train on.
    Otherwise a signal from another process has its usual effect. As in PyTorch's own handler, a signal from the parent
    ends the worker quietly.
    """
    sender_pid = signal.sigwaitinfo({signal.SIGTERM}).si_pid
    if sender_pid != parent_pid and not is_job_ending():
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
        signal.raise_signal(signal.SIGTERM)
    while sender_pid != parent_pid and os.getppid() == parent_pid:
        received = signal.sigtimedwait({signal.SIGTERM}, _POLL_S)
        if received:
            sender_pid = received.si_pid
    os._exit(0)


@functools.cache
def keep_alive_at_stop() -> None:
    """Patches PyTorch so that the ``DataLoader`` workers forked from now on survive the stop signal of the job."""
    module: Any = importlib.import_module("torch.utils.data._utils.signal_handling")
    set_pytorch_handlers = module._set_worker_signal_handlers

    def set_handlers_and_intercept_sigterm() -> None:
        """Sets PyTorch's handlers in a new worker, but blocks SIGTERM, so that a thread can decide about it."""
        set_pytorch_handlers()
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        threading.Thread(target=_wait_for_stop_signals, args=(os.getppid(),), name="stop signal", daemon=True).start()

    module._set_worker_signal_handlers = set_handlers_and_intercept_sigterm
