"""Recognises numbers that belong to the process: descriptors, ports, process IDs and readings of clocks.

A count can equal such a number by chance. So a variable belongs to the process only if its saved value and its present
one have a *role* in common, such as "the descriptor of log.txt".
"""

from __future__ import annotations

import ctypes
import os
import socket
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Any

from nexus._system import find_c_function

_CLOCKS = {"time": time.time, "monotonic": time.monotonic}  # perf_counter is the second one
_STARTS = {name: read() for name, read in _CLOCKS.items()}
_CHANCE_MAX = 1000  # in a container, threads and children have IDs that small counts reach


def list_descriptors() -> dict[int, str]:
    """Returns what each descriptor above the standard streams is open for."""
    found = {}
    for path in Path("/proc/self/fd").glob("*"):
        with suppress(OSError):
            found[int(path.name)] = os.readlink(path)
    return {number: target for number, target in found.items() if number > 2}


def _read_address(function: str, descriptor: int) -> bytes:
    address, size = ctypes.create_string_buffer(128), ctypes.c_uint(128)
    return b"" if find_c_function(function)(descriptor, address, ctypes.byref(size)) else address.raw[: size.value]


def _find_open() -> dict[int, list[str]]:
    """Returns the roles of descriptors and ports. A role that several descriptors have tells nothing."""
    roles: dict[int, list[str]] = defaultdict(list)
    descriptors: dict[str, list[int]] = defaultdict(list)
    for number, target in list_descriptors().items():
        if target.startswith("/"):  # the script may have begun the next file, or have moved to another worker
            names = [f"file {os.path.basename(target)}", f"file in {os.path.relpath(os.path.dirname(target))}"]
        elif target.startswith("socket:"):
            address = _read_address("getsockname", number)
            family = ctypes.c_ushort.from_buffer_copy(address.ljust(2)).value
            names = [f"socket {family} to {_read_address('getpeername', number).hex()}"]
            if family in (socket.AF_INET, socket.AF_INET6) and (port := int.from_bytes(address[2:4], "big")):
                roles[port].append("port")
        else:
            names = [f"pipe {os.lstat(f'/proc/self/fd/{number}').st_mode:o}" if target.startswith("pipe:") else target]
        for name in names:
            descriptors[name].append(number)
    for name, (number, *others) in descriptors.items():
        if not others:
            roles[number].append(name)
    return roles


def _is_related(number: int) -> bool:
    """Returns whether this is the ID of this process, its parent, one of its threads, or a child."""
    with suppress(OSError):
        status = Path(f"/proc/{number}/status").read_bytes()
        return number == os.getppid() or any(
            b"\n%s:\t%d\n" % (name, os.getpid()) in status for name in (b"Tgid", b"PPid")
        )
    return False


def _find_program(number: int) -> list[str]:
    """Returns the role of a related process that runs another program. Threads and a loader's workers have none."""
    with suppress(OSError):
        program, ours = (os.readlink(f"/proc/{name}/exe") for name in (number, "self"))
        return [] if program == ours else [f"process of {os.path.basename(program)}"]
    return []


def _find_clocks(value: float) -> list[str]:
    roles = []
    for name, read in _CLOCKS.items():
        now = read()
        margin = min(now / 100, 86400)  # for a deadline, and for a reading before the import
        units = (1, 1e3, 1e9) if name == "time" else (1,) if isinstance(value, float) else (1e9,)
        roles += [
            f"{name} {unit}" for unit in units if (_STARTS[name] - margin) * unit <= value <= (now + margin) * unit
        ]
    return roles


def find_roles(values: dict[str, Any]) -> dict[str, list[str]]:
    """Returns the roles of those values that have some now."""
    roles = {name: _find_clocks(value) for name, value in values.items() if type(value) in (int, float)}
    integers = {name: value for name, value in values.items() if type(value) is int and 0 < value <= 1 << 22}
    with suppress(OSError):  # the working directory is gone, or another thread has closed a pipe
        opened = _find_open() if integers else {}
        for name, value in integers.items():
            roles[name] += opened.get(value, [])
    for name, value in integers.items():
        if _is_related(value):
            roles[name] += ["process"] * (value == os.getpid() or value > _CHANCE_MAX) + _find_program(value)
    return {name: found for name, found in roles.items() if found}
