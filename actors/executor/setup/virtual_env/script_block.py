"""Reads the block "# /// script" in which a script names its packages (PEP 723, inline script metadata).

The libraries are imported late: they need Python 3.8, and most scripts have no block.
"""

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from basics import normalize, read_text

if TYPE_CHECKING:
    from packaging.requirements import Requirement
    from packaging.specifiers import SpecifierSet

OPENING, CLOSING = "# /// script", "# ///"
PROVIDED = ("nexus", "nexus_cluster")  # by each worker
PLACE = re.compile(r"^([^;@]*)@\s*\S*[^\s;]")
TABLE = re.compile(r"^\s*\[+\s*tool\b", re.MULTILINE)
PATCH_RELEASES = 50  # of one Python; more than any has had


class Dependency(NamedTuple):
    text: str
    name: str  # normalized
    requirement: "Requirement"


class Block(NamedTuple):
    dependencies: "list[Dependency]"
    python: "SpecifierSet"  # requires-python
    tools: str  # the TOML of the tables [tool.*]

    def allows(self, minor: int) -> bool:
        """Returns whether requires-python admits some release of Python 3.MINOR."""
        return any(f"3.{minor}.{patch}" in self.python for patch in range(PATCH_RELEASES))

    def describe(self) -> str:
        return "\n".join([*(dependency.text for dependency in self.dependencies), str(self.python), self.tools])

    def write(self, folder: Path) -> Path:
        """Returns a file for the installers. Only a pyproject.toml can carry the indexes and sources of uv."""
        texts = [dependency.text for dependency in self.dependencies]
        file, text = folder / "requirements.txt", "".join(f"{text}\n" for text in texts)
        if "tool.uv" in self.tools:
            file = folder / "pyproject.toml"
            listed = json.dumps(texts, ensure_ascii=False)
            text = f'[project]\nname = "script"\nversion = "0"\ndependencies = {listed}\n{self.tools}\n'
        folder.mkdir(exist_ok=True)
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
    table = TABLE.search(toml)
    return Block(dependencies, parse_python(python), toml[table.start() :].strip() if table else "")


def explain_malformed(file: Path, error: ValueError) -> str:
    return f'the block "{OPENING}" of {file.name} is malformed: {error}'
