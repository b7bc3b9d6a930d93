"""The backend "nexus" of torch.distributed, and what PyTorch builds on it.

Importing torch is slow. So one job of four ranks on two workers runs all checks, and each test looks at one of them.
The checks are in the folder torch_distributed. To try them on gloo: torchrun --nproc-per-node 4 THIS_FILE FOLDER CHECK...
"""

import os
import sys
import time
from datetime import timedelta
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from torch_distributed import like_gloo, operations, training

WORLD = 4
CHECKS = {
    name.removeprefix("check_"): check
    for module in (like_gloo, operations, training)
    for name, check in vars(module).items()
    if name.startswith("check_")
}
NEED_TORCH_2 = {
    "coalescing",
    "split_group",
    "functional_collectives",
    "compile",
    "fsdp",
    "hsdp",
    "tensor_parallelism",
    "pipelines",
    "checkpoint",
    "documented_script_without_a_change",
    "groups_in_another_order_have_their_own_rounds",
}


def can_run(name):
    return name not in NEED_TORCH_2 or torch.__version__ >= "2"


def run_checks(folder, names, backend="nexus"):
    if backend == "nexus":
        import nexus.torch  # noqa: F401

        assert os.environ["GROUP_WORLD_SIZE"] == "2", "the ranks must run on two workers"
    os.environ["SHARED_FOLDER"] = folder
    dist.init_process_group(backend, timeout=timedelta(seconds=120))
    for name in names:
        began = time.process_time()
        CHECKS[name]()
        dist.barrier()
        print(f"passed {name} in {time.process_time() - began:.1f} s")
    dist.destroy_process_group()


def run_job(cluster, folder, names, **env):
    job = cluster.submit(
        run_checks,
        str(folder),
        names,
        ranks=WORLD,
        launch="torchrun",
        resources={"cpu": 1.5},
        labels={"backend": "nexus"},
        env=env,
    )
    return cluster.wait(job, 400), [cluster.logs(job, rank) for rank in range(WORLD)]


@pytest.fixture(scope="module")
def outcome(cluster, tmp_path_factory):
    return run_job(cluster, tmp_path_factory.mktemp("shared"), list(filter(can_run, CHECKS)))


@pytest.mark.parametrize("name", CHECKS)
def test_check(outcome, name):
    if not can_run(name):
        pytest.skip("needs PyTorch 2")
    assert all(f"passed {name} " in printed for printed in outcome[1]), "\n".join(outcome[1])


def test_the_job_ends(outcome):
    assert outcome[0] == "succeeded", "\n".join(outcome[1])


@pytest.mark.nightly
def test_inductor_and_more_seeds(cluster, tmp_path):
    phase, printed = run_job(
        cluster,
        tmp_path,
        list(filter(can_run, ["compile", "random_operations"])),
        COMPILER="inductor",
        TORCHINDUCTOR_CACHE_DIR=str(Path(tmp_path, "cache")),
        SEEDS="20",
    )
    assert phase == "succeeded", "\n".join(printed)


if __name__ == "__main__":
    run_checks(sys.argv[1], sys.argv[2:], "gloo")
