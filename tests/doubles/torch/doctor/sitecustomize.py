"""With this folder in PYTHONPATH, the PyTorch of ``nexus doctor --gpus`` has the stand-in for a GPU."""

import os
import sys
from pathlib import Path

if {"nexus._doctor.versions", "cuda"} & set(sys.orig_argv):
    # Ranks do not get this variable. The first folder of the libraries is that of the doubles.
    os.environ["STANDIN_CACHE"] = os.environ["LD_LIBRARY_PATH"].split(":")[0]
    sys.path.append(str(Path(__file__).parent.parent))
    import standin  # noqa: F401
