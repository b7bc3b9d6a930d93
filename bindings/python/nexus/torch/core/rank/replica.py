"""The processes of a rank that share one model, by DDP or FSDP2. Together they are one learner: a *replica*.

All processes run the same learner. But only process 0, the *leader*, joins the job, reads clocks and writes files. It sends
the result of each such call to the *followers*, so all take the same ways. During a call it can give them *orders*, such as
to copy their shards. Messages pass Unix sockets, and values pass shared memory. So no collective of Nexus can meet one of
the script, and the leader does not wait for a follower in a step.

A rank with one process is a replica without followers. There each call runs as it is.
"""

from __future__ import annotations

import ctypes
import math
import mmap
import os
import pickle
import sys
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from multiprocessing import reduction
from multiprocessing.connection import Client, Connection, Listener
from typing import Any, TypeVar, cast

import torch

from nexus.errors import Error, Invalid, Unavailable

T = TypeVar("T")
#: A place in shared memory: the number of an array, its first element and its length.
Place = tuple[int, int, int]

_NOTICE_S, _FOLLOWER_NOTICE_S = 60.0, 600.0
_REMEDY = "All processes must train the same batches, and all must call run.merge, run.finish and, with FSDP2, run.save"


class Replica:
    """process, size: this process, and how many there are.
    is_stopping: asks whether the rank must stop. Only the leader calls it.
    """

    def __init__(self, process: int, size: int):
        self.process, self.size = process, size
        self.is_stopping: Callable[[], bool] = lambda: False
        self._stopping = False
        self._is_alone = size == 1  # the followers do not run this code
        self._lines: list[Connection] = []  # of the training threads: to each follower, or to the leader
        self._reports: list[Connection] = []  # the same of other threads
        self._handlers: dict[str, Callable[..., Any]] = {"map": self._map}
        self._arrays: list[torch.Tensor] = []

    @property
    def is_alone(self) -> bool:
        """Whether no other process runs the calling code."""
        return self._is_alone

    def has_to_stop(self) -> bool:
        """All processes know it as of the last call, so they stop at the same step."""
        return self.is_stopping() if self._is_alone else self._stopping

    def connect(self, folder: str, attempt: str) -> None:
        """Waits for all processes. folder: of their socket."""
        descriptor = os.open(folder, os.O_PATH)
        address = f"/proc/self/fd/{descriptor}/replica-{attempt}"  # the path of a socket must be short
        try:
            self._lines, self._reports = self._dial(address) if self.process else self._listen(address)
        finally:
            os.close(descriptor)

    def _listen(self, address: str) -> tuple[list[Connection], list[Connection]]:
        with suppress(FileNotFoundError):
            os.unlink(address)
        found: dict[tuple[int, int], Connection] = {}
        with Listener(address, "AF_UNIX", backlog=2 * self.size) as listener:
            while len(found) < 2 * (self.size - 1):
                connection = listener.accept()
                found[connection.recv()] = connection
        return [found[one, 0] for one in range(1, self.size)], [found[one, 1] for one in range(1, self.size)]

    def _dial(self, address: str) -> tuple[list[Connection], list[Connection]]:
        found: list[Connection] = []
        while len(found) < 2:
            try:
                found.append(Client(address, "AF_UNIX"))
                found[-1].send((self.process, len(found) - 1))
            except (FileNotFoundError, ConnectionRefusedError):
                time.sleep(0.01)
        return found[:1], found[1:]

    # ---- messages ----

    def _send(self, lines: list[Connection], *message: Any) -> None:
        data = pickle.dumps(message) if lines else b""
        for line in lines:
            with suppress(ConnectionError):  # the worker ends this process too, and knows the cause
                line.send_bytes(data)

    def _receive(self, line: Connection, process: int, seconds: float = math.inf) -> Any:
        began, notice_s = time.monotonic(), _FOLLOWER_NOTICE_S if self.process else _NOTICE_S
        while not line.poll(min(notice_s, seconds) - (time.monotonic() - began)):
            text = (
                f"process {self.process} has waited {time.monotonic() - began:.0f} s for process {process}. {_REMEDY}"
            )
            if seconds <= notice_s:
                raise Invalid(text)
            print(f"nexus: {text}", file=sys.stderr, flush=True)
            notice_s *= 2
        try:
            return pickle.loads(line.recv_bytes())
        except (EOFError, ConnectionError):
            time.sleep(1)  # so the rank fails with the reason of that process
            if self.process:  # nothing can go on without the leader, and a traceback would hide its reason
                print("nexus: process 0 of this rank has ended", flush=True)
                os._exit(1)
            raise Unavailable(f"process {process} of this rank has ended") from None

    def _check(self, name: str, other: str, process: int) -> None:
        if name != other:
            raise Invalid(
                f"the processes of this rank have taken different ways: process {self.process} is at {name}, and "
                f"process {process} at {other}. {_REMEDY}"
            )

    # ---- calls of all processes ----

    def lead(self, name: str, function: Callable[[], T], seconds: float = math.inf) -> T:
        """Runs a function on the leader. All processes get its result, or its error. seconds: for which a follower waits."""
        if self._is_alone:
            return function()
        if self.process:
            return cast(T, self._follow(name, seconds))
        self._is_alone = True
        try:
            result = function()
        except Error as error:
            self._send(self._lines, "error", name, error)
            raise
        finally:
            self._is_alone = False
        self._stopping = self.is_stopping()
        self._send(self._lines, "result", name, (result, self._stopping))
        return result

    def _follow(self, name: str, seconds: float) -> Any:
        while True:
            kind, other, value = self._receive(self._lines[0], 0, seconds)
            if kind == "error":
                raise value
            if kind == "result":
                self._check(name, other, 0)
                result, self._stopping = value
                return result
            if kind == "order":
                self._handlers[other](*value)
                continue
            try:
                self._send(self._lines, other, self._handlers[other](*value))
            except OSError as error:
                self._send(self._lines, other, error)

    def gather(self, name: str, value: T, seconds: float = math.inf) -> list[T]:
        """Returns the values of all processes. Raises :class:`Invalid` if one does not come within so many seconds."""
        if self.process:
            self._send(self._lines, name, value)
        return self.lead(name, lambda: [value, *self.read_answers(name, seconds)], seconds)

    def mirror(
        self, name: str, make: Callable[[], T], attributes: Collection[str] = (), silent: Collection[str] = ()
    ) -> T:
        """Makes an object on the leader. Its methods are led. attributes: all processes know them as the last such call
        has left them. silent: methods that run on the leader, and return None on followers."""
        return make() if self.size == 1 else cast(T, _Mirror(self, name, make, attributes, silent))

    # ---- orders: the leader gives them inside a call ----

    def serve(self, name: str, handler: Callable[..., Any]) -> None:
        """Says what a follower does for an order."""
        self._handlers[name] = handler

    def order(self, name: str, *arguments: Any, is_question: bool = False) -> None:
        """is_question: the followers answer with the result of their handler."""
        assert self._is_alone and not self.process
        self._send(self._lines, "question" if is_question else "order", name, arguments)

    def read_answers(self, name: str, seconds: float = math.inf) -> list[Any]:
        """Waits for those of all followers. Raises the OSError of a handler."""
        answers = []
        for process, line in enumerate(self._lines, 1):
            other, answer = self._receive(line, process, seconds)
            self._check(name, other, process)
            answers.append(answer)
        for error in (answer for answer in answers if isinstance(answer, OSError)):
            raise error
        return answers

    def ask(self, name: str, *arguments: Any) -> list[Any]:
        self.order(name, *arguments, is_question=True)
        return self.read_answers(name)

    def report(self, value: Any) -> None:
        """A thread of a follower tells a thread of the leader that an order has ended."""
        self._send(self._reports, value)

    def read_reports(self) -> list[Any]:
        return [self._receive(line, process)[0] for process, line in enumerate(self._reports, 1)]

    # ---- shared memory ----

    @torch.inference_mode(False)  # type: ignore[no-untyped-call]
    def new_array(self, count: int) -> torch.Tensor:
        """Returns float32 in main memory that the followers can use too. It has no name, so it ends with the processes.

        It is shared also without followers. A fork copies private pages at once if they are pinned, so each worker of a
        ``DataLoader`` would get a copy."""
        if not count:
            return torch.empty(0, dtype=torch.float32, device="cpu")
        if self.size == 1:
            return torch.frombuffer(mmap.mmap(-1, 4 * count), dtype=torch.float32)
        descriptor = ctypes.CDLL(None).memfd_create(
            b"nexus-replica", 1
        )  # MFD_CLOEXEC; the Python of conda lacks this call
        os.ftruncate(descriptor, 4 * count)
        self.order("map")
        for line in self._lines:
            reduction.send_handle(line, descriptor, 0)
        return self._map(descriptor)

    @torch.inference_mode(False)  # type: ignore[no-untyped-call]
    def _map(self, descriptor: int | None = None) -> torch.Tensor:
        descriptor = reduction.recv_handle(self._lines[0]) if descriptor is None else descriptor
        self._arrays.append(torch.frombuffer(mmap.mmap(descriptor, 0), dtype=torch.float32))
        os.close(descriptor)
        return self._arrays[-1]

    def find_place(self, values: torch.Tensor) -> Place | None:
        """Returns where a part of such an array is. None: the followers cannot see these values."""
        firsts = ((values.data_ptr() - array.data_ptr()) // 4 for array in self._arrays)
        return next(
            (
                (number, first, len(values))
                for number, first in enumerate(firsts)
                if 0 <= first < len(self._arrays[number])
            ),
            None,
        )

    def find_values(self, place: Place) -> torch.Tensor:
        number, first, count = place
        return self._arrays[number][first : first + count]


class _Mirror:
    def __init__(
        self, replica: Replica, name: str, make: Callable[[], Any], attributes: Collection[str], silent: Collection[str]
    ):
        vars(self).update(_replica=replica, _name=name, _real=None, _known=dict.fromkeys(attributes), _silent=silent)
        self._lead(name, lambda: vars(self).update(_real=make()))

    def _lead(self, name: str, function: Callable[[], Any]) -> Any:
        result, known = self._replica.lead(
            name, lambda: (function(), {one: getattr(self._real, one) for one in self._known})
        )
        self._known.update(known)
        return result

    def __setattr__(self, name: str, value: Any) -> None:
        self._lead(
            f"{self._name}.{name}", lambda: self._real.__setattr__(name, value)
        )  # other attributes may follow from it

    def __getattr__(self, name: str) -> Any:
        if self._replica.is_alone:
            return getattr(self._real, name)
        if name in self._known:
            return self._known[name]
        if name in self._silent:
            return (lambda *_, **__: None) if self._replica.process else getattr(self._real, name)
        return lambda *arguments, **options: self._lead(
            f"{self._name}.{name}", lambda: getattr(self._real, name)(*arguments, **options)
        )


#: Whether the job has ``processes``. Then other ranks may have several, also if this one has not.
HAS_PROCESSES = "NEXUS_PROCESSES" in os.environ
#: That of this process.
replica = Replica(int(os.environ.get("NEXUS_PROCESS", "0")), int(os.environ.get("NEXUS_PROCESSES", "1")))
