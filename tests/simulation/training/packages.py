"""Imports the package nexus once for each process, because its modules have state."""

import importlib
import itertools
import os
import sys
from pathlib import Path
from unittest import mock

import torch

from training import world
from training.kernel import kernel
from training.scenario import SLOTS

SCRIPT = Path(__file__).with_name("script.py")
FIRST_JOB = "first-1"
#: These let a tiny model have several fragments, and be slow to send.
_SIZES = {
    "nexus.torch.core.exchange.fragments": ("FRAGMENT_ELEMENTS", SLOTS),
    "nexus.torch.core.exchange.policy": ("ELEMENTS_MIN", 2 * SLOTS),
    "nexus.torch.core.exchange.first_model": ("_ELEMENTS_MIN", 2 * SLOTS),
}

_unused = {False: [], True: []}  # by whether the job resumes another


def _intercept(name, function):
    def call(*arguments):
        kernel.process.on_call(name, arguments)
        return function(*arguments)

    call.restype = function.restype
    return call


def _take_modules():
    return {name: sys.modules.pop(name) for name in list(sys.modules) if name.partition(".")[0] == "nexus"}


def _import(resumes):
    former = _take_modules()
    environment = {"NEXUS_LIBRARY": str(world.PATH), "NEXUS_RESUMED": FIRST_JOB if resumes else ""}
    # The backend of torch.distributed can be registered only once, and DiLoCo does not use it.
    with mock.patch.object(os, "environ", environment), mock.patch.object(torch.distributed, "is_available", bool):
        importlib.import_module("nexus.torch")
    modules = _take_modules()
    sys.modules.update(former)
    library = modules["nexus._library"].library
    for name in [name for name in vars(library) if name.startswith("nexus_")]:
        setattr(library, name, _intercept(name, getattr(library, name)))
    for module, (name, value) in _SIZES.items():
        assert hasattr(modules[module], name), name
        setattr(modules[module], name, value)
    # The frames of the kernel are on the stack too.
    modules["nexus.torch.auto.frames"].is_script = lambda path: path == str(SCRIPT)
    # The descriptors and IDs in /proc are those of all processes, and differ from run to run.
    modules["nexus.torch.auto.process"]._ID_MAX = 0
    # The order of a set of calls must not depend on addresses.
    numbers = itertools.count()
    modules["nexus._call"].Call.__hash__ = lambda call: vars(call).setdefault("number", next(numbers))
    return modules


def prepare(count):
    """Imports copies in advance, which then serve each forked simulation."""
    for resumes, copies in _unused.items():
        copies.extend(_import(resumes) for _ in range(count - len(copies)))


def take(resumes):
    """Returns modules that no process has used, by their names."""
    return _unused[resumes].pop() if _unused[resumes] else _import(resumes)
