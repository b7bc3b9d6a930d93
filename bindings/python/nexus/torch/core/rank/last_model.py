"""Lets a rank write the newest common model before a stop signal or an error ends it."""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from nexus.errors import Error
from nexus.torch.core.rank import loader_workers
from nexus.torch.core.rank.activity import activity
from nexus.torch.core.rank.ending import call_at_any_exit, has_failed
from nexus.torch.core.rank.task_files import job_ends

#: What a save may raise when the rank ends anyway. After a fault of a GPU, PyTorch raises RuntimeError.
SAVE_ERRORS = Error, OSError, RuntimeError
_RETRY_S, _POLL_S = 3.0, 1.0


def die() -> None:
    """Ends the process as the stop signal would have done."""
    try:
        sys.stdout.flush()
        activity.deliver()
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)


class LastModel:
    """Saves the model at the stop signal, and ends the process. A preempted rank saves too: it may never run again.

    seconds: the process first goes on until it calls ``offer``, at most so long. It does that only if the whole job
    ends, or if it ``is_alone``: other ranks must not wait for it.

    save: may be called between any two instructions of the script. It returns False if it cannot write the model there.
    Then the signal waits for the next call of ``offer``. If the script fails, or handles the signal itself, ``save`` is
    called at its exit. Such a script may not end within its grace, so ``save`` is also called while the job ends.
    """

    def __init__(self, save: Callable[[], bool], seconds: float = 0, is_alone: bool = False):
        self._save, self._seconds, self._is_alone = save, seconds, is_alone
        self._process = os.getpid()
        self._has_come = self._is_saving = False
        self.is_waiting = False  # the signal has come, and the model is not saved yet
        call_at_any_exit(self._end)
        if threading.current_thread() is not threading.main_thread():
            return
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self)
            loader_workers.spare_at_stop()
        self._signal = signal.SIGRTMIN + 7  # only the main thread can save, because the script runs in it
        if signal.getsignal(self._signal) == signal.SIG_DFL:
            signal.signal(self._signal, self._save_meanwhile)
            threading.Thread(target=self._watch_job, name="last model", daemon=True).start()

    def _watch_job(self) -> None:
        while not job_ends():
            time.sleep(_POLL_S)
        time.sleep(_RETRY_S)
        main = threading.main_thread()
        if main.ident and main.is_alive() and not self._has_come:
            signal.pthread_kill(main.ident, self._signal)

    def _save_meanwhile(self, *_: object) -> None:
        if not (self._has_come or self._is_saving):
            self._call_save()

    def _call_save(self) -> bool:
        self._is_saving, is_done = True, True
        with suppress(*SAVE_ERRORS):
            is_done = self._save()
        self._is_saving = False
        return is_done

    def _try(self) -> bool:
        self.is_waiting = False  # the timer must not interrupt this
        self.is_waiting = not self._call_save()
        return not self.is_waiting

    def _end(self) -> None:
        if self._has_come or has_failed() or job_ends():
            self._try()
        if self._has_come:
            die()

    def __call__(self, *_: object) -> None:
        if not isinstance(signal.getsignal(signal.SIGTERM), LastModel):  # a handler of the script passes it on
            return
        if os.getpid() != self._process:
            die()
        if self._has_come:
            return self._end_wait()
        self._has_come = self.is_waiting = True
        sys.excepthook = lambda *_: None  # the signal may have ended other processes, and that ends the script
        goes_on = job_ends() or self._is_alone
        if not goes_on:
            self.offer()
        self._signal_again(self._seconds if goes_on else _RETRY_S)

    def _signal_again(self, seconds: float) -> None:
        timer = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), signal.SIGTERM))
        timer.daemon = True
        timer.start()

    def _end_wait(self) -> None:
        self.offer()
        if self.is_waiting and not job_ends():
            die()
        self._signal_again(_RETRY_S)

    def offer(self) -> None:
        if self.is_waiting and self._try():
            die()
