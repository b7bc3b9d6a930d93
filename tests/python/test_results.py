"""What Nexus tells about the result of a script, and what a restarted script gets back."""

import os
import re
import signal
from itertools import islice
from types import SimpleNamespace

import pytest
import torch
import torch.distributed as dist
from torch import nn
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import DataLoader, IterableDataset, TensorDataset

import nexus.torch
from nexus.torch.auto.variables import find_epoch_counters
from nexus.torch.core.outcome import File, explain_unsaved_model
from nexus.torch.core.outcome import ScheduleWatch
from nexus.torch.core.state import SavedVariables
from nexus.torch.core.state.untrained import UntrainedState
from nexus.torch.core.model.weights import sketches_are_close, sketch_weights

RANK, PROCESS, ATTEMPT = (int(os.environ.get(f"NEXUS_{name}", "0")) for name in ("RANK", "PROCESS", "ATTEMPT"))
RESTART = {"attempts": 2, "delay": "100ms"}


def test_a_model_file_from_before_the_end_is_named():
    data, log, early, late = (
        File(5, "data.bin", 900),
        File(30, "log.txt", 50),
        File(15, "early.pt", 400),
        File(21, "late.pt", 400),
    )
    assert "early.pt before the training has ended" in explain_unsaved_model([data, log, early], 10, 20, 100, False)
    assert not explain_unsaved_model([data, log, early, late], 10, 20, 100, True) and not explain_unsaved_model(
        [data, log], 10, 20, 100, False
    )
    assert "has saved no model" in explain_unsaved_model([data, log], 10, 20, 100, True)


@pytest.mark.parametrize(
    ("rates", "end", "warns"),
    [
        ([0] * 30 + [1] * 200 + [0] * 5, None, False),
        ([1] * 100 + [0] * 30, None, True),
        ([1] * 200, 200, False),
        ([1] * 200, 100, True),
    ],
)
def test_a_schedule_that_ends_early(caplog, rates, end, warns):
    group, scheduler = {}, SimpleNamespace(num_training_steps=end)
    watch = ScheduleWatch(
        SimpleNamespace(optimizers=[SimpleNamespace(param_groups=[group])], schedulers=[scheduler]), True
    )
    for scheduler.last_epoch, group["lr"] in enumerate(rates):
        watch.step()
    assert caplog.text.count("schedule of the learning rate has ended") == warns


def test_a_schedule_that_is_not_finished(caplog):
    schedulers = [SimpleNamespace(total_steps=100, last_epoch=reached) for reached in (0, 50, 95)]
    ScheduleWatch(SimpleNamespace(schedulers=schedulers), True).end()
    assert re.findall("after (.*) of the 100 steps", caplog.text) == ["50"]


def test_moving_averages_are_close_and_other_models_are_not():
    torch.manual_seed(0)
    weights = list(nn.Linear(30, 30).parameters())
    near, far = ([one + scale * torch.randn_like(one) for one in weights] for scale in (0.002, 0.2))
    assert sketches_are_close([sketch_weights(weights), sketch_weights(near)]) and not sketches_are_close(
        [sketch_weights(weights), sketch_weights(near), sketch_weights(far)]
    )
    assert not sketches_are_close([sketch_weights(weights), (0.0,) * 5])  # of an earlier release


def test_a_variable_that_grows_with_the_passes_counts_epochs():
    saved = SavedVariables({"m:e": 4, "m:steps": 30, "m:epochs": 9}, first={"m:e": 1, "m:steps": 0, "m:epochs": 9})
    assert find_epoch_counters(saved, 3) == {"m:e": 1} and not find_epoch_counters(SavedVariables(), 3)


def test_a_reference_model_is_saved_once_it_changes():
    model, reference, restarted = nn.Linear(2, 2), nn.Linear(2, 2), nn.Linear(2, 2)
    rest, other = UntrainedState([model]), UntrainedState([model])
    rest.other_modules, other.other_modules = (
        {"reference": nn.Sequential(one, model)} for one in (reference, restarted)
    )
    assert not rest.read()
    reference.weight.data.add_(1), model.weight.data.add_(1)
    other.write(rest.read())
    assert list(rest.read()) == ["reference:0.weight"] and torch.equal(restarted.weight, reference.weight)


# ---- on a cluster --------------------------------------------------------------------------------------------


def make():
    torch.manual_seed(0)
    inputs = torch.randn(256, 4)
    return TensorDataset(inputs, inputs.sum(1, keepdim=True)), nn.Sequential(
        nn.Linear(4, 8), nn.Dropout(0.1), nn.Linear(8, 1)
    )


def step(model, optimizer, x, y):
    optimizer.zero_grad()
    (model(x) - y).square().mean().backward()
    optimizer.step()


def die_if(now):
    if now and (RANK, PROCESS, ATTEMPT) == (0, 0, 0):
        os.kill(os.getpid(), signal.SIGKILL)


def resume_by_itself():
    data, model = make()
    loader, first = DataLoader(data, 8), 0
    if os.path.exists("snapshot.pt"):
        first, weights = torch.load("snapshot.pt")
        model.load_state_dict(weights)
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
    for epoch in range(first, 6):
        for number, (x, y) in enumerate(loader):
            step(model, optimizer, x, y)
            die_if((epoch, number) == (3, 9))
        if not RANK:
            torch.save((epoch + 1, model.state_dict()), "snapshot.pt")
    print("progress", run.progress)
    with torch.no_grad():
        print("tested", sum(len(x) for x, _ in loader))


@pytest.mark.nightly
@pytest.mark.parametrize("gang", [{"min": 1, "max": 1, "elastic": True}, {"min": 2}])
def test_a_script_that_resumes_by_itself_trains_all_epochs(cluster, gang):
    printed = cluster.run(resume_by_itself, ranks=gang["min"], gang=gang, restart=RESTART)
    assert re.findall("^progress (.*)", printed[0], re.MULTILINE) == [str(6 * 32)]
    assert ("tested 256" in printed[0]) != ("make a second loader" in printed[0])


class Numbers(IterableDataset):
    def __iter__(self):
        return iter(torch.randperm(64).tolist())


def slice_a_stream(workers):
    data, model = make()
    optimizer, loader = (
        torch.optim.SGD(model.parameters(), 0.01),
        DataLoader(Counted(), 4, num_workers=workers, persistent_workers=workers > 0),
    )
    run = nexus.torch.diloco(model, optimizer, loader, every=6)
    for epoch in range(3):
        seen = []
        for numbers in islice(loader, run.rank, None, run.world):
            step(model, optimizer, *data[numbers])
            seen += numbers.tolist()
            die_if(epoch == 1 and len(seen) == 20)
        print("seen", *seen)


class Counted(IterableDataset):
    def __iter__(self):
        return iter(range(128))


@pytest.mark.nightly
@pytest.mark.parametrize("workers", [0, pytest.param(1, marks=pytest.mark.nightly)])
def test_a_loop_that_slices_a_stream_keeps_all_of_it(cluster, workers):
    printed = cluster.run(slice_a_stream, workers, restart=RESTART)
    passes = [[[*map(int, line.split())] for line in re.findall("^seen (.*)", text, re.MULTILINE)] for text in printed]
    assert sorted(passes[0][-1] + passes[1][-1]) == [*range(128)], printed
    assert passes[1][0][8:] == passes[1][-1][8:]


def read_a_stream_with_ddp(slices):
    data, net = make()
    optimizer, loader = torch.optim.SGD(net.parameters(), 0.01), DataLoader(Counted() if slices else Numbers(), 4)
    model = nexus.torch.DistributedDataParallel(net, optimizer, loader)
    for epoch in range(3):
        seen = []
        for numbers in islice(loader, RANK, None, 2) if slices else loader:
            step(model, optimizer, *data[numbers])
            seen += numbers.tolist()
            die_if(epoch == 1 and len(seen) == 16)
        print("seen", *seen)


@pytest.mark.nightly
@pytest.mark.parametrize("slices", [False, True])
def test_ddp_deals_out_a_stream_unless_the_loop_does(cluster, slices):
    printed = cluster.run(read_a_stream_with_ddp, slices, restart=RESTART)
    last = [int(number) for text in printed for number in re.findall("^seen (.*)", text, re.MULTILINE)[-1].split()]
    assert sorted(last) == [*range(128 if slices else 64)], printed


def gather(value):
    dist.all_gather_object(values := [None, None], value)
    return values


def train_as_under_torchrun():
    """Process 0 looks at a batch, the optimizer is sharded, and frozen weights follow those of the rank."""
    from torch.distributed.optim import ZeroRedundancyOptimizer

    dist.init_process_group("gloo")
    data, net = make()
    net[0].bias.requires_grad_(False)
    model, loader = DistributedDataParallel(net), DataLoader(Numbers(), 4)
    optimizer = ZeroRedundancyOptimizer(
        [one for one in net.parameters() if one.requires_grad], torch.optim.AdamW, lr=0.01
    )
    torch.manual_seed(PROCESS)
    run, done = nexus.torch.diloco(model, optimizer, loader), 0
    if not PROCESS:
        next(iter(loader))
    for epoch in range(12):
        seen = []
        for numbers in loader:
            done, seen = done + 1, seen + numbers.tolist()
            optimizer.param_groups[0]["lr"] = 0.01 * (1 - done / 100)
            step(model, optimizer, *data[numbers + 64 * PROCESS])
            net[0].bias.data += 0.01 * net[2].weight.detach()[0]
            die_if(done == 60)
        if epoch == 1:
            run.save("early.pt")
    assert len(set(map(tuple, gather(seen)))) == 2
    if not PROCESS:
        print("seen", *seen)


@pytest.mark.nightly
def test_a_script_for_torchrun_survives_a_restart_and_is_told_its_faults(cluster):
    printed = cluster.run(train_as_under_torchrun, processes=2, restart=RESTART, env={"GLOO_SOCKET_IFNAME": "lo"})
    assert sorted(
        int(word) for line in re.findall("^seen (.*)", "".join(printed), re.MULTILINE) for word in line.split()
    ) == [*range(64)]
    assert "changed the frozen 0.bias on each rank" in printed[0]
    assert "early.pt before the training has ended" in printed[0], printed[0]


def repeat_batches_until_stopped():
    data, model = make()
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    run = nexus.torch.diloco(model, optimizer, every=4)
    while not run.stopping:
        x, y = (tensor.clone() for tensor in data[8 * (run.steps % 32) :][:2])
        step(model, optimizer, x, y)
    print("the loop has seen the stop")


@pytest.mark.nightly
def test_equal_batches_show_through_dropout_and_a_loop_sees_the_stop(cluster):
    job = cluster.submit(repeat_batches_until_stopped)
    cluster.wait_for(job, 0, "they train on the same data")
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    assert all("the loop has seen the stop" in cluster.logs(job, rank) for rank in range(2)), [
        cluster.logs(job, rank) for rank in range(2)
    ]
