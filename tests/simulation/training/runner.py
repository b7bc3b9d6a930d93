"""Runs each scenario in a forked process. The calling process gets virtual clocks, so it can do nothing else."""

import faulthandler
import gc
import os
import pickle
import random
import shutil
import signal
import tempfile
import traceback
import warnings
from pathlib import Path

import torch

from training import checks, packages, system
from training.kernel import kernel
from training.training import Training

_REAL_LIMIT_S = 300
_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


def prepare(copies):
    """Does once what each simulation would repeat."""
    os.environ["NEXUS_SHARED_MEMORY"] = "0"
    warnings.simplefilter("ignore")
    torch.set_num_threads(1)
    torch.optim.SGD([torch.zeros(1)], lr=1).zero_grad()  # PyTorch 2 imports its compiler here
    gc.disable()
    system.install_clocks()
    packages.prepare(copies)
    gc.freeze()


def _simulate(scenario, folder, change, inspect, is_verbose):
    faulthandler.enable(all_threads=False)
    faulthandler.register(signal.SIGALRM, chain=True)
    signal.alarm(_REAL_LIMIT_S)
    random.seed(scenario.seed)
    kernel.start(scenario.seed)
    system.install()
    training = Training(scenario, folder, change, is_verbose)
    try:
        training.run()
        return inspect(training)
    except AssertionError as error:
        return error
    except Exception:
        return RuntimeError(traceback.format_exc())


def run(scenario, change=lambda modules: None, inspect=checks.check_all, is_verbose=False):
    """Returns what ``inspect`` returns for the ``Training``, or its exception. ``change`` gets each copy of nexus."""
    folder = Path(tempfile.mkdtemp(prefix="nexus-training-", dir=_MEMORY))
    try:
        child = os.fork()
        if not child:
            leave = os._exit
            try:
                result = _simulate(scenario, folder, change, inspect, is_verbose)
                (folder / "result").write_bytes(pickle.dumps(result))
                leave(0)
            finally:
                leave(1)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if status:
            return RuntimeError(f"the simulation has ended with {status}")
        return pickle.loads((folder / "result").read_bytes())
    finally:
        shutil.rmtree(folder)
