"""Runs the jobs of a rehearsal through the ``nexus`` command, so that the user's Python needs no package."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from nexus._rehearsal import records

Spec = dict[str, Any]
#: Exit codes of the command: the cluster is not there, or does not accept the user.
_EXITS_OF_ACCESS = (69, 75, 77)
_EXIT_UNAVAILABLE = 69
#: A purge waits for one master. Until the others have deleted the files, a job with the same files may be refused.
_SETTLE_S = 1.5


class CommandError(Exception):
    """A call of the command has failed. The text is what it has printed."""

    def __init__(self, text: str, status: int):
        super().__init__(text.strip().removeprefix("nexus: "))
        self.status = status

    @property
    def is_of_access(self) -> bool:
        return self.status in _EXITS_OF_ACCESS


class Follower:
    """Counts the steps in the log of a running job."""

    def __init__(self, command: Sequence[str]):
        self.is_ready = False  # a rank waits for its fault
        self.news = threading.Event()  # set when a rank is ready, and at the end of the log
        self._steps: Counter[str] = Counter()  # by the label of the rank and the ID of the process
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            errors="replace",
        )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._process.stdout
        with self._process.stdout as lines:
            for line in lines:
                label, _, record = line.partition(f"{records.MARK} ")
                pid, _, rest = record.partition(" ")
                if rest.startswith("step "):
                    self._steps[label + pid] += 1
                elif rest.startswith('fact "ready"'):
                    self.is_ready = True
                    self.news.set()
        self.news.set()

    @property
    def steps(self) -> int:
        """The most steps of one process."""
        return max(list(self._steps.values()), default=0)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


class Cluster:
    """The user's cluster. It remembers the jobs that it has submitted."""

    def __init__(self, command: str, options: Sequence[str], folder: Path):
        self._command, self._options, self._folder = command, options, folder
        self.jobs: list[str] = []
        self._drained: list[str] = []

    def _make_command(self, *words: object) -> list[str]:
        return [self._command, *map(str, words), *self._options]

    def call(self, *words: object) -> str:
        """Returns what the command prints. Ctrl-C does not reach it, so a job is never submitted without its ID."""
        try:
            done = subprocess.run(
                self._make_command(*words), stdin=subprocess.DEVNULL, capture_output=True, start_new_session=True
            )
        except OSError as error:
            raise CommandError(f"cannot run {self._command}: {error.strerror}", _EXIT_UNAVAILABLE) from None
        if done.returncode:
            said = done.stderr.decode(errors="replace").replace(f"{self._folder / 'job.json'}: ", "")
            raise CommandError(said, done.returncode)
        return done.stdout.decode(errors="replace")

    def _ask(self, *words: object) -> Any:
        return json.loads(self.call(*words, "--json"))

    def _write(self, spec: Spec) -> Path:
        path = self._folder / "job.json"
        path.write_text(json.dumps(spec))
        return path

    def would_start(self, spec: Spec) -> bool:
        return bool(self._ask("job", "submit", self._write(spec), "--dry-run")["starts"])

    def submit(self, spec: Spec) -> str:
        self.jobs.append(self._ask("job", "submit", self._write(spec))["id"])
        return self.jobs[-1]

    def resume(self, job: str, variable: str) -> str:
        self.jobs.append(self._ask("job", "resume", job, "--env", variable)["id"])
        return self.jobs[-1]

    def show(self, job: str) -> dict[str, Any]:
        return dict(self._ask("job", "show", job))

    def follow(self, job: str) -> Follower:
        return Follower(self._make_command("job", "logs", job, "--follow"))

    def read_log(self, job: str, rank: int, attempt: int) -> str:
        """A run that has not started has no log."""
        try:
            return self.call("job", "logs", job, "--rank", rank, "--attempt", attempt)
        except CommandError:
            return ""

    def drain(self, worker: str) -> None:
        self._drained.append(worker)
        self.call("worker", "drain", worker, "--reason", "a rehearsal moves a rank")

    def undrain(self) -> None:
        while self._drained:
            self.call("worker", "undrain", self._drained.pop())

    def stop_all(self) -> None:
        with suppress(CommandError):
            self.undrain()
        for job in self.jobs:
            if not self.show(job)["job"]["ended_ms"]:
                self.call("job", "stop", job)

    def purge(self, patience_s: float = 60) -> None:
        """Deletes the files, models and checkpoints of all jobs, as soon as these have ended."""
        end = time.monotonic() + patience_s
        for job in self.jobs:
            while not self.show(job)["job"]["ended_ms"] and time.monotonic() < end:
                time.sleep(0.3)
        if self.jobs:
            self.call("job", "purge", *self.jobs)
            time.sleep(_SETTLE_S)
