"""The checks, in the order in which they start: the longest first."""

import re
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOP = HERE.parents[1]
sys.path.append(str(HERE.parent / "programs"))
from catalog import PROGRAMS

HUGGING_FACE = "transformers", "accelerate"


class Failed(Exception):
    """The text says what is wrong."""


class Skipped(Exception):
    """The text says what the machine lacks."""


@dataclass(frozen=True)
class Check:
    """function: "MODULE.NAME". It takes the rest of the check's name, and returns the text for the table.

    needs: Python modules. measures: nothing else may run beside it.
    """

    function: str
    needs: tuple[str, ...] = ()
    needs_gpu: bool = False
    measures: bool = False


def _list_imports(program):
    source = (HERE.parent / "programs/scripts" / f"{program}.py").read_text()
    return (*HUGGING_FACE, *re.findall(r"^(?:import|from) (\w+)", source, re.MULTILINE))


_LOOP = "trainings.check_loop"
CHECKS = {
    "tutorial": Check("pages.check_tutorial", (*HUGGING_FACE, "peft", "bitsandbytes")),
    "doctor": Check("machine.check_doctor"),
    "loops.compiled": Check(_LOOP),
    "loops.graphs": Check(_LOOP, needs_gpu=True),
    "loops.trainer": Check(_LOOP, HUGGING_FACE),
    "loops.lightning": Check(_LOOP, ("lightning",)),
    "loops.paged": Check(_LOOP, ("bitsandbytes",), needs_gpu=True),
    **{f"programs.{name}": Check("trainings.check_program", _list_imports(name)) for name in PROGRAMS},
    **{f"loops.{kind}": Check(_LOOP) for kind in ("sharded", "scaler", "bfloat16", "look_ahead", "synchronous")},
    **{f"loops.{kind}": Check(_LOOP, needs_gpu=True) for kind in ("side_stream", "prefetch", "whole_graph")},
    "friend": Check("pages.check_friend"),
    "readme": Check("pages.check_readme"),
    "kernels": Check("machine.check_kernels"),
    "cost.kernels": Check("machine.time_kernels", needs_gpu=True, measures=True),
    "cost.training": Check("cost.time_training", ("transformers",), measures=True),
}


def select(part):
    """Returns the names of the checks in a part. The part "checks" has all that measure nothing."""
    return [
        name
        for name, check in CHECKS.items()
        if part in (name, name.partition(".")[0]) or (part == "checks" and not check.measures)
    ]
