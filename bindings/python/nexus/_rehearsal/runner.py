"""Runs the jobs of one trial, causes a stop or a drain, and collects the records."""

from __future__ import annotations

import re
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from nexus._rehearsal import plan, records, specs
from nexus._rehearsal.cluster import Cluster, CommandError, Spec
from nexus._rehearsal.plan import Plan
from nexus._rehearsal.report import Report
from nexus._rehearsal.trial import Trial

_LINES_QUOTED = 8
_TRACEBACK = re.compile(r"Traceback \(most recent call last\):\n(?:(?:\[\w+\]: )? .*\n)+(?P<error>.*)")
#: These errors only say that another process has failed.
_OF_LAUNCHERS = re.compile("ChildFailedError|CalledProcessError|SignalException")
#: The attempts of a resumed job count from here.
_RESUMED_ATTEMPT = 100
#: After a baseline of so many seconds, the user is told how long the rest may take.
_LONG_S = 120
#: A trial is stopped after so many times the expected steps. Early stopping may come much later than in the baseline.
_STEPS_FACTOR_MAX = 10

_Detail = dict[str, Any]  # as ``nexus job show --json`` prints it


def _describe_progress(detail: _Detail, steps: int, wanted: int) -> str:
    job = detail["job"]
    if job["phase"] != "running":
        return f"{job['phase']}: {job['message']}" if job["message"] else str(job["phase"])
    if preparing := [task["reason"] for task in detail["tasks"] if task["preparing"]]:
        return str(preparing[0])
    if not steps:
        return "starting"
    return f"step {steps} of about {wanted}" if wanted else f"step {steps}"


def _quote_error(log: str) -> str:
    """Returns the lines that end with the program's exception, or else the last ones."""
    errors = [found for found in _TRACEBACK.finditer(log) if not _OF_LAUNCHERS.search(found["error"])]
    text = log[: errors[-1].end()] if errors else log
    lines = [line.rpartition("\r")[2] for line in text.replace("\r\n", "\n").split("\n")]
    return "".join(f"\n{line[:300]}" for line in [line for line in lines if line.strip()][-_LINES_QUOTED:])


class Runner:
    """``rank_steps`` is what a rank is expected to make; 0: that is not known yet."""

    def __init__(self, cluster: Cluster, report: Report, folder: Path):
        self._cluster, self._report, self._folder = cluster, report, folder
        self.rank_steps = 0
        self.trials: list[Trial] = []

    def wait_until_running(self, job: str) -> str:
        """Returns the worker of its rank."""
        while not (detail := self._cluster.show(job))["job"]["ended_ms"]:
            if detail["tasks"][0]["phase"] == "running":
                return str(detail["tasks"][0]["runs"][-1]["worker_name"])
            self._report.show_progress(job, _describe_progress(detail, 0, 0))
            time.sleep(0.3)
        raise CommandError(f"job {job} has ended: {detail['job']['message']}", 1)

    def _cause_fault(self, trial: Trial, detail: _Detail) -> None:
        if trial.fault == "stop":
            self._cluster.call("job", "stop", detail["job"]["id"])
        else:
            self._cluster.drain(detail["tasks"][trial.victim]["runs"][-1]["worker_name"])

    def _wait(self, trial: Trial, job: str) -> _Detail:
        has_caused_fault = has_warned = False
        training_since = 0.0
        with closing(self._cluster.follow(job)) as follower:
            while not (detail := self._cluster.show(job))["job"]["ended_ms"]:
                self._report.show_progress(job, _describe_progress(detail, follower.steps, self.rank_steps))
                if follower.is_ready and not has_caused_fault:
                    has_caused_fault = True
                    self._cause_fault(trial, detail)
                if follower.steps > _STEPS_FACTOR_MAX * self.rank_steps > 0 and not trial.error:
                    trial.error = (
                        f"a rank has made {follower.steps} steps instead of about {self.rank_steps}, and was "
                        "stopped. Perhaps the condition that ends its loop is never met"
                    )
                    self._cluster.call("job", "stop", job)
                if not follower.steps:
                    training_since = time.monotonic()
                if not (self.rank_steps or has_warned) and time.monotonic() > training_since + _LONG_S:
                    has_warned = True
                    self._report.say(
                        "a rehearsal takes about five times as long as this baseline. To end sooner, press "
                        "Ctrl-C, and give the program arguments that make its training short"
                    )
                follower.news.wait(1)
                follower.news.clear()
        return detail

    def _collect(self, trial: Trial, detail: _Detail, first_attempt: int) -> str:
        """Adds the records and the logs of a job to the trial. Returns the log that best explains a failure."""
        job, explanation = detail["job"]["id"], ""
        for task in detail["tasks"]:
            for run in task["runs"]:
                log = self._cluster.read_log(job, task["rank"], run["attempt"])
                processes, damaged = records.decode(log, task["rank"], first_attempt + run["attempt"])
                text = trial.logs[f"{job}-rank-{task['rank']}-attempt-{run['attempt']}.log"] = records.remove(log)
                trial.processes += processes
                trial.workers = sorted({*trial.workers, run["worker_name"]})
                if damaged and not run["counted"]:
                    trial.error = trial.error or f"the log of job {job} has lost records: let the program print less"
                if task["phase"] == "failed" or not explanation:
                    explanation = text
        trial.processes.sort(key=lambda process: (process.rank, process.attempt, process.number))
        return explanation

    def _finish(self, trial: Trial, job: str, wanted_phases: tuple[str, ...], first_attempt: int = 0) -> str:
        """Returns the phase in which the job ends."""
        trial.jobs.append(job)
        detail = self._wait(trial, job)
        explanation = self._collect(trial, detail, first_attempt)
        phase, message = detail["job"]["phase"], detail["job"]["message"]
        if phase not in wanted_phases and not trial.error:
            trial.error = f"job {job} has {phase.replace('_', ' ')}: {message}{_quote_error(explanation)}"
        return str(phase)

    def _resume(self, trial: Trial, wanted: Plan) -> None:
        try:
            job = self._cluster.resume(trial.jobs[-1], f"{plan.VARIABLE}={replace(wanted, fault='').encode()}")
        except CommandError as error:
            if error.is_of_access:
                raise
            trial.error = f"the stopped job cannot be resumed: {error}"
        else:
            self._finish(trial, job, ("succeeded",), _RESUMED_ATTEMPT)

    def _fetch_model(self, trial: Trial) -> None:
        path = self._folder / "model.safetensors"  # each trial replaces it
        self._report.show_progress(trial.jobs[-1], "downloading the model")
        try:
            self._cluster.call("job", "model", trial.jobs[-1], path)
            trial.model = path
        except CommandError as error:
            trial.model_error = str(error)

    def run(self, name: str, spec: Spec) -> Trial:
        wanted = Plan.decode(spec["env"][plan.VARIABLE])
        trial = Trial(name, wanted.fault, not wanted.is_baseline and specs.is_elastic(spec), wanted.victim)
        self.trials.append(trial)
        began = time.monotonic()
        phases = ("succeeded", "cancelled") if wanted.fault == "stop" else ("succeeded",)
        phase = self._finish(trial, self._cluster.submit(spec), phases)
        self._cluster.undrain()
        if phase == "cancelled" and not trial.error:
            self._resume(trial, wanted)
        trial.seconds = time.monotonic() - began
        if trial.has_fact("joined") and not trial.error:
            self._fetch_model(trial)
        return trial
