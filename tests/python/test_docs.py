"""The examples in docs/api/python.md about the cluster run as they stand."""

from __future__ import annotations

import ast
import asyncio
import inspect
import re
from pathlib import Path

import pytest

PAGE = (Path(__file__).parents[2] / "docs/api/python.md").read_text()


def examples(chapter: str) -> list[str]:
    """Returns the Python examples of a chapter."""
    text = re.split(r"^## ", PAGE.partition(f"\n## {chapter}\n")[2], maxsplit=1, flags=re.MULTILINE)[0]
    return re.findall(r"^```python\n(.*?)^```$", text, flags=re.MULTILINE | re.DOTALL)


def test_the_cluster_from_python(cluster: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("NEXUS_DIR", str(cluster))
    monkeypatch.chdir(tmp_path)
    found = examples("The cluster from Python")
    assert found
    for example in found:
        work = eval(compile(example, "docs/api/python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), {})
        if inspect.iscoroutine(work):
            asyncio.run(work)
