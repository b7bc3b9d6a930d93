"""All-reduces that take two calls: of sparse tensors, and through the aggregators."""

from __future__ import annotations

import array
import functools
import os
from typing import Any

import torch

from nexus._call import Call, Sequels
from nexus._staging import copy_back, current_stream, unwrap
from nexus.communicator import Communicator
from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core.rank import TORCH_VERSION

#: From this size on, the aggregators save more time than the announcement costs.
AGGREGATED_BYTES_MIN = 4 << 20
_AGGREGATED_TYPES = (torch.float32, torch.float64, torch.float16, torch.bfloat16)
_AGGREGATED_OPS = ("sum", "mean", "max", "min")
#: How long a rank waits for the other ranks when they agree on the use of the aggregators.
_AGREEMENT_TIMEOUT_SECONDS = 1800


@functools.cache
def _aggregators_are_better(group: Group) -> bool:
    """Agrees with all ranks, once, on whether large all-reduces go through the job's aggregators.

    Aggregators add within a site before the data leaves that site, and they add on GPUs. So they are better if the job
    has several sites and some ranks share a site, or if any rank has a GPU.
    """
    with Communicator(name="torch.distributed aggregators") as everyone:
        everyone.set_timeout(_AGREEMENT_TIMEOUT_SECONDS)
        saves_traffic_between_sites = 1 < everyone.sites < everyone.size
        has_gpu = bool(os.environ.get("CUDA_VISIBLE_DEVICES"))
        wants_aggregators = (saves_traffic_between_sites or has_gpu) and everyone.size > 1
        any_rank_wants = everyone.all_reduce(array.array("i", [int(wants_aggregators)]), "max")[0]
        if not any_rank_wants:
            return False
    try:
        group.all_reduce(array.array("f", [0]), name="torch.distributed")
    except Invalid:
        # The job has no aggregators.
        return False
    return True


class AllReduceRouter:
    """Chooses how each all-reduce of a process group runs: directly, through the aggregators, or as a sparse gather.

    Each way begins with a call of the group's communicator, so a rank that calls another collective is noticed.

    Attributes:
        error_hint: Explains the announcements of large all-reduces. It is appended to the texts of errors.
    """

    def __init__(self, communicator: Communicator):
        """Agrees with all ranks on whether large all-reduces go through the job's aggregators."""
        self._communicator = communicator
        self._group = communicator._group
        # Starts the second call of an all-reduce when its first call has ended.
        self._sequels = Sequels(communicator._collectives)
        has_all_ranks = communicator.size == self._group.world_size
        self._uses_aggregators = has_all_ranks and _aggregators_are_better(self._group)
        self.error_hint = ""
        if self._uses_aggregators:
            self.error_hint = (
                f" (in this job, an all_reduce of {AGGREGATED_BYTES_MIN >> 20} MiB or more is announced as one of 0 "
                "elements)"
            )

    def is_direct(self, tensor: torch.Tensor, op: str) -> bool:
        """Returns whether an all-reduce is a single call of the communicator: neither sparse nor aggregated."""
        if tensor.is_sparse:
            return False
        if not self._uses_aggregators or op not in _AGGREGATED_OPS or tensor.dtype not in _AGGREGATED_TYPES:
            return True
        # An empty tensor looks like the announcement of a large tensor, so it must take the same way.
        return 0 < tensor.numel() * tensor.element_size() < AGGREGATED_BYTES_MIN

    def start(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        """Starts an all-reduce in the background, in the way that suits the tensor."""
        if self.is_direct(tensor, op):
            call: Call[Any] = self._communicator.all_reduce(tensor, op, async_op=True)
            return call
        if tensor.is_sparse:
            return self._start_sparse(tensor, op)
        return self._start_aggregated(unwrap(tensor), op)

    def _start_aggregated(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        """Starts an all-reduce through the aggregators, the job's servers that add up the tensors of the ranks.

        Such an all-reduce cannot be cancelled. So it starts only when all ranks have announced it, with an empty
        all-reduce directly between the ranks.
        """
        staged = (tensor if tensor.is_cuda else tensor.cpu()).detach().contiguous()
        stream = current_stream(tensor)
        empty = torch.empty(0, dtype=tensor.dtype, device="cpu")
        announcement = self._communicator.all_reduce(empty, op, async_op=True)
        step = self._communicator._sequence

        def copy_result(_: object) -> None:
            if staged.data_ptr() != tensor.data_ptr():
                copy_back(tensor, staged, stream)

        def start_round() -> Call[None]:
            with stream():
                call = self._group.all_reduce(
                    staged.view(-1), op, name=self._communicator.name, step=step, codec="none", async_op=True
                )
            return Call.join([call], copy_result)

        return self._sequels.add(announcement, start_round)

    @functools.cached_property
    def _sparse_communicator(self) -> Communicator:
        """The communicator that gathers the entries of sparse tensors.

        These gathers start at different times on the ranks, so they cannot share the order of the group's other calls.
        """
        return Communicator(self._communicator.ranks, name=f"{self._communicator.name} sparse")

    def _start_sparse(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        """Starts the sum of a sparse tensor: gathers the entries of all ranks, and adds them in the order of ranks.

        A first gather tells each rank how many entries the other ranks have, and whether their shapes agree.
        """
        if op != "sum":
            raise Invalid(f"all_reduce of a sparse tensor: expected the sum, found the {op}")
        coalesced = tensor.detach().coalesce().cpu()
        stream = current_stream(tensor)
        indices = coalesced.indices()
        values = coalesced.values()
        # A summary is the number of entries, followed by two numbers that describe the shape.
        summary = torch.tensor([len(values), len(indices), hash(tuple(tensor.shape))], device="cpu")
        summaries = summary.new_empty(self._communicator.size, len(summary))

        def gather_entries() -> Call[None]:
            for rank, other_summary in zip(self._communicator.ranks, summaries):
                has_same_shape = torch.equal(other_summary[1:], summary[1:])
                if not has_same_shape:
                    raise Invalid(
                        f"all_reduce of a sparse tensor: rank {self._group.rank} has the shape "
                        f"{list(tensor.shape)}, and rank {rank} has another one"
                    )
            entry_counts = summaries[:, 0].tolist()
            all_indices = [indices.new_empty(len(indices), count) for count in entry_counts]
            all_values = [values.new_empty(count, *values.shape[1:]) for count in entry_counts]
            calls = [
                self._sparse_communicator.all_gather(all_indices, indices, async_op=True),
                self._sparse_communicator.all_gather(all_values, values, async_op=True),
            ]
            return Call.join(calls, add_entries)

        def add_entries(gathered: list[list[torch.Tensor]]) -> None:
            all_indices, all_values = gathered
            # torch 2 warns if this option is not given.
            options: Any = {"check_invariants": True} if TORCH_VERSION >= (2, 0) else {}
            total = torch.sparse_coo_tensor(
                torch.cat(all_indices, 1), torch.cat(all_values), tensor.shape, device="cpu", **options
            ).coalesce()
            with torch.no_grad(), stream():
                tensor.copy_(total.to(tensor.device))

        return self._sequels.add(self._communicator.all_gather(summaries, summary, async_op=True), gather_entries)
