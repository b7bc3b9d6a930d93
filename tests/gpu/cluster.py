"""What the checks share: the command, a local cluster, and a script without Nexus."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
from checks import Failed

HAS_GPU = os.environ["CHECKED_GPUS"] != "0"
#: A check that hangs must not hold up the others. CPUs have no limit for the whole run, and may be busy.
PATIENCE_S = 240 if HAS_GPU else 1200
ENDED = "succeeded", "failed", "cancelled", "timed_out"
_LINES_OF_NEXUS = re.compile(r"^( *)(import nexus\.torch|(\w+ = )?nexus\.torch\.\w+\(|run\.report\().*$", re.MULTILINE)


def run(*command, text="", check=True, **options):
    """Returns the standard output."""
    command = list(map(str, command))
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_S, **options)
    print(done.stderr, end="")
    if check and done.returncode:
        reason = (done.stderr or done.stdout).strip()[-300:]
        raise Failed(f"{shlex.join(command)[:100]} has ended with {done.returncode}: {reason}")
    return done.stdout


def nexus(*arguments, **options):
    return run("nexus", *arguments, **options)


def use_first_gpu():
    os.environ["CUDA_VISIBLE_DEVICES"] = os.environ.get("CUDA_VISIBLE_DEVICES", "0").partition(",")[0]


def start_cluster(workers, cores):
    """Each worker is a site of its own, and offers the same GPU."""
    use_first_gpu()
    nexus("up", "--detach", "--port", 0, "--masters", 1, "--workers", workers, "--sites", workers, "--cpu", cores)
    if HAS_GPU and workers > 1:
        nexus("down")
        for file in Path(os.environ["NEXUS_DIR"]).glob("w*/worker.yaml"):
            settings = re.sub(r"^(gpu_parts?|  gpus):.*\n", "", file.read_text(), flags=re.MULTILINE)
            file.write_text(settings.replace("\nresources:", "\nresources:\n  gpus: 1"))
        nexus("up", "--detach")


def show(job):
    return json.loads(nexus("job", "show", job, "--json"))


def wait_until(what, is_true, job=None):
    """Fails at once if the job ends."""
    deadline = time.monotonic() + PATIENCE_S
    while not is_true():
        has_ended = job and show(job)["job"]["phase"] in ENDED
        if has_ended or time.monotonic() > deadline:
            print(nexus("job", "show", job) if job else "")
            raise Failed(f"{job} has ended before {what}" if has_ended else f"waited {PATIENCE_S} s until {what}")
        time.sleep(1)


def wait_for_end(job):
    """Returns whether the job has succeeded."""
    status = subprocess.run(["nexus", "job", "watch", job, "--timeout", str(PATIENCE_S)]).returncode
    print(nexus("job", "show", job))
    if status not in (0, 1):
        print(nexus("job", "stack", job, check=False))
        raise Failed(f"{job} has not ended within {PATIENCE_S} s")
    return status == 0


def find_error(log):
    """Returns the last line that looks like an exception."""
    return (re.findall(r"^(?:\[rank\d+\]: )?(?:\w+\.)*[A-Z]\w+: .*$", log, re.MULTILINE) or [log[-200:]])[-1][:250]


@contextmanager
def without_warnings():
    """Fails if a node logs a warning meanwhile, or in the two seconds in which a job's connections close."""
    sizes = {log: log.stat().st_size for log in Path(os.environ["NEXUS_DIR"]).glob("*/node.log")}
    assert sizes
    yield
    time.sleep(2)
    for log, size in sizes.items():
        if warning := re.search(r"level=(warning|error).*", log.read_bytes()[size:].decode(errors="replace")):
            raise Failed(f"{log.parent.name} has logged: {warning[0][:250]}")


class Alone:
    """Runs a script without the lines of Nexus, in the folder ``alone``."""

    def __init__(self, script, *arguments, torchrun=False, **variables):
        Path("alone").mkdir()
        Path("alone", script.name).write_text(_LINES_OF_NEXUS.sub(r"\1pass", script.read_text()))
        launcher = ["-m", "torch.distributed.run", "--standalone"] if torchrun else []
        self.log = Path("alone.log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-u", *launcher, script.name, *map(str, arguments)],
                cwd="alone",
                env={**os.environ, "OMP_NUM_THREADS": "1", **variables},
                stdout=log,
                stderr=log,
            )

    def wait(self):
        """Returns what it has printed."""
        if self.process.wait(PATIENCE_S):
            raise Failed(f"the script fails without Nexus: {find_error(self.log.read_text())}")
        return self.log.read_text()


def kill_descendants(pid):
    for _ in range(3):  # One may have started another meanwhile.
        processes = psutil.Process(pid).children(recursive=True)
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(processes, timeout=1)
