"""Which tensors of a model the ranks exchange."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.core.model import shards
from nexus.torch.core.rank import log, replica

TensorsByName = dict[str, torch.Tensor]
#: Activation checkpointing puts this into the names of parameters, but not into the keys of ``state_dict``.
_CHECKPOINT_WRAPPER = "_checkpoint_wrapped_module."
_FLOAT_DTYPES = (torch.float32, torch.float16, torch.bfloat16)
_TRAINABLE_DTYPES = (*_FLOAT_DTYPES, torch.complex64)
#: The types whose values float32 holds exactly.
_SENDABLE_DTYPES = (*_TRAINABLE_DTYPES, torch.bool, torch.int8, torch.uint8, torch.int16)
#: The checksum of a frozen parameter with up to so many elements also covers the squares of its bytes.
_SMALL_ELEMENTS = 1 << 16
_PIECE_BYTES = 1 << 20


def as_real(tensor: torch.Tensor) -> torch.Tensor:
    """Returns a detached view of the values that this process holds, in which a complex number is two real numbers."""
    if tensor.is_complex():
        return torch.view_as_real(shards.local(tensor))
    return shards.local(tensor)


def count_floats(tensor: torch.Tensor) -> int:
    """Returns the number of real values in a tensor. A complex element counts twice."""
    return 2 * tensor.numel() if tensor.is_complex() else tensor.numel()


def _qualify_name(models: Sequence[torch.nn.Module], model_index: int, name: str) -> str:
    """Returns a name for a tensor of one model that is unique among the tensors of all models.

    The names of the first model stay as they are. Those of the other models begin with their index, as in "1.weight".
    If the first model has that name itself, as a ``Sequential`` may, the result is "1:weight".
    """
    if model_index == 0:
        return name
    dotted_name = f"{model_index}.{name}"
    namesake: Any = models[0]
    for part in dotted_name.split("."):
        namesake = getattr(namesake, part, None)
    return dotted_name if namesake is None else f"{model_index}:{name}"


def optimized_tensors(optimizers: Sequence[Any]) -> TensorsByName:
    """Returns the tensors that the optimizers change, under names that say where each tensor is in its optimizer."""
    tensors = {}
    for optimizer_index, optimizer in enumerate(optimizers):
        index = 0
        for group in optimizer.param_groups:
            for tensor in group["params"]:
                tensors[f"parameter {index} of optimizer {optimizer_index}"] = tensor
                index += 1
    return tensors


def _list_state_dict_tensors(models: Sequence[torch.nn.Module]) -> Iterator[tuple[str, torch.Tensor]]:
    """Yields each tensor in the ``state_dict`` of each model, with a name that is unique among the models."""
    for model_index, model in enumerate(models):
        for name, tensor in model.state_dict(keep_vars=True).items():
            if isinstance(tensor, torch.Tensor):
                yield _qualify_name(models, model_index, name), tensor


def _list_wrapper_prefixes(models: Sequence[torch.nn.Module]) -> list[str]:
    """Returns the prefix of the tensors' names in each module that DDP or ``torch.compile`` has wrapped.

    Examples are "module." and "encoder._orig_mod.". The prefixes of inner wrappers come first.
    """
    parallel_classes = (torch.nn.DataParallel, torch.nn.parallel.DistributedDataParallel)
    prefixes = []
    for model_index, model in enumerate(models):
        for path, module in model.named_modules():
            for child_name, _ in module.named_children():
                if child_name == "_orig_mod" or isinstance(module, parallel_classes):
                    child_path = f"{path}.{child_name}" if path else child_name
                    prefixes.append(_qualify_name(models, model_index, child_path) + ".")
    return sorted(prefixes, key=len, reverse=True)


def _unwrap_name(name: str, wrapper_prefixes: list[str]) -> str:
    """Returns the name that a tensor would have without the wrappers of DDP and ``torch.compile``.

    For example, "encoder._orig_mod.weight" becomes "encoder.weight".
    """
    for prefix in wrapper_prefixes:
        prefix = prefix.replace(_CHECKPOINT_WRAPPER, "")
        if name.startswith(prefix):
            # The wrapper has added only the last part of the prefix.
            last_part_start = prefix.rfind(".", 0, -1) + 1
            name = prefix[:last_part_start] + name[len(prefix) :]
    return name


def find_prefix(models: Sequence[torch.nn.Module], index: int, path: str) -> str:
    """Returns the prefix in ``ModelTensors.public`` of the submodule ``path`` of ``models[index]``; "" is the model."""
    prefix = path.replace(_CHECKPOINT_WRAPPER, "")
    if path:
        prefix += "."
    return _unwrap_name(_qualify_name(models, index, prefix), _list_wrapper_prefixes(models))


def name_tensors(models: Sequence[torch.nn.Module]) -> TensorsByName:
    """Returns the parameters and buffers that the models have at this moment, under the names that Nexus uses."""
    tensors = {}
    for model_index, model in enumerate(models):
        for name, tensor in (*model.named_parameters(), *model.named_buffers()):
            tensors[_qualify_name(models, model_index, name.replace(_CHECKPOINT_WRAPPER, ""))] = tensor
    return tensors


def _storage_key(tensor: torch.Tensor) -> Any:
    """Returns a key that is equal for tensors that share their storage.

    A module may put views of its parameters into its ``state_dict``, under any name. This key recognizes them.
    """
    with suppress(RuntimeError):  # Sparse tensors and some subclasses have no address.
        if address := tensor.data_ptr():
            storage_address = address - tensor.storage_offset() * tensor.element_size()
            return tensor.device, storage_address
    return id(tensor)


def split_into_pieces(tensor: torch.Tensor) -> Iterator[torch.Tensor]:
    """Yields views of at most 1 MiB that cover a tensor in the order of its elements. So copies of them are small."""
    elements_max = _PIECE_BYTES // tensor.element_size()
    if tensor.numel() <= elements_max:
        yield tensor
    elif tensor.is_contiguous():
        yield from torch.split(tensor.view(-1), elements_max)
    elif tensor[0].numel() <= elements_max:
        rows_per_piece = elements_max // tensor[0].numel()
        yield from torch.split(tensor, rows_per_piece)
    else:
        for row in tensor:
            yield from split_into_pieces(row)


def is_plain(tensor: torch.Tensor) -> bool:
    """Returns whether a tensor holds its values itself, so that they can be read and written directly.

    Offloaded weights have no values, and the quantized weights of torchao keep their values in inner tensors.
    """
    if tensor.is_meta:
        return False
    return shards.is_distributed(tensor) or not hasattr(tensor, "__tensor_flatten__")


def list_plain(tensor: Any) -> list[torch.Tensor]:
    """Returns the plain tensors that hold the values of a tensor.

    These are the tensor itself, or the inner tensors of a quantized weight. An offloaded weight gives an empty list.
    """
    if tensor.is_meta:
        return []
    if is_plain(tensor):
        return [tensor]
    inner_names = tensor.__tensor_flatten__()[0]
    plain_tensors = []
    for name in inner_names:
        plain_tensors += list_plain(getattr(tensor, name))
    return plain_tensors


def _copy_bytes_in_pieces(tensor: torch.Tensor) -> Iterator[torch.Tensor]:
    """Yields the raw bytes of a tensor's values, as flat copies of at most 1 MiB each."""
    for plain_tensor in list_plain(tensor):
        for piece in split_into_pieces(plain_tensor):
            if piece.numel():
                yield piece.clone(memory_format=torch.contiguous_format).view(-1).view(torch.uint8)


def sum_bytes(tensor: torch.Tensor) -> int:
    """Returns the sum of the raw bytes of a tensor, which is a cheap checksum. It is computed on the tensor's device.

    The bytes are added in pieces, because ``sum`` first converts each byte to eight bytes.
    """
    return int(sum(piece.sum(dtype=torch.int64) for piece in _copy_bytes_in_pieces(tensor)))


def _sum_owned_bytes(tensor: torch.Tensor) -> tuple[int, int]:
    """Returns the sum of the bytes of a tensor that this process owns, and the sum of their squares.

    The second sum is 0 for a large tensor. Added over all processes of a rank, both are checksums of the whole tensor.
    """
    shard = shards.locate(tensor)
    if not shard.is_owner:
        return 0, 0
    if tensor.numel() > _SMALL_ELEMENTS:
        return sum_bytes(shard.values), 0
    pieces = [piece.long() for piece in _copy_bytes_in_pieces(shard.values)]
    byte_sum = sum(int(piece.sum()) for piece in pieces)
    square_sum = sum(int(piece.square().sum()) for piece in pieces)
    return byte_sum, square_sum


@cache
def _warn_of_pruning(name: str) -> None:
    """Warns that Nexus does not save the mask of a pruned parameter. The cache makes it warn once for each name."""
    log.warning(
        "the script has pruned or reparametrized %s after the call of diloco. Checkpoints and the model of "
        "this job lack its mask, so a restart or a resume may choose another one: prune before that call",
        name,
    )


@dataclass
class ModelTensors:
    """The tensors of the models of a training by name, grouped by how the ranks exchange them.

    A tied tensor appears only once.
    """

    #: The parameters that train, and that the ranks exchange.
    trained: TensorsByName = field(default_factory=dict)
    #: The buffers that become the mean of the ranks' buffers.
    averaged: TensorsByName = field(default_factory=dict)
    #: The tensors of which each rank keeps its own values. In a job with one rank, these include all trained tensors.
    local: TensorsByName = field(default_factory=dict)
    #: The parameters that were frozen at the start, even if they have joined the exchange since.
    frozen: TensorsByName = field(default_factory=dict)
    #: Whether the job has only one rank.
    alone: bool = False
    #: The entries of ``state_dict`` that are neither parameters nor buffers, such as the scales of quantized weights.
    extra: TensorsByName = field(default_factory=dict)
    #: The names of the tensors that release 0.2.0 averages: the averaged buffers, and some extra entries.
    averaged_by_0_2: list[str] = field(default_factory=list)
    #: The names of the frozen parameters that are exchanged, because the script has unfrozen some parameters.
    joined: set[str] = field(default_factory=set)
    #: The names of the tensors that an optimizer trains, but that are in no model.
    outside: set[str] = field(default_factory=set)
    #: Maps each name that the models have without their wrappers to the name of the tensor in this object.
    public: dict[str, str] = field(default_factory=dict)

    @property
    def exchanged(self) -> TensorsByName:
        """All tensors that the ranks exchange: the trained parameters, and then the averaged buffers."""
        return {**self.trained, **self.averaged}

    @property
    def learned(self) -> TensorsByName:
        """The parameters that train. Unlike ``trained``, this also works for a single rank, which exchanges nothing."""
        if self.alone:
            return {name: tensor for name, tensor in self.local.items() if tensor.requires_grad}
        return self.trained

    @property
    def synchronized(self) -> TensorsByName:
        """The trained parameters that PyTorch's DDP keeps equal in the processes of a rank.

        DDP does not know parameters that were frozen at the start, or that are in no model.
        """
        return {
            name: tensor
            for name, tensor in self.learned.items()
            if name not in self.frozen and name not in self.outside
        }

    @staticmethod
    def find(
        models: Sequence[torch.nn.Module], world: int, average_buffers: bool, optimizers: Sequence[Any] = ()
    ) -> ModelTensors:
        """Collects the tensors of the models and the optimizers, and groups them by how the ranks exchange them.

        Raises :class:`Invalid` if a tensor must be exchanged, and has an unsupported type.
        """
        tensors = ModelTensors(alone=world == 1)
        # By the id of each tensor, its first name. A tied tensor has further names.
        first_names: dict[int, str] = {}
        wrapper_prefixes = _list_wrapper_prefixes(models)
        registered_storages: set[Any] = set()
        for model in models:
            registered_storages.update(map(_storage_key, (*model.parameters(), *model.buffers())))
        registered_storages.update(map(_storage_key, optimized_tensors(optimizers).values()))

        for name, tensor in _list_state_dict_tensors(models):
            first_name = first_names.setdefault(id(tensor), name)
            tensors.public[_unwrap_name(name, wrapper_prefixes)] = first_name
            if first_name != name:
                continue
            is_parameter = isinstance(tensor, torch.nn.Parameter)
            if is_parameter or _storage_key(tensor) in registered_storages:
                tensors._add(name, tensor, is_parameter, average_buffers)
                if name in tensors.averaged:
                    tensors.averaged_by_0_2.append(name)
            else:
                tensors.extra[name] = tensor
                if average_buffers and world > 1 and _has_dense_floats(tensor):
                    tensors.averaged_by_0_2.append(name)

        for name, tensor in optimized_tensors(optimizers).items():
            if id(tensor) not in first_names:
                first_names[id(tensor)] = name
                tensors.public[name] = name
                tensors._add(name, tensor, is_parameter=True, average_buffers=False)
                tensors.outside.add(name)
        return tensors

    def _add(self, name: str, tensor: torch.Tensor, is_parameter: bool, average_buffers: bool) -> None:
        """Adds a parameter or a buffer to its group: frozen, local to each rank, trained or averaged.

        Raises :class:`Invalid` if the tensor must be exchanged, and float32 cannot hold its values.
        """
        if is_parameter and not tensor.requires_grad:
            self.frozen[name] = tensor
            return
        is_exchanged = is_parameter or (average_buffers and tensor.is_floating_point() and not tensor.is_sparse)
        if self.alone or not is_exchanged:
            self.local[name] = tensor
        elif tensor.dtype not in _TRAINABLE_DTYPES:
            advice = "torch.complex64" if tensor.is_complex() else "torch.float32, or convert the model with .float ()"
            raise Invalid(
                f"{name} is {tensor.dtype}, and parameters are exchanged in float32: create it with dtype={advice}"
            )
        elif is_parameter:
            self.trained[name] = tensor
        else:
            self.averaged[name] = tensor

    def exclude_masks(self) -> None:
        """Stops averaging the tensors that have an infinite value or NaN, such as attention masks.

        Each rank keeps its own values of such a buffer.
        """
        candidates = {**self.extra, **self.averaged}
        masks = [name for name in self.averaged_by_0_2 if not bool(torch.isfinite(candidates[name]).all())]
        for name in masks:
            self.averaged_by_0_2.remove(name)
            if name in self.averaged:
                self.local[name] = self.averaged.pop(name)

    def average_extra(self, on: bool) -> None:
        """Sets whether the ranks average ``state_dict`` entries that are no parameters or buffers, as 0.2.0 does.

        The averaged tensors keep the order of that release.
        """
        candidates = {**self.extra, **self.averaged}
        self.averaged.clear()
        self.averaged.update({name: candidates[name] for name in self.averaged_by_0_2 if on or name not in self.extra})

    def keep_extra_local(self, names: Iterable[str]) -> None:
        """Lets this rank keep its own values of ``state_dict`` entries that are neither parameters nor buffers.

        Args:
            names: The names of the snapshot's local tensors. In release 0.2.0 they include extra entries.
        """
        self.local.update(
            {name: self.extra[name] for name in names if name in self.extra and name not in self.averaged}
        )

    def read_extra(self, models: Sequence[torch.nn.Module]) -> TensorsByName:
        """Returns the ``state_dict`` entries that are no parameters or buffers, and are not averaged or in ``local``.

        They are read from the models again, because the script may have replaced them.
        """
        unhandled_names = self.extra.keys() - self.averaged.keys() - self.local.keys()
        # A module restores its extra state itself, with set_extra_state.
        names = {name for name in unhandled_names if name.rpartition(".")[2] != "_extra_state"}
        if not names:
            return {}
        return {name: tensor for name, tensor in _list_state_dict_tensors(models) if name in names}

    # ---- frozen parameters ----

    def sum_frozen(self) -> list[tuple[int, int]]:
        """Returns this process's contribution to the checksum of each frozen parameter.

        That is the sum of the bytes that the process owns, and the sum of their squares (0 for a large parameter). The
        pairs are plain tuples, because they are sent between the processes of a rank.
        """
        return [_sum_owned_bytes(tensor) for tensor in self.frozen.values()]

    def checksum_frozen(self) -> tuple[int, dict[str, int]]:
        """Returns one checksum of all frozen parameters, and a checksum of 24 bits for each parameter by name.

        The leader of a rank adds up the sums of all its processes, so the checksums do not depend on the sharding.
        Elastic checkpoints depend on the first checksum, so its formula must not change.
        """
        replica.order("frozen", is_question=True)
        sums_by_process = [self.sum_frozen(), *replica.read_answers("frozen")]
        total_checksum = 0
        checksums = {}
        for number, (name, pairs) in enumerate(zip(self.frozen, zip(*sums_by_process)), 1):
            byte_sum = sum(process_byte_sum for process_byte_sum, _ in pairs)
            square_sum = sum(process_square_sum for _, process_square_sum in pairs)
            total_checksum += number * byte_sum
            checksums[name] = zlib.crc32(repr((byte_sum, square_sum)).encode()) % 2**24
        return total_checksum, checksums

    def select_frozen(self, names: Iterable[str]) -> TensorsByName:
        """Returns the frozen parameters with these names, which must be sent to other ranks.

        Raises :class:`Invalid` if a parameter is quantized or offloaded, or if float32 cannot hold its values.
        """
        selected = {name: self.frozen[name] for name in names}
        for name, tensor in selected.items():
            if not is_plain(tensor):
                raise Invalid(
                    f"the frozen {name} differs between the ranks, and cannot be sent because it is "
                    "quantized or offloaded: call torch.manual_seed before the model is made, and give all "
                    "workers the same files and the same device map"
                )
            if tensor.dtype not in _SENDABLE_DTYPES:
                raise Invalid(
                    f"{name} was frozen at the start and must be sent to other ranks, but it is {tensor.dtype}: create "
                    "it with dtype=torch.float32. If it stays frozen, call torch.manual_seed before the model is made"
                )
        return selected

    def list_levels(self) -> list[list[str]]:
        """Returns the sets of frozen parameters that the ranks can begin to exchange when the script unfreezes some.

        The ranks of a fixed job tell each other only the index of a set, its *level*: a sync header has no room for
        names. Scripts unfreeze a model from its end, so each set is an end of the model. The first set is empty, and
        the last has all trainable parameters that are frozen. Each set between them has more than twice the elements
        of the set before it.
        """
        names = [name for name, tensor in self.frozen.items() if tensor.dtype in _TRAINABLE_DTYPES and is_plain(tensor)]
        levels: list[list[str]] = [[]]
        elements = 0
        previous_level_elements = 0
        for index in reversed(range(len(names))):
            elements += self.frozen[names[index]].numel()
            if elements > 2 * previous_level_elements or index == 0:
                levels.append(names[index:])
                previous_level_elements = elements
        return levels

    def set_level(self, level: int) -> None:
        """Exchanges the frozen parameters of this level instead of the former one. They come last in ``trained``."""
        for name in self.joined:
            del self.trained[name]
        names = self.list_levels()[level]
        self.trained.update({name: self.frozen[name] for name in names})
        self.joined = set(names)

    def refresh(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Updates the references to tensors that the script has replaced, for example with ``model.to(device)``.

        With several ranks, raises :class:`Invalid` if a tensor has changed its size, or if an optimizer has new
        parameters, whose changes would never reach the other ranks.
        """
        shards.reshard()
        current = name_tensors(models)
        for name in self.learned:
            # torch.nn.utils.prune renames the parameter in this way.
            if name not in current and f"{name}_orig" in current:
                _warn_of_pruning(name)

        groups = (self.trained, self.averaged, self.local, self.frozen)
        for tensors in groups:
            must_keep_shape = not self.alone and tensors is not self.local
            for name in tensors.keys() & current.keys():
                if must_keep_shape and current[name].shape != tensors[name].shape:
                    raise Invalid(
                        f"{name} has changed its size after the call of diloco: call diloco when the model is complete"
                    )
                tensors[name] = current[name]

        known_ids: set[int] = set()
        for tensors in groups:
            known_ids.update(map(id, tensors.values()))
        unfrozen = {name: tensor for name, tensor in self.frozen.items() if tensor.requires_grad}
        added = {name: tensor for name, tensor in optimized_tensors(optimizers).items() if id(tensor) not in known_ids}
        if self.alone:
            self.local.update({**unfrozen, **added})
            self.outside.update(added)
        elif added:
            raise Invalid(
                f"{next(iter(added))} was not in the model when diloco was called: make it before that call, and "
                "put it into the model or the optimizer. It may stay frozen until it is needed"
            )


def _has_dense_floats(tensor: torch.Tensor) -> bool:
    """Returns whether a tensor is dense and not empty, and has a floating-point type that the ranks can average."""
    return tensor.dtype in _FLOAT_DTYPES and not tensor.is_sparse and tensor.numel() > 0


def read_gradients(optimizers: Sequence[Any]) -> TensorsByName:
    """Returns the gradients that are accumulated for the next step of the optimizers."""
    return {name: tensor.grad for name, tensor in optimized_tensors(optimizers).items() if tensor.grad is not None}


def read_gradient_versions(optimizers: Sequence[Any]) -> list[tuple[int, int]]:
    """Returns the id and the version counter of each gradient. Two results differ if a backward pass lies between."""
    return [(id(gradient), gradient._version) for gradient in read_gradients(optimizers).values()]


def drop_gradients(optimizers: Sequence[Any]) -> None:
    """Discards the accumulated gradients of the optimizers' parameters, so that no step applies them."""
    for tensor in optimized_tensors(optimizers).values():
        tensor.grad = None
