"""Finds what a script has changed since the job that it resumes, and applies that to the saved settings.

Three versions of each setting tell it: that with which the former script has begun, that with which the new one
begins, and the saved one. Only a difference between the first two is a change of the script.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from nexus.torch.core.state.snapshots import SavedRates, Settings, State

#: What a scheduler of PyTorch changes in itself.
CHANGING = {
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
#: The keys of a group that are no settings, or that must fit the saved moments.
_FIXED = {"params", "param_names", "foreach", "fused", "capturable", "differentiable"}
_RATES = ("lr", "initial_lr", "max_lr", "min_lr")
_MOMENTA = ("momentum", "betas")
#: Other keys of a group may be the state of its optimizer.
_USUAL = {"initial_lr", "max_lr", "min_lr", "weight_decay", "eps", "nesterov", "dampening", *_MOMENTA}
#: The log leaves these out, because they follow from other settings.
_DERIVED = {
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
_ITEMS_MAX = 256


def simplify(value: Any) -> Any:
    """Returns a copy that is small, and that ``==`` can compare. Tables and objects become None."""
    if isinstance(value, (dict, list, tuple)) and len(value) > _ITEMS_MAX:
        return None
    if isinstance(value, dict):
        return {key: simplify(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return (list if isinstance(value, list) else tuple)(map(simplify, value))
    if getattr(value, "shape", None) in ((), (1,)):
        return value.item()
    return value if type(value) in (bool, int, float, str) else None


def select_settings(group: State) -> State:
    """Returns the settings in a group of an optimizer."""
    return {name: simplify(value) for name, value in group.items() if name not in _FIXED}


def _list_changed(then: State, now: State) -> list[str]:
    return [name for name in now if name in then and repr(then[name]) != repr(now[name]) and then[name] != now[name]]


def _list_constants(state: State) -> State:
    inner = {"_schedulers": list(map(_list_constants, state.get("_schedulers") or ()))}
    return {**{name: value for name, value in state.items() if name not in CHANGING}, **inner}


def _find_base(then: State, now: State) -> tuple[Any, Any]:
    """Returns the former and the new rate on which the curve of a group stands."""
    name = "initial_lr" if "initial_lr" in then and "initial_lr" in now else "lr"
    return (then[name], now[name]) if None not in (then.get(name), now.get(name)) else (None, None)


def guess_former(saved: SavedRates, kinds: list[str]) -> Settings:
    """Returns what a checkpoint of release 0.4.0 tells about the start of its script. kinds: of its schedulers."""
    bases = next((state["base_lrs"] for state in saved.states if "base_lrs" in state), ())
    groups = [
        {
            name: simplify(value)
            for name, value in group.items()
            if name in _USUAL and not (name in _MOMENTA and any("cycle_momentum" in one for one in saved.states))
        }
        for group in saved.groups
    ]
    for group, base in zip(groups, bases if len(bases) == len(groups) else ()):
        group.setdefault("initial_lr", simplify(base))
    states = [simplify(state) if "last_epoch" in state else {} for state in saved.states if kinds == saved.kinds]
    return Settings(rates=SavedRates(groups, kinds, states))


# ---- what has changed ----


def has_other_optimizers(former: Settings | None, new: Settings | None) -> bool:
    """Returns whether the saved moments do not fit. A script may add groups on its way to the saved state."""
    if not (former and new and former.optimizers and new.optimizers) or former.job == new.job:
        return False
    return any(
        kind != other or any(one != two for one, two in zip(sizes, others))
        for (kind, sizes), (other, others) in zip(former.optimizers, new.optimizers)
    )


def has_other_schedulers(former: Settings | None, new: Settings | None) -> bool:
    if not (former and new and former.rates and new.rates) or former.job == new.job:
        return False
    return former.rates.kinds != new.rates.kinds


def has_first_schedulers(former: Settings, saved: SavedRates) -> bool:
    """Returns whether the saved schedulers are those of the start, and have only counted their steps."""
    first = former.rates or SavedRates()
    return (
        first.kinds == saved.kinds
        and len(first.groups) == len(saved.groups)
        and not any(
            _list_changed(_list_constants(then), _list_constants(simplify(state)))
            for then, state in zip(first.states, saved.states)
        )
    )


def has_other_curve(former: Settings, new: Settings) -> bool:
    """Returns whether the schedulers of the new script give other rates."""
    then, now = former.rates or SavedRates(), new.rates or SavedRates()
    groups = (name for pair in zip(then.groups, now.groups) for name in _list_changed(*pair))
    constants = zip(
        [*map(_list_constants, then.states), *former.functions], [*map(_list_constants, now.states), *new.functions]
    )
    return any(name in _RATES or name.endswith("_momentum") for name in groups) or any(
        _list_changed(*pair) for pair in constants
    )


def is_longer(former: Settings | None, new: Settings, scale: float = 1) -> bool:
    """Returns whether a trainer wants more than before. scale: its steps for each former one."""
    if former and former.epochs and new.epochs:
        return new.epochs > former.epochs
    return not (former and former.total and new.total) or new.total > round(former.total * scale)


def _show(value: Any) -> str:
    return f"{value:.6g}" if isinstance(value, float) else f"{value!r:.80}"


def describe_change(name: str, then: Any, now: Any) -> str:
    return f"{name} from {_show(then)} to {_show(now)}"


def _describe_all(then: State, now: State, owner: str) -> Iterable[str]:
    return (
        describe_change(f"{name.lstrip('_')} of {owner}", then[name], now[name])
        for name in _list_changed(then, now)
        if name not in _DERIVED and name not in CHANGING
    )


def describe_changes(former: Settings, new: Settings) -> list[str]:
    """Returns a phrase for each change, such as "the learning rate from 0.1 to 0.01"."""
    then, now, phrases = former.rates or SavedRates(), new.rates or SavedRates(), []
    for old, group in zip(then.groups, now.groups):
        before, base = _find_base(old, group)
        if before != base and not _is_unsure(former, new, old):
            phrases.append(describe_change("the learning rate", before, base))
        phrases += _describe_all(old, group, "the optimizer")
    if then.kinds == now.kinds:
        for kind, old, state in [
            *zip(now.kinds, then.states, now.states),
            *zip(now.kinds, former.functions, new.functions),
        ]:
            phrases += _describe_all(old, state, kind)
    if former.epochs and new.epochs and former.epochs != new.epochs:
        phrases.append(describe_change("the number of epochs", former.epochs, new.epochs))
    elif former.total and new.total and former.total != new.total and not (former.epochs and new.epochs):
        phrases.append(describe_change("the number of steps", former.total, new.total))
    return list(dict.fromkeys(phrases))


def _is_unsure(former: Settings, new: Settings, then: State) -> bool:
    """Returns whether the first rates of the scripts may be such that a training has lowered."""
    return "initial_lr" not in then and ("lr" not in then or former.is_loaded or new.is_loaded)


def _find_ignored_rate(former: Settings, new: Settings, merged: SavedRates) -> tuple[float, float] | None:
    """Returns a rate of the script and the one that stays, if nothing tells whether the script has changed it."""
    for then, now, group in zip((former.rates or merged).groups, (new.rates or merged).groups, merged.groups):
        wanted, kept = now.get("lr"), simplify(group.get("lr"))
        is_open = _is_unsure(former, new, then) or new.is_loaded
        if is_open and wanted and kept is not None and wanted not in (kept, then.get("lr")):
            return wanted, kept
    return None


def _name_optimizers(settings: Settings) -> str:
    return ", ".join(kind + f" with {len(sizes)} groups" * (len(sizes) > 1) for kind, sizes in settings.optimizers)


def list_warnings(former: Settings, new: Settings, revised: SavedRates) -> list[str]:
    """Says what begins anew, and which rate of the script does not count."""
    texts = []
    if buffers := [name for name, value in new.buffers.items() if former.buffers.get(name, value) != value]:
        texts.append(
            f"the script begins with other values in the buffer {', '.join(buffers[:3])}. But a buffer in "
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
        then, now = _name_optimizers(former), _name_optimizers(new)
        found = f"was {then}, and is {now} now" if then != now else "has other parameters in its groups"
        texts.append(f"the optimizer {found}, so its moments begin anew")
    if has_other_schedulers(former, new):
        then, now = (", ".join((one.rates or revised).kinds) or "none" for one in (former, new))
        texts.append(f"the scheduler was {then}, and is {now} now, so the learning rate begins as in a new training")
    elif ignored := _find_ignored_rate(former, new, revised):
        is_loaded = former.is_loaded or new.is_loaded
        why = "it loads the state of its optimizer itself" if is_loaded else "the checkpoint is of release 0.4.0"
        texts.append(
            f"the script begins with the learning rate {ignored[0]:.6g}, but the training continues with the "
            f"saved {ignored[1]:.6g}. Nexus cannot tell whether the script has changed it, because {why}. To "
            "change it, set it in each step"
        )
    return texts


# ---- the settings with which the training continues ----


def _scale(value: Any, before: float, base: float) -> Any:
    value = simplify(value)
    return base if value == before or not before else value * base / before


def _merge_group(former: Settings, new: Settings, then: State, now: State, saved: State) -> State:
    group, (before, base) = dict(saved), _find_base(then, now)
    for name in _list_changed(then, now):
        if name != "lr" and (not new.is_loaded or simplify(saved.get(name, then[name])) == then[name]):
            group[name] = now[name]
    if before != base and "lr" in saved and (not _is_unsure(former, new, then) or simplify(saved["lr"]) == before):
        group["lr"] = _scale(saved["lr"], before, base)
    return group


def _merge_added_group(then: State, now: State, saved: State, factor: float) -> State:
    """A group that the training has added follows the first one."""
    taken = {name: now[name] for name in _list_changed(then, now) if simplify(saved.get(name)) == then[name]}
    return {**saved, **taken, **{name: saved[name] * factor for name in _RATES if saved.get(name) and factor != 1}}


def _merge_state(then: State, now: State, saved: State, factor: float) -> State:
    state = dict(saved)
    for name in (name for name in _list_changed(then, now) if name not in CHANGING and name in saved):
        if name == "_schedulers" and len(then[name]) == len(now[name]) == len(saved[name]):
            state[name] = [_merge_state(*versions, factor) for versions in zip(then[name], now[name], saved[name])]
        elif simplify(saved[name]) == then[name] and now[name] is not None:
            state[name] = now[name]
        elif name == "base_lrs":
            state[name] = [rate * factor for rate in saved[name]]
    if isinstance(saved.get("_last_lr"), list) and factor != 1:
        state["_last_lr"] = [rate * factor for rate in saved["_last_lr"]]
    return state


def merge(former: Settings, new: Settings, saved: SavedRates) -> SavedRates:
    """Returns the saved settings with the changes of the script. What the training has done to a rate stays as a
    factor. The schedulers stay as they are if the script has other ones."""
    then, now = former.rates or SavedRates(), new.rates or SavedRates()
    if not (then.groups and now.groups):
        return saved
    first = then.groups[0], now.groups[0]
    before, base = _find_base(*first)
    factor = base / before if before and not _is_unsure(former, new, first[0]) else 1
    groups = [_merge_group(former, new, *versions) for versions in zip(then.groups, now.groups, saved.groups)]
    groups += [_merge_added_group(*first, group, factor) for group in saved.groups[len(groups) :]]
    if not then.kinds == now.kinds == saved.kinds:
        return replace(saved, groups=groups)
    states = [_merge_state(*versions, factor) for versions in zip(then.states, now.states, saved.states)]
    return SavedRates(groups, saved.kinds, states)


def begin_schedule(fresh: SavedRates, saved: SavedRates) -> SavedRates:
    """Returns the saved settings with the schedulers and the rates with which the script begins."""
    groups = [
        {**now, **group, **{name: now[name] for name in (*_RATES, *_MOMENTA) if name in now}}
        for now, group in zip(fresh.groups, saved.groups)
    ]
    return replace(fresh, groups=groups)
