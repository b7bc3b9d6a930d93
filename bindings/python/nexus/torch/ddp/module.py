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
from nexus.group import FLOAT32_BYTES, CODECS, Group, choose, in_job, join
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.epochs import SynchronousScript
from nexus.torch.core import start
from nexus.torch.core.model import LoadDetector, optimized_tensors, same_model
from nexus.torch.core.rank import activity, ending, replica, uncompiled
from nexus.torch.core.state import NamedState, SynchronousSnapshot
from nexus.torch.core.state.revision import warn_of_early_end
from nexus.torch.ddp import zero_copy
from nexus.torch.ddp.buckets import BucketAssigner, choose_part_size
from nexus.torch.ddp.channel import Channel
from nexus.torch.ddp.gradients import GradientAverager, JoinOptions
from nexus.torch.ddp.hook import BackwardHook
from nexus.torch.ddp.metadata import Metadata
from nexus.torch.ddp.parts import GradientParts
from nexus.torch.ddp.progress import Progress
from nexus.torch.ddp.rounds import Rounds

# The type hints of these two modules lack much of what the modules have.
dist: Any = torch.distributed
_c10d: Any = sys.modules["torch._C._distributed_c10d"]

#: The model whose ranks can restart. A program has at most one such model.
_restartable_models: list[torch.nn.Module] = []
#: The model that the ranks compare at the end: the restartable model, or else the newest model.
_models_to_compare: list[DistributedDataParallel] = []

_SUPPORTED_DTYPES = (torch.float32, torch.float16, torch.bfloat16, torch.complex64)
_BUCKET_MIB_MIN = 4


class _SingleRankGroup(dist.ProcessGroup):  # type: ignore[misc]
    """A process group of this rank alone, which answers the collectives of torch's own DDP locally.

    Those collectives compare and copy the model, which Nexus has done before. They also agree on the buckets, which
    here follow from the model. So a rank that restarts does not need the other ranks for them.
    """

    def __init__(self) -> None:
        super().__init__(0, 1)  # rank 0 of 1
        self.hook: BackwardHook | None = None  # None while torch's constructor runs.
        self.bucket_assigner = BucketAssigner()
        for name in ("allreduce", "broadcast", "allgather", "barrier"):
            setattr(self, name, uncompiled(getattr(self, name)))

    def getBackendName(self) -> str:
        return "nexus"

    def getGroupName(self) -> str:
        return "nexus alone"

    def _make_work(self, result: Any, future: Any = None) -> Any:
        """Returns a ``Work`` that ends with the future, or without a future a ``Work`` that already has the result."""
        if future is None:
            future = torch.futures.Future()
            future.set_result(result)
        # The work will belong to torch's C++ code, so it must not be a Python object.
        return _c10d._create_work_from_future(future)

    def allreduce(self, tensors: list[torch.Tensor], opts: Any = None) -> Any:
        """Hands torch's map of used parameters to the exchange of gradients. Leaves other tensors unchanged."""
        if self.hook and tensors[0].dtype == torch.int32:
            return self._make_work(tensors, self.hook.report_usage(tensors[0]))
        return self._make_work(tensors)

    def broadcast(self, tensors: list[torch.Tensor], opts: Any = None) -> Any:
        """Answers the broadcasts with which torch rebuilds its buckets. Does nothing during torch's constructor."""
        if self.hook:
            self.bucket_assigner.answer_broadcast(tensors[0])
        return self._make_work(tensors)

    def allgather(self, outputs: list[list[torch.Tensor]], inputs: list[torch.Tensor], opts: Any = None) -> Any:
        """Copies each input to the output for rank 0, which is the only rank of this group."""
        for targets, source in zip(outputs, inputs):
            targets[0].copy_(source)
        return self._make_work(outputs)

    def barrier(self, opts: Any = None) -> Any:
        """Completes at once, because this group has no other rank."""
        return self._make_work([])


def _check_model_is_supported(model: torch.nn.Module) -> None:
    """Refuses a model whose gradients cannot be averaged as dense float32 arrays, or that is not initialized."""
    start.require_initialized([model])
    for name, parameter in model.named_parameters():
        if parameter.requires_grad and parameter.dtype not in _SUPPORTED_DTYPES:
            if parameter.is_complex():
                remedy = "create it with dtype=torch.complex64"
            else:
                remedy = "convert the model with .float()"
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
    zero_copy_results: zero_copy.ZeroCopyResults,
) -> Rounds | None:
    """Sets up the protocol that lets a single rank restart.

    Returns None if the script has not passed an optimizer and a loader. A rank can then restart only together with all
    other ranks, under torchrun.
    """
    if optimizer is None or loader is None:
        has_restarted_alone = group.attempt and "TORCHELASTIC_RUN_ID" not in os.environ
        if has_restarted_alone:
            raise ending.Refusal(
                f"rank {group.rank} has restarted, and needs the state of the others: pass the "
                "optimizer and the loader to DistributedDataParallel"
            )
        return None
    if _restartable_models:
        raise ending.Refusal(
            "only one model of a program can have an optimizer and a loader here: create the others without them"
        )
    _restartable_models.append(model)
    optimizers = list(optimizer) if isinstance(optimizer, (list, tuple)) else [optimizer]
    ending.check_group(group)
    model_parameter_ids = {id(parameter) for parameter in model.parameters()}
    for name, parameter in optimized_tensors(optimizers).items():
        if parameter.requires_grad and id(parameter) not in model_parameter_ids and group.world_size > 1:
            raise ending.Refusal(
                f"{name} is not in the model, so its gradient is not averaged: make it a parameter of the model"
            )
    folder = Path(os.environ["NEXUS_TASK_FILE"]).parent
    train_state = DiscoveredState((), also, state)
    train_state.set_models_and_optimizers([model], optimizers)
    script = SynchronousScript(group, train_state)
    progress = Progress(group, train_state, script, loader, folder)
    return Rounds(group, progress, zero_copy_results)


def _keep_backward_on_this_thread(parameters: Sequence[torch.Tensor]) -> None:
    """Turns off the threads of autograd if the model is on one GPU, so that a waiting rank reacts to signals.

    A rank waits for the other ranks in backward, and only the main thread runs signal handlers. The threads of autograd
    let several devices work at once, so one device does not need them.
    """
    devices = {parameter.device for parameter in parameters}
    is_on_one_gpu = len(devices) == 1 and devices.pop().type != "cpu"
    if is_on_one_gpu and hasattr(torch.autograd, "set_multithreading_enabled"):
        torch.autograd.set_multithreading_enabled(mode=False)


def _finish_at_exit() -> None:
    """Ends the training at the end of the script, unless the script has called ``finish`` itself."""
    for model in list(_models_to_compare):
        model.finish()


class DistributedDataParallel(torch.nn.parallel.DistributedDataParallel):
    """torch's ``DistributedDataParallel`` for the ranks of a Nexus job.

        model = nexus.torch.DistributedDataParallel(model, optimizer, loader)

    It replaces ``init_process_group`` and torch's own class. In each ``backward`` the gradients of
    all ranks are averaged, so all ranks have the same parameters after each step. Outside a job the
    program trains alone. An elastic job, or a job with ``processes``, is refused: use :func:`diloco` there.

    At the end of the script the ranks compare their models again, and fail if the models differ.

    Args:
        module: The model.
        optimizer: An optimizer, or a list of optimizers. Pass it together with the loader.
        loader: Its batches are divided among the ranks. With an optimizer and a loader, a rank that fails is
            restarted, and continues where the other ranks are, without code for that. If all ranks fail, they continue
            from a checkpoint that rank 0 writes periodically. Without these two arguments, the script divides its data
            itself, and no rank can be restarted alone.
        also: Objects with ``state_dict`` and ``load_state_dict`` that a restarted rank needs, without names.
        state: What a restarted rank needs, by name, as for :class:`DiLoCo`. The dict is the attribute ``nexus_state``.
            A restarted rank gets the values of another rank. Schedulers of the learning rate, a ``GradScaler``, the
            usual moving averages and the numbers in the variables of the loop are found without this argument.
        codec: How gradients are encoded on the way to other workers, for example ``"int8"``. What the encoding loses
            is added to the next gradient. ``"auto"`` follows the job file; by default, only slow links are encoded.
        broadcast_buffers: Whether to average the buffers of floating-point numbers, for example those of BatchNorm.
        find_unused_parameters, static_graph: The same as for torch's class.
        options: The other options of torch's class. The buckets follow from the model, not from ``bucket_cap_mb``.

    Raises:
        nexus.Invalid: On all ranks, if their models differ. The text names the first tensor that differs.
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
        _check_model_is_supported(module)
        if (optimizer is None) != (loader is None):
            raise ending.Refusal("expected an optimizer and a loader, or none of them, found only one")
        if state and optimizer is None:
            raise ending.Refusal("state: a rank can only be restored if the optimizer and the loader are passed too")
        state = NamedState({} if state is None else state).values
        choose("codec", CODECS, codec)

        local_group = _SingleRankGroup()
        trained = [parameter for parameter in module.parameters() if parameter.requires_grad]
        part_mib = (FLOAT32_BYTES * choose_part_size(trained)) >> 20
        # torch.compile splits backward at this size, so that gradients travel while backward runs.
        options = {"bucket_cap_mb": max(_BUCKET_MIB_MIN, part_mib), **options}
        options.update(
            process_group=local_group,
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
            # Outside a job the program trains alone.
            self._init_torch(module, options)
            self._group = None
            self.nexus_state = state
            return
        if group.min_ranks:
            raise ending.Refusal(
                "DistributedDataParallel needs all ranks in every step, but the job is elastic "
                "(gang.elastic, --ranks MIN:MAX): use --ranks N, or nexus.torch.diloco"
            )

        start.start_logging(group.rank)
        activity.start(group, 1)
        trained_elements = sum(parameter.numel() for parameter in trained)
        group.announce_model(trained_elements, merges=False)
        has_large_gradients = FLOAT32_BYTES * trained_elements >= zero_copy.BYTES_MIN
        self._zero_copy = zero_copy.ZeroCopyResults(group, enabled=has_large_gradients)
        rounds = _make_rounds(group, module, optimizer, loader, also, state, self._zero_copy)

        # Give all ranks the model of rank 0, unless the training has already begun.
        equalize_models = partial(same_model.equalize, group, module, self._zero_copy.register_model)
        if rounds:
            rounds.open(equalize_models)
        else:
            equalize_models()

        with local_group.bucket_assigner.overriding_assignment(self._list_averaged_parameters):
            self._init_torch(module, options)
        if getattr(self, "_use_python_reducer", False):
            raise ending.Refusal(
                'torch._dynamo.config.optimize_ddp is "python_reducer", which bypasses the buckets in '
                "which gradients are averaged: remove that setting"
            )
        _keep_backward_on_this_thread(trained)
        self._group = group
        self.nexus_state = state
        self._gradients = self._make_averager(group, broadcast_buffers, rounds, codec)
        # Notices ``load_state_dict`` after the last exchange. Such a model is exempt from the final comparison.
        self._loads = LoadDetector([module])
        local_group.hook = self._register_averaging_hook(trained)

        if rounds:
            # A restarted rank gets its state here, from another rank or from a checkpoint.
            stored = rounds.find_state(self._gradients.send_zeros)
            snapshot = SynchronousSnapshot.from_dict(stored) if stored else None
            rounds.progress.begin(snapshot, on_model_restored=self._gradients.metadata.reset_common_buffers)
        self._rounds = rounds
        if rounds or not _restartable_models:
            ending.call_at_exit(group, _finish_at_exit)
            _models_to_compare[:] = [self]

    def _init_torch(self, module: torch.nn.Module, options: dict[str, Any]) -> None:
        """Runs the constructor of torch's class, without its initial synchronization if torch permits that."""
        if "init_sync" in inspect.signature(super().__init__).parameters:
            # That synchronization would copy the model for this rank alone.
            options = {**options, "init_sync": False}
        with warnings.catch_warnings():
            # The warning would be about an argument that the script has not passed.
            warnings.filterwarnings("ignore", "`broadcast_buffers` is deprecated")
            super().__init__(module, **options)

    def _list_averaged_parameters(self) -> list[torch.Tensor]:
        """Returns the parameters whose gradients are averaged."""
        ignored: Any = self.parameters_to_ignore
        return [
            parameter
            for name, parameter in self.module.named_parameters()
            if parameter.requires_grad and name not in ignored
        ]

    def _make_averager(
        self, group: Group, broadcast_buffers: bool, rounds: Rounds | None, codec: str
    ) -> GradientAverager:
        """Creates the object that averages the gradients and buffers, to suit the options of torch's class."""
        module: torch.nn.Module = self.module
        ignored: Any = self.parameters_to_ignore

        def list_buffers() -> list[torch.Tensor]:
            return [
                buffer
                for name, buffer in module.named_buffers()
                if broadcast_buffers and buffer.is_floating_point() and name not in ignored
            ]

        may_have_unused = bool(self.find_unused_parameters or self.static_graph)
        # An exchange is repeated for a restarted rank. That needs a copy of the gradients beside the reduced arrays.
        in_place = not (rounds and self.gradient_as_bucket_view)
        parameters = self._list_averaged_parameters()
        channel = Channel(group, rounds)
        parts = GradientParts(channel, parameters, codec, self._zero_copy, in_place)
        metadata = Metadata(channel, list_buffers, usage_size=len(parameters) if may_have_unused else 0)
        return GradientAverager(channel, parts, metadata, self._zero_copy)

    def _register_averaging_hook(self, trained: Sequence[torch.Tensor]) -> BackwardHook:
        """Registers the communication hook that hands each bucket of gradients to Nexus."""
        waits_for_usage = bool(self.find_unused_parameters and not self.static_graph)
        hook = BackwardHook(self._gradients, waits_for_usage, on_exchanged=self._loads.clear)
        if any(parameter.is_cuda for parameter in trained):
            # On a GPU, the copy of a bucket waits for backward. That wait must not count as the time of the exchange.
            add_bucket = uncompiled(hook.add_bucket)
        else:
            add_bucket = uncompiled(activity.exchanging(hook.add_bucket))
        # The hook is a lambda, because torch refuses a hook with type hints that are strings.
        register_comm_hook: Any = self.register_comm_hook
        register_comm_hook(state=None, hook=lambda state, bucket: add_bucket(bucket))
        return hook

    @property
    def replaying(self) -> bool:
        """Whether this rank was restarted, and its script is still catching up with its saved position."""
        return bool(self._group and self._rounds and self._rounds.progress.is_catching_up)

    def finish(self) -> None:
        """Ends the training: waits until all ranks are here, and compares their models.

        Without this call, that happens at the end of the script. Call it on all ranks if the script then changes the
        model on some of them.

        Raises:
            nexus.Invalid: The models of the ranks differ.
        """
        group = self._group
        if group is None or self not in _models_to_compare:
            return
        rounds = self._rounds
        _models_to_compare.clear()
        if rounds:
            progress = rounds.progress
            if progress.is_resuming:
                # The script has ended before it has reached the checkpoint of the former job.
                progress.script.refuse_early_end()
                if not progress.skips_all_epochs:
                    progress.restore_model()
                warn_of_early_end(group.rank, "model")
                return
            if progress.skips_all_epochs:
                return
            if progress.is_catching_up:
                raise ending.explain_unfinished_catch_up(group.rank, "model")
            if rounds.started_after_end:
                return
        try:
            # A rank that was restarted needs the other ranks, so they stay until all have ended.
            while self._gradients.exchange_without_data(script_has_ended=True):
                pass
        except Deadline:
            # Rank 1 writes too, because the rank that is still busy may be rank 0.
            if rounds and group.rank in (0, 1):
                rounds.write_final_checkpoint()
            raise
        self._require_equal_models(group)

    def _require_equal_models(self, group: Group) -> None:
        """Compares the final parameters of all ranks, and raises an error if they differ."""
        ignored: Any = self.parameters_to_ignore
        parameters = {name: parameter for name, parameter in self.module.named_parameters() if name not in ignored}
        has_loaded_weights = bool(self._loads)
        step = self._rounds.ended_rounds + 1 if self._rounds else None
        difference = same_model.find_difference(group, parameters, has_loaded_weights, step)
        if difference:
            raise ending.record_disagreement(
                group,
                f"the ranks end with different models: {difference}. Only the optimizer may "
                "change parameters, in the same way on all ranks",
            )

    @contextmanager
    def join(
        self, divide_by_initial_world_size: bool = True, enable: bool = True, throw_on_early_termination: bool = False
    ) -> Iterator[None]:
        """Lets ranks have different numbers of batches, as ``join`` of torch's class does.

        At the end of the block, this rank takes part in the exchanges without data until all ranks are there. Then all
        ranks get the model of the rank that has made the most steps.
        """
        group = self._group
        if group is None or not enable:
            yield
            return
        gradients = self._gradients
        gradients.join_options = JoinOptions(
            divides_by_active=not divide_by_initial_world_size, needs_all_ranks=throw_on_early_termination
        )
        steps_before = gradients.steps
        yield
        if self.replaying or (self._rounds and self._rounds.started_after_end):
            return
        while gradients.exchange_without_data():
            pass
        if self._rounds:
            # End this round, because the next exchange needs another number.
            self._rounds.vote()
        steps_in_block = torch.tensor([gradients.steps - steps_before], device="cpu")
        steps_by_rank = group.all_gather(steps_in_block).flatten()
        last_rank = int(steps_by_rank.argmax())
        tensors = list(same_model.tensors_of(self.module).values())
        same_model.broadcast_tensors(group, tensors, last_rank, self._zero_copy.register_model)
        gradients.metadata.reset_common_buffers()
        gradients.join_options = JoinOptions()
