"""The benchmark of the speed-up runs a short row of each table. No time is judged."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BUILD

pytestmark = pytest.mark.nightly

# This is read before a fixture replaces the folder for caches.
HUB = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "nexus/programs/hub")
RUN = Path(__file__).parents[1] / "bench/run"


def test_a_killed_and_a_late_home(tmp_path: Path) -> None:
    pytest.importorskip("transformers")
    if not any(HUB.glob("models--EleutherAI--pythia-14m/snapshots/*/model.safetensors")):
        pytest.skip("tests/programs/fetch has not got the pretrained models")
    variables = {"NEXUS_BUILD": str(BUILD), "TORCH_PYTHON": sys.executable, "HF_HUB_CACHE": str(HUB)}
    command = [RUN, "speedup", "--quick", "--results", tmp_path, "killed", "homes-3"]
    done = subprocess.run(command, env=os.environ | variables | {"HF_HUB_OFFLINE": "1"}, capture_output=True, text=True)
    if "cannot emulate slow links" in done.stderr:
        pytest.skip("this machine cannot emulate slow links")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "2 of 2 runs are measured" in done.stdout

    folder = tmp_path / "all-weights-quick"
    one_machine = json.loads((folder / "references.1.json").read_text())["one_machine"]
    assert list(one_machine.values()) == sorted(one_machine.values(), reverse=True)
    killed = json.loads((folder / "killed.1/result.json").read_text())["measurement"]
    assert killed["loss"] < one_machine["30"]
    assert sum(killed["steps"]) >= 240
    assert killed["steps"][3] < max(killed["steps"])
    assert sum(killed["sent_bytes"]) > 1_000_000
    assert "home-3" in (folder / "homes-3.1/events").read_text()
