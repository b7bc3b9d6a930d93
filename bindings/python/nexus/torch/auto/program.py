"""Tells whether the user may have given a resumed script fewer epochs, so that it ends early on purpose."""

from __future__ import annotations

import functools
import os
import re
import sys
import zlib
from collections import Counter
from pathlib import Path
from typing import Any

from nexus.torch.core.state import SavedVariables

#: A larger setting is not taken for a number of epochs.
EPOCHS_MAX = 1000
_MAIN_MODULE = "__main__"
#: Nexus sets these variables of the environment.
_OWN_NAMES = re.compile(r"^(NEXUS|LOOMOS|TORCHELASTIC)_|RANK|WORLD_SIZE")


@functools.cache
def identify() -> tuple[int, list[int]]:
    """Returns a checksum of the script's file, and the small numbers in its arguments and its environment."""
    try:
        source = Path(getattr(sys.modules[_MAIN_MODULE], "__file__", "")).read_bytes()
    except OSError:
        source = repr(sys.orig_argv[1:]).encode()
    words = re.findall(r"[0-9]+", " ".join(sys.argv[1:]))
    words += [value for name, value in os.environ.items() if not _OWN_NAMES.search(name)]
    numbers = (int(word) for word in words if re.fullmatch(r"[0-9]{1,4}", word))
    return zlib.crc32(source), sorted(number for number in numbers if number <= EPOCHS_MAX)


def may_have_only(epochs: int, saved: SavedVariables, initial_numbers: dict[str, Any]) -> bool:
    """Returns whether the script's file has changed since ``saved``, or a setting has changed to this number."""
    source, numbers = identify()
    if not saved.program or saved.program[0] != source or epochs in Counter(numbers) - Counter(saved.program[1]):
        return True
    present = {key: value for key, value in initial_numbers.items() if type(value) is int}
    return any(first != epochs == present.get(key) for key, first in saved.first.items())
