"""Passes the connections to a local port through a session."""

from __future__ import annotations

import contextlib
import logging
import socket
import struct
import threading
from selectors import EVENT_READ, EVENT_WRITE

from nexus._client.session import CHANNELS, CLOSE, CREDIT, DATA, END, ERROR, OPEN, PIECE, WINDOW, Session
from nexus._system import wait_for_sockets
from nexus.errors import Unavailable

logger = logging.getLogger("nexus")


class _Channel:
    """One connection, with the rules of transport/session/channels.h."""

    def __init__(self, session: Session, number: int, connection: socket.socket):
        self.session, self.number, self.connection = session, number, connection
        self.credit, self.waiting = WINDOW, bytearray()
        self.sends = self.delivers = True
        self.got_end = self.got_close = self.sent_close = False
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        session.send(OPEN, number)

    def events(self) -> int:
        return (EVENT_READ if self.sends and self.credit else 0) | (EVENT_WRITE if self.waiting else 0)

    def take(self, kind: int, content: bytes) -> None:
        if kind == DATA and not self.sent_close:
            self.waiting += content
        elif kind == CREDIT:
            self.credit += int.from_bytes(content, "big")
        self.got_end |= kind in (END, CLOSE)
        self.got_close |= kind == CLOSE
        self.sends &= not self.got_close
        if len(self.waiting) > WINDOW:
            raise Unavailable("the rank has sent more than its credit")

    def _send(self) -> None:
        try:
            data = self.connection.recv(min(self.credit, PIECE))
        except BlockingIOError:
            return
        except OSError:
            data = b""
        self.session.send(DATA if data else END, self.number, data)
        self.credit, self.sends = self.credit - len(data), bool(data)

    def _deliver(self) -> None:
        try:
            size = self.connection.send(self.waiting)
        except BlockingIOError:
            return
        except OSError:
            size, self.delivers = len(self.waiting), False
        del self.waiting[:size]
        self.session.grant(self.number, size)

    def step(self) -> bool:
        """Returns False when both sides have closed it."""
        if self.sends and self.credit:
            self._send()
        if self.waiting:
            self._deliver()
        if self.delivers and self.got_end and not self.waiting:
            self.delivers = False
            with contextlib.suppress(OSError):
                self.connection.shutdown(socket.SHUT_WR)
        if not (self.sends or self.delivers or self.sent_close):
            self.sent_close = True
            self.close()
            self.session.send(CLOSE, self.number)
        return not (self.sent_close and self.got_close)

    def close(self) -> None:
        if self.delivers:  # a reset, so that nobody takes the bytes as complete
            with contextlib.suppress(OSError):  # macOS refuses options after a reset
                self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connection.close()


class Forward:
    """A port of 127.0.0.1 that leads to a rank, until it is closed or its session ends."""

    def __init__(self, session: Session, listener: socket.socket):
        self.port: int = listener.getsockname()[1]
        self._session, self._listener, self._closes = session, listener, False
        self._channels: dict[int, _Channel] = {}
        listener.setblocking(False)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def __enter__(self) -> Forward:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all connections."""
        self._closes = True
        self._thread.join()

    def _turn(self) -> None:
        free = set(range(CHANNELS)) - self._channels.keys()
        wait_for_sockets(
            {
                self._session.socket: EVENT_READ,
                self._listener: EVENT_READ if free else 0,
                **{channel.connection: channel.events() for channel in self._channels.values()},
            },
            0.1,
        )
        for kind, number, content in self._session.receive(0):
            if kind == ERROR:
                logger.warning("%s", content.decode(errors="replace"))
            elif number in self._channels:
                self._channels[number].take(kind, content)
        with contextlib.suppress(BlockingIOError, ConnectionError):
            for number in free:
                self._channels[number] = _Channel(self._session, number, self._listener.accept()[0])
        self._channels = {number: channel for number, channel in self._channels.items() if channel.step()}

    def _run(self) -> None:
        with self._listener, contextlib.closing(self._session):
            try:
                while not self._closes:
                    self._turn()
            except Unavailable as error:
                logger.warning("port %d is closed: %s", self.port, error)
            for channel in self._channels.values():
                channel.close()
