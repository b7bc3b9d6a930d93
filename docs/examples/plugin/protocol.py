"""A plugin without libnexus, as an example for other languages: docs/internals/links.md describes the bytes.

    apt-get install python3-zmq python3-msgpack python3-yaml
    nexus plugin add echo echo.key
    python3 protocol.py echo.key
    echo '{"a": 1}' | nexus api echo --file -
"""

import json
import secrets
import sys
import time

import msgpack
import yaml
import zmq
from zmq.utils import z85

WINDOW = 8 << 20  # bytes that may be in flight to this process
HELLO, CREDIT, DONE, FAILURE = 16, 17, 3, 1
ASK, REGISTER, CALL, ANSWER = 180, 181, 182, 183
REQUEST, REPLY = 1, 2

DOCUMENT = json.dumps({"paths": {"/api/v1/custom/echo": {"post": {
    "operationId": "echo", "summary": "Return the body",
    "requestBody": {"content": {"application/json": {"schema": {}}}}}}}}).encode()


class Master:
    """The connection to a master."""

    def __init__(self, context, file, master):
        self.received = 0
        self.socket = context.socket(zmq.DEALER)
        self.socket.curve_publickey = z85.encode(bytes.fromhex(file["public_key"]))
        self.socket.curve_secretkey = z85.encode(bytes.fromhex(file["secret_key"]))
        self.socket.curve_serverkey = z85.encode(bytes.fromhex(master["key"]))
        self.socket.connect(master["endpoint"])
        incarnation = int(time.time() * 1000) << 20 | secrets.randbits(20)
        self.send(HELLO, [2, file["name"], incarnation, WINDOW])

    def send(self, kind, body, flags=0, to="", correlation=0):
        packed = msgpack.packb(body)
        head = [1, kind, flags, to, 0, "plugin" if to else "", 0, correlation, 10000 if flags == REQUEST else 0, 0]
        size = b"\xce" + len(packed).to_bytes(4, "big")  # always sent as uint32
        self.socket.send(b"\x9b" + b"".join(map(msgpack.packb, head)) + size + packed)

    def receive(self):
        """Handles a frame, which contains one or more messages."""
        frame = self.socket.recv()
        unpacker = msgpack.Unpacker()
        unpacker.feed(frame)
        for _, kind, flags, _, _, sender, _, correlation, *_ in unpacker:
            body = unpacker.unpack()
            if kind == HELLO:
                self.send(CREDIT, [0])
                return
            if kind == ASK:
                self.send(REGISTER, [DOCUMENT], REQUEST, "plugins", 1)
            elif kind == CALL:
                method, path, query, headers, content, user, role, operation, *_ = body
                answer = [200, {"content-type": "application/json", "x-user": user}, content, ""]
                self.send(ANSWER, answer, REPLY, sender, correlation)
            elif kind == DONE:
                print("a master serves the plugin", flush=True)
            elif kind == FAILURE:
                sys.exit(f"a master refuses the plugin: {body[1]}")
        if kind != CREDIT:
            self.received += len(frame) + WINDOW // 1024
            self.send(CREDIT, [self.received])


def main():
    with open(sys.argv[1]) as stream:
        file = yaml.safe_load(stream)
    context, poller = zmq.Context(), zmq.Poller()
    masters = {master.socket: master for master in (Master(context, file, each) for each in file["masters"])}
    for socket in masters:
        poller.register(socket, zmq.POLLIN)
    while True:
        for socket, _ in poller.poll():
            masters[socket].receive()


main()
