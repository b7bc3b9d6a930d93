"""Notices a loop over steps that begins anew after a restart.

A restarted script gets back the variable that has counted its steps. But a ``for`` loop gives its variable the next
value of its range, whatever the variable was set to.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from nexus.torch.auto import frames
from nexus.torch.auto.scopes import format_names, is_nested
from nexus.torch.auto.variables import Values
from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import SavedVariables

#: A step variable may differ by so many steps from the count of Nexus.
_TOLERANCE_STEPS = 2
#: The advice for a loop with a loader.
WHILE_ADVICE = (
    "write `{name} = 0` and `while {name} < total:`, with `{name} += 1` last in the loop. Keep that name. With a "
    "loader, a range from run.steps does not help"
)
#: The advice for a loop without a loader.
RANGE_ADVICE = "begin its range at run.steps"


class RestoredInteger(NamedTuple):
    """An integer variable of the script, just before and after Nexus has restored it."""

    before: int
    restored: int


class StepVariableCheck:
    """A check that the restored step variables of a script do not fall back in the first batches after a restart.

    A step variable is an integer that has grown about as much as the number of steps or batches.
    """

    def __init__(
        self,
        before: Values,
        saved: SavedVariables,
        totals: Sequence[int],
        checks: int,
        advice: str,
        harmless_fall: float = math.inf,
    ):
        """Picks the restored integers of the script that seem to count steps or batches.

        Args:
            before: The variables as the restarted script had set them itself.
            totals: The numbers of steps and of batches so far.
            checks: So many calls of ``check`` read the variables. Later calls do nothing.
            advice: What the message tells the user to do. ``{name}`` stands for the variable.
            harmless_fall: A variable that falls by at most so much causes only a warning, because it may count the
                batches of a single epoch.
        """
        self._step_variables: dict[str, RestoredInteger] = {}
        for key, value in saved.numbers.items():
            if type(value) is int and type(before.get(key)) is int and not is_nested(key):
                growth = value - saved.first.get(key, 0)
                if any(abs(growth - total) <= _TOLERANCE_STEPS for total in totals):
                    self._step_variables[key] = RestoredInteger(before[key], value)
        self._checks_left = checks
        self._advice = advice
        self._harmless_fall = harmless_fall

    def check(self, read_variables: Callable[[], Values]) -> None:
        """Warns if a step variable has fallen below its restored value. Call it after each batch.

        Raises:
            Refusal: If the variable of a ``for`` loop has fallen so far that the training would repeat whole epochs.
        """
        if not (self._step_variables and self._checks_left):
            return
        self._checks_left -= 1
        present = read_variables()
        falls = {}
        for key, (before, restored) in list(self._step_variables.items()):
            value = present.get(key, restored)
            if type(value) is int and value < restored:
                del self._step_variables[key]
                if value > before:  # Otherwise the script has reset the variable on purpose.
                    falls[key] = restored - value
        if falls:
            self._report(falls)

    def _report(self, falls: dict[str, int]) -> None:
        """Stops the job or warns. ``falls`` says by how much each step variable has fallen."""
        loop_variables = frames.find_loop_variables()
        keys_of_loops = [key for key in falls if format_names([key])[0] in loop_variables]
        if not keys_of_loops:
            # A counter such as next(itertools.count()) does not show that any step is repeated. It may only be printed.
            name = format_names(falls)[0]
            log.warning(
                "the variable %s has fallen back to a lower value after the restart. Nexus cannot save the object "
                "that sets this variable. If the training depends on the variable, count with `%s += 1`",
                name,
                name,
            )
            return
        worst_key = max(keys_of_loops, key=falls.__getitem__)
        name = format_names([worst_key])[0]
        text = f"the loop over {name} has begun anew, and repeats its steps: {self._advice.format(name=name)}"
        if falls[worst_key] > self._harmless_fall:
            raise Refusal(f"{text}. Then continue with nexus job resume and --files")
        log.warning("%s", text)
