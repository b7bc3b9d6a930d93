"""Prints the report. The command ``nexus`` runs this folder with its own path, and with ``--json`` if asked."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from nexus._doctor import checks
from nexus._doctor.checks import Finding
from nexus._doctor.cluster import Cluster, Failure
from nexus._printable import escape

DOUBLES = "Test doubles stand in for the GPUs. NOTHING HAS RUN ON A GPU, so this report says nothing about one."
_SECRET = re.compile("TOKEN|SECRET|PASSWORD|CREDENTIAL|_KEY")


class Report:
    """Prints each line as soon as it is known, or else all as JSON at the end."""

    def __init__(self, as_json: bool, folder: str):
        self._as_json, self._folder = as_json, folder
        self._all: dict[str, Any] = {"passed": False, "doubles": False, "versions": {}, "gpus": [], "findings": []}

    def _print(self, line: str) -> None:
        if not self._as_json:
            print(escape(line), flush=True)

    def _hide(self, text: str) -> str:
        """A failed check quotes logs and errors of other programs."""
        for name, value in os.environ.items():
            if _SECRET.search(name) and len(value) >= 8:  # shorter ones are settings, such as "false"
                text = text.replace(value, f"${name}")
        text = re.sub(r"://[^/\s]*@", "://***@", text).replace(self._folder, "$TMP")
        return text if Path.home() == Path("/") else text.replace(f"{Path.home()}/", "~/")

    def describe(self, machine: checks.Machine) -> None:
        gpus = [{key: gpu[key] for key in ("index", "name", "memory")} for gpu in machine.gpus]
        self._all.update(versions=machine.versions, gpus=gpus, doubles=machine.has_doubles)
        for name, version in machine.versions.items():
            self._print(f"{name:9}{version}")
        for gpu in gpus:
            self._print(f"GPU {gpu['index']:<5}{gpu['name']}, {gpu['memory'] / 2**30:.0f} GiB")
        self._print("")

    def add(self, check: str, finding: Finding) -> None:
        text = self._hide(finding.text)
        self._all["findings"].append({"check": check, "level": finding.level, "text": text})
        first, *rest = text.split("\n")
        self._print(f"{finding.level:9}{check:16}{first}")
        for line in rest:
            self._print(f"{'':9}| {line}")

    def end(self) -> bool:
        """Returns whether no check has failed."""
        levels = [finding["level"] for finding in self._all["findings"]]
        self._all["passed"] = passed = "failed" not in levels
        self._print("")
        counts = [f"{levels.count(level)} {level}" for level in ("ok", "failed", "skipped")]
        warnings = levels.count("warning")
        self._print(f"Checks: {', '.join(counts)}{f', {warnings} with a warning' * bool(warnings)}.")
        if self._all["doubles"]:
            self._print(DOUBLES)
        if self._as_json:
            print(json.dumps(self._all))
        return passed


def examine(cluster: Cluster, report: Report) -> None:
    try:
        cluster.start()
        machine = checks.survey(cluster)
    except Failure as failure:
        report.add("cluster", Finding("failed", str(failure)))
        return
    report.describe(machine)
    report.add("GPUs", checks.check_gpus(machine, cluster))
    for name, check in checks.CHECKS.items() if machine.working else ():
        try:
            report.add(name, check(machine, cluster))
        except Failure as failure:
            report.add(name, Finding("failed", str(failure)))


def main(program: str, *options: str) -> int:
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="nexus-doctor-") as folder:
        cluster, report = Cluster(program, Path(folder)), Report("--json" in options, folder)
        try:
            examine(cluster, report)
        finally:
            for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
                signal.signal(number, signal.SIG_IGN)
            cluster.stop()
    return 0 if report.end() else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
