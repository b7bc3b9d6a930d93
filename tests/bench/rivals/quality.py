"""The test accuracy of each method's common model after equal numbers of steps. It does not need a quiet machine.

torchft, torchrun and Ray Train wait for each exchange, so their results do not depend on times, and one process computes them.
Nexus runs real jobs.
"""

import json
import re
import subprocess
from pathlib import Path

from accuracy.cluster import BUILD, Job, local_cluster, nexus

SCRIPT = str(Path(__file__).absolute().with_name("learn_seeds.py"))
STAGES, STEP_SECONDS = (100, 1000), 0.05
#: The gang of a job; or the steps of a cycle, the outer rate and the outer momentum.
METHODS = {"fixed": {"min": 3}, "elastic": {"min": 3, "max": 3, "elastic": True},
           "torchft": (20, 0.7, 0.9), "torchrun": (20, 1, 0), "synchronous": (1, 1, 0)}
TITLES = {"torchrun": "plain mean: torchrun, Ray Train", "synchronous": "mean after each step"}


def run(method, settings):
    """Returns for each stage the steps of all learners, and the accuracy of each seed."""
    python = settings["environment"] + "/bin/python"
    variables = {"RIVALS": json.dumps({**settings, "stages": STAGES, "step": STEP_SECONDS}), "OMP_NUM_THREADS": "1",
                 "PYTHONDONTWRITEBYTECODE": "1", "PYTHONPATH": str(BUILD / "python")}
    if isinstance(METHODS[method], dict):
        with local_cluster(3):
            job = Job([python, SCRIPT], gang=METHODS[method], aggregation={"shards": 3}, env=variables)
            job.wait()
            output = nexus("job", "logs", job.id)
    else:
        output = subprocess.check_output([python, SCRIPT, json.dumps(METHODS[method])], env=variables, text=True)
    figures = {}
    for result in map(json.loads, re.findall(r"result (\{.*)", output)):
        steps, accuracy = f"steps {result['stage']}", f"accuracy {result['stage']}"
        figures[steps] = figures.get(steps, 0) + result["steps"]
        figures[accuracy] = figures.get(accuracy) or result["accuracy"]
    return figures
