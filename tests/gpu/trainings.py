"""Trains the loops and the programs on two ranks, with a kill. The same script without Nexus is the judge."""

import json
import math
import re
import sys
from pathlib import Path

import suite
from catalog import PROGRAMS, Setting
from checks import HERE, Failed
from cluster import HAS_GPU, Alone, find_error, nexus, show, start_cluster, use_first_gpu, wait_for_end

LOOP_GAIN_MIN = 0.9


def _train(spec, is_elastic, killed_at):
    """Returns the job, which has succeeded although rank 1 was killed after that step."""
    kind = "elastic" if is_elastic else "fixed"
    marks = Path(f"marks-{kind}").absolute()
    marks.mkdir()
    python, *command = spec["command"]
    spec = {
        **spec,
        "name": kind,
        "command": [python, str(HERE / "scripts/killed.py"), str(marks), kind, str(killed_at), *command],
        "gang": {"min": 1, "max": 2, "elastic": True} if is_elastic else {"min": 2},
        "resources": {"cpu": 1, "gpus": int(HAS_GPU)},
        "restart": {"attempts": 1, "delay": "100ms"},
        "env": {**spec.get("env", {}), "PYTHONFAULTHANDLER": "1", "PYTHONDONTWRITEBYTECODE": ""},
    }
    job = nexus("job", "submit", "-", text=json.dumps(spec)).strip()
    has_succeeded = wait_for_end(job)
    logs = {
        (task["rank"], run["attempt"]): nexus(
            "job", "logs", job, "--rank", task["rank"], "--attempt", run["attempt"], check=False
        )
        for task in show(job)["tasks"]
        for run in task["runs"]
    }
    for (rank, attempt), log in logs.items():
        if "Fatal Python error" in log:
            raise Failed(f"{kind}: attempt {attempt} of rank {rank} has crashed")
    for (rank, attempt), log in logs.items():
        if "Traceback (most recent" in log and not (has_succeeded and (rank, attempt) == (1, 0)):
            raise Failed(f"{kind}: rank {rank}: {find_error(log)}")
    if not has_succeeded:
        raise Failed(f"{kind}: {show(job)['job'].get('message')}: {find_error(logs[0, 0])}")
    if logs.keys() != {(0, 0), (1, 0), (1, 1)} or not (marks / "training").exists():
        raise Failed(f"{kind}: rank 1 must restart once and train again, but the attempts are {sorted(logs)}")
    return job


def _compare(kind, untrained, alone, loss, gain_min):
    if not untrained - alone > 0.05 * abs(untrained):
        raise Failed(f"without Nexus, the loss falls only from {untrained:.3g} to {alone:.3g}")
    if not untrained - loss >= gain_min * (untrained - alone):
        raise Failed(f"{kind}: the loss falls from {untrained:.3g} to {loss:.3g}, and without Nexus to {alone:.3g}")
    return f"{kind} {loss:.3g}"


def _read_results(log):
    """Returns the loss of a guess, the loss and the checksum of the weights, for each rank."""
    found = re.findall(r"RESULT (\S+) (\S+) (\S+)", log)
    return [(float(untrained), float(loss), checksum) for untrained, loss, checksum in found]


def _check_loop_in_job(kind, is_elastic, alone):
    spec = {"command": [sys.executable, str(HERE / "scripts/loops.py"), kind], "aggregation": {"shards": 1}}
    job = _train({**spec, **({"processes": 1} if kind == "sharded" else {})}, is_elastic, killed_at=45)
    results, name = _read_results(nexus("job", "logs", job)), job.partition("-")[0]
    if len(results) != 2 or results[0][2] != results[1][2]:
        raise Failed(f"{name}: the ranks end with different models: {results}")
    ((untrained, wanted, _),) = _read_results(alone.wait())
    return _compare(name, untrained, wanted, results[0][1], LOOP_GAIN_MIN)


def check_loop(kind):
    use_first_gpu()
    alone = Alone(HERE / "scripts/loops.py", kind, torchrun=kind == "sharded")
    start_cluster(2, 1)
    texts = []
    for is_elastic in [False] if kind == "synchronous" else [False, True]:
        try:
            texts.append(_check_loop_in_job(kind, is_elastic, alone))
        except Failed as fault:
            if kind == "whole_graph" and "Refusal" in str(fault) and "CUDA graph" in str(fault):
                texts.append(f"{str(fault).partition(':')[0]} refused, as the manual says")
            else:
                raise
    return f"loss alone {_read_results(alone.wait())[0][1]:.3g}, {', '.join(texts)}"


def check_program(name):
    """Half of the programs have a fixed job, and the others an elastic one."""
    use_first_gpu()
    program, setting = PROGRAMS[name], Setting(elastic=list(PROGRAMS).index(name) % 2 == 1)
    model, data, size = suite.prepare(program, pretrained=False)
    spec = suite.describe_job(name, setting, [model, data, size.rate, size.length], Path.cwd())
    spec["env"]["USE_HUB_KERNELS"] = "0"  # Transformers would download them
    script, *arguments = spec["command"][1:]
    alone = Alone(Path(script), *arguments, torchrun=program.torchrun, **spec["env"])
    start_cluster(2, 1)
    try:
        job = _train(spec, setting.elastic, killed_at=12)
    finally:
        alone.wait()  # If it fails too, that is the better report.
    nexus("job", "fetch", job, "files")
    measure = suite.make_measure(program, pretrained=False)
    untrained, wanted = measure(None), measure(Path("alone/out").absolute())
    ranks = [0] if setting.elastic or program.length == "draws" else [0, 1]
    losses = [measure(next(Path("files").absolute().glob(f"**/rank-{rank}/out"))) for rank in ranks]
    if not math.isclose(losses[0], losses[-1], abs_tol=1e-4 * abs(untrained - wanted)):
        raise Failed(f"the ranks have saved different models, with the losses {losses}")
    found = _compare(job.partition("-")[0], untrained, wanted, losses[0], suite.GAIN_MIN)
    return f"loss untrained {untrained:.3g}, alone {wanted:.3g}, {found}"
