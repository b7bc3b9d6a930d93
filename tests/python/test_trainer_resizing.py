"""Scripts for torchrun with a range of ranks: a machine vanishes, another one is drained, and both return."""

import os
import re
import signal
import time
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from test_resizing import detail, machines, submit, wait_for_copies, worker_of  # noqa: F401  (a fixture)

pytestmark = pytest.mark.nightly
BATCH = 12  # of all ranks together
INPUTS = torch.randn(20 * BATCH, 6, generator=torch.Generator().manual_seed(0))
TARGETS = INPUTS.sum(1, keepdim=True).tanh()


def make_model():
    torch.manual_seed(1)
    return torch.nn.Sequential(torch.nn.Linear(6, 12), torch.nn.Tanh(), torch.nn.Linear(12, 1))


def is_finished(finish):
    time.sleep(0.3)
    flag = torch.tensor([float(Path(finish).exists())])
    dist.all_reduce(flag)
    return bool(flag)


def hugging_face(finish):
    import transformers

    size = int(os.environ["WORLD_SIZE"])

    class Model(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.net = make_model()

        def forward(self, inputs, labels):
            return {"loss": torch.nn.functional.mse_loss(self.net(inputs), labels)}

    class Story(transformers.TrainerCallback):
        def on_train_begin(self, args, state, control, **_):
            print("begins", size, state.global_step)

        def on_step_end(self, args, state, control, **_):
            control.should_training_stop = is_finished(finish)

    arguments = transformers.TrainingArguments(
        "checkpoints",
        use_cpu=True,
        ddp_backend="gloo",
        max_steps=10_000,
        save_steps=10,
        save_total_limit=2,
        report_to=[],
        per_device_train_batch_size=2,
        gradient_accumulation_steps=BATCH // 2 // size,
        disable_tqdm=True,
    )
    data = [{"inputs": row, "labels": target} for row, target in zip(INPUTS, TARGETS, strict=True)]
    trainer = transformers.Trainer(Model(), arguments, train_dataset=data, callbacks=[Story()])
    trainer.train(resume_from_checkpoint=any(Path("checkpoints").glob("checkpoint-*")))
    assert {int(state["step"]) for state in trainer.optimizer.state.values()} == {trainer.state.global_step}
    assert trainer.state.epoch == pytest.approx(trainer.state.global_step * BATCH / len(data))


def train_step(model, optimizer, step, rank=0, size=1):
    rows = torch.arange(BATCH)[rank::size] + step * BATCH % len(INPUTS)
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(INPUTS[rows]), TARGETS[rows]).backward()
    optimizer.step()


def sharded(finish, backend):
    import torch.distributed.checkpoint as dcp
    from torch.distributed.checkpoint.state_dict import get_state_dict, set_state_dict
    from torch.distributed.device_mesh import init_device_mesh
    from torch.distributed.fsdp import fully_shard

    if backend == "nexus":
        import nexus.torch  # noqa: F401  (registers the backend)
    dist.init_process_group(backend)
    rank, size = dist.get_rank(), dist.get_world_size()
    model = fully_shard(make_model(), mesh=init_device_mesh("cpu", (size,)))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)

    def state():
        return dict(zip(("model", "optimizer"), get_state_dict(model, optimizer), strict=True))

    step = max((int(path.name[5:]) for path in Path("checkpoints").glob("step-*")), default=0)
    if step:
        dcp.load(loaded := state(), checkpoint_id=f"checkpoints/step-{step}")
        set_state_dict(model, optimizer, model_state_dict=loaded["model"], optim_state_dict=loaded["optimizer"])
    print("begins", size, step)
    while not is_finished(finish):
        train_step(model, optimizer, step, rank, size)
        step += 1
        if step % 10 == 0:
            dcp.save(state(), checkpoint_id=f"checkpoints/step-{step}")

    alone = make_model()
    optimizer = torch.optim.SGD(alone.parameters(), lr=0.01, momentum=0.9)
    for each in range(step):
        train_step(alone, optimizer, each)
    for ours, expected in zip(model.parameters(), alone.parameters(), strict=True):
        torch.testing.assert_close(ours.full_tensor(), expected, rtol=0, atol=1e-4)
    dist.destroy_process_group()


def wait_for_checkpoint(cluster, job, size):
    """The first copy may have only a part of a checkpoint, so this waits for some more."""
    times = set()
    while len(times) < 3:
        wait_for_copies(cluster, job, size)
        times.add(detail(cluster, job)["tasks"][0]["checkpoint"]["saved_ms"])
        time.sleep(0.5)


@pytest.mark.parametrize(("script", "backend"), [(hugging_face, None), (sharded, "nexus")])
def test_a_training_continues_at_each_size(machines, tmp_path, script, backend):  # noqa: F811
    pytest.importorskip("torch.distributed.fsdp._fully_shard" if backend else "transformers")
    job = submit(
        machines,
        script,
        str(tmp_path / "finish"),
        *filter(None, [backend]),
        shards=int(backend == "nexus"),
        gang={"min": 1, "max": 3, "elastic": True},
        labels={"backend": backend or "gloo"},
    )
    wait_for_checkpoint(machines, job, 3)
    lost = int((machines / worker_of(machines, job, 0) / "node.lock").read_text())
    os.kill(lost, signal.SIGSTOP)
    machines.kill(job, 0)
    wait_for_checkpoint(machines, job, 2)
    drained = worker_of(machines, job, 1)
    machines.nexus("worker", "drain", drained)
    wait_for_checkpoint(machines, job, 1)
    os.kill(lost, signal.SIGCONT)
    machines.nexus("worker", "undrain", drained)
    wait_for_checkpoint(machines, job, 3)
    (tmp_path / "finish").touch()
    assert machines.wait(job) == "succeeded", machines.nexus("job", "logs", job)

    tasks = detail(machines, job)["tasks"]
    printed = "".join(machines.logs(job, 0, "--attempt", str(run["attempt"])) for run in tasks[0]["runs"])
    sizes, steps = zip(
        *((int(size), int(step)) for size, step in re.findall(r"begins (\d) (\d+)", printed)), strict=True
    )
    assert sizes[:3] == (3, 2, 1) and sizes[-1] == 3
    assert steps[0] < steps[1] < steps[2] < steps[3]
    assert not any(task["failures"] for task in tasks)
