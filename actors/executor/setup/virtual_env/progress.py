"""Tells how far an installer is. Without a terminal, uv and pip are silent while they download a large file."""

from __future__ import annotations

import re
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

SIZE = r"\(([\d.]+) ?([kKMG])i?B\)"
UNITS = {"k": 1 << 10, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30}


def format_bytes(count: float) -> str:
    return f"{count / (1 << 30):.2f} GiB" if count >= 1 << 30 else f"{count / (1 << 20):.0f} MiB"


class Progress:
    """Follows the lines of an installer. Pure."""

    def __init__(self) -> None:
        self.packages = 0
        self.downloads: dict[str, float] = {}  # the bytes of those that are not complete
        self.has_downloaded = False

    def take(self, line: str) -> None:
        if found := re.match(r"Resolved (\d+) package", line):
            self.packages = int(found[1])
        elif found := re.match(rf"Downloading (\S+) {SIZE}", line):  # uv, side by side
            self.downloads = {**self.downloads, found[1]: float(found[2]) * UNITS[found[3]]}
        elif found := re.match(r" Download(?:ed|ing) (\S+)$", line):
            self.downloads = {name: size for name, size in self.downloads.items() if name != found[1]}
        elif found := re.match(rf" +Downloading (?:\S*/)?(\w+)-\S+ {SIZE}", line):  # pip, one after another
            self.downloads = {found[1]: float(found[2]) * UNITS[found[3]]}
        elif line.startswith("Collecting "):
            self.packages += 1
        elif line.startswith(("Prepared ", "Installed ", "Installing collected")):
            self.downloads, self.has_downloaded = {}, True

    def describe(self, written: int) -> str:
        """Returns the rank's phase. written: the bytes that the installer has written."""
        text = "installs its requirements"
        if self.packages:
            text += f": {self.packages} package{'s' * (self.packages > 1)}, {format_bytes(written)} so far"
        if downloads := self.downloads:
            name = max(downloads, key=downloads.__getitem__)
            text += f"; downloads {name} ({format_bytes(downloads[name])})"
            text += f" and {len(downloads) - 1} more" * (len(downloads) > 1)
        return text + "; compiles them" * self.has_downloaded


def run_installer(command: list[str], variables: dict[str, str], phase_file: Path) -> tuple[int, str]:
    """Copies its output, and keeps its phase in the file for the preparer. Returns its status and its output."""
    progress, lines, ended = Progress(), [], threading.Event()

    def show(pid: int) -> None:
        while not ended.wait(1):
            written = 0
            with suppress(OSError, IndexError):
                written = int(re.findall(r"wchar: (\d+)", Path(f"/proc/{pid}/io").read_text())[0])
            with suppress(OSError):
                phase_file.with_suffix(".new").write_text(progress.describe(written), "utf-8")
                phase_file.with_suffix(".new").replace(phase_file)

    with subprocess.Popen(
        command, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        thread = threading.Thread(target=show, args=(process.pid,), daemon=True)
        thread.start()
        for line in process.stdout or ():
            sys.stdout.buffer.write(line)
            lines.append(line.decode("utf-8", "replace"))
            progress.take(lines[-1].rstrip())
        ended.set()
        thread.join()
    return process.returncode, "".join(lines)
