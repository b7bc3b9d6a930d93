"""torch_rank - a rank that sums with torch.distributed

    torch_rank.py LIBRARY BACKEND CASE...

LIBRARY has the functions of rounds.h. A CASE is a JSON list of the arguments that rounds.h describes. One process
measures several, because PyTorch takes seconds to start.
"""

from __future__ import annotations

import ctypes
import json
import sys

import torch
import torch.distributed as dist


def load(path: str) -> ctypes.CDLL:
    library = ctypes.CDLL(path)
    library.rounds_new.restype = ctypes.c_void_p
    library.rounds_begin.restype = ctypes.c_bool
    library.rounds_begin.argtypes = [ctypes.c_void_p, ctypes.c_void_p]
    library.rounds_end.argtypes = [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_float]
    return library


def measure(library: ctypes.CDLL, arguments: list[str]) -> None:
    argv = (ctypes.c_char_p * (1 + len(arguments)))(b"torch_rank", *(word.encode() for word in arguments))
    rounds = library.rounds_new(len(argv), argv, dist.get_rank(), dist.get_world_size())
    tensor = torch.empty(int(arguments[1]) // 4, dtype=torch.float32)
    data = tensor.data_ptr()
    while library.rounds_begin(rounds, data):
        dist.all_reduce(tensor)
        library.rounds_end(rounds, data, 1)


def main(path: str, backend: str, *cases: str) -> None:
    if backend == "nexus":
        import nexus.torch  # noqa: F401 - it registers the backend
    dist.init_process_group(backend)
    library = load(path)
    for case in cases:
        measure(library, json.loads(case))
    dist.destroy_process_group()


if __name__ == "__main__":
    main(*sys.argv[1:])
