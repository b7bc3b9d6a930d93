"""Trains a program on the test double for a GPU, with a kill, a stop and a resume.

That double is so slow that a program gets one short training, and no rehearsal.
"""

import json
import subprocess
import time

import suite
from catalog import PROGRAMS, Setting

_ENDED = ("succeeded", "failed", "cancelled")
_LENGTHS = {"epochs": 2, "steps": 32, "draws": 32}


def _describe_job(name, setting, folder):
    program = PROGRAMS[name]
    model, data, size = suite.prepare(program, pretrained=False)
    job = suite.describe_job(name, setting, [model, data, size.rate, _LENGTHS[program.length]], folder)
    home = subprocess.run([suite.HERE.parent / "pypi", "standin"], stdout=subprocess.PIPE, text=True, check=True).stdout
    job["command"][:1] = f"{home.strip()}/bin/python", str(suite.HERE / "on_standin.py"), str(folder)
    job["env"]["PYTHONPATH"] += f":{suite.HERE.parent / 'doubles/torch'}"
    job["env"]["LD_LIBRARY_PATH"] = job["env"]["STANDIN_CACHE"] = str(suite.BUILD / "tests/doubles")
    job["env"]["USE_HUB_KERNELS"] = "0"  # Transformers would download kernels for a real GPU
    gang = {"min": 1, "max": 2, "elastic": True} if setting.elastic else {"min": 2}
    return {**job, "gang": gang, "restart": {"attempts": 1, "delay": "100ms"}}


def _wait(nexus, job, is_ready=lambda: False):
    """Returns the job's phase when it has ended, or is ready."""
    while (phase := json.loads(nexus("job", "show", job, "--json"))["job"]["phase"]) not in _ENDED and not is_ready():
        time.sleep(0.5)
    return phase


def run(name, is_elastic, folder):
    """Yields what is wrong."""
    setting = Setting(is_elastic, victim=1)
    with suite.start_cluster(folder / "cluster") as nexus:
        first = nexus("job", "submit", "-", text=json.dumps(_describe_job(name, setting, folder))).strip()
        if (phase := _wait(nexus, first, (folder / "returned").exists)) in _ENDED:
            yield f"the job has {phase} before the killed rank has trained again: {nexus('job', 'logs', first)[-3000:]}"
            return
        nexus("job", "stop", first)
        _wait(nexus, first)
        (folder / "resumed").touch()
        second = nexus("job", "resume", first).strip()
        if (phase := _wait(nexus, second)) != "succeeded" or not (folder / "continued").exists():
            yield f"the resumed job has {phase}; it must succeed and make a step: {nexus('job', 'logs', second)[-3000:]}"
            return
        yield from suite.check_logs(nexus, setting, {"kill": {"jobs": [first]}, "resume": {"jobs": [second]}})
        nexus("job", "fetch", second, folder / "files")
    measure = suite.make_measure(PROGRAMS[name], pretrained=False)
    untrained, trained = measure(None), measure(next((folder / "files").glob("**/rank-0/out")))
    if not trained < untrained:
        yield f"the files have the loss {trained:.4g}, and no training {untrained:.4g}"
