"""Delays the stop signal until the rank has sent what it has learned."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from nexus.torch.core.rank import replica
from nexus.torch.core.rank.last_model import die


class StopSignal:
    """Handles SIGTERM. A handler of the script still runs, and then the script decides when it ends.

    A follower of a replica ends with its leader. prepare: returns whether the rank may end at once.
    """

    def __init__(self, prepare: Callable[[], bool]):
        self.has_come = False
        self._prepare, self._process = prepare, os.getpid()
        self._former: Any = None
        self._is_handling = False
        self.install()

    def install(self) -> None:
        """Call it again if the script may have set a handler: its ``break`` after the signal must not end the pass."""
        present = signal.getsignal(signal.SIGTERM)
        if (
            present not in (signal.SIG_IGN, None, self._handle)
            and threading.current_thread() is threading.main_thread()
        ):
            self._former = signal.signal(signal.SIGTERM, self._handle)

    def leave_to_script(self) -> None:
        """The script ends by itself, as if it had a handler."""
        self._former = self._former if callable(self._former) else lambda *_: None

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self.has_come = True
        if not callable(self._former):
            if os.getpid() != self._process:
                die()
            elif replica.process:  # it only serves its leader now, and the end of that must not look like a fault
                os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
            elif self._prepare():
                self.obey()
        elif not self._is_handling:  # the script's handler may call the one before it
            self._is_handling = True
            try:
                self._former(number, frame)
            finally:
                self._is_handling = False

    @property
    def is_fatal(self) -> bool:
        """Whether the signal has come, and the script has no handler for it."""
        return self.has_come and not callable(self._former) and not replica.process

    def obey(self) -> None:
        """Ends the process as the signal would have done. Exit code 0 would mean that the training is finished."""
        if self.is_fatal:
            die()
