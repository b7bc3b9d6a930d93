"""Finds the files with weights in the working directory, and tells which ones have the same tensors."""

from __future__ import annotations

import hashlib
import itertools
import os
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from nexus._rehearsal.records import SavedFile

SUFFIXES = (".safetensors", ".pt", ".pth", ".ckpt", ".tar", ".pkl", ".bin", ".npz")
_ENTRIES_MAX = 20_000
_FILES_MAX = 32
_BLOCKS, _BLOCK_SIZE = 256, 4096
#: Smaller tensors are counters.
_TENSOR_BYTES_MIN = 64
#: The state of PyTorch's random generator, which a checkpoint may have.
_GENERATOR_BYTES = 5056


def _walk() -> Iterator[Path]:
    own = tuple(f"{name}-{os.environ.get('NEXUS_JOB_ID')}" for name in ("state", "history"))
    for folder, folders, names in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith((".", *own))]
        yield from (Path(folder, name) for name in names)


def _read_safetensors(path: Path) -> bytes:
    with path.open("rb") as file:
        start = 8 + int.from_bytes(file.read(8), "little")
        size = path.stat().st_size
        blocks = []
        for offset in range(start, size, max((size - start) // _BLOCKS, _BLOCK_SIZE)):
            file.seek(offset)
            blocks.append(file.read(_BLOCK_SIZE))
    return b"".join(blocks)


def _read_checksums(path: Path) -> bytes:
    """``torch.save`` and ``numpy.savez`` write a zip file with one entry for each tensor."""
    with zipfile.ZipFile(path) as archive:
        tensors = [entry for entry in archive.infolist() if "/data/" in entry.filename or path.suffix == ".npz"]
    sums = sorted(entry.CRC for entry in tensors if _TENSOR_BYTES_MIN <= entry.file_size != _GENERATOR_BYTES)
    return b"".join(checksum.to_bytes(4, "little") for checksum in sums)


def find_saved() -> Iterator[SavedFile]:
    """Yields the newest files that have tensors."""
    times = {}
    for path in itertools.islice(_walk(), _ENTRIES_MAX):
        if path.suffix in SUFFIXES and path.is_file():
            with suppress(OSError):
                times[path] = path.stat().st_mtime
    for path in sorted(times, key=times.__getitem__)[-_FILES_MAX:]:
        with suppress(OSError, zipfile.BadZipFile):
            if content := _read_safetensors(path) if path.suffix == ".safetensors" else _read_checksums(path):
                yield SavedFile(str(path), times[path], hashlib.blake2b(content, digest_size=8).hexdigest())
