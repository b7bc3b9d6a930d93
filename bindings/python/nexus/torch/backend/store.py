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
from typing import Any

from nexus.communicator import Communicator
from nexus.errors import Error
from nexus.torch.backend.work import dist
from nexus.torch.core.rank import TORCH_VERSION

StoreError: type[Exception] = getattr(dist, "DistStoreError", RuntimeError)

#: A message is a head with the size of its body and a ticket, and then the body with the ticket as its tag. The head of
#: a request has this tag, and that of an answer its ticket. An answer has the ticket after that of its request, because
#: rank 0 gets both from itself.
_REQUESTS = 0
#: After an error the server waits for so many seconds.
_PAUSE = 0.05


def _send(communicator: Communicator, peer: int, tag: int, ticket: int, content: Any) -> None:
    body = pickle.dumps(content)
    communicator.send(array.array("q", [len(body), ticket]), peer, tag, async_op=True)
    communicator.send(body, peer, ticket, async_op=True)


def _receive_body(communicator: Communicator, peer: int, head: array.array[int]) -> Any:
    body = bytearray(head[0])
    communicator.receive(body, peer, head[1])
    return pickle.loads(body)


class StoreTable:
    """The values of one store, with the rules of torch's ``TCPStore``. A method raises KeyError if it must wait."""

    def __init__(self) -> None:
        self._values: dict[str, bytes] = {}

    def set(self, key: str, value: bytes) -> None:
        self._values[key] = value

    def append(self, key: str, value: bytes) -> None:
        self._values[key] = self._values.get(key, b"") + value

    def get(self, keys: list[str]) -> list[bytes]:
        return [self._values[key] for key in keys]

    def wait(self, keys: list[str]) -> None:
        self.get(keys)

    def check(self, keys: list[str]) -> bool:
        return all(key in self._values for key in keys)

    def add(self, key: str, amount: int) -> int:
        total = int(self._values.get(key, b"0")) + amount
        self._values[key] = b"%d" % total
        return total

    def compare_set(self, key: str, expected: bytes, desired: bytes) -> bytes:
        if self._values.get(key, b"") == expected:
            self._values[key] = desired
        return self._values.get(key, expected)

    def delete(self, key: str) -> bool:
        return self._values.pop(key, None) is not None

    def keys(self) -> list[str]:
        return list(self._values)


class _Server:
    def __init__(self, communicator: Communicator):
        self._communicator = communicator
        self._tables: dict[int, StoreTable] = defaultdict(StoreTable)
        self._waiting: list[tuple[int, int, Any]] = []  # peer, ticket, request

    def run(self) -> None:
        while not self._communicator.closed:
            try:
                self._waiting.insert(0, self._receive())
                self._waiting = [entry for entry in self._waiting if not self._answer(*entry)]
            except Error:  # a rank has ended; the others still need the store
                time.sleep(_PAUSE)

    def _receive(self) -> tuple[int, int, Any]:
        head = array.array("q", [0, 0])
        peer = self._communicator.receive(head, None, _REQUESTS)
        return peer, head[1], _receive_body(self._communicator, peer, head)

    def _answer(self, peer: int, ticket: int, request: Any) -> bool:
        number, method, arguments = request
        try:
            answer = getattr(self._tables[number], method)(*arguments)
        except KeyError:
            return False
        except ValueError:
            answer = ValueError(f"cannot add to the value of {arguments[0]!r}: it is not a number")
        _send(self._communicator, peer, ticket + 1, ticket + 1, answer)
        return True


class Connection:
    """The way to the stores of a job. Each ``init_process_group`` gets the next store, which is empty."""

    def __init__(self) -> None:
        self.communicator = Communicator(name="torch.distributed store", timeout=math.inf)
        self.numbers = itertools.count()
        self._tickets = itertools.count(_REQUESTS + 1, 2)
        if self.communicator.rank == 0:
            threading.Thread(target=_Server(self.communicator).run, name="nexus-store", daemon=True).start()

    def ask(self, request: Any, seconds: float | None) -> Any:
        ticket, head = next(self._tickets), array.array("q", [0, 0])
        _send(self.communicator, 0, _REQUESTS, ticket, request)
        self.communicator.receive(head, 0, ticket + 1, async_op=True).wait(seconds)
        return _receive_body(self.communicator, 0, head)


def _encode(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(value)


class Store(dist.Store):  # type: ignore[misc]
    """Like a ``TCPStore``, it is there until rank 0 ends."""

    def __init__(self, connection: Connection):
        super().__init__()
        self._connection, self._number = connection, next(connection.numbers)

    def _ask(self, method: str, *arguments: Any, timeout: timedelta | None = None) -> Any:
        seconds = (self.timeout if timeout is None else timeout).total_seconds() or None
        try:
            answer = self._connection.ask((self._number, method, arguments), seconds)
        except TimeoutError:
            raise StoreError(
                f"store: {method} of {arguments[0] if arguments else 'all'!r} has timed out after {seconds} s"
            ) from None
        except Error as error:
            raise StoreError(f"cannot reach the store on rank 0: {error}") from None
        if isinstance(answer, Exception):
            raise answer
        return answer

    def set(self, key: str, value: str | bytes) -> None:
        self._ask("set", key, _encode(value))

    def append(self, key: str, value: str | bytes) -> None:
        self._ask("append", key, _encode(value))

    def get(self, key: str) -> bytes:
        return self.multi_get([key])[0]

    def multi_get(self, keys: list[str]) -> list[bytes]:
        return list(self._ask("get", keys))

    def add(self, key: str, amount: int) -> int:
        if TORCH_VERSION < (2, 1) and "store_based_barrier_key:" in key:
            # All ranks poll this counter after each new group, and rank 0 may end before the last one has read it.
            if amount:
                self._connection.communicator.barrier(async_op=True).wait(self.timeout.total_seconds() or None)
            return self._connection.communicator.size
        return int(self._ask("add", key, amount))

    def compare_set(self, key: str, expected: str | bytes, desired: str | bytes) -> bytes:
        return bytes(self._ask("compare_set", key, _encode(expected), _encode(desired)))

    def check(self, keys: list[str]) -> bool:
        return bool(self._ask("check", keys))

    def wait(self, keys: list[str], timeout: timedelta | None = None) -> None:
        if timeout is not None and self.check(keys):  # the timeout may be shorter than the way to rank 0
            return
        if timeout == timedelta(0):
            raise StoreError(f"store: wait of {keys!r} has timed out after 0 s")
        self._ask("wait", keys, timeout=timeout)

    def delete_key(self, key: str) -> bool:
        return bool(self._ask("delete", key))

    def list_keys(self) -> list[str]:
        return list(self._ask("keys"))

    def num_keys(self) -> int:
        return len(self.list_keys())

    def has_extended_api(self) -> bool:
        return True

    def clone(self) -> Store:
        return self

    deleteKey, getNumKeys, listKeys = delete_key, num_keys, list_keys  # the names that C++ calls
