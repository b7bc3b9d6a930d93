"""Finds what a script has changed since the job that it resumes, and applies that to the saved settings.

Each setting has three versions: the *old* one with which the former script has begun, the *new* one with which this
script begins, and the *saved* one. Only a difference between the first two is a change of the script.
``former`` always has the old settings, and ``new`` the new ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from nexus.torch.core.state.snapshots import SavedRates, Settings, State

#: The attributes that a scheduler of PyTorch changes when it steps. They are progress, not settings.
SCHEDULER_PROGRESS_KEYS = {
    "last_epoch",
    "_step_count",
    "_last_lr",
    "best",
    "num_bad_epochs",
    "cooldown_counter",
    "T_cur",
    "T_i",
    "_is_initial",
    "_get_lr_called_within_step",
}
#: The keys of a parameter group that are not settings, or that must fit the saved moments.
_UNCHANGEABLE_KEYS = {"params", "param_names", "foreach", "fused", "capturable", "differentiable"}
_RATE_KEYS = ("lr", "initial_lr", "max_lr", "min_lr")
_MOMENTUM_KEYS = ("momentum", "betas")
#: The keys of a parameter group that are known to be settings. Other keys may be the state of its optimizer.
_KNOWN_SETTINGS = {"initial_lr", "max_lr", "min_lr", "weight_decay", "eps", "nesterov", "dampening", *_MOMENTUM_KEYS}
#: The log leaves these keys out, because they follow from other settings.
_DERIVED_KEYS = {
    "lr",
    "initial_lr",
    "base_lrs",
    "base_values",
    "_schedulers",
    "_schedule_phases",
    "lr_lambdas",
    "min_lrs",
    "mode_worse",
}
#: A longer container is a table of values, not a setting.
_ITEMS_MAX = 256
_BUFFERS_NAMED_MAX = 3


def simplify(value: Any) -> Any:
    """Returns a small copy of a setting that ``==`` can compare.

    A tensor or array with one element becomes a number. Long containers and other objects become None.
    """
    if isinstance(value, (dict, list, tuple)) and len(value) > _ITEMS_MAX:
        return None
    if isinstance(value, dict):
        return {key: simplify(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(simplify, value))
    if isinstance(value, tuple):
        return tuple(map(simplify, value))
    if getattr(value, "shape", None) in ((), (1,)):
        return value.item()
    return value if type(value) in (bool, int, float, str) else None


def select_settings(group: State) -> State:
    """Returns the settings of an optimizer's parameter group that a resumed script may change, in comparable form."""
    return {name: simplify(value) for name, value in group.items() if name not in _UNCHANGEABLE_KEYS}


def _rates_or_empty(settings: Settings) -> SavedRates:
    """Returns the optimizer and scheduler settings with which a script has begun, or empty ones if unknown."""
    return settings.rates or SavedRates()


def _list_changed_keys(old: State, new: State) -> list[str]:
    """Returns the keys that both dicts have, with different values. Comparing ``repr`` too makes NaN equal to NaN."""
    return [name for name in new if name in old and repr(old[name]) != repr(new[name]) and old[name] != new[name]]


def _select_constants(scheduler_state: State) -> State:
    """Returns a scheduler's state without the values that change when it steps. Does the same for nested schedulers."""
    nested = scheduler_state.get("_schedulers") or ()
    constants = {name: value for name, value in scheduler_state.items() if name not in SCHEDULER_PROGRESS_KEYS}
    return {**constants, "_schedulers": list(map(_select_constants, nested))}


def _find_base_rates(old_group: State, new_group: State) -> tuple[Any, Any]:
    """Returns the base learning rate of a parameter group in the former script and in the new script.

    The base rate is the one that a scheduler multiplies. Both results are None if either rate is unknown.
    """
    name = "initial_lr" if "initial_lr" in old_group and "initial_lr" in new_group else "lr"
    old_base = old_group.get(name)
    new_base = new_group.get(name)
    if old_base is None or new_base is None:
        return None, None
    return old_base, new_base


def guess_former(saved: SavedRates, scheduler_classes: list[str]) -> Settings:
    """Reconstructs the settings with which a script has begun, for a checkpoint of release 0.4.0, which lacks them."""
    known_keys = _KNOWN_SETTINGS
    if any("cycle_momentum" in state for state in saved.states):
        # Such a scheduler can change the momentum, so the saved value does not tell the first one.
        known_keys = _KNOWN_SETTINGS.difference(_MOMENTUM_KEYS)
    groups = []
    for saved_group in saved.groups:
        groups.append({name: simplify(value) for name, value in saved_group.items() if name in known_keys})

    base_rates = next((state["base_lrs"] for state in saved.states if "base_lrs" in state), ())
    if len(base_rates) == len(groups):
        for group, base_rate in zip(groups, base_rates):
            group.setdefault("initial_lr", simplify(base_rate))

    states = []
    if scheduler_classes == saved.scheduler_classes:
        states = [simplify(state) if "last_epoch" in state else {} for state in saved.states]
    return Settings(rates=SavedRates(groups, scheduler_classes, states))


# ---- what has changed ----


def has_other_optimizers(former: Settings | None, new: Settings | None) -> bool:
    """Returns whether the script of a resumed job has changed its optimizers so that the saved moments do not fit.

    Only the parameter groups that both scripts have are compared: a script may add groups while it catches up.
    """
    if not (former and new and former.optimizers and new.optimizers) or former.job == new.job:
        return False
    for (old_class, old_sizes), (new_class, new_sizes) in zip(former.optimizers, new.optimizers):
        if old_class != new_class:
            return True
        if any(old_size != new_size for old_size, new_size in zip(old_sizes, new_sizes)):
            return True
    return False


def has_other_schedulers(former: Settings | None, new: Settings | None) -> bool:
    """Returns whether a script that resumes a checkpoint (``new``) has other scheduler classes than its writer had."""
    if not (former and new and former.rates and new.rates) or former.job == new.job:
        return False
    return former.rates.scheduler_classes != new.rates.scheduler_classes


def has_initial_schedulers(former: Settings, saved: SavedRates) -> bool:
    """Returns whether the training has only stepped the saved schedulers, and not replaced or altered them."""
    initial = _rates_or_empty(former)
    if initial.scheduler_classes != saved.scheduler_classes or len(initial.groups) != len(saved.groups):
        return False
    for initial_state, saved_state in zip(initial.states, saved.states):
        if _list_changed_keys(_select_constants(initial_state), _select_constants(simplify(saved_state))):
            return False
    return True


def has_other_curve(former: Settings, new: Settings) -> bool:
    """Returns whether the user has changed the learning rate schedule before resuming a checkpoint."""
    old_rates = _rates_or_empty(former)
    new_rates = _rates_or_empty(new)
    for old_group, new_group in zip(old_rates.groups, new_rates.groups):
        changed = _list_changed_keys(old_group, new_group)
        if any(name in _RATE_KEYS or name.endswith("_momentum") for name in changed):
            return True
    old_constants = [*map(_select_constants, old_rates.states), *former.functions]
    new_constants = [*map(_select_constants, new_rates.states), *new.functions]
    return any(_list_changed_keys(*pair) for pair in zip(old_constants, new_constants))


def is_longer(former: Settings | None, new: Settings, scale: float = 1) -> bool:
    """Returns whether a script that resumes a checkpoint plans a longer training than before. True if unknown.

    Args:
        scale: The steps of the new job for each step of the former job.
    """
    if former and former.epochs and new.epochs:
        return new.epochs > former.epochs
    if former and former.total and new.total:
        return new.total > round(former.total * scale)
    return True


def _format_value(value: Any) -> str:
    """Formats a setting for the log: a float with 6 digits, anything else with at most 80 characters."""
    return f"{value:.6g}" if isinstance(value, float) else f"{value!r:.80}"


def describe_change(name: str, old_value: Any, new_value: Any) -> str:
    """Returns a phrase for the log, such as "the learning rate from 0.1 to 0.01"."""
    return f"{name} from {_format_value(old_value)} to {_format_value(new_value)}"


def _describe_changed_keys(old: State, new: State, owner: str) -> Iterable[str]:
    """Yields a phrase for each changed setting of an optimizer or a scheduler, which the phrase calls ``owner``."""
    for name in _list_changed_keys(old, new):
        if name not in _DERIVED_KEYS and name not in SCHEDULER_PROGRESS_KEYS:
            yield describe_change(f"{name.lstrip('_')} of {owner}", old[name], new[name])


def describe_changes(former: Settings, new: Settings, has_other_batches: bool = False) -> list[str]:
    """Returns a phrase for each setting that the script has changed, such as "the learning rate from 0.1 to 0.01".

    With other batches, the same script has other numbers of steps, so these say nothing.
    """
    old_rates = _rates_or_empty(former)
    new_rates = _rates_or_empty(new)
    phrases = []
    for old_group, new_group in zip(old_rates.groups, new_rates.groups):
        old_base, new_base = _find_base_rates(old_group, new_group)
        if old_base != new_base and not _is_base_rate_uncertain(former, new, old_group):
            phrases.append(describe_change("the learning rate", old_base, new_base))
        phrases += _describe_changed_keys(old_group, new_group, "the optimizer")

    if old_rates.scheduler_classes == new_rates.scheduler_classes and not has_other_batches:
        for class_name, old_state, new_state in zip(new_rates.scheduler_classes, old_rates.states, new_rates.states):
            phrases += _describe_changed_keys(old_state, new_state, class_name)
        for class_name, old_numbers, new_numbers in zip(new_rates.scheduler_classes, former.functions, new.functions):
            phrases += _describe_changed_keys(old_numbers, new_numbers, class_name)

    if former.epochs and new.epochs:
        if former.epochs != new.epochs:
            phrases.append(describe_change("the number of epochs", former.epochs, new.epochs))
    elif former.total and new.total and former.total != new.total and not has_other_batches:
        phrases.append(describe_change("the number of steps", former.total, new.total))
    return list(dict.fromkeys(phrases))  # Several groups often have the same change.


def _is_base_rate_uncertain(former: Settings, new: Settings, old_group: State) -> bool:
    """Returns whether the first learning rates of two scripts cannot show that the user has changed the rate.

    That is so if the former rate is unknown, or if a script has loaded a rate that a training may have lowered.
    """
    if "initial_lr" in old_group:
        return False
    return "lr" not in old_group or former.is_loaded or new.is_loaded


def _find_ignored_rate(former: Settings, new: Settings, merged: SavedRates) -> tuple[float, float] | None:
    """Returns the script's learning rate and the one in use, if nothing tells whether the user has changed the rate."""
    old_groups = (former.rates or merged).groups
    new_groups = (new.rates or merged).groups
    for old_group, new_group, merged_group in zip(old_groups, new_groups, merged.groups):
        wanted = new_group.get("lr")
        kept = simplify(merged_group.get("lr"))
        is_uncertain = _is_base_rate_uncertain(former, new, old_group) or new.is_loaded
        if is_uncertain and wanted and kept is not None and wanted not in (kept, old_group.get("lr")):
            return wanted, kept
    return None


def _name_optimizers(settings: Settings) -> str:
    """Returns the optimizers of a script for the log, such as "SGD, AdamW with 2 groups"."""
    names = []
    for class_name, group_sizes in settings.optimizers:
        names.append(f"{class_name} with {len(group_sizes)} groups" if len(group_sizes) > 1 else class_name)
    return ", ".join(names)


def list_warnings(former: Settings, new: Settings, revised: SavedRates) -> list[str]:
    """Returns warnings about changes of a resumed script that are ignored, or that make some state begin anew."""
    texts = []
    changed_buffers = [name for name, checksum in new.buffers.items() if former.buffers.get(name, checksum) != checksum]
    if changed_buffers:
        names = ", ".join(changed_buffers[:_BUFFERS_NAMED_MAX])
        texts.append(
            f"the script begins with other values in the buffer {names}. But a buffer in "
            "state_dict belongs to the model, and keeps its saved values. To change it, set it in each step"
        )
    if former.batch_size and new.batch_size not in (0, former.batch_size):
        texts.append(
            f"the batch size was {former.batch_size}, and is {new.batch_size} now. The training continues "
            "after the same number of batches. So the schedule may end too early or too late, and this epoch "
            "may repeat or miss samples. To avoid that, take the model with nexus job model, and submit a "
            "new job"
        )
    if has_other_optimizers(former, new):
        old_names = _name_optimizers(former)
        new_names = _name_optimizers(new)
        if old_names != new_names:
            change = f"was {old_names}, and is {new_names} now"
        else:
            change = "has other parameters in its groups"
        texts.append(f"the optimizer {change}, so its moments begin anew")
    if has_other_schedulers(former, new):
        old_names = ", ".join((former.rates or revised).scheduler_classes) or "none"
        new_names = ", ".join((new.rates or revised).scheduler_classes) or "none"
        texts.append(
            f"the scheduler was {old_names}, and is {new_names} now, so the learning rate begins as in a new training"
        )
    elif ignored := _find_ignored_rate(former, new, revised):
        wanted, kept = ignored
        is_loaded = former.is_loaded or new.is_loaded
        reason = "it loads the state of its optimizer itself" if is_loaded else "the checkpoint is of release 0.4.0"
        texts.append(
            f"the script begins with the learning rate {wanted:.6g}, but the training continues with the "
            f"saved {kept:.6g}. Nexus cannot tell whether the script has changed it, because {reason}. To "
            "change it, set it in each step"
        )
    return texts


# ---- the settings with which the training continues ----


def _rescale_rate(saved_rate: Any, old_base: float, new_base: float) -> Any:
    """Returns the saved learning rate for a new base rate. The decay that the training has applied stays a factor."""
    saved_rate = simplify(saved_rate)
    if saved_rate == old_base or not old_base:
        return new_base
    return saved_rate * new_base / old_base


def _merge_group(former: Settings, new: Settings, old_group: State, new_group: State, saved_group: State) -> State:
    """Returns a checkpoint's parameter group, with the settings that the user has changed before resuming it."""
    merged = dict(saved_group)
    for name in _list_changed_keys(old_group, new_group):
        if name == "lr":
            continue
        # A script that has loaded its optimizer may have loaded this value too. Then the value counts only if the
        # training has left the setting as it was.
        if not new.is_loaded or simplify(saved_group.get(name, old_group[name])) == old_group[name]:
            merged[name] = new_group[name]

    old_base, new_base = _find_base_rates(old_group, new_group)
    if old_base == new_base or "lr" not in saved_group:
        return merged
    if not _is_base_rate_uncertain(former, new, old_group) or simplify(saved_group["lr"]) == old_base:
        merged["lr"] = _rescale_rate(saved_group["lr"], old_base, new_base)
    return merged


def _merge_added_group(old_first: State, new_first: State, saved_group: State, rate_factor: float) -> State:
    """Returns a saved parameter group that was added during the training, with the changes of the first group.

    No script begins with such a group, so it has no versions of its own to compare.

    Args:
        rate_factor: The new base learning rate divided by the former one.
    """
    merged = dict(saved_group)
    for name in _list_changed_keys(old_first, new_first):
        if simplify(saved_group.get(name)) == old_first[name]:
            merged[name] = new_first[name]
    for name in _RATE_KEYS:
        if saved_group.get(name) and rate_factor != 1:
            merged[name] = saved_group[name] * rate_factor
    return merged


def _merge_scheduler_state(old: State, new: State, saved: State, rate_factor: float) -> State:
    """Returns the saved state of a scheduler with the changes of the script. The scheduler keeps its progress."""
    merged = dict(saved)
    for name in _list_changed_keys(old, new):
        if name in SCHEDULER_PROGRESS_KEYS or name not in saved:
            continue
        if name == "_schedulers" and len(old[name]) == len(new[name]) == len(saved[name]):
            nested = zip(old[name], new[name], saved[name])
            merged[name] = [_merge_scheduler_state(*versions, rate_factor) for versions in nested]
        elif simplify(saved[name]) == old[name] and new[name] is not None:
            merged[name] = new[name]
        elif name == "base_lrs":
            merged[name] = [rate * rate_factor for rate in saved[name]]
    if isinstance(saved.get("_last_lr"), list) and rate_factor != 1:
        merged["_last_lr"] = [rate * rate_factor for rate in saved["_last_lr"]]
    return merged


def merge(former: Settings, new: Settings, saved: SavedRates) -> SavedRates:
    """Returns a checkpoint's optimizer and scheduler settings, with what the user has changed before resuming it.

    What the training has done to a learning rate stays as a factor. If the script has other scheduler classes, the
    saved scheduler states stay as they are.
    """
    old_rates = _rates_or_empty(former)
    new_rates = _rates_or_empty(new)
    if not (old_rates.groups and new_rates.groups):
        return saved
    old_first = old_rates.groups[0]
    new_first = new_rates.groups[0]
    old_base, new_base = _find_base_rates(old_first, new_first)
    if old_base and not _is_base_rate_uncertain(former, new, old_first):
        rate_factor = new_base / old_base
    else:
        rate_factor = 1

    group_versions = zip(old_rates.groups, new_rates.groups, saved.groups)
    groups = [_merge_group(former, new, *versions) for versions in group_versions]
    added_groups = saved.groups[len(groups) :]
    groups += [_merge_added_group(old_first, new_first, group, rate_factor) for group in added_groups]

    has_same_schedulers = old_rates.scheduler_classes == new_rates.scheduler_classes == saved.scheduler_classes
    if not has_same_schedulers:
        return replace(saved, groups=groups)
    state_versions = zip(old_rates.states, new_rates.states, saved.states)
    states = [_merge_scheduler_state(*versions, rate_factor) for versions in state_versions]
    return SavedRates(groups, saved.scheduler_classes, states)


def restart_schedule(initial: SavedRates, saved: SavedRates) -> SavedRates:
    """Returns the saved settings, but with the schedulers, learning rates and momenta with which the script begins."""
    groups = []
    for initial_group, saved_group in zip(initial.groups, saved.groups):
        scheduled = {name: initial_group[name] for name in (*_RATE_KEYS, *_MOMENTUM_KEYS) if name in initial_group}
        groups.append({**initial_group, **saved_group, **scheduled})
    return replace(initial, groups=groups)
