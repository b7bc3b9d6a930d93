"""What an observer reports, and how that travels in the log of its rank.

A record is one or more lines ``nexus-rehearsal PID KIND JSON``. A plus after the kind means that the JSON continues in
the next line of that process. So each line is short enough to pass a pipe in one piece.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field
from typing import Any

MARK = "nexus-rehearsal"
_PIECE_SIZE = 3000
_LINE = re.compile(rf"\n?(?:\[\w+\]:)?{MARK} (\d{{1,9}}) ([a-z]+)(\+?) (.*)\n")  # torchrun may add "[default0]:"

#: The names of the samples in a batch. Empty: no module has got a tensor.
Batch = list[str]


@dataclass(frozen=True)
class Step:
    """A step of an optimizer in one process."""

    time: float
    batches: list[Batch]
    rate: float | None = None
    loss: float | None = None
    weights: list[float] = field(default_factory=list)  # a few sums of sampled weights, after the step
    optimizer: int = 0  # counted in the order of their first steps
    before: list[float] = field(default_factory=list)  # the same sums before the step
    further: list[list[Batch]] = field(default_factory=list)  # for each batch, the further inputs of its module
    script_step: int | None = None  # the script's steps before this one, also skipped ones. None: no clock counts them.


@dataclass(frozen=True)
class Evaluation:
    """The first call of a module without gradients after a step."""

    step: int  # of the process
    batch: Batch
    weights: list[float]  # a few sums of all trained tensors


@dataclass(frozen=True)
class TensorSample:
    """Every ``stride``-th element of a trained tensor, from its beginning."""

    size: int
    stride: int
    first: list[float]  # before the first step
    last: list[float]  # after the last step
    final: list[float]  # when the process ends. Empty: the tensor is gone.


@dataclass(frozen=True)
class SavedFile:
    """A file with weights that the program has left."""

    path: str
    time: float
    digest: str


@dataclass
class Process:
    """All that one process has reported."""

    rank: int = 0
    attempt: int = 0
    number: int = 0  # among the processes of its rank
    steps: list[Step] = field(default_factory=list)
    evaluations: list[Evaluation] = field(default_factory=list)
    loaded: list[float] = field(default_factory=list)  # as in an evaluation: weights loaded after the last step
    prefetched: str = ""  # a variable that has the batch of a step at the step before
    tensors: list[TensorSample] = field(default_factory=list)
    files: list[SavedFile] = field(default_factory=list)
    replaced_buffers: list[str] = field(default_factory=list)  # between two steps, again and again
    warnings: list[str] = field(default_factory=list)
    facts: set[str] = field(default_factory=set)  # "joined", "plateau", "ready" and "ended"


def encode(pid: int, kind: str, value: Any) -> Iterator[bytes]:
    """Yields the lines of a record. Each begins with a line break, because a progress bar does not end its line."""
    text = json.dumps(value, separators=(",", ":"), default=asdict)
    for start in range(0, len(text), _PIECE_SIZE):
        more = "+" if start + _PIECE_SIZE < len(text) else ""
        yield f"\n{MARK} {pid} {kind}{more} {text[start : start + _PIECE_SIZE]}\n".encode()


def _read_floats(values: Any) -> list[float]:
    return [float(value) for value in values]


def _read_optional(value: Any) -> float | None:
    return None if value is None else float(value)


def _read_batches(values: Any) -> list[Batch]:
    return [[str(name) for name in batch] for batch in values]


def _add_step(process: Process, value: Any) -> None:
    batches = _read_batches(value["batches"])
    if batches:
        process.steps.append(
            Step(
                float(value["time"]),
                batches,
                _read_optional(value["rate"]),
                _read_optional(value["loss"]),
                _read_floats(value["weights"]),
                int(value["optimizer"]),
                _read_floats(value.get("before", ())),
                [_read_batches(inputs) for inputs in value.get("further", ())],
                None if value.get("script_step") is None else int(value["script_step"]),
            )
        )


def _add_evaluation(process: Process, value: Any) -> None:
    (batch,) = _read_batches([value["batch"]])
    process.evaluations.append(Evaluation(int(value["step"]), batch, _read_floats(value["weights"])))


def _add_tensor(process: Process, value: Any) -> None:
    samples = (_read_floats(value[name]) for name in ("first", "last", "final"))
    process.tensors.append(TensorSample(int(value["size"]), int(value["stride"]), *samples))


def _add_file(process: Process, value: Any) -> None:
    process.files.append(SavedFile(str(value["path"]), float(value["time"]), str(value["digest"])))


_READERS: dict[str, Callable[[Process, Any], None]] = {
    "number": lambda process, value: setattr(process, "number", int(value)),
    "step": _add_step,
    "evaluation": _add_evaluation,
    "loaded": lambda process, value: setattr(process, "loaded", _read_floats(value)),
    "prefetched": lambda process, value: setattr(process, "prefetched", str(value)),
    "tensor": _add_tensor,
    "file": _add_file,
    "buffer": lambda process, value: process.replaced_buffers.append(str(value)),
    "warning": lambda process, value: process.warnings.append(str(value)),
    "fact": lambda process, value: process.facts.add(str(value)),
}


def decode(log: str, rank: int, attempt: int) -> tuple[list[Process], int]:
    """Returns the processes that have reported in the log of one run of a rank, and the number of damaged records."""
    processes: dict[str, Process] = defaultdict(lambda: Process(rank, attempt))
    pieces: dict[str, str] = defaultdict(str)
    damaged = 0
    for pid, kind, more, piece in _LINE.findall(log):
        pieces[pid] += piece
        if more:
            continue
        try:
            value = json.loads(pieces.pop(pid))
            if kind in _READERS:  # a later release may have more kinds
                _READERS[kind](processes[pid], value)
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
            damaged += 1
    return sorted(processes.values(), key=lambda process: process.number), damaged


def remove(log: str) -> str:
    """Returns the log as the program has written it."""
    return _LINE.sub("", log)
