"""Rehearses a program of the catalog in one setting. Exit status 1: something is wrong."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import suite
from catalog import FAULTS, PROGRAMS, Setting

parser = argparse.ArgumentParser("tests/programs/run", description=__doc__)
parser.add_argument("program", choices=PROGRAMS)
parser.add_argument("--elastic", action="store_true")
parser.add_argument("--processes", type=int, default=1, help="in each rank")
parser.add_argument("--fault", default="kill", help=f"none, or some of {','.join(FAULTS)}")
parser.add_argument("--victim", type=int, choices=(0, 1), default=0, help="the rank that is killed or drained")
parser.add_argument("--pretrained", action="store_true", help="use the model that tests/programs/fetch has downloaded")
options = parser.parse_args()

folder = Path(tempfile.mkdtemp(prefix="program-"))
os.environ.update(suite.VARIABLES, TMPDIR=str(folder))
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # stops the cluster
setting = Setting(options.elastic, options.processes, options.fault, options.victim)
result, problems = suite.run(options.program, setting, folder, options.pretrained)
for check in result["checks"]:
    print("{result:12}{trial}: {check}: {text}".format(**check))
print(*(f"warning     {warning}" for warning in result["warnings"]), f"{result['seconds']} s", sep="\n")
if problems:
    sys.exit("\n".join([*(f"WRONG {problem}" for problem in problems), f"The logs and files are in {folder}"]))
shutil.rmtree(folder)
