"""Frozen parameters on a real cluster: ranks begin with those of rank 0, and they may thaw.

The simulated trainings also fail around a thaw.
"""

import json
import os
import re
import signal
import time
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from conftest import hold, make_holds, until
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.core.model import sample_weights
from nexus.torch.core.model.frozen import find_unfrozen
from nexus.torch.core.model.tensors import ModelTensors

RANK, PROCESS, ATTEMPT = (int(os.environ.get(f"NEXUS_{name}", "0")) for name in ("RANK", "PROCESS", "ATTEMPT"))
RESTART = {"attempts": 1, "delay": "100ms"}
ELASTIC = {"min": 1, "max": 2, "elastic": True}
EPOCHS = 8


def test_each_level_is_an_end_of_the_model_with_twice_the_elements():
    sizes = {"a": 50, "b": 9, "c": 1, "steps": 1000, "d": 3, "e": 4}
    tensors = ModelTensors(
        frozen={
            name: torch.zeros(size, dtype=torch.int8 if name == "steps" else torch.float32)
            for name, size in sizes.items()
        }
    )
    assert ["".join(names) for names in tensors.list_levels()] == ["", "e", "bcde", "abcde"]
    tensors.set_level(2)
    tensors.frozen["a"].requires_grad_(True), tensors.frozen["c"].requires_grad_(True)
    assert (list(tensors.trained), find_unfrozen(tensors)) == (list("bcde"), ["a"])
    tensors.set_level(1)
    assert list(tensors.trained) == ["e"]


class Quantized(torch.Tensor):
    """As the weights of torchao, it has its values in inner tensors, and knows few operations."""

    __torch_function__ = torch._C._disabled_torch_function_impl

    def __new__(cls, codes, scale):
        self = torch.Tensor._make_wrapper_subclass(cls, codes.shape, dtype=scale.dtype)
        self.codes, self.scale = codes, scale
        return self

    def __tensor_flatten__(self):
        return ["codes", "scale"], None

    @classmethod
    def __torch_dispatch__(cls, function, types, arguments, options=None):
        if function is not torch.ops.aten.detach.default:
            raise NotImplementedError(function)
        return cls(arguments[0].codes, arguments[0].scale)


@pytest.mark.parametrize("size", [4, 70_000])
def test_quantized_and_offloaded_weights_are_compared_and_never_sent(size):
    def make(code, scale):
        return ModelTensors(
            frozen={
                "quantized": Quantized(torch.full((size,), code).char(), torch.tensor(scale)),
                "offloaded": torch.empty(size, device="meta"),
                "plain": torch.ones(1),
            }
        )

    sums = [make(*values).checksum_frozen()[0] for values in ((1, 1.0), (1, 1.0), (2, 1.0), (1, 3.0))]
    assert sums[0] == sums[1] and len(set(sums)) == 3
    tensors = make(2, 1.0)
    assert sample_weights(tensors.frozen.values())[:, 0].tolist() == [2, 0, 1] and tensors.list_levels() == [
        [],
        ["plain"],
    ]
    with pytest.raises(nexus.Invalid, match="quantized or offloaded"):
        tensors.select_frozen(["quantized"])


def test_small_tensors_with_equal_sums_have_different_checksums():
    one, other = (
        ModelTensors(frozen={"bias": torch.tensor(values, dtype=torch.uint8)}).checksum_frozen()
        for values in ([1, 3], [2, 2])
    )
    assert one[0] == other[0] and one[1] != other[1]


def fine_tune(inside, is_explicit, death, holds=""):
    """The first layer has no seed, and stays frozen. The second one thaws in the third epoch."""
    torch.manual_seed(0)
    inputs = torch.randn(256, 4)
    loader = DataLoader(TensorDataset(inputs, inputs.prod(1, keepdim=True).tanh()), 8, shuffle=True)
    model = nn.Sequential(nn.Linear(4, 32), nn.Tanh(), nn.Linear(32, 64), nn.Tanh(), nn.Linear(64, 1))
    torch.manual_seed(10 * RANK + ATTEMPT)
    model[0].reset_parameters()
    model[:3].requires_grad_(False)
    first, net = model[2].weight.clone(), model
    if inside:
        from torch.distributed.fsdp import fully_shard

        dist.init_process_group("gloo")
        fully_shard(model[2])
        fully_shard(model)
    optimizer = torch.optim.AdamW(model[4].parameters(), 0.01)
    torch.manual_seed(1)
    run = (
        nexus.torch.DiLoCo(net, optimizer, every=4)
        if is_explicit
        else nexus.torch.diloco(net, optimizer, loader, every=4)
    )
    if not is_explicit and not holds and not PROCESS:
        torch.save(ATTEMPT, "best.pt")
        assert torch.load("best.pt") == 0 and (inside or torch.equal(model[2].weight, first))
    for epoch in run.epochs(EPOCHS) if is_explicit else range(EPOCHS):
        if epoch == 2:
            optimizer.add_param_group({"params": list(model[2].requires_grad_(True).parameters())})
        for x, y in run.batches(loader) if is_explicit else loader:
            optimizer.zero_grad()
            (net(x) - y).square().mean().backward()
            optimizer.step()
            if is_explicit:
                run.step()
            if (RANK, PROCESS, ATTEMPT, epoch) == (1, 0, 0, death):
                os.kill(os.getpid(), signal.SIGKILL)
            if holds and RANK:
                Path(holds, "joined").touch()
            if (
                holds and not run.replaying
            ):  # rank 0 sends its frozen layer only while it trains, so it must not reach its hold before
                time.sleep(0.02 if Path(holds, "joined").exists() else 0.5)
        hold(holds, epoch)
    run.finish()
    run.save("model.pt")
    if not PROCESS:
        saved = torch.load("model.pt")
        assert not torch.allclose(saved["2.weight"], first, atol=0.01) and len(optimizer.param_groups) == 2
        assert inside or all(torch.equal(saved[name], tensor) for name, tensor in model.state_dict().items())
        print("model", json.dumps({name: float(tensor.double().sum()) for name, tensor in saved.items()}))


def read_models(printed):
    return [json.loads(re.findall("^model (.*)", text, re.MULTILINE)[-1]) for text in printed]


def sum_first_layer_of_rank_0():
    torch.manual_seed(0)
    return float(nn.Linear(4, 32).weight.detach().double().sum())


def finish(cluster, job):
    phase, printed = cluster.wait(job), [cluster.logs(job, rank) for rank in range(2)]
    assert phase == "succeeded", "\n".join(printed)
    return printed


needs_fsdp = pytest.mark.skipif(torch.__version__ < "2.6", reason="FSDP2 needs PyTorch 2.6")
VARIANTS = [(False, False), (False, True), pytest.param(True, False, marks=needs_fsdp)]


@pytest.mark.nightly
@pytest.mark.parametrize(("inside", "is_explicit"), VARIANTS)
def test_a_fixed_job_has_the_same_bits_after_a_restart(cluster, inside, is_explicit):
    fields = {"restart": RESTART, "aggregation": {"shards": 1, "codec": "none"}, **({"processes": 2} if inside else {})}
    jobs = [cluster.submit(fine_tune, inside, is_explicit, death, **fields) for death in (None, 5)]
    calm, killed = (finish(cluster, job) for job in jobs)
    assert "rank 1 continues at step" in killed[1] and "the frozen 0.weight, 0.bias of rank 0" in calm[0]
    models = read_models([*calm, *killed])
    assert models == models[:1] * 4 and models[0]["0.weight"] == sum_first_layer_of_rank_0()


@pytest.mark.nightly
@pytest.mark.parametrize(("inside", "is_explicit"), [(False, True), pytest.param(True, False, marks=needs_fsdp)])
def test_a_rank_of_an_elastic_job_gets_them_when_it_joins(cluster, tmp_path, inside, is_explicit):
    (held,) = make_holds(tmp_path, (0, 0, 5))
    job = cluster.submit(
        fine_tune,
        inside,
        is_explicit,
        3,
        str(tmp_path),
        restart=RESTART,
        gang={**ELASTIC, "min": 2},
        **({"processes": 2} if inside else {}),
    )
    until(
        lambda: "rank 1 has restored" in cluster.logs(job, 1, "--attempt", "1")
    )  # a late first attempt says that, too
    held.unlink()
    printed = finish(cluster, job)
    one, other = read_models(printed)
    assert one == other and one["0.weight"] == sum_first_layer_of_rank_0()
    assert "other values" not in "".join(printed)


def change_frozen(differently):
    model = nn.Linear(2, 1)
    model.bias.requires_grad_(False).zero_()
    optimizer = torch.optim.SGD([model.weight], 0.01)
    with nexus.torch.DiLoCo(model, optimizer, every=4) as run:
        for _ in run.batches(40):
            optimizer.zero_grad()
            model(torch.randn(8, 2)).square().mean().backward()
            optimizer.step()
            run.step()
            model.bias.fill_(1 + run.rank * differently)


@pytest.mark.nightly
@pytest.mark.parametrize(("is_elastic", "differently"), [(False, True), (True, True), (True, False)])
def test_ranks_that_change_them_differently_get_one_warning(cluster, is_elastic, differently):
    printed = cluster.run(change_frozen, differently, gang={"min": 2, "max": 2, "elastic": is_elastic})
    assert "".join(printed).count("has changed the frozen bias") == differently, printed
