"""Uses the API port of a test's master in ways that the command nexus does not.

door_client.py grpc HOST:PORT CERTIFICATES    prints the health of the master, asked with the official client
door_client.py anonymous HOST:PORT            checks that connections without a purpose are closed
"""

import contextlib
import os
import socket
import sys
import time
from pathlib import Path

import grpc

PER_ADDRESS, ANONYMOUS_S, EARLY_S, SLACK_S = 64, 15, 2, 10


def print_health(target, certificates):
    credentials = grpc.ssl_channel_credentials(Path(certificates).read_bytes())
    channel = grpc.secure_channel(target, credentials, [("grpc.ssl_target_name_override", "localhost")])
    answer = channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=20)
    print("serving" if answer == b"\x08\x01" else answer)


def await_end(connection, deadline):
    connection.settimeout(max(deadline - time.monotonic(), 0.1))
    with contextlib.suppress(ConnectionResetError):
        assert connection.recv(1) == b"", "the master has answered"


def check_anonymous(target):
    host, port = target.rsplit(":", 1)

    def send(data):
        connection = socket.create_connection((host, int(port)))
        connection.sendall(data)
        return connection

    began = time.monotonic()
    too_many = [send(b"NXT1") for _ in range(PER_ADDRESS + 10)]
    for connection in too_many[:10]:
        await_end(connection, began + SLACK_S)
    silent, half_hello, wrong = send(b""), send(b"\x16\x03\x01\x02\x00\x01"), send(b"NXT1" + os.urandom(32))
    print("open", flush=True)
    began = time.monotonic()
    await_end(wrong, began + EARLY_S + SLACK_S)
    await_end(half_hello, began + ANONYMOUS_S + SLACK_S)
    assert time.monotonic() - began > ANONYMOUS_S - 5, "a slow client has had no time"
    for connection in [silent, *too_many]:
        await_end(connection, began + ANONYMOUS_S + SLACK_S)


{"grpc": print_health, "anonymous": check_anonymous}[sys.argv[1]](*sys.argv[2:])
