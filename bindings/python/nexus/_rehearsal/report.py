"""Prints the findings and the progress of a rehearsal."""

from __future__ import annotations

import json
import re
import shutil
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

from nexus._printable import escape
from nexus._rehearsal.checks.finding import FAILED, NOT_JUDGED, PASSED, Finding
from nexus._rehearsal.trial import Trial, count_samples

_INDENT = " " * 12
#: Without a terminal, the progress gets a new line after so many seconds.
_PROGRESS_LINE_S = 30


class Report:
    """Prints each finding as soon as it is known, or else all as JSON at the end."""

    def __init__(self, as_json: bool):
        self._as_json = as_json
        self._checks: list[dict[str, str]] = []
        self._warnings: dict[str, str] = {}
        self._began = self._progress_at = time.monotonic()
        self._progress_job = ""

    @property
    def has_failed(self) -> bool:
        return any(check["result"] == FAILED for check in self._checks)

    def clear_progress(self) -> None:
        if sys.stderr.isatty():
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)

    def show_progress(self, job: str, text: str) -> None:
        line = escape(f"{job}: {text}").replace("\n", " ")
        if sys.stderr.isatty():
            print(f"\r\x1b[K{line[: shutil.get_terminal_size().columns - 1]}", end="", file=sys.stderr, flush=True)
        elif job != self._progress_job or time.monotonic() > self._progress_at + _PROGRESS_LINE_S:
            print(line, file=sys.stderr, flush=True)
            self._progress_job, self._progress_at = job, time.monotonic()

    def say(self, text: str) -> None:
        self.clear_progress()
        print(f"nexus: {escape(text)}", file=sys.stderr, flush=True)

    def _print(self, text: str) -> None:
        if not self._as_json:
            self.clear_progress()
            print(escape(text), flush=True)

    def add(self, trial: str, check: str, finding: Finding) -> None:
        self._checks.append({"trial": trial, "check": check, **vars(finding)})
        first, _, quoted = finding.text.partition("\n")
        self._print(f"{finding.result:12}{f'{trial}: {check}':26}{first}")
        if quoted:
            self._print(textwrap.indent(quoted, f"{_INDENT}| ", lambda _: True))
        if finding.advice:
            self._print(f"{_INDENT}What helps: {finding.advice}.")

    def add_warnings(self, trial: Trial, warnings: Iterable[str]) -> None:
        for warning in warnings:
            kind = re.sub(r"\d+", "", warning)  # each rank and attempt may say it with its own numbers
            if kind not in self._warnings:
                self._warnings[kind] = warning
                self._print(f"{'warning':12}{trial.name:26}{warning}")

    def end(self, trials: list[Trial], remains: str) -> None:
        """remains: says what the rehearsal leaves behind."""
        seconds = time.monotonic() - self._began
        counts = Counter(check["result"] for check in self._checks)
        self._print(
            f"\n{counts[PASSED]} passed, {counts[FAILED]} failed, {counts[NOT_JUDGED]} not judged, in "
            f"{seconds:.0f} s.{' Read the warnings, too.' if self._warnings else ''} {remains}".rstrip()
        )
        if self._as_json:
            described: dict[str, Any] = {
                one.name: {"jobs": one.jobs, "samples": count_samples(one.steps)} for one in trials
            }
            print(
                json.dumps(
                    {
                        "passed": not self.has_failed,
                        "seconds": round(seconds),
                        "checks": self._checks,
                        "warnings": list(self._warnings.values()),
                        "trials": described,
                        "remains": remains,
                    }
                )
            )
