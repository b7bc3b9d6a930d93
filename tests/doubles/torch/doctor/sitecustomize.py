"""With this folder in PYTHONPATH, the PyTorch of ``nexus doctor --gpus`` has the stand-in for a GPU."""

import os
import sys
import tempfile
from pathlib import Path

if {"nexus._doctor.versions", "cuda"} & set(sys.orig_argv):
    # Ranks do not get this variable. The first folder of the libraries is that of the doubles.
    os.environ["STANDIN_CACHE"] = os.environ["LD_LIBRARY_PATH"].split(":")[0]
    if "NEXUS_TEST_GPUS" not in os.environ:  # a rank gets as many as it sees
        gpus = tempfile.TemporaryFile(buffering=0)
        gpus.write(b"ok " * len(os.environ["CUDA_VISIBLE_DEVICES"].split(",")))
        os.environ["NEXUS_TEST_GPUS"] = f"/proc/self/fd/{gpus.fileno()}"
    sys.path.append(str(Path(__file__).parent.parent))
    import standin  # noqa: F401
