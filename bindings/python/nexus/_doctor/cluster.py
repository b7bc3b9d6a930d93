"""A cluster of ``nexus up`` that lives in one folder, and ends with this process. Its worker w1 has the GPUs, w2 none."""

from __future__ import annotations

import ctypes
import json
import os
import re
import signal
import site
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from nexus._doctor import find_result

LIMIT_S = 300
"""For one job or process."""
_LINES_SHOWN = 12
_PR_SET_PDEATHSIG = 1
#: These would lead a command to the user's own cluster.
_OF_CLIENTS = re.compile("(NEXUS|LOOMOS)_(CONTEXT|API_ENDPOINT|TOKEN|CLIENT_.*|AUTHORITY|CONFIG|TASK_FILE)")


class Failure(Exception):
    """A check could not run to its end. Further lines of the text quote a log."""


def _quote(what: str, output: str) -> Failure:
    return Failure("\n".join([what, *[line[:200] for line in output.splitlines() if line.strip()][-_LINES_SHOWN:]]))


class Cluster:
    def __init__(self, program: str, folder: Path, *options: str):
        self._program, self._folder, self._dir, self._options = program, folder, folder / "cluster", options
        self._supervisor: subprocess.Popen[str] | None = None
        # The processes run in other directories.
        self._for_ranks = {
            name: os.pathsep.join(map(os.path.abspath, os.environ[name].split(os.pathsep)))
            for name in ("PYTHONPATH", "LD_LIBRARY_PATH", "HOME")
            if os.environ.get(name)
        }
        self._for_ranks["PYTHONDONTWRITEBYTECODE"] = "1"
        self._environment = {
            **{name: value for name, value in os.environ.items() if not _OF_CLIENTS.fullmatch(name)},
            **self._for_ranks,
            "NEXUS_DIR": str(self._dir),
            "no_proxy": "*",
            "NO_PROXY": "*",
            **dict.fromkeys(("HOME", "TMPDIR", "XDG_CACHE_HOME", "CUDA_CACHE_PATH"), str(folder)),
        }

    def make_isolated(self) -> Cluster:
        """Returns another cluster, whose jobs see only what they need to import the same packages."""
        (folder := self._folder / "isolated").mkdir()
        paths = [*self._for_ranks.get("PYTHONPATH", "").split(os.pathsep), site.getusersitepackages()]
        return Cluster(
            self._program, folder, "--isolate", *[f"--share={path}" for path in paths if os.path.isdir(path)]
        )

    def name_protection(self) -> str:
        return str(json.loads(self.nexus("worker", "show", "w1", "--json"))["worker"]["protection"]["sandbox"])

    def start(self) -> None:
        prctl = ctypes.CDLL(None).prctl
        self._supervisor = subprocess.Popen(
            [
                self._program,
                "up",
                "--masters",
                "1",
                "--workers",
                "2",
                "--all-gpus",
                "--sites",
                "1",
                "--port",
                "0",
                *self._options,
            ],
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
            preexec_fn=lambda: prctl(_PR_SET_PDEATHSIG, signal.SIGTERM),  # noqa: PLW1509
        )
        assert self._supervisor.stdout
        said = ""
        for line in self._supervisor.stdout:
            if line.startswith("The cluster is running"):
                return
            said += line
        raise _quote("nexus up has failed", said)

    def stop(self) -> None:
        """The second signal kills the ranks, and the third one the workers."""
        if not self._supervisor:
            return
        while self._supervisor.poll() is None:
            self._supervisor.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._supervisor.wait(5)
        with suppress(ProcessLookupError):  # a probe may still wait for the driver
            os.killpg(self._supervisor.pid, signal.SIGKILL)

    def _execute(self, *command: str, text: str = "") -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(
                command,
                input=text,
                env=self._environment,
                cwd=self._folder,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                timeout=LIMIT_S,
            )
        except subprocess.TimeoutExpired:
            raise Failure(f"{' '.join(command)} has not ended within {LIMIT_S} s") from None

    def nexus(self, *arguments: str, text: str = "") -> str:
        """Runs the command, and returns what it prints."""
        done = self._execute(self._program, *arguments, text=text)
        if done.returncode:
            raise _quote(f"nexus {' '.join(arguments)} has failed", done.stdout)
        return done.stdout

    def ask(self, module: str) -> Any:
        """Runs a module of this package outside a job, and returns its result."""
        done = self._execute(sys.executable, "-m", f"nexus._doctor.{module}")
        if (result := find_result(done.stdout)) is None:
            raise _quote(f"the search for {module} has ended with the status {done.returncode}", done.stdout)
        return result

    def find_logged(self, message: str) -> str:
        """Returns the reason in the last line of w1's log that has this message, or an empty string."""
        log = (self._dir / "w1/node.log").read_text(errors="replace")
        return str(["", *re.findall(f'{message}.* reason="(.*)"', log)][-1])

    def list_gpus(self, expected: int) -> list[dict[str, Any]]:
        """Returns the GPUs of w1, also the broken ones. A worker needs some time to try them."""
        end = time.monotonic() + 130  # it gives each of its two probes a minute
        while True:
            gpus: list[dict[str, Any]] = json.loads(self.nexus("worker", "show", "w1", "--json"))["worker"]["gpus"]
            if gpus or not expected or self.find_logged("offers no GPUs") or time.monotonic() > end:
                return gpus
            time.sleep(0.2)

    def run(self, module: str, *arguments: str, ranks: int, **fields: Any) -> list[Any]:
        """Runs a module of this package as a job with these fields, and returns the result of each rank."""
        spec = {
            "name": "check",
            "command": [sys.executable, "-m", f"nexus._doctor.{module}", *arguments],
            "gang": {"min": ranks},
            "restart": {"attempts": 0},
            "stop": {"grace": "1s"},
            **fields,
            "env": {**self._for_ranks, **fields.get("env", {})},
        }
        job = json.loads(self.nexus("job", "submit", "-", "--json", text=json.dumps(spec)))["id"]
        end = time.monotonic() + LIMIT_S
        while not (detail := json.loads(self.nexus("job", "show", job, "--json")))["job"]["ended_ms"]:
            if time.monotonic() > end:
                self.nexus("job", "cancel", job)
                break
            time.sleep(0.3)
        logs = [self._execute(self._program, "job", "logs", job, "--rank", str(rank)).stdout for rank in range(ranks)]
        results, phase = [find_result(log) for log in logs], detail["job"]["phase"]
        if phase == "succeeded" and None not in results:
            return results
        failed = [task["rank"] for task in detail["tasks"] if task["phase"] == "failed"]
        what = f"has {phase}" if detail["job"]["ended_ms"] else f"is still {phase} after {LIMIT_S} s"
        raise _quote(
            f"the job {what}: {detail['job']['message'] or 'its log has no result'}", logs[min(failed, default=0)]
        )
