"""A distributed checkpoint goes from one job into the next, as docs/use/checkpoints.md says."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from conftest import BUILD, NEXUS

SCRIPT = """
import os, time, torch, torch.distributed as dist, torch.distributed.checkpoint as dcp
from torch.distributed.tensor import Shard, distribute_tensor
import nexus.torch

dist.init_process_group("nexus")
mesh = dist.init_device_mesh("cpu", (dist.get_world_size(),))
resumes = os.path.exists("checkpoints/step-1")
state = {"weight": distribute_tensor(torch.zeros(12) if resumes else torch.arange(12.0), mesh, [Shard(0)])}
(dcp.load if resumes else dcp.save)(state, checkpoint_id="checkpoints/step-1")
print("resumed" if resumes else "saved", dist.get_world_size(), state["weight"].full_tensor().int().tolist(), flush=True)
time.sleep(0 if resumes else 600)
dist.destroy_process_group()
"""
pytestmark = pytest.mark.nightly


@pytest.mark.skipif(torch.__version__ < "2", reason="needs PyTorch 2")
def test_the_next_job_has_another_number_of_ranks(cluster, tmp_path):
    page = (Path(__file__).parents[2] / "docs/use/checkpoints.md").read_text()
    commands = re.search(r"## Continue in another job.*?```sh\n(.*?)```", page, re.DOTALL)[1]
    commands = commands.replace("--ranks 4", "--ranks 2").replace("--ranks 8", "--ranks 1")
    options = f"--env PATH={Path(sys.executable).parent}:/usr/bin:/bin --env PYTHONPATH={BUILD / 'python'}"
    (tmp_path / "train.py").write_text(SCRIPT)
    for command in commands.splitlines():
        is_first = "submit" in command
        subprocess.run(
            ["sh", "-ec", f"{command} {options * is_first}"],
            cwd=tmp_path,
            check=True,
            timeout=400,
            env={"PATH": f"{Path(NEXUS).parent}:/usr/bin:/bin", "NEXUS_DIR": str(cluster), "HOME": str(tmp_path)},
        )
        if is_first:
            cluster.wait_for("train-1", 0, "saved 2")
    assert cluster.wait("train-2") == "succeeded" and f"resumed 1 {list(range(12))}" in cluster.logs("train-2", 0)
