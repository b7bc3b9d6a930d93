"""The group of a job: collectives, parameters and metrics, for numpy arrays and torch tensors.

    import nexus
    group = nexus.join()
    group.all_reduce(x)                       # x is now the mean of all ranks' x
    call = group.all_reduce(x, async_op=True) # continue, then call.wait() or: await call
"""

from __future__ import annotations

import atexit
import ctypes
import dis
import json
import math
import os
import sys
import threading
import warnings
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple

from nexus import _gpu, _library
from nexus._buffer import TYPES, Memory, array_like, array_of, is_tensor, memory_of, numbers, raw_memory
from nexus._call import Call, Started, StartedMerge, Watcher, wait_for_all
from nexus.errors import Invalid, NoAggregators, NotFound, Unavailable

#: In the order of ``nexus.h``.
REDUCTIONS = ("sum", "mean", "max", "or", "min")
IN_STEPS, IN_EXCHANGE, BETWEEN_STEPS, SKIPPING = range(4)  # for Group.set_activity
CODECS = ("auto", "none", "bfloat16", "float16", "int8", "int4", "top_k", "int2")
MERGE_CODECS = CODECS
BASE_BLOCK = 65536  # NEXUS_BASE_BLOCK of nexus.h
FLOAT32_BYTES = 4
OPTIMIZERS = ("sgd", "nesterov", "adam", "adamw")

_INT32 = list(TYPES).index("int32")
_EXIT_REFUSED = 78  # GANG_EXIT_REFUSED of actors/protocol/rules/gang.h


def choose(what: str, names: Sequence[str], name: str) -> int:
    """Returns the place of a name in ``names``. Raises :class:`Invalid` if it is not there."""
    if name not in names:
        raise Invalid(f"{what}: expected {', '.join(names)}, found {name!r}")
    return names.index(name)


def _find_first_step(attempt: int, variables: Mapping[str, str]) -> int:
    """If all ranks have restarted together, the aggregators still have the results of the former processes: higher
    steps keep them apart. That happens only with ``launch: torchrun``."""
    if "PET_NODE_RANK" not in variables:
        return 0
    if variables.get("TORCHELASTIC_RUN_ID") == variables.get("NEXUS_JOB_ID"):
        return attempt << 40
    # A torchrun in the command has replaced these variables. It counts only the restarts that it has made itself.
    return (attempt << 48) + (int(variables.get("TORCHELASTIC_RESTART_COUNT", 0)) << 40)


class Merged(NamedTuple):
    """What has become of a merge."""

    version: int
    """Of the base. In an elastic job: the lowest one of its chunks."""
    late: bool
    """A part of the difference counts only in the next round."""
    rejected: bool
    """A part does not count, because the base was more than 4 versions old."""


class _Tensor:
    """An array that is registered with libnexus. Without memory, Nexus allocates it."""

    def __init__(self, group: Group, name: str, type: int, shape: Sequence[int], memory: Memory | None):
        arguments: list[Any] = [group._live(), name.encode(), type, (ctypes.c_size_t * len(shape))(*shape), len(shape),
                                memory.address if memory else None]
        self._group = group
        self.copy: _Copy | None = None
        """What is registered in place of the program's array."""
        if memory and memory.stream is not None:
            handle = _library.call("nexus_tensor_new_on_gpu", *arguments, memory.stream)
        else:
            handle = _library.call("nexus_tensor_new", *arguments)
        self.handle = ctypes.c_void_p(handle)

    def write_back(self) -> None:
        """Gives the program's array the result."""
        if self.copy:
            self.copy.write_back()

    def __del__(self) -> None:
        if self._group._handle and hasattr(self, "handle"):
            _library.library.nexus_tensor_destroy(ctypes.byref(self.handle))


class _Copy:
    """A copy in main memory of an array, whose size is a multiple of 4 bytes."""

    def __init__(self, array: Any, memory: Memory):
        self._on_gpu = array if memory.stream is not None else None
        self._host = array if self._on_gpu is None else _gpu.download(array)
        self._address, self._size = raw_memory(self._host)
        self._room = ctypes.create_string_buffer((self._size + 3) // 4 * 4) if self._size % 4 else None
        self.memory = Memory(self._address, self._size)
        if self._room:
            ctypes.memmove(self._room, self._address, self._size)
            self.memory = Memory(ctypes.addressof(self._room), len(self._room))

    def write_back(self) -> None:
        if self._room:
            ctypes.memmove(self._address, self._room, self._size)
        if self._on_gpu is not None:
            _gpu.upload(self._on_gpu, self._host)


class Group:
    """The ranks of the job that this process belongs to. Make it with :func:`join`.

    Its methods may be called from any thread. Arrays are contiguous: torch tensors, numpy arrays, or anything with
    the buffer protocol. They may be on an NVIDIA GPU: torch tensors, or anything with the CUDA Array Interface. They
    are used in place. With ``async_op=True`` a method
    returns a :class:`Call` at once, and many calls can be open.

    ``name`` and ``step`` identify a call on all ranks. Each name has steps of its own, which must grow. At most
    two calls of a name travel at the same time, so give tensors that travel together different names.
    Without a step, the calls are counted; a rank that restarts then begins with 1 again, so programs that must
    survive a restart pass the step.

    ``codec`` says how float32 is encoded on the way to other workers: ``"none"``, ``"bfloat16"``,
    ``"float16"``, ``"int8"``, ``"int4"``, ``"int2"`` or ``"top_k"``. ``"auto"``: as the job file says. Only
    :meth:`merge` has 2 bits: other calls use ``"int4"`` for ``"int2"``. Calls with a higher ``priority`` go first.
    """

    def __init__(self) -> None:
        self._counters: dict[str, int] = {}
        self._lock = threading.Lock()
        self._pid = os.getpid()
        self._communicators: weakref.WeakSet[Any] = weakref.WeakSet()
        self._bases: dict[str, Any] = {}  # libnexus reads them between calls
        self._handle: int | None = _library.call("nexus_join")
        library = _library.library
        self._watcher = Watcher(library.nexus_fd(self._handle))
        self.rank: int = library.nexus_rank(self._handle)
        self.world_size: int = library.nexus_world_size(self._handle)
        self.attempt: int = library.nexus_attempt(self._handle)
        """How often this rank was started before: 0 at first."""
        self._first = _find_first_step(self.attempt, os.environ)
        self.min_ranks: int = library.nexus_min_ranks(self._handle)
        """``gang.min`` of an elastic job, whose ``world_size`` is ``gang.max``. 0: the job is not elastic."""
        self.job: str = library.nexus_job(self._handle).decode()

    def __repr__(self) -> str:
        return f"<nexus.Group {self.job} rank {self.rank} of {self.world_size}>"

    def __reduce__(self) -> str:
        raise Invalid("a group can't be sent to another process: it belongs to this one")

    def _live(self) -> int:
        if self._handle is None:
            raise Unavailable("this process has left the group")
        return self._handle

    # ---- calls ---------------------------------------------------------------------------------------

    def _register_copy(self, name: str, type: int, shape: Sequence[int], array: Any, memory: Memory) -> _Tensor:
        copy = _Copy(array, memory)
        tensor = _Tensor(self, name, type, shape, copy.memory)
        tensor.copy = copy
        return tensor

    def _register(self, name: str, type: int, shape: Sequence[int], array: Any, memory: Memory) -> _Tensor:
        """Registers an array, or a copy of a torch tensor on a GPU that the module for GPUs cannot use."""
        try:
            return _Tensor(self, name, type, shape, memory)
        except Unavailable as error:
            if memory.stream is None or not is_tensor(array) or self._handle is None:
                raise
            warnings.warn(f"tensors on GPUs are exchanged through main memory, which is slower: {error}")
        return self._register_copy(name, type, shape, array, memory)

    def uses_in_place(self, array: Any) -> bool:
        """Returns whether calls use this array where it is. A torch tensor on a GPU is copied to main memory and
        back if the module for GPUs is missing, or does not support that GPU."""
        return self._register("memory", _INT32, [1], array, memory_of(array)).copy is None

    def _start(self, function: str, name: str, step: int | None, tensor: _Tensor, *arguments: Any) -> Started:
        """Starts a collective of libnexus."""
        key = f"{function} {name}"
        with self._lock:  # steps must begin in their order
            number = self._counters.get(key, 0) + 1 if step is None else step
            handle = _library.call(f"nexus_start_{function}", tensor.handle, self._first + number, *arguments)
            self._counters[key] = number
        return Started(handle, [tensor])

    def _call(self, started: Started, finish: Callable[[], Any], async_op: bool,
              output: _Tensor | None = None) -> Any:
        def end() -> Any:
            if output:
                output.write_back()
            return finish()

        call = Call(self._watcher, [started], end)
        return call if async_op else call.wait()

    def zeros(self, shape: int | Sequence[int], dtype: Any = "float32") -> Any:
        """Returns an array of zeros in memory that this machine's aggregators can read, so calls with it are
        faster. With a ``dtype`` of torch it is a tensor, otherwise a numpy array."""
        sizes = (shape,) if isinstance(shape, int) else tuple(shape)
        kind = str(getattr(dtype, "__name__", dtype)).removeprefix("torch.")
        type = choose("dtype", list(TYPES), kind)
        tensor = _Tensor(self, "memory", type, sizes, None)
        size = math.prod(sizes) * (8 if kind.endswith("64") else 2 if kind.endswith("16") else 4)
        address = _library.library.nexus_tensor_data(tensor.handle)
        memory: Any = (ctypes.c_char * size).from_address(address)
        memory.tensor = tensor  # lives as long as the array
        return array_of(memory, kind, sizes, "torch" in str(dtype))

    def all_reduce(self, array: Any, op: str = "mean", *, name: str = "all_reduce", step: int | None = None,
                   weight: float = 1.0, priority: int = 0, codec: str = "auto", async_op: bool = False) -> Any:
        """Replaces the array of each rank by the ``"mean"``, ``"sum"``, ``"max"`` or ``"min"`` of all ranks'
        arrays, element by element, and returns it. The shapes must be equal. The types are float32, float64,
        float16, bfloat16, int32 and int64. In a mean, each rank's array counts with its ``weight``."""
        memory, type, shape = numbers(array)
        options = _library.Options(choose("op", REDUCTIONS, op), weight, priority,
                                   choose("codec", CODECS, codec))
        tensor = self._register(name, type, shape, array, memory)
        started = self._start("all_reduce", name, step, tensor, ctypes.byref(options))
        return self._call(started, lambda: array, async_op, tensor)

    def all_gather(self, array: Any, *, name: str = "all_gather", step: int | None = None,
                   async_op: bool = False) -> Any:
        """Returns a new array with the arrays of all ranks, in the order of ranks: its shape is
        ``(world_size, *array.shape)``. The arrays may have any type of numbers. Their shapes and
        types must be equal. For a torch tensor or a CuPy array on a GPU, the result is on the GPU; for
        other arrays there, it is a numpy array."""
        on_gpu = array if memory_of(array).stream is not None else None
        if on_gpu is not None:
            array = _gpu.download(array)
        address, size = raw_memory(array)
        words = (self.world_size * size + 3) // 4 + 1
        room = bytearray(words * 4)
        start = ctypes.addressof(ctypes.c_char.from_buffer(room))
        if size:
            ctypes.memmove(start + self.rank * size, address, size)
        tensor = _Tensor(self, name, _INT32, [words], Memory(start, 4 * words))
        options = _library.Options(REDUCTIONS.index("or"))
        started = self._start("all_reduce", name, step, tensor, ctypes.byref(options))

        def finish() -> Any:
            gathered = array_like(array, room, self.world_size)
            return gathered if on_gpu is None else _gpu.convert_like(on_gpu, gathered)

        return self._call(started, finish, async_op)

    def broadcast(self, array: Any, root: int = 0, *, name: str = "broadcast", step: int | None = None,
                  priority: int = 0, async_op: bool = False) -> Any:
        """Copies the array of rank ``root`` into those of all ranks, and returns it. The array may
        have any type of numbers."""
        memory = memory_of(array, writable=True)
        register = self._register_copy if memory.size % 4 else self._register
        tensor = register(name, _INT32, [(memory.size + 3) // 4], array, memory)
        return self._call(self._start("broadcast", name, step, tensor, root), lambda: array, async_op, tensor)

    def barrier(self, *, step: int | None = None, async_op: bool = False) -> Any:
        """Waits until every rank has called it."""
        room = (ctypes.c_int32 * 1)()
        tensor = _Tensor(self, "barrier", _INT32, [1], Memory(ctypes.addressof(room), 4))
        return self._call(self._start("all_reduce", "barrier", step, tensor, None), lambda: room and None,
                          async_op)

    # ---- parameters on the aggregators ------------------------------------------------------------------

    def parameters(self, array: Any, *, name: str = "parameters", async_op: bool = False) -> Any:
        """Gives all ranks the same parameters: at first those of rank 0, later those that the
        aggregators hold. Returns their version: how many ``push_pull`` they include."""
        tensor = self._floats(array, name)
        started = Started(_library.call("nexus_start_parameters", tensor.handle), [tensor, array])
        return self._call(started, lambda: int(started.outcome.version), async_op, tensor)

    def push_pull(self, gradient: Any, parameters: Any, *, name: str = "parameters",
                  learning_rate: float | None = None, momentum: float | None = None, weight_decay: float = 0.0,
                  optimizer: str = "sgd", beta2: float = 0.0, epsilon: float = 0.0, weight: float = 1.0,
                  priority: int = 0, codec: str = "auto", async_op: bool = False) -> Any:
        """Does one step of an optimizer on the aggregators: sends this rank's gradient, and replaces
        ``parameters`` by the updated ones. Both are float32. Call :meth:`parameters` with the same name before
        the first step.

        optimizer: ``"sgd"``, ``"nesterov"``, ``"adam"`` or ``"adamw"``, as in PyTorch; the momentum of Adam is
        its beta1.
        momentum: None: 0.9 for Adam and AdamW, 0 for the others.

        Without ``learning_rate`` the update is the one in the job file.
        """
        settings = momentum, weight_decay, optimizer, beta2, epsilon
        if learning_rate is None and settings != (None, 0, "sgd", 0, 0):
            raise Invalid("learning_rate is missing. Without it, all settings of the optimizer come from the job "
                          "file")
        if momentum is None:
            momentum = 0.9 if optimizer.startswith("adam") else 0.0
        source, target = self._floats(gradient, name, False), self._floats(parameters, name)
        update = None if learning_rate is None else ctypes.byref(
            _library.Update(learning_rate, momentum, weight_decay, choose("optimizer", OPTIMIZERS, optimizer),
                            beta2, epsilon))
        options = _library.Options(REDUCTIONS.index("mean"), weight, priority, choose("codec", CODECS, codec))
        handle = _library.call("nexus_start_update", source.handle, target.handle, update,
                               ctypes.byref(options))
        return self._call(Started(handle, [source, target, gradient]), lambda: parameters, async_op, target)

    def _floats(self, array: Any, name: str, writable: bool = True) -> _Tensor:
        memory, type, shape = numbers(array, writable)
        if type:
            raise Invalid(f"expected an array of float32, found {list(TYPES)[type]}")
        return self._register(name, type, shape, array, memory)

    # ---- merging models ---------------------------------------------------------------------------------

    def base(self, base: Any, *, name: str, timeline: int = 0, create: bool = True, version: int | None = None,
             async_op: bool = False, known: bytes | None = None) -> Any:
        """Reads the parameters of this name into an array of float32 in main memory, and returns their version. From now
        on the array is the rank's only copy of them: do not change it before :meth:`release_base`, and read it only
        between calls.

        timeline: in an elastic job the coordinator's: at least 1, and higher after each restore. Otherwise 0.
        create: if the aggregators have no parameters, they take those of rank 0; in an elastic job those of the caller.
        False: raises :class:`NotFound` unless a rank offers them within 5 s.
        version: reads this one of the last two versions, so that a rank that has restarted can repeat its last merge.
        Not in an elastic job.
        known: a byte for each ``BASE_BLOCK`` elements, which is not 0 if the array has the first parameters there
        already.
        These do not travel to this rank.
        With ``create``, the aggregators take them from the nearest rank that knows them.
        """
        tensor = self._base_tensor(base, name)
        blocks = -(-raw_memory(base)[1] // (4 * BASE_BLOCK))
        if known is not None and (not isinstance(known, bytes) or len(known) != blocks or version is not None):
            raise Invalid(f"base {name!r}: expected known as {blocks} bytes, and no version")
        if timeline < 0 or version is not None and (version < 0 or timeline or self.min_ranks):
            raise Invalid(f"base {name!r}: expected a timeline from 0; or a version from 0, in a job without gang.elastic")
        address, size = raw_memory(base)
        for other, array in list(self._bases.items()):
            first, length = raw_memory(array)
            if (first < address + size and address < first + length) != (other == name):
                self.release_base(other)
        if known is not None:
            handle = _library.call("nexus_start_base_known", tensor.handle, timeline, create, known)
        elif version is not None:
            handle = _library.call("nexus_start_base_at", tensor.handle, version)
        else:
            handle = _library.call("nexus_start_base", tensor.handle, timeline, create)
        started = Started(handle, [tensor, base, self._bases.get(name), known])
        self._bases[name] = base
        return self._call(started, lambda: int(started.outcome.version), async_op)

    def merge(self, base: Any, sent: Any, *, name: str, learning_rate: float, momentum: float, weight: float = 1.0,
              codec: str = "auto", timeline: int = 0, round: int = 0, grace: float = 0.0,
              expected: Sequence[int] = ()) -> Call[Merged]:
        """Starts to send ``base - sent``, where ``sent`` is a copy of this rank's model. The aggregators do a step of
        Nesterov's method with the weighted mean of all ranks' differences, and the result replaces ``base``. When the
        call has ended, do ``model += base - sent``. What encoding loses changes ``sent``, and so stays in the model.
        The ``codec`` ``"int2"`` counts as ``"auto"`` if the job file names another one.

        In an elastic job, the round with the number ``round`` ends when the ``expected`` ranks have delivered, or
        ``grace`` seconds after the first one.

        The call raises :class:`Invalid` and changes nothing if ``sent`` contains NaN or infinity. After other errors, call
        :meth:`base` again.
        """
        tensor = self._base_tensor(base, name)
        memory, type, _ = numbers(sent)
        if type or memory.stream is not None or memory.size != raw_memory(base)[1]:
            raise Invalid(f"merge of {name!r}: expected sent in main memory, with the size of the base and float32")
        if timeline < 0 or round < 0:
            raise Invalid(f"merge of {name!r}: expected no negative timeline or round")
        merge = _library.Merge(learning_rate, momentum, weight, choose("codec", CODECS, codec), timeline, round, grace,
                               (ctypes.c_int * len(expected))(*expected), len(expected))
        handle = _library.call("nexus_start_merge", tensor.handle, memory.address, ctypes.byref(merge))
        started = StartedMerge(handle, [tensor, base, sent])
        outcome = started.outcome
        return Call(self._watcher, [started], lambda: Merged(outcome.version, bool(outcome.late), bool(outcome.rejected)))

    def announce_model(self, parameters: int, *, merges: bool) -> None:
        """Tells the masters the size of the model before the first exchange, and waits until the job's aggregators have
        the memory for it. ``merges``: the training uses :meth:`merge`, not :meth:`all_reduce`. ``nexus.torch`` calls it."""
        _library.call("nexus_announce_model", self._live(), parameters, merges)

    def pin_aggregators(self) -> None:
        """Tells the masters not to move the aggregators of a fixed job to better workers. Call it before the first
        exchange if the program names a codec, and two runs must give the same bits."""
        _library.call("nexus_pin_aggregators", self._live())

    def measure_link(self, size: int) -> int:
        """Returns :attr:`link_rate`, or else the tested uplink of this site if tensors leave it. If neither is known
        and aggregators are far, it first sends them at most ``size`` bytes, which takes about 2 s."""
        return int(_library.library.nexus_measure_link(self._live(), size))

    @property
    def oldest_release(self) -> int:
        """The oldest release of the cluster's workers when the job began: 5 for 0.5.0."""
        return int(_library.library.nexus_oldest_release(self._live()))

    def release_base(self, name: str) -> None:
        """Ends the use of the base of this name, if there is one. Then the program may change the array."""
        if name in self._bases and self._handle is not None and os.getpid() == self._pid:
            _library.call("nexus_reclaim", self._handle, raw_memory(self._bases[name])[0])
        self._bases.pop(name, None)

    def _base_tensor(self, base: Any, name: str) -> _Tensor:
        raw_memory(base)  # no copy may stand in for an array on a GPU
        return self._floats(base, name)

    # ---- metrics and checkpoints --------------------------------------------------------------------------

    def report(self, step: int, **values: float) -> None:
        """Reports measured values, for example ``report(step, loss=0.3)`` or
        ``report(step, **{"train/loss": 0.3})``. ``nexus job metrics`` shows them.
        Values that are not finite are left out, and the log warns once."""
        for name, value in values.items():
            _library.call("nexus_report", self._live(), name.encode(), step, float(value))

    def count_steps(self, steps: int = 1, done: int = 0, total: int = 0) -> None:
        """Counts further steps of this rank, so that ``nexus job show`` says whether further machines help. ``done`` of
        ``total`` is how far the whole training is, in any unit; 0: not known. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_count_steps(self._handle, steps, done, total)

    def note_position(self, epoch: int, step: int) -> None:
        """Says in which epoch the training is, and how many steps it has made. Both count from 1; 0: not known.
        ``nexus job show`` prints them while the length is not known. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_note_position(self._handle, epoch, step)

    def note_progress(self, progress: int, common: int) -> None:
        """Says how far the training is, and the least progress of the model of its last exchange; 0: not known.
        Then Nexus warns of a model that is further behind. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_note_progress(self._handle, progress, common)

    def note_merged(self, share: float, needed_rate: int = 0) -> None:
        """Says which share of this rank's recent steps reaches the common model, and with which uplink, in bytes a
        second, all of them would. ``nexus job show`` counts only that share. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_note_merged(self._handle, share, needed_rate)

    def note_speed_up(self, speed_up: float) -> None:
        """Says how many times sooner than one machine the job will probably be done on its slow links; 0 withdraws the
        estimate. While it is below 1, ``nexus job show`` warns. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_note_speed_up(self._handle, speed_up)

    def deliver_reports(self) -> None:
        """Waits for at most a second until the worker has all values and counts of this rank. Call it before the
        process ends without :meth:`leave`."""
        if self._handle is not None:
            _library.library.nexus_deliver_reports(self._handle)

    def set_activity(self, activity: int) -> None:
        """Says what the thread that counts the steps does from now on: ``IN_STEPS``, ``IN_EXCHANGE``,
        ``BETWEEN_STEPS`` or ``SKIPPING`` of this module. ``nexus.torch`` calls it."""
        if self._handle is not None:
            _library.library.nexus_set_activity(self._handle, activity)

    def save_checkpoint(self, step: int, data: bytearray) -> None:
        """Writes a checkpoint of this rank on the disk of its worker. It is there when the call returns.
        Old ones are deleted."""
        address, size = raw_memory(data)
        _library.call("nexus_checkpoint_save", self._live(), step, address, size)

    def load_checkpoint(self) -> tuple[int, bytearray]:
        """Returns the step and the data of this rank's newest checkpoint. Raises :class:`NotFound` if its
        worker has none."""
        step, size = ctypes.c_uint64(), ctypes.c_size_t()

        def load(address: int | None, room: int) -> None:
            _library.call("nexus_checkpoint_load", self._live(), ctypes.byref(step), address, room,
                          ctypes.byref(size))

        load(None, 0)
        data = bytearray(size.value)
        if data:
            load(raw_memory(data)[0], len(data))
        return step.value, data

    # ---- state --------------------------------------------------------------------------------------------

    @property
    def epoch(self) -> int:
        """The membership epoch. It grows when a rank or an aggregator is replaced."""
        return int(_library.library.nexus_epoch(self._live()))

    @property
    def quorum(self) -> int:
        """How many ranks complete a ``push_pull``: ``aggregation.quorum`` of the job, or all."""
        return int(_library.library.nexus_quorum(self._live()))

    @property
    def codec(self) -> str:
        """``aggregation.codec`` of the job: ``"auto"`` if it names none."""
        return CODECS[int(_library.library.nexus_job_codec(self._live()))]

    @property
    def link_rate(self) -> int:
        """The bytes a second that this worker can send to others; 0 if tensors have not waited for the network. In an elastic
        job it is the usual rate of the ranks, if that is known."""
        return int(_library.library.nexus_link_rate(self._live()))

    @property
    def served_share(self) -> float:
        """The share of the parameters whose aggregators serve on the worker of this rank, from 0 to 1."""
        return float(_library.library.nexus_served_share(self._live()))

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped: save what you need, and exit."""
        return bool(_library.library.nexus_stopping(self._live()))

    @property
    def traffic(self) -> tuple[int, int]:
        """The bytes sent to and received from the aggregators, also through shared memory."""
        sent, received = ctypes.c_uint64(), ctypes.c_uint64()
        _library.library.nexus_traffic(self._live(), ctypes.byref(sent), ctypes.byref(received))
        return sent.value, received.value

    def leave(self) -> None:
        """Waits for open calls, and leaves. Happens by itself at the end of the program."""
        if os.getpid() != self._pid or self._handle is None:
            return
        self.set_activity(IN_EXCHANGE)
        for communicator in list(self._communicators):
            communicator.flush()
        for communicator in list(self._communicators):
            communicator.abort()
        wait_for_all(self._watcher.open)
        self._abandon()

    def _abandon(self) -> None:
        """Leaves. Calls that are open fail."""
        for communicator in list(self._communicators):
            communicator.abort()
            wait_for_all(communicator._receives)  # another thread may be asking for them
        self._watcher.stop()
        handle, self._handle = ctypes.c_void_p(self._handle), None
        _library.library.nexus_leave(ctypes.byref(handle))
        self._bases.clear()


_joined: Group | None = None


def join() -> Group:
    """Joins the group of the job that has started this process. Later calls return the same group.

    Blocks until all ranks and aggregators are there, at most ``NEXUS_JOIN_TIMEOUT`` seconds. The default,
    300, stands still while the job waits for a lost worker, a path or a master. Raises
    :class:`NotFound` if no Nexus job has started the process; see :func:`in_job`.
    """
    global _joined
    if _joined is None or _joined._handle is None:
        if not in_job():
            raise NotFound("this process is not a rank of a Nexus job: start it with "
                           "nexus job submit")
        _joined = Group()
        atexit.register(_leave_at_exit, _joined, _find_outermost_frame())
    return _joined


def in_job() -> bool:
    """Returns whether a Nexus job has started this process."""
    return "NEXUS_TASK_FILE" in os.environ


def _find_outermost_frame() -> FrameType | None:
    frame = sys._current_frames().get(threading.main_thread().ident or 0)
    while frame and frame.f_back:
        frame = frame.f_back
    return frame


def _has_returned(frame: FrameType | None) -> bool:
    """Returns whether the program has run to its end. Python tells an exit handler nothing about ``sys.exit``."""
    return frame is None or dis.opname[frame.f_code.co_code[frame.f_lasti]].startswith("RETURN")


def _refuse_without_aggregators() -> None:
    """Ends the process if the lack of aggregators has ended the program: a restart brings none."""
    error = getattr(sys, "last_value", None)
    while error and not isinstance(error, NoAggregators):
        error = error.__context__
    if not error:
        return
    with suppress(OSError, ValueError):
        Path(os.environ["NEXUS_TASK_FILE"] + ".error").write_text(json.dumps({"message": str(error)}))  # for job show
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(_EXIT_REFUSED)


def _leave_at_exit(group: Group, program: FrameType | None) -> None:
    """Leaves the group. If an exception has ended the program, the rank must restart soon: then nothing is
    waited for. After ``sys.exit``, whose code is unknown here, communicators get a short time. But open calls
    must end, and bases be released, before Python frees their buffers."""
    if os.getpid() != group._pid:
        return
    _refuse_without_aggregators()
    if not group._handle:
        return
    if getattr(sys, "last_value", None) is None and (
            _has_returned(program) or all(each._flush_while_data_moves() for each in list(group._communicators))):
        group.leave()
    else:
        group.deliver_reports()
        if group._watcher.open:
            group._abandon()
    for name in list(group._bases):
        group.release_base(name)
