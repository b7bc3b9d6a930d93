"""A rank that averages a tensor until it is stopped: steady_rank.py FOLDER FLOATS.

It checks each result, and adds "STEP PID" to FOLDER/RANK.
"""

import array
import itertools
import os
import pathlib
import sys
import time

import nexus

group = nexus.join()
log = pathlib.Path(sys.argv[1], str(group.rank))
floats = int(sys.argv[2])
for step in itertools.count(1):
    values = array.array("f", [step + 2 * group.rank]) * floats
    group.all_reduce(values, step=step)
    expected = step + group.world_size - 1
    assert abs(values[0] - expected) < 0.01 and values.tobytes() == values[:1].tobytes() * floats, (step, values[0])
    with log.open("a") as out:
        print(step, os.getpid(), file=out)
    time.sleep(0.2)
    if (gate := log.parent.with_name(f"gate-{os.getpid()}")).exists():
        gate.read_bytes()  # a named pipe, which holds the rank between two steps
