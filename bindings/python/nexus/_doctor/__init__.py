"""``nexus doctor --gpus``: runs jobs on this machine's GPUs in a cluster of its own, and reports what they compute.

``checks`` has the list of checks. ``versions``, ``kernels`` and ``trainings`` run in other processes, because a broken
driver can hang or kill the process that calls it. Each of these prints its result as JSON in a line that begins with
``RESULT``.
"""

from __future__ import annotations

import json
from typing import Any

RESULT = "result: "


def print_result(result: Any) -> None:
    print(f"\n{RESULT}{json.dumps(result)}", flush=True)


def find_result(output: str) -> Any:
    """Returns what a process has passed to ``print_result``, or None."""
    lines = [line for line in output.splitlines() if line.startswith(RESULT)]
    return json.loads(lines[-1].removeprefix(RESULT)) if lines else None
