"""The limits. With the argument "tcp", an exchange only moves the bytes of an all-reduce around a ring, without encryption
and sums. Otherwise there is no exchange."""

import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import work

learner = work.Learner()
third = 4 * sum(one.numel() for one in learner.model.parameters()) // 3
sent, received, sender = b"x" * third, bytearray(third), ThreadPoolExecutor(1)
server, right = socket.create_server(("", 29000)), socket.socket()
while right.connect_ex((f"m{learner.machine % 3 + 1}", 29000)):
    time.sleep(0.05)
left, _ = server.accept()
while True:
    for _ in range(work.SETTINGS["every"]):
        learner.step()
    for _ in range(4 if "tcp" in sys.argv else 0):
        sending = sender.submit(right.sendall, sent)
        if left.recv_into(received, third, socket.MSG_WAITALL) != third:
            sys.exit("the ring is broken")
        sending.result()
    learner.has_exchanged = True
