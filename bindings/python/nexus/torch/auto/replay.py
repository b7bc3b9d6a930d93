"""Brings the variables of a script to where the group of an elastic job is.

A rank that comes late runs its script from the beginning. It gets small variables from the epoch record, and large ones
from the newest checkpoint.
"""

from __future__ import annotations

import copy
import os
import zlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from nexus.torch.auto.best_files import list_kept
from nexus.torch.auto.files import FileGuard
from nexus.torch.auto.objects import count_trained
from nexus.torch.auto.probe import is_numpy, sample_tensors, summarize
from nexus.torch.auto.rewind import Rewind
from nexus.torch.auto.scopes import format_names
from nexus.torch.auto.variables import ScriptVariables, keep_changed
from nexus.torch.core.rank import RESUMED, activity, log, replica
from nexus.torch.core.state import SavedObjects, SavedVariables, count_bytes, flatten

#: An epoch record has values up to this size in all.
_RECORDED_BYTES_MAX = 32 << 10
#: Of a variable that the training has made. The last batch differs between the ranks, so it must not count as large.
_NEW_BYTES_MAX = 1 << 10


def _checksum(value: Any) -> int:
    leaves = flatten(value)
    arrays = b"".join(map(summarize, filter(is_numpy, leaves)))
    return zlib.crc32(arrays + sample_tensors(leaf for leaf in leaves if isinstance(leaf, torch.Tensor)))


def _list_large(saved: SavedVariables) -> dict[str, Any]:
    return {**saved.modules, **(saved.objects.values if saved.objects else {})}


def split_by_size(saved: SavedVariables) -> tuple[SavedVariables, SavedVariables]:
    """Returns the variables for an epoch record, and all for a checkpoint. Both have checksums of the large ones."""
    objects = saved.objects or SavedObjects()
    sizes = {key: count_bytes(value) for key, value in objects.values.items()}
    small, rest = {}, dict(objects.values)
    room = _RECORDED_BYTES_MAX
    for key in sorted(sizes, key=sizes.__getitem__):
        room -= sizes[key]
        if room >= 0:
            small[key] = rest.pop(key)
    sums = {key: _checksum(value) for key, value in {**saved.modules, **rest}.items()}
    whole = replace(saved, copies=list(saved.modules), objects=objects, sums=sums)
    return replace(whole, modules={}, objects=replace(objects, values=small)), whole


class ReplayGuard:
    """The guard of a script's variables and files while a late rank of an elastic job replays the finished epochs."""

    def __init__(self, variables: ScriptVariables, models: Sequence[torch.nn.Module], marker: Path):
        """The file ``marker`` exists if this rank has trained on this worker before a restart."""
        self._models = models
        self._marker = marker
        self.variables = variables
        self.rewind = Rewind(variables)
        self.files = FileGuard()
        self._has_trained_here = marker.exists()
        self._has_saved_model = False  # On its way to the group.
        self._large = SavedVariables()
        self._changed_keys: set[str] = set()  # The large variables that the last epoch has changed.

    def _has_earlier_files(self) -> bool:
        """Returns whether the script's files from before a restart are here, such as the model with the best loss."""
        return replica.lead("the files", lambda: self._has_trained_here or self.files.has_blocked_save)

    @activity.exchanging
    def read_changed(self, epoch: int | None = None) -> SavedVariables:
        """Returns the variables to publish for ranks that join later, and keeps all of them for a checkpoint.

        Args:
            epoch: The epoch that begins, if the script is where the group is.
        """
        if epoch is not None:
            self.variables.objects.files.begin_epoch()
        objects = self.variables.objects.read(_NEW_BYTES_MAX)
        former_sums = self._large.sums or {}
        recorded, self._large = split_by_size(keep_changed(self.variables.describe(objects=objects)))
        self._large.epoch = epoch
        self._changed_keys = {key for key, _ in (recorded.sums or {}).items() - former_sums.items()}
        return recorded

    @activity.exchanging
    def end_epoch(self) -> None:
        """Copies the modules that only the code between epochs changes, such as the average of SWA.

        A rank that gets the final checkpoint runs that code once more, and must begin with what was before it.
        """
        modules, sums = self._large.modules, self._large.sums or {}
        steady = {key: state for key, state in modules.items() if sums[key] == _checksum(state)}
        for key in steady.keys() & self._changed_keys:
            modules[key] = {name: copy.deepcopy(value) for name, value in steady[key].items()}

    def read_large(self) -> SavedVariables | None:
        """Returns all variables if some are large. One that changes in each step has no checksum."""
        values, sums = _list_large(self._large), self._large.sums or {}
        steady = {key: checksum for key, checksum in sums.items() if checksum == _checksum(values[key])}
        return replace(self._large, sums=steady) if sums else None

    def end_replayed_epoch(self, saved: SavedVariables | None, epochs: int) -> None:
        """The script gets the group's best loss, unless it will lack a model file. Then it saves the newest model."""
        self.files.track_writes()
        has_files = self._has_earlier_files()
        if saved:
            objects = saved.objects
            gets_files = objects is not None and list_kept(objects).issuperset(objects.files or ())
            self.rewind.end_epoch(saved, epochs, keeps_best=has_files or gets_files)

    def restore_caught_up(self, saved: SavedVariables, stateful_objects: Sequence[Any]) -> None:
        """Gives a late script the other ranks' variables when it reaches them.

        Args:
            saved: Those of the record, and those of the checkpoint that belong to them.
            stateful_objects: If they are moving averages that are not among these, they begin with the present model.
        """
        present = self.variables.read()
        averages = [*(present[key] for key in saved.copies or () if key in present), *stateful_objects]
        restarted_classes = {type(one).__name__ for one in averages if self._restart_average(one)}
        values = _list_large(saved)
        missing = (saved.sums or {}).keys() - values.keys()
        copies = {*(saved.copies or ()), *(saved.objects.copies if saved.objects else ())}
        # A float may be the best loss, which is valid only together with the best model.
        has_other_file = not self._has_earlier_files() and replica.lead("a model", lambda: self._has_saved_model)
        lacks_best = bool(saved.objects and missing.intersection(saved.objects.copies))
        has_best = not lacks_best and (bool(copies) or not has_other_file)
        numbers = {key: value for key, value in saved.numbers.items() if isinstance(value, int) or has_best}
        if lacks_best:  # The next test must replace the copy.
            self.variables.assign(saved, self.variables.list_initial(saved.numbers.keys() - numbers))
        self.variables.write(replace(saved, numbers=numbers, changed=list(numbers)))
        self.variables.log_restored()
        if unrestored := saved.numbers.keys() - numbers:
            log.info(
                "these variables are not restored, because they may belong to a model that this rank lacks: %s",
                ", ".join(format_names(unrestored)),
            )
        if saved.epoch is not None and not missing:
            log.warning(
                "%s and the floats of the script are those of the last checkpoint, from before epoch %d. If a later "
                "model was the best one, the script forgets it",
                ", ".join(format_names(saved.sums or ())),
                saved.epoch,
            )
        elif missing:
            log.warning(
                "no checkpoint has the present value of %s, so it begins anew on this rank. If it is the best model, "
                "the script forgets the models before this place",
                ", ".join(format_names(missing)),
            )
        elif restarted_classes and RESUMED and not copies:
            log.warning(
                "in an elastic job, a copy or moving average of the model begins anew with the present model: "
                '%s. To keep it, name it, as in state={"ema": ema}',
                ", ".join(sorted(restarted_classes)),
            )

    def sample_copies(self) -> dict[str, int]:
        """Returns a checksum of each variable that holds a copy of the model."""
        modules = self.variables.describe(objects=SavedObjects()).modules
        return {key: _checksum(state) for key, state in modules.items()}

    def warn_of_averages(self, before: dict[str, int], after: dict[str, int], steps: int) -> None:
        """Tells of the copies that a late script has changed in the steps that it has skipped to reach the group."""
        changed = [key for key, checksum in after.items() if before.get(key, checksum) != checksum]
        if changed:
            log.warning(
                "%s has got the present model in each of the %d steps that this rank has missed. If it is a moving "
                "average, it averages less than on the other ranks until these steps have decayed",
                ", ".join(format_names(changed)),
                steps,
            )

    def _restart_average(self, holder: Any) -> bool:
        """Copies a model's parameters into the tensors of a moving average, which still has the untrained model.

        Returns:
            Whether the object is such an average: its tensors have the shapes of all, or all trainable, parameters.
        """
        is_module = isinstance(holder, torch.nn.Module)
        average = list(holder.parameters() if is_module else getattr(holder, "shadow_params", ()))
        for model in self._models:
            all_parameters = list(model.parameters())
            trainable_parameters = [parameter for parameter in model.parameters() if parameter.requires_grad]
            for parameters in (all_parameters, trainable_parameters):
                if [tensor.shape for tensor in average] == [parameter.shape for parameter in parameters]:
                    for target, source in zip(average, parameters):
                        target.detach().copy_(source.detach())
                    return bool(average)
        return False

    def end(self) -> None:
        """Lets a late script replace files again once it has reached the others."""
        written = self.files.release()
        sizes = [os.path.getsize(path) for path in written if os.path.isfile(path)]
        self._has_saved_model = any(size >= count_trained(self._models) for size in sizes)
        self.rewind.end()
        self._marker.touch()
