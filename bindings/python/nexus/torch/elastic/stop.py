"""Delays the stop signal until the rank has sent what it has learned."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from nexus.torch.core.rank import replica
from nexus.torch.core.rank.last_model import exit_by_stop_signal

_STDERR_DESCRIPTOR = 2


class StopSignal:
    """A handler of SIGTERM that keeps the rank alive until its steps are merged.

    A handler of the script still runs, and then the script decides when it ends. A follower of a replica ends with its
    leader.

    Attributes:
        has_arrived: Whether the process has received the signal.
    """

    def __init__(self, prepare_stop: Callable[[], bool]):
        """Installs the handler of SIGTERM.

        Args:
            prepare_stop: Is called inside the handler, and returns whether the rank may end at once.
        """
        self.has_arrived = False
        self._prepare_stop = prepare_stop
        self._pid = os.getpid()
        self._script_handler: Any = None  # the replaced handler; it is not callable if the script has set none
        self._is_in_script_handler = False
        self.install()

    def install(self) -> None:
        """Makes this object the handler of SIGTERM, unless the signal is ignored or has a handler outside Python.

        Call it again if the script may have set its own handler: a ``break`` of the script after the signal must not
        end the epoch for all ranks.
        """
        current_handler = signal.getsignal(signal.SIGTERM)
        if current_handler in (signal.SIG_IGN, None, self._handle_signal):
            return
        if threading.current_thread() is threading.main_thread():  # other threads cannot set handlers
            self._script_handler = signal.signal(signal.SIGTERM, self._handle_signal)

    def leave_to_script(self) -> None:
        """Keeps the signal from ending the process, as if the script had a handler. The script ends by itself."""
        if not callable(self._script_handler):
            self._script_handler = lambda *_: None

    def _handle_signal(self, number: int, frame: FrameType | None) -> None:
        """Passes SIGTERM to the script's handler. Without one, ends the process now, unless it has work to finish."""
        self.has_arrived = True
        if callable(self._script_handler):
            self._call_script_handler(number, frame)
        elif os.getpid() != self._pid:  # a forked child, such as a worker of a loader
            exit_by_stop_signal()
        elif replica.process != 0:
            # A follower only serves its leader from here on, and the end of the leader must not look like a fault.
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR_DESCRIPTOR)
        elif self._prepare_stop():
            self.exit_if_fatal()

    def _call_script_handler(self, number: int, frame: FrameType | None) -> None:
        """Calls the script's handler, but not recursively: that handler may pass the signal on to this object."""
        if self._is_in_script_handler:
            return
        self._is_in_script_handler = True
        try:
            self._script_handler(number, frame)
        finally:
            self._is_in_script_handler = False

    @property
    def is_fatal(self) -> bool:
        """Whether this process must end: the signal has arrived, the script has no handler, and this is process 0."""
        return self.has_arrived and not callable(self._script_handler) and replica.process == 0

    def exit_if_fatal(self) -> None:
        """Ends the process as the delayed signal would have. Exit code 0 would mean that the training is finished."""
        if self.is_fatal:
            exit_by_stop_signal()
