"""What a synchronous training needs to know about its script. ``auto/`` finds it out."""

from __future__ import annotations

from typing import Any, Protocol

from nexus.torch.core.data import EpochIterator, EpochListener, Position, Share, Stream
from nexus.torch.core.state import SavedScript, State


class ScriptObserver(Protocol):
    """Reads and restores what only the interpreter knows about a script: its variables and its loops."""

    def read_variables(self) -> State:
        """Returns the present values of the script's variables."""

    def find_epoch_variables(self) -> dict[str, int]:
        """Returns the variables that may count epochs."""

    def describe(self, values: State, for_others: bool) -> SavedScript:
        """Returns what a snapshot saves of the script, given the values of its variables."""

    def set_target(self, saved: SavedScript) -> None:
        """Sets the saved state of the script with which the restarted script catches up."""

    def refuse_early_end(self) -> None:
        """Raises an error if the epochs that the script has run again have probably ended it."""

    def follow(
        self,
        loader: Any,
        share: Share | None,
        stream: Stream | None,
        listener: EpochListener,
        target: Position | None,
        totals: list[int],
    ) -> EpochIterator:
        """Begins to tell the listener about the script's epochs and batches over the loader.

        ``totals`` has the steps that the script had made at ``target``.
        """
