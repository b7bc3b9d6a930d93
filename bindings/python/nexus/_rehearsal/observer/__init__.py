"""Records what a program trains, and causes the fault of a rehearsal. The program knows nothing of this.

``_startup/sitecustomize.py`` calls ``start`` in each Python process of a rank. The other modules of this folder import
PyTorch, so they are imported only after the program has done that.
"""

from __future__ import annotations

import importlib
import os
import random
import zlib
from collections.abc import Callable
from typing import Any

from nexus._rehearsal import plan

#: Calls a function with a module, as soon as the module with that name is imported.
OnImport = Callable[[str, Callable[[Any], object]], None]
#: Names a method that gets the batch, as MODULE:CLASS.METHOD, if the model gets the batch only with random changes.
WATCH_VARIABLE = "NEXUS_REHEARSAL_WATCH"


def find_seed(seeded_process: str | None) -> int:
    """A script without seeds gets the same random numbers in each job. As in a real job, other ranks and later
    attempts get other numbers, unless the process has the job's seed. Then it gets those of the baseline."""
    if seeded_process is not None:
        return zlib.crc32(repr(["0", seeded_process, "0", "0"]).encode())
    place = [os.environ.get(name, "0") for name in ("NEXUS_RANK", "LOCAL_RANK", "NEXUS_ATTEMPT", "NEXUS_RESUMED")]
    if "PET_NODE_RANK" in os.environ:  # with launch: torchrun, LOCAL_RANK depends on the placement
        place[1] = os.environ.get("RANK", "0")
    return zlib.crc32(repr(place).encode())


def _observe(torch: Any, seed: int, wanted: plan.Plan, on_import: OnImport) -> None:
    torch.manual_seed(seed)
    importlib.import_module("nexus._rehearsal.observer.hooks").install(wanted, on_import)


def start(on_import: OnImport, seeded_process: str | None) -> None:
    wanted = plan.Plan.decode(os.environ[plan.VARIABLE])
    seed = find_seed(seeded_process)
    random.seed(seed)
    on_import("numpy.random", lambda generators: generators.seed(seed))
    on_import("torch", lambda torch: _observe(torch, seed, wanted, on_import))
    if wanted.is_baseline:
        on_import("nexus.group", lambda group: setattr(group, "in_job", lambda: False))
    if wanted.is_baseline and "PET_NODE_RANK" not in os.environ:  # a torchrun in the command, as in a job with diloco
        for name, value in ("PET_STANDALONE", "1"), ("PET_LOCAL_ADDR", "127.0.0.1"), ("GLOO_SOCKET_IFNAME", "lo"):
            os.environ.setdefault(name, value)
    # A short training would have only its first snapshot. A restart from there hides the state that is not saved.
    share = 1.0 if wanted.is_repeatable else 0.5
    on_import("nexus.torch.fixed.journal", lambda journal: setattr(journal, "SNAPSHOT_SHARE", share))
