"""Runs a command as an ordinary user of a machine that allows only this sandbox: namespaces, landlock or none.

    lent_machine.py SANDBOX COMMAND...

Its /dev has plain files as doubles of the device files of three GPUs. The line of the shell in $LENT_MOUNTS may mount more.
"""

import ctypes
import errno
import os
import struct
import subprocess
import sys
from pathlib import Path

DEVICES = """
mount -t tmpfs -o mode=755 dev /mnt && cd /mnt && mkdir shm pts && ln -s /proc/self/fd fd && ln -s fd/2 stderr
touch nvidiactl nvidia0 nvidia1 nvidia3 video0 null zero urandom tty
mount -t devpts -o newinstance,ptmxmode=666 pts pts && ln -s pts/ptmx ptmx
for name in null zero urandom tty; do mount --bind /dev/$name $name; done
mount --no-mtab --move /mnt /dev
"""
libc = ctypes.CDLL(None)


def become(user, flags=0):
    uid, gid = os.getuid(), os.getgid()
    assert not libc.unshare(0x10000000 | flags)
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {uid} 1"), ("gid_map", f"{user} {gid} 1")):
        Path("/proc/self", name).write_text(text)


def forbid_landlock():
    """A seccomp filter, as in a container: system call 444 fails."""
    steps = [(0x20, 0, 0, 0), (0x15, 0, 1, 444), (6, 0, 0, 0x50000 | errno.ENOSYS), (6, 0, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    assert not libc.prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code)))


become(0, 0x20000)  # with mounts of its own
subprocess.run(["sh", "-ec", DEVICES + os.environ.get("LENT_MOUNTS", "")], check=True)
become(1000)
if sys.argv[1] != "namespaces":
    Path("/proc/sys/user/max_user_namespaces").write_text("0")
if sys.argv[1] == "none":
    forbid_landlock()
os.execvp(sys.argv[2], sys.argv[2:])
