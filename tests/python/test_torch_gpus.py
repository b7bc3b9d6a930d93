"""A rank whose PyTorch cannot use its GPUs says why. The machine has no GPU, so doubles stand for the driver, and for the
builds of PyTorch that need one."""

import json
import os
import re
import subprocess
import sys
from types import SimpleNamespace

import pytest
from conftest import BUILD, Cluster, until

from nexus import _torch_gpus

DOUBLES, STARTUP = BUILD / "tests/doubles", BUILD / "python/nexus/_startup"
WHEEL = ["sm_75", "sm_80", "sm_86", "sm_90a", "sm_100", "sm_120", "compute_120"]


@pytest.mark.parametrize(
    "built, card, expected",
    [
        (WHEEL, "sm_70", False),
        (WHEEL, "sm_89", True),
        (WHEEL, "sm_90", True),
        (WHEEL, "sm_110", False),
        (WHEEL, "sm_130", True),
        (["sm_86", "sm_90"], "sm_80", False),
        (["sm_86", "sm_90"], "sm_120", False),
        ([], "sm_70", True),
        (["gfx90a", "gfx1100"], "gfx90a", True),
        (["gfx90a", "gfx1100"], "gfx1103", False),
        (["gfx11-generic"], "gfx1103", True),
    ],
)
def test_which_cards_a_build_serves(built, card, expected):
    assert _torch_gpus.has_kernels(built, card) == expected


def fail_to_start():
    raise RuntimeError(
        "Unexpected error from cudaGetDeviceCount(). Did you run some cuda functions? Error 802: not initialized"
    )


@pytest.mark.parametrize(
    "cuda, hip, driver, card, is_mismatch, words",
    [
        ("13.0", None, 12080, None, True, "needs CUDA 13.0, and the driver has 12.8"),
        ("13.0", None, 0, None, True, "no NVIDIA driver"),
        (None, None, 13000, None, True, "only for processors"),
        (None, "7.0", 13000, None, True, "is for ROCm"),
        ("13.0", None, 13000, (7, 0), True, r"no kernels for V100 \(sm_70\)"),
        (None, "7.0", 0, (11, 0), True, r"no kernels for V100 \(gfx1103\)"),
        ("12.8", None, 12020, None, False, "^Error 802"),
        (None, "7.0", 0, None, False, "group render"),
        ("12.8", None, 12020, (8, 9), False, "^$"),
    ],
)
def test_the_cause(monkeypatch, cuda, hip, driver, card, is_mismatch, words):
    monkeypatch.setattr(_torch_gpus, "_read_driver", lambda: driver)
    monkeypatch.setattr(_torch_gpus.os, "access", lambda *_: False)
    build = SimpleNamespace(
        __version__="2.11",
        version=SimpleNamespace(cuda=cuda, hip=hip),
        cuda=SimpleNamespace(
            is_available=lambda: bool(card),
            device_count=lambda: 1,
            get_arch_list=lambda: WHEEL,
            init=fail_to_start,
            get_device_properties=lambda _: SimpleNamespace(
                name="V100", major=card[0], minor=card[1], gcnArchName="gfx1103:xnack-"
            ),
        ),
    )
    assert re.search(words, _torch_gpus.find_fault(build)) and bool(_torch_gpus.find_mismatch(build)) == is_mismatch


# ---- jobs ----------------------------------------------------------------------------------------------------

#: A double of a build that is too new for the driver.
TOO_NEW = """
from types import SimpleNamespace
class Module(SimpleNamespace):
    __hash__ = object.__hash__
def init():
    raise RuntimeError("The NVIDIA driver on your system is too old")
__version__, version, _C = "9.0", Module(cuda="14.0", hip=None), Module(_cuda_getDeviceCount=lambda: 0)
cuda = Module(is_available=lambda: _C._cuda_getDeviceCount() > 0, init=init, _is_in_bad_fork=bool, _lazy_call=id)
"""
CAUSE = "PyTorch cannot use the GPUs: 9.0 needs CUDA 14.0, and the driver has 13.0"
WARNING = f"Warning    rank 0 on worker w[12]: {CAUSE}"


@pytest.fixture(scope="module")
def workers(tmp_path_factory):
    """Two, with a GPU each."""
    folder = tmp_path_factory.mktemp("gpus")
    (folder / "torch.py").write_text(TOO_NEW)
    (folder / "gpus").write_text("ok ok")
    cluster = Cluster(folder / "nexus")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LD_LIBRARY_PATH", str(DOUBLES))
        patch.setenv("NEXUS_TEST_GPUS", str(folder / "gpus"))
        patch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
        cluster.nexus("up", "--port", "0", "--masters", "1", "--workers", "2", "--detach", "--dir", str(cluster))
    try:
        until(
            lambda: all(
                json.loads(cluster.nexus("worker", "show", name, "--json"))["worker"]["gpus"] for name in ("w1", "w2")
            )
        )
        yield cluster
    finally:
        cluster.nexus("down", "--dir", str(cluster))


def submit(cluster, program, **fields):
    spec = {
        "name": "job",
        "command": [sys.executable, "-c", f"import os, time, torch\n{program}"],
        "resources": {"gpus": 1},
        "env": {"PYTHONPATH": str(cluster.parent)},
        **fields,
    }
    return json.loads(cluster.nexus("job", "submit", "-", "--json", text=json.dumps(spec)))["id"]


def test_a_program_that_takes_the_processor_continues_with_a_warning(workers, tmp_path):
    job = submit(workers, f"torch.cuda.is_available()\nwhile not os.path.exists('{tmp_path}/end'): time.sleep(0.1)")
    try:
        until(lambda: re.search(WARNING, workers.nexus("job", "show", job)))
    finally:
        (tmp_path / "end").touch()
    assert workers.wait(job) == "succeeded"
    workers.wait_for(job, 0, f"nexus: {CAUSE}")


def test_the_warning_outlasts_a_short_job(workers):
    job = submit(workers, "torch.cuda.is_available()")
    assert workers.wait(job) == "succeeded"
    assert re.search(WARNING, workers.nexus("job", "show", job))


@pytest.mark.parametrize(
    "failure, moves", [("torch.cuda.init()", True), ("torch.cuda.is_available(); raise OSError('GPU')", False)]
)
def test_a_program_that_needs_the_gpus_moves(workers, failure, moves):
    job = submit(
        workers, f"if os.environ['NEXUS_ATTEMPT'] == '0': {failure}", restart={"attempts": 5, "delay": "100ms"}
    )
    assert workers.wait(job) == "succeeded"
    first, second = json.loads(workers.nexus("job", "show", job, "--json"))["tasks"][0]["runs"]
    assert (first["worker_name"] != second["worker_name"]) == (CAUSE in first["ending"]) == moves
    assert first["counted"] != moves


# ---- the installed PyTorch -----------------------------------------------------------------------------------


@pytest.mark.nightly
@pytest.mark.parametrize(
    "program, is_told, is_fatal",
    [
        ("assert not torch.cuda.is_initialized()", False, False),
        ("os.environ['CUDA_VISIBLE_DEVICES'] = ''; torch.cuda.is_available()", False, False),
        ("torch.cuda.is_available(); torch.cuda.is_available()", True, False),
        ("getattr(torch, 'accelerator', torch.cuda).is_available()", True, False),
        (
            "add = lambda x: x + torch.cuda.is_available()\n"
            "(torch.compile(add, backend='eager', fullgraph=True) if torch.__version__ > '2.6' else add)(torch.ones(1))",
            True,
            False,
        ),
        ("torch.ones(1).cuda()", True, True),
    ],
)
def test_the_answers_of_a_real_pytorch(tmp_path, program, is_told, is_fatal):
    torch = pytest.importorskip("torch")
    if torch.cuda.is_available() or _torch_gpus._read_driver():
        pytest.skip("this machine has a driver")
    done = subprocess.run(
        [sys.executable, "-c", f"import os, torch\n{program}"],
        capture_output=True,
        text=True,
        env={
            **os.environ,
            "PYTHONPATH": str(STARTUP),
            "CUDA_VISIBLE_DEVICES": "0",
            "NEXUS_RANK": "0",
            "NEXUS_TASK_FILE": str(tmp_path / "task"),
        },
    )
    assert done.returncode == is_fatal and done.stderr.count("nexus: PyTorch cannot use the GPUs") == is_told, (
        done.stderr
    )
    assert [json.loads(path.read_text())["fatal"] for path in tmp_path.glob("task.gpus")] == [is_fatal] * is_told
