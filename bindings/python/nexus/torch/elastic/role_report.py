"""Tells the user if the link of a rank is so slow that its steps count less, or not at all."""

from __future__ import annotations

import time

from nexus.elastic import Links, Role
from nexus.torch.core.rank import activity, log
from nexus.torch.elastic import roles

#: The first plans lack the reports of some ranks, and would name too low an uplink.
_FIRST_QUIET_S = 2.0
#: A link at the border between two roles gets at most one line in this time, which then doubles.
_FIRST_PAUSE_S = 30.0


def _format_rate(bytes_per_second: int) -> str:
    megabits = bytes_per_second * 8e-6
    return f"{megabits:.2g} Mbit/s" if megabits < 10 else f"{megabits:,.0f} Mbit/s"


class RoleReport:
    """Keeps ``nexus job show`` up to date, and logs each new role."""

    def __init__(self, rank: int):
        self._rank = rank
        self._logged_role = Role.PROMPT
        self._quiet_until: float | None = None
        self._pause_s = _FIRST_PAUSE_S

    def update(self, links: Links, plan: roles.Plan, needed_rate: int) -> None:
        if self._quiet_until is None:
            self._quiet_until = time.monotonic() + _FIRST_QUIET_S
        if links.role is not Role.PROMPT and not needed_rate:
            return  # by this rank's own plan, it is about to become prompt
        late_share = roles.find_late_share(roles.count_late_cycles(plan, links.rate))
        activity.report_merged({Role.PROMPT: 1, Role.LATE: late_share, Role.IDLE: 0}[links.role], needed_rate)
        if links.role is self._logged_role or time.monotonic() < self._quiet_until:
            return
        self._logged_role = links.role
        self._quiet_until = time.monotonic() + self._pause_s
        self._pause_s *= 2
        rates = f"Its uplink carries {_format_rate(links.rate)}, and would need {_format_rate(needed_rate)}"
        if links.role is Role.IDLE:
            log.warning("rank %d adds nothing to the model, because its link is too slow. %s", self._rank, rates)
        elif links.role is Role.LATE:
            log.info("the link of rank %d is slow, so its changes come late, and count less. %s", self._rank, rates)
        else:
            log.info("the changes of rank %d count in full again", self._rank)
