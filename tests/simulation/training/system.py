"""Puts the virtual kernel below Python's library, and gives each process its own global state."""

import atexit
import fcntl
import functools
import itertools
import math
import os
import random
import select
import signal
import sys
import threading
import time
from collections import OrderedDict

import torch

from training import world
from training.kernel import Process, Thread, kernel

UPTIME_S = 1e6
_SCALER = getattr(torch.amp, "GradScaler", torch.cuda.amp.GradScaler)
#: What Nexus replaces in PyTorch.
_PATCHED = {
    (owner, name): getattr(owner, name)
    for owner, names in (
        (torch, ["save"]),
        (torch.nn.Module, ["__call__", "state_dict", "load_state_dict"]),
        (itertools, ["cycle"]),
        (torch.autograd, ["backward", "grad"]),
        (torch.nn.utils, ["clip_grad_norm_"]),
        (_SCALER, ["step", "unscale_", "update"]),
    )
    for name in names
}


class Lock:
    def __init__(self):
        self._is_locked = False

    def acquire(self, blocking=True, timeout=-1):
        seconds = timeout if timeout >= 0 else math.inf
        if self._is_locked and not (blocking and kernel.wait(lambda: not self._is_locked, seconds)):
            return False
        self._is_locked = True
        return True

    def release(self, *_):
        self._is_locked = False

    def locked(self):
        return self._is_locked

    __enter__, __exit__ = acquire, release


class Timer(Thread):
    def __init__(self, seconds, function, args=()):
        super().__init__(lambda: kernel.wait(lambda: self._is_cancelled, seconds) or function(*args))
        self._is_cancelled = False

    def cancel(self):
        self._is_cancelled = True


class Poll:
    def __init__(self, make=select.poll):
        self._real = make()
        self.register = self._real.register

    def poll(self, timeout_ms):
        return kernel.wait(lambda: self._real.poll(0), timeout_ms / 1000)


def read_clock():
    return UPTIME_S + kernel.now


def get_handler(number):
    return kernel.process.handlers.get(number, signal.SIG_DFL)


def set_handler(number, handler):
    former = get_handler(number)
    kernel.process.handlers[number] = handler
    return former


def announce(function):
    def call(*arguments, **options):
        kernel.process.on_call(function.__name__)
        return function(*arguments, **options)

    return call


def lock_file(file, operation, lock=fcntl.flock):
    while True:
        try:
            return lock(file, operation | fcntl.LOCK_NB)
        except BlockingIOError:
            kernel.sleep(0.001)


def install_clocks():
    """Call it before Nexus is imported, which keeps these functions."""
    time.monotonic = time.perf_counter = threading._time = read_clock


def install():
    """Call it in the real process of one simulation."""
    time.sleep = kernel.sleep
    threading.Lock = threading._allocate_lock = Lock
    threading.RLock = threading._PyRLock
    threading.Thread, threading.Timer = Thread, Timer
    threading.current_thread = lambda: kernel.thread
    threading.main_thread = lambda: kernel.process.main
    select.poll, fcntl.flock = Poll, lock_file
    signal.getsignal, signal.signal = get_handler, set_handler
    signal.pthread_kill = os.kill = lambda _, number: kernel.process.send_signal(number)
    atexit.register = lambda *call: kernel.process.exit_hooks.append(functools.partial(*call))
    os._exit = lambda status: kernel.process.exit(status)  # noqa: PLW0108 (the process changes)
    os.urandom = kernel.chance.randbytes
    os.sched_getaffinity = lambda _: {0, 1}
    os.fsync = os.fdatasync = lambda _: kernel.process.on_call("fsync")
    os.replace, os.rename = announce(os.replace), announce(os.rename)


class PythonProcess(Process):
    """A process with its own node, folder, environment, modules and random numbers."""

    _entered = None

    def __init__(self, node, folder, environment, modules):
        super().__init__()
        self.node, self.folder, self.modules = node, folder, modules
        self._globals = {
            (os, "environ"): environment,
            (sys, "last_value"): None,
            **_PATCHED,
            (torch.nn.modules.module, "_global_forward_pre_hooks"): OrderedDict(),
        }
        self._generators = torch.get_rng_state(), random.getstate()

    def enter(self):
        former = PythonProcess._entered
        if former is self:
            return
        if former:
            former._globals = {place: getattr(*place) for place in former._globals}
            former._generators = torch.get_rng_state(), random.getstate()
        PythonProcess._entered = self
        for place, value in self._globals.items():
            setattr(*place, value)
        torch.set_rng_state(self._generators[0])
        random.setstate(self._generators[1])
        sys.modules.update(self.modules)
        os.chdir(self.folder)
        os.putenv("NEXUS_TASK_FILE", os.environ["NEXUS_TASK_FILE"])
        world.enter(self.node)
