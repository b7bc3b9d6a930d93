"""What a model has beside its trained weights is neither sent nor saved again and again."""

import hashlib
import os
import re
import shutil
import signal
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch

RANK, ATTEMPT = int(os.environ.get("NEXUS_RANK", "0")), int(os.environ.get("NEXUS_ATTEMPT", "0"))
RESTART = {"attempts": 3, "delay": "100ms"}
ELASTIC = {"min": 1, "max": 2, "elastic": True}
SCALES = 1 << 19  # 2 MiB
FILE_MAX = 3 << 19  # bytes: less than the scales. The regions of a checkpoint take five chunks of 256 KiB.


class Quantized(nn.Linear):
    """Adds entries to its state_dict as Linear4bit of bitsandbytes does."""

    def __init__(self, scales=SCALES):
        super().__init__(8, 8)
        self.scales, self.level = torch.rand(scales), torch.zeros(1)

    def forward(self, inputs):
        return super().forward(inputs) * self.scales[:8] + self.level

    def _save_to_state_dict(self, destination, prefix, keep_vars):
        super()._save_to_state_dict(destination, prefix, keep_vars)
        destination.update(
            {
                f"{prefix}weight.absmax": self.scales.detach(),
                f"{prefix}level": self.level,
                f"{prefix}weight.state": torch.tensor([self.in_features], dtype=torch.uint8),
            }
        )


def make_model(scales=SCALES):
    torch.manual_seed(0)
    return nn.Sequential(Quantized(scales).requires_grad_(False), nn.BatchNorm1d(8), nn.Linear(8, 1))


def find(model, world=2):
    from nexus.torch.core.model.tensors import ModelTensors

    return ModelTensors.find([model], world, True)


def test_only_registered_buffers_are_averaged_unless_the_layout_is_the_former_one():
    from nexus.torch.core.exchange.layout import BufferLayout

    model = make_model(5)
    tensors = find(model)
    assert list(tensors.averaged) == ["1.running_mean", "1.running_var"] and list(tensors.local) == [
        "1.num_batches_tracked"
    ]
    layout = BufferLayout(tensors)
    lean = layout.fragments.buffers.base.clone()
    former = torch.cat([model[0].scales, model[0].level, model[1].running_mean, model[1].running_var])
    for stored in (former, lean):
        layout.match_stored_buffers(stored)
        assert torch.equal(layout.fragments.buffers.base, stored)


@pytest.mark.parametrize("scales", [0, 62, 63, 64])
def test_release_0_2_0_can_neither_read_nor_broadcast_the_lean_layout(scales):
    from nexus.torch.core.exchange.layout import BufferLayout

    assert len(BufferLayout(find(Quantized(scales))).fragments.buffers.base) not in (0, 1, scales + 1)


def test_a_buffer_that_state_dict_gives_as_a_view_is_averaged():
    def rename(module, state, *_):
        state["tail"] = state.pop("running_mean").detach()[1:]

    model = nn.BatchNorm1d(3)
    model._register_state_dict_hook(rename)
    assert list(find(model).averaged) == ["running_var", "tail"] and not find(model).extra


@pytest.mark.parametrize("world", [1, 2])
def test_only_changed_entries_are_saved(world, caplog):
    from nexus.torch.core.state.untrained import UntrainedState

    def build():
        model = make_model(300)
        rest = UntrainedState([model])
        rest.watch(find(model, world))
        return model[0], rest

    layer, rest = build()
    assert not rest.read() and not find(layer, world).local
    layer.level = layer.level + 1
    layer.scales.data[1] = 5  # neither a sample nor the count of writes shows this
    again, other = build()
    other.write(rest.read())
    assert torch.equal(again.scales, layer.scales) and again.level == 1 and len(other.read()) == 2 and not caplog.text
    layer.in_features = 9
    other.write(rest.read())
    assert "has changed the entry 0.weight.state of state_dict, which cannot be restored" in caplog.text


def test_the_own_entries_in_a_snapshot_of_release_0_2_0_are_restored():
    tensors = find(make_model(5), world=1)
    tensors.keep_extra_local(["0.level", "2.weight"])
    assert "0.level" in tensors.local and "0.level" not in tensors.read_extra([make_model(5)])


def test_equal_models_need_no_copy_at_the_start_of_ddp():
    from nexus.torch.core.model import same_model

    def resident(kind):
        return 1024 * int(Path("/proc/self/status").read_text().split(f"{kind}:")[1].split()[0])

    model = nn.Embedding.from_pretrained(torch.ones(4096, 4096).t())
    group = SimpleNamespace(
        rank=0, world_size=1, broadcast=lambda *_: None, all_gather=lambda own, name=None: own[None]
    )
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before = resident("VmRSS")
    assert same_model.equalize(group, model, lambda _: None)
    assert resident("VmHWM") - before < 16 << 20


# ---- on a cluster ----


def make_loader():
    inputs = torch.randn(128, 8, generator=torch.Generator().manual_seed(1))
    return DataLoader(TensorDataset(inputs, inputs[:, :1]), 8)


def show(model):
    values = b"".join(tensor.numpy().tobytes() for tensor in model.state_dict().values() if tensor.is_floating_point())
    print("final", hashlib.sha256(values).hexdigest()[:12], "traffic", max(nexus.join().traffic), flush=True)


def die(forgets=False):
    for path in Path(os.environ["NEXUS_TASK_FILE"]).parent.glob("state-*") if forgets else ():
        shutil.rmtree(path, ignore_errors=True)
    os.kill(os.getpid(), signal.SIGKILL)


def train(dying=(), forgets=False, changes=False, unseeded=False, pause=0.0):
    """dying: the ranks whose first attempt ends in the fourth epoch."""
    model, loader = make_model(), make_loader()
    model[0].scales += RANK * unseeded
    optimizer = torch.optim.SGD([*model[1:].parameters()], 0.05)
    run = nexus.torch.diloco(model, optimizer, loader, every=4, overlap=0, codec="none")
    if dying == (0, 1) and nexus.join().min_ranks and (RANK, ATTEMPT) == (0, 1):
        run._driver._learner.coordinator.report_lost()
    for epoch in range(6):
        for number, (x, y) in enumerate(loader):
            if RANK in dying and not ATTEMPT and epoch >= 3 and number:
                die(forgets)
            optimizer.zero_grad()
            (model(x) - y).square().mean().backward()
            model[0].level += 0.01 * changes
            optimizer.step()
            time.sleep(pause)
    run.finish()
    sizes = [0]
    for folder, _, names in os.walk(Path(os.environ["NEXUS_TASK_FILE"]).parent):
        for name in filter(re.compile(r"(snapshot|result)-\d+$|.*\.state$").match, names):
            with suppress(FileNotFoundError):
                sizes.append(Path(folder, name).stat().st_size)
    print("largest file", max(sizes))
    show(model)


def train_synchronously(differs=False, dies=False):
    """dies: rank 1 does so before its first step, and then makes other frozen weights."""
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(8, 1 << 16).requires_grad_(False), nn.AvgPool1d(1 << 13), nn.Linear(8, 1))
    model[0].bias[77] += RANK * differs + ATTEMPT
    model[2].weight.data += RANK
    optimizer, loader = torch.optim.SGD(model[2].parameters(), 0.05), make_loader()
    net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    if dies and RANK and not ATTEMPT:
        die()
    print("start", max(nexus.join().traffic))
    for x, y in loader:
        optimizer.zero_grad()
        (net(x) - y).square().mean().backward()
        optimizer.step()
    show(model)


def results(cluster, job, pattern=r"final (\w+)"):
    phase, logs = cluster.wait(job), [cluster.logs(job, rank) for rank in range(2)]
    assert phase == "succeeded", "\n".join(logs)
    return [found for log in logs for found in re.findall(pattern, log)[-1:]]


def largest(cluster, job, what):
    return max(map(int, results(cluster, job, what + r" (\d+)")))


def test_a_fixed_job_neither_sends_nor_saves_constant_entries_and_keeps_changed_ones(cluster):
    calm, killed = (cluster.submit(train, dying, False, True, restart=RESTART) for dying in ((), (1,)))
    assert results(cluster, killed) == results(cluster, calm) and "continues at step" in cluster.logs(killed, 1)
    assert largest(cluster, calm, "traffic") < SCALES and 0 < largest(cluster, calm, "largest file") < FILE_MAX


@pytest.mark.nightly
def test_ranks_that_have_made_different_entries_get_those_of_rank_0_or_stop(cluster):
    assert len(set(results(cluster, cluster.submit(train, (), False, False, True)))) == 1
    job = cluster.submit(train, (), False, False, True, 0.1, gang={**ELASTIC, "min": 2})
    cluster.wait_for(job, 1, "rank 1 has other values than the group in 0.weight.absmax")
    cluster.nexus("job", "stop", job, check=False)


@pytest.mark.nightly
def test_an_elastic_job_neither_sends_nor_saves_constant_entries(cluster):
    job = cluster.submit(train, gang={**ELASTIC, "min": 2})
    assert len(set(results(cluster, job))) == 1
    assert largest(cluster, job, "traffic") < SCALES and 0 < largest(cluster, job, "largest file") < FILE_MAX


@pytest.mark.nightly
def test_ddp_sends_only_the_tensors_that_differ(cluster):
    job, restarted = (
        cluster.submit(train_synchronously, True),
        cluster.submit(train_synchronously, False, True, restart=RESTART),
    )
    assert len({*results(cluster, job), *results(cluster, restarted)}) == 1
    assert 1 << 18 < largest(cluster, job, "start") < 1 << 20  # the bias, and not the weight


def adapt_synchronously(dying, other_file):
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(8, 1 << 19).requires_grad_(False), nn.AvgPool1d(1 << 16), nn.Linear(8, 1))
    model[0].weight[77] += ATTEMPT * other_file
    optimizer, loader = torch.optim.SGD(model[2].parameters(), 0.05), make_loader()
    net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    for number, (x, y) in enumerate(loader):
        if RANK in dying and not ATTEMPT and number == 2:
            die(True)
        optimizer.zero_grad()
        (net(x) - y).square().mean().backward()
        optimizer.step()
        model[0].bias += 0.01
    show(model)


@pytest.mark.nightly
def test_ddp_gives_a_restarted_rank_only_the_frozen_weights_that_have_changed(cluster):
    calm, killed, other = (
        cluster.submit(adapt_synchronously, *arguments, restart=RESTART)
        for arguments in (((), False), ((1,), False), ((1,), True))
    )
    assert results(cluster, killed) == results(cluster, calm) and "continues at step" in cluster.logs(killed, 1)
    assert largest(cluster, killed, "traffic") < 8 << 20  # the bias has 2 MiB, and the weight 16
    assert cluster.wait(other) == "failed" and "other values in the frozen 0.weight" in cluster.logs(other, 1)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "gang, text", [({"min": 2}, "has read the checkpoint"), ({**ELASTIC, "min": 2}, "from the checkpoint")]
)
def test_ranks_without_files_find_the_layout(cluster, gang, text):
    job = cluster.submit(train, (0, 1), True, False, False, 0.15, gang=gang, restart=RESTART)
    assert len(set(results(cluster, job))) == 1 and text in cluster.logs(job, 0) + cluster.logs(job, 1)
    assert largest(cluster, job, "traffic") < SCALES
