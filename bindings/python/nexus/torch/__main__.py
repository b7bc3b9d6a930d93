"""python3 -m nexus.torch SCRIPT [ARGUMENT...]

Runs a script for torch.distributed, unchanged, on the backend "nexus": whichever backend the script or its libraries
ask for. Instead of SCRIPT, -m MODULE runs a module.
"""

from __future__ import annotations

import functools
import inspect
import os
import runpy
import sys
from typing import Any

from nexus.torch.backend.base import NAME
from nexus.torch.backend.work import dist


def _replace_backend(name: str) -> None:
    usual = getattr(dist, name)

    @functools.wraps(usual)
    def function(*arguments: Any, **options: Any) -> Any:
        bound = inspect.signature(usual).bind_partial(*arguments, **options).arguments
        return usual(**bound if bound.get("backend") == "fake" else {**bound, "backend": NAME})

    for module in (dist, dist.distributed_c10d, sys.modules.get("torch.distributed.device_mesh")):
        if getattr(module, name, None) is usual:
            setattr(module, name, function)


def main(arguments: list[str]) -> int:
    is_module = arguments[:1] == ["-m"]
    program = arguments[is_module:]
    if not program or program[0].startswith("-"):
        print(__doc__, file=sys.stderr, end="")
        return 0 if program[:1] in (["-h"], ["--help"]) else 64
    if not is_module and not os.path.exists(program[0]):
        print(f"nexus.torch: cannot run {program[0]}: there is no such file in {os.getcwd()}", file=sys.stderr)
        return 66
    if int(os.environ.get("NEXUS_WORLD_SIZE", "1")) > 1 and "WORLD_SIZE" not in os.environ:
        print(
            "nexus.torch: the job has several ranks, but not the variables of torchrun, so each rank might train "
            "alone: add launch: torchrun to the job file",
            file=sys.stderr,
        )
        return 78
    _replace_backend("init_process_group")
    _replace_backend("new_group")
    sys.argv = program
    if is_module:
        runpy.run_module(program[0], run_name="__main__", alter_sys=True)
    else:
        sys.path[0] = os.path.dirname(os.path.realpath(program[0]))
        runpy.run_path(program[0], run_name="__main__")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
