"""The class that a script wraps its model in."""

from __future__ import annotations

import inspect
import os
import sys
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import torch
import torch.distributed
import torch.nn.parallel
from torch.utils.data import DataLoader

from nexus.errors import Deadline, Invalid
from nexus.group import CODECS, Group, choose, in_job, join
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.epochs import SynchronousScript
from nexus.torch.core import start
from nexus.torch.core.model import Loads, optimized, same_model
from nexus.torch.core.rank import Hello, activity, ending, meet, replica, uncompiled
from nexus.torch.core.state import NamedState, SynchronousSnapshot
from nexus.torch.core.state.revision import tell_of_early_end
from nexus.torch.ddp import zero_copy
from nexus.torch.ddp.buckets import Buckets, part_floats
from nexus.torch.ddp.gradients import Gradients
from nexus.torch.ddp.progress import Progress
from nexus.torch.ddp.rounds import Rounds

# The type hints of these lack much of what they have.
dist: Any = torch.distributed
_c10d: Any = sys.modules["torch._C._distributed_c10d"]
_trained: list[torch.nn.Module] = []  # the model whose ranks can restart
_compared: list[DistributedDataParallel] = []  # at the end: that one, or else the newest
_DTYPES = (torch.float32, torch.float16, torch.bfloat16, torch.complex64)


class _Alone(dist.ProcessGroup):  # type: ignore[misc]
    """A process group of this rank alone, for the collectives of torch's own DDP.

    They compare and copy the model, which has happened before, and agree on buckets, which follow
    from the model here. So a rank that restarts does not need other ranks for them.
    """

    def __init__(self) -> None:
        super().__init__(0, 1)
        self.gradients: Gradients | None = None
        self.buckets = Buckets()
        for name in ("allreduce", "broadcast", "allgather", "barrier"):
            setattr(self, name, uncompiled(getattr(self, name)))

    def getBackendName(self) -> str:
        return "nexus"

    def getGroupName(self) -> str:
        return "nexus alone"

    def _answer(self, result: Any, future: Any = None) -> Any:
        if future is None:
            future = torch.futures.Future()
            future.set_result(result)
        return _c10d._create_work_from_future(future)  # it belongs to torch's C++ code

    def allreduce(self, tensors: list[torch.Tensor], opts: Any = None) -> Any:
        if self.gradients and tensors[0].dtype == torch.int32:  # which parameters are in use
            return self._answer(tensors, self.gradients.report_usage(tensors[0]))
        return self._answer(tensors)

    def broadcast(self, tensors: list[torch.Tensor], opts: Any = None) -> Any:
        if self.gradients:  # the constructor is over
            self.buckets.answer(tensors[0])
        return self._answer(tensors)

    def allgather(self, outputs: list[list[torch.Tensor]], inputs: list[torch.Tensor], opts: Any = None) -> Any:
        for targets, source in zip(outputs, inputs):
            targets[0].copy_(source)
        return self._answer(outputs)

    def barrier(self, opts: Any = None) -> Any:
        return self._answer([])


def _check(model: torch.nn.Module) -> None:
    start.require_initialized([model])
    for name, parameter in model.named_parameters():
        if parameter.requires_grad and parameter.dtype not in _DTYPES:
            remedy = (
                "create it with dtype=torch.complex64" if parameter.is_complex() else "convert the model with .float()"
            )
            raise ending.Refusal(
                f"parameter {name} is {parameter.dtype}, and gradients are averaged in float32: {remedy}"
            )
    for name, module in model.named_modules():
        if getattr(module, "sparse", False) and isinstance(module, (torch.nn.Embedding, torch.nn.EmbeddingBag)):
            raise ending.Refusal(
                f"the gradient of {name} is sparse, and only dense ones are averaged: create it with sparse=False"
            )


def _make_rounds(
    group: Group,
    model: torch.nn.Module,
    optimizer: Any,
    loader: DataLoader[Any] | None,
    also: Sequence[Any],
    state: dict[str, Any],
    lent: zero_copy.ZeroCopyResults,
) -> Rounds | None:
    """Returns what a rank needs to restart, or None if that is not possible."""
    if optimizer is None or loader is None:
        if group.attempt and "TORCHELASTIC_RUN_ID" not in os.environ:
            raise ending.Refusal(
                f"rank {group.rank} has restarted, and needs the state of the others: pass the "
                "optimizer and the loader to DistributedDataParallel"
            )
        return None
    if _trained:
        raise ending.Refusal(
            "only one model of a program can have an optimizer and a loader here: create the others without them"
        )
    _trained.append(model)
    optimizers = list(optimizer) if isinstance(optimizer, (list, tuple)) else [optimizer]
    ending.check_group(group)
    known = {id(parameter) for parameter in model.parameters()}
    for name, parameter in optimized(optimizers).items():
        if parameter.requires_grad and id(parameter) not in known and group.world_size > 1:
            raise ending.Refusal(
                f"{name} is not in the model, so its gradient is not averaged: make it a parameter of the model"
            )
    folder = Path(os.environ["NEXUS_TASK_FILE"]).parent
    holders = DiscoveredState((), also, state)
    holders.take([model], optimizers)
    return Rounds(group, Progress(group, holders, SynchronousScript(group, holders), loader, folder), lent)


def _keep_backward_on_this_thread(parameters: Sequence[torch.Tensor]) -> None:
    """A rank waits for the others in backward, and only the main thread runs signal handlers. The threads of autograd let
    several devices work at once, so one device does not need them."""
    devices = {parameter.device for parameter in parameters}
    if len(devices) == 1 and devices.pop().type != "cpu" and hasattr(torch.autograd, "set_multithreading_enabled"):
        torch.autograd.set_multithreading_enabled(False)


def _finish() -> None:
    for model in list(_compared):
        model.finish()


class DistributedDataParallel(torch.nn.parallel.DistributedDataParallel):
    """torch's ``DistributedDataParallel`` for the ranks of a Nexus job.

        model = nexus.torch.DistributedDataParallel(model, optimizer, loader)

    It replaces ``init_process_group`` and torch's own class. In each ``backward`` the gradients of
    all ranks are averaged, so all ranks have the same parameters after each step. Outside a job the
    program trains alone.

    optimizer, loader: the loader's batches are divided among the ranks. A rank that fails is restarted, and
        continues where the others are, without code for it. If all fail, they continue from a checkpoint that rank 0
        writes now and then. Without these two, the script divides its data itself, and no rank can be restarted alone.
    state: what a restarted rank needs, by name, as for :class:`DiLoCo`. The dict is the attribute ``nexus_state``. A
        restarted rank gets the values of another one. Schedulers of the learning rate, a ``GradScaler``, the usual
        moving averages and the numbers in the variables of the loop are found without it.
    also: objects with ``state_dict`` and ``load_state_dict``, without names.
    codec: how gradients are encoded on the way to other workers, for example ``"int8"``. What that loses is added to
        the next gradient. ``"auto"``: as the job file says; by default, only slow links are encoded.
    broadcast_buffers: averages the buffers of floating-point numbers, for example those of BatchNorm.
    options: those of torch's class. The buckets follow from the model, not from ``bucket_cap_mb``.

    Raises :class:`nexus.Invalid` on all ranks if their models differ; the text names the first tensor that
    differs. At the end of the script the ranks compare their models again, and fail if these differ.
    """

    @ending.refusing()
    def __init__(
        self,
        module: torch.nn.Module,
        optimizer: Any = None,
        loader: DataLoader[Any] | None = None,
        *,
        also: Sequence[Any] = (),
        state: dict[str, Any] | None = None,
        codec: str = "auto",
        broadcast_buffers: bool = True,
        find_unused_parameters: bool = False,
        static_graph: bool = False,
        **options: Any,
    ):
        _check(module)
        if (optimizer is None) != (loader is None):
            raise ending.Refusal("expected an optimizer and a loader, or none of them, found only one")
        if state and optimizer is None:
            raise ending.Refusal("state: a rank can only be restored if the optimizer and the loader are passed too")
        state = NamedState({} if state is None else state).values
        choose("codec", CODECS, codec)
        alone = _Alone()
        trained = [parameter for parameter in module.parameters() if parameter.requires_grad]
        # torch.compile splits backward at this size, so that gradients travel while it runs.
        options = {"bucket_cap_mb": max(4, 4 * part_floats(trained) >> 20), **options}
        options.update(
            process_group=alone,
            broadcast_buffers=False,
            static_graph=static_graph,
            find_unused_parameters=find_unused_parameters,
        )
        if replica.size > 1:
            raise Invalid(
                "nexus.torch.DistributedDataParallel joins ranks with one process each: remove processes from the "
                "job, and give each GPU a rank; or use PyTorch's class inside a rank, and diloco between the ranks"
            )
        group = join() if in_job() else None
        if group is None:
            self._init_torch(module, options)
            self._group, self.nexus_state = None, state
            return
        if group.min_ranks:
            raise ending.Refusal(
                "DistributedDataParallel needs all ranks in every step, but the job is elastic "
                "(gang.elastic, --ranks MIN:MAX): use --ranks N, or nexus.torch.diloco"
            )
        start.greet(group.rank)
        activity.start(group, 1)
        group.announce_model(sum(parameter.numel() for parameter in trained), merges=False)
        self._loans = zero_copy.ZeroCopyResults(
            group, 4 * sum(parameter.numel() for parameter in trained) >= zero_copy.BYTES_MIN
        )
        rounds = _make_rounds(group, module, optimizer, loader, also, state, self._loans)
        common = meet(group)
        equalize = partial(same_model.equalize, group, module, self._loans.lend_model, common)
        if rounds:
            rounds.open(equalize)
        else:
            equalize()
        with alone.buckets.assigning(self._find_parameters):
            self._init_torch(module, options)
        if getattr(self, "_use_python_reducer", False):
            raise ending.Refusal(
                'torch._dynamo.config.optimize_ddp is "python_reducer", which bypasses the buckets in '
                "which gradients are averaged: remove that setting"
            )
        _keep_backward_on_this_thread(trained)
        self._group, self.nexus_state = group, state
        self._gradients = self._prepare(group, broadcast_buffers, rounds, codec, common)
        alone.gradients = self._gradients
        # torch refuses a hook with type hints that are strings.
        register: Any = self.register_comm_hook
        on_gpu = any(parameter.is_cuda for parameter in trained)  # there a copy of a bucket waits for backward
        add = uncompiled(self._gradients.add if on_gpu else activity.exchanging(self._gradients.add))
        register(None, lambda state, bucket: add(bucket))
        if rounds:
            stored = rounds.find_state(self._gradients.send_zeros, common)
            rounds.progress.begin(
                SynchronousSnapshot.from_dict(stored) if stored else None, self._gradients.read_buffers
            )
        self._rounds, self._loads = rounds, Loads([module])
        self._gradients.exchanged = self._loads.clear
        if rounds or not _trained:
            ending.call_at_exit(group, _finish)
            _compared[:] = [self]

    def _init_torch(self, module: torch.nn.Module, options: dict[str, Any]) -> None:
        if "init_sync" in inspect.signature(super().__init__).parameters:  # it would copy the model for this rank alone
            options = {**options, "init_sync": False}
        with warnings.catch_warnings():  # about an argument that the script has not passed
            warnings.filterwarnings("ignore", "`broadcast_buffers` is deprecated")
            super().__init__(module, **options)

    def _find_parameters(self) -> list[torch.Tensor]:
        """Returns the parameters whose gradients are averaged."""
        ignored: Any = self.parameters_to_ignore
        return [
            parameter
            for name, parameter in self.module.named_parameters()
            if parameter.requires_grad and name not in ignored
        ]

    def _prepare(
        self, group: Group, broadcast_buffers: bool, rounds: Rounds | None, codec: str, common: Hello
    ) -> Gradients:
        module: torch.nn.Module = self.module
        ignored: Any = self.parameters_to_ignore

        def buffers() -> list[torch.Tensor]:
            return [
                buffer
                for name, buffer in module.named_buffers()
                if broadcast_buffers and buffer.is_floating_point() and name not in ignored
            ]

        some_unused = bool(self.find_unused_parameters or self.static_graph)
        # An exchange is repeated for a restarted rank. That needs the gradients beside the buckets.
        in_place = not (rounds and self.gradient_as_bucket_view)
        gradients = Gradients(
            group, self._find_parameters(), buffers, some_unused, rounds, codec, self._loans, in_place, common
        )
        gradients.waits_for_usage = some_unused and not self.static_graph
        return gradients

    @property
    def replaying(self) -> bool:
        """Whether this rank was restarted, and its script is still on the way to where it was."""
        return bool(self._group and self._rounds and self._rounds.progress.returning)

    def finish(self) -> None:
        """Ends the training: waits until all ranks are here, and compares their models. Raises
        :class:`nexus.Invalid` if they differ. Without this call, that happens at the end of the script. Call it on
        all ranks if the script then changes the model on some of them."""
        group, rounds = self._group, self._rounds if self._group else None
        if group is None or self not in _compared:
            return
        _compared.clear()
        if rounds and rounds.progress.is_resuming:
            if not rounds.progress.skips_all:
                rounds.progress.restore_model()
            return tell_of_early_end(group.rank, "model")
        if rounds and rounds.progress.skips_all:
            return
        if rounds and rounds.progress.returning:
            raise ending.explain_unfinished_return(group.rank, "model")
        if rounds and rounds.is_over:
            return
        try:
            while self._gradients.follow(ending=True):  # a rank that was restarted needs the others
                pass
        except Deadline:
            if rounds and group.rank < 2:  # the one that is still busy may be rank 0
                rounds.write_final()
            raise
        ignored: Any = self.parameters_to_ignore
        parameters = {name: parameter for name, parameter in self.module.named_parameters() if name not in ignored}
        difference = same_model.find_difference(
            group, parameters, bool(self._loads), rounds.ended + 1 if rounds else None
        )
        if difference:
            raise ending.disagree(
                group,
                f"the ranks end with different models: {difference}. Only the optimizer may "
                "change parameters, in the same way on all ranks",
            )

    @contextmanager
    def join(
        self, divide_by_initial_world_size: bool = True, enable: bool = True, throw_on_early_termination: bool = False
    ) -> Iterator[None]:
        """Lets ranks have different numbers of batches, as ``join`` of torch's class does. At the
        end of the block, this rank takes part without data until all ranks are there. Then all have
        the model of the last one."""
        group = self._group
        if group is None or not enable:
            yield
            return
        gradients = self._gradients
        gradients.mean_of_active = not divide_by_initial_world_size
        gradients.needs_all = throw_on_early_termination
        before = gradients.steps
        yield
        if self.replaying or self._rounds and self._rounds.is_over:
            return
        while gradients.follow():
            pass
        if self._rounds:
            self._rounds.vote()  # the next exchange needs another number
        steps = group.all_gather(torch.tensor([gradients.steps - before], device="cpu")).flatten()
        same_model.copy(
            group, list(same_model.tensors_of(self.module).values()), int(steps.argmax()), self._loans.lend_model
        )
        gradients.read_buffers()
        gradients.mean_of_active = gradients.needs_all = False
