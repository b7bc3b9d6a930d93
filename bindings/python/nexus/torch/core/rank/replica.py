"""The processes of a rank that share one model, by DDP or FSDP2. Together they are one learner: a *replica*.

All processes run the same learner. But only process 0, the *leader*, joins the job, reads clocks and writes files. It
sends the result of each such call to the *followers*, so all processes take the same branches. During such a call the
leader can give the followers *orders*, such as to copy their shards. Messages travel through Unix sockets, and values
through shared memory. So no collective of Nexus can meet a collective of the script, and the leader does not wait for a
follower in a step.

A rank with one process is a replica without followers. There each call runs directly.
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
from nexus.group import FLOAT32_BYTES

T = TypeVar("T")
#: A place in shared memory: the number of an array, the first element, and the length. It is sent between processes.
Place = tuple[int, int, int]

#: The leader, or a follower, prints a notice when it has waited so long for another process.
_LEADER_NOTICE_S = 60.0
_FOLLOWER_NOTICE_S = 600.0
_CONNECT_RETRY_S = 0.01
#: Each follower has two connections to the leader: for the training threads, and for the background threads.
_TRAINING_CHANNEL = 0
_REPORT_CHANNEL = 1
_CHANNEL_COUNT = 2
_MFD_CLOEXEC = 1
_REMEDY = "All processes must train the same batches, and all must call run.merge, run.finish and, with FSDP2, run.save"


class Replica:
    """The channel between the processes of one rank. Process 0 is the leader, and the others are its followers."""

    def __init__(self, process: int, size: int):
        self.process = process
        self.size = size
        self.is_stopping: Callable[[], bool] = lambda: False  # Asks the job. Only the leader calls it.
        self._shared_stopping = False  # The result of ``is_stopping`` that the leader has last sent.
        self._is_alone = size == 1  # No follower runs the current code.
        # The leader has a connection to each follower in both lists. A follower has only its connection to the leader.
        self._connections: list[Connection] = []  # For the training thread.
        self._report_connections: list[Connection] = []  # For background threads.
        self._handlers: dict[str, Callable[..., Any]] = {"map": self._map_shared_array}
        self._shared_arrays: list[torch.Tensor] = []

    @property
    def is_alone(self) -> bool:
        """Whether no other process runs the calling code: the rank has only one, or the code is inside ``lead``."""
        return self._is_alone

    def has_to_stop(self) -> bool:
        """Returns whether the rank must stop.

        Several processes use the answer that process 0 has last sent them, so that they stop at the same step.
        """
        return self.is_stopping() if self._is_alone else self._shared_stopping

    def connect(self, folder: str, attempt: str) -> None:
        """Connects process 0 of the rank with its other processes, through a Unix socket in this folder. It blocks."""
        folder_descriptor = os.open(folder, os.O_PATH)
        # The path of a socket must be short, so it names the folder by its descriptor.
        address = f"/proc/self/fd/{folder_descriptor}/replica-{attempt}"
        try:
            if self.process == 0:
                self._accept_followers(address)
            else:
                self._connect_to_leader(address)
        finally:
            os.close(folder_descriptor)

    def _accept_followers(self, address: str) -> None:
        """Listens on the socket until each follower has opened both of its connections, and keeps them in order."""
        with suppress(FileNotFoundError):
            os.unlink(address)
        followers = range(1, self.size)
        accepted: dict[tuple[int, int], Connection] = {}
        with Listener(address, "AF_UNIX", backlog=_CHANNEL_COUNT * self.size) as listener:
            while len(accepted) < _CHANNEL_COUNT * len(followers):
                connection = listener.accept()
                process, channel = connection.recv()
                accepted[process, channel] = connection
        self._connections = [accepted[process, _TRAINING_CHANNEL] for process in followers]
        self._report_connections = [accepted[process, _REPORT_CHANNEL] for process in followers]

    def _connect_to_leader(self, address: str) -> None:
        """Opens this follower's two connections to the leader, and identifies each. Retries until it listens."""
        connections: list[Connection] = []
        while len(connections) < _CHANNEL_COUNT:
            channel = len(connections)
            try:
                connections.append(Client(address, "AF_UNIX"))
                connections[channel].send((self.process, channel))
            except (FileNotFoundError, ConnectionRefusedError):
                time.sleep(_CONNECT_RETRY_S)
        self._connections = [connections[_TRAINING_CHANNEL]]
        self._report_connections = [connections[_REPORT_CHANNEL]]

    # ---- messages ----

    def _send(self, connections: list[Connection], *message: Any) -> None:
        """Pickles the message once, and sends it through each connection. Ignores a peer that has ended."""
        data = pickle.dumps(message) if connections else b""
        for connection in connections:
            # If a peer has ended, the worker ends this process too, and the worker knows the cause.
            with suppress(ConnectionError):
                connection.send_bytes(data)

    def _receive(self, connection: Connection, sender: int, timeout_s: float = math.inf) -> Any:
        """Waits for the next message of the process ``sender``, and prints notices at growing intervals meanwhile.

        Raises :class:`Invalid` after the timeout. If the sender has ended, the leader raises :class:`Unavailable`, and
        a follower exits.
        """
        began = time.monotonic()
        notice_s = _LEADER_NOTICE_S if self.process == 0 else _FOLLOWER_NOTICE_S
        while not connection.poll(min(notice_s, timeout_s) - (time.monotonic() - began)):
            waited_s = time.monotonic() - began
            text = f"process {self.process} has waited {waited_s:.0f} s for process {sender}. {_REMEDY}"
            if timeout_s <= notice_s:
                raise Invalid(text)
            print(f"nexus: {text}", file=sys.stderr, flush=True)
            notice_s *= 2
        try:
            return pickle.loads(connection.recv_bytes())
        except (EOFError, ConnectionError):
            time.sleep(1)  # The sender must exit first, so that the rank fails with the sender's reason.
            if self.process != 0:
                # Nothing can go on without the leader, and a traceback would hide the leader's reason.
                print("nexus: process 0 of this rank has ended", flush=True)
                os._exit(1)
            raise Unavailable(f"process {sender} of this rank has ended") from None

    def _require_same_call(self, own_call: str, other_call: str, other_process: int) -> None:
        """Raises :class:`Invalid` if another process is in a different call than this process."""
        if own_call != other_call:
            raise Invalid(
                f"the processes of this rank have taken different ways: process {self.process} is at {own_call}, and "
                f"process {other_process} at {other_call}. {_REMEDY}"
            )

    # ---- calls that all processes make ----

    def lead(self, name: str, function: Callable[[], T], seconds: float = math.inf) -> T:
        """Runs a function only on the leader, and gives all processes its result, or its error of Nexus.

        Args:
            name: Identifies the call, so that a process which has taken another branch is detected.
            seconds: How long a follower waits for a message of the leader.
        """
        if self._is_alone:
            return function()
        if self.process != 0:
            return cast(T, self._serve_until_result(name, seconds))
        self._is_alone = True  # Nested calls run directly, because the followers do not run the function.
        try:
            result = function()
        except Error as error:
            self._send(self._connections, "error", name, error)
            raise
        finally:
            self._is_alone = False
        self._shared_stopping = self.is_stopping()
        self._send(self._connections, "result", name, (result, self._shared_stopping))
        return result

    def _serve_until_result(self, call_name: str, timeout_s: float) -> Any:
        """Runs the handlers that process 0 asks for, until process 0 sends its call's result or error."""
        while True:
            message_type, name, payload = self._receive(self._connections[0], sender=0, timeout_s=timeout_s)
            if message_type == "error":
                raise payload
            if message_type == "result":
                self._require_same_call(call_name, name, other_process=0)
                result, self._shared_stopping = payload
                return result
            if message_type == "order":
                self._handlers[name](*payload)
                continue
            # The message is a question, so the leader waits for the handler's result.
            try:
                self._send(self._connections, name, self._handlers[name](*payload))
            except OSError as error:
                self._send(self._connections, name, error)

    def gather(self, name: str, value: T, seconds: float = math.inf) -> list[T]:
        """Returns the values of all processes of the rank, in their order, to each process (an all-gather).

        Raises :class:`Invalid` if a process does not make this call within so many seconds.
        """
        if self.process != 0:
            self._send(self._connections, name, value)
        return self.lead(name, lambda: [value, *self.read_answers(name, seconds)], seconds)

    def mirror(
        self, name: str, make: Callable[[], T], attributes: Collection[str] = (), silent: Collection[str] = ()
    ) -> T:
        """Creates an object on the leader, and returns a proxy for it to every process.

        The proxy's methods run on the leader, and give all processes the result. A rank with one process gets the
        object itself.

        Args:
            attributes: The attributes that all processes can read. Each call through the proxy updates them.
            silent: The methods that run on the leader without a message. On a follower they return None.
        """
        if self.size == 1:
            return make()
        return cast(T, _Mirror(self, name, make, attributes, silent))

    # ---- orders, which the leader gives inside a call of ``lead`` ----

    def serve(self, name: str, handler: Callable[..., Any]) -> None:
        """Registers the handler that this process runs when process 0 of its rank calls ``order`` with this name."""
        self._handlers[name] = handler

    def order(self, name: str, *arguments: Any, is_question: bool = False) -> None:
        """Makes the followers run their handler of this name, without waiting. Call it inside ``lead``.

        Args:
            is_question: The followers send back the results of their handlers, which ``read_answers`` must read.
        """
        assert self._is_alone and self.process == 0
        message_type = "question" if is_question else "order"
        self._send(self._connections, message_type, name, arguments)

    def read_answers(self, name: str, seconds: float = math.inf) -> list[Any]:
        """Waits on the leader for each follower's answer to the call or question ``name``, and returns the answers.

        If a follower's handler has raised ``OSError``, that error is raised here after all answers are read.
        """
        answers = []
        for follower, connection in enumerate(self._connections, start=1):
            answered_name, answer = self._receive(connection, follower, seconds)
            self._require_same_call(name, answered_name, follower)
            answers.append(answer)
        for answer in answers:
            if isinstance(answer, OSError):
                raise answer
        return answers

    def ask(self, name: str, *arguments: Any) -> list[Any]:
        """Makes the followers run their handler of this name, and returns their results to the leader."""
        self.order(name, *arguments, is_question=True)
        return self.read_answers(name)

    def report(self, value: Any) -> None:
        """Tells process 0, from a background thread, the result of work that it has ordered. See ``read_reports``."""
        self._send(self._report_connections, value)

    def read_reports(self) -> list[Any]:
        """Waits in a background thread of process 0 until all other processes call ``report``. Returns their values."""
        values = []
        for follower, connection in enumerate(self._report_connections, start=1):
            (value,) = self._receive(connection, follower)
            values.append(value)
        return values

    # ---- shared memory ----

    @torch.inference_mode(False)  # type: ignore[no-untyped-call]
    def new_array(self, count: int) -> torch.Tensor:
        """Allocates ``count`` float32 values in shared main memory, which the followers map too.

        The memory has no name, so it disappears with the processes. It is shared even without followers: a fork copies
        private pages at once if they are pinned, so each worker of a ``DataLoader`` would get a copy.
        """
        if not count:
            return torch.empty(0, dtype=torch.float32, device="cpu")
        size_bytes = FLOAT32_BYTES * count
        if self.size == 1:
            return torch.frombuffer(mmap.mmap(-1, size_bytes), dtype=torch.float32)
        # The Python of conda lacks os.memfd_create.
        descriptor = ctypes.CDLL(None).memfd_create(b"nexus-replica", _MFD_CLOEXEC)
        os.ftruncate(descriptor, size_bytes)
        self.order("map")
        for connection in self._connections:
            reduction.send_handle(connection, descriptor, 0)
        return self._map_shared_array(descriptor)

    @torch.inference_mode(False)  # type: ignore[no-untyped-call]
    def _map_shared_array(self, descriptor: int | None = None) -> torch.Tensor:
        """Maps a file in shared memory as the next shared array, and closes its descriptor.

        A follower passes no descriptor, and receives it from the leader.
        """
        if descriptor is None:
            descriptor = reduction.recv_handle(self._connections[0])
        array = torch.frombuffer(mmap.mmap(descriptor, 0), dtype=torch.float32)
        self._shared_arrays.append(array)
        os.close(descriptor)
        return array

    def find_place(self, values: torch.Tensor) -> Place | None:
        """Returns where these values are in the shared arrays, in a form that a follower can pass to ``find_values``.

        Returns None if the values are in no shared array, so that the followers cannot see them.
        """
        for array_number, array in enumerate(self._shared_arrays):
            first_element = (values.data_ptr() - array.data_ptr()) // FLOAT32_BYTES
            if 0 <= first_element < len(array):
                return array_number, first_element, len(values)
        return None

    def find_values(self, place: Place) -> torch.Tensor:
        """Returns this process's view of the shared memory at a place that ``find_place`` has returned."""
        array_number, first_element, count = place
        return self._shared_arrays[array_number][first_element : first_element + count]


class _Mirror:
    """A proxy, in each process of a replica, for an object that exists only on the leader. See ``Replica.mirror``."""

    def __init__(
        self, replica: Replica, name: str, make: Callable[[], Any], attributes: Collection[str], silent: Collection[str]
    ):
        # An ordinary assignment would go through __setattr__ to the real object.
        vars(self).update(
            _replica=replica,
            _name=name,
            _real=None,
            _mirrored_attributes=dict.fromkeys(attributes),
            _silent_methods=silent,
        )
        self._run_on_leader(name, lambda: vars(self).update(_real=make()))

    def _run_on_leader(self, name: str, function: Callable[[], Any]) -> Any:
        """Runs a function on the leader. All processes get its result, and the current mirrored attributes."""

        def call_and_read_attributes() -> tuple[Any, dict[str, Any]]:
            result = function()
            return result, {attribute: getattr(self._real, attribute) for attribute in self._mirrored_attributes}

        result, attributes = self._replica.lead(name, call_and_read_attributes)
        self._mirrored_attributes.update(attributes)
        return result

    def __setattr__(self, name: str, value: Any) -> None:
        """Sets an attribute of the real object, and updates all mirrored attributes, because they may depend on it."""
        self._run_on_leader(f"{self._name}.{name}", lambda: self._real.__setattr__(name, value))

    def __getattr__(self, name: str) -> Any:
        """Returns the local copy of a mirrored attribute, or a function that calls the method on the leader."""
        if self._replica.is_alone:  # Only the leader runs this code.
            return getattr(self._real, name)
        if name in self._mirrored_attributes:
            return self._mirrored_attributes[name]
        if name in self._silent_methods:
            if self._replica.process == 0:
                return getattr(self._real, name)
            return lambda *_, **__: None

        def call_on_leader(*arguments: Any, **options: Any) -> Any:
            return self._run_on_leader(f"{self._name}.{name}", lambda: getattr(self._real, name)(*arguments, **options))

        return call_on_leader


#: Whether the job has ``processes``. Then other ranks may have several processes, even if this rank has only one.
HAS_PROCESSES = "NEXUS_PROCESSES" in os.environ
#: The replica to which this process belongs.
replica = Replica(int(os.environ.get("NEXUS_PROCESS", "0")), int(os.environ.get("NEXUS_PROCESSES", "1")))
