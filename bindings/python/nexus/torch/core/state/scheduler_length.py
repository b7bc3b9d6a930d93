"""Finds out for how many steps a learning rate scheduler was made.

The three answers differ in what a mistake costs. ``last_step`` steers the training, so it trusts only known names.
``guess_last_step`` is compared with its own result in a checkpoint, so its rule must not change.
``guess_scheduler_length`` only causes a warning, so any integer counts.
"""

from __future__ import annotations

from typing import Any

#: The names that schedulers have for their length. LinearLR and ConstantLR have total_iters, but mostly only warm up.
_LENGTH_NAMES = ("total_steps", "T_max", "num_training_steps")


def last_step(scheduler: Any) -> int | None:
    """Returns the step at which the curve of a scheduler ends, if its attributes or its functions tell it."""
    values = dict(vars(scheduler))
    for function in getattr(scheduler, "lr_lambdas", ()):
        values.update(getattr(function, "keywords", {}))
    return next((values[name] for name in _LENGTH_NAMES if isinstance(values.get(name), int)), None)


def guess_last_step(scheduler: Any) -> int:
    """Returns the step at which the curve of a scheduler probably ends, or 0 if nothing tells it.

    For a ``LambdaLR``, the guess is the largest integer that its functions use.
    """
    candidates = [last_step(scheduler), *map(guess_last_step, getattr(scheduler, "_schedulers", ()))]
    for function in getattr(scheduler, "lr_lambdas", ()):
        if hasattr(function, "__code__"):
            candidates += [cell.cell_contents for cell in function.__closure__ or ()]
            candidates += [function.__globals__.get(name) for name in function.__code__.co_names]
            candidates += function.__code__.co_consts
    return max(value for value in [0, *candidates] if type(value) is int)


def guess_scheduler_length(scheduler: Any) -> int:
    """Guesses for how many steps a scheduler was made: the largest integer in its attributes and its lambdas."""
    values = list(vars(scheduler).values())
    for function in getattr(scheduler, "lr_lambdas", ()):
        values += getattr(function, "keywords", {}).values()  # The arguments of a functools.partial.
        values += [cell.cell_contents for cell in getattr(function, "__closure__", None) or ()]
    return max(value for value in [0, *values] if isinstance(value, int))
