"""nexus.torch with tensors on the device "cuda". That is a test double, not a GPU: see device.py."""
# ruff: noqa: F811 - the fixtures are imported

import contextlib
import hashlib
import os
import re
import runpy
import shutil
import signal
import sys
import tempfile
import threading
from pathlib import Path

import pytest
import torch
from conftest import until
from device import device_cluster, on_device, standin_path  # noqa: F401
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus import _staging
from nexus.torch.core.exchange.fragments import Fragments
from nexus.torch.core.state import SavedTrainState, TrainState, generators, loading, reseed
from nexus.torch.core.state.state_file import write_state
from nexus.torch.core.model.tensors import ModelTensors

RANK, ATTEMPT = int(os.environ.get("NEXUS_RANK", "0")), int(os.environ.get("NEXUS_ATTEMPT", "0"))
RESTART = {"attempts": 1, "delay": "100ms"}

# ---- one process ---------------------------------------------------------------------------------------------


def draw():
    return torch.rand(4, device="cuda").tolist()


def check_the_standin():
    import standin

    values = torch.arange(6.0)
    there = values.to("cuda")
    assert there.is_cuda and torch.equal((there * 2).cpu(), values * 2) and standin.waits["copies"] == 2
    with pytest.raises(RuntimeError, match="on the same device"):
        there + values
    before = torch.get_rng_state()
    assert draw() != draw() and torch.equal(torch.get_rng_state(), before)


def check_the_checksum():
    import standin

    weights = torch.randn(300_000)
    there = weights.to("cuda")
    standin.waits.clear()
    assert (
        ModelTensors(frozen={"one": there}).checksum_frozen() == ModelTensors(frozen={"one": weights}).checksum_frozen()
    )
    assert standin.waits["bytes"] == 8


def check_the_generators():
    torch.manual_seed(1)
    own = generators.get_state()
    first = draw()
    other = torch.cuda.get_rng_state()
    earlier = {key: value for key, value in own.items() if key != "current gpu"}
    for state in (
        own,
        earlier,
        {**earlier, "cuda": [*own["cuda"], other]},  # the rank has seen two GPUs
        {**own, "cuda": [other, *own["cuda"]], "current gpu": 1},
    ):
        generators.set_state(state)
        assert draw() == first
    drawn = [first]
    for offset in (1, 2):  # two ranks get the state of a third one
        state = {"generators": own, "at step": {"generators": own}}
        generators.set_state(own)
        reseed(state, offset)
        assert draw() == first
        for part in (state, state["at step"]):
            generators.set_state(part["generators"])
            drawn.append(draw())
    assert len(set(map(tuple, drawn))) == 5


class Average:
    """Keeps the tensors that it is given, as most such classes do. It makes one of them in its first step."""

    def __init__(self):
        self.tensors = {"shadow": [torch.zeros(2, device="cuda")], "count": torch.zeros(1)}

    def state_dict(self):
        return self.tensors

    def load_state_dict(self, state):
        self.tensors = state

    def list_devices(self):
        return [tensor.device.type for tensor in (*self.tensors["shadow"], self.tensors["count"])]


class WithExtraState(nn.Linear, Average):
    get_extra_state, set_extra_state = Average.state_dict, Average.load_state_dict


def check_the_devices_of_a_restored_state():
    def make():
        model = WithExtraState(1, 1, device="cuda")
        Average.__init__(model)
        optimizer = torch.optim.SGD(model.parameters(), torch.tensor(0.1, device="cuda"))
        objects = [Average(), Average(), model]
        state = TrainState(also=objects[:1], state={"average": objects[1]})
        state.set_models_and_optimizers([model], [optimizer])
        return state, objects, optimizer

    state, objects, _ = make()
    for one in objects:
        one.tensors["shadow"].append(torch.ones(2, device="cuda"))
    with tempfile.TemporaryDirectory() as folder:
        write_state(Path(folder, "state"), state.read().to_dict())
        state, objects, optimizer = make()
        state.write(SavedTrainState.from_dict(loading.read(Path(folder, "state"))))
    assert [one.list_devices() for one in objects] == [["cuda", "cuda", "cpu"]] * 3
    assert optimizer.param_groups[0]["lr"].is_cuda


def check_alone():
    check_the_standin()
    check_the_devices_of_a_restored_state()
    check_the_checksum()
    check_the_generators()


def test_checksums_and_generators(on_device):
    on_device(check_alone)


def use_the_second_gpu():
    import standin

    def on_new_thread(function, *arguments):
        thread = threading.Thread(target=function, args=arguments)
        thread.start()
        thread.join()

    torch.cuda.set_device(1)
    weights = torch.ones(5, device="cuda")
    fragments = Fragments({"weights": weights}, {})
    [fragment] = fragments.trained
    assert fragments.apply(
        fragment, fragments.stage_for_sending(fragment), compares=True
    ).result() and standin.contexts() == [1]
    on_new_thread(_staging.copy_back, weights, torch.zeros(5), _staging.current_stream(weights))
    assert weights.tolist() == [0] * 5 and standin.contexts() == [1]
    on_new_thread(torch.cuda.current_stream().record_event().synchronize)
    assert standin.contexts() == [0, 1], "the stand-in does not show this mistake"


def test_no_thread_makes_a_context_on_the_first_gpu(on_device, tmp_path, monkeypatch):
    (tmp_path / "gpus").write_text("ok ok")
    monkeypatch.setenv("NEXUS_TEST_GPUS", str(tmp_path / "gpus"))
    on_device(use_the_second_gpu)


def test_a_fork_shares_the_arrays_that_are_pinned():
    """It would copy private ones. Only ``nexus doctor --gpus`` pins them."""
    base = Fragments({"weights": torch.zeros(5)}, {}).base.numpy()
    if not (child := os.fork()):
        base[:] = 1
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0 and base.tolist() == [1] * 5


# ---- jobs ----------------------------------------------------------------------------------------------------


class Net(nn.Module):
    """Has each kind of tensor: channels_last, complex, bfloat16, frozen, and buffers."""

    def __init__(self):
        super().__init__()
        self.convolution = nn.Conv2d(2, 3, 2).to(memory_format=torch.channels_last)
        self.waves = nn.Parameter(torch.randn(3, dtype=torch.complex64, device="cpu"))
        self.short = nn.Parameter(torch.ones(3, dtype=torch.bfloat16))
        self.frozen = nn.Parameter(torch.ones(3), requires_grad=False)
        self.register_buffer("mean", torch.zeros(3))

    def forward(self, x):
        # PyTorch would choose another kernel for a convolution on each device.
        x = (x.view(-1, 1, 2, 2, 2) * self.convolution.weight).sum((2, 3, 4)) + self.convolution.bias
        self.mean.lerp_(x.detach().mean(0), 0.1)
        return (x * self.short * self.frozen * self.waves).sum(1)


def digest(tensors):
    return hashlib.sha256(repr([tensor.tolist() for tensor in tensors]).encode()).hexdigest()[:16]


def disturb(story, folder, epoch, index):
    """Rank 1 is killed, loses its files with that, or comes late."""
    if story in ("killed", "moved") and (RANK, ATTEMPT, epoch, index) == (1, 0, 1, 4):
        if story == "moved":
            shutil.rmtree(next(Path(os.environ["NEXUS_TASK_FILE"]).parent.glob("**/state-*/")))
        os.kill(os.getpid(), signal.SIGKILL)
    if story == "late" and (epoch, index) == (1, 1):
        Path(folder, f"rank {RANK}").touch()
        until(Path(folder, "rank 1").exists)


def train(device, form, story="", folder="", is_default=False):
    torch.manual_seed(1)
    inputs = torch.randn(128, 8)
    loader = DataLoader(TensorDataset(inputs, inputs[:, 0] * (1 + 2j)), 8, shuffle=not is_default)
    model = Net().to(device)
    if is_default:
        torch.set_default_device(device)
    optimizers = [
        torch.optim.AdamW(model.convolution.parameters(), 0.05, fused=True),
        torch.optim.SGD([model.waves, model.short], 0.02, momentum=0.5, foreach=False),
    ]
    state = {"total": torch.zeros(2, device=device)}
    options = {"every": 3, "codec": "none", "state": state}
    if story == "late" and RANK:
        until(Path(folder, "rank 0").exists)
    if form == "explicit":
        run = nexus.torch.DiLoCo(model, optimizers, **options)
        block, epochs, batches, step = run, run.epochs(3), run.batches(loader), run.step
    else:
        run = nexus.torch.diloco(model, optimizers, loader, **options)
        block, epochs, batches, step = contextlib.nullcontext(), range(3), loader, lambda: None
    with block:
        for epoch in epochs:
            print("epoch", epoch, "begins with", state["total"].tolist())
            for index, (x, y) in enumerate(batches):
                model.zero_grad()
                loss = (model(x.to(device)) - y.to(device)).abs().square().mean()
                loss.backward()
                for optimizer in optimizers:
                    optimizer.step()
                state["total"] = state["total"] + torch.stack([loss.detach(), loss.new_ones(())])
                step()
                disturb(story, folder, epoch, index)
    run.save("model.pt")
    saved = torch.load("model.pt", map_location="cpu")
    assert digest(saved.values()) == digest(model.state_dict().values()) and saved["waves"].dtype == torch.complex64
    assert state["total"].device.type == device
    print("final", digest(saved.values()), digest([state["total"]]))
    print("loss", float((model(inputs.to(device)).detach().cpu() - inputs[:, 0] * (1 + 2j)).abs().square().mean()))


def find(text, word):
    return re.findall(rf"^{word} (.*)$", text, re.MULTILINE)


def finals(printed):
    """Returns the model and the named tensor of each rank."""
    assert all(float(find(text, "loss")[-1]) < 0.5 for text in printed), printed  # about 5 at first
    found = [find(text, "final")[-1].split() for text in printed]
    assert found[0][0] == found[1][0]
    return found


@pytest.fixture(scope="module")
def on_processor(device_cluster):
    return finals(device_cluster.run(train, "cpu", "explicit"))


@pytest.mark.parametrize("form", ["explicit", pytest.param("two lines", marks=pytest.mark.nightly)])
def test_a_killed_rank_returns_with_the_bits_of_the_processor(device_cluster, on_processor, form):
    printed = device_cluster.run(train, "cuda", form, "killed", restart=RESTART)
    assert "rank 1 continues at step" in printed[1] and finals(printed) == on_processor


@pytest.mark.nightly
def test_a_moved_rank_returns_with_the_bits_of_the_processor(device_cluster):
    there, here = (
        device_cluster.run(train, device, "explicit", "moved", restart=RESTART) for device in ("cuda", "cpu")
    )
    assert "has got the state of rank 0" in there[1] and finals(there) == finals(here)


def run_elastic(cluster, *arguments):
    return cluster.run(train, "cuda", *arguments, gang={"min": 1, "max": 2, "elastic": True})


@pytest.mark.nightly
@pytest.mark.parametrize("form", ["explicit", "two lines"])
def test_a_late_rank_gets_the_model_and_a_named_tensor(device_cluster, tmp_path, form):
    """Elastic rounds follow the clock, so two runs have different bits."""
    printed = run_elastic(device_cluster, form, "late", str(tmp_path))
    assert "rank 1 joins after" in printed[1] and finals(printed)
    if form == "explicit":
        assert find(printed[1], "epoch")[0] == find(printed[0], "epoch")[1]


@pytest.mark.nightly
def test_cuda_may_be_the_default_device(device_cluster, tmp_path):
    printed = device_cluster.run(train, "cuda", "explicit", "moved", "", True, restart=RESTART)
    assert "has got the state of rank 0" in printed[1] and finals(printed)
    assert finals(run_elastic(device_cluster, "explicit", "late", str(tmp_path), True))


def count_waits():
    """The run has seen that its optimizer keeps the exchanges, and saves nothing."""
    import standin

    from nexus.torch.core.exchange import fragments
    from nexus.torch.core.model import weights
    from nexus.torch.core.state.group_checkpoint import GroupCheckpoint
    from nexus.torch.fixed.journal import Journal

    fragments.FRAGMENT_ELEMENTS, weights.UndoDetector._CHECKS = 20, 1
    Journal.has_time_for_snapshot, GroupCheckpoint.is_due = False, lambda _: False
    model = nn.Sequential(nn.Linear(4, 8), nn.Linear(8, 1).bfloat16()).to("cuda")
    optimizer, waits = torch.optim.SGD(model.parameters(), 0.1), {}
    with nexus.torch.DiLoCo(model, optimizer, every=5, overlap=4) as run:
        for _ in run.batches(2 * 38):
            waits[run.version] = standin.waits["copies"]
            for tensor in model.parameters():
                tensor.grad = torch.rand_like(tensor)
            optimizer.step()
            run.step()
    print("waits", waits[4], waits[6], "copies")


@pytest.mark.parametrize(
    "gang", [{"min": 2}, pytest.param({"min": 1, "max": 1, "elastic": True}, marks=pytest.mark.nightly)]
)
def test_an_exchange_in_the_background_has_no_waiting_copy(device_cluster, gang):
    printed = device_cluster.run(count_waits, ranks=gang["min"], gang=gang)
    assert re.search(r"waits (\d+) \1 ", printed[0])


def run_the_first_job():
    sys.argv[1:] = ["--epochs", "1"]
    script = runpy.run_path(str(Path(__file__).parents[2] / "docs/examples/first/train.py"))
    assert script["loss"].is_cuda


@pytest.mark.nightly
def test_the_first_job_of_the_readme_takes_a_gpu(device_cluster):
    (printed,) = device_cluster.run(run_the_first_job, ranks=1, gang={"min": 1, "max": 1, "elastic": True})
    assert "training on cuda" in printed and int(re.findall(r"accuracy (\d+)%", printed)[0]) >= 80, printed
