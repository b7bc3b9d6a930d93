"""The *metadata*: an array that is averaged beside the gradients, and is never compressed.

It has three sections:

    header    whether the rank has data, and a checksum: see header.py
    usage     which parameters the rank uses, if some may be unused
    buffers   how the model's buffers have changed since the last exchange
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto

import torch

from nexus.torch.ddp.channel import Channel, zeros
from nexus.torch.ddp.header import Header, HeaderCodec


class MetadataState(Enum):
    STALE = auto()  # The array has nothing that this rank may apply.
    AVERAGED = auto()  # It has the means of a step in which this rank has had data.


class Metadata:
    """Averages the header, the used parameters and the buffers of one model."""

    def __init__(self, channel: Channel, list_buffers: Callable[[], Sequence[torch.Tensor]], usage_size: int):
        self._channel = channel
        self._list_buffers = list_buffers
        self.reset_common_buffers()
        self._spikes = channel.make_spike_detector("a buffer")
        self._codec = HeaderCodec(channel.group.world_size)
        usage_end = self._codec.size + usage_size
        self._usage_section = slice(self._codec.size, usage_end)
        self._buffer_section = slice(usage_end, usage_end + sum(buffer.numel() for buffer in self._common_buffers))
        self._array = zeros(self._buffer_section.stop)
        self._usage = zeros(usage_size) + 1
        self._sent_changes = zeros(0)
        self._state = MetadataState.STALE

    def reset_common_buffers(self) -> None:
        """Measures later changes of the buffers from their present values, which must be equal on all ranks."""
        self._common_buffers = [buffer.detach().clone() for buffer in self._list_buffers()]

    def set_usage(self, used: torch.Tensor) -> None:
        """Sets the parameters that this rank uses from this step on. With a static graph, torch reports them once."""
        self._usage = used.float().cpu()

    def average(self, header: Header) -> Header:
        """Averages all sections with the other ranks. Returns the sum of the headers."""
        self._array[self._usage_section] = self._usage
        if self._common_buffers:
            # The changes are joined on one device, so that the host waits for a GPU only once.
            device = self._common_buffers[0].device
            changes = [
                (buffer.detach() - common).flatten().to(device, torch.float32)
                for buffer, common in zip(self._list_buffers(), self._common_buffers)
            ]
            self._array[self._buffer_section] = torch.cat(changes).cpu()
        self._spikes.measure(0, self._array[self._buffer_section])
        self._sent_changes = self._array[self._buffer_section].clone()
        total = self._all_reduce(header)
        self._state = MetadataState.AVERAGED
        return total

    def average_zeros(self, header: Header) -> Header:
        """Sends only a header, with zeros in the other sections. Returns the sum of the headers."""
        self._array.zero_()
        return self._all_reduce(header)

    def _all_reduce(self, header: Header) -> Header:
        self._state = MetadataState.STALE
        self._array.numpy()[: self._codec.size] = self._codec.encode(header)
        self._channel.start_average(self._codec.name, self._array).wait()
        return Header(**self._codec.decode(self._array[: self._codec.size].tolist()))

    def check_spikes(self) -> None:
        """Raises :class:`Invalid` if this rank alone has sent a huge change of a buffer."""
        assert self._state is MetadataState.AVERAGED
        self._spikes.check(lambda _: [(self._sent_changes, self._array[self._buffer_section])])

    def apply(self, scale: float, used: torch.Tensor | None) -> None:
        """Updates the buffers, and marks in ``used`` the parameters that any rank has used.

        A buffer becomes its last common value plus ``scale`` times the mean of the ranks' changes. So a value that no
        rank has changed keeps its bits.
        """
        assert self._state is MetadataState.AVERAGED, "a mean is applied once"
        self._state = MetadataState.STALE
        if self._common_buffers:
            device = self._common_buffers[0].device
            sizes = [common.numel() for common in self._common_buffers]
            changes = torch.split(self._array[self._buffer_section].to(device), sizes)
            for buffer, common, change in zip(self._list_buffers(), self._common_buffers, changes):
                common += change.view(common.shape).to(common.device, common.dtype) * scale
                # Backward may still need this buffer. Writing through .data hides the change from autograd.
                buffer.data.copy_(common)
        if used is not None:
            used.copy_(self._array[self._usage_section] > 0)
