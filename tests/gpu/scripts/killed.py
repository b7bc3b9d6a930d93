"""Runs a script, and kills rank 1 once: killed.py FOLDER fixed|elastic STEP SCRIPT ARGUMENT...

The file ``training`` in the folder exists while rank 1 makes steps. Without it, rank 0 of an elastic job slows down,
or it would end the training alone.
"""

import itertools
import os
import runpy
import signal
import sys
import time
from pathlib import Path

import torch
from torch.optim.optimizer import register_optimizer_step_post_hook


def make_hook(folder, kind, killed_at):
    training, killed = Path(folder, "training"), Path(folder, "killed")
    steps, waits = itertools.count(1), itertools.count(1)

    def after_step(optimizer, *_):
        assert optimizer.param_groups[0]["params"][0].is_cuda == torch.cuda.is_available()
        if torch.cuda.is_available() and torch.cuda.is_current_stream_capturing():  # Each replay will be a step.
            replay = torch.cuda.CUDAGraph.replay
            torch.cuda.CUDAGraph.replay = lambda graph: (replay(graph), after_step(optimizer))
        if not killed.exists():
            time.sleep(0.05)  # The ranks shall merge before the kill.
        if os.environ["NEXUS_RANK"] == "1":
            training.touch()
            if next(steps) == int(killed_at) and not killed.exists():
                training.rename(killed)
                os.kill(os.getpid(), signal.SIGKILL)
        elif kind == "elastic" and not training.exists():
            deadline = time.monotonic() + min(next(waits), 10)
            while not training.exists() and time.monotonic() < deadline:
                time.sleep(0.05)

    return after_step


register_optimizer_step_post_hook(make_hook(*sys.argv[1:4]))
del sys.argv[:4]
runpy.run_path(sys.argv[0], run_name="__main__")
