"""The result of a check."""

from __future__ import annotations

from dataclasses import dataclass

PASSED, FAILED, NOT_JUDGED = "passed", "failed", "not judged"
CONTINUE_THE_LOOP = (
    "A loop must continue at its step. Give diloco the loader, and loop over that in each epoch. Or count "
    "the steps in a while loop. Or, without a loader, begin the range at run.steps; nested loops begin "
    "at divmod(run.steps, steps_of_an_epoch)"
)
NAME_THE_STATE = (
    'pass what holds it to Nexus by name, as in diloco(..., state={"average": average}). That takes tensors, lists, '
    "dicts, generators, and objects with the methods state_dict and load_state_dict"
)


@dataclass(frozen=True)
class Finding:
    result: str
    text: str
    advice: str = ""  # the change that helps


def passed(text: str) -> Finding:
    return Finding(PASSED, text)


def failed(text: str, advice: str = "") -> Finding:
    """``text`` states a difference that the trials have shown."""
    return Finding(FAILED, text, advice)


def not_judged(text: str, advice: str = "") -> Finding:
    """With advice, this is a guess: the script may well be sound."""
    return Finding(NOT_JUDGED, text, advice)
