"""Looks for other schedules that do not reach their end, such as the weight of a loss or a temperature.

A random number with a seed looks the same, so this check never fails.
"""

from __future__ import annotations

import re

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import Finding, not_judged, passed
from nexus._rehearsal.records import Variable

#: As a share of the distance that the baseline's schedule covers.
_ERROR_MAX = 0.15
_OF_RATE = re.compile(r"(^|_)(lr|learning_rate)($|_)", re.IGNORECASE)  # another check judges that


def _ends_early(found: Variable, wanted: Variable) -> bool:
    """A variable that has the baseline's bits at each step follows the number of the step, and not the data."""
    follows_steps = len(set(found.early)) >= 3 and found.early == wanted.early[: len(found.early)]
    return follows_steps and abs(found.last - wanted.last) > _ERROR_MAX * abs(wanted.last - wanted.early[0]) > 0


def check_schedules(comparison: Comparison) -> Finding:
    wanted = {variable.name: variable for variable in comparison.baseline.leaders[0].variables}
    variables = [(process, found) for process in comparison.trial.leaders for found in process.variables]
    for process, found in variables:
        if found.name in wanted and not _OF_RATE.search(found.name) and _ends_early(found, wanted[found.name]):
            source = "run.progress" if comparison.trial.is_elastic else "len(loader) after the call of diloco"
            return not_judged(
                f"{found.name} may be a schedule that follows the steps of one rank. At step {len(process.steps)}, its "
                f"last one, it is {found.last:.3g}, and the baseline ends with {wanted[found.name].last:.3g}",
                f"If it is a schedule, compute it from {source}",
            )
    return passed("no schedule in a variable of the script ends too early")
