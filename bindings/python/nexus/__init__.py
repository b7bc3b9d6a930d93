"""Nexus: one training cluster out of scattered machines.

``nexus.torch`` trains PyTorch models on all ranks of a job, ``nexus.join`` and ``nexus.Communicator`` give
numpy arrays and tensors collectives, and ``nexus.Client`` submits jobs and follows them.

Each part is imported when it is first used, so that ``import nexus`` is fast.
"""

import importlib
import os
import sys
from typing import TYPE_CHECKING, Any

if sys.version_info < (3, 10):  # any Python 3 must be able to read this file
    raise importlib.import_module("nexus._old_python").make_error()

from nexus.errors import (Cancelled, Conflict, Corrupt, Deadline, Denied, Duplicate, Error, Exhausted,
                          Exists, Invalid, IoError, NotFound, Removed, Unavailable)

if TYPE_CHECKING:
    from nexus._call import Call
    from nexus._client.login import login
    from nexus.client import AsyncClient, Client
    from nexus.communicator import Communicator
    from nexus.group import Group, Merged, in_job, join
    from nexus.jobs import AsyncSubmittedJob, Job, JobFailed, SubmittedJob
    from nexus.loomos import LoomOSClient

__version__ = "0.7.0"

if "NEXUS_TASK_FILE" in os.environ:  # a script may have replaced PYTHONPATH
    importlib.import_module("nexus._startup.sitecustomize")

#: Where each public name is defined, except the errors.
_HOMES = {
    "AsyncClient": "nexus.client",
    "AsyncSubmittedJob": "nexus.jobs",
    "Client": "nexus.client",
    "Job": "nexus.jobs",
    "LoomOSClient": "nexus.loomos",
    "JobFailed": "nexus.jobs",
    "SubmittedJob": "nexus.jobs",
    "Call": "nexus._call",
    "Communicator": "nexus.communicator",
    "Group": "nexus.group",
    "Merged": "nexus.group",
    "in_job": "nexus.group",
    "join": "nexus.group",
    "login": "nexus._client.login",
}

__all__ = ["AsyncClient", "AsyncSubmittedJob", "Call", "Cancelled", "Client", "Communicator", "Conflict", "Corrupt",
           "Deadline", "Denied", "Duplicate", "Error", "Exhausted", "Exists", "Group", "Invalid",
           "IoError", "Job", "JobFailed", "LoomOSClient", "Merged", "NotFound", "Removed", "SubmittedJob",
           "Unavailable", "in_job", "join", "login"]


def __getattr__(name: str) -> Any:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'nexus' has no attribute {name!r}")
    return getattr(importlib.import_module(home), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *_HOMES})
