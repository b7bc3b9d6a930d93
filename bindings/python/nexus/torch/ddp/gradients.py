"""Averages the gradients of all ranks while ``backward`` runs.

Every gradient has a fixed place in one of a few float32 arrays, the *parts*. A part travels as soon as its gradients
are there. If a bucket of torch is exactly a part, it is reduced in place. Otherwise the part is an array of its own.

The *notes* travel beside them, never encoded:

    header    whether the rank has data, and a checksum: see header.py
    usage     which parameters the rank uses, if some may be unused
    buffers   how the model's buffers have changed since the last exchange
"""

from __future__ import annotations

import itertools
import warnings
import zlib
from collections.abc import Callable, Sequence
from typing import Any

import torch

from nexus._call import Call
from nexus.errors import Cancelled, Invalid
from nexus.group import Group
from nexus.torch.core.model import count_floats
from nexus.torch.core.rank import Hello, activity, disagree, task_path
from nexus.torch.core.state import REMEDY
from nexus.torch.ddp import buckets
from nexus.torch.ddp.header import Header, choose_codec
from nexus.torch.ddp.rounds import Rounds
from nexus.torch.ddp.spikes import Spikes
from nexus.torch.ddp.zero_copy import ZeroCopyResults

#: After so many equal checksums in a row, the ranks train on the same data.
EQUAL_MAX = 5
#: A restarted rank has no gradients yet, but the training must go on for it.
_RETURNING = Header(active=1)

_numbers = itertools.count()  # of the models: all ranks make them in the same order


def _zeros(size: int, device: torch.device | str = "cpu") -> torch.Tensor:
    """The script may have set another default type or device."""
    return torch.zeros(size, dtype=torch.float32, device=device)


def _future(tensor: torch.Tensor) -> Any:
    """Returns a future for this tensor, which may be on a GPU."""
    devices: Any = [tensor.device] if tensor.is_cuda else None
    return torch.futures.Future(devices=devices)


class Gradients:
    """The gradients of one model.

    parameters: those that get a gradient. buffers: returns the buffers to average. some_unused: whether
    a step may leave parameters unused. rounds: let ranks restart, or None. in_place: whether buckets may be
    overwritten before an exchange counts. common: what all ranks know.
    """

    def __init__(
        self,
        group: Group,
        parameters: Sequence[torch.Tensor],
        buffers: Callable[[], Sequence[torch.Tensor]],
        some_unused: bool,
        rounds: Rounds | None,
        codec: str,
        loans: ZeroCopyResults,
        in_place: bool,
        common: Hello,
    ):
        self._group, self._buffers = group, buffers
        self._rounds, self._codec, self._loans = rounds, codec, loans
        self._name = f"gradients {next(_numbers)}"
        self._known = [buffer.detach().clone() for buffer in buffers()]
        self._gradient_spikes, self._buffer_spikes = (
            Spikes(what, group.rank, group.world_size, task_path(group, f"spike of {what} in {self._name}"))
            for what in ("a gradient", "a buffer")
        )
        self._members = buckets.divide(parameters)  # the parameters of each part
        self._places: dict[int, tuple[int, slice]] = {}  # the part of a parameter, and its elements
        self._sizes = self._arrange()
        device, *others = {parameter.device for parameter in parameters}
        on_gpu = device.type == "cuda" and not others and group.uses_in_place(parameters[0].new_zeros(1))
        self._device = device if on_gpu else torch.device("cpu")  # of the parts
        self._may_use_buckets = in_place
        self._arrays: dict[int, torch.Tensor] = {}  # of the parts that are no buckets
        self._header_codec = choose_codec(common, group.world_size)
        usage = self._header_codec.size + len(parameters) * some_unused
        self._usage = slice(self._header_codec.size, usage)
        self._changes = slice(usage, usage + sum(known.numel() for known in self._known))
        self._notes = _zeros(self._changes.stop)
        self._used = _zeros(len(parameters) * some_unused) + 1
        self._sample = _zeros(0)  # the first gradients of the step
        self._equal = 0
        self._failed = False
        self._offers_to_confirm = loans.enabled and not rounds  # until the first exchange has ended
        self._begin()
        self.exchanged: Callable[[], None] = lambda: None
        """Is called after each exchange."""
        self.steps = 0
        """How many exchanges this rank has had data for."""
        self.active = group.world_size
        """How many ranks had data in the last exchange."""
        self.mean_of_active = False
        """Whether gradients are divided by ``active``, or by the number of all ranks."""
        self.needs_all = False
        """Whether a rank without data is an error."""
        self.waits_for_usage = False
        """Whether torch reports the usage in each step, after the last bucket."""

    def _arrange(self) -> list[int]:
        """Gives each parameter its place. Returns the sizes of the parts."""
        sizes = [0] * len(self._members)
        for part, members in enumerate(self._members):
            for parameter in members:
                start, sizes[part] = sizes[part], sizes[part] + count_floats(parameter)
                self._places[id(parameter)] = (part, slice(start, sizes[part]))
        return sizes

    def _begin(self) -> None:
        """Prepares for the gradients of the next step."""
        self._missing = [len(members) for members in self._members]
        self._parts: dict[int, torch.Tensor] = {}  # those that have gradients
        self._in_place: list[int] = []  # parts that are buckets
        self._calls: list[Call[Any]] = []  # one for each part that travels
        self._delivered: list[tuple[torch.Tensor, torch.Tensor]] = []  # gradients, and their places
        self._buckets: list[tuple[Any, torch.Tensor]] = []
        self._reported: tuple[torch.Tensor, Any] | None = None

    # ---- what torch calls ----

    def add(self, bucket: Any) -> Any:
        """Takes a bucket of gradients, and returns a future of the averaged bucket. With the last bucket
        it waits for all results, here in Python, where Ctrl-C works."""
        buffer = bucket.buffer()
        future = _future(buffer)
        if not self._takes_part():
            future.set_result(buffer)
            return future
        self._buckets.append((future, buffer))
        if not self._use_bucket(buffer, bucket.parameters()):
            for parameter, gradient in zip(bucket.parameters(), buckets.split(buffer, bucket.parameters())):
                self._copy_gradient(parameter, gradient)
        while len(self._calls) < len(self._sizes) and not self._missing[len(self._calls)]:
            self._send(len(self._calls))
        self._complete()
        return future

    def _takes_part(self) -> bool:
        """Returns False in the steps of a restarted script that will be undone."""
        rounds = self._rounds
        if rounds and rounds.is_over and not rounds.progress.returning:
            try:
                rounds.reopen()
            except BaseException as error:
                self._raise_later(error)
                return False
        return not (rounds and rounds.progress.returning)

    def _use_bucket(self, buffer: torch.Tensor, parameters: Sequence[torch.Tensor]) -> bool:
        """Makes a bucket the array of a part, if it is exactly that."""
        part, _ = self._places[id(parameters[0])]
        if not (
            self._may_use_buckets
            and buffer.dtype == torch.float32
            and buffer.device == self._device
            and not parameters[0].is_complex()
            and buffer.numel() == self._sizes[part]
            and [*map(id, parameters)] == [*map(id, self._members[part])]
        ):
            return False
        self._parts[part], self._missing[part] = buffer, 0
        self._in_place.append(part)
        return True

    def _copy_gradient(self, parameter: torch.Tensor, gradient: torch.Tensor) -> None:
        part, elements = self._places[id(parameter)]
        if part not in self._arrays:
            size = self._sizes[part]
            on_gpu = self._device.type == "cuda"
            self._arrays[part] = _zeros(size, self._device) if on_gpu else self._group.zeros(size, torch.float32)
        self._parts[part] = self._arrays[part]
        place = self._parts[part][elements]
        place.copy_(gradient)
        self._delivered.append((gradient, place))
        self._missing[part] -= 1

    def report_usage(self, used: torch.Tensor) -> Any:
        """Takes 1 for each parameter that this rank has used, otherwise 0. Returns a future, at
        whose end ``used`` says the same about all ranks."""
        future = _future(used)
        if not self._takes_part():
            future.set_result([used])
            return future
        self._used = used.float().cpu()
        self._reported = (used, future)
        self._complete()
        return future

    def _complete(self) -> None:
        """If all gradients are there, exchanges them and gives torch the results."""
        if any(self._missing) or self.waits_for_usage and not self._reported:
            return
        waiting, reported = self._buckets, self._reported
        try:
            if self._failed:
                raise Cancelled(
                    "an exchange of gradients was interrupted, so this rank has missed a step: restart the program"
                )
            self._failed = True
            if self._device.type == "cuda":  # the rest of backward must not count as the time of the exchange
                stream: Any = torch.cuda.current_stream(self._device)
                stream.synchronize()
            self._exchange()
            self._failed = False
            activity.count_step()
        except BaseException as error:
            self._loans.end()
            self._raise_later(error)
        self._begin()
        for future, buffer in waiting:
            future.set_result(buffer)
        if reported:
            reported[1].set_result([reported[0]])

    def _raise_later(self, error: BaseException) -> None:
        """Raises an error at the end of backward. From here it would get there as a RuntimeError."""

        def throw() -> None:
            raise error

        engine: Any = torch.autograd.Variable._execution_engine
        engine.queue_callback(throw)

    # ---- the exchange ----

    def _reduce(self, name: str, array: torch.Tensor, codec: str) -> Call[Any]:
        call: Call[Any] = self._group.all_reduce(
            array,
            name=f"{self._name}.{name}",
            codec=codec,
            async_op=True,
            step=self._rounds.ended + 1 if self._rounds else None,
        )
        return call

    def _send(self, part: int) -> None:
        if not part:
            self._sample = self._parts[0][:1024].clone()
        self._gradient_spikes.measure(part, self._parts[part])
        self._loans.lend(self._parts[part])
        self._calls.append(self._reduce(str(part), self._parts[part], self._codec))

    @activity.exchanging
    def _exchange(self) -> None:
        """Sends the notes, waits for the results, and writes them into the buckets."""
        if self._rounds:
            self._rounds.begin()
        while True:
            checksum = 1 + self._checksum() % 64  # small: sums are exact
            writes = bool(self._rounds and self._rounds.wants_checkpoint())
            self._write_header(Header(1, int(writes), int(self._offers_to_confirm), checksum, checksum**2))
            self._write_end()
            self._buffer_spikes.measure(0, self._notes[self._changes])
            changes = self._notes[self._changes].clone()
            for call in [self._reduce(self._header_codec.name, self._notes, "none"), *self._calls]:
                call.wait()
            if self._header.checksum > checksum:  # another rank has gradients
                self._check_spikes(changes)
            if self._rounds.end(self._header.writing > 0, writes) if self._rounds else self._confirm():
                break
            self._calls = []
            for part in self._in_place:
                buckets.refill(self._parts[part], self._members[part])
            for gradient, place in self._delivered:
                place.copy_(gradient)
            for part in range(len(self._sizes)):
                self._send(part)
        self._read_header()
        self.exchanged()
        scale = self._group.world_size / self.active
        for gradient, place in self._delivered:
            gradient.copy_(place)
        if self.mean_of_active and scale != 1:
            for _, buffer in self._buckets:
                buffer.mul_(scale)
        self._read_end(scale)
        if self._rounds:
            self._rounds.progress.count()

    def _check_spikes(self, changes: torch.Tensor) -> None:
        """changes: of the buffers, as this rank has sent them."""

        def pair(part: int) -> list[tuple[torch.Tensor, torch.Tensor]]:
            if part not in self._in_place:
                return self._delivered
            own = torch.empty_like(self._parts[part])
            buckets.refill(own, self._members[part])
            return [(own, self._parts[part])]

        self._gradient_spikes.check(pair)
        self._buffer_spikes.check(lambda _: [(changes, self._notes[self._changes])])

    def _write_header(self, header: Header) -> None:
        self._notes.numpy()[: self._header_codec.size] = self._header_codec.encode(header)

    @property
    def _header(self) -> Header:
        """The sum of the headers in the last exchange."""
        return Header(**self._header_codec.decode(self._notes[: self._header_codec.size].tolist()))

    def _confirm(self) -> bool:
        """Ends an exchange without a vote. If the parts are lent, waits until all ranks have the results."""
        if self._offers_to_confirm:  # all ranks have the same header, so they decide alike
            self._loans.enabled = self._header.confirming == self._group.world_size
            self._offers_to_confirm = False
        if self._loans.enabled:
            self._reduce("received", _zeros(1), "none").wait()
        self._loans.end()
        return True

    def _checksum(self) -> int:
        if self._rounds and self._rounds.progress.steps >= EQUAL_MAX:
            return self._rounds.progress.holders.checksum_of_rates
        return zlib.crc32(self._sample.cpu().numpy().tobytes())

    def _read_header(self) -> None:
        self._count_active()
        world = self._group.world_size
        header = self._header
        equal = header.checksum**2 == header.square * self.active
        progress = self._rounds.progress if self._rounds else None
        if progress and progress.steps >= EQUAL_MAX:
            if not equal:
                raise disagree(
                    self._group,
                    "the ranks have different learning rates, so their models drift apart. "
                    "The rate must depend neither on a rank's own loss nor on an object that a restarted "
                    f"rank loses: use a scheduler, or {REMEDY}",
                )
        else:
            self._equal += equal and self.active == world
        self.steps += 1
        if self.steps == self._equal == EQUAL_MAX and self._group.world_size > 1:
            warnings.warn(
                "all ranks train on the same data: give the loader to "
                "nexus.torch.DistributedDataParallel, or use a DistributedSampler",
                stacklevel=1,
            )

    def _count_active(self) -> None:
        world = self._group.world_size
        self.active = self._header.active
        if self.needs_all and 0 < self.active < world:
            raise RuntimeError(f"{world - self.active} of {world} ranks have no more data")

    def _write_end(self) -> None:
        self._notes[self._usage] = self._used
        if self._known:
            device = self._known[0].device  # the host waits for it once
            self._notes[self._changes] = torch.cat(
                [
                    (buffer.detach() - known).flatten().to(device, torch.float32)
                    for buffer, known in zip(self._buffers(), self._known)
                ]
            ).cpu()

    def _read_end(self, scale: float) -> None:
        """Changes the buffers by the mean of all ranks' changes: what no rank has changed keeps its
        bits."""
        if self._known:
            changes = torch.split(
                self._notes[self._changes].to(self._known[0].device), [one.numel() for one in self._known]
            )
            for buffer, known, change in zip(self._buffers(), self._known, changes):
                known += change.view(known.shape).to(known.device, known.dtype) * scale
                buffer.data.copy_(known)  # backward may still need the old one: .data hides the change
        if self._reported:
            self._reported[0].copy_(self._notes[self._usage] > 0)

    def read_buffers(self) -> None:
        """Takes the buffers as they are now: equal on all ranks."""
        self._known = [buffer.detach().clone() for buffer in self._buffers()]

    # ---- ranks without gradients ----

    def send_zeros(self, header: Header = _RETURNING, ending: bool = False) -> bool:
        """Takes part in an exchange without gradients. Returns False if no rank is active or writes a checkpoint.

        ending: raises :class:`Invalid` if a rank has data."""
        self._notes.zero_()
        self._write_header(header)
        self._reduce(self._header_codec.name, self._notes, "none").wait()
        if not self._header.active and not self._header.writing:
            return False
        if ending and self._header.checksum:
            raise Invalid(
                f"the script of rank {self._group.rank} has ended, but other ranks train on. All ranks must "
                'train on the same number of batches, or their loop must be in "with model.join():"'
            )
        self._calls = []
        for part, size in enumerate(self._sizes):
            own = self._arrays.get(part)
            self._parts[part] = _zeros(size, self._device) if own is None else own.zero_()
            self._send(part)
        for call in self._calls:
            call.wait()
        self._begin()
        return True

    def follow(self, ending: bool = False) -> bool:
        """Takes part in an exchange without data. Returns False when no rank has data."""
        rounds = self._rounds
        writes = bool(ending and rounds and rounds.wants_checkpoint(ending))
        if not self.send_zeros(Header(writing=int(writes)), ending):
            return False
        if not rounds:
            self._confirm()
        self._count_active()
        if rounds:
            if writes:
                rounds.write_final()
            if rounds.vote(self._header.writing > 0) and self._header.checksum:  # other ranks have made a step
                rounds.progress.steps += 1
        return True
