"""A simulation of a fixed job, which chooses the moment of a failure. A real cluster cannot do that.

The code of nexus.torch.fixed is real. The aggregators, the communicators and the checkpoint of the group are not: this
file imitates them, so it proves nothing about them. Each rank is a thread, and only one runs at a time. A seed chooses
the order, so each run can be repeated.

A kind of failure that is simulated here also needs a test on a real cluster: in test_diloco_failures.py or
topologies/nightly/total_loss_test.sh. Two have none: aggregators that return with an old state, and a
replay for which the other ranks would not wait.
"""

from __future__ import annotations

import random
import threading
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import torch

from nexus.errors import Deadline, NotFound, Removed
from nexus.torch.core.state.state_file import read_state, write_state

TIMEOUT = 300.0
_OFFER_TIMEOUT = 5.0  # a read waits so long for a rank that offers what is missing
_local = threading.local()


class Killed(BaseException):
    pass


@dataclass
class Parameters:
    version: int = -1
    values: Any = None
    momentum: Any = 0.0
    pushes: dict[int, Any] = field(default_factory=dict)  # of the open round, by rank


class Job:
    """fault: is called before each turn of a rank, with the number of that turn."""

    def __init__(
        self,
        folder: Path,
        world: int,
        program: Callable[[Rank], Any],
        seed: int = 0,
        fault: Callable[[Job, int], None] = lambda job, turn: None,
    ):
        self.folder, self.world, self.program = folder, world, program
        self._fault, self._chance = fault, random.Random(seed)
        self.parameters: dict[str, Parameters] = defaultdict(Parameters)
        self.messages: dict[Any, deque[bytes]] = defaultdict(deque)
        self.ranks: dict[int, Rank] = {}
        self.turns = 0
        self.paused = threading.Semaphore(0)

    def run(self) -> list[Any]:
        """Returns the results of the ranks. Raises their errors."""
        self.ranks = {rank: Rank(self, rank, 0) for rank in range(self.world)}
        try:
            while running := [rank for rank in self.ranks.values() if not rank.has_ended]:
                self._fault(self, self.turns)
                running = [self.ranks[rank.rank] for rank in running]
                ready = [rank for rank in running if rank.condition()]
                rank = self._chance.choice(ready) if ready else min(running, key=lambda rank: rank.timeout)
                rank.run(None if ready else Deadline(f"rank {rank.rank} waits in vain"))
                self.turns += 1
                assert self.turns < 5000, "the job does not end"
                if rank.error:
                    raise rank.error
            return [rank.result for rank in self.ranks.values()]
        finally:
            for rank in self.ranks.values():
                rank.stop()

    def kill(self, number: int) -> None:
        """Restarts a rank, unless it has ended."""
        rank = self.ranks[number]
        if not rank.has_ended:
            rank.stop()
            for parameters in self.parameters.values():
                parameters.pushes.pop(number, None)
            self.ranks[number] = Rank(self, number, rank.attempt + 1)


class Rank:
    """A process, and its ``Group``."""

    def __init__(self, job: Job, rank: int, attempt: int):
        self.job, self.rank, self.attempt, self.world_size = job, rank, attempt, job.world
        self.folder = job.folder / f"rank-{rank}" / "state"
        self.folder.parent.mkdir(parents=True, exist_ok=True)
        self.condition: Callable[[], Any] = lambda: True
        self.timeout, self.has_ended = TIMEOUT, False
        self.result: Any = None
        self.error: BaseException | None = None
        self._thrown: BaseException | None = None
        self._versions: dict[str, int] = {}
        self._turn = threading.Semaphore(0)
        threading.Thread(target=self._main, daemon=True).start()

    def _main(self) -> None:
        _local.rank = self
        self._turn.acquire()
        try:
            if not self._thrown:
                self.result = self.job.program(self)
        except BaseException as error:
            self.error = error
        self.has_ended = True
        self.job.paused.release()

    def run(self, thrown: BaseException | None) -> None:
        self._thrown = thrown
        self._turn.release()
        self.job.paused.acquire()

    def stop(self) -> None:
        while not self.has_ended:
            self.run(Killed())

    def wait(self, condition: Callable[[], Any] = lambda: True, timeout: float = TIMEOUT) -> None:
        """Lets the others run. A timeout passes when all wait, and none has a shorter one."""
        self.condition, self.timeout = condition, timeout
        self.job.paused.release()
        self._turn.acquire()
        if self._thrown:
            raise self._thrown

    def _push(self, name: str, base: torch.Tensor, push: Any, close: Callable[[Parameters, list[Any]], None]) -> Any:
        self.wait()
        held, version = self.job.parameters[name], self._versions[name] + 1
        assert held.version in (version - 1, version), f"{name}: step {version} after version {held.version}"
        if held.version < version:
            held.pushes[self.rank] = push

        def done() -> bool:
            running = [rank.rank for rank in self.job.ranks.values() if not rank.has_ended]
            if held.version < version and all(rank in held.pushes for rank in running):
                close(held, [held.pushes[rank] for rank in sorted(held.pushes)])
                held.version, held.pushes = version, {}
            return held.version == version

        def wait() -> int:
            self.wait(done)
            base.copy_(held.values)
            self._versions[name] = version
            return version

        base.fill_(float("nan"))  # it belongs to the call
        return SimpleNamespace(done=done, wait=wait, add_done_callback=lambda _: None)

    def base(
        self,
        base: torch.Tensor,
        *,
        name: str,
        create: bool = True,
        version: int | None = None,
        async_op: bool = False,
        known: bytes | None = None,
        timeline: int = 0,
    ) -> Any:
        def close(held: Parameters, pushes: list[Any]) -> None:
            held.values = pushes[0]

        def read(_seconds: float | None = None) -> int:
            self.wait()
            if held.version < 0:
                with suppress(Deadline):
                    self.wait(lambda: held.version >= 0, _OFFER_TIMEOUT)
            if held.version < 0:
                raise NotFound(name)
            base.copy_(held.values)
            self._versions[name] = held.version
            return held.version

        held, self._versions[name] = self.job.parameters[name], -1
        if create and held.version < 0 and known and all(known):
            self.wait()
            if held.version < 0:
                held.version, held.values, held.pushes = 0, base.clone(), {}
        if create and known and all(known) and held.version == 0 and torch.equal(base, held.values):
            self._versions[name] = 0
            return SimpleNamespace(wait=lambda _seconds=None: 0, done=lambda: True)
        call = (
            self._push(name, base, base.clone(), close) if create and held.version < 0 else SimpleNamespace(wait=read)
        )
        return call if async_op else call.wait()

    def merge(
        self,
        base: torch.Tensor,
        sent: torch.Tensor,
        *,
        name: str,
        learning_rate: float,
        momentum: float,
        weight: float = 1.0,
        codec: str,
    ) -> Any:
        def close(held: Parameters, pushes: list[Any]) -> None:
            assert {rule for _, _, rule in pushes} == {(learning_rate, momentum)}
            mean = sum(change * share for change, share, _ in pushes) / (sum(share for _, share, _ in pushes) or 1)
            held.momentum = momentum * held.momentum + mean
            held.values = held.values - learning_rate * (mean + momentum * held.momentum)

        held = self.job.parameters[name]
        assert held.version > self._versions[name] or torch.equal(base, held.values), f"the rank has changed {name}"
        return self._push(name, base, (base - sent, weight, (learning_rate, momentum)), close)

    link_rate = 0
    oldest_release = 5  # of the job

    def require_release(self, release: int) -> bool:
        return release <= self.oldest_release

    def measure_link(self, size: int) -> int:
        return self.link_rate

    def pin_aggregators(self) -> None:
        pass

    def announce_model(self, parameters: int, *, merges: bool) -> None:
        pass

    def release_base(self, name: str) -> None:
        self._versions.pop(name, None)


class Communicator:
    """Of two ranks."""

    def __init__(self, ranks: list[int], *, name: str, timeout: float = TIMEOUT):
        self._own: Rank = _local.rank
        self._members = [self._own.job.ranks[rank] for rank in ranks]
        self._key, self._timeout = (name, *self._members), timeout

    def __enter__(self) -> Communicator:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def set_timeout(self, timeout: None) -> None:
        self._timeout = TIMEOUT

    def send(self, array: Any, peer: int) -> None:
        self._own.wait()
        self._own.job.messages[self._key, self._members[peer]].append(bytes(_bytes(array)))

    def receive(self, array: Any, peer: int) -> None:
        messages = self._own.job.messages[self._key, self._own]
        self._own.wait(lambda: messages or self._members[peer].has_ended, self._timeout)
        if not messages:
            raise Removed(f"rank {self._members[peer].rank} has ended")
        _bytes(array)[:] = messages.popleft()


def _bytes(array: Any) -> memoryview:
    return memoryview(array.numpy() if isinstance(array, torch.Tensor) else array).cast("B")


class GroupCheckpoint:
    """Is due at every fourth question."""

    has_newer_base = False

    def __init__(self, group: Rank):
        self._path, self._questions = group.job.folder / "checkpoint", 0

    def is_due(self) -> bool:
        self._questions += 1
        return self._questions >= 4

    def write(self, progress: int, state: dict[str, Any]) -> None:
        self._questions = 0
        write_state(self._path, {"progress": progress, "state": state}, flush=False)

    def start_write(self, progress: int, state: dict[str, Any], *_: Any) -> None:
        self.write(progress, state)

    def record_exchange(self, *_: Any) -> None:
        """No worker reads it."""

    def write_final(self, progress: int, state: dict[str, Any]) -> None:
        _local.rank.wait()
        self.write(progress, state)
        _local.rank.wait()

    def read_newest(self) -> tuple[int, dict[str, Any]] | None:
        found = read_state(self._path) if self._path.exists() else None
        return (found["progress"], found["state"]) if found else None
