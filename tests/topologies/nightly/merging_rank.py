"""A rank of an elastic job that merges until the file END exists: merging_rank.py FLOATS END.

All ranks have the same first model. Each merge adds 1 to it, so a rank can check each version that it gets.
"""

import array
import pathlib
import sys

import nexus
from nexus.group import BASE_BLOCK

floats, end = int(sys.argv[1]), pathlib.Path(sys.argv[2])
FIRST = 1 + 2**-12  # 16 bits do not hold it
group = nexus.join()
base = array.array("f", [FIRST]) * floats
version = group.base(base, name="model", timeline=1, known=b"\x01" * -(-floats // BASE_BLOCK))
print("has the first model", flush=True)
while not end.exists():
    sent = array.array("f", (value + 1 for value in base))
    call = group.merge(
        base,
        sent,
        name="model",
        learning_rate=1,
        momentum=0,
        codec="none",
        timeline=1,
        round=version + 1,
        grace=0.5,
        expected=range(group.world_size),
    )
    version = call.wait().version
    assert all(abs(value - FIRST - round(value - FIRST)) < 0.01 for value in base[::1000]), version
    assert min(base) >= FIRST + version - 0.01, (version, min(base))
    print("version", version, flush=True)
