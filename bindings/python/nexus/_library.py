"""Calls libnexus through ctypes.

The table below has one line for each function of ``nexus.h``. ctypes releases the interpreter lock
during a call, so other Python threads continue.
"""

from __future__ import annotations

import ctypes as c
import os
from pathlib import Path
from typing import Any, cast

import nexus
from nexus import _system
from nexus.errors import Error, from_code

SONAME = "libnexus.so.0"


class ErrorRecord(c.Structure):
    """``nexus_error_t``."""

    _fields_ = [("code", c.c_int), ("text", c.c_char * 500)]


class Update(c.Structure):
    """``nexus_update_t``: what the aggregators do with the mean gradient."""

    _fields_ = [
        ("learning_rate", c.c_float),
        ("momentum", c.c_float),
        ("weight_decay", c.c_float),
        ("optimizer", c.c_int),
        ("beta2", c.c_float),
        ("epsilon", c.c_float),
    ]


class Options(c.Structure):
    """``nexus_options_t``: how a call reduces and encodes."""

    _fields_ = [("reduction", c.c_int), ("weight", c.c_double), ("priority", c.c_int), ("codec", c.c_int)]


class Outcome(c.Structure):
    """``nexus_outcome_t``: what has become of a call."""

    _fields_ = [("version", c.c_uint64), ("late", c.c_int)]


class Merge(c.Structure):
    """``nexus_merge_t``: how the aggregators merge the models of the ranks."""

    _fields_ = [
        ("learning_rate", c.c_float),
        ("momentum", c.c_float),
        ("weight", c.c_double),
        ("codec", c.c_int),
        ("timeline", c.c_uint64),
        ("round", c.c_uint64),
        ("grace_s", c.c_double),
        ("expected", c.POINTER(c.c_int)),
        ("expected_count", c.c_size_t),
    ]


class MergeOutcome(c.Structure):
    """``nexus_merged_t``: what has become of a merge."""

    _fields_ = [("version", c.c_uint64), ("late", c.c_int), ("rejected", c.c_int)]


class Buffer(c.Structure):
    """``nexus_buffer_t``: the elements for, or from, one member of a communicator."""

    _fields_ = [("data", c.c_void_p), ("count", c.c_size_t)]


class Pair(c.Structure):
    """``nexus_pair_t``: a header, or a parameter of a query."""

    _fields_ = [("name", c.c_char_p), ("value", c.c_char_p)]


class Request(c.Structure):
    """``nexus_request_t``: a request of a client to a plugin."""

    _fields_ = [
        ("method", c.c_char_p),
        ("path", c.c_char_p),
        ("operation", c.c_char_p),
        ("user", c.c_char_p),
        ("role", c.c_char_p),
        ("address", c.c_char_p),
        ("query", c.POINTER(Pair)),
        ("query_count", c.c_size_t),
        ("headers", c.POINTER(Pair)),
        ("header_count", c.c_size_t),
        ("body", c.c_void_p),
        ("size", c.c_size_t),
    ]


class Response(c.Structure):
    """``nexus_response_t``: the answer of a plugin."""

    _fields_ = [
        ("status", c.c_int),
        ("type", c.c_char_p),
        ("headers", c.POINTER(Pair)),
        ("header_count", c.c_size_t),
        ("body", c.c_char_p),
        ("size", c.c_size_t),
        ("problem", c.c_char_p),
        ("release", c.c_void_p),
        ("context", c.c_void_p),
    ]


_group, _tensor, _count, _step = c.c_void_p, c.c_void_p, c.c_size_t, c.c_uint64
_out_u64 = c.POINTER(c.c_uint64)
_comm, _data, _buffers = c.c_void_p, c.c_void_p, c.POINTER(Buffer)
_elastic, _struct, _u64 = c.c_void_p, c.c_void_p, c.c_uint64
_type = _reduction = _member = _tag = c.c_int

#: Functions without an error: name, result, arguments.
_PLAIN: tuple[tuple[Any, ...], ...] = (
    ("nexus_version_text", c.c_char_p),
    ("nexus_leave", None, c.POINTER(c.c_void_p)),
    ("nexus_rank", c.c_int, _group),
    ("nexus_world_size", c.c_int, _group),
    ("nexus_attempt", c.c_int, _group),
    ("nexus_epoch", c.c_uint64, _group),
    ("nexus_job", c.c_char_p, _group),
    ("nexus_quorum", c.c_int, _group),
    ("nexus_job_codec", c.c_int, _group),
    ("nexus_min_ranks", c.c_int, _group),
    ("nexus_oldest_release", c.c_int, _group),
    ("nexus_link_rate", c.c_uint64, _group),
    ("nexus_served_share", c.c_double, _group),
    ("nexus_measure_link", c.c_uint64, _group, c.c_uint64),
    ("nexus_stopping", c.c_int, _group),
    ("nexus_count_steps", None, _group, c.c_uint64, c.c_uint64, c.c_uint64),
    ("nexus_note_position", None, _group, c.c_uint64, c.c_uint64),
    ("nexus_note_progress", None, _group, c.c_uint64, c.c_uint64),
    ("nexus_note_merged", None, _group, c.c_double, c.c_uint64),
    ("nexus_note_speed_up", None, _group, c.c_double),
    ("nexus_deliver_reports", None, _group),
    ("nexus_set_activity", None, _group, c.c_int),
    ("nexus_traffic", None, _group, _out_u64, _out_u64),
    ("nexus_tensor_data", c.c_void_p, _tensor),
    ("nexus_tensor_destroy", None, c.POINTER(c.c_void_p)),
    ("nexus_fd", c.c_int, _group),
    ("nexus_comm_destroy", None, c.POINTER(c.c_void_p)),
    ("nexus_comm_rank", c.c_int, _comm),
    ("nexus_comm_size", c.c_int, _comm),
    ("nexus_comm_sites", c.c_int, _comm),
    ("nexus_comm_workers", c.c_int, _comm),
    ("nexus_comm_set_timeout", None, _comm, c.c_int64),
    ("nexus_elastic_destroy", None, c.POINTER(c.c_void_p)),
    ("nexus_plugin_name", c.c_char_p, c.c_void_p),
    ("nexus_plugin_stop", None, c.c_void_p),
    ("nexus_plugin_destroy", None, c.POINTER(c.c_void_p)),
)
#: Functions whose last argument is a ``nexus_error_t *``. They return 0, or a pointer.
_FAILING: tuple[tuple[Any, ...], ...] = (
    ("nexus_join", c.c_void_p),
    ("nexus_tensor_new", c.c_void_p, _group, c.c_char_p, c.c_int, c.POINTER(c.c_size_t), _count, c.c_void_p),
    (
        "nexus_tensor_new_on_gpu",
        c.c_void_p,
        _group,
        c.c_char_p,
        c.c_int,
        c.POINTER(c.c_size_t),
        _count,
        c.c_void_p,
        c.c_void_p,
    ),
    ("nexus_gpu_copy", c.c_int, c.c_void_p, c.c_void_p, _count, c.c_void_p),
    ("nexus_start_all_reduce", c.c_void_p, _tensor, _step, c.POINTER(Options)),
    ("nexus_start_broadcast", c.c_void_p, _tensor, _step, c.c_int),
    ("nexus_lend", c.c_int, _group, c.c_void_p),
    ("nexus_reclaim", c.c_int, _group, c.c_void_p),
    ("nexus_start_parameters", c.c_void_p, _tensor),
    ("nexus_start_update", c.c_void_p, _tensor, _tensor, c.POINTER(Update), c.POINTER(Options)),
    ("nexus_wait", c.c_int, c.POINTER(c.c_void_p), c.c_int64, c.POINTER(Outcome)),
    ("nexus_start_base", c.c_void_p, _tensor, c.c_uint64, c.c_int),
    ("nexus_start_base_known", c.c_void_p, _tensor, c.c_uint64, c.c_int, c.c_char_p),
    ("nexus_start_base_at", c.c_void_p, _tensor, c.c_uint64),
    ("nexus_start_merge", c.c_void_p, _tensor, _data, c.POINTER(Merge)),
    ("nexus_wait_merge", c.c_int, c.POINTER(c.c_void_p), c.c_int64, c.POINTER(MergeOutcome)),
    ("nexus_comm_new", c.c_void_p, _group, c.c_char_p, c.POINTER(c.c_int), _count),
    ("nexus_comm_all_reduce", c.c_void_p, _comm, _data, _data, _count, _type, _reduction),
    ("nexus_comm_reduce", c.c_void_p, _comm, _data, _data, _count, _type, _reduction, _member),
    ("nexus_comm_reduce_scatter", c.c_void_p, _comm, _buffers, _data, _type, _reduction),
    ("nexus_comm_broadcast", c.c_void_p, _comm, _data, _count, _type, _member),
    ("nexus_comm_all_gather", c.c_void_p, _comm, _data, _buffers, _type),
    ("nexus_comm_gather", c.c_void_p, _comm, _data, _count, _buffers, _type, _member),
    ("nexus_comm_scatter", c.c_void_p, _comm, _buffers, _data, _count, _type, _member),
    ("nexus_comm_all_to_all", c.c_void_p, _comm, _buffers, _buffers, _type),
    ("nexus_comm_barrier", c.c_void_p, _comm),
    ("nexus_comm_send", c.c_void_p, _comm, _data, _count, _type, _member, _tag),
    ("nexus_comm_receive", c.c_void_p, _comm, _data, _count, _type, _member, _tag, c.POINTER(c.c_int)),
    ("nexus_elastic_new", c.c_void_p, _group, _u64, _u64, c.c_int),
    ("nexus_elastic_status", c.c_int, _elastic, _struct),
    ("nexus_elastic_wait", c.c_int, _group, _u64, c.c_int64, c.POINTER(c.c_int)),
    ("nexus_elastic_train", c.c_int, _elastic, _u64),
    ("nexus_elastic_set_width", c.c_int, _elastic, _u64),
    ("nexus_elastic_set_step", c.c_int, _elastic, _u64),
    ("nexus_elastic_propose", c.c_int, _elastic, _struct),
    ("nexus_elastic_propose_roles", c.c_int, _elastic, _struct, _u64, _u64),
    ("nexus_elastic_links", c.c_int, _elastic, _struct),
    ("nexus_elastic_state", c.c_int, _elastic, _data, _count, c.POINTER(c.c_size_t)),
    ("nexus_elastic_base_progress", c.c_int, _elastic, _out_u64),
    ("nexus_timeline_begin", c.c_int, _elastic, _data, _count, _out_u64),
    ("nexus_timeline_begin_at", c.c_int, _elastic, *[c.c_uint64] * 5, _data, _count, _out_u64),
    ("nexus_timeline_publish", c.c_int, _elastic),
    ("nexus_timeline_lost", c.c_int, _elastic, _u64),
    ("nexus_pass_begin", c.c_int, _elastic, _u64, _u64, _data, _count),
    ("nexus_pass_end", c.c_int, _elastic, _u64),
    ("nexus_pass_leave", c.c_int, _elastic, _u64, _u64),
    ("nexus_pass_share", c.c_int, _elastic, c.POINTER(c.c_double)),
    ("nexus_elastic_follow", c.c_int, _elastic, c.c_double, c.c_double, _struct),
    ("nexus_pass_note", c.c_int, _elastic, _data, _count, c.POINTER(c.c_size_t)),
    ("nexus_lease_next", c.c_int, _elastic, _struct),
    ("nexus_lease_trained", c.c_int, _elastic, _struct, _u64),
    ("nexus_round_next", c.c_int, _elastic, _struct),
    ("nexus_round_send", c.c_int, _elastic, _u64, _out_u64),
    ("nexus_round_sent", c.c_int, _elastic, _u64, c.c_int, c.c_int),
    ("nexus_round_request_cycle", c.c_int, _elastic),
    ("nexus_announce_model", c.c_int, _group, c.c_uint64, c.c_int),
    ("nexus_pin_aggregators", c.c_int, _group),
    ("nexus_report", c.c_int, _group, c.c_char_p, _step, c.c_double),
    ("nexus_checkpoint_save", c.c_int, _group, _step, c.c_void_p, _count),
    ("nexus_checkpoint_load", c.c_int, _group, _out_u64, c.c_void_p, _count, c.POINTER(c.c_size_t)),
    ("nexus_plugin_new", c.c_void_p, c.c_char_p),
    ("nexus_plugin_start", c.c_int, c.c_void_p, c.c_char_p),
    ("nexus_plugin_receive", c.c_void_p, c.c_void_p, c.c_int64),
    ("nexus_plugin_answer", c.c_int, c.c_void_p, c.POINTER(c.c_void_p), c.POINTER(Response)),
)
#: These keep the lock of the interpreter. To get it back from another thread can take milliseconds.
_OF_EACH_STEP = ("nexus_count_steps", "nexus_note_merged", "nexus_note_progress", "nexus_set_activity")

_OF_WORKER = Path("/.nexus/host")


def _candidates() -> list[str]:
    """Returns where the library may be: as the user says, in the wheel, in the build tree or in an
    installation beside this package, and where the system finds it."""
    package = Path(__file__).absolute().parent
    chosen = os.environ.get("NEXUS_LIBRARY")
    if chosen:
        return [chosen]
    # After pip install --editable the package has two folders.
    folders = [*(Path(folder, "lib") for folder in nexus.__path__), *package.parents[:4]]
    return [*(str(folder / SONAME) for folder in folders if (folder / SONAME).exists()), SONAME]


def _advise(path: Path) -> str:
    """Returns what to do if this library cannot be loaded. A wheel lists the libraries that it needs."""
    listing = path.with_name("libraries.txt")
    missing = {}
    for line in listing.read_text().splitlines() if path.is_absolute() and listing.exists() else ():
        name, package, place = line.split()
        try:
            c.CDLL(place if os.path.exists(place) else name)
        except OSError:
            missing[name] = package
    if missing:
        return (
            f"these libraries are missing: {' '.join(missing)}. On Debian and Ubuntu, install them: "
            f"sudo apt-get install {' '.join(missing.values())}"
        )
    return "run pip install at the root of the repository of Nexus, or set NEXUS_LIBRARY to the path of the library"


def _open(path: str) -> c.CDLL:
    """Loads a library. What an image lacks for it comes from the worker (actors/executor/sandbox/shown_files.h)."""
    tried = set()
    while True:
        try:
            return c.CDLL(path)
        except OSError as error:
            name = str(error).partition(": cannot open shared object file")[0]
            if "/" in name or name in tried or not os.path.exists(_OF_WORKER / name):
                raise
            tried.add(name)
            _open(str(_OF_WORKER / name))


def _load() -> c.CDLL:
    if not _system.LINUX:
        raise Error(_system.explain_absent("libnexus"))
    candidates = _candidates()
    reasons = []
    for path in candidates:
        try:
            return _open(path)
        except OSError as error:
            reasons.append(error)
    if _OF_WORKER.exists():
        raise Error(
            "this image is too old for the worker's Nexus. The portable build needs only glibc 2.28: "
            f"install that on the worker ({reasons[0]})"
        )
    raise Error(f"can't load libnexus ({reasons[0]}): {_advise(Path(candidates[0]))}")


class _Missing:
    """Stands for a library that cannot be loaded. Only its use fails, because a script that trains alone needs none."""

    def __init__(self, reason: str):
        self._reason = reason

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name) if name.startswith("__") else Error(self._reason)


def _bind() -> c.CDLL:
    try:
        loaded = _load()
    except Error as error:
        return cast(c.CDLL, _Missing(str(error)))
    for name in _OF_EACH_STEP:
        setattr(loaded, name, c.PYFUNCTYPE(None)((name, loaded)))
    for name, result, *arguments in _PLAIN:
        function = getattr(loaded, name)
        function.restype, function.argtypes = result, arguments
    for name, result, *arguments in _FAILING:
        function = getattr(loaded, name)
        function.restype, function.argtypes = result, [*arguments, c.POINTER(ErrorRecord)]
    return loaded


library = _bind()


def call(name: str, *arguments: Any) -> Any:
    """Calls a function of ``_FAILING``. Returns its result; raises an :class:`Error` if it failed."""
    error = ErrorRecord()
    function = getattr(library, name)
    result = function(*arguments, c.byref(error))
    failed = not result if function.restype is c.c_void_p else result
    if failed:
        raise from_code(error.code, error.text.decode("utf-8", "replace"))
    return result
