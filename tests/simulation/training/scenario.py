"""What a seed chooses."""

import random
from dataclasses import dataclass, field

#: Each fragment of the model has so many counters. A step adds UNIT to one of them, in each fragment.
SLOTS = 512
#: The mean of one to four ranks is a whole number.
UNIT = 12

LOOPS = ("two lines", "explicit", "framework", "steps", "stream")
#: Of the loop "steps": methods of the script.
STYLES = ("reader", "own steps", "counter", "progress")
#: How often each fault is drawn. faults.py says what it does.
FAULTS = {
    "kill": 5,
    "stall": 4,
    "freeze": 2,
    "cut": 2,
    "drain": 2,
    "lose_worker": 3,
    "kill_nodes": 1,
    "lose_disks": 1,
    "stop": 2,
    "fail": 2,
}
#: After these the job is resumed.
ENDINGS = ("stop", "fail")


@dataclass
class Machine:
    step_s: float = 0.1
    bytes_per_s: int = 0  # of its uplink; 0: no limit
    delay_s: float = 0.001
    joins_at_s: float = 0.0
    batch_sizes: tuple[int, ...] = (1,)  # its starts take them in turn, as on other cards


@dataclass
class Fault:
    """Strikes a rank so many calls after a moment.

    A moment is "start", "epoch" (the end of one), "end" (of the loop), or the number of steps of all ranks.
    """

    kind: str
    rank: int
    moment: str | int
    calls: int = 0
    seconds: float = 1.0
    attempt: int = 0  # it spares the earlier ones


@dataclass
class Scenario:
    seed: int
    is_elastic: bool
    machines: list[Machine]
    loop: str = "two lines"
    style: str = "own steps"
    accumulated: int = 1  # batches in a step
    processes: int = 1  # of each rank
    epochs: int = 2
    batches: int = 24  # of an epoch, if each has one sample
    fragments: int = 2
    test_s: float = 0.0  # after each epoch
    thaws: bool = False  # a frozen parameter trains from the second epoch on
    options: dict = field(default_factory=lambda: {"every": 4, "outer_lr": 1, "outer_momentum": 0, "codec": "none"})
    has_hub: bool = False  # a worker without a rank has the aggregator in use
    min_ranks: int = 1  # of an elastic job
    faults: list[Fault] = field(default_factory=list)
    environment: dict = field(default_factory=dict)

    @property
    def total(self):
        return self.epochs * self.batches

    @property
    def step_batches(self):
        return self.accumulated * self.processes

    @property
    def batch_sizes(self):
        return sorted({size for machine in self.machines for size in machine.batch_sizes})

    @property
    def counts_own_steps(self):
        return self.loop == "steps" and self.style == "own steps"

    @property
    def has_one_clock(self):
        """Whether each rank makes all steps of the script."""
        return self.loop in ("two lines", "stream", "steps") and not self.counts_own_steps

    @property
    def runs_without_nexus(self):
        return self.has_one_clock and not (self.loop == "steps" and self.style == "progress")

    @property
    def is_lossless(self):
        return self.options.get("codec") == "none"

    @property
    def takes_plain_means(self):
        return self.is_lossless and self.options.get("outer_momentum") == 0


def _draw_options(chance):
    every = chance.choice([None, 1, 2, 3, 5, 8, 20])
    options = {"every": every, "overlap": chance.randrange(every) if every else None, "codec": "none"}
    mean = {**options, "outer_lr": 1, "outer_momentum": 0}
    momentum = {**options, "outer_lr": 0.7, "outer_momentum": 0.5}
    return chance.choices([mean, momentum, {}], [6, 1, 1])[0]


def _draw_fault(chance, scenario):
    total = scenario.total
    moments = ["start", 1, chance.randint(1, total), "epoch", total - chance.randint(1, 5), total, "end"]
    return Fault(
        kind=chance.choices(list(FAULTS), FAULTS.values())[0],
        rank=chance.choice([0, *range(len(scenario.machines))]),
        moment=chance.choices(moments, [1, 1, 5, 1, 2, 1, 2])[0],
        calls=chance.randrange(chance.choice([1, 10, 100])),
        seconds=chance.choices([0.5, 3, 8, 20, 45], [3, 3, 3, 2, 1])[0],
    )


def _draw_batch_sizes(chance, scenario):
    """With these lengths, the batches of an epoch tell their size."""
    scenario.batches = chance.choice([25, 48, 70])
    for machine in scenario.machines:
        machine.batch_sizes = tuple(chance.choices([1, 2, 3, 4, 6], k=chance.choice([1, 2])))


def _draw_unequal_links(chance, scenario):
    """The ranks get uplinks that differ by up to 30 times. The aggregators have a fast link."""
    scenario.fragments = max(scenario.fragments, 2)  # a smaller model needs no bandwidth
    scenario.has_hub = True
    model_s = min(machine.step_s for machine in scenario.machines) * chance.choice([1, 4, 16])
    for machine in scenario.machines:
        exchange_s = min(model_s * chance.choice([1, 1, 3, 10, 30]), 3)  # two of them fit in the grace of a stop
        machine.bytes_per_s = round(4 * SLOTS * scenario.fragments / exchange_s / (1 if scenario.is_lossless else 4))


def draw(engine, seed, processes=1):
    chance = random.Random(f"{engine} {seed}")
    is_elastic = engine == "elastic"
    step_s = chance.choice([0.02, 0.1, 0.4])
    has_slow_links = chance.random() < 0.3
    machines = [
        Machine(
            step_s=step_s * chance.choice([1, 1, 1.25, 2, 5]),
            bytes_per_s=chance.choice([0, 5_000, 30_000]) if has_slow_links else 0,
            delay_s=chance.choice([0.0002, 0.005, 0.04]),
            joins_at_s=step_s * chance.choice([0, 0, chance.randrange(60)]) if is_elastic and rank else 0,
        )
        for rank in range(chance.choice([1, 2, 2, 2, 3, 3, 4]))
    ]
    scenario = Scenario(
        seed,
        is_elastic,
        machines,
        loop=chance.choices(LOOPS, [4, 3, 2, 1, 1])[0],
        epochs=chance.randint(1, 3),
        batches=chance.choice([12, 24, 36]),
        fragments=chance.randint(1, 3),
        test_s=chance.choice([0, 0, 0.3, 3]),
        thaws=chance.random() < 0.2,
        options=_draw_options(chance),
        has_hub=chance.random() < 0.5,
        min_ranks=min(chance.choice([1, 1, 2]), len(machines)),
    )
    scenario.faults = [_draw_fault(chance, scenario) for _ in range(chance.choice([0, 1, 1, 1, 2, 2, 3]))]
    if processes > 1:
        scenario.processes, scenario.loop = processes, "two lines"
        scenario.batches *= processes
        scenario.accumulated = random.Random(f"accumulated {seed}").choice([1, 1, 2, 3])
    elif is_elastic and scenario.loop not in ("steps", "stream") and seed % 3 == 0:
        _draw_batch_sizes(random.Random(f"batches {seed}"), scenario)
    elif scenario.loop in ("two lines", "stream"):
        scenario.accumulated = random.Random(f"accumulated {seed}").choice([1, 1, 2, 3])
    scenario.style = STYLES[seed % len(STYLES)]
    if is_elastic and seed % 10 in (3, 4):
        _draw_unequal_links(random.Random(f"links {seed}"), scenario)
    return scenario
