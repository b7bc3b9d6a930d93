"""Calls world.h."""

import ctypes as c
import os
from pathlib import Path

BUILD = Path(os.environ.get("NEXUS_BUILD", "build/dev")).absolute()
PATH = BUILD / "tests/libtraining_world.so"
Block = c.CFUNCTYPE(None, c.POINTER(c.c_bool), c.c_int64)

_library = c.CDLL(str(PATH))


def _bind(name, result, *arguments):
    return c.PYFUNCTYPE(result, *arguments)((name, _library))


start = _bind("world_start", None, c.c_uint64, Block, c.c_bool)
run = _bind("world_run", c.c_int64, c.c_int64)
take_mail = _bind("world_take_mail", c.c_char_p)
add_worker = _bind("world_add_worker", c.c_uint, c.c_uint64, c.c_int64)
add_rank = _bind("world_add_rank", c.c_uint, c.c_uint)
crash = _bind("world_crash", None, c.c_uint)
pause = _bind("world_pause", None, c.c_uint, c.c_bool)
cut = _bind("world_cut", None, c.c_uint, c.c_int64)
tell = _bind("world_tell", None, c.c_uint, c.c_char_p, c.c_char_p, c.c_char_p)
plan_copy = _bind("world_plan_copy", c.c_char_p, c.c_char_p, c.c_char_p, c.c_bool, c.c_bool)
read_chunk = _bind("world_read_chunk", c.c_char_p, c.c_uint, c.c_char_p, c.c_uint64, c.c_char_p)
enter = _bind("shell_enter", None, c.c_uint)


def key_of(node):
    return bytes([1, node]).hex().ljust(64, "0")
