"""How a file runs on the workers, and what it needs there.

cli/client/program.c follows the same rules. tests/twins/program.txt has cases for both.
"""

from __future__ import annotations

import codecs
import os
import re
from pathlib import Path

from nexus._client import text_file
from nexus._system import is_executable
from nexus.errors import Invalid

SHELLS = ("sh", "bash", "dash", "ksh", "zsh")
FIRST_LINE = 256  # bytes
SEARCHED = 256 << 20  # bytes of a file
ELF = b"\x7fELF"
_TRAINS = (b"diloco", b"DiLoCo(", b"push_pull", b"nexus.elastic", b"nexus_elastic_new")
_SUMS = (b"all_reduce", b"DistributedDataParallel")
_OTHERS = (b"Communicator", b"nexus_comm_", b"torch.distributed", b"init_process_group")  # sum without aggregators
_IMPORT = re.compile(rb"[ \t]*(?:from[ \t]+|import\b(?:[^,]*,)*[ \t]*)nexus\b")


def read(path: Path, size: int = SEARCHED) -> bytes:
    """Returns the start of a file."""
    with path.open("rb") as file:
        return file.read(min(size, path.stat().st_size))


def _read_first_line(line: bytes) -> list[str]:
    """Reads "#!INTERPRETER ARGUMENT" as Linux does. A shell is left to the worker's PATH, because
    systems have it in different places."""
    text = os.fsdecode(re.split(b"[\r\0]", line[2:])[0]).strip(" \t") if line.startswith(b"#!") else ""
    words = re.split("[ \t]+", text, maxsplit=1) if text else []
    names = [word.rpartition("/")[2] for word in words]
    if len(words) == 2 and words[0].endswith("/env") and names[1] in SHELLS:
        return names[1:]
    return [names[0], *words[1:]] if words and names[0] in SHELLS else words


def find_interpreter(path: Path) -> list[str] | None:
    """Returns the words before the file's name in its command: none if it runs as it is. Returns None
    if the file is no program. Raises :class:`Invalid` if it is saved in a form that cannot run."""
    start = read(path, FIRST_LINE)
    has_mark = start.startswith(codecs.BOM_UTF8)
    line = start.removeprefix(codecs.BOM_UTF8).split(b"\n")[0]
    has_return = b"\r" in line
    words = _read_first_line(line)
    # Unlike the command, Job.program has always named these interpreters also for an executable file.
    named = path.suffix == ".py" or (path.suffix == ".sh" and words == ["sh"])
    if is_executable(path) and not named and (start.startswith(ELF) or (words and not has_mark and not has_return)):
        return []
    if path.suffix == ".py":
        words = ["python3"]
    elif path.suffix == ".sh":
        words = words or ["sh"]
    if not words:
        return None
    if b"\0" in start[:4]:  # Python and shells read other encodings, too, but no wide characters
        raise Invalid(f"{path}: {text_file.EXPECTED}")
    if words[0] in SHELLS and (has_return or has_mark):
        raise Invalid(
            f"{path} has {'Windows line ends (CR LF)' if has_return else 'a byte order mark'}, which a "
            "shell does not read: save it as UTF-8 with line ends LF, or convert it with dos2unix"
        )
    return words


def make_name(path: Path) -> str:
    """Makes a job's name of a file's name: "runs/My_Train 2.py" becomes "my-train-2"."""
    return re.sub("[^A-Za-z0-9]+", "-", path.stem).lower().lstrip("-0123456789")[:40].strip("-") or "job"


def uses_nexus(path: Path) -> bool:
    """Returns whether a file is a module that imports nexus, or a binary that is linked to libnexus."""
    if not path.is_file():
        return False
    if path.suffix != ".py":
        return read(path, len(ELF)) == ELF and b"libnexus.so" in read(path)
    lines = (line for line in read(path).removeprefix(codecs.BOM_UTF8).splitlines() if b"nexus" in line)
    return any(_IMPORT.match(statement) for line in lines for statement in re.split(b"[;:]", line.split(b"#")[0]))


def needs_aggregators(path: Path) -> bool:
    """Returns whether such a file names a call that fails without aggregators. A job file gets them only then,
    because they change where a job can run, and which of its files are copied."""
    text = read(path) if uses_nexus(path) else b""
    trains, sums, others = (any(word in text for word in words) for words in (_TRAINS, _SUMS, _OTHERS))
    return trains or (sums and not others)
