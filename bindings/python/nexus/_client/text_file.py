"""Reads the text files that users write. runtime/utf8.h has the same rules."""

from __future__ import annotations

from pathlib import Path

SIZE_MAX = 1 << 20
EXPECTED = "this is not UTF-8 text: save the file as UTF-8"


class NotUtf8(ValueError):
    """A file has another encoding, or is no text."""

    def __init__(self, line: int):
        super().__init__(EXPECTED)
        self.line = line


def read(path: Path) -> str:
    """Returns a file without its byte order mark. Raises OSError or ValueError."""
    with path.open("rb") as file:
        data = file.read(SIZE_MAX + 1)
    if len(data) > SIZE_MAX:
        raise ValueError("this file is longer than 1 MiB")
    try:
        return data.replace(b"\0", b"\xff").decode("utf-8-sig")  # no text has a zero byte
    except UnicodeDecodeError as error:
        raise NotUtf8(error.object.count(b"\n", 0, error.start) + 1) from None
