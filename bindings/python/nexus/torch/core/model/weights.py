"""Tells weights that a script has set from weights that an optimizer has learned.

The outer optimizer of DiLoCo goes further in the direction in which the weights have changed. That would damage
weights that were loaded from a file.
"""

from __future__ import annotations

import math
import operator
import random
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import groupby
from typing import Any

import torch

from nexus.torch.core.model import shards
from nexus.torch.core.model.tensors import as_real, list_plain
from nexus.torch.core.rank import log, replica

jit: Any = torch.jit  # its type hints lack much of what it has
_SAMPLE = 64  # values of each tensor
_CLOSE = 0.25  # of the norm


class Sample:
    """A table with some values of each tensor in a row; of a sharded one, those of this process. Making it does not wait
    for a GPU."""

    def __init__(self, tensors: Iterable[torch.Tensor]):
        rows = []
        for tensor in tensors:
            parts = list_plain(tensor._values() if tensor.is_sparse else shards.local(tensor))
            largest = max(parts, key=torch.numel, default=None)
            if largest is None or not largest.numel():
                largest = torch.zeros(1, device="cpu")
            values = as_real(largest).reshape(-1)
            places = torch.arange(_SAMPLE, device=values.device) * (len(values) - 1) // (_SAMPLE - 1)
            rows.append(values[places].float())
        self._parts = [
            torch.stack(list(same)).to("cpu", non_blocking=device.type == "cuda")
            for device, same in groupby(rows, lambda row: row.device)
        ]
        self._wait = record_events(row.device for row in rows)

    def read(self) -> torch.Tensor:
        self._wait()
        return torch.cat(self._parts) if self._parts else torch.zeros(0, _SAMPLE, device="cpu")


def record_events(devices: Iterable[torch.device]) -> Callable[[], None]:
    """Returns a function that waits until the GPUs among the devices have done what they have got so far. Any thread may
    call it."""
    cuda: Any = torch.cuda
    events = {
        device: cuda.current_stream(device).record_event(cuda.Event(blocking=True))  # others spin on a core
        for device in set(devices)
        if device.type == "cuda"
    }

    def wait() -> None:
        for device, event in events.items():
            with cuda.device(device):  # otherwise CUDA makes a context on the thread's GPU, which is 0 in a new one
                event.synchronize()

    return wait


def sample(tensors: Iterable[torch.Tensor]) -> torch.Tensor:
    return Sample(tensors).read()


def differ(one: torch.Tensor, other: torch.Tensor, tolerance: Any = 1e-4) -> torch.Tensor:
    """Returns for each row of two samples whether it differs by more than rounding explains."""
    close: torch.Tensor = torch.linalg.norm(one - other, dim=1) <= tolerance * torch.linalg.norm(one, dim=1) + 1e-7
    return ~close


def sketch(tensors: Iterable[torch.Tensor]) -> tuple[float, ...]:
    """Returns the norm of a sample, and four random projections of it."""
    values = sample(tensors).view(-1).nan_to_num().clamp(-1e9, 1e9)
    source = random.Random(0)
    signs = torch.tensor(
        [[source.choice((-1.0, 1.0)) for _ in range(len(values))] for _ in range(4)], dtype=torch.float32, device="cpu"
    )
    return float(values.square().sum().sqrt()), *(signs * values).sum(1).tolist()


def are_close(sketches: Sequence[Sequence[float]]) -> bool:
    """Returns whether the weights differ as little as the moving averages of ranks do. Zeros tell nothing."""
    return all(math.dist(sketches[0][1:], one[1:]) / 2 < _CLOSE * min(sketches[0][0], one[0]) for one in sketches)


def _mark(weights: torch.Tensor) -> int:
    return 1 + zlib.crc32(weights.numpy().tobytes()) % 255


class Loads:
    """Notices ``load_state_dict`` of some models or their parts."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        self._modules: dict[Any, Any] = {}
        self._models: Sequence[torch.nn.Module] = ()
        self.watch(models)

    def watch(self, models: Sequence[torch.nn.Module]) -> None:
        if list(models) == self._models:
            return
        self._models = list(models)
        # A model is copied and pickled with its hooks. This one needs no Nexus to be loaded again.
        hook = partial(operator.setitem, self._modules)
        for module in (module for model in models for module in model.modules()):
            if not isinstance(module, jit.ScriptModule) and any(True for _ in module.parameters(False)):
                module.register_load_state_dict_post_hook(hook)  # type: ignore[no-untyped-call]

    def __bool__(self) -> bool:
        return bool(self._modules)

    def clear(self) -> None:
        self._modules.clear()


class WeightWatch:
    """Knows whether the script has set the weights since the ranks last had a common model.

    It has if it called ``load_state_dict``, or if the weights changed before the first step. But if they also change
    between the first two steps, that is part of the training, as with clipped weights.
    """

    def __init__(self, models: Sequence[torch.nn.Module], tensors: dict[str, torch.Tensor]):
        self.loads, self._tensors = Loads(models), tensors
        self.begin(True)

    def begin(self, common: bool) -> None:
        """The weights are as Nexus wants them. common: they are equal on all ranks."""
        self.loads.clear()
        self._common, self._steps, self._changed, self._mark = common, 0, False, 0
        self._first = self._sample = Sample(self._tensors.values())
        self._pairs: list[
            tuple[Sample, Sample, int]
        ] = []  # before a step, and its number. A GPU may not have them yet.

    def _compare(self) -> bool:
        """Returns whether the last pair is equal."""
        pairs, self._pairs, is_equal = self._pairs, [], False
        for before, now, step in pairs:
            is_equal = not differ(before.read(), now.read()).any()
            if not is_equal and not step:
                self._changed, self._mark = True, _mark(now.read()) if self._common else 0
            elif not is_equal:
                self._changed, self._mark = False, 0
        return is_equal

    @property
    def is_set(self) -> bool:
        self._compare()
        return self._changed or bool(self.loads)

    @property
    def mark(self) -> int:
        """If the script has set the weights of the common model: a checksum of them, from 1 to 255."""
        self._compare()
        return self._mark

    def present_mark(self) -> int:
        """Returns a checksum of the present weights, from 1 to 255."""
        return _mark(sample(self._tensors.values()))

    def learned(self) -> int:
        """Returns a checksum of the present weights, or 0 if the steps since ``begin`` have not changed them."""
        now = sample(self._tensors.values())
        return 0 if torch.equal(now, self._first.read()) else zlib.crc32(now.numpy().tobytes())

    def before_step(self) -> None:
        if self._steps > 1 or self._steps and self.loads:
            return
        now = Sample(self._tensors.values())
        self._pairs.append((self._sample, now, self._steps))
        if not self._steps:
            self._first = now
            if self.loads and replica.lead("loaded weights", self._compare):
                self.loads.clear()  # they are the same

    @contextmanager
    def overlooking(self) -> Iterator[None]:
        """Surrounds a change that Nexus makes before the first step."""
        self.before_step()
        yield
        self._first = self._sample = Sample(self._tensors.values())

    def after_step(self) -> None:
        self._steps += 1
        if self._steps == 1:
            self._sample = Sample(self._tensors.values())


class Undoing:
    """Notices an optimizer that undoes the exchanges, because it writes its own copy of the weights into the model.

    Its first step after an exchange leads back to the weights before it, and its second step is much shorter.

    With an exchange after each step there is no second one, and a healthy step may lead back too: the data of the ranks may
    pull in opposite directions. But the copies drift apart, so the way back grows far beyond any move of the copy. That is
    only worth a warning: all gradients are those of the common model, so the mean of the copies still learns from all ranks.
    """

    _STRIKES, _CHECKS = 3, 16
    _DRIFT_MAX = 30  # moves
    _ROUNDING = 1e-6  # of the weights; after an exchange that only rounds, a converged model leads back too

    def __init__(self, tensors: dict[str, torch.Tensor]):
        self._tensors = tensors
        self._name = max(tensors, key=lambda name: tensors[name].numel(), default="")
        self._checks = self._CHECKS if self._name and not replica.process else 0
        self._strikes = self._writes = 0
        self._last: torch.Tensor | None = None  # after the last step
        self._exchanged: torch.Tensor | None = None  # before this step, if something else has written since
        self._leap: tuple[float, bool] | None = None  # the length of the last step if it came first, and if it led back
        self._first_leap = self._longest_move = 0.0  # a move leads from the end of a step to the end of the next one
        self._is_warned = False

    def _look(self) -> torch.Tensor:
        """Does not wait for a GPU."""
        values = as_real(self._tensors[self._name])
        while values.numel() > 1024:
            values = values.transpose(0, max(range(values.dim()), key=values.size))[::2]
        return values.to(torch.promote_types(values.dtype, torch.float32), copy=True)

    def before_step(self) -> None:
        if self._checks and self._last is not None and as_real(self._tensors[self._name])._version != self._writes:
            self._exchanged = self._look()

    def after_step(self) -> bool:
        """Returns whether the exchanges are undone."""
        if not self._checks:
            return False
        now, last, exchanged = self._look(), self._last, self._exchanged
        self._last, self._exchanged, self._writes = now, None, as_real(self._tensors[self._name])._version
        if last is None or (now.device, now.dtype) != (last.device, last.dtype):
            return False
        if exchanged is not None and not torch.equal(exchanged, last):
            length, move = float(torch.dist(now, exchanged)), float(torch.dist(now, last))
            self._first_leap, self._longest_move = self._first_leap or length, max(self._longest_move, move)
            if self._leap and not self._is_warned and length - self._first_leap > self._DRIFT_MAX * self._longest_move:
                self._is_warned = True
                log.warning("%s", _DRIFTS)
            self._leap = length, move < 0.3 * length and length > self._ROUNDING * float(now.square().sum().sqrt())
        elif self._leap:
            (length, led_back), self._leap = self._leap, None
            self._strikes = self._strikes + 1 if led_back and float(torch.dist(now, last)) < 0.5 * length else 0
            self._checks -= not self._strikes
        return self._strikes >= self._STRIKES


_REMEDY = (
    "It probably keeps its own copy of them. Use an optimizer that reads the model's weights, with autocast for mixed "
    "precision; or use DistributedDataParallel"
)
UNDONE = (
    "the optimizer undoes each exchange, so the ranks do not learn from each other: its first step leads back to the "
    f"weights before the exchange. {_REMEDY}"
)
_DRIFTS = (
    "the optimizer undoes each exchange, so the ranks drift apart and the model learns less: each step leads back to the "
    f"weights before the exchange. {_REMEDY}"
)
