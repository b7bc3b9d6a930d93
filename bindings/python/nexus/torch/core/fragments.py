"""Divides a model into fragments that travel one by one, and keeps the parameters that the ranks have in common.

The *base* holds the last common parameters, as float32 in main memory. To exchange a fragment, a rank copies it from the
model into a buffer ``sent``, and merges ``base - sent``. It may train on. When the base has the result, the model gets
``base + (model - sent)``: the common parameters, and what the rank has not sent yet.

Weights of 16 bits can hold only the rounded base. What the rounding drops is no part of what a rank has learned, so
``sent`` has it again. So the base collects steps that are too small for the model, as master weights do.

This is Streaming DiLoCo (Douillard et al. 2025). It needs no memory on a GPU.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import torch

from nexus.torch.core.tensors import Named, as_real

#: A model has one fragment for so many parameters (16 MiB), and at most so many fragments.
FRAGMENT_ELEMENTS, FRAGMENTS_MAX = 4 << 20, 16
_PIECE = 1 << 18  # elements that are converted at once


def _size(tensor: torch.Tensor) -> int:
    return tensor.numel() * (1 + tensor.is_complex())


@dataclass(frozen=True, eq=False)
class Fragment:
    """A range of the elements of some tensors, which are counted one tensor after the other. A complex number is two."""

    name: str  # on the aggregators
    tensors: Named  # the owner may replace a tensor by one of the same shape
    start: int
    base: torch.Tensor  # of this range

    def _pieces(self, writes: bool) -> Iterator[tuple[str, torch.Tensor, slice]]:
        """Yields the name of a tensor, some of its elements, and their place in the fragment."""
        end = -self.start
        for name, tensor in self.tensors.items():
            begin, end = end, end + _size(tensor)
            first, last = max(begin, 0), min(end, len(self.base))
            if first >= last:
                continue
            whole = as_real(tensor)
            flat = whole.view(-1) if whole.is_contiguous() else whole.cpu().contiguous().view(-1)
            for at in range(first, last, _PIECE):
                stop = min(at + _PIECE, last)
                yield name, flat[at - begin:stop - begin], slice(at, stop)
            if writes and not whole.is_contiguous():
                whole.copy_(flat.view(whole.shape))

    def read(self, into: torch.Tensor) -> None:
        """Copies the model's values."""
        for _, piece, place in self._pieces(writes=False):
            into[place].copy_(piece)

    def add_rounded_off(self, values: torch.Tensor) -> None:
        """Adds to values that were read what their type has dropped of the base, unless they would round differently."""
        for _, piece, place in self._pieces(writes=False):
            if piece.element_size() < 4:
                base, read = self.base[place], values[place]
                exact = torch.sub(base, base.to(piece.dtype)).add_(read)
                read.copy_(torch.where(exact.to(piece.dtype) == read, exact, read))

    def write(self, values: torch.Tensor) -> None:
        """Copies values into the model."""
        for _, piece, place in self._pieces(writes=True):
            piece.copy_(values[place])

    def apply(self, sent: torch.Tensor, base: torch.Tensor | None = None) -> bool:
        """Gives the model ``base + (model - sent)``. Overwrites ``sent``. Returns whether the model had the values of
        ``sent``, and so has those of the base now. base: another one than that of the fragment."""
        base = self.base if base is None else base
        is_common = True
        for _, piece, place in self._pieces(writes=True):
            present, values, common = piece.to("cpu", torch.float32), sent[place], base[place]
            if piece.element_size() < 4:  # as the model had them, and will have them
                values, common = values.to(piece.dtype).float(), common.to(piece.dtype)
            is_common = is_common and torch.equal(present, values)
            piece.copy_(common if is_common else torch.sub(present, values, out=values).add_(common))
        return is_common

    def find_changes(self) -> list[str]:
        """Returns the names of the tensors that differ from the base. A conversion to another type is no change."""
        return list(dict.fromkeys(name for name, piece, place in self._pieces(writes=False)
                                  if not torch.equal(piece.cpu(), self.base[place].to(piece.dtype))))


def _count(tensors: Named) -> int:
    return sum(map(_size, tensors.values()))


class Fragments:
    """The fragments of a model. Their base begins with the model's values.

    base: of all trained parameters. trained: their fragments, at least one. buffers: a fragment with the buffers of the
    model, which get a plain mean; it may be empty.
    """

    def __init__(self, parameters: Named, buffers: Named):
        total = _count(parameters)
        count = min(max(-(-total // FRAGMENT_ELEMENTS), 1), FRAGMENTS_MAX)
        bounds = [total * number // count for number in range(count + 1)]
        self.base = torch.empty(total, dtype=torch.float32, device="cpu")
        self.trained = [Fragment(f"fragment {number}", parameters, start, self.base[start:stop])
                        for number, (start, stop) in enumerate(zip(bounds, bounds[1:]))]
        self.buffers = Fragment("buffers", buffers, 0, self.base.new_empty(_count(buffers)))
        self._size = -(-total // count)
        self._free: list[torch.Tensor] = []
        for fragment in self:
            fragment.read(fragment.base)

    def __iter__(self) -> Iterator[Fragment]:
        return iter([*self.trained, self.buffers])

    def lend(self, fragment: Fragment) -> torch.Tensor:
        """Returns a buffer of the size of a fragment, until ``release``."""
        size = len(fragment.base)
        if fragment is self.buffers:
            return self.base.new_empty(size)
        return (self._free.pop() if self._free else self.base.new_empty(self._size)).resize_(size)

    def take(self, fragment: Fragment) -> torch.Tensor:
        """Returns ``sent``: a copy of the model's values."""
        sent = self.lend(fragment)
        fragment.read(sent)
        fragment.add_rounded_off(sent)
        return sent

    def apply(self, fragment: Fragment, sent: torch.Tensor) -> None:
        """Gives the model the result of a merge, and releases ``sent``."""
        fragment.apply(sent)
        self.release(fragment, sent)

    def release(self, fragment: Fragment, sent: torch.Tensor) -> None:
        """Keeps ``sent`` for a later ``take``."""
        if fragment is not self.buffers:
            self._free.append(sent)

    def write_model(self) -> None:
        """Copies the base into the model."""
        for fragment in self:
            fragment.write(fragment.base)

    def find(self, tensor: torch.Tensor, bases: Sequence[torch.Tensor] = ()) -> torch.Tensor | None:
        """Returns the base of a tensor of the model, or None if it is not exchanged. bases: other ones, of the
        parameters and of the buffers."""
        for tensors, base in zip((self.trained[0].tensors, self.buffers.tensors), bases or (self.base, self.buffers.base)):
            start = 0
            for other in tensors.values():
                if other is tensor:
                    values = base[start:start + _size(tensor)].view(as_real(tensor).shape)
                    return torch.complex(values[..., 0], values[..., 1]) if tensor.is_complex() else values
                start += _size(other)
        return None

    def find_changes(self) -> list[str]:
        """Returns the names of the parameters that differ from the base."""
        return list(dict.fromkeys(name for fragment in self.trained for name in fragment.find_changes()))
