"""Divides a model into fragments that travel one by one, and keeps the parameters that the ranks have in common.

The *base* holds the last common parameters, as float32 in main memory. To exchange a fragment, a rank copies it from
the model into a staging buffer ``sent``, and merges ``base - sent``. The rank may train on meanwhile. When the base has
the result, the model gets ``base + (model - sent)``: the base, and what the rank has not sent yet.

Weights of 16 bits can hold only the rounded base. What the rounding drops is no part of what a rank has learned, so it
is added to ``sent`` again. In this way the base collects steps that are too small for the model, as master weights do.

This is Streaming DiLoCo (Douillard et al. 2025). copies.py moves the values.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import torch

from nexus.group import FLOAT32_BYTES
from nexus.torch.core.exchange import copies
from nexus.torch.core.exchange.copies import Span
from nexus.torch.core.model import TensorsByName, as_real, count_floats
from nexus.torch.core.rank import replica
from nexus.torch.core.state import SMALL_BYTES, BackgroundThread, completed_future, is_power_of_two

#: A model has one fragment for so many parameters (16 MiB), but at most FRAGMENTS_MAX fragments.
FRAGMENT_ELEMENTS = 4 << 20
FRAGMENTS_MAX = 16
#: With a grain, a smaller model has up to so many fragments. The result of each fragment then returns sooner.
_FINE_FRAGMENTS = 8
_PIECE = 1 << 18  # So many elements are converted at once.
_STAGING_BUFFERS_MAX = 3  # Two buffers travel, while a GPU or a follower still reads the third.


def count_elements(tensors: TensorsByName) -> int:
    """Returns the number of real values in all these tensors. A complex number counts as two."""
    return sum(map(count_floats, tensors.values()))


class _Division(NamedTuple):
    """A division of a model into fragments.

    Attributes:
        bounds: The first element of each fragment, followed by the number of all elements.
        is_fine: Whether the grain has made the fragments smaller than usual.
    """

    bounds: list[int]
    is_fine: bool


def _divide(total: int, grain: int) -> _Division:
    """Divides ``total`` elements about equally, or at multiples of ``grain`` if that gives more fragments."""
    needed = (total + FRAGMENT_ELEMENTS - 1) // FRAGMENT_ELEMENTS
    count = min(max(needed, 1), FRAGMENTS_MAX)
    if grain and total > grain:
        fine_size = grain * math.ceil(total / grain / _FINE_FRAGMENTS)
        fine_starts = range(0, total, fine_size)
        if len(fine_starts) > count:
            return _Division([*fine_starts, total], is_fine=True)
    return _Division([total * number // count for number in range(count + 1)], is_fine=False)


@dataclass(frozen=True, eq=False)
class Fragment:
    """A range of a model's elements that is exchanged as a unit.

    The elements are counted through one tensor after the other. A complex number counts as two elements.

    Attributes:
        name: The name of the fragment on the aggregators.
        tensors: All tensors through which the elements are counted. The owner may replace a tensor by another tensor of
            the same shape.
        start: The index of the fragment's first element.
    """

    name: str
    tensors: TensorsByName
    start: int
    base: torch.Tensor

    @cached_property
    def spans(self) -> list[Span]:
        """The part of each tensor that lies in this fragment, with its place in the fragment."""
        spans = []
        tensor_start = -self.start  # Positions are relative to the start of the fragment.
        for name, tensor in self.tensors.items():
            tensor_stop = tensor_start + count_floats(tensor)
            overlap = slice(max(tensor_start, 0), min(tensor_stop, len(self.base)))
            if overlap.start < overlap.stop:
                spans.append(Span(name, first=max(-tensor_start, 0), place=overlap))
            tensor_start = tensor_stop
        return spans

    def _iterate_pieces(self) -> Iterator[tuple[str, torch.dtype, slice]]:
        """Yields pieces that can be converted at once: the tensor's name, its real dtype, and the piece's place."""
        for name, _, place in self.spans:
            tensor = self.tensors[name]
            for piece_start in range(place.start, place.stop, _PIECE):
                dtype = torch.float32 if tensor.is_complex() else tensor.dtype
                yield name, dtype, slice(piece_start, min(piece_start + _PIECE, place.stop))

    def add_rounded_off(self, values: torch.Tensor) -> None:
        """Adds what rounding the base has dropped to values from 16-bit weights, where they still round the same."""
        for _, dtype, place in self._iterate_pieces():
            if dtype in (torch.float16, torch.bfloat16):
                base = self.base[place]
                rounded = values[place]
                exact = torch.sub(base, base.to(dtype)).add_(rounded)
                rounded.copy_(torch.where(exact.to(dtype) == rounded, exact, rounded))

    def find_changes(self, values: torch.Tensor) -> list[str]:
        """Returns the names of the tensors in which ``values`` differ from the base.

        Both are compared in the tensor's dtype, so that rounding is no change. A name may occur several times.
        """
        return [
            name
            for name, dtype, place in self._iterate_pieces()
            if not torch.equal(values[place].to(dtype), self.base[place].to(dtype))
        ]


class _FreeBuffer(NamedTuple):
    """A staging buffer in the pool. It may be used again when ``last_use`` has ended."""

    buffer: torch.Tensor
    last_use: Future[bool]


class Fragments:
    """The fragments of a model, with their base and a pool of staging buffers. In a replica, only the leader has them.

    The base begins with the model's values.

    Attributes:
        base: The base of all trained parameters.
        trained: The fragments of the trained parameters. There is at least one.
        buffers: The fragment with the model's buffers, which get a plain mean. It may be empty.
        background: The thread that waits for copies and starts merges, in the order of their submission.
    """

    def __init__(
        self,
        parameters: TensorsByName,
        buffers: TensorsByName,
        name: str = "fragment",
        beside: Fragments | None = None,
        grain: int = 0,
    ):
        """Cuts the model into fragments.

        Args:
            name: The beginning of the fragments' names on the aggregators.
            beside: Other fragments of the same model, whose background thread these fragments share.
            grain: A small model is cut at multiples of so many elements. With 0, it is cut like a large model.
        """
        is_small = FLOAT32_BYTES * count_elements(parameters) < SMALL_BYTES
        is_small_cpu_model = is_small and all(tensor.device.type == "cpu" for tensor in parameters.values())
        # The work for such a model is not worth a change of the thread.
        is_inline = is_small_cpu_model and replica.size == 1
        self.background: BackgroundThread = beside.background if beside else BackgroundThread("fragments", is_inline)
        self._name = name
        self._grain = grain
        self._first_fragment_copies = 0  # How often the sending of the model has begun.
        self.set_buffers(buffers)
        self.set_parameters(parameters)

    def set_parameters(self, parameters: TensorsByName) -> None:
        """Makes new fragments of these parameters, with their values as the base. No staging buffer may be in use."""
        total = count_elements(parameters)
        bounds, is_fine = _divide(total, self._grain)
        # A finer division needs other names, because the aggregators refuse another size for a name.
        name = f"fine {self._name}" if is_fine else self._name
        self.base = replica.new_array(total)
        self.trained = [
            Fragment(f"{name} {number}", parameters, start, self.base[start:stop])
            for number, (start, stop) in enumerate(zip(bounds, bounds[1:]))
        ]
        self._largest_fragment_size = max(len(fragment.base) for fragment in self.trained)
        self._free_buffers: dict[int, list[_FreeBuffer]] = {}  # By size, the oldest first.
        self._allocated_counts: dict[int, int] = {}  # By size.
        for fragment in self.trained:
            self.read(fragment, fragment.base)

    def set_buffers(self, buffers: TensorsByName) -> None:
        """Makes a new fragment of these buffers, with their values as the base."""
        self.buffers = Fragment("buffers", buffers, start=0, base=replica.new_array(count_elements(buffers)))
        self.read(self.buffers, self.buffers.base)

    def __iter__(self) -> Iterator[Fragment]:
        return iter([*self.trained, self.buffers])

    # ---- the pool of staging buffers ----

    def _staging_size(self, fragment: Fragment) -> int:
        """Returns the size of a fragment's staging buffer. All fragments of parameters share buffers of one size."""
        return len(fragment.base) if fragment is self.buffers else self._largest_fragment_size

    def acquire_buffer(self, fragment: Fragment) -> torch.Tensor:
        """Returns a staging buffer of the fragment's size from the pool. Return it with ``release_buffer``.

        If a copy still reads the oldest free buffer, it allocates a new buffer up to a limit, and beyond that it waits.
        """
        size = self._staging_size(fragment)
        free = self._free_buffers.setdefault(size, [])
        if free and (free[0].last_use.done() or self._allocated_counts[size] >= _STAGING_BUFFERS_MAX):
            buffer, last_use = free.pop(0)
            last_use.result()
        else:
            buffer = replica.new_array(size)
            self._allocated_counts[size] = self._allocated_counts.get(size, 0) + 1
        return buffer[: len(fragment.base)]

    def release_buffer(self, fragment: Fragment, sent: torch.Tensor, last_use: Future[bool] | None = None) -> None:
        """Returns a staging buffer to the pool. It is not used again until the copy ``last_use`` has ended."""
        whole_buffer = sent if sent._base is None else sent._base
        free = self._free_buffers[self._staging_size(fragment)]
        free.append(_FreeBuffer(whole_buffer, last_use or completed_future(result=True)))

    # ---- copies that go on in the background ----

    def _start_copy(self, action: str, fragment: Fragment, *arrays: torch.Tensor, pins: bool = True) -> Future[bool]:
        """Calls ``copies.start`` for a fragment. An empty fragment is done at once."""
        if not fragment.spans:
            return completed_future(result=True)
        return copies.start(self.background, action, fragment.tensors, fragment.spans, arrays, pins)

    def stage_for_sending(self, fragment: Fragment) -> torch.Tensor:
        """Starts to copy a fragment from the model into a staging buffer, for sending, and returns that buffer.

        The buffer has the model's values when the background thread has done the work that was submitted so far.
        """
        if fragment is self.trained[0]:
            self._first_fragment_copies += 1
            # The check that all processes train one model must wait for them, so it runs ever more rarely.
            if is_power_of_two(self._first_fragment_copies):
                copies.compare_processes(fragment.tensors)
        sent = self.acquire_buffer(fragment)
        self._start_copy("read", fragment, sent)
        self.background.submit(lambda: fragment.add_rounded_off(sent))
        return sent

    def apply(
        self, fragment: Fragment, sent: torch.Tensor, base: torch.Tensor | None = None, compares: bool = False
    ) -> Future[bool]:
        """Starts to give the model ``base + (model - sent)``, and returns the staging buffer ``sent`` to the pool.

        Args:
            base: Values to use instead of the fragment's base. With them, the copy has ended when this method returns.
            compares: Makes the result say whether the model still had the values of ``sent``, and so equals the base.
        """
        action = "apply and compare" if compares else "apply"
        if base is None:
            copy = self._start_copy(action, fragment, sent, fragment.base)
        else:
            copy = completed_future(self._copy_and_wait(action, fragment, sent, base))
        self.release_buffer(fragment, sent, copy)
        return copy

    # ---- copies that have ended when the method returns ----

    def _copy_and_wait(self, action: str, fragment: Fragment, *arrays: torch.Tensor) -> bool:
        """Runs a copy from the arrays into the model, and returns whether all values that it compared were equal.

        The last array may be part of a file, which the rank's other processes cannot see. Then it goes through a
        staging buffer in shared memory.
        """
        *other_arrays, source = arrays
        if replica.size == 1 or replica.find_place(source):
            return self._start_copy(action, fragment, *arrays, pins=False).result()
        shared_source = self.acquire_buffer(fragment).copy_(source)
        was_equal = self._start_copy(action, fragment, *other_arrays, shared_source).result()
        self.release_buffer(fragment, shared_source)
        return was_equal

    def read(self, fragment: Fragment, into: torch.Tensor) -> None:
        """Copies a fragment of the model into the flat CPU array ``into``."""
        self._start_copy("read", fragment, into).result()

    def write(self, fragment: Fragment, values: torch.Tensor) -> None:
        """Copies values into a fragment of the model."""
        self._copy_and_wait("write", fragment, values)

    def write_model(self) -> None:
        """Overwrites the model's parameters and buffers with the base."""
        for fragment in self:
            self.write(fragment, fragment.base)

    def fill_base(self, values: TensorsByName) -> None:
        """Copies tensors, by name, into the base. Ignores unknown names."""
        for fragment in self:
            for name, first, place in fragment.spans:
                if name in values:
                    count = place.stop - place.start
                    fragment.base[place] = as_real(values[name]).reshape(-1)[first : first + count]

    def read_each(self, fragments: Iterable[Fragment] = ()) -> Iterator[tuple[Fragment, torch.Tensor]]:
        """Yields these fragments, or else the trained ones, with the model's values in a buffer that is then reused."""
        for fragment in fragments or self.trained:
            values = self.acquire_buffer(fragment)
            self.read(fragment, values)
            try:
                yield fragment, values
            finally:
                self.release_buffer(fragment, values)

    def find_changes(self) -> list[str]:
        """Returns the names of the model's parameters that differ from the base."""
        names = []
        for fragment, values in self.read_each():
            names += fragment.find_changes(values)
        return list(dict.fromkeys(names))  # This removes duplicates, and keeps the order.

    def find(self, tensor: torch.Tensor, bases: Sequence[torch.Tensor] = ()) -> torch.Tensor | None:
        """Returns the base of a tensor, if it is exchanged. ``bases`` replace those of the parameters and buffers."""
        tensor_groups = (self.trained[0].tensors, self.buffers.tensors)
        for tensors, base in zip(tensor_groups, bases or (self.base, self.buffers.base)):
            start = 0
            for candidate in tensors.values():
                if candidate is tensor:
                    return _shape_like(base[start : start + count_floats(tensor)], tensor)
                start += count_floats(candidate)
        return None


def _shape_like(flat: torch.Tensor, tensor: torch.Tensor) -> torch.Tensor:
    """Gives flat real values the shape of a tensor. For a complex tensor, each pair of values becomes one number."""
    if not tensor.is_complex():
        return flat.view(tuple(tensor.shape))
    pairs = flat.view((*tensor.shape, 2))
    return torch.complex(pairs[..., 0], pairs[..., 1])
