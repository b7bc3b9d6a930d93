"""Lets a rank write the newest model before a stop signal or an error ends it."""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto

from nexus.errors import Error
from nexus.torch.core.rank import loader_workers
from nexus.torch.core.rank.ending import call_at_any_exit, has_failed
from nexus.torch.core.rank.stop_signal import StopSignal, can_set_handlers, exit_by_stop_signal
from nexus.torch.core.rank.task_files import is_job_ending

#: What a save may raise when the rank ends anyway. After a fault of a GPU, PyTorch raises RuntimeError.
SAVE_ERRORS = Error, OSError, RuntimeError
_RETRY_S = 3.0  # The time between two attempts to save.
_POLL_S = 1.0  # The time between two checks whether the job ends.
_SAVE_SIGNAL_OFFSET = 7  # The real-time signal with this offset asks the main thread to save.


class _Stop(Enum):
    NOT_REQUESTED = auto()
    WAITING = auto()  # The signal has arrived, and the model is not saved yet.
    ENDING = auto()  # The last save runs, or is done.


class LastModel:
    """Saves the newest model after the stop signal, and then ends the process.

    A preempted rank saves too, because it may never run again. If the script fails, or handles the signal itself, the
    model is saved when the script exits. Such a script may not exit within its grace period, so the model is also saved
    while the job ends.
    """

    def __init__(self, save: Callable[[], bool], seconds: float = 0, is_alone: bool = False):
        """Installs the exit hook. In the main thread, it also installs the handlers that the script has not set.

        Args:
            save: Writes the model. It may be called between any two instructions of the script, and returns False if it
                cannot write there. Then the signal waits for the next call of ``save_and_exit_if_signalled``.
            seconds: After the signal, the process trains on until it calls ``save_and_exit_if_signalled``, for at most
                this long. It does so only if the whole job ends, or with ``is_alone``: no rank must wait for it.
            is_alone: No other rank waits for this rank.
        """
        self._save = save
        self._train_on_s = seconds
        self._is_alone = is_alone
        self._stop = _Stop.NOT_REQUESTED
        self._is_saving = False
        self._signal = StopSignal(self._on_stop_signal, wraps_script=False)
        call_at_any_exit(self._save_at_exit)
        if not can_set_handlers():
            return
        if self._signal.install():
            loader_workers.keep_alive_at_stop()
        # Only the main thread can save, because the script runs in it. So the watching thread sends it a signal.
        self._save_signal = signal.SIGRTMIN + _SAVE_SIGNAL_OFFSET
        if signal.getsignal(self._save_signal) == signal.SIG_DFL:
            signal.signal(self._save_signal, self._handle_save_signal)
            threading.Thread(target=self._request_save_when_job_ends, name="last model", daemon=True).start()

    @property
    def is_waiting(self) -> bool:
        return self._stop is _Stop.WAITING

    def _request_save_when_job_ends(self) -> None:
        """Waits, in its own thread, until the job ends, and then signals the main thread to save the model.

        That is needed only if the stop signal has not reached this handler, as when the script has its own handler.
        """
        while not is_job_ending():
            time.sleep(_POLL_S)
        time.sleep(_RETRY_S)
        main_thread = threading.main_thread()
        if main_thread.ident and main_thread.is_alive() and not self._signal.has_arrived:
            signal.pthread_kill(main_thread.ident, self._save_signal)

    def _handle_save_signal(self, *_: object) -> None:
        """Saves the model and lets the script go on, unless a save is running or the stop signal will cause one."""
        if not self._signal.has_arrived and not self._is_saving:
            self._save_ignoring_errors()

    def _save_ignoring_errors(self) -> bool:
        """Saves the model. Returns False only if the save must be repeated later; a save that fails counts as done."""
        self._is_saving = True
        is_done = True
        with suppress(*SAVE_ERRORS):
            is_done = self._save()
        self._is_saving = False
        return is_done

    def _try_pending_save(self) -> bool:
        """Tries to save the model, and returns whether that is done. Otherwise the save stays pending."""
        self._stop = _Stop.ENDING  # The timer's repeated signal must not start a second save during this one.
        if not self._save_ignoring_errors():
            self._stop = _Stop.WAITING
        return not self.is_waiting

    def _save_at_exit(self) -> None:
        """Saves the model if the script exits after a stop signal, after an exception, or while the job ends.

        After a stop signal, the process then ends by that signal.
        """
        if self._signal.has_arrived:
            self._try_pending_save()
        elif has_failed() or is_job_ending():
            self._save_ignoring_errors()
        if self._signal.has_arrived:
            exit_by_stop_signal()

    def _on_stop_signal(self) -> None:
        """Saves the model and ends the process, either at once or after some more training."""
        if self._stop is not _Stop.NOT_REQUESTED:
            self._handle_repeated_stop_signal()
            return
        self._stop = _Stop.WAITING
        # The signal may have ended other processes, which ends the script with an exception. Hide its traceback.
        sys.excepthook = lambda *_: None
        may_train_on = is_job_ending() or self._is_alone
        if may_train_on:
            self._repeat_stop_signal_after(self._train_on_s)
        else:
            self.save_and_exit_if_signalled()
            self._repeat_stop_signal_after(_RETRY_S)

    def _repeat_stop_signal_after(self, seconds: float) -> None:
        """Starts a timer that sends SIGTERM to this thread again, so that the handler gets another chance to save."""
        timer = threading.Timer(seconds, signal.pthread_kill, (threading.get_ident(), signal.SIGTERM))
        timer.daemon = True
        timer.start()

    def _handle_repeated_stop_signal(self) -> None:
        """Tries again to save and exit. If it cannot save, it keeps trying while the job ends, and otherwise exits."""
        self.save_and_exit_if_signalled()
        if self.is_waiting and not is_job_ending():
            exit_by_stop_signal()
        self._repeat_stop_signal_after(_RETRY_S)

    def save_and_exit_if_signalled(self) -> None:
        """Saves the model and ends the process, if a stop signal is waiting for that and the model can be saved now."""
        if self.is_waiting and self._try_pending_save():
            exit_by_stop_signal()
