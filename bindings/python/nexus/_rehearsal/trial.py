"""One trial of a rehearsal, after its jobs have ended."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from nexus._rehearsal.records import Batch, Process, Step


def list_batches(steps: Iterable[Step]) -> list[Batch]:
    return [batch for step in steps for batch in step.batches]


def count_samples(steps: Iterable[Step]) -> int:
    """A batch whose input was not seen counts as one sample."""
    return sum(len(batch) or 1 for batch in list_batches(steps))


@dataclass
class Trial:
    """What one job has done, or a stopped job and the one that resumes it. The second job counts as a later attempt."""

    name: str
    fault: str = ""
    is_elastic: bool = False
    victim: int = 0
    jobs: list[str] = field(default_factory=list)
    processes: list[Process] = field(default_factory=list)  # by rank, attempt and number
    logs: dict[str, str] = field(default_factory=dict)  # by the name of a file for them
    workers: list[str] = field(default_factory=list)
    seconds: float = 0
    error: str = ""  # why it has not reached its end
    model: Path | None = None  # the file of ``nexus job model``
    model_error: str = ""

    @property
    def steps(self) -> list[Step]:
        return [step for process in self.processes for step in process.steps]

    @property
    def leaders(self) -> list[Process]:
        """The first process that has trained in each attempt of each rank."""
        first: dict[tuple[int, int], Process] = {}
        for process in self.processes:
            if process.steps:
                first.setdefault((process.rank, process.attempt), process)
        return list(first.values())

    def list_attempts(self, rank: int) -> list[Process]:
        return [process for process in self.leaders if process.rank == rank]

    @property
    def width(self) -> int:
        """The processes of a rank."""
        first = self.leaders[0]
        return sum(bool(one.steps) and (one.rank, one.attempt) == (first.rank, first.attempt) for one in self.processes)

    @property
    def rank_steps(self) -> int:
        """The steps of a rank, in the mean."""
        return sum(len(process.steps) for process in self.leaders) // len({process.rank for process in self.leaders})

    @property
    def step_samples(self) -> int:
        """The most samples that a rank has in a step."""
        return self.width * max(count_samples([step]) for step in self.steps)

    @property
    def interrupted_steps(self) -> list[Step]:
        """The steps of the attempts that a fault has ended. A later attempt may repeat them."""
        last = {process.rank: process.attempt for process in self.leaders}
        return [step for one in self.processes for step in one.steps if one.attempt < last[one.rank]]

    @property
    def repeatable_samples(self) -> int:
        """The samples that the job may train twice because of its fault. A stop keeps most of the work."""
        samples = count_samples(self.interrupted_steps)
        return samples * 3 // 4 if self.fault == "stop" and not self.is_elastic else samples

    @property
    def warnings(self) -> list[str]:
        return list(dict.fromkeys(warning for process in self.processes for warning in process.warnings))

    @property
    def skipped_samples(self) -> int:
        """The samples that a moved or resumed rank has left out, as its log says."""
        batches = re.findall(r"lacks up to (\d+) batches", "\n".join(self.logs.values()))
        return sum(map(int, batches)) * self.step_samples

    def has_fact(self, fact: str) -> bool:
        return any(fact in process.facts for process in self.processes)
