"""Trainer and torch.distributed.checkpoint continue from checkpoints/, as if the ranks had shared a disk."""

import json
import os
import sys
import time
from pathlib import Path

import pytest

torch = pytest.importorskip("torch")

TORCHRUN = {"launch": "torchrun", "aggregation": {"shards": 0}, "restart": {"attempts": 1}}
FOLDER = Path("checkpoints")


def attempt():
    return int(os.environ["NEXUS_ATTEMPT"])


def end():
    """A thread of gloo that outlives the interpreter can abort the process, and libraries keep its group alive."""
    sys.stdout.flush()
    os._exit(0)


def worker_of(cluster, job, rank):
    return json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"][rank]["runs"][-1]["worker_name"]


def sharded():
    import torch.distributed.checkpoint as dcp

    torch.distributed.init_process_group("gloo")
    rank = torch.distributed.get_rank()
    if attempt():
        newest = max(FOLDER.iterdir(), key=os.path.getmtime)
        state = {"part-0": torch.zeros(3), "part-1": torch.zeros(3)}
        dcp.load(state, checkpoint_id=newest)
        print("found", sorted(os.listdir(FOLDER)), [int(part[0]) for part in state.values()])
        end()
    for step in (1, 2):
        dcp.save({f"part-{rank}": torch.full((3,), 10.0 * step + rank)}, checkpoint_id=FOLDER / f"step-{step}")
    (FOLDER / "step-3").mkdir()
    (FOLDER / f"step-3/__{rank}_0.distcp").write_bytes(b"the rank stops here")
    print("saved")
    time.sleep(1000)


def test_sharded_checkpoint_after_a_drain(cluster):
    if int(torch.__version__.split(".")[0]) < 2:
        pytest.skip("torch.distributed.checkpoint.save needs PyTorch 2")
    job = cluster.submit(sharded, **TORCHRUN)
    for rank in (0, 1):
        cluster.wait_for(job, rank, "saved")
    worker = worker_of(cluster, job, 1)
    cluster.nexus("worker", "drain", worker)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    cluster.nexus("worker", "undrain", worker)
    for rank in (0, 1):
        assert "found ['step-1', 'step-2'] [20, 21]" in cluster.logs(job, rank)


def trainer():
    from transformers import Trainer, TrainerCallback, TrainingArguments

    class Model(torch.nn.Linear):
        def forward(self, x):
            return {"loss": super().forward(x).square().mean()}

    class Stop(TrainerCallback):
        def on_step_end(self, args, state, control, **_):
            if state.global_step == 7 and not attempt():
                print("at step 7")
                time.sleep(1000)

    if sys.modules["transformers"].__version__.startswith("5.17."):  # the advice of docs/use/torchrun.md
        torch.serialization.register_package(0, lambda _: None, lambda data, place: data if place == "cpu:0" else None)
    arguments = TrainingArguments(
        FOLDER,
        max_steps=9,
        save_steps=2,
        save_total_limit=2,
        use_cpu=True,
        report_to=[],
        disable_tqdm=True,
        ddp_backend="gloo",
    )
    if attempt():
        print("found", sorted(os.listdir(FOLDER)), sorted(path.name for path in FOLDER.glob("*-6/rng*")))
    run = Trainer(Model(4, 1), arguments, train_dataset=[{"x": torch.ones(4)}] * 200, callbacks=[Stop()])
    run.train(resume_from_checkpoint=attempt() > 0)
    print("ended at", run.state.global_step)
    end()


@pytest.mark.nightly
def test_trainer_after_a_killed_rank(cluster):
    pytest.importorskip("transformers")
    job = cluster.submit(trainer, **TORCHRUN)
    for rank in (0, 1):
        cluster.wait_for(job, rank, "at step 7")
    cluster.kill(job, 0)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    for rank in (0, 1):
        printed = cluster.logs(job, rank)
        assert "found ['checkpoint-4', 'checkpoint-6'] ['rng_state_0.pth', 'rng_state_1.pth']" in printed
        assert "ended at 9" in printed
