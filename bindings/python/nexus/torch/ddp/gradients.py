"""Averages the gradients of all ranks while ``backward`` runs.

Every gradient has a fixed place in one of a few float32 arrays, the *parts*. A part is sent as soon as all its
gradients are ready. If a bucket of torch is exactly a part, the bucket is reduced in place. Otherwise the gradients
are copied into a staging array.

The *metadata* array is averaged beside the parts, and is never compressed. It has three sections:

    header    whether the rank has data, and a checksum: see header.py
    usage     which parameters the rank uses, if some may be unused
    buffers   how the model's buffers have changed since the last exchange
"""

from __future__ import annotations

import itertools
import warnings
import zlib
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import torch

from nexus._call import Call
from nexus.errors import Cancelled, Invalid
from nexus.group import Group
from nexus.torch.core.model import count_floats
from nexus.torch.core.rank import activity, record_disagreement, task_path
from nexus.torch.core.state import REMEDY
from nexus.torch.ddp import buckets
from nexus.torch.ddp.header import Header, HeaderCodec
from nexus.torch.ddp.rounds import Rounds
from nexus.torch.ddp.spikes import SpikeDetector
from nexus.torch.ddp.zero_copy import ZeroCopyResults

#: After so many equal checksums of gradients in a row, the ranks train on the same data.
EQUAL_MAX = 5
#: The checksum of the gradients covers so many values.
_SAMPLE_SIZE = 1024
#: The checksum in a header is between 1 and this number. It is small, so that its sums are exact in float32.
_CHECKSUM_MAX = 64
#: A restarted rank has no gradients yet, but the training must go on for it.
_HEADER_OF_RESTARTED_RANK = Header(active=1)

#: Numbers the models. All ranks create them in the same order.
_model_numbers = itertools.count()


class _UsageReport(NamedTuple):
    """torch's map of the parameters that a step has used, and the future with which torch waits for its all-reduce."""

    used: torch.Tensor
    future: Any


def _zeros(size: int, device: torch.device | str = "cpu") -> torch.Tensor:
    """Returns float32 zeros on this device, even if the script has set another default type or device."""
    return torch.zeros(size, dtype=torch.float32, device=device)


def _make_future(tensor: torch.Tensor) -> Any:
    """Returns a future that can hold this tensor, which may be on a GPU."""
    devices: Any = [tensor.device] if tensor.is_cuda else None
    return torch.futures.Future(devices=devices)


class GradientAverager:
    """Averages the gradients and the buffers of one model across the ranks, as the communication hook of torch's DDP.

    Attributes:
        on_exchanged: Is called after each exchange.
        steps: For how many exchanges this rank has had data.
        active_ranks: How many ranks had data in the last exchange.
        divides_by_active: Whether the sum of the gradients is divided by ``active_ranks``, not by the world size.
        needs_all_ranks: Whether a rank without data is an error.
        waits_for_usage: Whether torch reports the used parameters in each step, after the last bucket.
    """

    def __init__(
        self,
        group: Group,
        parameters: Sequence[torch.Tensor],
        list_buffers: Callable[[], Sequence[torch.Tensor]],
        may_have_unused: bool,
        rounds: Rounds | None,
        codec: str,
        zero_copy: ZeroCopyResults,
        in_place: bool,
    ):
        """Divides the gradients into a few flat arrays (parts), each of which is averaged by one all-reduce.

        Args:
            group: The ranks of the job.
            parameters: The parameters that get a gradient.
            list_buffers: Returns the model's buffers to average.
            may_have_unused: Whether a step may leave parameters unused.
            rounds: Sends a restarted rank the state of the others. None if ranks cannot restart.
            codec: How the gradients are compressed on their way.
            zero_copy: Spares libnexus a backup copy of the averaged gradients.
            in_place: Whether torch's buckets may be overwritten while the averaging may still have to be repeated.
        """
        self._group = group
        self._list_buffers = list_buffers
        self._rounds = rounds
        self._codec = codec
        self._zero_copy = zero_copy
        self._name = f"gradients {next(_model_numbers)}"
        # The values of the buffers that all ranks have had after the last exchange.
        self._common_buffers = [buffer.detach().clone() for buffer in list_buffers()]
        self._gradient_spikes = self._make_spike_detector("a gradient")
        self._buffer_spikes = self._make_spike_detector("a buffer")

        self._part_parameters = buckets.divide_into_parts(parameters)
        # For the ID of each parameter: its part, and its elements in that part.
        self._places: dict[int, tuple[int, slice]] = {}
        self._part_sizes = self._assign_places()
        device, *other_devices = {parameter.device for parameter in parameters}
        is_on_one_gpu = device.type == "cuda" and not other_devices
        reduces_on_gpu = is_on_one_gpu and group.uses_in_place(parameters[0].new_zeros(1))
        # The device of the parts.
        self._device = device if reduces_on_gpu else torch.device("cpu")
        self._may_use_buckets = in_place
        # The arrays of the parts that are not buckets.
        self._staging_arrays: dict[int, torch.Tensor] = {}

        self._header_codec = HeaderCodec(group.world_size)
        usage_size = len(parameters) if may_have_unused else 0
        usage_end = self._header_codec.size + usage_size
        buffers_size = sum(buffer.numel() for buffer in self._common_buffers)
        self._usage_section = slice(self._header_codec.size, usage_end)
        self._buffer_section = slice(usage_end, usage_end + buffers_size)
        self._metadata = _zeros(self._buffer_section.stop)
        # 1 for each parameter that this rank has used.
        self._local_usage = _zeros(usage_size) + 1

        # The first gradients of the step, for the checksum.
        self._gradient_sample = _zeros(0)
        self._steps_with_equal_gradients = 0
        self._has_unfinished_exchange = False
        # Until the first step has ended: whether this rank proposes that all ranks confirm the receipt of the averaged
        # gradients, so that libnexus needs no copy of them.
        self._offers_to_confirm = zero_copy.enabled and not rounds
        self._reset_step()

        self.on_exchanged: Callable[[], None] = lambda: None
        self.steps = 0
        self.active_ranks = group.world_size
        self.divides_by_active = False
        self.needs_all_ranks = False
        self.waits_for_usage = False

    def _make_spike_detector(self, description: str) -> SpikeDetector:
        """Returns a detector of huge values, with a file of its own that survives a restart of this rank."""
        path = task_path(self._group, f"spike of {description} in {self._name}")
        return SpikeDetector(description, self._group.rank, self._group.world_size, path)

    def _assign_places(self) -> list[int]:
        """Gives each gradient a slice of the flat array (part) in which it is all-reduced. Returns the array sizes."""
        sizes = []
        for part, parameters in enumerate(self._part_parameters):
            start = 0
            for parameter in parameters:
                end = start + count_floats(parameter)
                self._places[id(parameter)] = (part, slice(start, end))
                start = end
            sizes.append(start)
        return sizes

    def _reset_step(self) -> None:
        """Prepares for the gradients of the next step."""
        # For each part, how many of its gradients backward has not delivered yet.
        self._missing_gradients = [len(parameters) for parameters in self._part_parameters]
        # The array of each part that has gradients.
        self._parts: dict[int, torch.Tensor] = {}
        # The parts whose array is a bucket of torch.
        self._in_place_parts: list[int] = []
        # The all-reduce of each part that has been sent, in the order of the parts.
        self._calls: list[Call[Any]] = []
        # Pairs of a gradient in its bucket and its copy in a staging array.
        self._staged_gradients: list[tuple[torch.Tensor, torch.Tensor]] = []
        # Pairs of a future that torch waits for and the buffer of its bucket.
        self._pending_buckets: list[tuple[Any, torch.Tensor]] = []
        self._usage_report: _UsageReport | None = None

    # ---- what torch calls ----

    def add_bucket(self, bucket: Any) -> Any:
        """Starts to average a bucket of gradients, and returns a future of the averaged bucket.

        With the last bucket it waits for all results. It waits here in Python, where Ctrl-C works.
        """
        buffer = bucket.buffer()
        future = _make_future(buffer)
        if not self._takes_part_in_step():
            future.set_result(buffer)
            return future
        self._pending_buckets.append((future, buffer))
        if not self._use_bucket_as_part(buffer, bucket.parameters()):
            gradients = buckets.split_by_parameter(buffer, bucket.parameters())
            for parameter, gradient in zip(bucket.parameters(), gradients):
                self._stage_gradient(parameter, gradient)
        # Send the parts that are complete, in the same order on all ranks.
        for part in range(len(self._calls), len(self._part_sizes)):
            if self._missing_gradients[part]:
                break
            self._send_part(part)
        self._finish_step_if_ready()
        return future

    def _takes_part_in_step(self) -> bool:
        """Returns whether this rank averages the gradients of the current step with the other ranks.

        A restarted rank does not while its script runs up to the saved position, because these steps will be undone.
        A rank that has loaded the final checkpoint and trains on must first check that the other ranks do so too. If
        that fails, backward raises the error.
        """
        rounds = self._rounds
        if not rounds:
            return True
        if rounds.started_after_end and not rounds.progress.is_catching_up:
            try:
                rounds.reopen()
            except BaseException as error:
                self._raise_after_backward(error)
                return False
        return not rounds.progress.is_catching_up

    def _use_bucket_as_part(self, buffer: torch.Tensor, parameters: Sequence[torch.Tensor]) -> bool:
        """Chooses to all-reduce a bucket of torch in place, which saves a copy. Returns False if that is impossible.

        Nexus sends the gradients in fixed groups (parts). The bucket must have exactly the gradients of one group.
        """
        part, _ = self._places[id(parameters[0])]
        if not self._may_use_buckets:
            return False
        if buffer.dtype != torch.float32 or buffer.device != self._device or parameters[0].is_complex():
            return False
        if buffer.numel() != self._part_sizes[part]:
            return False
        if list(map(id, parameters)) != list(map(id, self._part_parameters[part])):
            return False
        self._parts[part] = buffer
        self._missing_gradients[part] = 0
        self._in_place_parts.append(part)
        return True

    def _stage_gradient(self, parameter: torch.Tensor, gradient: torch.Tensor) -> None:
        """Copies a gradient from torch's bucket into the float32 array that is all-reduced, allocating that if new."""
        part, elements = self._places[id(parameter)]
        if part not in self._staging_arrays:
            size = self._part_sizes[part]
            if self._device.type == "cuda":
                self._staging_arrays[part] = _zeros(size, self._device)
            else:
                self._staging_arrays[part] = self._group.zeros(size, torch.float32)
        self._parts[part] = self._staging_arrays[part]
        staged = self._parts[part][elements]
        staged.copy_(gradient)
        self._staged_gradients.append((gradient, staged))
        self._missing_gradients[part] -= 1

    def report_usage(self, used: torch.Tensor) -> Any:
        """Stands in for the all-reduce with which torch finds unused parameters. The map is sent with the gradients.

        Args:
            used: 1 for each parameter that this rank has used, otherwise 0.

        Returns:
            A future. When it completes, ``used`` has 1 for each parameter that any rank has used.
        """
        future = _make_future(used)
        if not self._takes_part_in_step():
            future.set_result([used])
            return future
        self._local_usage = used.float().cpu()
        self._usage_report = _UsageReport(used, future)
        self._finish_step_if_ready()
        return future

    def _finish_step_if_ready(self) -> None:
        """Waits for the averaged gradients and completes torch's futures, once backward has delivered everything."""
        if any(self._missing_gradients):
            return
        if self.waits_for_usage and not self._usage_report:
            return
        pending_buckets = self._pending_buckets
        usage_report = self._usage_report
        try:
            if self._has_unfinished_exchange:
                raise Cancelled(
                    "an exchange of gradients was interrupted, so this rank has missed a step: restart the program"
                )
            self._has_unfinished_exchange = True
            if self._device.type == "cuda":
                # The rest of backward must not count as the time of the exchange.
                stream: Any = torch.cuda.current_stream(self._device)
                stream.synchronize()
            self._exchange()
            self._has_unfinished_exchange = False
            activity.count_step()
        except BaseException as error:
            self._zero_copy.release_all()
            self._raise_after_backward(error)
        self._reset_step()
        for future, buffer in pending_buckets:
            future.set_result(buffer)
        if usage_report:
            usage_report.future.set_result([usage_report.used])

    def _raise_after_backward(self, error: BaseException) -> None:
        """Raises an error at the end of backward. If the hook raised the error, it would become a RuntimeError."""

        def throw() -> None:
            raise error

        engine: Any = torch.autograd.Variable._execution_engine
        engine.queue_callback(throw)

    # ---- the exchange ----

    def _start_all_reduce(self, name: str, array: torch.Tensor, codec: str) -> Call[Any]:
        """Starts to average an array in place. If ranks can restart, the call is numbered, so that they can join it."""
        call: Call[Any] = self._group.all_reduce(
            array,
            name=f"{self._name}.{name}",
            codec=codec,
            async_op=True,
            step=self._rounds.ended_rounds + 1 if self._rounds else None,
        )
        return call

    def _send_part(self, part: int) -> None:
        """Starts to all-reduce one flat array of gradients, after noting its peak and, of the first array, a sample.

        The peak reveals a huge gradient. The sample reveals ranks that train on the same data.
        """
        if part == 0:
            self._gradient_sample = self._parts[0][:_SAMPLE_SIZE].clone()
        self._gradient_spikes.measure(part, self._parts[part])
        self._zero_copy.register(self._parts[part])
        self._calls.append(self._start_all_reduce(str(part), self._parts[part], self._codec))

    @activity.exchanging
    def _exchange(self) -> None:
        """Waits for the means of this step, and writes them into torch's buckets and the model's buffers.

        If a rank has restarted meanwhile, the exchange does not count, and is repeated with that rank.
        """
        if self._rounds:
            self._rounds.begin_round()
        while not self._try_exchange():
            self._resend_parts()
        self._check_headers()
        self.on_exchanged()
        # The aggregators divide by all ranks, also by those without data.
        scale = self._group.world_size / self.active_ranks
        for gradient, staged in self._staged_gradients:
            gradient.copy_(staged)
        if self.divides_by_active and scale != 1:
            for _, buffer in self._pending_buckets:
                buffer.mul_(scale)
        self._apply_buffers_and_usage(scale)
        if self._rounds:
            self._rounds.progress.count_exchange()

    def _try_exchange(self) -> bool:
        """Averages this rank's flags and buffer changes (the metadata), and waits for that and for all gradients.

        Returns False if the averaging must be repeated, because a restarted rank first had to get the others' state.
        """
        checksum = 1 + self._compute_checksum() % _CHECKSUM_MAX
        writes_checkpoint = bool(self._rounds and self._rounds.wants_checkpoint())
        header = Header(
            active=1,
            writing=int(writes_checkpoint),
            confirming=int(self._offers_to_confirm),
            checksum=checksum,
            square=checksum**2,
        )
        self._write_header(header)
        self._write_buffers_and_usage()
        self._buffer_spikes.measure(0, self._metadata[self._buffer_section])
        sent_buffer_changes = self._metadata[self._buffer_section].clone()
        metadata_call = self._start_all_reduce(self._header_codec.name, self._metadata, "none")
        for call in [metadata_call, *self._calls]:
            call.wait()
        others_have_gradients = self._header_sum.checksum > checksum
        if others_have_gradients:
            self._check_spikes(sent_buffer_changes)
        if self._rounds:
            return self._rounds.end_round(
                any_rank_writes=self._header_sum.writing > 0, this_rank_writes=writes_checkpoint
            )
        self._confirm_results()
        return True

    def _resend_parts(self) -> None:
        """Restores this rank's own gradients and all-reduces them again, because a restart has voided their mean."""
        self._calls = []
        for part in self._in_place_parts:
            buckets.refill(self._parts[part], self._part_parameters[part])
        for gradient, staged in self._staged_gradients:
            staged.copy_(gradient)
        for part in range(len(self._part_sizes)):
            self._send_part(part)

    def _check_spikes(self, sent_buffer_changes: torch.Tensor) -> None:
        """Raises :class:`Invalid` if this rank alone has sent a huge gradient, or a huge change of a buffer."""

        def list_sent_and_mean(part: int) -> list[tuple[torch.Tensor, torch.Tensor]]:
            if part not in self._in_place_parts:
                return self._staged_gradients
            # The mean has overwritten the bucket, but the parameters still have this rank's gradients.
            sent = torch.empty_like(self._parts[part])
            buckets.refill(sent, self._part_parameters[part])
            return [(sent, self._parts[part])]

        self._gradient_spikes.check(list_sent_and_mean)
        self._buffer_spikes.check(lambda _: [(sent_buffer_changes, self._metadata[self._buffer_section])])

    def _write_header(self, header: Header) -> None:
        """Writes this rank's flags and checksum at the beginning of the array that is averaged beside the gradients."""
        self._metadata.numpy()[: self._header_codec.size] = self._header_codec.encode(header)

    @property
    def _header_sum(self) -> Header:
        """The flags and checksums that were sent beside the last gradients, each summed over all ranks."""
        means = self._metadata[: self._header_codec.size].tolist()
        return Header(**self._header_codec.decode(means))

    def _confirm_results(self) -> None:
        """Waits, if necessary, until all ranks have the averaged gradients. Only for ranks that cannot restart.

        If an aggregator fails, a rank may have to pass the averages on. So if libnexus keeps no copy of them, the
        arrays must not change before that. In the first step, the ranks agree on whether to do without the copy.
        """
        if self._offers_to_confirm:
            # All ranks have the same sum of headers, so they decide alike.
            self._zero_copy.enabled = self._header_sum.confirming == self._group.world_size
            self._offers_to_confirm = False
        if self._zero_copy.enabled:
            self._start_all_reduce("received", _zeros(1), "none").wait()
        self._zero_copy.release_all()

    def _compute_checksum(self) -> int:
        """Returns the number that the ranks compare in this step.

        At first it covers some gradients, which should differ between the ranks. If ranks can restart, it later covers
        the learning rates, which must be equal.
        """
        if self._rounds and self._rounds.progress.steps >= EQUAL_MAX:
            return self._rounds.progress.train_state.checksum_of_rates
        return zlib.crc32(self._gradient_sample.cpu().numpy().tobytes())

    def _check_headers(self) -> None:
        """Counts the step, and compares the checksums of the ranks.

        Raises an error if the learning rates differ. Warns if all ranks have had equal gradients in the first steps.
        """
        self._update_active_ranks()
        world_size = self._group.world_size
        total = self._header_sum
        # The square of a sum of n numbers is n times the sum of their squares only if all numbers are equal.
        checksums_are_equal = total.checksum**2 == total.square * self.active_ranks
        compares_rates = self._rounds and self._rounds.progress.steps >= EQUAL_MAX
        if compares_rates:
            if not checksums_are_equal:
                raise record_disagreement(
                    self._group,
                    "the ranks have different learning rates, so their models drift apart. "
                    "The rate must depend neither on a rank's own loss nor on an object that a restarted "
                    f"rank loses: use a scheduler, or {REMEDY}",
                )
        elif checksums_are_equal and self.active_ranks == world_size:
            self._steps_with_equal_gradients += 1
        self.steps += 1
        if self.steps == EQUAL_MAX and self._steps_with_equal_gradients == EQUAL_MAX and world_size > 1:
            warnings.warn(
                "all ranks train on the same data: give the loader to "
                "nexus.torch.DistributedDataParallel, or use a DistributedSampler",
                stacklevel=1,
            )

    def _update_active_ranks(self) -> None:
        """Reads how many ranks had data in the last exchange. Raises an error if all are needed, but only some had."""
        world_size = self._group.world_size
        self.active_ranks = self._header_sum.active
        if self.needs_all_ranks and 0 < self.active_ranks < world_size:
            raise RuntimeError(f"{world_size - self.active_ranks} of {world_size} ranks have no more data")

    def _write_buffers_and_usage(self) -> None:
        """Writes the used parameters, and the changes of the buffers since the last exchange, into the metadata."""
        self._metadata[self._usage_section] = self._local_usage
        if not self._common_buffers:
            return
        # The changes are joined on one device, so that the host waits for a GPU only once.
        device = self._common_buffers[0].device
        changes = [
            (buffer.detach() - common).flatten().to(device, torch.float32)
            for buffer, common in zip(self._list_buffers(), self._common_buffers)
        ]
        self._metadata[self._buffer_section] = torch.cat(changes).cpu()

    def _apply_buffers_and_usage(self, scale: float) -> None:
        """Applies the averaged metadata: updates the buffers, and tells torch which parameters any rank has used.

        A buffer becomes its last common value plus the mean of the ranks' changes. So a value that no rank has changed
        keeps its bits.

        Args:
            scale: Turns a mean over all ranks into a mean over the ranks that had data.
        """
        if self._common_buffers:
            device = self._common_buffers[0].device
            sizes = [common.numel() for common in self._common_buffers]
            changes = torch.split(self._metadata[self._buffer_section].to(device), sizes)
            for buffer, common, change in zip(self._list_buffers(), self._common_buffers, changes):
                common += change.view(common.shape).to(common.device, common.dtype) * scale
                # Backward may still need this buffer. Writing through .data hides the change from autograd.
                buffer.data.copy_(common)
        if self._usage_report:
            self._usage_report.used.copy_(self._metadata[self._usage_section] > 0)

    def reset_common_buffers(self) -> None:
        """Measures later changes of the buffers from their present values, which must be equal on all ranks."""
        self._common_buffers = [buffer.detach().clone() for buffer in self._list_buffers()]

    # ---- ranks without gradients ----

    def send_zeros(self, header: Header = _HEADER_OF_RESTARTED_RANK, script_has_ended: bool = False) -> bool:
        """Takes part in a step's all-reduces with zeros instead of gradients, so that the other ranks can go on.

        Args:
            header: The flags to send, such as whether this rank has data.
            script_has_ended: Whether this rank's script has ended, so that no other rank may still train.

        Returns:
            False if the training is over: no rank has data, and no rank writes a checkpoint.

        Raises:
            Invalid: This rank's script has ended, but another rank still has gradients.
        """
        self._metadata.zero_()
        self._write_header(header)
        self._start_all_reduce(self._header_codec.name, self._metadata, "none").wait()
        if not self._header_sum.active and not self._header_sum.writing:
            return False
        if script_has_ended and self._header_sum.checksum:
            raise Invalid(
                f"the script of rank {self._group.rank} has ended, but other ranks train on. All ranks must "
                'train on the same number of batches, or their loop must be in "with model.join():"'
            )
        self._calls = []
        for part, size in enumerate(self._part_sizes):
            staging_array = self._staging_arrays.get(part)
            self._parts[part] = _zeros(size, self._device) if staging_array is None else staging_array.zero_()
            self._send_part(part)
        for call in self._calls:
            call.wait()
        self._reset_step()
        return True

    def exchange_without_data(self, script_has_ended: bool = False) -> bool:
        """Sends zeros for one step of the other ranks after this rank has run out of data, and helps restarted ranks.

        If its script has ended, rank 0 writes the final checkpoint in such an exchange.

        Returns:
            False once no rank has data or writes a checkpoint. Until then the caller must call it again.
        """
        rounds = self._rounds
        writes_final = bool(script_has_ended and rounds and rounds.wants_checkpoint(script_has_ended))
        if not self.send_zeros(Header(writing=int(writes_final)), script_has_ended):
            return False
        if not rounds:
            self._confirm_results()
        self._update_active_ranks()
        if rounds:
            if writes_final:
                rounds.write_final_checkpoint()
            round_counts = rounds.vote(waits_for_checkpoint=self._header_sum.writing > 0)
            # Only ranks with gradients send a checksum, so other ranks have made a step.
            if round_counts and self._header_sum.checksum:
                rounds.progress.steps += 1
        return True
