"""Recognises numbers that belong to the process: file descriptors, ports, process IDs and readings of clocks.

A restarted script must not get the saved values of such variables. But a count can equal such a number by chance. So a
variable belongs to the process only if its saved value and its present value have a *role* in common. A role is a
string that says what the number stands for, such as "file log.txt" for a descriptor.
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

#: ``time.perf_counter`` is the monotonic clock too.
_CLOCKS = {"time": time.time, "monotonic": time.monotonic}
_CLOCKS_AT_IMPORT = {name: read() for name, read in _CLOCKS.items()}
_CLOCK_MARGIN_MAX_SECONDS = 86400
#: A count may equal a process ID up to this value by chance: in a container, threads and children have small IDs.
_ACCIDENTAL_PID_MAX = 1000
#: The limit of Linux for process IDs. Ports and descriptors are smaller.
_ID_MAX = 1 << 22
_STDERR = 2
_SOCKET_ADDRESS_BYTES = 128


def list_descriptors() -> dict[int, str]:
    """Returns what each file descriptor above the standard streams is open for, as /proc names it."""
    targets = {}
    for path in Path("/proc/self/fd").glob("*"):
        with suppress(OSError):
            targets[int(path.name)] = os.readlink(path)
    return {descriptor: target for descriptor, target in targets.items() if descriptor > _STDERR}


def _read_address(function: str, descriptor: int) -> bytes:
    """Returns the raw address of a socket from the C function "getsockname" or "getpeername"; empty if that fails."""
    address = ctypes.create_string_buffer(_SOCKET_ADDRESS_BYTES)
    size = ctypes.c_uint(_SOCKET_ADDRESS_BYTES)
    has_failed = find_c_function(function)(descriptor, address, ctypes.byref(size))
    return b"" if has_failed else address.raw[: size.value]


def _find_descriptor_and_port_roles() -> dict[int, list[str]]:
    """Returns what each open file descriptor and each bound port of this process stands for, by number.

    A role that several descriptors share identifies no descriptor, and is left out.
    """
    roles: dict[int, list[str]] = defaultdict(list)
    descriptors_by_role: dict[str, list[int]] = defaultdict(list)
    for descriptor, target in list_descriptors().items():
        if target.startswith("/"):
            # Two roles, because a restarted script may have begun the next file, or have moved to another worker.
            candidates = [f"file {os.path.basename(target)}", f"file in {os.path.relpath(os.path.dirname(target))}"]
        elif target.startswith("socket:"):
            # A socket address begins with 2 bytes for the family. For IP, 2 bytes for the port follow.
            address = _read_address("getsockname", descriptor)
            family = ctypes.c_ushort.from_buffer_copy(address.ljust(2)).value
            candidates = [f"socket {family} to {_read_address('getpeername', descriptor).hex()}"]
            port = int.from_bytes(address[2:4], "big")
            if family in (socket.AF_INET, socket.AF_INET6) and port:
                roles[port].append("port")
        elif target.startswith("pipe:"):
            mode = os.lstat(f"/proc/self/fd/{descriptor}").st_mode  # Tells the reading end from the writing end.
            candidates = [f"pipe {mode:o}"]
        else:
            candidates = [target]
        for role in candidates:
            descriptors_by_role[role].append(descriptor)
    for role, descriptors in descriptors_by_role.items():
        if len(descriptors) == 1:
            roles[descriptors[0]].append(role)
    return roles


def _is_related_process(number: int) -> bool:
    """Returns whether a number is the ID of this process, its parent, one of its threads, or a child."""
    with suppress(OSError):
        status = Path(f"/proc/{number}/status").read_bytes()
        if number == os.getppid():
            return True
        # A thread has this process as its thread group (Tgid), and a child has it as its parent (PPid).
        return any(b"\n%s:\t%d\n" % (field, os.getpid()) in status for field in (b"Tgid", b"PPid"))
    return False


def _find_program_roles(pid: int) -> list[str]:
    """Returns the label "process of PROGRAM" if a process runs another program than this process, and otherwise [].

    Threads and the workers of a loader run the same program. The label keeps a restart from restoring a stale ID.
    """
    with suppress(OSError):
        program = os.readlink(f"/proc/{pid}/exe")
        if program != os.readlink("/proc/self/exe"):
            return [f"process of {os.path.basename(program)}"]
    return []


def find_clock_roles(value: float) -> list[str]:
    """Returns a label "CLOCK UNIT" for each clock of which the value may be a reading. Readings are not restored."""
    roles = []
    for clock, read in _CLOCKS.items():
        now = read()
        # The value may be a deadline in the future, or a reading from before the import.
        margin = min(now / 100, _CLOCK_MARGIN_MAX_SECONDS)
        earliest = _CLOCKS_AT_IMPORT[clock] - margin
        latest = now + margin
        units_per_second: tuple[float, ...]
        if clock == "time":
            units_per_second = (1, 1e3, 1e9)
        elif isinstance(value, float):
            units_per_second = (1,)  # time.monotonic
        else:
            units_per_second = (1e9,)  # time.monotonic_ns
        roles += [f"{clock} {unit}" for unit in units_per_second if earliest * unit <= value <= latest * unit]
    return roles


def is_foreign_path(saved: Any, present: Any) -> bool:
    """Returns whether both values are paths, and only the folder of the present one exists here."""
    folders = [os.path.dirname(value) for value in (saved, present) if type(value) is str]
    return len(folders) == 2 and all(folders) and os.path.isdir(folders[1]) and not os.path.isdir(folders[0])


def find_roles(values: dict[str, Any]) -> dict[str, list[str]]:
    """Returns, by variable, what its value may stand for in this process: a time, a descriptor, a port or a process.

    Variables without such a role are left out.
    """
    roles = {name: find_clock_roles(value) for name, value in values.items() if type(value) in (int, float)}
    integers = {name: value for name, value in values.items() if type(value) is int and 0 < value <= _ID_MAX}
    with suppress(OSError):  # The working directory is gone, or another thread has closed a pipe.
        roles_by_number = _find_descriptor_and_port_roles() if integers else {}
        for name, value in integers.items():
            roles[name] += roles_by_number.get(value, [])
    for name, value in integers.items():
        if _is_related_process(value):
            if value == os.getpid() or value > _ACCIDENTAL_PID_MAX:
                roles[name].append("process")
            roles[name] += _find_program_roles(value)
    return {name: found for name, found in roles.items() if found}
