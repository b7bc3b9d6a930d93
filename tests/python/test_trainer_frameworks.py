"""The examples of docs/use/frameworks.md. The judge is the same script outside a job."""

import csv
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from conftest import BUILD
from test_trainer_tools import find_programs, submit

pytestmark = pytest.mark.nightly
EXAMPLES = Path(__file__).parents[2] / "docs/examples/frameworks"
#: The batches of an epoch on each of two ranks, and the epochs.
LENGTHS = {"keras": (16, 8), "ignite": (16, 8), "fastai": (16, 8), "ultralytics": (8, 12)}

#: Runs an example. It notes what the model trains on and what a test sees, and may kill its process.
OBSERVER = """
import functools, hashlib, json, logging, os, runpy, sys
import torch
from nexus.torch import DiLoCo
from nexus.torch.fixed.journal import Journal

logging.basicConfig()
Journal.has_time_for_snapshot = True  # otherwise a training this short is repeated from its first step
DiLoCo.__init__ = functools.partialmethod(DiLoCo.__init__, every=2, codec="none")
place, expected = os.environ["NEXUS_RANK"] + " " + os.environ["NEXUS_ATTEMPT"], {}

def note(run, kind, value):
    with open(os.path.join(os.environ["DIARY"], place), "a") as diary:
        print(json.dumps([kind, run.steps, value]), file=diary)

def describe_model(run):
    model = run._driver.train_state.models[0]
    tensors = [one.value for one in model.weights] if hasattr(model, "weights") else model.state_dict().values()
    return hashlib.sha256(b"".join(one.detach().numpy().tobytes() for one in tensors)).hexdigest()

def die_at(moment):
    if place == "0 0" and os.environ["DIES"] == str(moment):
        os.kill(os.getpid(), 9)

def after(method, action):
    def observed(run):
        method(run)
        action(run)
    setattr(DiLoCo, method.__name__, observed)

def end_step(run):
    note(run, "rates", [[group["lr"], group.get("momentum")] for one in run._driver.train_state.optimizers
                        for group in one.param_groups])
    expected["test"] = run
    die_at(run.steps)

def see(module, inputs):
    if torch.is_grad_enabled() and (run := expected.pop("batch", None)):
        note(run, "batch", inputs[0]["im_file"] if isinstance(inputs[0], dict) else inputs[0][:, 0].tolist())
    elif not torch.is_grad_enabled() and (run := expected.pop("test", None)):
        note(run, "test", describe_model(run))

after(DiLoCo.begin_step, lambda run: expected.update(batch=run))
after(DiLoCo.step, end_step)
after(DiLoCo.finish, lambda run: (note(run, "end", describe_model(run)), expected.update(test=run), die_at("end")))
torch.nn.modules.module.register_module_forward_pre_hook(see)
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def make_squares(folder):
    """Writes images with a bright square each, a tiny detector, and the settings of its training."""
    import numpy
    from PIL import Image, ImageFont

    chance = numpy.random.default_rng(0)
    for part, count in (("train", 128), ("val", 32)):
        for kind in ("images", "labels"):
            (folder / "squares" / kind / part).mkdir(parents=True)
        for number in range(count):
            image, size = chance.integers(0, 60, (64, 64, 3), dtype=numpy.uint8), int(chance.integers(16, 28))
            x, y = chance.integers(0, 64 - size, 2)
            image[y : y + size, x : x + size] = 230
            Image.fromarray(image).save(folder / f"squares/images/{part}/{number}.png")
            box = [(x + size / 2) / 64, (y + size / 2) / 64, size / 64, size / 64]
            (folder / f"squares/labels/{part}/{number}.txt").write_text(" ".join(map(str, [0, *box])))
    layers = [[-1, 1, "Conv", [16, 3, stride]] for stride in (2, 2, 2, 1)]
    files = {
        "squares/data.yaml": {"train": "images/train", "val": "images/val", "names": ["square"]},
        "tiny.yaml": {"nc": 1, "backbone": layers, "head": [[[3], 1, "Detect", ["nc"]]]},
        "settings.yaml": {
            "data": "squares/data.yaml",
            "epochs": 12,
            "imgsz": 64,
            "batch": 8,
            "nbs": 8,
            "device": "cpu",
            "amp": False,
            "plots": False,
            "pretrained": False,
            "close_mosaic": 9,
            "optimizer": "SGD",
            "lr0": 0.005,
            "save_dir": "out",
            "exist_ok": True,
        },
    }
    for name, content in files.items():
        (folder / name).write_text(json.dumps(content))
    (folder / "config/Ultralytics").mkdir(parents=True)  # with a font, so that Ultralytics downloads none
    (folder / "config/Ultralytics/Arial.ttf").write_bytes(ImageFont.load_default(10).font_bytes)


class Example:
    def __init__(self, name, cluster, folder):
        self.name, self._cluster, self._folder, self._project = name, cluster, folder, folder / "project"
        self._project.mkdir()
        self._command = [shutil.copy(EXAMPLES / f"train_{name}.py", self._project).rpartition("/")[2]]
        (self._project / "observer.py").write_text(OBSERVER)
        if name == "ultralytics":
            make_squares(self._project)
            self._command += ["tiny.yaml", "settings.yaml"]
        programs = find_programs("fastai" if name == "fastai" else "frameworks")
        self._env = {
            "PATH": f"{programs}:/usr/bin:/bin",
            "OMP_NUM_THREADS": "1",
            "KERAS_HOME": "config",
            "MPLCONFIGDIR": str(folder.parent / "matplotlib"),
            "YOLO_CONFIG_DIR": "config",
            "YOLO_OFFLINE": "true",
            "YOLO_AUTOINSTALL": "false",
        }

    def _read_error(self, printed, folder):
        """Returns the loss on the test data. For a detector, returns the inverse of its mean average precision."""
        if self.name != "ultralytics":
            return float(re.findall(r"test loss (\S+)", printed)[-1])
        last = list(csv.DictReader(next(folder.rglob("results.csv")).read_text().splitlines()))[-1]
        assert last["epoch"] == "12"
        return 1 / float(last["metrics/mAP50(B)"])

    def train_alone(self):
        folder = shutil.copytree(self._project, self._folder / "alone")
        env = {**self._env, "HOME": str(folder), "PYTHONPATH": str(BUILD / "python")}
        printed = subprocess.check_output(["python3", *self._command], cwd=folder, env=env, text=True)
        return self._read_error(printed, folder)

    def train(self, dies):
        """Kills rank 0 once. Returns its error, the newest notes of each rank by kind and step, and the log."""
        folder = self._folder / f"job {dies}"
        folder.mkdir()
        outputs = ["--outputs", "out"] if self.name == "ultralytics" else []
        job = submit(
            self._cluster,
            self._project,
            "--ranks",
            "2",
            "--shards",
            "1",
            "--files",
            ".",
            *outputs,
            "--",
            "python3",
            "observer.py",
            *self._command,
            **self._env,
            DIARY=folder,
            DIES=dies,
        )
        assert self._cluster.wait(job, 600) == "succeeded", self._cluster.nexus("job", "logs", job)
        printed = self._cluster.logs(job, 0, "--attempt", "0") + self._cluster.nexus("job", "logs", job)
        notes = [{}, {}]
        print(printed)
        assert "INFO:nexus:" in printed and "WARNING:nexus:" not in printed
        assert sorted(path.name for path in folder.iterdir()) == ["0 0", "0 1", "1 0"]
        for path in sorted(folder.iterdir()):
            for kind, step, value in map(json.loads, path.read_text().splitlines()):
                value = [Path(one).name if isinstance(one, str) else one for one in value] if kind == "batch" else value
                notes[int(path.name[0])].setdefault(kind, {})[step] = value
        if outputs:
            self._cluster.nexus("job", "fetch", job, str(folder / "fetched"), "--rank", "0")
        return self._read_error(self._cluster.logs(job, 0), folder), notes, printed

    def check(self, notes):
        length, epochs = LENGTHS[self.name]
        assert all(sorted(one["batch"]) == list(range(length * epochs)) for one in notes)
        orders = [
            [
                sample
                for one in notes
                for step in range(epoch * length, (epoch + 1) * length)
                for sample in one["batch"][step]
            ]
            for epoch in range(epochs)
        ]
        assert all(len(set(order)) == len(order) and set(order) == set(orders[0]) for order in orders)
        assert len(orders[0]) == (128 if self.name == "ultralytics" else 1024)
        assert len(set(map(tuple, orders))) == epochs
        assert sorted(notes[0]["test"]) == [length * (epoch + 1) for epoch in range(epochs)]
        assert all(notes[0][kind] == notes[1][kind] for kind in ("test", "end", "rates"))


@pytest.fixture(scope="module", params=LENGTHS)
def example(request, cluster, tmp_path_factory):
    return Example(request.param, cluster, tmp_path_factory.mktemp(request.param))


def test_an_example_trains_one_model_and_survives_a_kill(example):
    error, notes, printed = example.train(dies=22)
    example.check(notes)
    alone = example.train_alone()
    print(f"error {error:.3f}, alone {alone:.3f}")
    assert int(re.search(r"rank 0 continues at step (\d+)", printed)[1]) % LENGTHS[example.name][0]
    assert error < 1.25 * alone and alone < (1.1 if example.name == "ultralytics" else 0.5)  # or it has not learned
    # A kill after the training changes nothing either, so this job shows the result without the first kill.
    late_error, late_notes, _ = example.train(dies="end")
    example.check(late_notes)
    assert late_error < 1.25 * alone
    if example.name != "ultralytics":  # its augmentation remembers images
        assert (error, notes) == (late_error, late_notes)
