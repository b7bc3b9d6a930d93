"""The examples of the README, docs/use/first-job.md and docs/api/python.md run as they stand."""

from __future__ import annotations

import ast
import asyncio
import inspect
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BUILD

DOCS = Path(__file__).parents[2] / "docs"


def examples(page: str, chapter: str, language: str = "python") -> list[str]:
    """Returns the examples of a chapter."""
    text = (DOCS / page).read_text().partition(f"\n## {chapter}\n")[2].partition("\n## ")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```$", text, flags=re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no example in {chapter}"
    return found


@pytest.mark.parametrize("chapter", ["Jobs", "Other operations", "asyncio"])
def test_the_cluster_from_python(chapter: str, cluster: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("NEXUS_DIR", str(cluster))
    monkeypatch.chdir(tmp_path)
    for example in examples("api/python.md", chapter):
        work = eval(compile(example, "docs/api/python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), {})
        if inspect.iscoroutine(work):
            asyncio.run(work)


def test_the_first_job(tmp_path: Path) -> None:
    """It has a cluster of its own, because the pages name the ID of the job. That is small, and takes free ports."""
    (excerpt,) = examples("use/first-job.md", "Train a model")
    assert excerpt in (DOCS / "examples/first/train.py").read_text().replace("  # 2\n", "\n")
    (training,) = examples("../README.md", "Train on one computer", "sh")
    (results,) = examples("use/first-job.md", "Train a model", "sh")
    shutil.copytree(DOCS / "examples/first", tmp_path / "docs/examples/first")
    training = training.replace("nexus up", "nexus up --port 0 --masters 1 --workers 2 --cpu 1")
    lines = f"trap 'nexus down' EXIT\n{training}{results}"
    path = f"{BUILD}:{Path(sys.executable).parent}:{os.defpath}"
    done = subprocess.run(["bash", "-ec", lines], cwd=tmp_path, capture_output=True, text=True,
                          env={**os.environ, "PATH": path, "NEXUS_DIR": str(tmp_path / "nexus-cluster")})
    assert done.returncode == 0, done.stdout + done.stderr
    accuracies = re.findall(r"^rank \d \| accuracy (\d+)%$", done.stdout, flags=re.MULTILINE)
    assert accuracies and all(int(one) >= 90 for one in accuracies), done.stdout
    assert (tmp_path / "model.safetensors").stat().st_size
