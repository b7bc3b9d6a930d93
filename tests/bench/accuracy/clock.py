"""Emulates the duration of steps."""

import time


class Clock:
    """Lets steps take a fixed time, as on a machine of their own. After a late step, the next ones catch up."""

    def __init__(self, seconds: float):
        self._seconds, self._spent, self._due, self._began = seconds, 0.0, 0.0, 0.0

    def __enter__(self) -> None:
        self._began = time.monotonic()

    def __exit__(self, *error: object) -> None:
        self._due += self._seconds
        time.sleep(max(0.0, self._due - self._spent - (time.monotonic() - self._began)))
        self._spent += time.monotonic() - self._began
