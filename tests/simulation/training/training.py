"""Runs the jobs of one scenario, strikes their ranks, and records what happens."""

import logging
import math
import signal
import sys
import traceback
from dataclasses import dataclass
from typing import NamedTuple

from training import faults, followers, packages, world
from training.job import Job
from training.kernel import Thread, kernel, never, to_ns
from training.scenario import ENDINGS, SLOTS
from training.system import PythonProcess

LIMIT_S = 900
_SCRIPT = compile(packages.SCRIPT.read_text(), str(packages.SCRIPT), "exec")
#: After so many calls on average, a little time passes, in which messages may arrive.
_CALLS_PER_PAUSE = 25


class Line(NamedTuple):
    time: float
    process: "RankProcess"
    text: str


class Step(NamedTuple):
    time: float
    process: "RankProcess"
    epoch: int
    samples: list
    counts: object  # of the model before this step
    place: tuple  # the script's count of batches, and the steps of its scheduler


class Result(NamedTuple):
    """What a script has after its loop."""

    model: dict
    progress: int
    optimizer_steps: int
    scheduler_steps: int
    count: int | None  # of batches, by the script itself


@dataclass
class Strike:
    kind: str
    process: "RankProcess"
    began: float
    ended: float = math.inf


def _load_script():
    names = {"__name__": "__main__"}
    exec(_SCRIPT, names)  # noqa: S102 (each process needs its own classes)
    return names


class OneMachine:
    """Runs the script without Nexus. It has ``places`` as in ``Step``, and ``end`` is the place after the loop."""

    number, size = 0, 1

    def __init__(self, scenario, batch_size):
        self.batch_size, self.places = batch_size * scenario.processes, []
        names = _load_script()
        script = names["Script"](scenario, lambda: self, names["WITHOUT_NEXUS"])
        self.end = script.loop()[1], script.schedule.last_epoch

    def step(self, model, epoch, samples, place):
        self.places.append((epoch, place))
        return 0

    def test(self):
        pass


class Follower(PythonProcess):
    """A further process of a rank. Its steps, its log and its errors count for the first one."""

    def __init__(self, leader, number, environment):
        self.leader, self.number, self.size, self.batch_size = leader, number, leader.size, leader.batch_size
        self.log, self.on_exception, self.add_gradients = leader.log, leader.on_exception, leader.add_gradients
        self.result = None
        environment = {**environment, "NEXUS_PROCESS": str(number)}
        super().__init__(leader.node, leader.folder, environment, packages.take(bool(leader.job.inherited)))
        leader.training.prepare(self.modules)
        self.main = Thread(self.run, (self._run_script,), process=self)
        self.main.start()

    def _run_script(self):
        _load_script()["Script"](self.leader.job.scenario, lambda: self, self.modules["nexus.torch"]).main()

    def exit(self, status):
        """As a worker does, ends the whole rank if this process has failed."""
        if status and not self.leader.is_stopped:
            kernel.spawn(self.leader.exit, status)
        super().exit(status)

    def kill(self):
        super().exit(-signal.SIGKILL)

    def step(self, *arguments):
        return self.leader.record_step(*arguments)

    def test(self):
        pass

    def end_loop(self, script, progress, count):
        self.result = _read_result(script, progress, count)


def _read_result(script, progress, count):
    model = {name: tensor.clone() for name, tensor in script.model.state_dict().items()}
    steps = script.optimizer.state.get(script.model.counts, {}).get("steps", 0)
    return Result(model, progress, steps, script.schedule.last_epoch, count)


class RankProcess(PythonProcess):
    """One attempt of a rank, and its first process. Its script calls ``step``, ``test`` and ``end_loop``."""

    number = 0

    def __init__(self, training, job, rank):
        self.training, self.job, self.worker = training, job, rank.worker
        self.rank, self.attempt = rank.number, rank.attempt
        sizes = job.scenario.machines[self.rank].batch_sizes
        self.batch_size = sizes[sum(other.rank == self.rank for other in training.processes) % len(sizes)]
        self.is_stopped = self.is_last = False
        self.began, self.ended = kernel.now, math.inf
        self.result = None
        self.exceptions = []
        self.work = []  # the times from which and until which its script has computed
        self.activities = []  # each time and argument of nexus_set_activity
        self.common_progress = 0
        self._armed = []  # each the number of a call, and its fault
        self._calls = 0
        folder = rank.worker.folder / f"rank-{self.rank}"
        environment = {"NEXUS_TASK_FILE": str(folder / "task"), "NEXUS_JOB_ID": job.id, **job.scenario.environment}
        super().__init__(world.add_rank(self.worker.node), folder, environment, packages.take(bool(job.inherited)))
        training.prepare(self.modules)
        self._write_task_file()
        kernel.mailboxes[self.node] = self._take_mail
        self.main = Thread(self.run, (self._run_script,), process=self)
        self.main.start()
        self.leader, self.size = self, job.scenario.processes
        self.add_gradients = followers.GradientSum(self.size).add
        self.followers = [Follower(self, number, environment) for number in range(1, self.size)]
        if self.followers:
            followers.connect(self, self.followers)

    def send_signal(self, number):
        for follower in self.followers if kernel.process is kernel.cluster else ():
            follower.send_signal(number)
        super().send_signal(number)

    def __str__(self):
        return f"{self.job.id} rank {self.rank}.{self.attempt}"

    def _write_task_file(self):
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "task").write_text(
            f"job_id: {self.job.id}\nrank: {self.rank}\nworld: {len(self.job.ranks)}\nattempt: {self.attempt}\n"
            f'agent: "{world.key_of(self.worker.node)}"\nendpoint: tcp://127.0.0.1:1\n'
            f'public_key: "{world.key_of(self.node)}"\nsecret_key: "{world.key_of(self.node)}"\n'
            f"checkpoints: {self.folder / 'checkpoints'}\n"
        )

    def _run_script(self):
        self._compute(kernel.chance.uniform(0.01, 0.5))
        self._reach("start")
        _load_script()["Script"](self.job.scenario, lambda: self, self.modules["nexus.torch"]).main()

    def _take_mail(self, kind, body):
        if kind == "task_join":
            self.worker.tell_view()
        elif kind == "trained":
            self.common_progress = body["common"]
        else:
            self.log(" ".join([body.pop("text"), *(f"{name}: {text};" for name, text in body.items())]))

    def log(self, text):
        self.training.lines.append(Line(kernel.now, self, text))
        self.trace(text)

    def trace(self, text):
        if self.training.is_verbose:
            print(f"{kernel.now:8.3f} {self}: {text}", flush=True)

    def on_exception(self, error):
        self.exceptions.append(error)
        self.trace("".join(traceback.format_exception(error)))

    def exit(self, status):
        if self.status is None:
            self.trace(f"-- ends with {status}")
            self.ended = kernel.now
            world.crash(self.node)
            for follower in self.followers if status else ():
                follower.kill()
        super().exit(status)

    # ---- faults ----

    def _reach(self, moment):
        for fault in list(self.training.faults):
            has_passed = isinstance(moment, int) and isinstance(fault.moment, int) and fault.moment < moment
            if fault.rank == self.rank and fault.attempt <= self.attempt and (fault.moment == moment or has_passed):
                self.training.faults.remove(fault)
                self._armed.append((self._calls + fault.calls, fault))
        self.on_call(f"the moment {moment}")

    def on_call(self, name, arguments=()):
        if kernel.thread is self.main:
            self._calls += 1
            for call, fault in self._armed[:]:
                if call < self._calls:
                    self._armed.remove((call, fault))
                    self.trace(f"-- {fault.kind} for {fault.seconds} s, before {name}")
                    kernel.spawn(self.training.strike, fault, self)
                    kernel.block(never, kernel.now_ns + to_ns(0.002))
        if kernel.chance.random() * _CALLS_PER_PAUSE < 1:
            kernel.block(never, kernel.now_ns + kernel.chance.randrange(1, to_ns(0.002)))
        kernel.handle_signals()
        if name == "nexus_set_activity":
            self.activities.append((kernel.now, arguments[1]))
        elif name == "nexus_round_sent" and not arguments[2]:
            self.training.rejections.append(kernel.now)

    # ---- for the script ----

    def _compute(self, seconds):
        self.work.append((kernel.now, kernel.now + seconds))
        kernel.sleep(seconds)

    def record_step(self, model, epoch, samples, place):
        """Returns the counter of a step: in a fixed job that of its batch, and in an elastic job a new one."""
        scenario, steps = self.job.scenario, self.training.steps
        slot = len(steps) if scenario.is_elastic else epoch * scenario.batches + samples[0]
        assert slot < SLOTS, "the job makes far too many steps"
        steps.append(Step(kernel.now, self, epoch, samples, model.counts.detach().clone(), place))
        self.trace(f"-- counter {slot}: epoch {epoch}, samples {samples}, at {place}")
        return slot

    def step(self, *arguments):
        slot = self.record_step(*arguments)
        self._reach(len(self.training.steps))
        self._compute(self.worker.machine.step_s * kernel.chance.uniform(0.9, 1.1))
        return slot

    def test(self):
        self._reach("epoch")
        self._compute(self.job.scenario.test_s)

    def end_loop(self, script, progress, count):
        self.result = _read_result(script, progress, count)
        self.trace(f"-- has the sum {float(self.result.model['counts'].sum())} after its loop, at progress {progress}")
        self._reach("end")
        self._compute(self.job.scenario.test_s)


class _LogHandler(logging.Handler):
    def handle(self, record):
        if kernel.process.number == 0 or record.levelno >= logging.ERROR:
            kernel.process.log(f"{record.levelname.lower()}: {record.getMessage()}")


class Training:
    """prepare: is called with the modules of each new process."""

    def __init__(self, scenario, folder, prepare, is_verbose):
        self.scenario, self.prepare, self.is_verbose = scenario, prepare, is_verbose
        self.faults = list(scenario.faults)  # whose moment has not come
        self.jobs, self.processes, self.lines, self.steps, self.strikes = [], [], [], [], []
        self.rejections = []  # the times at which a push was too old, or its rank has dropped its change
        self._folder = folder
        sizes = scenario.batch_sizes if scenario.runs_without_nexus else []
        self.judges = {size: OneMachine(scenario, size) for size in sizes}  # before Nexus patches PyTorch

    def _start_process(self, job, rank):
        self.processes.append(RankProcess(self, job, rank))
        return self.processes[-1]

    def strike(self, fault, process):
        job = process.job
        if process.status is not None or (fault.kind in ENDINGS and job is not self.jobs[0]):
            return
        strike = Strike(fault.kind, process, kernel.now)
        self.strikes.append(strike)
        job.cause = "Fault: the simulation has struck a rank"
        getattr(faults, fault.kind)(process, fault.seconds)
        strike.ended = kernel.now
        if all(other.ended <= kernel.now for other in self.strikes):
            job.cause = ""

    def has_struck(self, *kinds):
        return any(strike.kind in kinds for strike in self.strikes)

    def _run_job(self, id, inherited=()):
        job = Job(id, self.scenario, self._folder, self._start_process, inherited)
        self.jobs.append(job)
        kernel.wait(lambda: job.has_ended or kernel.failure, LIMIT_S)
        assert not kernel.failure, kernel.failure
        assert job.has_ended, f"the job does not end: {[str(one) for one in self.processes if one.status is None]}"
        for worker in job.workers:
            worker.crash()
        return job

    def run(self):
        log = logging.getLogger("nexus")
        log.addHandler(_LogHandler())
        log.setLevel(logging.INFO)
        log.setLevel = lambda _: None  # all processes share it
        sys.unraisablehook = lambda event: kernel.process.on_exception(event.exc_value)
        job = self._run_job(packages.FIRST_JOB)
        if job.phase != "succeeded" and self.has_struck(*ENDINGS):
            self._run_job("second-2", job.copies[-1:])
