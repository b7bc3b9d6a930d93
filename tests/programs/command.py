"""Runs a program without Nexus and as a job of two ranks, and compares the two. Exit status 1: the job is wrong."""

import argparse
import gc
import os
import runpy
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import harness
from catalog import FAULTS, PROGRAMS, Program, Setting

parser = argparse.ArgumentParser("tests/programs/run", description=__doc__)
add = parser.add_argument
add("program", help=f"a script with the two lines, or one of: {', '.join(PROGRAMS)}")
add("arguments", nargs="*", help="of a script, after --; it runs in another folder, so paths must be absolute")
add("--elastic", action="store_true")
add("--processes", type=int, default=1, help="in each rank, and of the judge")
add("--fault", choices=FAULTS, default="none")
add("--victim", type=int, choices=(0, 1), default=0, help="the rank that is killed or drained")
add("--pretrained", action="store_true", help="use the model that tests/programs/fetch has downloaded")
add("--fresh", action="store_true", help="run the judge again, although its result is in the cache")
add("--keep", action="store_true", help="keep the logs and files also of a job that is right")
add = parser.add_argument_group("for a script").add_argument
add("--loss", type=Path, metavar="FILE", help="defines loss(folder) for what the script saves in out; None: the untrained model")
add("--length", choices=("epochs", "steps", "draws"), default="epochs",
    help="what ends the training: epochs, a trainer's max_steps, or steps with random batches")
add("--watch", metavar="MODULE:CLASS.METHOD", help="gets the batch, if the first module does not, or only with random changes")
add("--torchrun", action="store_true", help="the script needs torchrun also for one process")
options = parser.parse_intermixed_args()

gc.set_threshold(100_000)  # as in the observer
os.environ.update(harness.VARIABLES)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # stops the cluster
if options.program in PROGRAMS:
    script = harness.prepare(options.program, options.pretrained)
elif Path(options.program).is_file():
    script = harness.Script(Path(options.program).resolve(), options.arguments,
                            Program(length=options.length, watch=options.watch, torchrun=options.torchrun),
                            options.loss and runpy.run_path(options.loss)["loss"], [options.loss])
else:
    parser.error(f"{options.program} is neither a file nor one of: {', '.join(PROGRAMS)}")

setting, folder = Setting(options.elastic, options.processes, options.fault, options.victim), Path(tempfile.mkdtemp(prefix="program-"))
print(f"{options.program} {setting}, in {folder}", flush=True)
try:
    result = harness.run(script, setting, folder, options.fresh)
except harness.Failure as failure:
    print(failure, file=sys.stderr)
    sys.exit(2)
print(result)
if not result.problems and not options.keep:
    shutil.rmtree(folder)
sys.exit(bool(result.problems))
