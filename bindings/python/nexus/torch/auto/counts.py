"""Notices a loop over steps that begins anew after a restart.

A restarted script gets back the variable that has counted its steps. But a ``for`` loop gives its variable the next
value, whatever that was set to.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from nexus.torch.auto.variables import Values, shorten
from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import SavedVariables

_SLACK = 2  # steps by which a variable may differ from the count of Nexus
WHILE = (
    "write `{name} = 0` and `while {name} < total:`, with `{name} += 1` last in the loop. Keep that name. With a "
    "loader, a range from run.steps does not help"
)
RANGE = "begin its range at run.steps"


class Counts:
    """before: the variables as the restarted script had set them itself. saved: those that it has got.

    totals: the steps and the batches so far. looks: so many calls of ``check`` read the variables.
    harmless: a variable that falls by at most so much gets only a warning. It may count the batches of one pass.
    """

    def __init__(
        self,
        before: Values,
        saved: SavedVariables,
        totals: Sequence[int],
        looks: int,
        advice: str,
        harmless: float = math.inf,
    ):
        self._counts = {
            name: (before[name], value)
            for name, value in saved.numbers.items()
            if type(value) is type(before.get(name)) is int
            and any(abs(value - saved.first.get(name, 0) - total) <= _SLACK for total in totals)
        }
        self._looks, self._advice, self._harmless = looks, advice, harmless

    def check(self, read: Callable[[], Values]) -> None:
        """Follows a batch. Raises :class:`Refusal` if the training would repeat whole passes."""
        if not (self._counts and self._looks):
            return
        self._looks -= 1
        present, lost = read(), {}
        for name, (before, saved) in list(self._counts.items()):
            now = present.get(name, saved)
            if type(now) is int and now < saved:
                del self._counts[name]
                if now > before:  # otherwise the script has reset it on purpose
                    lost[name] = saved - now
        if not lost:
            return
        name = shorten([max(lost, key=lost.__getitem__)])[0]
        text = f"the loop over {name} has begun anew, and repeats its steps: {self._advice.format(name=name)}"
        if max(lost.values()) > self._harmless:
            raise Refusal(f"{text}. Then continue with nexus job resume and --files")
        log.warning("%s", text)
