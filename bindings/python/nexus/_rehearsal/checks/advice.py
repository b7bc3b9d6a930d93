"""Fits the advice after a fault to what the trial shows about the script."""

from __future__ import annotations

import re
from dataclasses import replace

from nexus._rehearsal.checks.finding import FAILED, Finding
from nexus._rehearsal.trial import Trial

_SAVE_ALL = (
    "This script restores itself. It must save the model, the optimizer, the scheduler, the random generators "
    "and the number of its next epoch into the folder checkpoints, and load all of them"
)
_UNRESTORED = re.compile(r"has not restored: (.*?)\. If the training needs it")


def fit_advice(finding: Finding, trial: Trial) -> Finding:
    if finding.result != FAILED or not trial.fault:
        return finding
    if not trial.has_fact("joined"):
        return replace(finding, advice=_SAVE_ALL)
    if finding.advice and (found := _UNRESTORED.search("\n".join(trial.warnings))):
        return replace(finding, advice=f"Nexus has not restored {found[1]}. {finding.advice}")
    return finding
