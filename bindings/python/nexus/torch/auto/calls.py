"""Keeps what the modules have returned for the last computed batch, so that a skipped batch can get it again."""

from __future__ import annotations

import copy
import dataclasses
import weakref
from collections import Counter, UserDict
from collections.abc import Callable, Hashable, Iterable, Iterator
from types import SimpleNamespace
from typing import Any

import torch

from nexus._classes import is_a

#: A tensor up to this size is copied, so that the script may change it in place.
SMALL_BYTES = 64 << 10
#: Beyond this, a step with several backward passes keeps only the large tensors of the last one.
_HELD_BYTES_MAX = 256 << 20
#: The graph of a loss outside the modules has fewer nodes.
_LOSS_NODES_MAX = 300
MISSING = object()


def map_tensors(function: Callable[[torch.Tensor], Any], value: Any) -> Any:
    """Returns a copy of the containers in a value, with the function applied to each tensor."""
    if is_a(value, torch.Tensor):
        return function(value)
    kind = type(value)
    if issubclass(kind, (list, tuple)):
        items = [map_tensors(function, item) for item in value]
        if issubclass(kind, tuple) and all(new is old for new, old in zip(items, value)):
            return value
        return kind(*items) if hasattr(kind, "_fields") else kind(items)
    is_mapping = issubclass(kind, (dict, UserDict))
    if is_mapping or kind is SimpleNamespace or (dataclasses.is_dataclass(kind) and hasattr(value, "__dict__")):
        value = copy.copy(value)
        entries = value if is_mapping else vars(value)
        for key, item in list(entries.items()):
            entries[key] = map_tensors(function, item)
    return value


def list_tensors(value: Any) -> list[torch.Tensor]:
    found: list[torch.Tensor] = []
    map_tensors(lambda tensor: found.append(tensor) or tensor, value)  # type: ignore[func-returns-value]
    return found


def count_bytes(tensor: torch.Tensor) -> int:
    return tensor.numel() * tensor.element_size()


def read_version(tensor: torch.Tensor) -> int:
    """Returns a number that grows with each change in place."""
    return 0 if tensor.is_inference() else tensor._version


def walk_graph(roots: Iterable[torch.Tensor], ends: set[Any]) -> Iterator[Any]:
    """Yields the nodes of autograd from which the roots are computed, but none behind ``ends``."""
    waiting = [root.grad_fn for root in roots]
    seen: set[Any] = set()
    while waiting and len(seen) < _LOSS_NODES_MAX:
        node: Any = waiting.pop()
        if node is not None and node not in seen:
            seen.add(node)
            yield node
            waiting += () if node in ends else (source for source, _ in node.next_functions)


def _is_equal(kept: torch.Tensor, given: torch.Tensor) -> bool:
    if (kept.shape, kept.dtype, kept.device) != (given.shape, given.dtype, given.device):
        return False
    is_same_memory = kept.data_ptr() == given.data_ptr() != 0 and kept.stride() == given.stride()
    return is_same_memory or torch.equal(kept, given)


def _list_objects(arguments: Any) -> list[Any]:
    """Returns the objects that stand for a batch whose tensors Nexus cannot see, such as a graph."""
    if not arguments or list_tensors(arguments):
        return []
    positional, named = arguments
    return [value for value in (*positional, *named.values()) if hasattr(value, "__dict__")]


class _Output:
    """One tensor that a call has returned."""

    def __init__(self, tensor: torch.Tensor, may_be_spare: bool):
        self.node = tensor.grad_fn
        self.is_loss = tensor.dim() == 0 and tensor.requires_grad
        self._requires_grad = tensor.requires_grad
        self._shape, self._options = tensor.shape, (tensor.dtype, tensor.device)
        self._is_small = count_bytes(tensor) <= SMALL_BYTES
        self._version = read_version(tensor)
        # Holding logits that the script has dropped would raise the peak of the memory.
        self._spare = weakref.ref(tensor) if may_be_spare and not self._is_small else None
        self.value = None if self._spare else tensor.detach().clone() if self._is_small else tensor.detach()

    def hold_if_used(self) -> None:
        if self._spare and (tensor := self._spare()) is not None:
            self.value = tensor.detach()
        self._spare = self.node = None

    def drop_if_large(self) -> None:
        self.value = self.value if self._is_small else None

    @property
    def is_intact(self) -> bool:
        return self.value is not None and (self._is_small or read_version(self.value) == self._version)

    def give(self) -> torch.Tensor:
        if self.value is None or not self.is_intact:
            dtype, device = self._options
            return torch.zeros((), dtype=dtype, device=device).expand(self._shape)
        leaf = self.value.detach().requires_grad_(self._requires_grad)
        return leaf.clone() if self._is_small else leaf


class _Call:
    """The arguments and the result of a call."""

    def __init__(self, arguments: Any, result: Any):
        given = list_tensors(arguments)
        self.shapes = [tensor.shape for tensor in given]
        self._objects = _list_objects(arguments)
        self.inputs: list[tuple[torch.Tensor, int]] | None = [(one.detach(), read_version(one)) for one in given]
        has_loss = any(tensor.dim() == 0 and tensor.requires_grad for tensor in list_tensors(result))
        self.outputs: list[_Output] = []

        def keep(tensor: torch.Tensor) -> torch.Tensor:
            self.outputs.append(_Output(tensor, may_be_spare=has_loss))
            return _PLACEHOLDER

        self._form = map_tensors(keep, result)
        self.gives_whole_loss = False  # The backward pass has begun at its scalar outputs, and at no others.

    def count_bytes(self) -> int:
        tensors = [*(tensor for tensor, _ in self.inputs or ()), *(output.value for output in self.outputs)]
        return sum(count_bytes(tensor) for tensor in tensors if tensor is not None)

    def fits(self, arguments: Any) -> bool:
        """Returns whether the script can use the result together with these arguments, and their labels."""
        given = list_tensors(arguments)
        if self.gives_whole_loss and not any(one.value is not None and one.value.dim() for one in self.outputs):
            return True
        if [tensor.shape for tensor in given] != self.shapes:
            return False
        if self.gives_whole_loss:
            return True
        if list(map(id, _list_objects(arguments))) != list(map(id, self._objects)):
            return False
        if self.inputs is None or not all(output.is_intact for output in self.outputs):
            return False
        return all(read_version(kept) == at and _is_equal(kept, new) for (kept, at), new in zip(self.inputs, given))

    def give(self) -> Any:
        outputs = iter(self.outputs)
        return map_tensors(lambda _: next(outputs).give(), self._form)


_PLACEHOLDER = torch.empty(0, device="cpu")
#: The calls of a batch, by their key and their number.
Results = dict[tuple[Hashable, int], _Call]


class RecordedCalls:
    """The calls of one computed batch up to its last backward pass. Later calls test the model, and are dropped."""

    def __init__(self) -> None:
        self._calls: Results = {}
        self._open: Results = {}  # Since the last backward pass.
        self._are_complete = True  # The losses follow from the results alone.
        self._counts: Counter[Hashable] = Counter()

    def __bool__(self) -> bool:
        return bool(self._calls)

    def begin_batch(self) -> None:
        self._counts.clear()
        self._open.clear()

    def clear(self) -> None:
        self._calls, self._are_complete = {}, True

    def export(self) -> Results:
        """Returns the results, or none if a loss needs more, such as features that a hook has kept from the batch."""
        return self._calls if self._are_complete else {}

    def load(self, results: Results) -> None:
        self._calls = dict(results)

    def _number(self, key: Hashable) -> tuple[Hashable, int]:
        self._counts[key] += 1
        return key, self._counts[key]

    def record(self, key: Hashable, arguments: Any, result: Any) -> None:
        """Keeps the next call with this key, unless the calls since the last backward pass hold too much."""
        numbered = self._number(key)
        if not self._open and sum(call.count_bytes() for call in self._calls.values()) > _HELD_BYTES_MAX:
            for call in self._calls.values():
                call.inputs = None
                for output in call.outputs:
                    output.drop_if_large()
        if numbered[1] == 1 or sum(call.count_bytes() for call in self._open.values()) <= _HELD_BYTES_MAX:
            self._open[numbered] = _Call(arguments, result)

    def commit(self, losses: list[torch.Tensor]) -> None:
        """Keeps the calls that lead to a backward pass from these losses. Call it before that pass."""
        outputs = [output for call in self._open.values() for output in call.outputs]
        ends = {output.node for output in outputs}
        reached = set(walk_graph(losses, ends))
        self._are_complete &= len(reached) < _LOSS_NODES_MAX and not any(hasattr(one, "variable") for one in reached)
        if not any(output.is_loss for output in outputs):
            reached = set()
        used = [output for output in outputs if output.node in reached]
        for call in self._open.values():
            call.gives_whole_loss = all(one.is_loss for one in used) and any(one in used for one in call.outputs)
        for output in outputs:
            output.hold_if_used()
        self._calls.update(self._open)
        self._open.clear()

    def replay(self, key: Hashable, arguments: Any, needs_equal: bool) -> Any:
        """Returns the result of the next call with this key, or ``MISSING`` if there is none that fits."""
        call = self._calls.get(self._number(key))
        if call is None or (needs_equal and call.gives_whole_loss):
            return MISSING
        try:
            return call.give() if call.fits(arguments) else MISSING
        except RuntimeError:  # A sparse tensor, or the output of a CUDA graph that has run again.
            return MISSING
