"""Finds out if a job with ``launch: torchrun`` uses the backend "nexus". Only then may it span several sites.

cli/client/job_backend.c follows the same rules. tests/python/test_input.py compares them.
"""

from __future__ import annotations

import re
from itertools import pairwise
from pathlib import Path

from nexus._client import module, program
from nexus._client.documents import Document


def _names_backend(text: bytes, backend: bytes) -> bool:
    """A backend stands alone in quotes, or after a device: "cpu:gloo,cuda:nccl"."""
    return any(around[:1] + backend + around[1:] in text for around in (b'""', b"''", b':"', b":'", b":,"))


def uses_only_nexus(path: Path) -> bool:
    try:
        text = program.read(path) if path.is_file() else b""
    except OSError:
        return False
    return (
        b"init_process_group" in text
        and _names_backend(text, b"nexus")
        and not _names_backend(text, b"gloo")
        and not _names_backend(text, b"nccl")
    )


def add(job: Document, folder: Path) -> str | None:
    """Returns the text of the job with the label "backend: nexus", or None if it needs none or has its own."""
    if job.texts("launch") != ["torchrun"]:
        return None
    folder = next((Path(name) for name in job.texts("workdir") if name.startswith("/")), folder)
    words = re.findall("[^ \t\n;&|\"']+", " ".join(job.texts("command")))
    files = [
        *(word for word in words if word.endswith(".py")),
        *(found.main for found in module.find_all(folder, words)),
    ]
    if ("-m", "nexus.torch") in pairwise(words) or any(uses_only_nexus(folder / file) for file in files):
        return job.add_entry("labels", "backend", "nexus")
    return None
