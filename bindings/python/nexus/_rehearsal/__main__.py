"""Runs a rehearsal. cli/job/job_rehearse.c has sent the job's files, and gives this module a request on its stdin."""

from __future__ import annotations

import json
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from nexus._rehearsal.cluster import Cluster, CommandError
from nexus._rehearsal.rehearsal import Rehearsal
from nexus._rehearsal.report import Report
from nexus._rehearsal.runner import Runner
from nexus._rehearsal.trial import Trial

_STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP


def _write_logs(trials: list[Trial]) -> str:
    """Returns a sentence that says where they are."""
    try:
        folder = Path(tempfile.mkdtemp(prefix="nexus-rehearsal-"))
        for trial in trials:
            for name, text in trial.logs.items():
                (folder / name).write_text(text, encoding="utf-8")
    except OSError as error:
        return f"The logs cannot be written: {error}."
    return f"The logs are in {folder}."


def _clean_up(cluster: Cluster, report: Report, keeps: bool) -> None:
    for number in _STOP_SIGNALS:  # a second Ctrl-C ends the command at once
        signal.signal(number, signal.SIG_DFL)
    try:
        cluster.stop_all()
        if not keeps:
            cluster.purge()
    except CommandError as error:
        report.say(f"cannot clean up: {error}. Stop and purge these jobs: {' '.join(cluster.jobs)}")
    report.clear_progress()


def main(request: dict[str, Any]) -> int:
    for number in _STOP_SIGNALS:
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    report = Report(request["json"])
    with tempfile.TemporaryDirectory(prefix="nexus-rehearsal-") as folder:
        cluster = Cluster(request["command"], request["options"], Path(folder))
        runner = Runner(cluster, report, Path(folder))
        try:
            Rehearsal(cluster, runner, report, request["job"]).run(request["faults"], request["victim"])
        except CommandError as error:
            report.say(str(error))
            return error.status
        except SystemExit:
            report.say(f"interrupted; stopping these jobs: {' '.join(cluster.jobs)}")
            raise
        finally:
            _clean_up(cluster, report, keeps=request["keep"] or report.has_failed)
    remains = ""
    if request["keep"] or report.has_failed:
        remains = (
            f"{_write_logs(runner.trials)}\nTo delete the files of the jobs: nexus job purge {' '.join(cluster.jobs)}"
        )
    report.end(runner.trials, remains)
    return 1 if report.has_failed else 0


if __name__ == "__main__":
    sys.exit(main(json.load(sys.stdin.buffer)))
