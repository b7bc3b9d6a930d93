"""An elastic job on unequal machines, in plain PyTorch and in virtual time. The product's policy plans each cycle.

The aggregators have a fast link, and downlinks are five times as fast as uplinks. The rounds follow
docs/internals/elastic.md. A time of 1 is a step of the fastest machine with the largest batch.
"""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import torch
from candidates import CODECS, ELEMENTS, OVERHEAD_STEPS, STEP_SECONDS
from stacked import BLOCK, Stack
from torch import Tensor
from workloads import rate_factor

from nexus.elastic import LinkClass, Role
from nexus.torch.core.exchange import policy
from nexus.torch.elastic import roles

DEFAULTS = policy.Overrides()
DOWNLINK_FACTOR, AGE_MAX, MAIN_SHARE = 5, 4, 0.7

Weigh = Callable[[float, float], float]


class Machine(NamedTuple):
    """batch: a multiple of the smallest one. ratio: the time in which its uplink carries the model in float32."""

    step_time: float
    batch: int
    ratio: float
    number: int = 0  # chooses its samples

    @property
    def speed(self) -> float:
        return self.batch / self.step_time

    @property
    def link_rate(self) -> int:
        return round(4 * ELEMENTS / (self.ratio * STEP_SECONDS))


class Push(NamedTuple):
    sent: Tensor  # the values that the aggregator gets
    steps: int  # of the rank, when it left


class Copy:
    """One fragment of a rank's model."""

    def __init__(self, values: Tensor):
        self.values, self.base = values, values.clone()
        self.version = self.round = self.steps = 0  # of the base; of the last push
        self.recent_steps = deque[int](maxlen=policy.RECENT_CYCLES)
        self.push: Push | None = None
        self.answer: tuple[Tensor, int] | None = None


class Rank:
    def __init__(self, machine: Machine, stack: Stack, fragments: int):
        self.machine, self.stack = machine, stack
        blocks = torch.arange(stack.values.shape[2] // BLOCK).tensor_split(fragments)
        self.copies = [Copy(part) for part in stack.values[:, 0].split([BLOCK * len(some) for some in blocks], 1)]
        self.role = Role.PROMPT
        self.steps = self.credit = 0
        self.uplink_free = self.downlink_free = 0.0
        self.is_waiting = False

    @property
    def pushes(self) -> list[Push]:
        return [copy.push for copy in self.copies if copy.push]


class Shard:
    """Merges one fragment. Late pushes stay in the sum until the next round closes."""

    def __init__(self, values: Tensor):
        self.values = values.clone()
        self._sum, self._velocity, self._residual = (torch.zeros_like(values) for _ in range(3))
        self._weight = 0.0
        self.version = self.closed = 0
        self.seats: dict[Rank, int] = {}  # the ranks in the open round, with the number that they gave it

    def add(self, change: Tensor, weight: float) -> None:
        self._sum.add_(change, alpha=weight)
        self._weight += weight

    def close(self, codec: str, rate: float, momentum: float) -> None:
        self.closed = max(self.seats.values())
        self.seats = {}
        if not self._weight:
            return
        mean = self._sum / self._weight
        self._velocity.mul_(momentum).add_(mean)
        self._residual.add_(mean.add_(self._velocity, alpha=momentum), alpha=rate)
        change = CODECS[codec](self._residual)
        self._residual -= change
        self.values = self.values + change
        self.version += 1
        self._sum.zero_()
        self._weight = 0.0


class Job:
    """Trains for ``length``, and then merges. The schedule of the learning rate follows the time."""

    def __init__(self, ranks: list[Rank], length: int, weigh: Weigh = roles.weigh_late):
        self._ranks, self._length, self._weigh = sorted(ranks, key=lambda rank: rank.machine.ratio), length, weigh
        self.shards = [Shard(copy.values) for copy in ranks[0].copies]
        self.now = 0.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._serials = itertools.count()
        self._opened = self._closing = 0
        self._outer_steps: dict[int, tuple[float, float]] = {}  # by round
        self._plan: roles.Plan | None = None
        # The training has as many batches as its prompt ranks can train. Fewer batches may have fewer prompt ranks.
        for _ in ranks:
            self._plan = None
            self._replan()

    def run(self) -> None:
        for rank in self._ranks:
            self._serve(rank)
        while not self._closing or min(shard.closed for shard in self.shards) <= self._closing - len(self.shards):
            self.now, _, action = heapq.heappop(self._events)
            action()

    def _at(self, time: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time, next(self._serials), action))

    # ---- the coordinator ----

    @property
    def plan(self) -> roles.Plan:
        assert self._plan
        return self._plan

    def _count_delivery(self, machine: Machine) -> float:
        """Returns the time of a merge. Its fragment shares the link with another one."""
        share = policy.CODEC_SHARES[self.plan.choice.codec] * (1 + 1 / DOWNLINK_FACTOR)
        return OVERHEAD_STEPS + share * machine.ratio * min(policy.FRAGMENTS_IN_FLIGHT / len(self.shards), 1)

    def _describe(self, machine: Machine) -> LinkClass:
        exchange = len(self.shards) * self._count_delivery(machine) if self._plan else 0
        seconds = machine.step_time * STEP_SECONDS
        return LinkClass(
            machine.link_rate, 1, machine.batch / seconds, exchange * STEP_SECONDS, seconds, machine.batch, cores=8
        )

    def _replan(self) -> None:
        speed = sum(rank.machine.speed for rank in self._ranks if rank.role is Role.PROMPT)
        rate_share = rate_factor(self.now, self._length) if self.now > self._length / 20 else 1
        training = policy.Measurements(
            0, ELEMENTS, len(self.shards), True, speed * self.now, speed * self._length, rate_share=rate_share
        )
        classes = [self._describe(rank.machine) for rank in self._ranks]
        plan = self._plan = roles.make_plan(DEFAULTS, classes, training, self._plan)
        for rank in self._ranks:
            rank.role = Role(sum(rank.machine.link_rate < rate for rate in (plan.prompt_rate, plan.late_rate)))

    @property
    def _ranks_wait(self) -> bool:
        return not self.plan.choice.overlap and self.plan.choice.every < policy.STEADY_STEPS

    @property
    def _is_near_end(self) -> bool:
        remaining_steps = (self._length - self.now) * STEP_SECONDS / self.plan.measurements.step_seconds
        return 0 < self.plan.choice.last_steps > remaining_steps

    def _list_expected(self) -> list[Rank]:
        prompt = sorted((rank for rank in self._ranks if rank.role is Role.PROMPT), key=lambda rank: rank.machine)
        speeds = list(itertools.accumulate(rank.machine.speed for rank in prompt))
        usual = next(rank for rank, speed in zip(prompt, speeds, strict=True) if speed >= MAIN_SHARE * speeds[-1])
        cycle = self.plan.choice.every * self.plan.measurements.step_seconds / STEP_SECONDS
        longest = 1.25 * usual.machine.step_time if self._ranks_wait else max(2 * usual.machine.step_time, cycle / 4)
        return [rank for rank in prompt if self._closing or rank.machine.step_time <= longest]

    def _find_round(self, fragment: int) -> int:
        """Returns the newest round of a fragment, or a number below 1."""
        return self._opened - (self._opened - 1 - fragment) % len(self.shards)

    # ---- a rank ----

    def _step(self, rank: Rank) -> None:
        rank.stack.step(min(self.now - rank.machine.step_time, self._length - 0.5), rank.machine.batch)
        rank.steps += 1
        rank.credit = min(rank.credit, self._every - 1) + rank.machine.batch * len(self.shards)
        self._serve(rank)

    @property
    def _every(self) -> int:
        return round(self.plan.choice.every * self.plan.step_size)

    def _serve(self, rank: Rank) -> None:
        """Applies results, starts pushes, and then waits or makes the next step."""
        for copy in rank.copies:
            if copy.answer and copy.push:
                copy.base, copy.version = copy.answer
                copy.values += copy.base - copy.push.sent
                copy.answer = copy.push = None
        if self.now >= self._length and not self._closing:
            self._closing = self._opened = self._opened + len(self.shards)
        while len(rank.pushes) < policy.FRAGMENTS_IN_FLIGHT and (fragment := self._choose_fragment(rank)) is not None:
            self._send(rank, fragment)
        steps_ahead = 2 if len(self.shards) <= policy.FRAGMENTS_IN_FLIGHT else 0
        is_ahead = any(rank.steps - push.steps >= steps_ahead for push in rank.pushes)
        rank.is_waiting = bool(self._closing) or (self._ranks_wait and is_ahead and rank.role is Role.PROMPT)
        if not rank.is_waiting:
            self._at(
                self.now + rank.machine.step_time, partial(self._serve if rank.role is Role.IDLE else self._step, rank)
            )

    def _choose_fragment(self, rank: Rank) -> int | None:
        owed = [number for number, copy in enumerate(rank.copies) if copy.round < self._find_round(number)]
        following = self._opened % len(self.shards)
        may_open = rank.role is Role.PROMPT and rank.credit >= self._every and not rank.copies[following].push
        if may_open and not owed and not self._closing:
            self._opened += 1
            if following == len(self.shards) - 1 and not self._is_near_end:
                self._replan()
            return following
        free = [number for number in owed if not rank.copies[number].push]
        return min(free, key=self._find_round if self._closing else lambda one: rank.copies[one].round, default=None)

    def _send(self, rank: Rank, fragment: int) -> None:
        copy, number, choice = rank.copies[fragment], self._find_round(fragment), self.plan.choice
        steps = rank.steps - copy.steps
        weight: float = 0 if self._is_near_end else steps * rank.machine.batch
        codec = choice.codec if rank.role is Role.PROMPT else roles.choose_late_codec(DEFAULTS)
        if rank.role is Role.IDLE or (rank.role is Role.LATE and self._closing):
            copy.values.copy_(copy.base)
            weight = 0
        elif rank.role is Role.LATE:
            passed_cycles = (number - (copy.round or number)) // len(self.shards)
            weight = self._weigh(weight, max(passed_cycles, roles.count_late_cycles(self.plan, rank.machine.link_rate)))
        if weight and number not in self._outer_steps:
            outer_step = choice.outer_lr, choice.outer_momentum
            self._outer_steps[number] = policy.fit_to_cycle(DEFAULTS, *outer_step, steps, copy.recent_steps)
        change = CODECS[codec](copy.values - copy.base) if weight else torch.zeros_like(copy.base)
        copy.recent_steps.append(steps)
        copy.push, copy.round, copy.steps = Push(copy.base + change, rank.steps), number, rank.steps
        rank.credit = max(rank.credit - self._every, 0)
        rank.uplink_free = max(rank.uplink_free, self.now) + bool(weight) * self._count_time(rank, codec)
        self._at(rank.uplink_free + OVERHEAD_STEPS / 2, partial(self._receive, rank, fragment, change, weight))

    def _count_time(self, rank: Rank, codec: str) -> float:
        return policy.CODEC_SHARES[codec] * rank.machine.ratio / len(self.shards)

    # ---- the aggregators ----

    def _receive(self, rank: Rank, fragment: int, change: Tensor, weight: float) -> None:
        shard, copy = self.shards[fragment], rank.copies[fragment]
        if shard.version - copy.version <= AGE_MAX:
            shard.add(change, weight)
        if copy.round <= shard.closed:
            self._answer(rank, fragment)
            return
        expected = self._list_expected()
        if not shard.seats:
            grace = max(3 * self._count_delivery(other.machine) + 2 * other.machine.step_time for other in expected)
            self._at(self.now + grace, partial(self._close, fragment, shard.closed))
        shard.seats[rank] = copy.round
        if all(other in shard.seats for other in expected):
            self._close(fragment, shard.closed)

    def _close(self, fragment: int, closed: int) -> None:
        """Closes the round that follows the round ``closed``, unless that is done."""
        shard, choice = self.shards[fragment], self.plan.choice
        if shard.closed != closed:
            return
        seats = shard.seats
        shard.close(choice.codec, *self._outer_steps.get(max(seats.values()), (choice.outer_lr, choice.outer_momentum)))
        for rank in seats:
            self._answer(rank, fragment)

    def _answer(self, rank: Rank, fragment: int) -> None:
        shard, copy = self.shards[fragment], rank.copies[fragment]
        time = (shard.version - copy.version) * self._count_time(rank, self.plan.choice.codec)
        rank.downlink_free = (
            max(rank.downlink_free, self.now) + min(time, self._count_time(rank, "none")) / DOWNLINK_FACTOR
        )
        answer = shard.values, shard.version

        def arrive() -> None:
            copy.answer = answer
            if rank.is_waiting:
                self._serve(rank)

        self._at(rank.downlink_free + OVERHEAD_STEPS / 2, arrive)
