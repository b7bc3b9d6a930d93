"""The client's connection into a rank: frames of channels in a WebSocket (docs/api/sessions.md)."""

from __future__ import annotations

import base64
import contextlib
import os
import selectors
import socket
import ssl
import struct
import time

import httpx

from nexus._client import proxy
from nexus._client.name_addresses import Target
from nexus._system import wait_for_sockets
from nexus.errors import Unavailable

DATA, CREDIT, END, CLOSE, OPEN, RESIZE, SIGNAL, EXIT, ERROR = range(9)
CHANNELS, WINDOW = 64, 2 << 20
PIECE = 65000
"""Bytes of data in a frame."""
SILENT = 60.0
"""Seconds without a byte after which the master is lost. It sends a ping every 20 s."""
TRIES = 12
"""A load balancer may choose a master that does not know the ticket."""
ENDED = "the session has ended: the rank was killed, the token was revoked, or the worker or the master is lost"
HEADER = struct.Struct(">BBH")


class Session:
    """Waits in the caller's thread. Sending never waits for long, because the other side always reads."""

    def __init__(self, target: Target, trust: ssl.SSLContext, ticket: str):
        from wsproto.connection import CLIENT, Connection  # only sessions need it

        for _ in range(TRIES):
            with contextlib.ExitStack() as stack:
                self.socket = self._upgrade(stack, target, trust)
                self._websocket, self._content = Connection(CLIENT), bytearray()
                self._is_open, self._heard = True, time.monotonic()
                self._write(b"NXT1" + bytes.fromhex(ticket))
                while self._is_open and not self._content:
                    self._read(1)
                if self._content:
                    del self._content[0]
                    self._stack = stack.pop_all()
                    return
        raise Unavailable(
            "the master has refused its ticket: the rank has just ended, or a load balancer leads to "
            "other masters. Name one as the endpoint"
        )

    @staticmethod
    def _upgrade(stack: contextlib.ExitStack, target: Target, trust: ssl.SSLContext) -> ssl.SSLSocket:
        headers = {
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Version": "13",
            "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)).decode(),
            **target.headers(),
        }
        options = proxy.make_options([target.endpoint], httpx.HTTPTransport, verify=trust)
        client = stack.enter_context(httpx.Client(timeout=10, **options))
        try:
            answer = stack.enter_context(client.stream("GET", target.url + "/api/v1/tunnel", headers=headers))
        except httpx.TransportError as error:
            raise Unavailable(f"cannot connect to {target.endpoint} again: {error}") from None
        if answer.status_code != 101:
            raise Unavailable(
                f"{target.endpoint} has not opened a WebSocket (HTTP status {answer.status_code}): "
                "a reverse proxy must pass those of /api/v1/tunnel on"
            )
        connection: ssl.SSLSocket = answer.extensions["network_stream"].get_extra_info("socket")
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def close(self) -> None:
        self._stack.close()

    def _write(self, content: bytes) -> None:
        from wsproto.events import BytesMessage

        self.socket.settimeout(SILENT)
        with contextlib.suppress(OSError):  # reading shows the end, after the last frames
            if self._is_open:
                self.socket.sendall(self._websocket.send(BytesMessage(content)))

    def _read(self, seconds: float) -> None:
        from wsproto.events import BytesMessage, CloseConnection

        wait_for_sockets({self.socket: selectors.EVENT_READ}, seconds)
        self.socket.setblocking(False)
        self._is_open = False
        try:
            while data := self.socket.recv(PIECE):
                self._websocket.receive_data(data)
                self._heard = time.monotonic()
        except ssl.SSLWantReadError:
            self._is_open = time.monotonic() - self._heard < SILENT
        except OSError:
            pass
        for event in self._websocket.events():
            if isinstance(event, BytesMessage):
                self._content += event.data
            elif isinstance(event, CloseConnection):
                self._is_open = False

    def send(self, kind: int, channel: int, data: bytes = b"") -> None:
        self._write(HEADER.pack(kind, channel, len(data)) + data)

    def grant(self, channel: int, size: int) -> None:
        self.send(CREDIT, channel, size.to_bytes(4, "big"))

    def receive(self, seconds: float) -> list[tuple[int, int, bytes]]:
        """Returns kind, channel and data of the frames that come first in this time."""
        frames, content = [], self._content
        if self._is_open:
            self._read(seconds)
        while len(content) >= HEADER.size:
            kind, channel, size = HEADER.unpack_from(content)
            if len(content) < HEADER.size + size:
                break
            frames.append((kind, channel, bytes(content[HEADER.size : HEADER.size + size])))
            del content[: HEADER.size + size]
        if not frames and not self._is_open:
            raise Unavailable(ENDED)
        return frames
