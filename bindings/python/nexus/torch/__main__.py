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
    """Patches the function ``name`` of ``torch.distributed`` so that it uses the backend "nexus"."""
    original = getattr(dist, name)

    @functools.wraps(original)
    def call_with_nexus_backend(*arguments: Any, **options: Any) -> Any:
        """Calls the original with "nexus" in place of any backend except "fake", which does not communicate."""
        named_arguments = inspect.signature(original).bind_partial(*arguments, **options).arguments
        if named_arguments.get("backend") != "fake":
            named_arguments["backend"] = NAME
        return original(**named_arguments)

    # Each of these modules may have its own reference to the function.
    for module in (dist, dist.distributed_c10d, sys.modules.get("torch.distributed.device_mesh")):
        if getattr(module, name, None) is original:
            setattr(module, name, call_with_nexus_backend)


def main(arguments: list[str]) -> int:
    """Runs the script or module of the command line on the backend "nexus", and returns the exit code."""
    is_module = arguments[:1] == ["-m"]
    program = arguments[1:] if is_module else arguments  # The script or module, followed by its arguments.
    if not program or program[0].startswith("-"):
        print(__doc__, file=sys.stderr, end="")
        asks_for_help = program[:1] in (["-h"], ["--help"])
        return 0 if asks_for_help else os.EX_USAGE
    if not is_module and not os.path.exists(program[0]):
        print(f"nexus.torch: cannot run {program[0]}: there is no such file in {os.getcwd()}", file=sys.stderr)
        return os.EX_NOINPUT
    has_several_ranks = int(os.environ.get("NEXUS_WORLD_SIZE", "1")) > 1
    if has_several_ranks and "WORLD_SIZE" not in os.environ:
        print(
            "nexus.torch: the job has several ranks, but not the variables of torchrun, so each rank might train "
            "alone: add launch: torchrun to the job file",
            file=sys.stderr,
        )
        return os.EX_CONFIG

    _replace_backend("init_process_group")
    _replace_backend("new_group")
    sys.argv = program
    if is_module:
        runpy.run_module(program[0], run_name="__main__", alter_sys=True)
    else:
        # Python itself also puts the folder of a script first.
        sys.path[0] = os.path.dirname(os.path.realpath(program[0]))
        runpy.run_path(program[0], run_name="__main__")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
