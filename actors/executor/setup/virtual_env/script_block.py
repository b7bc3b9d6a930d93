"""Reads the block "# /// script" in which a script names its packages (PEP 723, inline script metadata).

The libraries are imported late: they need Python 3.8, and most scripts have no block.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from basics import find_lock, normalize, read_text

if TYPE_CHECKING:
    from packaging.requirements import Requirement
    from packaging.specifiers import SpecifierSet

OPENING, CLOSING = "# /// script", "# ///"
PROVIDED = ("nexus", "nexus_cluster")  # by each worker
PLACE = re.compile(r"^([^;@]*)@\s*\S*[^\s;]")
PATCH_RELEASES = 50  # of one Python; more than any has had


class Dependency(NamedTuple):
    text: str
    name: str  # normalized
    requirement: "Requirement"

    def applies(self) -> bool:
        with suppress(ValueError):  # the marker compares what is no version
            return not self.requirement.marker or self.requirement.marker.evaluate()
        return True


class Block(NamedTuple):
    dependencies: "list[Dependency]"
    python: "SpecifierSet"  # requires-python
    uv: "dict[str, Any]"  # [tool.uv]

    def allows(self, minor: int) -> bool:
        """Returns whether requires-python admits some release of Python 3.MINOR."""
        return any(f"3.{minor}.{patch}" in self.python for patch in range(PATCH_RELEASES))

    def describe(self) -> str:
        return "\n".join([*(dependency.text for dependency in self.dependencies), str(self.python), str(self.uv)])

    def write(self, folder: Path, script: Path, base: Path) -> Path:
        """Returns a file for the installers. base: the folder where relative paths begin."""
        from uv_settings import anchor_paths, format_toml

        texts, lock = [dependency.text for dependency in self.dependencies], find_lock(script)
        file, text = folder / "requirements.txt", "".join(f"{text}\n" for text in texts)
        folder.mkdir(exist_ok=True)
        if self.uv or lock:  # only a project can have them
            project = {"name": "script", "version": "0", "dependencies": texts}
            file = folder / "pyproject.toml"
            text = f"project = {format_toml(project)}\ntool.uv = {format_toml(anchor_paths(self.uv, base))}\n"
        if lock:
            (folder / "uv.lock").write_bytes(lock.read_bytes())
        file.write_text(text, "utf-8")
        return file


def find_toml(source: str) -> "str | None":
    """Returns the content of the block. It ends with the last "# ///" of its run of comments."""
    lines = [line.rstrip() for line in re.split(r"\r\n?|\n", source)]
    if OPENING not in lines:
        return None
    if lines.count(OPENING) > 1:
        raise ValueError("the script has two such blocks")
    comments = []
    for line in lines[lines.index(OPENING) + 1 :]:
        if line != "#" and not line.startswith("# "):
            break
        comments.append(line)
    if CLOSING not in comments:
        raise ValueError(f'"{CLOSING}" must end it, and each line before that must be "#" or begin with "# "')
    end = max(i for i, line in enumerate(comments) if line == CLOSING)
    return "".join(line[2:] + "\n" for line in comments[:end])


def parse_dependency(text: object) -> Dependency:
    from packaging.requirements import InvalidRequirement, Requirement

    try:  # installers take more places than packaging does, such as a relative path
        requirement = Requirement(PLACE.sub(r"\1@ https://place ", text).strip() if isinstance(text, str) else "")
    except InvalidRequirement:
        raise ValueError(f'dependencies has {text!a}; expected a package such as "numpy>=2"') from None
    return Dependency(str(text).strip(), normalize(requirement.name), requirement)


def parse_python(text: str) -> "SpecifierSet":
    from packaging.specifiers import InvalidSpecifier, SpecifierSet

    try:
        return SpecifierSet(text)
    except InvalidSpecifier:
        raise ValueError(f'requires-python has "{text}"; expected versions such as ">=3.10"') from None


def is_script(file: Path) -> bool:
    return file.suffix.lower() == ".py" and OPENING in read_text(file)


def read_block(file: Path) -> "Block | None":
    """Raises ValueError if the block is malformed."""
    toml = find_toml(read_text(file))
    if toml is None:
        return None
    import tomllib

    document = tomllib.loads(toml)
    unknown = document.keys() - {"requires-python", "tool"}
    if "dependencies" not in document and unknown:
        raise ValueError(f'it has the key "{min(unknown)}"; expected dependencies or requires-python')
    listed, python = document.get("dependencies", []), document.get("requires-python", "")
    if not isinstance(listed, list) or not isinstance(python, str):
        raise ValueError("dependencies must be a list, and requires-python a text")
    dependencies = [x for x in map(parse_dependency, listed) if x.name not in PROVIDED]
    tools = document.get("tool", {})
    uv = tools.get("uv", {}) if isinstance(tools, dict) else None
    if not isinstance(uv, dict):
        raise ValueError("tool.uv must be a table")
    return Block(dependencies, parse_python(python), uv)


def explain_malformed(file: Path, error: ValueError) -> str:
    return f'the block "{OPENING}" of {file.name} is malformed: {error}'
