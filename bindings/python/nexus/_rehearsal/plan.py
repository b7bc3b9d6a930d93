"""What a rehearsal asks of the observers in one job."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

VARIABLE = "NEXUS_REHEARSAL"
RANKS = 2


@dataclass(frozen=True)
class Plan:
    """It travels in the variable NEXUS_REHEARSAL of the job."""

    is_baseline: bool = False  # the program trains as it does outside a job
    every: int = 0  # at most so many steps between two exchanges, if the script names their number
    is_repeatable: bool = False  # no choice of Nexus may depend on a measured time
    fault: str = ""  # "kill", "stop", "drain", or none
    fault_step: int = 0
    victim: int = 0  # the rank that is killed or drained

    def encode(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def decode(cls, text: str) -> Plan:
        fields = json.loads(text)
        return cls(**{name: fields[name] for name in cls.__dataclass_fields__ if name in fields})
