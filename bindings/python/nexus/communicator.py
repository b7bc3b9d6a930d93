"""Collectives and messages between any ranks of a job, for numpy arrays, torch tensors and other buffers.

pair = nexus.Communicator([0, 2])         # only these ranks call it
pair.all_reduce(x, "sum")
pair.send(x, 1) if pair.rank == 0 else pair.receive(x, 0)
"""

from __future__ import annotations

import ctypes
import functools
import math
import os
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from nexus import _library
from nexus import group as groups
from nexus._call import _SLICE, Call, Other, Started, wait_for_all
from nexus._staging import Kind, Staging
from nexus.errors import Cancelled, Invalid

#: In the order of ``nexus_reduction_t``.
REDUCTIONS = (*groups.REDUCTIONS, "product", "and", "xor")

_ANY_RANK = -1
_TIMEOUT_MAX = 10 * 365 * 86400
#: Seconds without traffic after which a program that may have failed gives up its open calls.
_PATIENCE = 10.0


def _check_int(what: str, value: int, limit: int) -> int:
    """ctypes would cut off the upper bits."""
    if not 0 <= value < limit:
        raise Invalid(f"{what}: expected a number from 0 to {limit - 1}, found {value}")
    return int(value)


@functools.cache
def _choose(op: str, kind: Kind) -> int:
    number = groups.choose("op", REDUCTIONS, op)
    kind.check_reduction(op)
    return number


class Communicator:
    """Some or all ranks of the job, which exchange data with each other. They need no aggregators.

    ranks: the members, as ranks of the job; None: all. Only members make the communicator. ``rank``, ``root`` and
        ``peer`` are indexes into this list.
    name: tells communicators with the same ranks apart. With equal names, they match in the order of their creation.
    timeout: a call fails after so many seconds without progress. None: as ``NEXUS_TIMEOUT`` says.

    All members must start the same collectives in the same order. If they differ, the calls raise
    :class:`nexus.Invalid`, which names ranks and operations. Calls also fail if a member ends or restarts.

    Arrays are torch tensors, or contiguous objects with the buffer protocol or the CUDA Array Interface. Where a
    method needs one part for each member, pass a list of arrays, which may differ in size, or one array, which is cut
    into equal parts. ``op`` is ``"mean"``, ``"sum"``, ``"product"``, ``"max"``, ``"min"``, ``"and"``, ``"or"`` or
    ``"xor"``. A method returns the array with its result; with ``async_op=True`` it returns a :class:`nexus.Call` at
    once. Any thread may use a communicator.
    """

    def __init__(self, ranks: Iterable[int] | None = None, *, name: str = "default", timeout: float | None = None):
        self._handle = ctypes.c_void_p()
        self._lock = threading.Lock()  # of the handle
        self._group = group = groups.join()
        self.ranks = tuple(
            _check_int("ranks", rank, group.world_size)
            for rank in (range(group.world_size) if ranks is None else ranks)
        )
        """The members, as ranks of the job."""
        self.name = name
        self.size = len(self.ranks)
        self._collectives: set[Call[Any]] = set()  # open ones
        self._sends: set[Call[Any]] = set()
        self._receives: set[Call[Any]] = set()
        self._sequence = 0  # how many collectives have started
        self._handle.value = _library.call(
            "nexus_comm_new", group._live(), name.encode(), (ctypes.c_int * self.size)(*self.ranks), self.size
        )
        group._communicators.add(self)
        self.rank: int = _library.library.nexus_comm_rank(self._handle)
        """The index of this rank in ``ranks``."""
        self.sites: int = _library.library.nexus_comm_sites(self._handle)
        """At how many sites the members run."""
        self.set_timeout(timeout)

    @property
    def workers(self) -> int:
        """On how many workers the members run."""
        with self._lock:
            return int(_library.library.nexus_comm_workers(self._live()))

    def __repr__(self) -> str:
        return f"<nexus.Communicator {self.name!r} of ranks {list(self.ranks)}>"

    def __reduce__(self) -> str:
        raise Invalid("a communicator can't be sent to another process: it belongs to this one")

    def __enter__(self) -> Communicator:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self.flush()
        self.abort()

    def __del__(self) -> None:
        if self._handle:
            self.abort()

    def set_timeout(self, timeout: float | None) -> None:
        """Changes the timeout for later calls."""
        if timeout is not None and not timeout > 0:
            raise Invalid(f"timeout: expected a positive number of seconds, or None, found {timeout}")
        with self._lock:
            _library.library.nexus_comm_set_timeout(self._live(), math.ceil(1000 * min(timeout or 0, _TIMEOUT_MAX)))

    def flush(self) -> None:
        """Waits for open collectives and sends, except for those whose ``wait`` has timed out."""
        wait_for_all(self._collectives)
        wait_for_all(self._sends)

    def _flush_while_data_moves(self) -> bool:
        """Like :meth:`flush`, but gives up calls that no other member answers. Returns whether all have ended."""
        calls = [*self._collectives, *self._sends]
        if not calls:
            return True
        traffic, since = self._group.traffic, time.monotonic()
        for call in calls:
            while not call._wait(_SLICE):
                if traffic != (now := self._group.traffic):
                    traffic, since = now, time.monotonic()
                elif time.monotonic() - since > _PATIENCE:
                    warnings.warn(
                        f"{self!r}: the program ends, and no other member answers its open calls: they are "
                        "cancelled. If it has not failed, wait for them before sys.exit",
                        stacklevel=1,
                    )
                    self.abort()
                    return False
        return True

    def abort(self) -> None:
        """Releases the communicator. Open calls raise :class:`nexus.Cancelled`."""
        if os.getpid() == self._group._pid:
            with self._lock:
                _library.library.nexus_comm_destroy(ctypes.byref(self._handle))

    def close(self) -> None:
        """Does :meth:`flush` and :meth:`abort`. Happens by itself at the end of ``with``, and of the program."""
        self.flush()
        self.abort()

    @property
    def closed(self) -> bool:
        return not self._handle

    def _live(self) -> ctypes.c_void_p:
        if not self._handle:
            raise Cancelled(f"the communicator {self.name!r} of ranks {list(self.ranks)} is closed")
        return self._handle

    def _start(self, function: str, kept: Any, *arguments: Any) -> Started:
        with self._lock:
            return Started(_library.call(function, self._live(), *arguments), (self, kept))

    def _run(self, parts: list[Any], finish: Callable[[], Any], owed: set[Call[Any]], async_op: bool) -> Any:
        call = Call(self._group._watcher, parts, finish, owed)
        return call if async_op else call.wait()

    def _collective(self, function: str, staging: Staging, result: Any, async_op: bool, *arguments: Any) -> Any:
        def finish() -> Any:
            staging.finish()
            return result

        started = self._start(function, staging, *arguments)
        self._sequence += 1
        if async_op:
            return self._run([started], finish, self._collectives, True)
        call = None
        try:
            started.wait(_SLICE)  # most small calls end here, and a Call would slow them down
        finally:
            if started.handle:  # also after Ctrl-C, something must keep the buffers
                call = self._run([started], finish, self._collectives, True)
        return call.wait() if call else finish()

    def _check_own(self, buffers: Any, count: int, what: str) -> None:
        if buffers[self.rank].count != count:
            raise Invalid(
                f"{what} has {count} elements, but the part of this rank ({self.ranks[self.rank]}) has "
                f"{buffers[self.rank].count}"
            )

    # ---- collectives -----------------------------------------------------------------------------------

    def all_reduce(self, array: Any, op: str = "mean", *, async_op: bool = False) -> Any:
        """Replaces the array of each member by the reduction of all members' arrays, element by element."""
        staging = Staging()
        data, count = staging.add(array, True, True)
        return self._collective(
            "nexus_comm_all_reduce",
            staging,
            array,
            async_op,
            data,
            data,
            count,
            staging.kind.type,
            _choose(op, staging.kind),
        )

    def reduce(self, array: Any, op: str = "mean", root: int = 0, *, async_op: bool = False) -> Any:
        """Like :meth:`all_reduce`, but changes only the array of ``root``."""
        staging = Staging()
        data, count = staging.add(array, True, root == self.rank)
        return self._collective(
            "nexus_comm_reduce",
            staging,
            array,
            async_op,
            data,
            data if root == self.rank else None,
            count,
            staging.kind.type,
            _choose(op, staging.kind),
            _check_int("root", root, self.size),
        )

    def reduce_scatter(self, output: Any, inputs: Any, op: str = "mean", *, async_op: bool = False) -> Any:
        """Gives member i the reduction of part i of all members' inputs."""
        staging = Staging()
        parts = staging.add_parts(inputs, self.size, False)
        data, count = staging.add(output, False, True)
        self._check_own(parts, count, "the output of reduce_scatter")
        return self._collective(
            "nexus_comm_reduce_scatter",
            staging,
            output,
            async_op,
            parts,
            data,
            staging.kind.type,
            _choose(op, staging.kind),
        )

    def broadcast(self, array: Any, root: int = 0, *, async_op: bool = False) -> Any:
        """Copies the array of ``root`` into those of all members."""
        staging = Staging()
        data, count = staging.add(array, root == self.rank, root != self.rank)
        return self._collective(
            "nexus_comm_broadcast",
            staging,
            array,
            async_op,
            data,
            count,
            staging.kind.type,
            _check_int("root", root, self.size),
        )

    def all_gather(self, outputs: Any, input: Any, *, async_op: bool = False) -> Any:
        """Copies the input of member i into part i of all members' outputs."""
        staging = Staging()
        data, count = staging.add(input, True, False)
        parts = staging.add_parts(outputs, self.size, True)
        self._check_own(parts, count, "the input of all_gather")
        return self._collective("nexus_comm_all_gather", staging, outputs, async_op, data, parts, staging.kind.type)

    def gather(self, outputs: Any, input: Any, root: int = 0, *, async_op: bool = False) -> Any:
        """Like :meth:`all_gather`, but only ``root`` gets the result. The others may pass None as ``outputs``."""
        staging = Staging()
        data, count = staging.add(input, True, False)
        parts = staging.add_parts(outputs, self.size, True) if root == self.rank else None
        return self._collective(
            "nexus_comm_gather",
            staging,
            outputs,
            async_op,
            data,
            count,
            parts,
            staging.kind.type,
            _check_int("root", root, self.size),
        )

    def scatter(self, output: Any, inputs: Any, root: int = 0, *, async_op: bool = False) -> Any:
        """Copies part i of the inputs of ``root`` into the output of member i. The others may pass None as ``inputs``."""
        staging = Staging()
        parts = staging.add_parts(inputs, self.size, False) if root == self.rank else None
        data, count = staging.add(output, False, True)
        return self._collective(
            "nexus_comm_scatter",
            staging,
            output,
            async_op,
            parts,
            data,
            count,
            staging.kind.type,
            _check_int("root", root, self.size),
        )

    def all_to_all(
        self,
        outputs: Any,
        inputs: Any,
        output_counts: Sequence[int] | None = None,
        input_counts: Sequence[int] | None = None,
        *,
        async_op: bool = False,
    ) -> Any:
        """Copies part j of the inputs of member i into part i of the outputs of member j. Counts cut a single array
        into parts of so many elements."""
        staging = Staging()
        sources = staging.add_parts(inputs, self.size, False, input_counts)
        targets = staging.add_parts(outputs, self.size, True, output_counts)
        return self._collective(
            "nexus_comm_all_to_all", staging, outputs, async_op, sources, targets, staging.kind.type
        )

    def barrier(self, *, async_op: bool = False) -> Any:
        """Waits until every member has called it, and until the earlier collectives of this rank have ended."""
        earlier = [Other(call) for call in list(self._collectives)]
        started = self._start("nexus_comm_barrier", None)
        self._sequence += 1
        return self._run([started, *earlier], lambda: None, self._collectives, async_op)

    # ---- messages --------------------------------------------------------------------------------------

    def send(self, array: Any, peer: int, tag: int = 0, *, async_op: bool = False) -> Any:
        """Sends an array to a member. Messages with one peer and tag arrive in their order. A large one waits for its
        :meth:`receive`."""
        staging = Staging()
        data, count = staging.add(array, True, False)
        started = self._start(
            "nexus_comm_send",
            staging,
            data,
            count,
            staging.kind.type,
            _check_int("peer", peer, self.size),
            _check_int("tag", tag, 2**31),
        )
        return self._run([started], lambda: None, self._sends, async_op)

    def receive(self, array: Any, peer: int | None = None, tag: int = 0, *, async_op: bool = False) -> Any:
        """Receives a message of the array's type and size from ``peer``, or from any member. Returns the sender."""

        def finish() -> int:
            staging.finish()
            return sender.value

        staging, sender = Staging(), ctypes.c_int()
        data, count = staging.add(array, False, True)
        started = self._start(
            "nexus_comm_receive",
            (staging, sender),
            data,
            count,
            staging.kind.type,
            _ANY_RANK if peer is None else _check_int("peer", peer, self.size),
            _check_int("tag", tag, 2**31),
            ctypes.byref(sender),
        )
        return self._run([started], finish, self._receives, async_op)
