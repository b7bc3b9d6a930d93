"""Runs a script on the test double for a GPU: on_standin.py FOLDER SCRIPT ARGUMENT...

Rank 1 is killed once. After it has trained again, the file ``returned`` in the folder says that the job may be stopped.
"""

import standin  # noqa: F401 - it must precede PyTorch

# isort: split
import itertools
import os
import runpy
import signal
import sys
import time
from pathlib import Path

from torch.optim.optimizer import register_optimizer_step_post_hook

KILLED_AT, RETURNED_AT = 6, 4


def disturb(optimizer, *_, folder=Path(sys.argv[1]), steps=itertools.count(1)):  # noqa: B008 - no variable of the script
    assert all(parameter.is_cuda for group in optimizer.param_groups for parameter in group["params"])
    step, is_victim = next(steps), os.environ["NEXUS_RANK"] == "1"
    if (folder / "resumed").exists():
        (folder / "continued").touch()
    elif not is_victim:
        while step == KILLED_AT + 2 and not (folder / "restarted").exists():  # it would end an elastic job alone
            time.sleep(0.1)
        time.sleep(0.5 * (step > KILLED_AT))
    elif os.environ["NEXUS_ATTEMPT"] == "0":
        if step == KILLED_AT:
            os.kill(os.getpid(), signal.SIGKILL)
    elif step >= RETURNED_AT:
        (folder / "returned").touch()
        time.sleep(0.5)


if os.environ["NEXUS_ATTEMPT"] != "0":
    Path(sys.argv[1], "restarted").touch()
register_optimizer_step_post_hook(disturb)
del sys.argv[:2]
runpy.run_path(sys.argv[0], run_name="__main__")
