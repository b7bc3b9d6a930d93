"""Runs a command in a session, as subprocess.run does."""

from __future__ import annotations

import contextlib
import io
import subprocess
import threading
import time
from collections.abc import Sequence
from typing import BinaryIO

from nexus._client.session import CLOSE, CREDIT, DATA, ERROR, EXIT, PIECE, WINDOW, Session
from nexus.errors import Deadline, Unavailable


def run(
    session: Session,
    command: Sequence[str],
    data: bytes,
    stdout: BinaryIO | None,
    until: float,
    cancelled: threading.Event,
) -> subprocess.CompletedProcess[bytes]:
    """Closes the session, which ends the command. until is a time of time.monotonic."""
    output, errors = io.BytesIO(), io.BytesIO()
    left, credit, sends = memoryview(data), WINDOW, True
    with contextlib.closing(session):
        while time.monotonic() < until and not cancelled.is_set():
            if piece := bytes(left[: min(credit, PIECE)]):
                session.send(DATA, 0, piece)
                left, credit = left[len(piece) :], credit - len(piece)
            if sends and not left:
                session.send(CLOSE, 0)
                sends = False
            for kind, channel, content in session.receive(0 if left and credit else 0.1):
                if kind == DATA:
                    (stdout or output if channel == 1 else errors).write(content)
                    session.grant(channel, len(content))
                elif kind == CREDIT:
                    credit += int.from_bytes(content, "big")
                elif kind == CLOSE and channel == 0:
                    left = left[:0]
                elif kind == EXIT:
                    return subprocess.CompletedProcess(command, content[0], output.getvalue(), errors.getvalue())
                elif kind == ERROR:
                    raise Unavailable(content.decode(errors="replace"))
    raise Deadline("the command has not ended in time, and was killed")
