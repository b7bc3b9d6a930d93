"""The result of a check."""

from __future__ import annotations

from dataclasses import dataclass

PASSED, FAILED, NOT_JUDGED = "passed", "failed", "not judged"
NAME_THE_STATE = 'pass what holds it to Nexus by name, as in diloco(..., state={"average": average})'


@dataclass(frozen=True)
class Finding:
    result: str
    text: str
    advice: str = ""  # the change that helps


def passed(text: str) -> Finding:
    return Finding(PASSED, text)


def failed(text: str, advice: str = "") -> Finding:
    return Finding(FAILED, text, advice)


def not_judged(text: str) -> Finding:
    return Finding(NOT_JUDGED, text)
