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


@functools.cache
def _aggregators_are_better(group: Group) -> bool:
    """Lets all ranks agree. Aggregators add within a site before data leaves it, and add on GPUs."""
    with Communicator(name="torch.distributed aggregators") as everyone:
        everyone.set_timeout(1800)
        better = 1 < everyone.sites < everyone.size or bool(os.environ.get("CUDA_VISIBLE_DEVICES"))
        if not everyone.all_reduce(array.array("i", [better and everyone.size > 1]), "max")[0]:
            return False
    try:
        group.all_reduce(array.array("f", [0]), name="torch.distributed")
    except Invalid:  # the job has no aggregators
        return False
    return True


class Reductions:
    """Chooses the way for each all-reduce of a group. The first call is always one of the group's communicator, so a
    rank that calls something else is noticed."""

    def __init__(self, communicator: Communicator):
        self._communicator, self._group = communicator, communicator._group
        self._sequels = Sequels(communicator._collectives)
        self._aggregates = communicator.size == self._group.world_size and _aggregators_are_better(self._group)
        self.note = (
            f" (in this job, an all_reduce of {AGGREGATED_BYTES_MIN >> 20} MiB or more is announced as one of 0 "
            "elements)"
            if self._aggregates
            else ""
        )
        """For the texts of errors."""

    def is_direct(self, tensor: torch.Tensor, op: str) -> bool:
        """Returns whether it is one call of the communicator."""
        # An empty tensor looks like an announcement, so it must take the same way.
        return not (
            tensor.is_sparse
            or (
                self._aggregates
                and op in _AGGREGATED_OPS
                and tensor.dtype in _AGGREGATED_TYPES
                and not 0 < tensor.numel() * tensor.element_size() < AGGREGATED_BYTES_MIN
            )
        )

    def start(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        if not self.is_direct(tensor, op):
            return self._start_sparse(tensor, op) if tensor.is_sparse else self._start_aggregated(unwrap(tensor), op)
        call: Call[Any] = self._communicator.all_reduce(tensor, op, async_op=True)
        return call

    def _start_aggregated(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        """A round cannot be cancelled. So it starts only when all ranks have announced it."""

        def finish(_: object) -> None:
            if staged.data_ptr() != tensor.data_ptr():
                copy_back(tensor, staged, stream)

        def start() -> Call[None]:
            with stream():
                call = self._group.all_reduce(
                    staged.view(-1), op, name=self._communicator.name, step=step, codec="none", async_op=True
                )
            return Call.join([call], finish)

        staged = (tensor if tensor.is_cuda else tensor.cpu()).detach().contiguous()
        stream = current_stream(tensor)
        announcement = self._communicator.all_reduce(
            torch.empty(0, dtype=tensor.dtype, device="cpu"), op, async_op=True
        )
        step = self._communicator._sequence
        return self._sequels.add(announcement, start)

    @functools.cached_property
    def _for_sparse(self) -> Communicator:
        """Second calls start at different times on the ranks, so they need an order of their own."""
        return Communicator(self._communicator.ranks, name=f"{self._communicator.name} sparse")

    def _start_sparse(self, tensor: torch.Tensor, op: str) -> Call[Any]:
        """Gathers the entries of all ranks, and adds them in the order of ranks."""

        def finish(gathered: list[list[torch.Tensor]]) -> None:
            checks: Any = {"check_invariants": True} if TORCH_VERSION >= (2, 0) else {}  # torch warns without a choice
            total = torch.sparse_coo_tensor(
                torch.cat(gathered[0], 1), torch.cat(gathered[1]), tensor.shape, device="cpu", **checks
            ).coalesce()
            with torch.no_grad(), stream():
                tensor.copy_(total.to(tensor.device))

        def start() -> Call[None]:
            for rank, other in zip(self._communicator.ranks, terms):
                if not torch.equal(other[1:], own[1:]):
                    raise Invalid(
                        f"all_reduce of a sparse tensor: rank {self._group.rank} has the shape "
                        f"{list(tensor.shape)}, and rank {rank} has another one"
                    )
            counts = terms[:, 0].tolist()
            all_indices = [indices.new_empty(len(indices), count) for count in counts]
            all_values = [values.new_empty(count, *values.shape[1:]) for count in counts]
            return Call.join(
                [
                    self._for_sparse.all_gather(all_indices, indices, async_op=True),
                    self._for_sparse.all_gather(all_values, values, async_op=True),
                ],
                finish,
            )

        if op != "sum":
            raise Invalid(f"all_reduce of a sparse tensor: expected the sum, found the {op}")
        coalesced, stream = tensor.detach().coalesce().cpu(), current_stream(tensor)
        indices, values = coalesced.indices(), coalesced.values()
        own = torch.tensor([len(values), len(indices), hash(tuple(tensor.shape))], device="cpu")
        terms = own.new_empty(self._communicator.size, len(own))
        return self._sequels.add(self._communicator.all_gather(terms, own, async_op=True), start)
