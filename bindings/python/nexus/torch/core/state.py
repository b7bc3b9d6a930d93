"""All that a restarted rank needs beside the trained weights and the position in the data.

Fixed, elastic and synchronous training save and restore it in this one way.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.core import mapped, shards
from nexus.torch.core.messages import log
from nexus.torch.core.named import Named, flatten, is_stateful
from nexus.torch.core.state_file import plain
from nexus.torch.core.tensors import Tensors, sum_bytes
from nexus.torch.core.weights import sample

#: What schedulers call their length. LinearLR and ConstantLR have total_iters, but mostly only warm up.
_ENDS = ("total_steps", "T_max", "num_training_steps")
REMEDY = 'name it, as in state={"name": value}'


def is_scheduler(thing: Any) -> bool:
    attributes = getattr(thing, "__dict__", ())
    return (("optimizer" in attributes or "optimizers" in attributes and "scheduler" in attributes)  # Accelerate's
            and not isinstance(thing, (torch.optim.Optimizer, torch.nn.Module)))


def has_only_schedulers(value: Any) -> bool:
    return bool(things := flatten(value)) and all(map(is_scheduler, things))


def last_step(scheduler: Any) -> int | None:
    """Returns the step at which the curve of a scheduler ends, if the scheduler tells it."""
    values = dict(vars(scheduler))
    for function in getattr(scheduler, "lr_lambdas", ()):
        values.update(getattr(function, "keywords", {}))
    return next((values[name] for name in _ENDS if isinstance(values.get(name), int)), None)


class Rest:
    """The state of models that no optimizer trains and no exchange carries: frozen parameters, buffers that
    ``state_dict`` leaves out, entries that it adds, and extra state. Of the tensors, only those are saved that the
    training has changed.

    others: modules that no optimizer trains, such as a reference model, by name.
    """

    def __init__(self, models: Sequence[torch.nn.Module]):
        self.models = models
        self.others: dict[str, torch.nn.Module] = {}
        self._first: dict[str, tuple[int, torch.Tensor]] | None = None  # the count of writes, and a sample
        self._changed: set[str] = set()
        self._tensors = Tensors()
        self._entries: dict[str, tuple[int, bytes]] = {}  # as the script has made them
        self._given: list[str] = []  # names in ``Tensors.frozen``
        self._has_warned = False

    def watch(self, tensors: Tensors) -> None:
        """From now on, changes of their extra entries are saved."""
        self._tensors = tensors
        self._entries = {name: self._summarize(tensor) for name, tensor in self._find_entries().items()}

    def keep(self, given: Sequence[str], saved: dict[str, Any]) -> None:
        """These frozen parameters have the values of rank 0, which the script cannot make. So they are always saved.
        saved: a result of ``read`` that has them; empty if the model has them."""
        self._given = list(given)
        for name in given if saved else ():
            mapped.copy(self._tensors.frozen[name], saved[f"given {name}"])

    def list_changed(self) -> list[str]:
        """Returns the frozen parameters that the training has changed."""
        self.read()
        changed = {id(tensor) for name, tensor in self._find_tensors().items() if name in self._changed}
        return [name for name, tensor in self._tensors.frozen.items() if id(tensor) in changed]

    def _find_entries(self) -> dict[str, torch.Tensor]:
        return {f"entry {name}": tensor for name, tensor in self._tensors.read_extra(self.models).items()}

    @staticmethod
    def _summarize(entry: torch.Tensor) -> tuple[int, bytes]:
        """Reads all values: ``state_dict`` may make the tensor anew, so its count of writes says nothing."""
        values = entry.dequantize() if entry.is_quantized else entry.detach()
        values = values if values.layout == torch.strided else values.to_dense()
        return sum_bytes(values), sample([values]).numpy().tobytes()

    def _write_entries(self, saved: dict[str, Any]) -> None:
        entries = {name: tensor for name, tensor in self._find_entries().items() if name in saved}
        self._changed.update(entries)
        for name, tensor in entries.items():
            if tensor.shape == saved[name].shape:
                mapped.copy(tensor, saved[name])
        present = self._find_entries() if entries and not self._has_warned else {}
        if lost := [name for name in entries if present and self._summarize(present[name]) != self._summarize(saved[name])]:
            self._has_warned = True
            log.warning("the training has changed the %s of state_dict, which cannot be restored: it is a copy, or has "
                        "another size. Register it as a buffer, or use get_extra_state", lost[0])

    def _find_tensors(self, every_parameter: bool = False) -> dict[str, torch.Tensor]:
        found: dict[str, torch.Tensor] = {}
        shards.reshard()
        tensors = self._tensors
        frozen = {id(one) for name, one in tensors.frozen.items() if name not in tensors.own}  # also if they have just thawed
        exchanged = {id(tensors.frozen[name]) for name in tensors.joined}
        for index, model in enumerate(self.models):
            prefix = f"{index}:" if index else ""
            found.update({prefix + name: one for name, one in model.named_parameters()
                          if every_parameter or (not one.requires_grad or id(one) in frozen) and id(one) not in exchanged})
            for path, module in model.named_modules():
                found.update({f"{prefix}{path}.{name}": one for name, one in module.named_buffers(recurse=False)
                              if name in getattr(module, "_non_persistent_buffers_set", ())})
        known = {id(one) for model in self.models for one in (*model.parameters(), *model.buffers())} if self.others else set()
        known.update(id(one) for name, one in tensors.learned.items() if name in tensors.outside)
        found.update({f"{owner}:{name}": one for owner, module in self.others.items()
                      for name, one in (*module.named_parameters(), *module.named_buffers()) if id(one) not in known})
        return found

    def _find_modules(self) -> dict[str, torch.nn.Module]:
        plain_module = torch.nn.Module.get_extra_state
        return {f"{index}:{path}": module for index, model in enumerate(self.models) for path, module in model.named_modules()
                if getattr(type(module), "get_extra_state", plain_module) is not plain_module}

    @staticmethod
    def _look(tensor: torch.Tensor) -> tuple[int, torch.Tensor]:
        """A write through ``data`` is not counted, and a sample can miss one."""
        return 0 if tensor.is_inference() else tensor._version, sample([tensor]).view(torch.int32)

    def begin(self) -> None:
        """The training has not changed anything yet. Only the first call counts."""
        if self._first is None:
            self._first = {name: self._look(tensor) for name, tensor in self._find_tensors().items()}

    def read(self) -> dict[str, Any]:
        self.begin()
        assert self._first is not None
        tensors = self._find_tensors()
        for name in tensors.keys() - self._changed:
            first, now = self._first.get(name), self._look(tensors[name])
            if not first or first[0] != now[0] or not torch.equal(first[1], now[1]):
                self._changed.add(name)
        entries = self._find_entries()
        self._changed.update([name for name in entries.keys() - self._changed
                              if self._summarize(entries[name]) != self._entries.get(name)])
        return {**{name: tensor.detach() for name, tensor in {**tensors, **entries}.items() if name in self._changed},
                **{f"given {name}": self._tensors.frozen[name].detach() for name in self._given},
                **{name: plain({"extra": module.get_extra_state()}) for name, module in self._find_modules().items()}}

    def write(self, saved: dict[str, Any]) -> None:
        self.begin()
        present = self._find_tensors(every_parameter=True)  # the script may freeze some later
        for name, tensor in present.items():
            if isinstance(saved.get(name), torch.Tensor):
                self._changed.add(name)
                if tensor.shape != saved[name].shape:  # a cache has grown
                    tensor.data = torch.empty_like(saved[name], device=tensor.device)
                mapped.copy(tensor, saved[name])
        for name, module in self._find_modules().items():
            if isinstance(saved.get(name), dict) and "extra" in saved[name]:
                module.set_extra_state(mapped.load(saved[name]["extra"]))
        self._write_entries(saved)

    def list_thawed(self) -> list[str]:
        return [name for name, tensor in self._tensors.frozen.items() if tensor.requires_grad]

    def thaw(self, names: Sequence[str]) -> None:
        """Takes a result of ``list_thawed``: a restarted script may not pass the line that has thawed them."""
        for name in names:
            self._tensors.frozen[name].requires_grad_(True)

    def name_parameters(self) -> dict[str, torch.Tensor]:
        return {**self._tensors.learned, **self._tensors.frozen}


def _find_local(optimizer: Any) -> Any:
    """Returns the part of a ``ZeroRedundancyOptimizer`` that this process has, or None. Its own state is collective."""
    inner = getattr(optimizer, "optimizer", optimizer)
    return inner.optim if any(kind.__name__ == "ZeroRedundancyOptimizer" for kind in type(inner).__mro__) else None


def _copy_settings(sources: Any, targets: Any) -> None:
    for source, target in zip(sources.param_groups, targets.param_groups):
        target.update({name: value for name, value in source.items() if name not in ("params", "param_names")})


def _read_optimizer(optimizer: Any) -> Any:
    if local := _find_local(optimizer):
        _copy_settings(optimizer, local)
    return (local or optimizer).state_dict()


def _write_optimizer(optimizer: Any, state: dict[str, Any]) -> None:
    local = _find_local(optimizer)
    (local or optimizer).load_state_dict(mapped.load_optimizer(local or optimizer, state))
    if local:
        _copy_settings(local, optimizer)


class Holders:
    """The objects that have the state.

    also: objects without a name. libraries: those of libraries that the script uses, by the name of the library.
    """

    def __init__(self, optimizers: Sequence[Any] = (), also: Sequence[Any] = (), state: dict[str, Any] | None = None):
        for thing in also:
            if not is_stateful(thing):
                raise Invalid(f"also: expected objects with state_dict and load_state_dict, found a "
                              f"{type(thing).__name__}; for other values, {REMEDY}")
        self.optimizers, self.also = list(optimizers), list(also)
        self.named, self.rest = Named({} if state is None else state), Rest([])
        self.libraries: dict[str, Any] = {}

    @property
    def found(self) -> list[Any]:
        """Objects that the script has not given to Nexus."""
        return []

    @property
    def batch(self) -> int:
        """A checksum of an early batch, as far as the variables of the script show it; 0: not known."""
        return 0

    def forget(self) -> None:
        """The script may have made more of them."""

    @property
    def kinds(self) -> list[str]:
        return [type(thing).__name__ for thing in self.found]

    @property
    def given(self) -> list[Any]:
        """The objects that the script has given to Nexus, without the optimizers."""
        return [*self.also, *filter(is_stateful, flatten(self.named.values))]

    @property
    def schedulers(self) -> list[Any]:
        things = (getattr(thing, "scheduler", thing) if "optimizer" not in vars(thing) else thing
                  for thing in [*self.found, *self.given] if is_scheduler(thing))
        return list({id(thing): thing for thing in things}.values())

    @property
    def rates(self) -> int:
        """A checksum of the learning rates."""
        rates = [f"{float(group.get('lr') or 0):.5g}" for one in self.optimizers for group in one.param_groups]
        return zlib.crc32(" ".join(rates).encode())

    @property
    def follow_metrics(self) -> bool:
        """Whether a scheduler follows a measured value, which may differ between the ranks."""
        return any(hasattr(thing, "patience") for thing in [*self.found, *self.given])

    def find_unsaved(self) -> list[str]:
        """Returns what the training changes, and ``read`` leaves out."""
        scheduled = any("initial_lr" in group for one in self.optimizers for group in one.param_groups)
        return ["the scheduler of the optimizer"] if scheduled and not self.schedulers else []

    # ---- saving and restoring ----

    def read_found(self) -> list[Any]:
        return [plain(thing.state_dict()) for thing in self.found]

    def read_thawed(self) -> dict[str, Any]:
        """Returns the parameters that have thawed, and the groups of the optimizers, to which a script may add them."""
        if not (thawed := self.rest.list_thawed()):
            return {}
        names = {id(tensor): name for name, tensor in self.rest.name_parameters().items()}
        return {"names": thawed, "groups": [[[names.get(id(tensor), "") for tensor in group["params"]] for group in one.param_groups]
                                            for one in self.optimizers]}

    def write_thawed(self, saved: dict[str, Any]) -> None:
        self.rest.thaw(saved.get("names", ()))
        tensors = self.rest.name_parameters()
        for optimizer, groups in zip(self.optimizers, saved.get("groups", ())):
            for names in groups[len(optimizer.param_groups):]:
                optimizer.add_param_group({"params": [tensors[name] for name in names if name]})

    def read(self) -> dict[str, Any]:
        """Returns plain values and the tensors themselves."""
        return {"optimizers": list(map(_read_optimizer, self.optimizers)), "schedulers": self.read_found(),
                "kinds": self.kinds, "also": [one.state_dict() for one in self.also], "named": self.named.read(),
                "model rest": self.rest.read(), "unsaved": self.find_unsaved(), "thawed": self.read_thawed(),
                "libraries": {name: one.state_dict() for name, one in self.libraries.items()}}

    def match_found(self, count: int, kinds: list[str] | None) -> list[Any]:
        """Returns the objects for so many saved states of ``found``."""
        return []

    def write(self, saved: dict[str, Any]) -> None:
        """Takes a result of ``read``, also one of an earlier release."""
        if len(saved["also"]) != len(self.also):
            raise Invalid(f"also: the saved state has {len(saved['also'])} objects, but the restarted script has "
                          f"{len(self.also)}")
        found = self.match_found(len(saved["schedulers"]), saved.get("kinds"))
        for optimizer, state in zip(self.optimizers, saved["optimizers"]):
            if not saved.get("thawed") or len(state["param_groups"]) == len(optimizer.param_groups):  # or it gets them later
                _write_optimizer(optimizer, state)
        libraries = [(self.libraries[name], state) for name, state in saved.get("libraries", {}).items()]
        for thing, state in [*zip(found, saved["schedulers"]), *zip(self.also, saved["also"]), *libraries]:
            mapped.load_into(thing, state)
        self.named.write(saved.get("named", {}))
        self.rest.write(saved.get("model rest", {}))


def list_state(saved: dict[str, Any]) -> list[str]:
    """Names the parts of a result of :meth:`Holders.read`."""
    parts = {"optimizers": "the optimizer", "also": "the objects of also", "model rest": "what the model has beside its trained weights"}
    return [*(name for key, name in parts.items() if saved.get(key)), *(saved.get("kinds") or ()),
            *(f"state[{name!r}]" for name in saved.get("named", ()))]


def tell_restored(rank: int, restored: Sequence[str], unsaved: Sequence[str]) -> None:
    """Logs what a restarted rank has got back, and what it has lost."""
    log.info("rank %d has restored: %s", rank, ", ".join(restored))
    if unsaved:
        log.warning("the training has changed what rank %d has not restored: %s. If the training needs it, %s", rank,
                    ", ".join(unsaved), REMEDY)
