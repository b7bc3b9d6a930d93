"""The order of the trials, and the checks of each."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from nexus._rehearsal import checks, specs
from nexus._rehearsal.checks import course, evaluations, same_result, weights
from nexus._rehearsal.checks.advice import fit_advice
from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import FAILED, PASSED, Finding, not_judged
from nexus._rehearsal.cluster import Cluster, Spec
from nexus._rehearsal.plan import RANKS, Plan
from nexus._rehearsal.report import Report
from nexus._rehearsal.runner import Runner
from nexus._rehearsal.trial import Trial

_NAMES = {"kill": "kill", "stop": "resume", "drain": "drain"}  # of the trial with each fault
#: As shares of a rank's steps. A kill follows the first epoch of two, and a stop more epochs than a usual patience.
_FAULT_AT = {"kill": 0.6, "stop": 0.8, "drain": 0.4}
_ELASTIC_FAULT_AT = {"kill": 0.4, "stop": 0.7, "drain": 0.4}  # its ranks differ in their steps
_CYCLES_AFTER_FAULT = 3  # a stopped rank trains on to an exchange
_EXCHANGES_MIN = 16  # in the steps of the baseline
_SHARED_GPUS = (
    "The cluster has no room for two ranks, so they have shared their GPUs. If the memory of these is too "
    "small for that, use a smaller batch or model. NCCL cannot connect such ranks"
)


class Rehearsal:
    """One call of the command."""

    def __init__(self, cluster: Cluster, runner: Runner, report: Report, spec: Spec):
        self._cluster, self._runner, self._report, self._spec = cluster, runner, report, spec
        self._shares_gpus = False
        self._failed_when_calm: set[str] = set()

    def _add(self, trial: Trial, check: str, finding: Finding) -> None:
        self._report.add(trial.name, check, fit_advice(finding, trial))

    def _add_course(self, trial: Trial, finding: Finding) -> bool:
        """Returns whether the trial can be compared."""
        if trial.error and self._shares_gpus and not trial.fault:
            finding = replace(finding, advice=_SHARED_GPUS)
        self._add(trial, "job", finding)
        self._report.add_warnings(trial, trial.warnings)
        return finding.result == PASSED

    def _compare(self, comparison: Comparison, names: Sequence[str] = tuple(checks.WITH_BASELINE)) -> None:
        trial = comparison.trial
        for name in names:
            if name in self._failed_when_calm:
                finding = not_judged("it has failed without a fault")
            else:
                finding = checks.compare(name, comparison)
            if finding.result == FAILED and trial is comparison.calm:
                self._failed_when_calm.add(name)
            self._add(trial, name, finding)

    def _make_room(self, baseline: Trial) -> None:
        """Lets two ranks share what one has had, if the cluster has no more room."""

        def fits() -> bool:
            return self._cluster.would_start(specs.make_pair(self._spec, "calm", Plan()))

        if fits():
            return
        self._spec = specs.halve(self._spec)
        if not self._spec["resources"]["gpus"] or fits():
            return
        holder = self._cluster.submit(specs.make_holder(self._spec, 1800 + 30 * baseline.seconds))
        worker = self._runner.wait_until_running(holder)
        self._spec = specs.share_gpus(self._spec, holder, worker)
        self._shares_gpus = True
        self._report.say(f"the cluster has no GPUs for a second rank, so both ranks use the same ones on {worker}")

    def _check_kill(self, comparison: Comparison, calm_plan: Plan) -> None:
        calm = again = comparison.calm
        killed = comparison.trial
        self._compare(comparison, ["model"])  # the next trial replaces the file
        if not same_result.is_identical(calm, killed):
            again = self._runner.run("again", specs.make_pair(self._spec, "again", calm_plan, calm.workers))
            if not self._add_course(again, course.check_calm(again)):
                return
        finding = same_result.check_same_result(calm, killed, again)
        self._add(killed, "same result", finding)
        if finding.result not in (PASSED, FAILED):
            self._compare(comparison, [name for name in checks.WITH_BASELINE if name != "model"])

    def _try_fault(self, baseline: Trial, calm: Trial, calm_plan: Plan, fault: str, victim: int) -> None:
        share = (_ELASTIC_FAULT_AT if calm.is_elastic else _FAULT_AT)[fault]
        latest_step = max(calm.rank_steps - _CYCLES_AFTER_FAULT * calm_plan.every, 0.4 * calm.rank_steps)
        is_repeatable = calm_plan.is_repeatable and fault == "kill"
        wanted = replace(
            calm_plan,
            is_repeatable=is_repeatable,
            fault=fault,
            victim=victim,
            fault_step=max(int(min(share * calm.rank_steps, latest_step)), 2),
        )
        workers = calm.workers if is_repeatable else ()  # another machine may compute other bits
        trial = self._runner.run(_NAMES[fault], specs.make_pair(self._spec, _NAMES[fault], wanted, workers))
        if not self._add_course(trial, course.check_fault(calm, trial)):
            if is_repeatable and (cause := same_result.explain_failed_restart(calm, trial)):
                self._add(trial, "same result", cause)
            return
        comparison = Comparison(baseline, calm, trial)
        if is_repeatable:
            self._check_kill(comparison, calm_plan)
        else:
            self._add(trial, "weights", weights.check_continuity(comparison))
            self._compare(comparison)
        if calm.leaders[0].loaded:
            self._add(trial, "final weights", evaluations.check_final_weights(comparison))

    def run(self, faults: Sequence[str], victim: int) -> None:
        baseline = self._runner.run("baseline", specs.make_baseline(self._spec))
        if not self._add_course(baseline, course.check_baseline(baseline)):
            self._skip(["two ranks", *map(_NAMES.__getitem__, faults)], "there is no baseline")
            return
        self._runner.rank_steps = baseline.rank_steps
        self._make_room(baseline)
        calm_plan = Plan(
            every=max(baseline.rank_steps // _EXCHANGES_MIN, RANKS),
            is_repeatable="kill" in faults and not specs.is_elastic(self._spec),
        )
        calm = self._runner.run("two ranks", specs.make_pair(self._spec, "calm", calm_plan))
        if not self._add_course(calm, course.check_calm(calm)):
            self._skip([_NAMES[fault] for fault in faults], "the job fails without a fault")
            return
        self._runner.rank_steps = calm.rank_steps
        self._compare(Comparison(baseline, calm, calm))
        for name, check in checks.ONLY_WHEN_CALM.items():
            self._add(calm, name, check(Comparison(baseline, calm, calm)))
        for fault in faults:
            self._try_fault(baseline, calm, calm_plan, fault, victim)

    def _skip(self, trials: Sequence[str], reason: str) -> None:
        for name in trials:
            self._report.add(name, "job", not_judged(reason))
