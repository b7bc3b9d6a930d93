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
from typing import Any, NamedTuple

import torch

from nexus.torch.core.model import shards
from nexus.torch.core.model.tensors import as_real, list_plain
from nexus.torch.core.rank import log, replica

jit: Any = torch.jit  # The type hints of this module lack many of its members.
#: A sample has so many values of each tensor.
_SAMPLED_VALUES = 64
_ABSOLUTE_TOLERANCE = 1e-7
_SKETCH_PROJECTIONS = 4
#: A sketch clamps the weights to this magnitude, so that its sums stay finite.
_SKETCH_VALUE_MAX = 1e9
#: Weights are close if their distance is below this fraction of their norm.
_CLOSE_FRACTION = 0.25


def _pick_values(tensor: torch.Tensor) -> torch.Tensor:
    """Returns evenly spaced values of a tensor in float32, on its device. A tensor without values gives zeros.

    Of a sharded tensor only this process's shard counts, and of a quantized tensor only its largest inner tensor.
    """
    parts = list_plain(tensor._values() if tensor.is_sparse else shards.local(tensor))
    largest = max(parts, key=torch.numel, default=None)
    if largest is None or not largest.numel():
        largest = torch.zeros(1, device="cpu")
    values = as_real(largest).reshape(-1)
    indices = torch.arange(_SAMPLED_VALUES, device=values.device) * (len(values) - 1) // (_SAMPLED_VALUES - 1)
    return values[indices].float()


class WeightSample:
    """A table with a few values of each tensor in a row, by which changed weights can be noticed cheaply."""

    def __init__(self, tensors: Iterable[torch.Tensor]):
        """Picks the values, and starts to copy them to the CPU. This does not wait for a GPU."""
        rows = [_pick_values(tensor) for tensor in tensors]
        self._parts = [
            torch.stack(list(device_rows)).to("cpu", non_blocking=device.type == "cuda")
            for device, device_rows in groupby(rows, lambda row: row.device)
        ]
        self._wait_for_copies = record_events(row.device for row in rows)

    def read(self) -> torch.Tensor:
        """Waits until the values have arrived on the CPU, and returns the table, with a row for each tensor."""
        self._wait_for_copies()
        if not self._parts:
            return torch.zeros(0, _SAMPLED_VALUES, device="cpu")
        return torch.cat(self._parts)


def record_events(devices: Iterable[torch.device]) -> Callable[[], None]:
    """Records a CUDA event on each GPU among the devices, and returns a function that waits for these events.

    So that function waits for the work that the GPUs have received so far. Any thread may call it.
    """
    cuda: Any = torch.cuda
    # Waiting for an event that is not blocking would spin on a core.
    events = {
        device: cuda.current_stream(device).record_event(cuda.Event(blocking=True))
        for device in set(devices)
        if device.type == "cuda"
    }

    def wait() -> None:
        for device, event in events.items():
            # Without this, CUDA makes a context on the thread's current GPU, which is GPU 0 in a new thread.
            with cuda.device(device):
                event.synchronize()

    return wait


def wait_for_gpus(tensors: Iterable[torch.Tensor]) -> None:
    """Waits until the GPUs of these tensors have done their work so far. The host may be a whole step ahead of them."""
    record_events(tensor.device for tensor in tensors)()


def sample_weights(tensors: Iterable[torch.Tensor]) -> torch.Tensor:
    """Returns a table on the CPU with a few evenly spaced values of each tensor in a row. This waits for the GPUs."""
    return WeightSample(tensors).read()


def rows_differ(one: torch.Tensor, other: torch.Tensor, tolerance: Any = 1e-4) -> torch.Tensor:
    """Returns for each row of two samples of weights whether it differs by more than rounding explains.

    Args:
        tolerance: The allowed distance relative to the norm of a row: a number, or a tensor with a number for each row.
    """
    distance = torch.linalg.norm(one - other, dim=1)
    distance_max = tolerance * torch.linalg.norm(one, dim=1) + _ABSOLUTE_TOLERANCE
    is_close: torch.Tensor = distance <= distance_max
    # Unlike the opposite comparison, this negation lets NaN count as a difference.
    return ~is_close


def sketch_weights(tensors: Iterable[torch.Tensor]) -> tuple[float, ...]:
    """Returns five numbers from which ranks can estimate the distance between their weights.

    They are the norm of a sample of the weights, and four random projections of it that are the same on all ranks.
    """
    values = sample_weights(tensors).view(-1).nan_to_num().clamp(-_SKETCH_VALUE_MAX, _SKETCH_VALUE_MAX)
    generator = random.Random(0)
    sign_rows = []
    for _ in range(_SKETCH_PROJECTIONS):
        sign_rows.append([generator.choice((-1.0, 1.0)) for _ in range(len(values))])
    signs = torch.tensor(sign_rows, dtype=torch.float32, device="cpu")
    norm = float(values.square().sum().sqrt())
    projections = (signs * values).sum(1).tolist()
    return norm, *projections


def sketches_are_close(sketches: Sequence[Sequence[float]]) -> bool:
    """Returns whether the ranks' weights differ as little as the moving averages of one training do.

    A sketch of zeros tells nothing, and is never close.
    """
    for norm, *projections in sketches:
        first_norm, *first_projections = sketches[0]
        estimated_distance = math.dist(first_projections, projections) / math.sqrt(_SKETCH_PROJECTIONS)
        is_close = estimated_distance < _CLOSE_FRACTION * min(first_norm, norm)
        if not is_close:
            return False
    return True


def _short_checksum(sampled_weights: torch.Tensor) -> int:
    """Returns a checksum from 1 to 255. It fits into a byte, and leaves 0 for "the script has not set the weights"."""
    return 1 + zlib.crc32(sampled_weights.numpy().tobytes()) % 255


class LoadDetector:
    """A detector of calls of ``load_state_dict`` on some models or their submodules. It is true after such a call."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        self._loaded_modules: dict[Any, Any] = {}
        self._models: Sequence[torch.nn.Module] = ()
        self.watch(models)

    def watch(self, models: Sequence[torch.nn.Module]) -> None:
        """Registers a hook for ``load_state_dict`` in each module that has parameters, unless the models have it."""
        if list(models) == self._models:
            return
        self._models = list(models)
        # The hook enters its module into the dict. A model is copied and pickled with its hooks, and this hook can be
        # unpickled without Nexus.
        hook = partial(operator.setitem, self._loaded_modules)
        recurse = False  # Passed by position, because a subclass may have another name for the argument.
        for model in models:
            for module in model.modules():
                if isinstance(module, jit.ScriptModule):
                    continue
                has_parameters = any(True for _ in module.parameters(recurse))
                if has_parameters:
                    module.register_load_state_dict_post_hook(hook)  # type: ignore[no-untyped-call]

    def __bool__(self) -> bool:
        return bool(self._loaded_modules)

    def clear(self) -> None:
        self._loaded_modules.clear()


class _PendingComparison(NamedTuple):
    """Two samples that show whether the weights have changed outside of a step. A GPU may not have copied them yet."""

    #: The weights at ``WeightWatch.begin``, or after the previous step.
    earlier: WeightSample
    before_step: WeightSample
    #: The number of steps between ``WeightWatch.begin`` and the samples.
    steps_done: int


class WeightWatch:
    """A detector of whether the script has set the weights since the last exchange.

    The script has set them if it called ``load_state_dict``, or if the weights changed before the first step. But if
    they also change between the first two steps, such changes are part of the training, as with clipped weights.
    """

    def __init__(self, models: Sequence[torch.nn.Module], tensors: dict[str, torch.Tensor]):
        self.loads = LoadDetector(models)
        self._tensors = tensors
        self.begin(common=True)

    def begin(self, common: bool) -> None:
        """Takes the present weights as the reference, and forgets earlier changes. ``common``: they are the base."""
        self.loads.clear()
        self._is_common = common
        self._steps = 0
        self._has_changed = False
        self._set_checksum = 0  # Of the weights that the script has set, or 0.
        # The weights that the next step should find.
        self._expected = WeightSample(self._tensors.values())
        # The weights from which the first step starts.
        self._initial = self._expected
        self._pending: list[_PendingComparison] = []

    def _compare_pending(self) -> bool:
        """Compares the samples that ``before_step`` has queued, and concludes whether the script has set the weights.

        This may wait for a GPU. Returns whether the last comparison has found equal weights.
        """
        pending = self._pending
        self._pending = []
        is_equal = False
        for earlier, before_step, steps_done in pending:
            is_equal = not rows_differ(earlier.read(), before_step.read()).any()
            if is_equal:
                continue
            if steps_done == 0:
                self._set_checksum = _short_checksum(before_step.read()) if self._is_common else 0
                self._has_changed = True
            else:
                # The weights also change between two steps, so that is part of the training.
                self._has_changed = False
                self._set_checksum = 0
        return is_equal

    @property
    def is_set(self) -> bool:
        """Whether the script has set or loaded the weights since ``begin``, so that they were not only learned."""
        self._compare_pending()
        return self._has_changed or bool(self.loads)

    @property
    def set_weights_checksum(self) -> int:
        """A checksum from 1 to 255 of the weights with which the script has replaced the base, otherwise 0.

        The ranks compare it, to check that they have all set the same weights.
        """
        self._compare_pending()
        return self._set_checksum

    def checksum_present_weights(self) -> int:
        """Returns a checksum from 1 to 255 of a sample of the present weights, which the ranks can compare."""
        return _short_checksum(sample_weights(self._tensors.values()))

    def checksum_learned_weights(self) -> int:
        """Returns a checksum of the present weights, or 0 if the steps since ``begin`` have not changed them."""
        current = sample_weights(self._tensors.values())
        if torch.equal(current, self._initial.read()):
            return 0
        return zlib.crc32(current.numpy().tobytes())

    def before_step(self) -> None:
        """Samples the weights before the first two steps after ``begin``, to see whether the script has changed them.

        The comparison is put off, so that the step does not wait for a GPU.
        """
        if self._steps > 1:
            return
        if self._steps == 1 and self.loads:
            return
        current = WeightSample(self._tensors.values())
        self._pending.append(_PendingComparison(self._expected, current, self._steps))
        if self._steps == 0:
            self._initial = current
            if self.loads and replica.lead("loaded weights", self._compare_pending):
                # The script has loaded the weights that the model had anyway.
                self.loads.clear()

    @contextmanager
    def ignoring_change(self) -> Iterator[None]:
        """Surrounds a change that Nexus makes to the weights before the first step, which is not the script's change.

        A change that the script has made before the ``with`` block still counts.
        """
        self.before_step()
        yield
        self._expected = WeightSample(self._tensors.values())
        self._initial = self._expected

    def after_step(self) -> None:
        """Counts a step. Samples the weights after the first step, to see whether they change before the second."""
        self._steps += 1
        if self._steps == 1:
            self._expected = WeightSample(self._tensors.values())


class _StepAfterExchange(NamedTuple):
    """The first step of the optimizer after an exchange has changed the weights."""

    #: The distance by which the step has moved the sampled weights.
    length: float
    #: Whether the step has ended near the weights from before the exchange.
    leads_back: bool


class UndoDetector:
    """A detector of an optimizer that undoes the exchanges, because it writes its own copy of the weights to the model.

    The first step of such an optimizer after an exchange leads back to the weights before the exchange, and its second
    step is much shorter.

    With an exchange after each step there is no second step, and a healthy step may lead back too: the data of the
    ranks may pull in opposite directions. But the copies drift apart, so the way back grows far beyond any move of the
    copy. That is only worth a warning: all gradients are those of the base, so the mean of the copies still
    learns from all ranks.

    A *move* is the distance from the end of a step to the end of the next step, across an exchange.
    """

    #: The detector reports the optimizer after so many undone exchanges in a row.
    _STRIKES = 3
    #: The detector stops after so many exchanges that were not undone.
    _CHECKS = 16
    #: The copies drift apart if the first step after an exchange has grown by more than so many moves.
    _DRIFT_MOVES_MAX = 30
    #: A step leads back if the move is below this fraction of the step's length.
    _LEADS_BACK_FRACTION = 0.3
    #: A second step is much shorter if it is below this fraction of the first step.
    _SHORTER_FRACTION = 0.5
    #: Steps below this fraction of the weights' norm do not count: a converged model also undoes mere rounding.
    _ROUNDING_FRACTION = 1e-6
    _SAMPLED_VALUES_MAX = 1024

    def __init__(self, tensors: dict[str, torch.Tensor]):
        self._tensors = tensors
        # Only the largest tensor is observed, and only in the leader of a rank.
        self._largest_name = max(tensors, key=lambda name: tensors[name].numel(), default="")
        is_active = self._largest_name and replica.process == 0
        self._checks_left = self._CHECKS if is_active else 0
        self._strikes = 0  # The exchanges in a row that the optimizer has undone.
        self._version_after_step = 0
        self._weights_after_step: torch.Tensor | None = None
        # The weights before the current step, if something has written to them since the last step.
        self._weights_after_exchange: torch.Tensor | None = None
        # The last step, if it was the first step after an exchange.
        self._step_after_exchange: _StepAfterExchange | None = None
        # The length of the first such step in the training.
        self._initial_step_length = 0.0
        self._longest_move = 0.0
        self._has_warned = False

    def _sample_largest(self) -> torch.Tensor:
        """Returns a copy of some evenly spaced values of the largest tensor. This does not wait for a GPU."""
        values = as_real(self._tensors[self._largest_name])
        while values.numel() > self._SAMPLED_VALUES_MAX:
            longest_dimension = max(range(values.dim()), key=values.size)
            values = values.transpose(0, longest_dimension)[::2]
        return values.to(torch.promote_types(values.dtype, torch.float32), copy=True)

    def _read_version(self) -> int:
        """Returns the version counter of the observed tensor, which each write in place raises."""
        return as_real(self._tensors[self._largest_name])._version

    def before_step(self) -> None:
        """Samples the weights if something, usually an exchange, has written to them since the last step."""
        if not self._checks_left or self._weights_after_step is None:
            return
        if self._read_version() != self._version_after_step:
            self._weights_after_exchange = self._sample_largest()

    def after_step(self) -> bool:
        """Examines a step. Returns whether the optimizer has overwritten the base several times in a row."""
        if not self._checks_left:
            return False
        current = self._sample_largest()
        previous = self._weights_after_step
        exchanged = self._weights_after_exchange
        self._weights_after_step = current
        self._weights_after_exchange = None
        self._version_after_step = self._read_version()
        if previous is None or current.device != previous.device or current.dtype != previous.dtype:
            return False
        if exchanged is not None and not torch.equal(exchanged, previous):
            self._examine_first_step(previous, exchanged, current)
        elif self._step_after_exchange:
            self._examine_second_step(self._step_after_exchange, previous, current)
        return self._strikes >= self._STRIKES

    def _examine_first_step(self, previous: torch.Tensor, exchanged: torch.Tensor, current: torch.Tensor) -> None:
        """Records whether the first step after an exchange has led back to the weights before the exchange.

        Warns once if each step follows an exchange, and these steps have grown so much that the ranks drift apart.
        """
        length = float(torch.dist(current, exchanged))
        move = float(torch.dist(current, previous))
        if not self._initial_step_length:
            self._initial_step_length = length
        self._longest_move = max(self._longest_move, move)

        has_no_second_steps = self._step_after_exchange is not None
        has_drifted = length - self._initial_step_length > self._DRIFT_MOVES_MAX * self._longest_move
        if has_no_second_steps and has_drifted and not self._has_warned:
            self._has_warned = True
            log.warning("%s", _DRIFT_MESSAGE)

        leads_back = False
        if move < self._LEADS_BACK_FRACTION * length:
            norm = float(current.square().sum().sqrt())
            leads_back = length > self._ROUNDING_FRACTION * norm
        self._step_after_exchange = _StepAfterExchange(length, leads_back)

    def _examine_second_step(
        self, first_step: _StepAfterExchange, previous: torch.Tensor, current: torch.Tensor
    ) -> None:
        """Counts an exchange as undone if the first step after it has led back, and the second step is much shorter."""
        self._step_after_exchange = None
        if first_step.leads_back and float(torch.dist(current, previous)) < self._SHORTER_FRACTION * first_step.length:
            self._strikes += 1
        else:
            self._strikes = 0
            self._checks_left -= 1


_REMEDY = (
    "It probably keeps its own copy of them. Use an optimizer that reads the model's weights, with autocast for mixed "
    "precision; or use DistributedDataParallel"
)
UNDONE_MESSAGE = (
    "the optimizer undoes each exchange, so the ranks do not learn from each other: its first step leads back to the "
    f"weights before the exchange. {_REMEDY}"
)
_DRIFT_MESSAGE = (
    "the optimizer undoes each exchange, so the ranks drift apart and the model learns less: each step leads back to "
    f"the weights before the exchange. {_REMEDY}"
)
