"""The key-value store of torch.distributed, over a communicator. A thread of rank 0 has the values."""

from __future__ import annotations

import array
import itertools
import math
import pickle
import threading
import time
from collections import defaultdict
from datetime import timedelta
from typing import Any, NamedTuple

from nexus.communicator import Communicator
from nexus.errors import Error
from nexus.torch.backend.work import dist
from nexus.torch.core.rank import TORCH_VERSION

StoreError: type[Exception] = getattr(dist, "DistStoreError", RuntimeError)

#: A message has two pieces. Its head has the size of the body and a ticket. Its body has the ticket as its tag.
#: The head of a request has the tag below, and the head of an answer has its ticket as the tag. The ticket of an answer
#: is the ticket of its request plus 1, because rank 0 receives both messages from itself.
_REQUEST_TAG = 0
#: The server waits so long after an error.
_ERROR_PAUSE_SECONDS = 0.05


class _PendingRequest(NamedTuple):
    """A request that the server has not answered yet. Its body has the number of a store, a method and arguments."""

    peer: int
    ticket: int
    body: Any


def _make_head(body_size: int = 0, ticket: int = 0) -> array.array[int]:
    """Returns the head of a message. Without arguments, it returns a buffer in which to receive a head."""
    return array.array("q", [body_size, ticket])


def _send_message(communicator: Communicator, peer: int, head_tag: int, ticket: int, content: Any) -> None:
    """Sends a pickled object without waiting: first a head with its size, then the body with the ticket as its tag.

    Args:
        ticket: A number that tells this message from the others between the two ranks.
    """
    body = pickle.dumps(content)
    communicator.send(_make_head(len(body), ticket), peer, head_tag, async_op=True)
    communicator.send(body, peer, ticket, async_op=True)


def _receive_body(communicator: Communicator, peer: int, head: array.array[int]) -> Any:
    """Receives and unpickles the body of the message whose head has arrived."""
    body_size, ticket = head
    body = bytearray(body_size)
    communicator.receive(body, peer, ticket)
    return pickle.loads(body)


class StoreTable:
    """The values of one store on the server, with the rules of torch's ``TCPStore``.

    Requests name these methods as strings. A method raises KeyError if its request must wait for a key.
    """

    def __init__(self) -> None:
        self._values: dict[str, bytes] = {}

    def set(self, key: str, value: bytes) -> None:
        self._values[key] = value

    def append(self, key: str, value: bytes) -> None:
        self._values[key] = self._values.get(key, b"") + value

    def get(self, keys: list[str]) -> list[bytes]:
        """Returns the values of the keys. Raises KeyError if a key is missing, so that the request waits."""
        return [self._values[key] for key in keys]

    def wait(self, keys: list[str]) -> None:
        """Raises KeyError if a key is missing, so that the server answers only when all keys are set."""
        self.get(keys)

    def check(self, keys: list[str]) -> bool:
        return all(key in self._values for key in keys)

    def add(self, key: str, amount: int) -> int:
        """Adds to a counter that is stored as decimal text, and returns its new value. A missing key counts as 0."""
        total = int(self._values.get(key, b"0")) + amount
        self._values[key] = b"%d" % total
        return total

    def compare_set(self, key: str, expected: bytes, desired: bytes) -> bytes:
        """Sets a key if it has the expected value. A missing key counts as empty.

        Returns the value of the key afterwards, or ``expected`` if the key is still missing.
        """
        if self._values.get(key, b"") == expected:
            self._values[key] = desired
        return self._values.get(key, expected)

    def delete(self, key: str) -> bool:
        return self._values.pop(key, None) is not None

    def keys(self) -> list[str]:
        return list(self._values)


class _StoreServer:
    """Answers the requests of all ranks for all stores of a job. It runs in a thread of rank 0."""

    def __init__(self, communicator: Communicator):
        self._communicator = communicator
        self._tables: dict[int, StoreTable] = defaultdict(StoreTable)
        self._pending: list[_PendingRequest] = []

    def run(self) -> None:
        """Serves requests until the communicator is closed. After each new request, retries those that wait."""
        while not self._communicator.closed:
            try:
                # The new request comes first, because it may set a key that the earlier requests wait for.
                self._pending.insert(0, self._receive_request())
                self._pending = [request for request in self._pending if not self._try_to_answer(request)]
            except Error:
                # A rank has ended. The other ranks still need the store.
                time.sleep(_ERROR_PAUSE_SECONDS)

    def _receive_request(self) -> _PendingRequest:
        """Waits for the next request of any rank."""
        head = _make_head()
        peer = self._communicator.receive(head, peer=None, tag=_REQUEST_TAG)
        _, ticket = head
        return _PendingRequest(peer, ticket, _receive_body(self._communicator, peer, head))

    def _try_to_answer(self, request: _PendingRequest) -> bool:
        """Runs a request on its store, and sends the answer. Returns False if the request must wait for a key."""
        store_number, method, arguments = request.body
        try:
            answer = getattr(self._tables[store_number], method)(*arguments)
        except KeyError:
            return False
        except ValueError:
            answer = ValueError(f"cannot add to the value of {arguments[0]!r}: it is not a number")
        answer_ticket = request.ticket + 1
        _send_message(self._communicator, request.peer, head_tag=answer_ticket, ticket=answer_ticket, content=answer)
        return True


class StoreConnection:
    """A rank's connection to the store server. On rank 0, it also starts that server.

    Attributes:
        store_numbers: Numbers the stores. Each ``init_process_group`` gets the next store, which is empty.
    """

    def __init__(self) -> None:
        self.communicator = Communicator(name="torch.distributed store", timeout=math.inf)
        self.store_numbers = itertools.count()
        # Each request needs two tickets: its own, and the next ticket for its answer.
        self._tickets = itertools.count(start=_REQUEST_TAG + 1, step=2)
        if self.communicator.rank == 0:
            threading.Thread(target=_StoreServer(self.communicator).run, name="nexus-store", daemon=True).start()

    def request(self, body: Any, timeout_seconds: float | None) -> Any:
        """Sends a request to the server on rank 0, and returns the answer. Raises TimeoutError if it comes too late."""
        ticket = next(self._tickets)
        answer_head = _make_head()
        _send_message(self.communicator, peer=0, head_tag=_REQUEST_TAG, ticket=ticket, content=body)
        self.communicator.receive(answer_head, 0, ticket + 1, async_op=True).wait(timeout_seconds)
        return _receive_body(self.communicator, peer=0, head=answer_head)


def _encode(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)


class Store(dist.Store):  # type: ignore[misc]
    """A key-value store of torch.distributed whose values are on rank 0. Like a ``TCPStore``, it ends with rank 0."""

    def __init__(self, connection: StoreConnection):
        """Opens the next, empty store on the server of rank 0, to which ``connection`` leads."""
        super().__init__()
        self._connection = connection
        self._store_number = next(connection.store_numbers)

    def _call_server(self, method: str, *arguments: Any, timeout: timedelta | None = None) -> Any:
        """Calls a method of this store's ``StoreTable`` on rank 0, and returns its result or raises its error."""
        if timeout is None:
            timeout = self.timeout
        # A timeout of zero means no timeout.
        seconds = timeout.total_seconds() or None
        try:
            answer = self._connection.request((self._store_number, method, arguments), seconds)
        except TimeoutError:
            keys = arguments[0] if arguments else "all"
            raise StoreError(f"store: {method} of {keys!r} has timed out after {seconds} s") from None
        except Error as error:
            raise StoreError(f"cannot reach the store on rank 0: {error}") from None
        if isinstance(answer, Exception):
            raise answer
        return answer

    def set(self, key: str, value: str | bytes) -> None:
        self._call_server("set", key, _encode(value))

    def append(self, key: str, value: str | bytes) -> None:
        self._call_server("append", key, _encode(value))

    def get(self, key: str) -> bytes:
        return self.multi_get([key])[0]

    def multi_get(self, keys: list[str]) -> list[bytes]:
        return list(self._call_server("get", keys))

    def add(self, key: str, amount: int) -> int:
        """Adds to a counter, and returns its new value. For the barrier of an old torch, it runs a real barrier."""
        if TORCH_VERSION < (2, 1) and "store_based_barrier_key:" in key:
            # All ranks poll this counter after each new group, and rank 0 may end before the last one has read it.
            if amount:
                self._connection.communicator.barrier(async_op=True).wait(self.timeout.total_seconds() or None)
            return self._connection.communicator.size
        return int(self._call_server("add", key, amount))

    def compare_set(self, key: str, expected: str | bytes, desired: str | bytes) -> bytes:
        return bytes(self._call_server("compare_set", key, _encode(expected), _encode(desired)))

    def check(self, keys: list[str]) -> bool:
        return bool(self._call_server("check", keys))

    def wait(self, keys: list[str], timeout: timedelta | None = None) -> None:
        """Waits until all keys are set. Raises ``StoreError`` after the timeout."""
        # Check first without the timeout, which may be shorter than a round trip to rank 0.
        if timeout is not None and self.check(keys):
            return
        if timeout == timedelta(0):
            raise StoreError(f"store: wait of {keys!r} has timed out after 0 s")
        self._call_server("wait", keys, timeout=timeout)

    def delete_key(self, key: str) -> bool:
        return bool(self._call_server("delete", key))

    def list_keys(self) -> list[str]:
        return list(self._call_server("keys"))

    def num_keys(self) -> int:
        return len(self.list_keys())

    def has_extended_api(self) -> bool:
        """Tells torch that this store supports ``append`` and ``multi_get``."""
        return True

    def clone(self) -> Store:
        """Returns the store itself. Threads can share it, because each answer finds its request by a unique number."""
        return self

    # C++ calls these methods by other names.
    deleteKey = delete_key
    getNumKeys = num_keys
    listKeys = list_keys
