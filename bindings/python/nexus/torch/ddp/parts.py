"""Carries the gradients of a step to the aggregators and back.

Every gradient has a fixed place in one of a few float32 arrays, the *parts*. If a bucket of torch is exactly a part,
the bucket is reduced in place. Otherwise the gradients are copied into a staging array. A part has these states:

    filling ---- has all gradients ----> full ----> sent ----> averaged
                                           ^                      |
                                           +-- a rank restarts ---+
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Any

import torch

from nexus._call import Call
from nexus.torch.core.model import count_floats
from nexus.torch.ddp import buckets
from nexus.torch.ddp.buckets import Parameters
from nexus.torch.ddp.channel import Channel, zeros
from nexus.torch.ddp.zero_copy import ZeroCopyResults

#: The checksum of the gradients covers so many values.
_SAMPLE_SIZE = 1024
_NO_ARRAY = zeros(0)


class PartState(Enum):
    FILLING = auto()
    FULL = auto()
    SENT = auto()
    AVERAGED = auto()


class Part:
    """The gradients that one all-reduce averages."""

    def __init__(self, parameters: Parameters):
        self.parameters = parameters
        self.size = 0
        self._places: dict[int, slice] = {}  # By the ID of the parameter.
        for parameter in parameters:
            end = self.size + count_floats(parameter)
            self._places[id(parameter)] = slice(self.size, end)
            self.size = end
        self.staging_array: torch.Tensor | None = None
        self.clear()

    def clear(self) -> None:
        """Prepares for the next step, from any state."""
        self.state = PartState.FILLING
        self.array = _NO_ARRAY
        # Pairs of a gradient in its bucket and its copy in the staging array.
        self.staged: list[tuple[torch.Tensor, torch.Tensor]] = []
        self._call: Call[Any] | None = None

    def _move(self, old: PartState, new: PartState) -> None:
        """Changes the state, and asserts the invariants of a part that has all its gradients."""
        assert self.state is old, f"a part is {self.state.name}, not {old.name}"
        self.state = new
        assert self.array.numel() == self.size, "the array has the size of the gradients"
        assert len(self.staged) in (0, len(self.parameters)), "all gradients are staged, or none"
        assert (self._call is not None) == (new is PartState.SENT), "exactly a sent part has an open call"

    def fill(self, array: torch.Tensor) -> None:
        """Takes an array with all gradients, which the mean will overwrite."""
        self.array = array
        self._move(PartState.FILLING, PartState.FULL)

    def stage(self, parameter: torch.Tensor, gradient: torch.Tensor) -> None:
        """Copies one gradient into the staging array."""
        assert self.state is PartState.FILLING and self.staging_array is not None
        copy = self.staging_array[self._places[id(parameter)]]
        copy.copy_(gradient)
        self.staged.append((gradient, copy))
        if len(self.staged) == len(self.parameters):
            self.fill(self.staging_array)

    def mark_sent(self, call: Call[Any]) -> None:
        self._call = call
        self._move(PartState.FULL, PartState.SENT)

    def wait(self) -> None:
        assert self._call is not None
        self._call.wait()
        self._call = None
        self._move(PartState.SENT, PartState.AVERAGED)

    def refill(self) -> None:
        """Replaces the mean with this rank's own gradients."""
        if not self.staged:
            buckets.refill(self.array, self.parameters)
        for gradient, copy in self.staged:
            copy.copy_(gradient)
        self._move(PartState.AVERAGED, PartState.FULL)

    def unstage(self) -> None:
        """Copies the mean into torch's buckets, unless it is there already."""
        assert self.state is PartState.AVERAGED
        for gradient, copy in self.staged:
            gradient.copy_(copy)


class GradientParts:
    """All parts of a model. Each is sent as soon as it is full, in the same order on all ranks."""

    def __init__(
        self, channel: Channel, parameters: Parameters, codec: str, zero_copy: ZeroCopyResults, in_place: bool
    ):
        """With ``in_place``, torch's buckets may be overwritten while the exchange may still have to be repeated."""
        self._channel = channel
        self._codec = codec
        self._zero_copy = zero_copy
        self._may_use_buckets = in_place
        self._spikes = channel.make_spike_detector("a gradient")
        self._parts = [Part(members) for members in buckets.divide_into_parts(parameters)]
        self._part_of = {id(parameter): part for part in self._parts for parameter in part.parameters}
        device, *other_devices = {parameter.device for parameter in parameters}
        is_on_one_gpu = device.type == "cuda" and not other_devices
        reduces_on_gpu = is_on_one_gpu and channel.group.uses_in_place(parameters[0].new_zeros(1))
        self.device = device if reduces_on_gpu else torch.device("cpu")
        # The first gradients that this rank has sent in the step.
        self.sample = zeros(0)

    @property
    def are_sent(self) -> bool:
        return self._parts[-1].state is PartState.SENT

    def add_bucket(self, bucket: torch.Tensor, parameters: Parameters) -> None:
        """Takes the gradients in a bucket of torch, and sends the parts that they complete."""
        part = self._part_of[id(parameters[0])]
        if self._can_reduce_in_place(bucket, parameters, part):
            part.fill(bucket)
        else:
            for parameter, gradient in zip(parameters, buckets.split_by_parameter(bucket, parameters)):
                part = self._part_of[id(parameter)]
                if part.staging_array is None:
                    part.staging_array = self._allocate(part.size)
                part.stage(parameter, gradient)
        self._send_full_parts()

    def _can_reduce_in_place(self, bucket: torch.Tensor, parameters: Parameters, part: Part) -> bool:
        if not self._may_use_buckets:
            return False
        if bucket.dtype != torch.float32 or bucket.device != self.device or parameters[0].is_complex():
            return False
        return bucket.numel() == part.size and list(map(id, parameters)) == list(map(id, part.parameters))

    def _allocate(self, size: int) -> torch.Tensor:
        if self.device.type == "cuda":
            return zeros(size, self.device)
        array: torch.Tensor = self._channel.group.zeros(size, torch.float32)
        return array

    def _send_full_parts(self) -> None:
        for number, part in enumerate(self._parts):
            if part.state is PartState.FILLING:
                return
            if part.state is PartState.FULL:
                if number == 0:
                    self.sample = part.array[:_SAMPLE_SIZE].clone()
                self._spikes.measure(number, part.array)
                self._zero_copy.register(part.array)
                part.mark_sent(self._channel.start_average(str(number), part.array, self._codec))

    def wait(self) -> None:
        for part in self._parts:
            part.wait()

    def resend(self) -> None:
        """Sends this rank's own gradients again, because a restart has voided their mean."""
        for part in self._parts:
            part.refill()
        self._send_full_parts()

    def check_spikes(self) -> None:
        """Raises :class:`Invalid` if this rank alone has sent a huge gradient."""
        self._spikes.check(self._list_sent_and_mean)

    def _list_sent_and_mean(self, number: int) -> list[tuple[torch.Tensor, torch.Tensor]]:
        suspect = self._parts[number]
        assert suspect.state is PartState.AVERAGED
        if suspect.staged:
            return [pair for part in self._parts for pair in part.staged]
        # The mean has overwritten the bucket, but the parameters still have this rank's gradients.
        sent = torch.empty_like(suspect.array)
        buckets.refill(sent, suspect.parameters)
        return [(sent, suspect.array)]

    def unstage(self) -> None:
        for part in self._parts:
            part.unstage()

    def clear(self) -> None:
        for part in self._parts:
            part.clear()

    def average_zeros(self) -> None:
        """Takes part in all all-reduces of a step without gradients."""
        self.clear()  # An error may have ended backward between two buckets.
        for part in self._parts:
            part.fill(zeros(part.size, self.device) if part.staging_array is None else part.staging_array.zero_())
            self._send_full_parts()
        self.wait()
        self.clear()
