"""Finds the objects whose state a restarted rank needs: optimizers, schedulers, scalers and moving averages."""

from __future__ import annotations

import functools
import gc
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

import torch

from nexus._classes import is_class
from nexus.errors import Invalid
from nexus.torch.auto import frames
from nexus.torch.auto.batch_checksum import BatchChecksum
from nexus.torch.auto.length import LoopLength
from nexus.torch.auto.variables import ScriptVariables, is_number
from nexus.torch.core.model import shards
from nexus.torch.core.rank import activity, log
from nexus.torch.core.state import SavedVariables, TrainState, to_plain
from nexus.torch.core.state.differences import SCHEDULER_PROGRESS_KEYS
from nexus.torch.core.state.export import is_processor
from nexus.torch.core.state.train_state import is_scheduler

#: Moving averages and scalers have a state, but no reference to the optimizer. Their class names identify them.
_AVERAGE_NAME = re.compile(r"AveragedModel|ExponentialMovingAverage|EMA(Model)?$|Ema(V\d)?$")
_SCALER_OR_AVERAGE_NAME = re.compile(f"GradScaler|{_AVERAGE_NAME.pattern}")
#: mypy takes no class for hashable.
_cache_by_class: Callable[[Callable[[type], bool]], Callable[[type], bool]] = functools.cache


def _unwrap_optimizer(optimizer: Any) -> Any:
    """Returns the optimizer that Accelerate has wrapped, or the argument if it is no wrapper."""
    return getattr(optimizer, "optimizer", optimizer)


@_cache_by_class
def _has_state_dict(cls: type) -> bool:
    """Returns whether a class or its bases define both ``state_dict`` and ``load_state_dict``."""
    return all(any(name in vars(base) for base in cls.__mro__) for name in ("state_dict", "load_state_dict"))


@_cache_by_class
def _is_average_class(cls: type) -> bool:
    """Returns whether the name of a class suggests a moving average of a model."""
    # A progress bar of tqdm smooths its speed with a class EMA.
    return bool(_AVERAGE_NAME.search(cls.__name__)) and not is_class(cls, "tqdm.EMA")


def _is_among(value: Any, objects: Iterable[Any]) -> bool:
    """Works like ``value in objects``, but compares by identity."""
    return any(value is other for other in objects)


def _list_candidates() -> Iterable[Any]:
    """Returns all objects on the heap that have a ``state_dict``, or whose class is named like a moving average."""
    objects = gc.get_objects()
    classes = {cls for cls in set(map(type, objects)) if _has_state_dict(cls) or _is_average_class(cls)}
    return (candidate for candidate in objects if type(candidate) in classes)


def _find_processors() -> list[Any]:
    """Returns the tokenizers and other processors of Hugging Face on the heap. They are exported with the model."""
    objects = gc.get_objects() if "transformers" in sys.modules else []
    classes = set(filter(is_processor, set(map(type, objects))))
    return [candidate for candidate in objects if type(candidate) in classes]


def _make_sort_key(stateful: Any) -> str:
    """Returns a key that is the same after a restart: the name of the class, and for a scheduler also its settings."""
    constants = {
        name: value
        for name, value in getattr(stateful, "__dict__", {}).items()
        if name not in SCHEDULER_PROGRESS_KEYS and isinstance(value, (int, float, str, list, tuple))
    }
    settings = sorted(to_plain(constants).items()) if _is_scheduler(stateful) else ""
    return f"{type(stateful).__name__} {settings}"


def _is_scheduler(candidate: Any) -> bool:
    """Returns whether an object looks like a scheduler: it refers to an optimizer, and is no optimizer or module."""
    if "optimizer" not in getattr(candidate, "__dict__", ()):
        return False
    return not isinstance(candidate, (torch.optim.Optimizer, torch.nn.Module))


def _search_heap(optimizers: Sequence[Any]) -> list[Any]:
    """Returns the schedulers of the optimizers, and all gradient scalers and moving averages.

    The order is the same after a restart. The search is needed because scripts often make these objects after they
    have called Nexus, and no reference leads from an optimizer to them.
    """
    optimizer_ids = {id(_unwrap_optimizer(optimizer)) for optimizer in optimizers}

    def is_wanted(candidate: Any) -> bool:
        if not _has_state_dict(type(candidate)):  # It is a moving average, whose attributes are its state.
            return isinstance(getattr(candidate, "__dict__", None), dict)
        if _is_scheduler(candidate):
            return id(_unwrap_optimizer(candidate.optimizer)) in optimizer_ids
        return bool(_SCALER_OR_AVERAGE_NAME.search(type(candidate).__name__))

    return sorted(filter(is_wanted, _list_candidates()), key=_make_sort_key)


class DiscoveredState(TrainState):
    """A train state that also includes the stateful objects that the script has not given to Nexus.

    It finds schedulers, gradient scalers and moving averages by a search of the heap, and caches the result.
    """

    _found: list[Any] | None = None  # None until the next search.
    _averages: list[Any]  # From the same search.

    #: An elastic job sets these two. Its checkpoints have moving averages only as variables.
    saves_averages = True
    read_large_variables: Callable[[], SavedVariables | None] = staticmethod(lambda: None)

    @functools.cached_property
    def variables(self) -> ScriptVariables:
        """The script's variables, without what this state has."""
        return ScriptVariables(self.models, self._list_saved_for_variables, self._is_found)

    @functools.cached_property
    def early_batch(self) -> BatchChecksum:
        return BatchChecksum(self.variables.objects)

    @functools.cached_property
    def loop_length(self) -> LoopLength:
        return LoopLength()

    def estimate_loop_length(self, progress: int, epoch: int) -> float:
        return self.loop_length.estimate(progress, epoch)

    def set_epochs_left(self, epochs: range) -> None:
        self.loop_length.epochs = epochs

    def _list_saved_for_variables(self) -> list[Any]:
        saved = [self.named.values, *self.also, *self.libraries.values()]
        for optimizer in self.optimizers:
            saved += [optimizer, _unwrap_optimizer(optimizer), optimizer.param_groups, getattr(optimizer, "state", 0)]
        return saved

    def _is_found(self, value: Any) -> bool:
        """Returns whether a search of the heap would find an object."""
        cls = type(value)
        if _is_average_class(cls):
            return self.saves_averages
        return _has_state_dict(cls) and ("GradScaler" in cls.__name__ or is_scheduler(value))

    @property
    def batch_checksum(self) -> int:
        """A checksum of an early batch, as far as the variables of the script show it, or 0 if it is not known."""
        return self.early_batch.value

    @property
    def first_batch_checksum(self) -> int:
        return self.early_batch.first_value

    def read_loss(self) -> float | None:
        """Returns the last loss that the script has reported.

        If the script has reported no loss, returns its variable ``loss``, which has the loss of one batch.
        """
        values = (variables.get("loss") for _, variables in frames.find_scopes())
        with suppress(RuntimeError):  # The tensor is an output of a CUDA graph that has run again.
            if self._loss is None:
                loss = next(filter(is_number, values), None)
                if loss is not None:
                    return float(shards.local(loss) if isinstance(loss, torch.Tensor) else loss)
        return super().read_loss()

    @property
    def has_searched(self) -> bool:
        """Whether the result of a search of the heap is cached."""
        return self._found is not None

    def invalidate_search(self) -> None:
        """Drops the cached result of the search, because the script may have made more stateful objects."""
        self._found = None
        self._averages = []

    @property
    def averages(self) -> list[Any]:
        """The moving averages that the script has not given to Nexus, and that have no ``state_dict``."""
        _ = self.found  # Runs the search if necessary.
        return self._averages

    @property
    def found(self) -> list[Any]:
        """The objects with a ``state_dict`` that the script has not given to Nexus. It may search the heap."""
        if self._found is None:
            self._found = self._search()
            class_names = [type(stateful).__name__ for stateful in (*self._found, *self._averages)]
            if len(set(class_names)) < len(class_names):
                # Of two objects of a class, one may be garbage: the script has replaced it, but it is not freed yet.
                self.invalidate_search()
                gc.collect()
                self._found = self._search()
        return self._found

    @activity.exchanging
    def _search(self) -> list[Any]:
        """Searches the heap for stateful objects that the script has not given to Nexus.

        Returns the objects with a ``state_dict``. Stores the other moving averages, and the tokenizers, in attributes.
        """
        self.processors = self.processors or _find_processors()
        objects = [candidate for candidate in _search_heap(self.optimizers) if not _is_among(candidate, self.given)]
        self._averages = [stateful for stateful in objects if not _has_state_dict(type(stateful))]
        return [stateful for stateful in objects if _has_state_dict(type(stateful))]

    @property
    def schedulers(self) -> list[Any]:
        """All schedulers: first the found and the named schedulers, sorted together, and then those of ``also``.

        Stored states identify a scheduler by its index, so a named scheduler must stand where release 0.2.0 found it.
        """
        schedulers = super().schedulers
        only_in_also = []
        for scheduler in schedulers:
            is_in_also = any(scheduler is getattr(stateful, "scheduler", stateful) for stateful in self.also)
            if is_in_also and not _is_among(scheduler, self.found):
                only_in_also.append(scheduler)
        others = [scheduler for scheduler in schedulers if not _is_among(scheduler, only_in_also)]
        return [*sorted(others, key=_make_sort_key), *only_in_also]

    def list_objects(self) -> list[tuple[str, Any]]:
        """Returns what may be a moving average of the model, with names: the stateful objects, and all variables."""
        script_variables: list[tuple[str, Any]] = []
        for _, variables in frames.find_scopes():
            script_variables += [(str(name), value) for name, value in variables.items()]
        return [*super().list_objects(), *script_variables]

    def find_unsaved(self) -> list[str]:
        """Returns the names of the script's variables that the training changes, and that no snapshot contains."""
        return self.variables.list_unsaved() if "variables" in vars(self) else []

    def match_found(self, count: int, class_names: list[str] | None) -> list[Any]:
        """Searches the heap again, and returns the object for each saved state, or raises :class:`Invalid`."""
        self.invalidate_search()
        if class_names is None:
            schedulers = [stateful for stateful in self.found if _is_scheduler(stateful)]
            if len(schedulers) == count:
                return schedulers
            log.warning("the saved state is from Nexus 0.1.0, which did not save all schedulers: they begin anew")
            return []

        # Release 0.2.0 has saved the objects that trainers name as found objects.
        unmatched = [*self.found, *self.given]
        matches = []
        for class_name in class_names:
            match = next((stateful for stateful in unmatched if type(stateful).__name__ == class_name), None)
            if match is None:
                raise Invalid(
                    f"the saved state has a {class_name}, but the restarted script has not made it yet: make it "
                    "before the training loop"
                )
            unmatched = [stateful for stateful in unmatched if stateful is not match]
            matches.append(match)
        return matches
