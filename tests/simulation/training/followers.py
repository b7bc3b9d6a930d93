"""The further processes of a rank, with test doubles of their sockets and of DistributedDataParallel."""

import os
from collections import deque
from types import SimpleNamespace

from training.kernel import kernel

REPLICA = "nexus.torch.core.rank.replica"


class Connection:
    """One end of a socket, which ``peer`` has the other end of."""

    def __init__(self, incoming, outgoing, peer):
        self._incoming, self._outgoing, self._peer = incoming, outgoing, peer

    def send_bytes(self, data):
        self._outgoing.append(data)

    def poll(self, seconds):
        return kernel.wait(lambda: self._incoming or self._peer.status is not None, max(seconds, 0))

    def recv_bytes(self):
        self.poll(float("inf"))
        if not self._incoming:
            raise EOFError
        return self._incoming.popleft()


def connect(leader, followers):
    """Gives the copies of Nexus in these processes what they would read from their environment and their socket."""
    handles = SimpleNamespace(send_handle=lambda end, number, _: end.send_bytes(os.dup(number)))
    handles.recv_handle = Connection.recv_bytes
    replicas = [process.modules[REPLICA].replica for process in (leader, *followers)]
    for number, process in enumerate((leader, *followers)):
        replicas[number].__init__(number, len(replicas))
        replicas[number].connect = lambda *_: None
        process.modules[REPLICA].reduction = handles
        process.modules["nexus.torch.core.data.division"].HAS_PROCESSES = True
        run = process.modules["nexus.torch.core.run"].Run
        run.process, run.processes = number, len(replicas)
    for follower, replica in zip(followers, replicas[1:]):
        for channel in ("_connections", "_report_connections"):
            down, up = deque(), deque()
            getattr(replicas[0], channel).append(Connection(up, down, follower))
            getattr(replica, channel).append(Connection(down, up, leader))


class GradientSum:
    """The collective of a backward pass. It hangs if one process computes a step that another one skips."""

    def __init__(self, size):
        self._size = size
        self._parts = {}  # by the name of the parameter

    def add(self, name, gradient):
        parts = self._parts.setdefault(name, [])
        parts.append(gradient)
        if len(parts) == self._size:
            del self._parts[name]
        kernel.block(lambda: len(parts) == self._size, float("inf"))
        return sum(parts)
