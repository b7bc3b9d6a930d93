"""When the backend "nexus" hands tensors to NCCL. Test doubles stand for the GPU and for NCCL: see device.py."""
# ruff: noqa: F811 - the fixtures are imported

import os
import warnings
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
import torch
import torch.distributed as dist
from device import device_cluster, standin_path  # noqa: F401
from torch import nn

from nexus.torch.backend import nccl

# ---- the choice ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "version, has_nccl, variable, expected",
    [
        ((2, 13), True, "", True),
        ((2, 7), True, "1", True),
        ((1, 13), True, "", False),
        ((2, 13), False, "", False),
        ((2, 13), True, "0", False),
    ],
)
def test_when_nccl_is_available(monkeypatch, version, has_nccl, variable, expected):
    monkeypatch.setattr(nccl, "TORCH_VERSION", version)
    monkeypatch.setattr(dist, "is_nccl_available", lambda: has_nccl)
    monkeypatch.setenv("NEXUS_NCCL", variable)
    assert nccl.is_available() == expected


def test_each_rank_needs_a_whole_gpu_of_its_own():
    first, second, part = "11 NVIDIA A100", "22 NVIDIA A100", "33 NVIDIA A100-SXM4-40GB MIG 1g.5gb"
    assert nccl.can_connect([first]) and nccl.can_connect([first, second])
    assert not any(map(nccl.can_connect, ([first, second, first], [first, part], [part])))


def test_nccl_gets_only_what_it_computes_alike():
    for types, op in (([torch.bfloat16] * 2, "mean"), ([torch.int64], "max"), ([torch.bool], None)):
        assert nccl.can_compute(types, op)
    for types, op in (
        ([torch.int32], "mean"),
        ([torch.int32], "xor"),
        ([torch.bool], "sum"),
        ([torch.int16], None),
        ([torch.complex64], None),
        ([torch.float32, torch.float64], "sum"),
        ([], None),
    ):
        assert not nccl.can_compute(types, op)


@pytest.mark.parametrize("version", [(2, 7), (2, 8)])
def test_the_store_suits_the_version(monkeypatch, version):
    monkeypatch.setattr(nccl, "TORCH_VERSION", version)
    first = nccl._open_store(SimpleNamespace(rank=0, broadcast=lambda port, _: port))()
    second = nccl._open_store(SimpleNamespace(rank=1, broadcast=lambda *_: [first.port]))()
    first.set("key", "value")
    assert second.get("key") == b"value" and first.libuvBackend == (version > (2, 7))


def test_no_rank_waits_for_a_store_that_has_failed(monkeypatch):
    monkeypatch.setattr(dist, "TCPStore", mock.Mock(side_effect=NotImplementedError("no listen fd")))
    for rank, text in ((0, "no listen fd"), (1, "cannot open a store")):
        connect = nccl._open_store(SimpleNamespace(rank=rank, broadcast=lambda port, _: port))
        with pytest.raises(RuntimeError, match=text):
            connect()
    assert dist.TCPStore.call_count == 1


# ---- a job of three ranks on two workers ---------------------------------------------------------------------


def full(value, count=2, dtype=torch.float32, device="cuda"):
    return torch.full((count,), value, dtype=dtype, device=device)


def count_calls():
    """Returns how many calls the double of NCCL has had since the last time."""
    from standin_nccl import calls

    count = calls.total()
    calls.clear()
    return count


def uses_nccl(group, x, op=dist.ReduceOp.SUM):
    count_calls()
    dist.all_reduce(x, op, group)
    assert x.tolist() == [group.size() if op == dist.ReduceOp.SUM else 1] * 2
    return count_calls() > 0


def check_collectives(pair):
    import standin

    rank, first = pair.rank(), dist.get_global_rank(pair, 0)
    x, mean, root = full(rank + 1), full(rank), full(rank + 1)
    whole, parts, part, swapped, other = full(0, 4), [full(0), full(0)], full(0), full(0), full(0)
    count_calls()
    standin.waits.clear()
    dist.all_reduce(mean, dist.ReduceOp.AVG, pair, async_op=True).get_future().wait()
    dist.all_gather_single(whole, x, pair)
    dist.all_gather(parts, x, pair, async_op=True).wait()
    dist.reduce_scatter_single(part, whole, group=pair)
    dist.reduce_scatter(other, parts, dist.ReduceOp.MAX, pair)
    dist.all_to_all_single(swapped, x, group=pair)
    dist.reduce(root, first, group=pair)
    pair.broadcast(root, 0).wait()
    pair.allreduce([x], opts=dist.AllreduceOptions()).wait()
    assert (count_calls(), standin.waits["copies"]) == (9, 0)
    assert torch.cat([mean, whole, *parts, part, other, swapped, root, x]).tolist() == [
        0.5,
        0.5,
        *[1, 1, 2, 2] * 2,
        *[2 * rank + 2] * 2,
        *[rank + 1] * 2,
        1,
        2,
        3,
        3,
        3,
        3,
    ]
    dist.all_reduce(x, group=pair, async_op=True)
    dist.barrier(pair)
    assert x.tolist() == [6, 6]
    with dist._coalescing_manager(pair, x.device):
        dist.all_reduce(x, group=pair)
    assert x.tolist() == [12, 12] and count_calls() == 3


def check_what_nccl_would_refuse(pair):
    rank = pair.rank()
    assert uses_nccl(pair, full(1, 4)[::2] if rank else full(1))
    x = full(0) if rank else full(7, 1).expand(2)
    dist.broadcast(x, group=pair, group_src=0)
    assert x.tolist() == [7, 7]
    assert not uses_nccl(pair, full(1, device="cpu")) and not uses_nccl(pair, full(1, dtype=torch.int16))
    assert not uses_nccl(pair, full(1, dtype=torch.int32), dist.ReduceOp.BOR)


def check_training(pair):
    from torch.distributed.fsdp import fully_shard

    def train(wrap, inputs):
        torch.manual_seed(0)
        model = wrap(nn.Sequential(nn.Linear(2, 3), nn.Tanh(), nn.Linear(3, 1)).cuda())
        model(inputs.cuda()).square().mean().backward()
        return [(p.grad.full_tensor() if hasattr(p.grad, "full_tensor") else p.grad).cpu() for p in model.parameters()]

    inputs, mesh = torch.tensor([[1.0, 2], [3, -1]]), dist.DeviceMesh.from_group(pair, "cuda")
    for wrap in (
        lambda model: nn.parallel.DistributedDataParallel(model, process_group=pair),
        lambda model: fully_shard(model, mesh=mesh),
    ):
        count_calls()
        torch.testing.assert_close(train(wrap, inputs[pair.rank()]), train(lambda model: model, inputs))
        assert count_calls()


def check_groups_that_do_without(shared, failing, mixed):
    with mock.patch.object(torch.cuda.get_device_properties(), "uuid", "the same"):
        assert not uses_nccl(shared, full(1))
    with (
        warnings.catch_warnings(record=True) as said,
        mock.patch.object(torch.Tensor, "item", lambda _: 2 if failing.rank() else 0),
    ):  # the trial fails on one rank
        warnings.simplefilter("always")
        uses_nccl(failing, full(1))
    assert any("NCCL does not work" in str(one.message) for one in said) == (failing.rank() == 0)
    assert not uses_nccl(failing, full(1))
    with pytest.raises(RuntimeError, match="NEXUS_NCCL=0" if mixed.rank() else "all_gather"):
        dist.all_reduce(full(1, device="cuda" if mixed.rank() else "cpu"), group=mixed)


def make_mesh_for_nccl():
    return dist.init_device_mesh("cuda", (3,), backend_override={0: "nccl"}).get_group()


def ask_for_nccl(ranks):
    """A script for NCCL, which ``python3 -m nexus.torch`` runs."""
    dist.init_process_group("nccl", device_id=torch.device("cuda:0"))
    pair = dist.new_group(ranks, backend="nccl", pg_options=dist.ProcessGroupNCCL.Options())
    for group in (dist.group.WORLD, dist.new_group(backend="nccl"), make_mesh_for_nccl()):
        assert dist.get_backend(group) == "nexus" and not uses_nccl(group, full(1))
    assert dist.get_rank() not in ranks or uses_nccl(pair, full(1))
    dist.destroy_process_group()


def run_checks():
    from nexus.torch.__main__ import main

    dist.init_process_group("nexus", device_id=torch.device("cuda:0"), timeout=timedelta(seconds=200))
    workers = [None] * 3
    dist.all_gather_object(workers, os.environ["GROUP_RANK"])
    ranks = [rank for rank in range(3) if workers.count(workers[rank]) == 2]
    assert len(ranks) == 2 and not uses_nccl(dist.group.WORLD, full(1))
    pair, *others = dist.split_group(split_ranks=[ranks]), *(dist.new_group(ranks) for _ in range(3))
    if dist.get_rank() in ranks:
        assert uses_nccl(pair, full(1))
        check_collectives(pair)
        check_what_nccl_would_refuse(pair)
        check_training(pair)
        check_groups_that_do_without(*others)
    for group in (dist.new_group(backend="nccl"), make_mesh_for_nccl()):
        assert dist.get_backend(group) == "nccl" and uses_nccl(group, full(1))
    dist.destroy_process_group()
    assert pair is None or not uses_nccl(pair, full(1))
    Path("script.py").write_text(f"import test_torch_nccl; test_torch_nccl.ask_for_nccl({ranks})")
    assert main(["script.py"]) == 0
    print("passed")


def test_groups_within_a_worker_use_nccl(device_cluster):
    printed = device_cluster.run(
        run_checks,
        ranks=3,
        launch="torchrun",
        resources={"cpu": 1.5},
        labels={"backend": "nexus"},
        env={"STANDIN_DELAY_US": "2000"},
    )
    assert all("passed" in text for text in printed)
