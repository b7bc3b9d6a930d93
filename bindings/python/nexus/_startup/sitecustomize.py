"""Lets each Python process of a rank answer ``nexus job stack``.

The worker puts this folder first in PYTHONPATH. faulthandler writes the stacks from a signal handler in C, so it needs
no GIL. actors/executor/stacks/faulthandler.h is the other side. Any Python 3 may run this, and it must not change what
the program does.
"""

import os
import sys

_SIGNAL = 61
_ENDING = ".nexus-stack"
_open = []  # type: list[tuple[int, os.stat_result]]


def _make_file() -> int:
    if hasattr(os, "memfd_create"):
        return os.memfd_create(_ENDING)
    path = os.environ["NEXUS_TASK_FILE"] + "." + str(os.getpid()) + _ENDING
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    os.unlink(path)
    return fd


def _register() -> None:
    try:
        import faulthandler
        fd = _make_file()
        faulthandler.register(_SIGNAL, fd)
        _open.append((fd, os.fstat(fd)))
        if len(_open) > 1:  # after a fork; the program may have given the parent's descriptor to another file
            former, status = _open.pop(0)
            if os.path.samestat(os.fstat(former), status):
                os.close(former)
    except Exception:  # the worker then sends no signal
        return


_register()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_register)

if __name__ == "sitecustomize":
    sys.modules["nexus._startup.sitecustomize"] = sys.modules.pop(__name__)  # so that nexus does not run it again
    sys.path[:] = [path for path in sys.path if os.path.abspath(path) != os.path.dirname(os.path.abspath(__file__))]
    __import__(__name__)  # the module that this one hides; if there is none, site.py expects the ImportError
