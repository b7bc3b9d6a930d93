"""GET /api/v1/tunnel, with a client that shares no code with Nexus."""

import contextlib
import selectors
import socket
import ssl
from urllib.parse import urlsplit

import pytest
import yaml
from conftest import Cluster

HEADERS = {
    "Host": "localhost",
    "Connection": "keep-alive, Upgrade",
    "Upgrade": "WebSocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}
GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"CURVE".ljust(52, b"\0")
BINARY, CLOSE, PING, PONG = 0x82, 0x88, 0x89, 0x8A


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    folder = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    folder.nexus("up", "--port", "0", "--masters", "1", "--workers", "0", "--detach")
    yield urlsplit(yaml.safe_load((folder / "client.yaml").read_text())["endpoints"][0]).port
    folder.nexus("down")


class Peer:
    def __init__(self, port, changes=None, start="GET /api/v1/tunnel HTTP/1.1", after=b""):
        trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trust.check_hostname, trust.verify_mode = False, ssl.CERT_NONE
        self.socket = trust.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=60))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        lines = [start, *(f"{name}: {value}" for name, value in {**HEADERS, **(changes or {})}.items())]
        self.socket.sendall("\r\n".join([*lines, "", ""]).encode() + after)
        self.head = b"".join(iter(self.input.readline, b"\r\n")).decode()

    def send(self, kind, content):
        mask = b"mask"
        masked = bytes(byte ^ mask[i % 4] for i, byte in enumerate(content))
        self.socket.sendall(bytes([kind, 0x80 | len(content)]) + mask + masked)

    def receive(self):
        kind, size = self.input.read(2)
        return kind, self.input.read(size)

    def close(self):
        self.input.close()
        self.socket.close()


def test_curvezmq_works_inside(port):
    with contextlib.closing(Peer(port)) as peer:
        assert peer.head.startswith("HTTP/1.1 101 Switching Protocols\r\n")
        assert "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in peer.head
        assert "Content-Length" not in peer.head
        peer.send(PING, b"there?")
        assert peer.receive() == (PONG, b"there?")
        peer.send(0x02, GREETING[:5])
        peer.send(0x80, GREETING[5:])
        answer = b""
        while len(answer) < len(GREETING):
            kind, content = peer.receive()
            assert kind == BINARY
            answer += content
        assert answer[12:18] == b"CURVE\0"
        peer.send(CLOSE, b"")
        assert peer.receive() == (CLOSE, (1000).to_bytes(2, "big"))
        assert peer.input.read() == b""


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        ({"start": "POST /api/v1/tunnel HTTP/1.1"}, "send GET"),
        ({"start": "GET /api/v1/tunnel HTTP/1.0"}, "HTTP/1.1"),
        ({"changes": {"Upgrade": "h2c"}}, "Upgrade: websocket"),
        ({"changes": {"Connection": "keep-alive"}}, "a reverse proxy must pass these on"),
        ({"changes": {"Sec-WebSocket-Version": "8"}}, "expected 13"),
        ({"changes": {"Sec-WebSocket-Key": "c2hvcnQ="}}, "16 bytes"),
        ({"changes": {"Content-Length": "1"}}, "no body"),
        ({"changes": {"X-Nexus-Padding": "0" * 3001}}, "at most"),
        ({"after": b"\x82"}, "after the response"),
    ],
)
def test_wrong_requests_are_refused(port, request_, reason):
    with contextlib.closing(Peer(port, **request_)) as peer:
        assert peer.head.startswith("HTTP/1.1 400 ")
        assert reason in peer.input.read().decode()


@pytest.mark.parametrize(
    ("kind", "content", "status"),
    [
        (0x81, b"text", 1003),
        (0xC2, b"compressed", 1002),
        (BINARY, b"GET /livez HTTP/1.1\r\n\r\n", 1000),  # the API is not served inside
        (BINARY, b"NXT1" + bytes(32), 1000),
    ],
)  # nobody has this ticket
def test_wrong_content_ends_it(port, kind, content, status):
    with contextlib.closing(Peer(port)) as peer:
        peer.send(kind, content)
        assert peer.receive() == (CLOSE, status.to_bytes(2, "big"))


@pytest.mark.parametrize(("first_bytes", "limit"), [(b"", 64), (b"\xff", 512)], ids=["door", "link"])
def test_it_counts_as_anonymous(port, first_bytes, limit):
    """One more than the limit for an address ends one of them, long before a deadline would."""
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(limit + 1):
            peer = stack.enter_context(contextlib.closing(Peer(port)))
            peer.send(BINARY, first_bytes)
            selector.register(peer.socket, selectors.EVENT_READ)
        received = b""
        while not received.endswith(bytes([CLOSE, 2, 3, 0xE8])):
            ready = selector.select(5)
            assert ready, "all are still open"
            received = ready[0][0].fileobj.recv(1024)
