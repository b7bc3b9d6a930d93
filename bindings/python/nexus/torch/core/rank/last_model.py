"""Lets a rank write the newest common model when its job is stopped, before the stop signal ends it."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress

from nexus.errors import Error
from nexus.torch.core.rank.activity import activity
from nexus.torch.core.rank.ending import call_at_any_exit
from nexus.torch.core.rank.task_files import job_ends


def die() -> None:
    """Ends the process as the stop signal would have done."""
    try:
        sys.stdout.flush()
        activity.deliver()
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)


class LastModel:
    """Handles the stop signal. If the job ends, the process goes on until it calls ``offer``, or for so many seconds. Then it saves.

    save: may be called between any two instructions of the script. It returns False if it cannot write the model there. Then
    the signal waits for the next call of ``offer``. If the script handles the signal itself, ``save`` is called at its exit.
    """

    def __init__(self, save: Callable[[], bool], seconds: float = 0):
        self._save, self._seconds, self._process, self.is_waiting = save, seconds, os.getpid(), False
        call_at_any_exit(self._end)
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, self)

    def _try(self) -> bool:
        self.is_waiting = False  # the timer must not interrupt this
        with suppress(Error, OSError):
            self.is_waiting = job_ends() and not self._save()
        return not self.is_waiting

    def _end(self) -> None:
        self._try()
        if self._seconds < 0:
            die()

    def __call__(self, *_: object) -> None:
        if not isinstance(signal.getsignal(signal.SIGTERM), LastModel):  # a handler of the script passes it on
            return
        if os.getpid() != self._process or not job_ends():
            die()
        if self._seconds < 0:  # it has come before
            return self.offer()
        seconds, self._seconds, self.is_waiting = self._seconds, -1, True
        sys.excepthook = lambda *_: None  # the signal has ended the workers of a loader, and that ends the script
        timer = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), signal.SIGTERM))
        timer.daemon = True
        timer.start()

    def offer(self) -> None:
        if self.is_waiting and self._try():
            die()
