"""A rank that averages a number in three steps: hanging_rank.py FOLDER.

Before step 2, rank 1 computes until FOLDER/go exists. Before step 3, the first run of rank 2 deadlocks.
"""

import array
import os
import pathlib
import sys
import threading

import nexus


def compute() -> None:
    while not pathlib.Path(sys.argv[1], "go").exists():
        sum(range(100_000))
        threading.Event().wait(0.002)


def deadlock() -> None:
    lock = threading.Lock()
    with lock:
        lock.acquire()


group = nexus.join()
is_first = os.environ["NEXUS_ATTEMPT"] == "0"
for step in range(1 if is_first else 3, 4):
    if (step, group.rank) == (2, 1):
        compute()
    if (step, group.rank) == (3, 2) and is_first:
        deadlock()
    values = array.array("f", [group.rank])
    group.all_reduce(values, step=step)
    assert values[0] == 1.5
