"""Divides a model into fragments that travel one by one, and keeps the parameters that the ranks have in common.

The *base* holds the last common parameters, as float32 in main memory. To exchange a fragment, a rank copies it from the
model into a buffer ``sent``, and merges ``base - sent``. It may train on. When the base has the result, the model gets
``base + (model - sent)``: the common parameters, and what the rank has not sent yet.

Weights of 16 bits can hold only the rounded base. What the rounding drops is no part of what a rank has learned, so
``sent`` has it again. So the base collects steps that are too small for the model, as master weights do.

This is Streaming DiLoCo (Douillard et al. 2025). copies.py moves the values.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cached_property

import torch

from nexus.torch.core.exchange import copies
from nexus.torch.core.exchange.copies import Span
from nexus.torch.core.model import ByName, as_real, count_floats
from nexus.torch.core.rank import replica
from nexus.torch.core.state import SMALL_BYTES, BackgroundThread, finished, is_power_of_two

#: A model has one fragment for so many parameters (16 MiB), and at most so many fragments.
FRAGMENT_ELEMENTS, FRAGMENTS_MAX = 4 << 20, 16
#: With a grain, a smaller model has up to so many. The result of each then returns sooner.
_FINE_FRAGMENTS = 8
_PIECE = 1 << 18  # elements that are converted at once
_BUFFERS_MAX = 3  # two travel, and a GPU or a follower still reads the third


def count_elements(tensors: ByName) -> int:
    return sum(map(count_floats, tensors.values()))


def _divide(total: int, grain: int) -> tuple[list[int], bool]:
    """Returns the bounds of the fragments, and whether the grain has made them finer."""
    count = min(max(-(-total // FRAGMENT_ELEMENTS), 1), FRAGMENTS_MAX)
    if grain and total > grain:
        starts = range(0, total, grain * math.ceil(total / grain / _FINE_FRAGMENTS))
        if len(starts) > count:
            return [*starts, total], True
    return [total * number // count for number in range(count + 1)], False


@dataclass(frozen=True, eq=False)
class Fragment:
    """A range of the elements of some tensors, which are counted one tensor after the other. A complex number is two."""

    name: str  # on the aggregators
    tensors: ByName  # the owner may replace a tensor by one of the same shape
    start: int
    base: torch.Tensor  # of this range

    @cached_property
    def spans(self) -> list[Span]:
        found, end = [], -self.start
        for name, tensor in self.tensors.items():
            begin, end = end, end + count_floats(tensor)
            if max(begin, 0) < min(end, len(self.base)):
                found.append(Span(name, max(-begin, 0), slice(max(begin, 0), min(end, len(self.base)))))
        return found

    def _pieces(self) -> Iterator[tuple[str, torch.dtype, slice]]:
        """Yields the name of a tensor, the type of its real numbers, and some of their places."""
        for name, _, place in self.spans:
            tensor = self.tensors[name]
            for at in range(place.start, place.stop, _PIECE):
                yield (
                    name,
                    torch.float32 if tensor.is_complex() else tensor.dtype,
                    slice(at, min(at + _PIECE, place.stop)),
                )

    def add_rounded_off(self, values: torch.Tensor) -> None:
        """Adds to values that were read what their type has dropped of the base, unless they would round differently."""
        for _, kind, place in self._pieces():
            if kind in (torch.float16, torch.bfloat16):
                base, read = self.base[place], values[place]
                exact = torch.sub(base, base.to(kind)).add_(read)
                read.copy_(torch.where(exact.to(kind) == read, exact, read))

    def find_changes(self, values: torch.Tensor) -> list[str]:
        """Returns the tensors whose values differ from the base. A conversion to another type is no change."""
        return [
            name
            for name, kind, place in self._pieces()
            if not torch.equal(values[place].to(kind), self.base[place].to(kind))
        ]


class Fragments:
    """The fragments of a model. Their base begins with the model's values. In a replica, only the leader has them.

    base: of all trained parameters. trained: their fragments, at least one. buffers: a fragment with the buffers of the
    model, which get a plain mean; it may be empty. background: waits for copies, and starts merges, in their order.
    name: of the fragments on the aggregators. beside: other fragments of the model, whose background these share.
    grain: fragments may be as small as this, and are multiples of it. 0: the division of release 0.4.0.
    """

    def __init__(
        self,
        parameters: ByName,
        buffers: ByName,
        name: str = "fragment",
        beside: Fragments | None = None,
        grain: int = 0,
    ):
        is_small = 4 * count_elements(parameters) < SMALL_BYTES and all(
            one.device.type == "cpu" for one in parameters.values()
        )
        self.background: BackgroundThread = (
            beside.background if beside else BackgroundThread("fragments", is_small and replica.size == 1)
        )
        self._name, self._grain, self._takes = name, grain, 0
        self.set_buffers(buffers)
        self.set_parameters(parameters)

    def set_parameters(self, parameters: ByName) -> None:
        """No buffer may be lent."""
        total = count_elements(parameters)
        bounds, is_fine = _divide(total, self._grain)
        name = f"fine {self._name}" if is_fine else self._name  # the aggregators refuse another size for a name
        self.base = replica.new_array(total)
        self.trained = [
            Fragment(f"{name} {number}", parameters, start, self.base[start:stop])
            for number, (start, stop) in enumerate(zip(bounds, bounds[1:]))
        ]
        self._size = max(len(fragment.base) for fragment in self.trained)
        self._free: dict[int, list[tuple[torch.Tensor, Future[bool]]]] = {}  # by size; each with its last use
        self._made: dict[int, int] = {}
        for fragment in self.trained:
            self.read(fragment, fragment.base)

    def set_buffers(self, buffers: ByName) -> None:
        self.buffers = Fragment("buffers", buffers, 0, replica.new_array(count_elements(buffers)))
        self.read(self.buffers, self.buffers.base)

    def __iter__(self) -> Iterator[Fragment]:
        return iter([*self.trained, self.buffers])

    # ---- buffers ----

    def _room(self, fragment: Fragment) -> int:
        return len(fragment.base) if fragment is self.buffers else self._size

    def lend(self, fragment: Fragment) -> torch.Tensor:
        """Returns a buffer of the size of a fragment, until ``release``."""
        size = self._room(fragment)
        free = self._free.setdefault(size, [])
        if free and (free[0][1].done() or self._made[size] >= _BUFFERS_MAX):
            buffer, use = free.pop(0)
            use.result()
        else:
            buffer, self._made[size] = replica.new_array(size), self._made.get(size, 0) + 1
        return buffer[: len(fragment.base)]

    def release(self, fragment: Fragment, sent: torch.Tensor, use: Future[bool] | None = None) -> None:
        """Keeps ``sent`` for a later call of ``lend``. use: of it, if that may still go on."""
        self._free[self._room(fragment)].append((sent if sent._base is None else sent._base, use or finished(True)))

    # ---- copies that go on in the background ----

    def _copy(self, action: str, fragment: Fragment, *arrays: torch.Tensor, pins: bool = True) -> Future[bool]:
        return (
            copies.start(self.background, action, fragment.tensors, fragment.spans, arrays, pins)
            if fragment.spans
            else finished(True)
        )

    def take(self, fragment: Fragment) -> torch.Tensor:
        """Returns ``sent``. It has the model's values when the background has done its work so far."""
        if fragment is self.trained[0]:
            self._takes += 1
            if is_power_of_two(self._takes):  # ever more rarely, because it waits
                copies.compare_processes(fragment.tensors)
        sent = self.lend(fragment)
        self._copy("read", fragment, sent)
        self.background.submit(lambda: fragment.add_rounded_off(sent))
        return sent

    def apply(
        self, fragment: Fragment, sent: torch.Tensor, base: torch.Tensor | None = None, compares: bool = False
    ) -> Future[bool]:
        """Gives the model ``base + (model - sent)``, and releases ``sent``. base: another one than that of the fragment.
        compares: the result says whether the model had the values of ``sent``, and so has those of the base now."""
        action = "apply and compare" if compares else "apply"
        use = (
            self._copy(action, fragment, sent, fragment.base)
            if base is None
            else finished(self._copy_from(action, fragment, sent, base))
        )
        self.release(fragment, sent, use)
        return use

    # ---- copies that have ended at the return ----

    def _copy_from(self, action: str, fragment: Fragment, *arrays: torch.Tensor) -> bool:
        """The last array may be a part of a file, which the followers cannot see."""
        if replica.size == 1 or replica.find_place(arrays[-1]):
            return self._copy(action, fragment, *arrays, pins=False).result()
        shared = self.lend(fragment).copy_(arrays[-1])
        result = self._copy(action, fragment, *arrays[:-1], shared).result()
        self.release(fragment, shared)
        return result

    def read(self, fragment: Fragment, into: torch.Tensor) -> None:
        """Copies the model's values into the base, or into a buffer."""
        self._copy("read", fragment, into).result()

    def write(self, fragment: Fragment, values: torch.Tensor) -> None:
        """Copies values into the model."""
        self._copy_from("write", fragment, values)

    def write_model(self) -> None:
        """Copies the base into the model."""
        for fragment in self:
            self.write(fragment, fragment.base)

    def fill(self, values: ByName) -> None:
        """Gives the base those of these whole tensors that it has."""
        for fragment in self:
            for name, first, place in (span for span in fragment.spans if span.name in values):
                fragment.base[place] = as_real(values[name]).reshape(-1)[first : first + place.stop - place.start]

    def read_each(self) -> Iterator[tuple[Fragment, torch.Tensor]]:
        """Yields the fragments of the parameters with the model's values."""
        for fragment in self.trained:
            values = self.lend(fragment)
            self.read(fragment, values)
            yield fragment, values
            self.release(fragment, values)

    def find_changes(self) -> list[str]:
        """Returns the names of the parameters that differ from the base."""
        return list(
            dict.fromkeys(name for fragment, values in self.read_each() for name in fragment.find_changes(values))
        )

    def find(self, tensor: torch.Tensor, bases: Sequence[torch.Tensor] = ()) -> torch.Tensor | None:
        """Returns the base of a tensor of the model, or None if it is not exchanged. bases: other ones, of the
        parameters and of the buffers."""
        for tensors, base in zip(
            (self.trained[0].tensors, self.buffers.tensors), bases or (self.base, self.buffers.base)
        ):
            start = 0
            for other in tensors.values():
                if other is tensor:
                    values = base[start : start + count_floats(tensor)].view(
                        (*tensor.shape, *[2] * tensor.is_complex())
                    )
                    return torch.complex(values[..., 0], values[..., 1]) if tensor.is_complex() else values
                start += count_floats(other)
        return None
