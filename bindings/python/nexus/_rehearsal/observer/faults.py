"""Kills the process, or holds it until the rehearsal has stopped its job or drained its worker."""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Callable
from contextlib import suppress

from nexus._rehearsal.plan import Plan

#: A rank trains on after this time, because the command of the rehearsal may be gone.
_WAIT_S = 120
_STOP_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2}


class Fault:
    """The fault that the plan has for this process, if any."""

    def __init__(self, plan: Plan):
        is_victim = plan.fault == "stop" or int(os.environ["NEXUS_RANK"]) == plan.victim
        is_first_attempt = os.environ.get("NEXUS_ATTEMPT", "0") == "0"
        self._kind = plan.fault if is_victim and is_first_attempt else ""
        self._step = plan.fault_step
        self._signals: int | None = None  # a pipe that gets the number of each signal

    def note_step(self, number: int, say_ready: Callable[[], None]) -> None:
        if self._kind == "kill" and number == self._step:
            os.kill(os.getpid(), signal.SIGKILL)
        if self._kind not in ("stop", "drain"):
            return
        if number == 1:  # the signal may come before this rank is at its step
            self._listen()
        if number == self._step:
            say_ready()
            self._wait()

    def _listen(self) -> None:
        """Leaves the handlers as they are."""
        reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        with suppress(ValueError):  # only the main thread may do this
            signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
            self._signals = reader

    def _wait(self) -> None:
        if self._signals is None:
            time.sleep(2)
            return
        end = time.monotonic() + _WAIT_S
        while select.select([self._signals], [], [], max(end - time.monotonic(), 0))[0]:
            if _STOP_SIGNALS & set(os.read(self._signals, 4096)):
                return
