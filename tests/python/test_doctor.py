"""nexus doctor --gpus, on test doubles and without PyTorch. test_doctor_trainings.py has the whole run."""

from __future__ import annotations

import json
import math
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BUILD, NEXUS, until

from nexus._doctor.__main__ import Report
from nexus._doctor.checks import TRAININGS, Finding

DOUBLES = BUILD / "tests/doubles"


def start(folder: Path, gpus: str, *options: str, **variables: str) -> subprocess.Popen[str]:
    """Its home, its directory and its temporary files are in folder/own. Without PYTHONPATH, it finds no PyTorch."""
    (own := folder / "own").mkdir()
    (folder / "gpus").write_text(gpus)
    (folder / "torch.py").write_text("raise ImportError('it is hidden')")
    environment = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(folder),
        "HOME": str(own),
        "TMPDIR": str(own),
        "XDG_CACHE_HOME": str(own),
        "LD_LIBRARY_PATH": str(DOUBLES),
        "NEXUS_TEST_GPUS": str(folder / "gpus"),
        "NEXUS_API_ENDPOINT": "https://127.0.0.1:1",
        "NEXUS_TOKEN": "top-secret",
        "HF_TOKEN": "top-secret",
        **variables,
    }
    if "CUDA_VISIBLE_DEVICES" not in variables:
        environment.pop("CUDA_VISIBLE_DEVICES", None)
    return subprocess.Popen(
        [NEXUS, "doctor", "--gpus", *options], env=environment, cwd=own, stdout=subprocess.PIPE, text=True
    )


def count_processes(folder: Path) -> int:
    count = 0
    for path in Path("/proc").glob("[0-9]*/environ"):
        try:
            count += f"TMPDIR={folder}/own".encode() in path.read_bytes()
        except OSError:  # it has ended
            continue
    return count


def finish(doctor: subprocess.Popen[str], folder: Path, status: int) -> str:
    report = doctor.communicate(timeout=3000)[0]
    assert doctor.returncode == status, report
    assert not list((folder / "own").iterdir()) and not count_processes(folder) and "top-secret" not in report
    return report


def examine(folder: Path, gpus: str, status: int, **variables: str) -> dict[str, str]:
    report = json.loads(finish(start(folder, gpus, "--json", **variables), folder, status))
    assert report["passed"] == (status == 0)
    return {finding["check"]: f"{finding['level']}: {finding['text']}" for finding in report["findings"]}


def test_two_gpus_pass_and_the_report_admits_the_doubles(tmp_path: Path) -> None:
    lines = [" ".join(line.split()) for line in finish(start(tmp_path, "ok ok"), tmp_path, 0).splitlines()]
    assert {
        "Driver test double",
        "CUDA 13.0",
        "NCCL 2.28.9",
        "PyTorch none",
        "GPU 1 Test double, 1 GiB",
        "ok compiler Triton has a C compiler and Python's headers",
        "ok kernels each codec gives the same bits on 2 GPUs as on the processor",
        "ok NCCL 2 GPUs give the same sums as the processor",
        "skipped PyTorch python3 cannot import PyTorch: it is hidden",
        "skipped DDP python3 cannot import PyTorch: it is hidden",
    } <= set(lines), lines
    assert "NOTHING HAS RUN ON A GPU" in lines[-1]


@pytest.mark.nightly
def test_an_isolated_job_has_a_part_of_the_gpus(tmp_path: Path) -> None:
    found = examine(tmp_path, "ok ok ok", 0)["isolation"]
    if found.startswith("skipped: no worker starts"):
        pytest.skip(found)
    assert found.startswith("ok: with ") and found.endswith(
        "on 2 of 3 GPUs: 2 GPUs give the same sums as the processor"
    )


def test_quoted_errors_lose_their_secrets(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("HF_TOKEN", "top-secret")
    Report(False, "/own").add("DDP", Finding("failed", "/own/log has top-secret for http://me:word@proxy/"))
    assert capsys.readouterr().out.endswith("$TMP/log has $HF_TOKEN for http://***@proxy/\n")


def test_a_second_context_fails() -> None:
    expected = {"first": [0.0], "last": [1.0]}
    level, text = TRAININGS["replica"].judge([{**expected, "other_contexts": [0, 0]}], expected)
    assert level == "failed" and text.endswith("a context on GPU 0")


def test_wrong_results_are_noticed(tmp_path: Path) -> None:
    found = examine(tmp_path, "ok ok", 1, CUDA_DOUBLE_WRONG="1", CC="no-such-cc")
    assert found["compiler"].startswith("warning: torch.compile and TRL will fail, because Triton cannot use")
    assert found["kernels"].startswith("failed: other bits than on the processor") and "int8" in found["kernels"]
    assert found["NCCL"] == "failed: the sums of the GPUs differ from those of the processor"


def test_a_broken_gpu_fails_and_an_old_one_is_skipped(tmp_path: Path) -> None:
    found = examine(tmp_path, "old ecc", 1)
    assert found["GPUs"].startswith("failed: GPU 1: ")
    assert found["kernels"].startswith("skipped: ") and "compute capability 7.0" in found["kernels"]


def test_no_gpu_fails(tmp_path: Path) -> None:
    assert examine(tmp_path, "", 1) == {"GPUs": "failed: a worker finds no GPU: does nvidia-smi list one?"}


def test_a_signal_leaves_nothing(tmp_path: Path) -> None:
    (site := tmp_path / "site").mkdir()
    (site / "torch.py").write_text(f"import time; open({str(site / 'hangs')!r}, 'w'); time.sleep(1000)")
    doctor = start(tmp_path, "ok", PYTHONPATH=str(site))
    until((site / "hangs").exists)
    assert count_processes(tmp_path) >= 5
    doctor.send_signal(signal.SIGTERM)
    finish(doctor, tmp_path, 128 + signal.SIGTERM)


@pytest.mark.parametrize("last, level", [(10.001, "ok"), (10.1, "failed"), (math.nan, "failed")])
def test_each_rank_must_have_the_model_of_the_processor(last: float, level: str) -> None:
    expected = {"first": [0.0, 1.0], "last": [10.0, 1.0]}
    assert TRAININGS["DDP"].judge([expected, {"last": [last, 1.0]}], expected).level == level


def test_a_training_that_learns_nothing_fails() -> None:
    same = {"first": [1.0], "last": [1.0]}
    assert TRAININGS["DDP"].judge([same], same).level == "failed"
