"""The backend "nexus" of torch.distributed.

    import nexus.torch
    torch.distributed.init_process_group("nexus")

The ranks are those of the Nexus job. They need no MASTER_ADDR and no open port: all data takes the encrypted
connections between the workers. Only a group within one worker hands its tensors on GPUs to NCCL.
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
from nexus.torch.backend.base import DEVICES, NAME, BaseGroup, kept_alive
from nexus.torch.backend.group import ProcessGroup, offer_calls_to_nccl
from nexus.torch.backend.work import Barrier, Work, convert_works_for_reducers, dist
from nexus.torch.core.rank import ending, versions

Handler = Callable[..., Iterator[tuple[Any, int, int]]]


def _check_world_size(size: int, group: groups.Group) -> None:
    """Raises :class:`Invalid` if the world size that the script asks for is not the number of the job's ranks."""
    if size != group.world_size:
        raise Invalid(
            f"the world size is {size}, but that of the job is {group.world_size}: with the backend nexus, "
            "each rank is one process. Start the script without torchrun or spawn, and set --ranks or "
            "gang.min instead"
        )


def _join_fixed_job() -> groups.Group:
    """Joins the Nexus job of this process. Refuses an elastic job, because torch.distributed needs all ranks."""
    group = groups.join()
    versions.warn_if_untested(group.rank)
    is_elastic = bool(group.min_ranks)
    if is_elastic:
        ending.report_errors_at_exit()
        raise ending.Refusal(
            "torch.distributed needs all ranks, but the job is elastic (gang.elastic, --ranks MIN:MAX): "
            "add --processes and use nexus.torch.diloco, or add --launch torchrun"
        )
    return group


def _join_unless_restarted_alone() -> groups.Group:
    """Joins the fixed job. Refuses a rank that has restarted without the other ranks, which torchrun prevents."""
    group = _join_fixed_job()
    if group.attempt and "TORCHELASTIC_RUN_ID" not in os.environ:
        raise Invalid(
            f"rank {group.rank} has restarted alone, and torch.distributed can't continue "
            "with it: set launch: torchrun in the job file, then all ranks restart "
            "together, or use nexus.torch.DistributedDataParallel"
        )
    return group


def _new_process_group(options: Any, _: Any) -> BaseGroup:
    """Creates a process group of this backend. torch calls it for ``init_process_group`` and ``new_group``."""
    group = _join_unless_restarted_alone()
    world_size = dist.get_world_size() if dist.is_initialized() else options.group_size
    _check_world_size(world_size, group)
    # torch passes no ranks for the default group.
    ranks = tuple(options.global_ranks_in_group or range(group.world_size))
    compiler.register_kernels()
    return ProcessGroup(options.store, ranks, options.timeout)


@functools.cache
def _connect_to_store(group: groups.Group) -> store.StoreConnection:
    """Returns the connection to the store server on rank 0. The cache makes one connection for each joined group."""
    return store.StoreConnection()


def _rendezvous(url: str, **_: Any) -> Iterator[tuple[Any, int, int]]:
    """Yields a new store of Nexus, the rank and the world size, as torch expects of a rendezvous handler."""
    group = _join_fixed_job()
    new_store = store.Store(_connect_to_store(group))
    kept_alive.add(new_store)
    yield new_store, group.rank, group.world_size


def _is_initializing_nexus() -> bool:
    """Returns whether the caller runs within ``init_process_group`` for this backend only.

    torch does not tell a rendezvous handler the backend, so this function reads that argument from the stack.
    """
    frame = inspect.currentframe()
    while frame:
        if frame.f_code.co_name == "init_process_group" and frame.f_globals is vars(dist.distributed_c10d):
            # The argument is a name, or a list such as "cpu:nexus,cuda:nexus".
            entries = str(frame.f_locals.get("backend")).lower().split(",")
            return all(entry.split(":")[-1] == NAME for entry in entries)
        frame = frame.f_back
    return False


def _prefer_nexus_store(original: Handler) -> Handler:
    """Wraps torch's rendezvous handler for ``env://`` or ``tcp://``, so that this backend opens no port.

    The new handler uses the store of Nexus for this backend, and also for any backend in a job that has no
    ``MASTER_ADDR``. Otherwise it calls the original handler.
    """

    def rendezvous(url: str, **options: Any) -> Iterator[tuple[Any, int, int]]:
        if groups.in_job() and url.startswith("env:") and "MASTER_ADDR" not in os.environ:
            return _rendezvous(url)
        if not _is_initializing_nexus():
            return original(url, **options)
        query = parse_qs(urlparse(url).query)
        world_size = query["world_size"][0] if "world_size" in query else os.environ.get("WORLD_SIZE", "")
        if world_size:
            _check_world_size(int(world_size), _join_fixed_job())
        _connect_to_store(_join_unless_restarted_alone())
        return _rendezvous(url)

    return rendezvous


def _permit_monitored_barrier() -> None:
    """Patches ``torch.distributed.monitored_barrier`` to accept the groups of this backend.

    Before 2.14, torch's function checks the name of the backend, and refuses every backend but gloo.
    """
    original = dist.monitored_barrier

    @functools.wraps(original)
    def monitored_barrier(
        group: Any = None,
        timeout: timedelta | float | None = None,
        wait_all_ranks: bool = False,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        process_group = dist.group.WORLD if group is None else group
        if not isinstance(process_group, BaseGroup):
            return original(group, timeout, wait_all_ranks, *args, **kwargs)
        if isinstance(timeout, (int, float)):
            timeout = timedelta(seconds=timeout)
        return process_group.monitored_barrier(timeout, wait_all_ranks)

    dist.monitored_barrier = monitored_barrier
    dist.distributed_c10d.monitored_barrier = monitored_barrier


def register() -> None:
    """Registers the backend "nexus", and the ``init_method`` "nexus://" for its store."""
    handlers = sys.modules["torch.distributed.rendezvous"]._rendezvous_handlers
    for scheme in ("env", "tcp"):
        handlers[scheme] = _prefer_nexus_store(handlers[scheme])
    dist.register_rendezvous_handler(NAME, _rendezvous)
    # Only torch 2 has the argument "devices".
    takes_devices = "devices" in inspect.signature(dist.Backend.register_backend).parameters
    device_options = {"devices": list(DEVICES)} if takes_devices else {}
    dist.Backend.register_backend(NAME, _new_process_group, extended_api=True, **device_options)
    if versions.TORCH_VERSION < (2, 14):
        _permit_monitored_barrier()
    convert_works_for_reducers()
    profiler.record_calls(ProcessGroup)
    # This wraps the methods after the profiler has, because NCCL records events of its own.
    offer_calls_to_nccl()
    nccl.prevent_splits_from_nexus()
    for cls in (BaseGroup, ProcessGroup, Work, Barrier, store.Store):
        compiler.hide_from_dynamo(cls)
