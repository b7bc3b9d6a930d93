"""A double of macOS and of Windows, for the package nexus only. DOUBLE_SYSTEM is "darwin" or "win32".

The package gets standard modules that lack what these systems lack, and that refuse what they refuse. Other packages get the real
ones. Paths, the file system and PyTorch stay those of Linux, so the double proves nothing about these.
"""

import builtins
import ctypes
import errno
import fcntl
import os
import re
import sys
import types
from pathlib import Path

SYSTEM = os.environ["DOUBLE_SYSTEM"]
WINDOWS = SYSTEM == "win32"
O_BINARY = 1 << 30
#: For each module, the names that both systems lack, and those that only Windows lacks.
LACKS = {
    "os": (
        r".*xattr|sched_.*|memfd_create|O_PATH|O_TMPFILE|posix_f.*|fdatasync|pipe2",
        r"pread|pwrite|f?statvfs|fchmod|f?chown|gete?[ug]id|fork|register_at_fork|killpg|uname|sysconf|EX_.*|"
        r"O_(NOFOLLOW|DIRECTORY|CLOEXEC|NONBLOCK)",
    ),
    "fcntl": ("F_.*SEAL.*", ".*"),
    "select": ("epoll", "poll|POLL.*"),
    "selectors": ("EpollSelector", "PollSelector"),
    "signal": ("SIGRT.*", "SIG(PIPE|XFSZ|HUP|KILL|ALRM|USR.)|pthread_.*"),
    "socket": ("TCP_KEEPIDLE|SO_PEERCRED", "AF_UNIX"),
    "mmap": ("MAP_POPULATE", "MADV_.*|MAP_.*|PROT_.*"),
    "ctypes": ("", ""),
    "sys": ("", ""),
}
ABSENT = {"fcntl", "pwd", "grp", "resource", "termios", "pty", "tty"} if WINDOWS else set()


def load_library(name):
    if name is None and not WINDOWS:
        return ctypes.CDLL(None)
    raise (OSError if name else TypeError)(f"the double cannot load {name}")


def without_descriptors(function, refuses_open_files=False):
    def call(path, *arguments, **options):
        if isinstance(path, int) or any(
            value is not None for name, value in options.items() if name.endswith("dir_fd")
        ):
            raise NotImplementedError("dir_fd unavailable on this platform")
        if refuses_open_files and os.path.realpath(path) in map(os.path.realpath, Path("/proc/self/fd").iterdir()):
            raise PermissionError(errno.EACCES, "the file is being used", path)
        return function(path, *arguments, **options)

    return call


def open_file(path, flags, *arguments, **options):
    if os.path.isdir(path):
        raise PermissionError(errno.EACCES, "Permission denied", path)
    assert flags & O_BINARY or sys._getframe(2).f_code.co_name == "flush", "Windows would change the line ends"
    return os.open(path, flags & ~O_BINARY, *arguments, **options)


def flush(fd):
    if fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
        raise OSError(errno.EBADF, "Bad file descriptor")


def lock(fd, *_):
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise PermissionError(errno.EACCES, "Permission denied") from None


DIFFERS = {"sys": {"platform": SYSTEM}, "ctypes": {"CDLL": load_library}}
if WINDOWS:
    DIFFERS["os"] = {
        "O_BINARY": O_BINARY,
        "open": without_descriptors(open_file),
        "fsync": flush,
        "access": lambda path, _: os.path.exists(path),
        **{
            name: without_descriptors(getattr(os, name))
            for name in ("chmod", "listdir", "mkdir", "rmdir", "stat", "utime")
        },
        **{name: without_descriptors(getattr(os, name), True) for name in ("rename", "replace", "unlink")},
    }


class Module:
    def __init__(self, real):
        self._real = real

    def __getattr__(self, name):
        module = self._real.__name__
        if re.fullmatch("|".join(LACKS[module][: 1 + WINDOWS]), name):
            raise AttributeError(f"module {module!r} has no attribute {name!r} on {SYSTEM}")
        return DIFFERS.get(module, {}).get(name) or getattr(self._real, name)


def import_module(name, globals=None, *arguments, usual=builtins.__import__, **options):
    is_ours = (globals or {}).get("__name__", "").partition(".")[0] == "nexus"
    if is_ours and name in ABSENT:
        raise ModuleNotFoundError(f"No module named {name!r}")
    if is_ours and name == "msvcrt" and WINDOWS:
        return types.SimpleNamespace(LK_NBLCK=2, locking=lock)
    module = usual(name, globals, *arguments, **options)
    return Module(module) if is_ours and name in LACKS else module


builtins.__import__ = import_module
