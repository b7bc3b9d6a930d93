"""Measures what the two lines cost, with the defaults: on one machine, and beside a second one on a fast link."""

import os
import re
import time
from pathlib import Path

import psutil
from checks import HERE, Failed
from cluster import HAS_GPU, Alone, find_error, nexus, start_cluster, use_first_gpu, wait_for_end, without_warnings

SCRIPT = HERE / "scripts/llama.py"
MODEL, STEPS = ("135m", 200) if HAS_GPU else ("tiny", 40)


def _read_result(log):
    """Returns the seconds of a step, and the time at which the script has called Nexus."""
    return tuple(map(float, re.search(r"RESULT (\S+) (\S+)", log).groups()))


def _count_cpu_seconds():
    nodes = [psutil.Process(int(lock.read_text())) for lock in Path(os.environ["NEXUS_DIR"]).glob("*/node.lock")]
    return sum(sum(node.cpu_times()[:2]) for node in nodes)


def _time_job(machines, ranks, step_s):
    os.environ["NEXUS_DIR"] = str(Path(f"cluster-{machines}").absolute())
    cores = max(1, min(6, len(os.sched_getaffinity(0)) // 2))
    start_cluster(machines, cores)
    options = "--name", f"machines-{machines}", "--ranks", ranks, "--cpu", cores, "--gpus", int(HAS_GPU)
    with without_warnings():
        job = nexus("job", "submit", SCRIPT, *options, "--", MODEL, STEPS * machines, step_s).strip()
        if not wait_for_end(job):
            raise Failed(f"{job}: {find_error(nexus('job', 'logs', job))}")
        nexus("job", "model", job, f"{job}.safetensors")
        ended, cpu_s = time.time(), _count_cpu_seconds()
    found_s, began = _read_result(nexus("job", "logs", job, "--rank", 0))
    nexus("down")
    return f"a step {1000 * found_s:.0f} ms, the model after {ended - began:.0f} s, CPU time of nodes {cpu_s:.0f} s"


def time_training(_):
    use_first_gpu()
    step_s, _ = _read_result(Alone(SCRIPT, MODEL, 30).wait())
    return (
        f"Llama {MODEL}, {STEPS} steps on each machine\n"
        f"alone:         a step {1000 * step_s:.0f} ms, all steps {STEPS * step_s:.0f} s\n"
        f"one machine:   {_time_job(1, '1:4', step_s)}\n"
        f"two machines:  {_time_job(2, '2:2', step_s)}"
    )
