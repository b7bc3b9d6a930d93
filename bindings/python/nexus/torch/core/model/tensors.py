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

ByName = dict[str, torch.Tensor]
_RECOMPUTED = "_checkpoint_wrapped_module."  # is in the names of parameters, but not in state_dict
_FLOATS = (torch.float32, torch.float16, torch.bfloat16)
_TRAINABLE = (*_FLOATS, torch.complex64)
_SMALL_ELEMENTS = 1 << 16


def as_real(tensor: torch.Tensor) -> torch.Tensor:
    """Returns a view of what this process holds, without a gradient, in which a complex number is two real ones."""
    return torch.view_as_real(shards.local(tensor)) if tensor.is_complex() else shards.local(tensor)


def count_floats(tensor: torch.Tensor) -> int:
    return tensor.numel() * (1 + tensor.is_complex())


def _name(models: Sequence[torch.nn.Module], index: int, name: str) -> str:
    """If the first model is a ``Sequential``, "1.weight" may be one of its own names."""
    if not index:
        return name
    twin: Any = models[0]
    for part in f"{index}.{name}".split("."):
        twin = getattr(twin, part, None)
    return f"{index}.{name}" if twin is None else f"{index}:{name}"


def optimized(optimizers: Sequence[Any]) -> ByName:
    """Returns the tensors that the optimizers change."""
    return {
        f"parameter {index} of optimizer {number}": tensor
        for number, optimizer in enumerate(optimizers)
        for index, tensor in enumerate(tensor for group in optimizer.param_groups for tensor in group["params"])
    }


def _list_entries(models: Sequence[torch.nn.Module]) -> Iterator[tuple[str, torch.Tensor]]:
    return (
        (_name(models, index, name), tensor)
        for index, model in enumerate(models)
        for name, tensor in model.state_dict(keep_vars=True).items()
        if isinstance(tensor, torch.Tensor)
    )


def _list_wrappers(models: Sequence[torch.nn.Module]) -> list[str]:
    """Returns how the names in those parts begin that DDP or ``torch.compile`` has wrapped, the innermost first."""
    kinds = torch.nn.DataParallel, torch.nn.parallel.DistributedDataParallel
    return sorted(
        (
            _name(models, index, path + ("." if path else "") + inner) + "."
            for index, model in enumerate(models)
            for path, module in model.named_modules()
            for inner, _ in module.named_children()
            if inner == "_orig_mod" or isinstance(module, kinds)
        ),
        key=len,
        reverse=True,
    )


def _unwrap_name(name: str, wrappers: list[str]) -> str:
    for start in (one.replace(_RECOMPUTED, "") for one in wrappers):
        if name.startswith(start):
            name = start[: start.rfind(".", 0, -1) + 1] + name[len(start) :]
    return name


def find_prefix(models: Sequence[torch.nn.Module], index: int, path: str) -> str:
    """Returns how the names in ``Tensors.public`` begin for the tensors of a part of a model."""
    name = _name(models, index, path.replace(_RECOMPUTED, "") + "." * bool(path))
    return _unwrap_name(name, _list_wrappers(models))


def name_tensors(models: Sequence[torch.nn.Module]) -> ByName:
    """Returns the parameters and buffers that the models have now."""
    return {
        _name(models, index, name.replace(_RECOMPUTED, "")): tensor
        for index, model in enumerate(models)
        for name, tensor in (*model.named_parameters(), *model.named_buffers())
    }


def _identify(tensor: torch.Tensor) -> Any:
    """Is equal for tensors in the same memory. A module may put views into its ``state_dict``, under any name."""
    with suppress(RuntimeError):  # sparse tensors and some subclasses have no address
        if address := tensor.data_ptr():
            return tensor.device, address - tensor.storage_offset() * tensor.element_size()
    return id(tensor)


def cut(tensor: torch.Tensor) -> Iterator[torch.Tensor]:
    """Yields views of at most 1 MiB, in the order of the elements."""
    most = (1 << 20) // tensor.element_size()
    if tensor.numel() <= most:
        yield tensor
    elif tensor.is_contiguous():
        yield from torch.split(tensor.view(-1), most)
    elif tensor[0].numel() <= most:
        yield from torch.split(tensor, most // tensor[0].numel())
    else:
        for row in tensor:
            yield from cut(row)


def is_plain(tensor: torch.Tensor) -> bool:
    """Returns whether it has its own values. Offloaded weights have none, and those of torchao are in inner tensors."""
    return not tensor.is_meta and (shards.is_distributed(tensor) or not hasattr(tensor, "__tensor_flatten__"))


def list_plain(tensor: Any) -> list[torch.Tensor]:
    """Returns the plain tensors that have the values of a tensor."""
    if tensor.is_meta or is_plain(tensor):
        return [] if tensor.is_meta else [tensor]
    return [inner for name in tensor.__tensor_flatten__()[0] for inner in list_plain(getattr(tensor, name))]


def _cut_bytes(tensor: torch.Tensor) -> Iterator[torch.Tensor]:
    for piece in (piece for inner in list_plain(tensor) for piece in cut(inner) if piece.numel()):
        yield piece.clone(memory_format=torch.contiguous_format).view(-1).view(torch.uint8)


def sum_bytes(tensor: torch.Tensor) -> int:
    """Adds in pieces on the tensor's device, because ``sum`` first converts each byte to eight."""
    return int(sum(piece.sum(dtype=torch.int64) for piece in _cut_bytes(tensor)))


@cache
def _warn_of_pruning(name: str) -> None:
    log.warning(
        "the script has pruned or reparametrized %s after the call of diloco. Checkpoints and the model of "
        "this job lack its mask, so a restart or a resume may choose another one: prune before that call",
        name,
    )


@dataclass
class Tensors:
    """The tensors of some models, by name. Tied ones are there once."""

    trained: ByName = field(default_factory=dict)  # exchanged
    averaged: ByName = field(default_factory=dict)  # buffers, which become the mean of the ranks' buffers
    own: ByName = field(default_factory=dict)  # of each rank; all trained ones, if there is one rank
    frozen: ByName = field(default_factory=dict)  # parameters that were frozen at the start, also if they have joined
    alone: bool = False  # there is one rank
    extra: ByName = field(default_factory=dict)  # other entries of state_dict, such as the scales of quantized weights
    former: list[str] = field(default_factory=list)  # the names of those that release 0.2.0 averages, with the buffers
    joined: set[str] = field(default_factory=set)  # the frozen ones that are exchanged now, because some have thawed
    outside: set[str] = field(default_factory=set)  # the trained ones that are in no model
    public: dict[str, str] = field(
        default_factory=dict
    )  # by each name that the model has without wrappers: the name here

    @property
    def exchanged(self) -> ByName:
        return {**self.trained, **self.averaged}

    @property
    def learned(self) -> ByName:
        """The trained parameters, also of a single rank, which exchanges none."""
        return {name: one for name, one in self.own.items() if one.requires_grad} if self.alone else self.trained

    @property
    def synchronized(self) -> ByName:
        """Those of them that PyTorch's DDP keeps equal in the processes of a rank."""
        return {name: one for name, one in self.learned.items() if name not in self.frozen and name not in self.outside}

    @staticmethod
    def find(
        models: Sequence[torch.nn.Module], world: int, average_buffers: bool, optimizers: Sequence[Any] = ()
    ) -> Tensors:
        """Divides the tensors of the models and other ones that the optimizers train, and checks that they can be
        exchanged."""
        found = Tensors(alone=world == 1)
        seen: dict[int, str] = {}
        wrappers = _list_wrappers(models)
        registered = {_identify(tensor) for model in models for tensor in (*model.parameters(), *model.buffers())}
        registered.update(map(_identify, optimized(optimizers).values()))
        for name, tensor in _list_entries(models):
            found.public[_unwrap_name(name, wrappers)] = seen.setdefault(id(tensor), name)
            if seen[id(tensor)] != name:
                continue
            if isinstance(tensor, torch.nn.Parameter) or _identify(tensor) in registered:
                found._place(name, tensor, isinstance(tensor, torch.nn.Parameter), average_buffers)
                if name in found.averaged:
                    found.former.append(name)
            else:
                found.extra[name] = tensor
                if (
                    average_buffers
                    and world > 1
                    and tensor.dtype in _FLOATS
                    and not tensor.is_sparse
                    and tensor.numel()
                ):
                    found.former.append(name)
        for name, tensor in optimized(optimizers).items():
            if id(tensor) not in seen:
                seen[id(tensor)] = found.public[name] = name
                found._place(name, tensor, True, False)
                found.outside.add(name)
        return found

    def _place(self, name: str, tensor: torch.Tensor, parameter: bool, average: bool) -> None:
        if parameter and not tensor.requires_grad:
            self.frozen[name] = tensor
        elif self.alone or not (parameter or average and tensor.is_floating_point() and not tensor.is_sparse):
            self.own[name] = tensor
        elif tensor.dtype not in _TRAINABLE:
            advice = "torch.complex64" if tensor.is_complex() else "torch.float32, or convert the model with .float ()"
            raise Invalid(
                f"{name} is {tensor.dtype}, and parameters are exchanged in float32: create it with dtype={advice}"
            )
        else:
            (self.trained if parameter else self.averaged)[name] = tensor

    def spare_masks(self) -> None:
        """Leaves the tensors that are not finite out of the mean."""
        present = {**self.extra, **self.averaged}
        for name in [name for name in self.former if not bool(torch.isfinite(present[name]).all())]:
            self.former.remove(name)
            if name in self.averaged:
                self.own[name] = self.averaged.pop(name)

    def average_extra(self, on: bool) -> None:
        """Adds the extra entries to the averaged tensors as release 0.2.0 does, or removes them."""
        present = {**self.extra, **self.averaged}
        self.averaged.clear()
        self.averaged.update({name: present[name] for name in self.former if on or name not in self.extra})

    def own_extra(self, names: Iterable[str]) -> None:
        """Takes the names of the own tensors in a snapshot. In one of release 0.2.0 they include extra entries."""
        self.own.update({name: self.extra[name] for name in names if name in self.extra and name not in self.averaged})

    def read_extra(self, models: Sequence[torch.nn.Module]) -> ByName:
        """Returns the extra entries that are neither averaged nor own ones. The script may have replaced them."""
        names = {
            name
            for name in self.extra.keys() - self.averaged.keys() - self.own.keys()
            if name.rpartition(".")[2] != "_extra_state"
        }  # set_extra_state restores that
        return {name: tensor for name, tensor in _list_entries(models) if name in names} if names else {}

    # ---- frozen parameters ----

    def sum_frozen(self) -> list[tuple[int, int]]:
        """Returns for each the sum of the bytes that this process owns. Small ones also have that of their squares."""

        def add(tensor: torch.Tensor) -> tuple[int, int]:
            shard = shards.locate(tensor)
            if not shard.is_owner or tensor.numel() > _SMALL_ELEMENTS:
                return sum_bytes(shard.values) if shard.is_owner else 0, 0
            pieces = [piece.long() for piece in _cut_bytes(shard.values)]
            return sum(int(piece.sum()) for piece in pieces), sum(int(piece.square().sum()) for piece in pieces)

        return list(map(add, self.frozen.values()))

    def describe_frozen(self) -> tuple[int, dict[str, int]]:
        """Returns a checksum of all, and one of 24 bits for each. They do not depend on shards. Elastic checkpoints
        depend on the first, so it must not change."""
        replica.order("frozen", is_question=True)
        sums = [tuple(map(sum, zip(*parts))) for parts in zip(self.sum_frozen(), *replica.read_answers("frozen"))]
        return (
            sum(number * own[0] for number, own in enumerate(sums, 1)),
            {name: zlib.crc32(repr(own).encode()) % 2**24 for name, own in zip(self.frozen, sums)},
        )

    def select_frozen(self, names: Iterable[str]) -> ByName:
        """Returns those that must travel. Raises :class:`Invalid` if float32 cannot hold their values."""
        chosen = {name: self.frozen[name] for name in names}
        for name, tensor in chosen.items():
            if not is_plain(tensor):
                raise Invalid(
                    f"the frozen {name} differs between the ranks, and cannot be sent because it is "
                    "quantized or offloaded: call torch.manual_seed before the model is made, and give all "
                    "workers the same files and the same device map"
                )
            if tensor.dtype not in (*_TRAINABLE, torch.bool, torch.int8, torch.uint8, torch.int16):
                raise Invalid(
                    f"{name} was frozen at the start and must be sent to other ranks, but it is {tensor.dtype}: create "
                    "it with dtype=torch.float32. If it stays frozen, call torch.manual_seed before the model is made"
                )
        return chosen

    def find_thawed(self, optimizers: Sequence[Any] = ()) -> list[str]:
        """Returns those that are trained now, and not exchanged. A script may freeze a parameter again between backward
        and the step: an optimizer changes each one that has a gradient."""
        waiting = {} if self.alone else {name: one for name, one in self.frozen.items() if name not in self.joined}
        stepped = {id(one) for one in waiting.values() if one.grad is not None}
        if stepped:
            stepped &= set(map(id, optimized(optimizers).values()))
        return [name for name, one in waiting.items() if one.requires_grad or id(one) in stepped]

    def list_levels(self) -> list[list[str]]:
        """Returns the sets that may join a fixed job. A note has room only for their number. Scripts thaw a model from its
        end, so each set is an end of the model, and has at least twice the elements of the one before."""
        names = [name for name, one in self.frozen.items() if one.dtype in _TRAINABLE and is_plain(one)]
        levels, total, last = [list[str]()], 0, 0
        for index in reversed(range(len(names))):
            total += self.frozen[names[index]].numel()
            if total > 2 * last or not index:
                levels, last = [*levels, names[index:]], total
        return levels

    def set_level(self, level: int) -> None:
        """Lets such a set follow the trained parameters."""
        for name in self.joined:
            del self.trained[name]
        names = self.list_levels()[level]
        self.trained.update({name: self.frozen[name] for name in names})
        self.joined = set(names)

    def refresh(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Follows tensors that the script has replaced, for example with ``model.to(device)``. Raises
        :class:`Invalid` if it trains new parameters: their changes would stay here."""
        shards.reshard()
        present = name_tensors(models)
        for name in self.learned:
            if name not in present and f"{name}_orig" in present:
                _warn_of_pruning(name)
        kinds = self.trained, self.averaged, self.own, self.frozen
        for tensors in kinds:
            for name in tensors.keys() & present.keys():
                if not self.alone and tensors is not self.own and present[name].shape != tensors[name].shape:
                    raise Invalid(
                        f"{name} has changed its size after the call of diloco: call diloco when the model is complete"
                    )
                tensors[name] = present[name]
        known = {id(tensor) for tensors in kinds for tensor in tensors.values()}
        thawed = {name: tensor for name, tensor in self.frozen.items() if tensor.requires_grad}
        added = {name: tensor for name, tensor in optimized(optimizers).items() if id(tensor) not in known}
        if self.alone:
            self.own.update({**thawed, **added})
            self.outside.update(added)
        elif added:
            raise Invalid(
                f"{next(iter(added))} was not in the model when diloco was called: make it before that call, and "
                "put it into the model or the optimizer. It may stay frozen until it is needed"
            )


def read_gradients(optimizers: Sequence[Any]) -> ByName:
    """Returns the gradients that are accumulated for the next step."""
    return {name: tensor.grad for name, tensor in optimized(optimizers).items() if tensor.grad is not None}


def mark_gradients(optimizers: Sequence[Any]) -> list[tuple[int, int]]:
    """Returns what a backward pass changes."""
    return [(id(one), one._version) for one in read_gradients(optimizers).values()]


def drop_gradients(optimizers: Sequence[Any]) -> None:
    for tensor in optimized(optimizers).values():
        tensor.grad = None
