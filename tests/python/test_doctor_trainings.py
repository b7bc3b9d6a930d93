"""The whole run of nexus doctor --gpus, with the stand-in for PyTorch's device "cuda"."""
# ruff: noqa: F811 - the fixture is imported

from pathlib import Path

import pytest
from device import FOLDER, standin_path  # noqa: F401
from test_doctor import examine

from nexus._doctor.checks import TRAININGS

pytest.importorskip("torch")


def test_each_training_has_its_loop() -> None:
    from nexus._doctor import trainings

    assert all(callable(getattr(trainings, training.loop)) for training in TRAININGS.values())


@pytest.mark.nightly
@pytest.mark.parametrize("gpus, fault", [("ok", {}), ("ok ok", {}), ("ok ok", {"CUDA_DOUBLE_WRONG": "1"})])
def test_all_trainings(standin_path: Path, tmp_path: Path, gpus: str, fault: dict[str, str]) -> None:
    found = examine(tmp_path, gpus, len(fault), PYTHONPATH=str(FOLDER / "doctor"), **fault)
    assert all(found[name].startswith("failed: " if fault else "ok: ") for name in TRAININGS), found
    assert found["PyTorch"].startswith("ok: ") and found["fork"].startswith("ok: "), found
    assert fault or found["replica"].endswith("no second context") == (gpus != "ok")
    assert (found["NCCL"] == "skipped: it needs two GPUs") == (gpus == "ok")
