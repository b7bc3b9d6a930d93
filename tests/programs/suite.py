"""Gives a program of the catalog to ``nexus job rehearse``, and loads the files that its jobs have saved.

This process never imports Nexus.
"""

import functools
import hashlib
import importlib.metadata
import json
import math
import os
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

import assets
from catalog import PROGRAMS

HERE = Path(__file__).resolve().parent
BUILD = Path(os.environ.get("NEXUS_BUILD", HERE.parents[1] / "build" / "dev")).absolute()
VARIABLES = {
    "OMP_NUM_THREADS": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
    "GLOO_SOCKET_IFNAME": "lo",
    "HF_HUB_OFFLINE": "1",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "TOKENIZERS_PARALLELISM": "false",
    "TQDM_DISABLE": "1",
    "THP_MEM_ALLOC_ENABLE": "1",
}  # huge pages for large tensors
GAIN_MIN = 0.7  # of what the baseline has learned. A rank makes fewer steps than the baseline.
#: The checks that need not be judged: some programs have a noisy loss, save only within the training, or
#: load weights that they have not tested.
OPTIONAL = ("loss", "saved files", "final weights")


@functools.cache
def list_packages():
    return sorted(f"{one.name} {one.version}" for one in importlib.metadata.distributions() if one.name)


def remember(name, key, make):
    """Returns a path in the cache, which ``make`` writes once for each key and set of packages."""
    key = [one.read_bytes() if isinstance(one, Path) else one for one in key]
    path = assets.CACHE / f"{name}-{hashlib.sha256(repr([key, list_packages()]).encode()).hexdigest()[:12]}"
    if not path.exists():
        assets.CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=assets.CACHE) as folder:
            make(Path(folder, "new"))
            if not path.exists():  # another run may have been quicker
                Path(folder, "new").replace(path)
    return path


def prepare(program, pretrained):
    """Returns the model and the data of a program, and its size."""
    size, make = (program.pretrained, assets.make_pretrained) if pretrained else (program.tiny, assets.make_tiny)
    model = remember(program.model, [HERE / "assets.py", pretrained], lambda path: make(program.model, path))
    shape = [size.samples, *[size.side] * (program.data == "images")]
    data = remember(program.data, [HERE / "assets.py", shape], lambda path: getattr(assets, program.data)(path, *shape))
    return model, data, size


@contextmanager
def start_cluster(folder):
    """Yields a function that runs the command. Each of three workers has room for one rank, so a rank can move."""

    def nexus(*arguments, text="", check=True):
        done = subprocess.run(
            [BUILD / "nexus", *map(str, arguments)],
            input=text,
            stdout=subprocess.PIPE,
            text=True,
            timeout=2400,
            check=check,
            env={**os.environ, "NEXUS_DIR": str(folder), "NO_COLOR": "1"},
        )
        return done.stdout

    try:
        nexus("up", "--port", 0, "--masters", 1, "--workers", 3, "--sites", 1, "--cpu", 2, "--detach", "--dir", folder)
        yield nexus
    finally:
        for _ in range(2):  # the second one kills tasks that do not stop
            with suppress(subprocess.SubprocessError):
                nexus("down")
                break


def describe_job(name, setting, arguments, folder):
    program = PROGRAMS[name]
    variables = {**VARIABLES, "HF_DATASETS_CACHE": str(folder / "datasets"), "PYTHONPATH": str(HERE / "quick_start")}
    if program.watch:
        variables["NEXUS_REHEARSAL_WATCH"] = program.watch
    return {
        "name": "program",
        "command": [sys.executable, str(HERE / "scripts" / f"{name}.py"), *map(str, arguments)],
        "gang": {"min": 1, "max": 2, "elastic": setting.elastic},
        "resources": {"cpu": 1.5},
        "aggregation": {"shards": 1},
        "stop": {"grace": "120s"},
        "outputs": ["out"],
        "env": variables,
        **({"processes": setting.processes} if setting.processes > 1 or program.torchrun else {}),
    }


def check_findings(program, result):
    optional = (*OPTIONAL, "batches") if program.length == "draws" else OPTIONAL
    for check in result["checks"]:
        if check["result"] == "failed" or (check["result"] != "passed" and check["check"] not in optional):
            yield "{result}: {trial}: {check}: {text}".format(**check)
    for warning in result["warnings"]:
        if not (program.warning and warning.startswith(program.warning)):
            yield f"warning: {warning}"


def check_amount(program, setting, trials):
    """A rehearsal concludes from its jobs what ends the training. The catalog knows it."""
    found = trials["two ranks"]["samples"] / trials["baseline"]["samples"]
    least, most = {
        "epochs": (1, 1),
        "steps": (1 / setting.processes,) * 2 if setting.elastic else (1, 1),
        "draws": (1, 1),
    }[program.length]
    if not 0.95 * least <= found <= (1.5 if setting.elastic and most < 2 else 1.25) * most:
        yield f"two ranks train {found:.2f} times the baseline's samples"


def check_logs(nexus, setting, trials):
    for name, trial in trials.items():
        for job in trial["jobs"]:
            for task in json.loads(nexus("job", "show", job, "--json"))["tasks"]:
                for run in task["runs"]:
                    log = nexus("job", "logs", job, "--rank", task["rank"], "--attempt", run["attempt"], check=False)
                    was_killed = (name, task["rank"], run["attempt"]) == ("kill", setting.victim, 0)
                    if "Traceback (most recent" in log and not was_killed:
                        yield f"{job}: attempt {run['attempt']} of rank {task['rank']} has a traceback"


def check_files(nexus, program, setting, trials, measure, folder):
    """The files that the script has saved load as its library's manual says, and have learned the task."""

    def fetch(name):
        nexus("job", "fetch", trials[name]["jobs"][-1], folder / name)
        ranks = [0] if name == "baseline" or setting.elastic else [0, 1]
        return [measure(next((folder / name).glob(f"**/rank-{rank}/out"), folder / name / "out")) for rank in ranks]

    untrained, (wanted,) = measure(None), fetch("baseline")
    if not untrained - wanted > 0.05 * abs(untrained):
        yield f"the baseline has learned too little to compare: from {untrained:.4g} to {wanted:.4g}"
        return
    for name in trials.keys() - {"baseline", "again"}:
        losses = fetch(name)
        if not all(untrained - loss >= GAIN_MIN * (untrained - wanted) for loss in losses):
            yield f"{name}: the files have the losses {losses}, the baseline {wanted:.4g}, no training {untrained:.4g}"
        if program.length != "draws" and not math.isclose(losses[0], losses[-1], abs_tol=1e-4 * (untrained - wanted)):
            yield f"{name}: the ranks have saved different models: {losses}"


def make_measure(program, pretrained):
    """Returns a function that gives the loss of the files in a folder, or for None that of the untrained model."""
    model, data, _ = prepare(program, pretrained)

    def measure(saved):
        import losses
        import torch

        assert "nexus" not in sys.modules
        torch.manual_seed(0)
        with torch.no_grad():
            return float(getattr(losses, program.loss)(saved, model, data))

    return measure


def run(name, setting, folder, pretrained):
    """Returns the result of the rehearsal, and what is wrong."""
    program = PROGRAMS[name]
    model, data, size = prepare(program, pretrained)
    measure = make_measure(program, pretrained)
    job = describe_job(name, setting, [model, data, size.rate, size.length], folder)
    with start_cluster(folder / "cluster") as nexus:
        result = json.loads(
            nexus(
                "job",
                "rehearse",
                "-",
                "--json",
                "--keep",
                "--faults",
                setting.fault,
                "--victim",
                setting.victim,
                text=json.dumps(job),
                check=False,
            )
        )
        trials = result["trials"]
        problems = list(check_findings(program, result))
        if result["passed"]:
            problems += [
                *check_amount(program, setting, trials),
                *check_logs(nexus, setting, trials),
                *check_files(nexus, program, setting, trials, measure, folder),
            ]
    return result, problems
