"""Holds back the stop signal (SIGTERM), so that a rank can send or save what it has learned before it ends."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from nexus.torch.core.rank.activity import activity


def exit_by_stop_signal() -> None:
    """Flushes the output and the reports, and ends the process by the signal. Exit code 0 would mean "finished"."""
    try:
        sys.stdout.flush()
        activity.flush_reports()
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGTERM)


def can_set_handlers() -> bool:
    return threading.current_thread() is threading.main_thread()


def ignore_stop_signal() -> None:
    """Makes the process ignore the signal, unless the script has its own handler."""
    handler = signal.getsignal(signal.SIGTERM)
    if (handler == signal.SIG_DFL or isinstance(handler, StopSignal)) and can_set_handlers():
        signal.signal(signal.SIGTERM, lambda *_: None)


class StopSignal:
    """The handler of the stop signal. A script with its own handler decides by itself when it ends.

    Args:
        on_signal: Runs inside the handler, unless the script has one. It ends the process, or arranges for that.
        wraps_script: Notice the signal even if the script has a handler, and pass it on to that handler.
    """

    def __init__(self, on_signal: Callable[[], None], wraps_script: bool):
        self.has_arrived = False
        self._on_signal = on_signal
        self._wraps_script = wraps_script
        self._pid = os.getpid()
        self._script_handler: Any = None  # the replaced handler; it is not callable if the script has set none
        self._is_in_script_handler = False

    def install(self) -> bool:
        """Returns whether this object has become the handler. Call it again to wrap a newer handler of the script."""
        handler: Any = signal.getsignal(signal.SIGTERM)
        can_wrap = self._wraps_script and callable(handler) and handler is not self
        if not can_set_handlers() or not (handler == signal.SIG_DFL or can_wrap):
            return False
        self._script_handler = signal.signal(signal.SIGTERM, self)
        return True

    def leave_to_script(self) -> None:
        """Only notices the signal from now on, as if the script had a handler."""
        if not callable(self._script_handler):
            self._script_handler = lambda *_: None

    @property
    def is_fatal(self) -> bool:
        """Whether Nexus must end the rank: the signal has arrived, and the script has no handler."""
        return self.has_arrived and not callable(self._script_handler)

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if not self._wraps_script and not isinstance(signal.getsignal(signal.SIGTERM), StopSignal):
            return  # a newer handler of the script only passes the signal on
        self.has_arrived = True
        if callable(self._script_handler):
            self._call_script_handler(number, frame)
        elif os.getpid() != self._pid:  # a forked child, such as a worker of a loader
            exit_by_stop_signal()
        else:
            self._on_signal()

    def _call_script_handler(self, number: int, frame: FrameType | None) -> None:
        """Calls the script's handler, but not recursively: that handler may pass the signal on to this object."""
        if self._is_in_script_handler:
            return
        self._is_in_script_handler = True
        try:
            self._script_handler(number, frame)
        finally:
            self._is_in_script_handler = False
