"""Runs a program without Nexus and as a job, and judges the job. This process never imports Nexus, and loads the saved files."""

import functools
import hashlib
import importlib.metadata
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import assets
import verdict
from catalog import PROGRAMS, Program
from observer.sitecustomize import WEIGHTS
from verdict import RANKS, Step, Terms

HERE = Path(__file__).resolve().parent
BUILD = Path(os.environ.get("NEXUS_BUILD", HERE.parents[1] / "build" / "dev")).absolute()
TWO_LINES = re.compile(r"^( *)(import nexus\.torch|nexus\.torch\.diloco\(.*\)) *(#.*)?$", re.MULTILINE)
VARIABLES = {"OMP_NUM_THREADS": "1", "PYTHONUNBUFFERED": "1", "PYTHONDONTWRITEBYTECODE": "1", "GLOO_SOCKET_IFNAME": "lo",
             "HF_HUB_OFFLINE": "1", "HF_HUB_DISABLE_TELEMETRY": "1", "TOKENIZERS_PARALLELISM": "false", "TQDM_DISABLE": "1",
             "THP_MEM_ALLOC_ENABLE": "1"}  # huge pages for large tensors
ENDED = ("succeeded", "failed", "cancelled", "timed_out")
FAULT_AT = 0.4  # of a rank's steps


class Failure(Exception):
    """There is nothing to compare."""


@dataclass
class Script:
    """loss: takes the saved folder, or None for the untrained model. sources: files on which the judge's result depends."""

    path: Path
    arguments: list
    program: Program
    loss: Callable | None = None
    sources: list = field(default_factory=list)
    patience: float = 600  # seconds for each run


@dataclass
class Verdict:
    problems: list = field(default_factory=list)
    facts: list = field(default_factory=list)

    def __str__(self):
        return "\n".join([*self.facts, *(f"WRONG {problem}" for problem in self.problems), *["right"] * (not self.problems)])


@functools.cache
def list_packages():
    return sorted(f"{one.name} {one.version}" for one in importlib.metadata.distributions() if one.name)


def remember(name, key, make, fresh=False):
    """Returns a path in the cache, which ``make`` writes once for each key and set of packages."""
    key = [one.read_bytes() if isinstance(one, Path) else one for one in key]
    path = assets.CACHE / f"{name}-{hashlib.sha256(repr([key, list_packages()]).encode()).hexdigest()[:12]}"
    if fresh or not path.exists():
        assets.CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=assets.CACHE) as folder:
            make(Path(folder, "new"))
            if fresh or not path.exists():  # another run may have been quicker
                Path(folder, "new").replace(path)
    return path


def prepare(name, pretrained=False):
    """Returns the script of a program of the catalog, with its model and data."""
    program = PROGRAMS[name]
    size, make = (program.pretrained, assets.make_pretrained) if pretrained else (program.tiny, assets.make_tiny)
    model = remember(program.model, [HERE / "assets.py", pretrained], lambda path: make(program.model, path))
    shape = [size.samples, *[size.side] * (program.data == "images")]
    data = remember(program.data, [HERE / "assets.py", shape], lambda path: getattr(assets, program.data)(path, *shape))

    def loss(saved):
        import losses
        return getattr(losses, program.loss)(saved, model, data)

    return Script(HERE / "scripts" / f"{name}.py", [str(one) for one in (model, data, size.rate, size.length)], program, loss,
                  [HERE / "losses.py"], 1200 if pretrained else 400)


def measure(script, saved):
    import torch
    if "nexus" in sys.modules:
        raise Failure("the process that loads the files has imported Nexus")
    torch.manual_seed(0)
    with torch.no_grad():
        return float(script.loss(saved))


def make_variables(folder, paths, **plan):
    (folder / "records").mkdir(parents=True)
    return {**VARIABLES, "HF_DATASETS_CACHE": str(folder / "datasets"), "PYTHONPATH": os.pathsep.join(map(str, [HERE / "observer", *paths])),
            "OBSERVER": json.dumps({"folder": str(folder / "records"), **plan})}


def read_records(folder):
    return [json.loads(line) for path in sorted(folder.glob("records/*.jsonl")) for line in path.read_text().split("\n")[:-1]]


def read_steps(records):
    return [Step(**record) for record in records if "batches" in record]


def run_judge(script, processes, folder):
    """Removes the two lines. A script that uses more of Nexus keeps them: outside a job they must change nothing."""
    text = TWO_LINES.sub(r"\1pass", script.path.read_text())
    needs_nexus = re.search(r"\bnexus\.|from nexus", text)
    variables = make_variables(folder, [script.path.parent, *[BUILD / "python"] * bool(needs_nexus)], watch=script.program.watch)
    (folder / "judge.py").write_text(script.path.read_text() if needs_nexus else text)
    launcher = ["-m", "torch.distributed.run", "--standalone", "--local-addr=127.0.0.1", f"--nproc-per-node={processes}"]
    command = [sys.executable, *launcher * (processes > 1 or script.program.torchrun), "judge.py", *script.arguments]
    with open(folder / "log", "w") as log, subprocess.Popen(command, cwd=folder, env={**os.environ, **variables}, stdout=log, stderr=log) as judge:
        try:
            judge.wait(script.patience)
        finally:
            judge.send_signal(signal.SIGTERM)  # torchrun passes it on
    records = read_records(folder)
    if judge.returncode or not read_steps(records):
        raise Failure(f"without Nexus, the program fails or trains nothing:\n{(folder / 'log').read_text()[-3000:]}")
    return {"records": records, "losses": script.loss and [measure(script, None), measure(script, folder / "out")]}


def ask_judge(script, processes, folder, fresh=False):
    """Returns the judge's steps, and the losses before and after them."""
    key = [script.path, script.arguments, script.program.watch, processes, HERE / "observer" / "sitecustomize.py", *script.sources]
    result = json.loads(remember(f"judge-{script.path.stem}", key, lambda path: path.write_text(
        json.dumps(run_judge(script, processes, folder))), fresh).read_text())
    return read_steps(result["records"]), result["losses"]


class Cluster:
    """One master and three workers. Each worker has room for one rank, so a drained rank moves to the third."""

    def __init__(self, folder):
        self.folder = folder

    def __call__(self, *arguments, text="", check=True):
        done = subprocess.run([BUILD / "nexus", *map(str, arguments)], input=text, capture_output=True, text=True, timeout=300,
                              env={**os.environ, "NEXUS_DIR": str(self.folder), "NO_COLOR": "1"})
        if check and done.returncode:
            raise Failure(f"nexus {arguments}: {done.stdout}{done.stderr}")
        return done.stdout

    def show(self, job):
        return json.loads(self("job", "show", job, "--json"))

    def wait(self, job, seconds, condition=lambda: False):
        """Waits until a job has ended or a condition holds, and returns its phase."""
        deadline = time.monotonic() + seconds
        while (phase := self.show(job)["job"]["phase"]) not in ENDED and time.monotonic() < deadline:
            for _ in range(20):
                if condition():
                    return phase
                time.sleep(0.05)
        return phase


@contextmanager
def start_cluster(folder):
    cluster = Cluster(folder)
    try:
        cluster("up", "--port", 0, "--masters", 1, "--workers", 3, "--sites", 1, "--cpu", 2, "--detach", "--dir", folder)
        yield cluster
    finally:
        for _ in range(2):  # the second one kills tasks that do not stop
            with suppress(Failure, subprocess.TimeoutExpired):
                cluster("down")
                break


def run_job(script, setting, at, folder):
    """Returns the job's phase, and the log of each attempt of each rank. The files arrive in the folder rank-N."""
    spec = {
        "name": "program",
        "command": [sys.executable, str(script.path), *script.arguments],
        "gang": {"min": 1, "max": RANKS, "elastic": True} if setting.elastic else {"min": RANKS},
        "resources": {"cpu": 1.5},
        "aggregation": {"shards": 1},
        "restart": {"attempts": int(setting.fault == "kill"), "delay": "100ms"},
        "stop": {"grace": "120s"},
        "outputs": ["out"],
        "env": make_variables(folder, [BUILD / "python"], watch=script.program.watch, elastic=setting.elastic, fault=setting.fault,
                              victim=setting.victim, at=at),
        **({"processes": setting.processes} if setting.processes > 1 or script.program.torchrun else {}),
    }
    with start_cluster(folder / "cluster") as nexus:
        job, patience = re.search(r"program-\d+", nexus("job", "submit", "-", text=json.dumps(spec)))[0], script.patience
        if setting.fault in ("drain", "stop"):
            marks = [folder / "records" / f"ready-{rank}-{process}" for process in range(setting.processes)
                     for rank in (range(RANKS) if setting.fault == "stop" else [setting.victim])]
            is_ready = lambda: all(mark.exists() for mark in marks)
            nexus.wait(job, patience, is_ready)
            if not is_ready():
                patience = 0
            elif setting.fault == "stop":
                nexus("job", "stop", job)
                patience = 60  # a rank that ignores the signal outlasts this
            else:
                nexus("worker", "drain", nexus.show(job)["tasks"][setting.victim]["runs"][-1]["worker_name"])
        phase = nexus.wait(job, patience)
        (folder / "show").write_text(nexus("job", "show", job))
        logs = {(rank, attempt): text for rank in range(RANKS) for attempt in range(3)
                if (text := nexus("job", "logs", job, "--rank", rank, "--attempt", attempt, check=False))}
        for (rank, attempt), text in logs.items():
            (folder / f"log-{rank}-{attempt}").write_text(text)
        if phase in ENDED:
            nexus("job", "fetch", job, folder, check=False)
    shutil.rmtree(folder / "cluster")
    return phase, logs


def check_course(setting, phase, logs, steps):
    """The job has had its fault, and no other one."""
    if phase != (wanted := "cancelled" if setting.fault == "stop" else "succeeded"):
        yield f"job: it is {phase}, not {wanted}"
    restarted = {(setting.victim, 1)} if setting.fault in ("kill", "drain") else set()
    if (runs := {(step.rank, step.attempt) for step in steps}) != {(rank, 0) for rank in range(RANKS)} | restarted:
        yield f"job: these ranks and attempts have trained: {sorted(runs)}"
    for run, text in logs.items():
        if "Traceback (most recent" in text and (setting.fault, run) != ("kill", (setting.victim, 0)):
            errors = re.findall(r"\b[\w.]*(?:Error|Exception|nexus\.[\w.]+): .*", text[text.index("Traceback (most recent"):])
            yield f"job: log-{run[0]}-{run[1]} has a traceback: {errors[:2]}"


def check_files(script, setting, losses, terms, folder, result):
    """The files of each rank that has reached its end are final. After a stop, each folder with weights loads."""
    if terms.stopped:
        saved = {path.parent.relative_to(folder): path.parent for path in folder.glob("rank-*/out/**/*") if path.suffix in WEIGHTS}
        if not saved and script.program.tiny and not setting.elastic:
            yield "loss: the job has left no files"
    else:
        ended = {record["rank"] for record in read_records(folder) if "saved" in record and not setting.elastic}
        saved = {rank: folder / f"rank-{rank}" / "out" for rank in sorted({0, *ended})}
    found = {}
    for name, path in saved.items():
        try:
            found[name] = measure(script, path)
        except Exception as error:  # each library has its own
            yield f"loss: {path} does not load: {error!r}"
    untrained, judged = losses
    result.facts.append(f"loss: untrained {untrained:.4g}, judge {judged:.4g}, job " + ", ".join(
        f"{loss:.4g} ({verdict.measure_gain(untrained, judged, loss):.0%} of the gain)" for loss in found.values()))
    if terms.stopped:
        yield from (f"loss: {name} has {loss}" for name, loss in found.items() if not abs(loss) < float("inf"))
    else:
        yield from verdict.compare_losses(untrained, judged, found, terms)


def run(script, setting, folder, fresh=False):
    """Returns the verdict on a job. Its records, logs and files stay in the folder."""
    terms = Terms(setting.elastic, setting.processes, script.program.length, stopped=setting.fault == "stop")
    judge, losses = ask_judge(script, terms.judges, folder / "judge", fresh)
    phase, logs = run_job(script, setting, int(FAULT_AT * terms.count_steps(judge)) + 1, folder)
    records, text = read_records(folder), "\n".join(logs.values())
    steps, terms = read_steps(records), replace(terms, skipped=sum(map(int, re.findall(r"lacks up to (\d+) batches", text))))
    result = Verdict(list(check_course(setting, phase, logs, steps)),
                     sorted({f"Nexus warns: {record['warning']}" for record in records if "warning" in record}))
    if phase not in ("succeeded", "cancelled"):
        result.facts.append((folder / "show").read_text())
        return result
    result.problems += verdict.compare_steps(judge, steps, terms)
    if steps:
        result.facts += [f"batches: judge {len(verdict.list_batches(judge))}, job {len(verdict.list_batches(steps))}",
                         f"rate: {verdict.measure_rates(judge, steps, terms):.1%} from the judge's curve"]
    if not script.loss:
        result.facts.append("loss: not compared")
        return result
    result.problems += check_files(script, setting, losses, terms, folder, result)
    if not terms.stopped:
        result.problems += verdict.compare_age(judge, steps, terms, max(
            (record["saved"] for record in records if "saved" in record and not record["rank"]), default=0))
    return result
