"""Checks the models that a script tests, and the one that it loads at its end, such as its best one."""

from __future__ import annotations

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import NAME_THE_STATE, Finding, failed, not_judged, passed
from nexus._rehearsal.trial import Trial

_KEEP_THE_BEST = f"Keep the best weights in a variable; or {NAME_THE_STATE}"


def _find_tested_step(trial: Trial) -> int | None:
    """Returns the step of a rank after which the script has tested the model that it loads at its end."""
    loaded = (trial.list_attempts(0) or trial.leaders)[-1].loaded
    for process in trial.leaders:
        earlier = sum(len(one.steps) for one in trial.list_attempts(process.rank) if one.attempt < process.attempt)
        for evaluation in process.evaluations:
            if evaluation.weights == loaded:
                return earlier + evaluation.step
    return None


def check_final_weights(comparison: Comparison) -> Finding:
    """For a script that loads weights after its last step."""
    trial = comparison.trial
    wanted, found = _find_tested_step(comparison.calm), _find_tested_step(trial)
    if wanted is None:
        return not_judged("the rehearsal has seen no test of the weights with which the script ends")
    without = f"Without the fault, it loads the weights that it has tested after step {wanted}"
    if found is None:
        return failed(f"the script ends with weights that it has not tested in the training. {without}", _KEEP_THE_BEST)
    text = f"the script ends with the weights that it has tested after step {found}"
    fault_step = len(trial.list_attempts(trial.victim)[0].steps)
    if wanted < fault_step <= found:
        return not_judged(
            f"{text}. {without}. It may have forgotten them, or a later test was better by chance",
            f"If its log shows an earlier test that was better: {_KEEP_THE_BEST}",
        )
    return passed(text)
