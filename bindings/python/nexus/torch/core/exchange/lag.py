"""A *lag* saves an exchange before a test: the script sees the base, while the rank's own weights wait in a file."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from nexus.torch.core.exchange import advice
from nexus.torch.core.exchange.unsent import CommonValues, UnsentUpdate
from nexus.torch.core.rank import replica


class Lag:
    """Begins and ends the lags of a rank. All its processes make the same calls; only process 0 runs the callbacks."""

    def __init__(self, rank: int, list_base: Callable[[], Sequence[CommonValues]]):
        self._rank = rank
        self._list_base = list_base
        self._unsent: UnsentUpdate | None = None  # only in process 0
        self.is_active = False

    def begin(self, tells_user: bool, give_up: Callable[[OSError], None] | None = None) -> None:
        """Sets the own weights aside, and gives the model the base. The base must not change until the lag ends.

        Args:
            give_up: Gives the model the base if the disk has no room. Without it, no lag begins then.
        """

        def set_aside() -> bool:
            try:
                self._unsent = UnsentUpdate(self._list_base())
            except OSError as error:
                if not give_up:
                    return False
                give_up(error)
            if tells_user:
                advice.log_lagging_test()
            return True

        assert not self.is_active and not self._unsent
        self.is_active = replica.lead("a lag", set_aside)

    def end(self, restore: bool) -> None:
        """Gives the model its own weights back, or drops them."""
        assert self.is_active
        self.is_active = False
        unsent = self._unsent
        self._unsent = None
        replica.lead("the end of a lag", lambda: unsent.restore() if unsent and restore else None)

    def end_training(self) -> None:
        """Drops the own weights, because the script has ended its training with the model that it has tested."""
        self.end(restore=False)
        if self._rank == 0 and replica.process == 0:
            advice.log_lagging_end()
