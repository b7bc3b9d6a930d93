"""The backend "nexus" of torch.distributed.

    import nexus.torch
    torch.distributed.init_process_group("nexus")

The ranks are those of the Nexus job. They need no MASTER_ADDR and no open port: all data takes the encrypted connections
between the workers. Only a group within one worker hands its tensors on GPUs to NCCL.
"""

from __future__ import annotations

import functools
import inspect
import os
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any
from urllib.parse import parse_qs, urlparse

from nexus import group as groups
from nexus.errors import Invalid
from nexus.torch.backend import compiler, nccl, profiler, store
from nexus.torch.backend.base import DEVICES, NAME, BaseGroup, kept
from nexus.torch.backend.group import ProcessGroup, offer_calls_to_nccl
from nexus.torch.backend.work import Barrier, Work, dist, hand_works_to_reducers
from nexus.torch.core.rank import ending, versions

Handler = Callable[..., Iterator[tuple[Any, int, int]]]


def _check_size(size: int, group: groups.Group) -> None:
    if size != group.world_size:
        raise Invalid(
            f"the world size is {size}, but that of the job is {group.world_size}: with the backend nexus, "
            "each rank is one process. Start the script without torchrun or spawn, and set --ranks or "
            "gang.min instead"
        )


def _join_fixed() -> groups.Group:
    group = groups.join()
    versions.warn_if_untested(group.rank)
    if group.min_ranks:
        ending.show_errors()
        raise ending.Refusal(
            "torch.distributed needs all ranks, but the job is elastic (gang.elastic, --ranks MIN:MAX): "
            "add --processes and use nexus.torch.diloco, or add --launch torchrun"
        )
    return group


def _join() -> groups.Group:
    group = _join_fixed()
    if group.attempt and "TORCHELASTIC_RUN_ID" not in os.environ:
        raise Invalid(
            f"rank {group.rank} has restarted alone, and torch.distributed can't continue "
            "with it: set launch: torchrun in the job file, then all ranks restart "
            "together, or use nexus.torch.DistributedDataParallel"
        )
    return group


def _new_process_group(options: Any, _: Any) -> BaseGroup:
    group = _join()
    _check_size(dist.get_world_size() if dist.is_initialized() else options.group_size, group)
    ranks = tuple(options.global_ranks_in_group or range(group.world_size))
    compiler.register_kernels()
    return ProcessGroup(options.store, ranks, options.timeout)


@functools.cache
def _connect(group: groups.Group) -> store.Connection:
    return store.Connection()


def _rendezvous(url: str, **_: Any) -> Iterator[tuple[Any, int, int]]:
    group = _join_fixed()
    made = store.Store(_connect(group))
    kept.add(made)
    yield made, group.rank, group.world_size


def _is_initializing_nexus() -> bool:
    """Returns whether ``init_process_group`` is running for this backend. It does not tell that to a rendezvous."""
    frame = inspect.currentframe()
    while frame and not (
        frame.f_code.co_name == "init_process_group" and frame.f_globals is vars(dist.distributed_c10d)
    ):
        frame = frame.f_back
    return frame is not None and all(
        entry.rpartition(":")[2] == NAME for entry in str(frame.f_locals.get("backend")).lower().split(",")
    )


def _without_port(usual: Handler) -> Handler:
    """Returns a handler that takes the store of Nexus for this backend, and the usual one for others."""

    def rendezvous(url: str, **options: Any) -> Iterator[tuple[Any, int, int]]:
        if groups.in_job() and url.startswith("env:") and "MASTER_ADDR" not in os.environ:
            return _rendezvous(url)
        if not _is_initializing_nexus():
            return usual(url, **options)
        if size := parse_qs(urlparse(url).query).get("world_size", [os.environ.get("WORLD_SIZE", "")])[0]:
            _check_size(int(size), _join_fixed())
        _connect(_join())
        return _rendezvous(url)

    return rendezvous


def _permit_monitored_barrier() -> None:
    """Before 2.14, torch's function refuses every backend but gloo, by its name."""
    usual = dist.monitored_barrier

    @functools.wraps(usual)
    def monitored_barrier(
        group: Any = None,
        timeout: timedelta | float | None = None,
        wait_all_ranks: bool = False,
        *others: Any,
        **options: Any,
    ) -> Any:
        chosen = dist.group.WORLD if group is None else group
        if not isinstance(chosen, BaseGroup):
            return usual(group, timeout, wait_all_ranks, *others, **options)
        limit = timedelta(seconds=timeout) if isinstance(timeout, (int, float)) else timeout
        return chosen.monitored_barrier(limit, wait_all_ranks)

    dist.monitored_barrier = dist.distributed_c10d.monitored_barrier = monitored_barrier


def register() -> None:
    """Registers the backend "nexus", and the ``init_method`` "nexus://" for its store."""
    handlers = sys.modules["torch.distributed.rendezvous"]._rendezvous_handlers
    for scheme in ("env", "tcp"):
        handlers[scheme] = _without_port(handlers[scheme])
    dist.register_rendezvous_handler(NAME, _rendezvous)
    knows_devices = "devices" in inspect.signature(dist.Backend.register_backend).parameters  # torch 2
    dist.Backend.register_backend(
        NAME, _new_process_group, extended_api=True, **{"devices": list(DEVICES)} if knows_devices else {}
    )
    if versions.TORCH_VERSION < (2, 14):
        _permit_monitored_barrier()
    hand_works_to_reducers()
    profiler.record_calls(ProcessGroup)
    offer_calls_to_nccl()  # after the profiler: NCCL has events of its own
    nccl.prevent_splits_from_nexus()
    for kind in (BaseGroup, ProcessGroup, Work, Barrier, store.Store):
        compiler.not_traced(kind)
