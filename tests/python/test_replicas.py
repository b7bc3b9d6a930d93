"""A rank with several processes is one learner, with PyTorch's DDP or with FSDP2 inside."""
# ruff: noqa: F811 - the fixtures are imported

import json
import os
import re
import signal
import time
from collections import Counter, defaultdict
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from device import device_cluster, standin_path  # noqa: F401
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

import nexus.torch
from nexus.torch.core.exchange import fragments

RANK, PROCESS, ATTEMPT = (int(os.environ.get(f"NEXUS_{name}", "0")) for name in ("RANK", "PROCESS", "ATTEMPT"))
SAMPLES, EPOCHS = 192, 3
LOSS_MAX = 0.2  # it begins at 0.7
RESTART = {"attempts": 2, "delay": "100ms"}
needs_fsdp = pytest.mark.skipif(torch.__version__ < "2.6", reason="FSDP2 needs PyTorch 2.6")


def make(inside, batch=4, device="cpu", dropout=0.0):
    """The rows of the layers are no multiples of the processes, and the last shards of the last layer are empty."""
    fragments.FRAGMENT_ELEMENTS = 3000
    torch.manual_seed(0)
    inputs = torch.randn(SAMPLES, 5)
    data = TensorDataset(inputs, inputs.sum(1, keepdim=True).tanh(), torch.arange(SAMPLES))
    model = nn.Sequential(
        nn.Linear(5, 7).requires_grad_(False),
        nn.Linear(7, 131),
        nn.Tanh(),
        nn.Dropout(dropout),
        nn.Linear(131, 127),
        nn.Tanh(),
        nn.Linear(127, 1),
    ).to(device)
    sampler = None
    if inside:
        dist.init_process_group("gloo" if device == "cpu" else "nccl")
        sampler = DistributedSampler(data, shuffle=False)
        torch.manual_seed(PROCESS)
    if inside == "fsdp":
        from torch.distributed.fsdp import CPUOffloadPolicy, fully_shard

        options = {"offload_policy": CPUOffloadPolicy()} if "OFFLOADS" in os.environ else {}
        fully_shard(model[4], **options)
        fully_shard(model, **options)
    elif inside == "ddp":
        model = nn.parallel.DistributedDataParallel(model)
    elif inside == "compiled":
        model = torch.compile(nn.parallel.DistributedDataParallel(model), backend="eager")
    optimizer = torch.optim.AdamW([one for one in model.parameters() if one.requires_grad], 0.003, eps=1e-3)
    return model, optimizer, DataLoader(data, batch, sampler=sampler)


def find_device(model):
    return "cuda" if "OFFLOADS" in os.environ else next(model.parameters()).device


def step(model, optimizer, batch):
    device = find_device(model)
    optimizer.zero_grad()
    (model(batch[0].to(device)) - batch[1].to(device)).square().mean().backward()
    optimizer.step()


def die_at(count, steps, victim):
    if (RANK, PROCESS, ATTEMPT, steps) == (*victim, 0, count):
        os.kill(os.getpid(), signal.SIGKILL)


def show_model(run, model, loader):
    """The file must have the model that all processes compute with, as one that has never seen FSDP2 reads it."""
    inputs, targets, _ = loader.dataset.tensors
    with torch.no_grad():
        outputs = model(inputs.to(find_device(model))).cpu()
    run.save("model.pt")
    if not PROCESS:
        plain = make(None)[0]
        plain.load_state_dict(torch.load("model.pt", map_location="cpu"))
        assert torch.allclose(plain.eval()(inputs), outputs, atol=1e-5)
        print(
            "model",
            json.dumps({"outputs": outputs.flatten().tolist(), "loss": float((outputs - targets).square().mean())}),
        )


def train(inside, form, batch=4, dies_at=-1, dropout=0.0, device="cpu"):
    """After each epoch the script tests its model, so FSDP2 has whole parameters when the next one begins."""
    model, optimizer, loader = make(inside, batch, device, dropout)
    average = [torch.zeros_like(one) for one in model.parameters()]
    options = {"every": 5, "overlap": 3, "state": {"average": average}}
    run = (
        nexus.torch.DiLoCo(model, optimizer, **options)
        if form == "class"
        else nexus.torch.diloco(model, optimizer, loader, **options)
    )
    for _ in run.epochs(EPOCHS) if form == "class" else range(EPOCHS):
        model.train()
        for batch in run.batches(loader) if form == "class" else loader:
            step(model, optimizer, batch)
            for mean, tensor in zip(average, model.parameters()):
                mean.lerp_(tensor.detach(), 0.1)
            if form == "class":
                run.step()
            die_at(dies_at, run.steps, (1, 1))
        with torch.no_grad():
            model.eval()(loader.dataset.tensors[0].to(device))
    run.finish()
    show_model(run, model, loader)
    print("average", RANK, PROCESS, [float((one.to_local() if inside == "fsdp" else one).sum()) for one in average])


def read_model(printed):
    return json.loads(re.search(r"^model (.*)", printed, re.MULTILINE)[1])


@pytest.fixture(scope="module")
def joined(cluster):
    return read_model(cluster.run(train, None, "class", 8)[0])


@pytest.mark.parametrize(
    "inside, form", [("ddp", "class"), pytest.param("fsdp", "lines", marks=[needs_fsdp, pytest.mark.nightly])]
)
def test_two_processes_match_one_with_the_joined_batch(cluster, joined, inside, form):
    first, second = map(read_model, cluster.run(train, inside, form, processes=2))
    assert first == second and first["outputs"] == pytest.approx(joined["outputs"], abs=2e-5)
    assert first["loss"] < LOSS_MAX


@needs_fsdp
@pytest.mark.nightly
@pytest.mark.parametrize("inside", ["fsdp", "compiled"])
def test_the_model_of_the_job_fits_the_plain_model(cluster, tmp_path, inside):
    load_file = pytest.importorskip("safetensors.torch").load_file
    job, (plain, _, loader) = cluster.submit(train, inside, "lines", processes=2), make(None)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    cluster.nexus("job", "model", job, str(tmp_path / "model"))
    sharded_frozen = ["0.weight", "0.bias"] if inside == "fsdp" else []
    assert plain.load_state_dict(load_file(tmp_path / "model"), strict=False) == (sharded_frozen, [])
    assert plain(loader.dataset.tensors[0]).flatten().tolist() == pytest.approx(
        read_model(cluster.logs(job, 0))["outputs"], abs=1e-5
    )


@pytest.mark.nightly
@pytest.mark.parametrize("inside, form", [pytest.param("fsdp", "lines", marks=needs_fsdp), ("ddp", "class")])
def test_a_killed_follower_changes_no_bit(cluster, inside, form):
    calm, killed = (cluster.run(train, inside, form, 4, at, 0.2, processes=2, restart=RESTART) for at in (-1, 20))
    assert "rank 1 continues at step" in killed[1]
    assert read_model(killed[1]) == read_model(calm[1])
    averages = [sorted(re.findall("average .*", "".join(printed))) for printed in (calm, killed)]
    assert len(averages[0]) == 4 and averages[0] == averages[1]


@needs_fsdp
@pytest.mark.nightly
def test_a_replica_on_the_device_gets_the_bits_of_the_processor(cluster, device_cluster):
    on_device = device_cluster.run(train, "fsdp", "class", 4, 20, 0.0, "cuda", processes=2, restart=RESTART)
    assert read_model(on_device[1]) == read_model(cluster.run(train, "fsdp", "class", processes=2)[1])


def train_with_offload():
    """The GPU has no room for moments, not even for a moment. Each process has a GPU of its own."""
    import standin

    def load(optimizer, state, usual=torch.optim.AdamW.load_state_dict):
        moments = [value for one in state["state"].values() for value in one.values()]
        print("loads on", {(one.to_local() if one.dim() else one).device.type for one in moments})
        usual(optimizer, state)

    torch.optim.Optimizer.load_state_dict = load
    torch.cuda.set_device(PROCESS)
    train("fsdp", "class", 4, 20, 0.0, "cuda")
    assert standin.contexts() == [PROCESS]


@needs_fsdp
@pytest.mark.nightly
def test_a_restart_keeps_offloaded_moments_in_main_memory(cluster, device_cluster, tmp_path):
    (tmp_path / "gpus").write_text("ok ok")
    printed = device_cluster.run(
        train_with_offload,
        processes=2,
        restart=RESTART,
        env={"OFFLOADS": "1", "NEXUS_TEST_GPUS": str(tmp_path / "gpus")},
    )
    assert "rank 1 continues at step" in printed[1] and set(re.findall("loads on (.*)", printed[1])) == {"{'cpu'}"}
    assert read_model(printed[1]) == read_model(cluster.run(train, "fsdp", "class", processes=2)[1])


# ---- elastic jobs --------------------------------------------------------------------------------------------


def meet(folder):
    """The ranks begin together, however long their imports take."""
    Path(folder, f"rank {RANK}").touch()
    while len(list(Path(folder).glob("rank *"))) < int(os.environ["NEXUS_WORLD_SIZE"]):
        time.sleep(0.05)


def train_elastic(inside, form, folder, batches_of_ranks=(2, 2)):
    """Steps take time, so each rank trains a part."""
    model, optimizer, loader = make(inside, batch=batches_of_ranks[RANK])
    meet(folder)
    run = (
        nexus.torch.DiLoCo(model, optimizer, every=4)
        if form == "class"
        else nexus.torch.diloco(model, optimizer, loader, every=4)
    )
    batches, steps = run.batches(loader) if form == "class" else loader, 0
    scheduler = run.state["scheduler"] = torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0.1, 2 * EPOCHS * len(batches))
    with Path(folder, f"samples {RANK} {PROCESS} {ATTEMPT}").open("w", buffering=1) as diary:
        for epoch in run.epochs(2 * EPOCHS) if form == "class" else range(2 * EPOCHS):
            for batch in batches:
                step(model, optimizer, batch)
                scheduler.step()
                if form == "class":
                    run.step()
                if not run.is_void:
                    print(*(f"{epoch}:{index}" for index in batch[2].tolist()), file=diary)
                time.sleep(0.02)
                die_at(30, steps := steps + 1, (int(os.environ["VICTIM"]), 1))
    run.finish()
    show_model(run, model.eval(), loader)
    print("end", RANK, run.processes, run.progress, len(batches), scheduler.last_epoch)


def read_steps(folder):
    """Returns the set of samples of each step. If only one batch is left for a rank, both processes train it."""
    steps = defaultdict(set)
    for path in folder.glob("samples *"):
        _, rank, _, attempt = path.name.split()
        for number, line in enumerate(path.read_text().splitlines()):
            steps[rank, attempt, number].update(line.split())
    return steps.values()


@pytest.mark.nightly
@pytest.mark.parametrize(
    "inside, form, other_batch",
    [pytest.param("fsdp", "lines", 2, marks=needs_fsdp), ("ddp", "class", 2), ("ddp", "class", 3)],
)
def test_an_elastic_job_trains_each_sample_with_a_killed_follower(cluster, tmp_path, inside, form, other_batch):
    printed = cluster.run(
        train_elastic,
        inside,
        form,
        str(tmp_path),
        (2, other_batch),
        processes=2,
        restart=RESTART,
        env={"VICTIM": "0"},
        gang={"min": 1, "max": 2, "elastic": True},
    )
    samples = Counter(" ".join(path.read_text() for path in tmp_path.glob("samples *")).split())
    assert (tmp_path / "samples 0 1 1").exists() and read_model(printed[0])["loss"] < LOSS_MAX
    # The order is not shuffled, so the same sample may fill a step in each epoch, and be repeated there too.
    most = 3 * EPOCHS if other_batch == 2 else 6 * EPOCHS
    counts = Counter(sample.split(":")[1] for one in read_steps(tmp_path) for sample in one)
    assert set(counts.values()) <= set(range(2 * EPOCHS, most + 1))
    # A script that makes every step has no place left for the lost batches, so they move into later epochs.
    assert len(samples) > (0.95 if form == "class" else 0.9) * 2 * EPOCHS * SAMPLES
    assert sum(samples.values()) < 1.15 * 2 * EPOCHS * SAMPLES
    assert re.findall("end 0 (.*)", printed[0]) == [f"2 {EPOCHS * SAMPLES} {SAMPLES // 2} {EPOCHS * SAMPLES}"] * 2


def train_without_leases(folder):
    model, optimizer, loader = make("ddp")
    meet(folder)
    run = nexus.torch.diloco(model, optimizer, every=4)
    while run.progress < 200:
        step(model, optimizer, loader.dataset[torch.randint(SAMPLES, (4,))])
        time.sleep(0.02)
        if RANK == 0 and run.steps % 10 == 0 and run.progress < 150:
            run.merge()
    run.merge()
    show_model(run, model.eval(), loader)


@pytest.mark.nightly
def test_a_loop_without_leases_trains_on_after_a_merge_of_one_rank_and_ends_with_one_model(cluster, tmp_path):
    printed = cluster.run(train_without_leases, str(tmp_path), processes=2, gang={"min": 2, "max": 2, "elastic": True})
    first, second = map(read_model, printed)
    assert first == second and first["loss"] < LOSS_MAX


# ---- what is refused -----------------------------------------------------------------------------------------


def misuse(kind):
    model, optimizer, loader = make("fsdp" if kind == "over ranks" else "no wrapper")
    if kind == "tensor parallel":
        from torch.distributed.tensor.parallel import ColwiseParallel, RowwiseParallel, parallelize_module

        parallelize_module(model, dist.init_device_mesh("cpu", (2,)), {"1": ColwiseParallel(), "4": RowwiseParallel()})
    run = nexus.torch.diloco(model, optimizer, loader, every=2)
    for batch in loader:
        step(model, optimizer, batch)
        if kind == "merges alone" and PROCESS:
            run.merge()


@pytest.mark.nightly
@pytest.mark.parametrize(
    "kind, fields, text",
    [
        pytest.param(
            "no wrapper",
            {"processes": 2},
            "processes 0 and 1 of a rank have different values in 1.weight",
            marks=pytest.mark.nightly,
        ),
        ("no wrapper", {"processes": 2, "ranks": 1}, "wrap the model in PyTorch's DistributedDataParallel"),
        pytest.param("merges alone", {"processes": 2}, "have taken different ways", marks=pytest.mark.nightly),
        pytest.param(
            "tensor parallel", {"processes": 2}, "no tensor parallelism", marks=[needs_fsdp, pytest.mark.nightly]
        ),
        pytest.param(
            "over ranks",
            {"launch": "torchrun"},
            "submit the job with --processes",
            marks=[needs_fsdp, pytest.mark.nightly],
        ),
    ],
)
def test_a_replica_that_is_not_one_model_fails_with_the_reason(cluster, kind, fields, text):
    job = cluster.submit(misuse, kind, **fields)
    assert cluster.wait(job) == "failed" and text in cluster.nexus("job", "logs", job)
