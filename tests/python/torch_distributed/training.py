"""PyTorch's ways to train on several ranks learn what one process learns from the joined batches."""

import os
import threading
from pathlib import Path

import torch
import torch.distributed as dist
from torch import nn
from torch.nn.parallel import DistributedDataParallel
from torch.testing import assert_close

STEPS = 3
INPUTS = torch.randn(16, 6, generator=torch.Generator().manual_seed(1))
TARGETS = INPUTS.flip(1).sin()


def make_model():
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(6, 10), nn.Tanh(), nn.Linear(10, 6), nn.Tanh(), nn.Linear(6, 7), nn.Linear(7, 6))


def train(model, part=0, parts=1, optimizer=None):
    optimizer = optimizer or torch.optim.SGD(model.parameters(), lr=0.3, momentum=0.9)
    for _ in range(STEPS):
        optimizer.zero_grad()
        nn.functional.mse_loss(model(INPUTS[part::parts]), TARGETS[part::parts]).backward()
        optimizer.step()
    return model


def assert_same(model, expected):
    for ours, theirs in zip(model.parameters(), expected.parameters(), strict=True):
        assert_close(ours.full_tensor() if hasattr(ours, "full_tensor") else ours, theirs)


def check_ddp():
    assert_same(
        train(DistributedDataParallel(make_model(), bucket_cap_mb=1e-4), dist.get_rank(), 4), train(make_model())
    )


def check_ddp_with_unused_and_sparse_parameters():
    class Branches(nn.Module):
        def __init__(self):
            super().__init__()
            self.branches = nn.ParameterList(nn.Parameter(torch.ones(1)) for _ in range(5))

        def forward(self, rank):
            return self.branches[rank] * (rank + 1)

    model = DistributedDataParallel(Branches(), find_unused_parameters=True)
    model(dist.get_rank()).backward()
    assert [p.grad and p.grad.item() for p in model.parameters()] == [0.25, 0.5, 0.75, 1, None]
    table = DistributedDataParallel(nn.Embedding(5, 1, sparse=True))
    table(torch.tensor([dist.get_rank(), 0])).sum().backward()
    assert table.module.weight.grad.to_dense().flatten().tolist() == [1.25, 0.25, 0.25, 0.25, 0]


def check_ddp_join():
    for by_initial_size, expected in ((True, -(4 + 3 + 2 + 1) / 4), (False, -4.0)):
        model = DistributedDataParallel(nn.Linear(1, 1, bias=False))
        nn.init.zeros_(model.module.weight)
        optimizer = torch.optim.SGD(model.parameters(), lr=1)
        with model.join(divide_by_initial_world_size=by_initial_size):
            for _ in range(dist.get_rank() + 1):
                optimizer.zero_grad()
                model(torch.ones(1)).backward()
                optimizer.step()
        assert_close(model.module.weight.item(), expected)


def check_zero_redundancy_optimizer():
    from torch.distributed.optim import ZeroRedundancyOptimizer

    model = DistributedDataParallel(make_model())
    optimizer = ZeroRedundancyOptimizer(model.parameters(), torch.optim.SGD, lr=0.3, momentum=0.9)
    assert_same(train(model, dist.get_rank(), 4, optimizer), train(make_model()))
    optimizer.consolidate_state_dict(2)
    assert dist.get_rank() != 2 or len(optimizer.state_dict()["state"]) == 8


def shard(model, mesh):
    from torch.distributed.fsdp import fully_shard

    for layer in model:
        if isinstance(layer, nn.Linear):
            fully_shard(layer, mesh=mesh)
    return fully_shard(model, mesh=mesh)


def check_fsdp():
    assert_same(train(shard(make_model(), dist.init_device_mesh("cpu", (4,))), dist.get_rank(), 4), train(make_model()))


def check_hsdp():
    mesh = dist.init_device_mesh("cpu", (2, 2), mesh_dim_names=("replicate", "shard"))
    assert_same(train(shard(make_model(), mesh), dist.get_rank(), 4), train(make_model()))


def check_tensor_parallelism():
    """In one dimension of a mesh, with FSDP in the other one."""
    from torch.distributed.tensor.parallel import ColwiseParallel, RowwiseParallel, parallelize_module

    mesh = dist.init_device_mesh("cpu", (2, 2), mesh_dim_names=("data", "tensor"))
    model = parallelize_module(make_model(), mesh["tensor"], {"0": ColwiseParallel(), "2": RowwiseParallel()})
    assert_same(train(shard(model, mesh["data"]), mesh["data"].get_local_rank(), 2), train(make_model()))


def check_pipelines():
    from torch.distributed.pipelining import PipelineStage, Schedule1F1B, ScheduleGPipe

    rank, whole = dist.get_rank(), make_model()
    layers = slice(*(0, 2, 4, 5, 6)[rank : rank + 2])
    nn.functional.mse_loss(whole(INPUTS), TARGETS).backward()
    for kind in (ScheduleGPipe, Schedule1F1B):
        own = make_model()[layers]
        schedule = kind(PipelineStage(own, rank, 4, torch.device("cpu")), 4, loss_fn=nn.functional.mse_loss)
        schedule.step(*[INPUTS] if rank == 0 else [], **{"target": TARGETS} if rank == 3 else {})
        assert_close([p.grad for p in own.parameters()], [p.grad for p in whole[layers].parameters()])


def check_checkpoint():
    """It is saved in the background while the training continues, and loaded on another mesh."""
    from torch.distributed import checkpoint

    folder = os.path.join(os.environ["SHARED_FOLDER"], "checkpoint")
    model = train(shard(make_model(), dist.init_device_mesh("cpu", (4,))), dist.get_rank(), 4)
    checkpoint.async_save(model.state_dict(), checkpoint_id=f"{folder}-first").result()
    trained = threading.Event()

    class Planner(checkpoint.DefaultSavePlanner):
        def create_local_plan(self):
            """On one rank, the collectives of the training come first."""
            assert dist.get_rank() != 1 or trained.wait(100)
            return super().create_local_plan()

    saving = checkpoint.async_save(model.state_dict(), checkpoint_id=folder, planner=Planner())
    train(model, dist.get_rank(), 4)
    trained.set()
    saving.result()
    for saved in (folder, f"{folder}-first"):
        loaded = shard(make_model(), dist.init_device_mesh("cpu", (2, 2), mesh_dim_names=("replicate", "shard")))
        checkpoint.load(loaded.state_dict(), checkpoint_id=saved)
        assert_same(loaded, train(make_model()))


def exchange(x, group):
    from torch.distributed import _functional_collectives as functional

    gathered = functional.all_gather_tensor(x + 1, 0, group)
    swapped = functional.all_to_all_single(gathered * 2, None, None, group)
    total = functional.all_reduce(functional.reduce_scatter_tensor(gathered * swapped, "sum", 0, group), "max", group)
    last = functional.broadcast(x * 3, 3, group) + total
    dist.all_reduce(last, group=group)
    return last


def check_functional_collectives():
    from torch.distributed import _functional_collectives as functional

    x, group, ops = torch.full((2,), float(dist.get_rank())), dist.group.WORLD, torch.ops._c10d_functional
    assert exchange(x, group).tolist() == [4 * (9 + 4 * 20)] * 2
    pending = functional.all_reduce(x, "sum", group)
    dist.all_reduce(pending)
    assert pending.tolist() == [24, 24]
    for name in (group.group_name, dist.new_group(backend="gloo").group_name):  # the compiler generates these
        gathered = ops.wait_tensor(ops.all_gather_into_tensor_out(x, 4, name, out=torch.empty(8)))
        assert gathered.tolist() == [0, 0, 1, 1, 2, 2, 3, 3]
        own = ops.wait_tensor(ops.reduce_scatter_tensor_out(gathered, "sum", 4, name, out=torch.empty(2)))
        assert torch.equal(own, 4 * x)
        peer = dist.get_rank() ^ 1  # with gloo, PyTorch's own kernel leaves a call that it warns of at the exit
        ends = ops.batch_p2p_ops(["isend", "irecv"], [peer, peer], [0, 0], [x, torch.empty(2)], name)
        assert [ops.wait_tensor(end).tolist() for end in ends] == [[], [peer, peer]]


def check_compile():
    """Inductor takes a minute, so only the nightly test uses it."""
    backend, x = os.environ.get("COMPILER", "aot_eager"), torch.full((2,), float(dist.get_rank()))
    assert torch.compile(exchange, backend=backend, fullgraph=True)(x, dist.group.WORLD).tolist() == [356] * 2
    model = torch.compile(DistributedDataParallel(make_model()), backend=backend)
    assert_same(train(model, dist.get_rank(), 4), train(make_model()))


def check_documented_script_without_a_change():
    """The example of a large model, as it would be written for gloo. It must be last: the runner changes torch."""
    from nexus.torch.__main__ import main

    page = (Path(__file__).parents[3] / "docs/use/torch-distributed.md").read_text()
    example = page.partition("## A model that is larger")[2].split("```")[1].removeprefix("python")
    script = Path("large.py")
    script.write_text(
        example.replace("import nexus.torch\n", "")
        .replace('"nexus"', '"gloo"')
        .replace("1024", "32")
        .replace(
            "dist.destroy_process_group()", "import sys; assert (dist.get_backend(), sys.argv[1:]) == ('nexus', ['-x'])"
        )
    )
    dist.destroy_process_group()
    assert main([str(script), "-x"]) == 0 and main(["missing.py"]) == 66
    del os.environ["WORLD_SIZE"]  # as without launch: torchrun
    assert main([str(script)]) == 78
    assert Path(f"checkpoints/step-3/__{dist.get_rank()}_0.distcp").exists()
