"""skipping_programs - what a skipped step costs beside a computed one, in each program of tests/programs

Each program trains its pretrained model in a fixed job of two ranks. Rank 0 times its steps, from the end of one to the
end of the next, so the figures include the script's own code and all calls of Nexus.
Run it with the Python of tests/pypi pinned, after tests/programs/fetch. Its arguments are names of programs.
"""

import atexit
import json
import os
import runpy
import statistics
import sys
import tempfile
import time
from pathlib import Path


def time_steps():
    from nexus.torch.auto.clock import Clock
    from nexus.torch.trainers.hugging_face import _HuggingFaceCallback
    from nexus.torch.trainers.lightning.fixed import FixedLightningCallback

    seconds, ends = {False: [], True: []}, [time.perf_counter()]

    def watch(owner, name, is_computed):
        def call(self, *arguments, former=getattr(owner, name), **options):  # noqa: B008 - it is read once
            kind = bool(is_computed(self))
            result = former(self, *arguments, **options)
            ends.append(time.perf_counter())
            seconds[kind].append(ends[-1] - ends[-2])
            return result

        setattr(owner, name, call)

    watch(Clock, "_after_step", lambda clock: clock._is_computed)
    watch(_HuggingFaceCallback, "_announce_step_end", lambda callback: callback._is_computing)
    watch(FixedLightningCallback, "optimize", lambda callback: not callback._is_skipping)
    atexit.register(lambda: print("\nSECONDS", *(statistics.median(seconds[kind]) for kind in (True, False))))
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")


def measure(names):
    sys.path.append(str(Path(__file__).parents[1] / "programs"))
    import suite
    from catalog import PROGRAMS, Setting

    os.environ.update(suite.VARIABLES)
    with tempfile.TemporaryDirectory() as folder, suite.start_cluster(Path(folder, "cluster")) as nexus:
        for name in names or PROGRAMS:
            model, data, size = suite.prepare(PROGRAMS[name], pretrained=True)
            length = 2 if PROGRAMS[name].length == "epochs" else 24
            job = suite.describe_job(name, Setting(), [model, data, size.rate, length], Path(folder))
            job["command"].insert(1, os.path.abspath(__file__))
            job.update(gang={"min": 2}, restart={"attempts": 0}, outputs=[])
            job_id = nexus("job", "submit", "-", text=json.dumps(job)).strip()
            nexus("job", "watch", job_id, check=False)
            log = nexus("job", "logs", job_id, "--rank", 0)
            if "\nSECONDS " not in log:
                sys.exit(f"{name} has failed:\n{log}")
            computed, skipped = map(float, log.partition("\nSECONDS ")[2].split()[:2])
            times = f"computed {1000 * computed:6.1f} ms, skipped {1000 * skipped:5.2f} ms"
            print(f"{name:21} {times} ({skipped / computed:.1%})", flush=True)


if "NEXUS_RANK" in os.environ:
    time_steps()
else:
    measure(sys.argv[1:])
