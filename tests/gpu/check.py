"""Runs one check: check.py NAME LOGS FOLDER. It writes LOGS/result.txt, and leaves no process behind."""

import ctypes
import importlib
import importlib.util
import os
import re
import shutil
import signal
import sys
import traceback
from pathlib import Path

from checks import CHECKS, Failed, Skipped

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
STOP_SIGNALS = signal.SIGTERM, signal.SIGINT, signal.SIGHUP


def judge(name, logs):
    from cluster import HAS_GPU

    check = CHECKS[name]
    module, _, function = check.function.partition(".")
    try:
        if check.needs_gpu and not HAS_GPU:
            raise Skipped("no GPU")
        if missing := [one for one in dict.fromkeys(check.needs) if not importlib.util.find_spec(one)]:
            lacks = re.findall(r"No matching distribution found for (\S+)", (logs.parent / "install.log").read_text())
            raise Skipped(f"cannot install {', '.join(missing)}: the machine lacks {', '.join(dict.fromkeys(lacks))}")
        return "passed", getattr(importlib.import_module(module), function)(name.partition(".")[2])
    except Skipped as reason:
        return "skipped", reason
    except KeyboardInterrupt:
        traceback.print_exc()
        return "cut off", ""
    except Exception as error:
        traceback.print_exc()
        return "FAILED", error if isinstance(error, Failed) else repr(error)[:300]


def keep_logs(folder, logs):
    """Copies the logs of the nodes, and what each attempt of a rank has printed."""
    for log in folder.glob("*/*/node.log"):
        shutil.copy(log, logs / f"{log.parent.parent.name}-{log.parent.name}.log")
        for attempt in log.parent.glob("logs/*/*"):
            text = b"".join(file.read_bytes() for file in sorted(attempt.iterdir()) if file.name.isdigit())
            target = logs / f"{attempt.parent.name}-rank-{attempt.name}.log"
            if not target.exists() or target.stat().st_size < len(text):
                target.write_bytes(text)
    for log in folder.glob("*.log"):
        shutil.copy(log, logs)


def main(name, logs, folder):
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)  # Detached nodes stay descendants of this process.
    folder.mkdir()
    os.chdir(folder)
    os.environ.update(
        NEXUS_BUILD=str(Path(sys.executable).parent),  # tests/programs takes the command from there
        NEXUS_DIR=str(folder / "cluster"),
        USER_CACHE_HOME=str(folder),
        HF_HUB_OFFLINE="1",
        NO_COLOR="1",
    )
    from cluster import kill_descendants

    verdict, text = judge(name, logs)
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    kill_descendants(os.getpid())
    (logs / "result.txt").write_text(f"{verdict}\n{text}")
    keep_logs(folder, logs)
    shutil.rmtree(folder, ignore_errors=True)


main(sys.argv[1], *map(Path, sys.argv[2:]))
