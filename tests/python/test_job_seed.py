"""Which processes get the job's seed before their first line, and which seed. test_same_data.py has real ranks."""

import os
import subprocess
import sys

import pytest
from conftest import BUILD

from nexus._rehearsal import plan

DRAW = "import random; print(random.random())\n"
CALL = "def train(): nexus.torch.diloco(model, optimizer, loader)\n"
ALL = """
import sys
assert not {"torch", "numpy", "nexus"} & set(sys.modules)
import random, numpy, torch
print(random.random(), numpy.random.rand(), torch.seed_given)
print(random.Random().random(), numpy.random.default_rng().random())
"""
DOUBLE = "def manual_seed(seed): globals().update(seed_given=seed)"  # the real PyTorch takes seconds


@pytest.fixture
def run(tmp_path):
    def run(files, command=("train.py",), **variables):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        path = f"{BUILD}/python/nexus/_startup:{BUILD}/python:{tmp_path}/src"
        env = {**os.environ, "PYTHONPATH": path, "NEXUS_JOB_ID": "a-1", "NEXUS_RANK": "0", **variables}
        env = {name: value for name, value in env.items() if value is not None}
        return subprocess.check_output([sys.executable, *command], cwd=tmp_path, env=env, text=True, timeout=120)

    return run


@pytest.mark.parametrize(
    "files, command",
    [
        ({"train.py": DRAW + CALL}, ["-u", "train.py", "-c", "x"]),
        ({"train.py": DRAW + "def f():\n from nexus.torch import diloco as join"}, ["train.py"]),
        ({}, ["-c", DRAW + CALL, "x"]),
        ({}, ["-uc" + DRAW + CALL]),
        ({"a/__main__.py": DRAW + CALL}, ["a"]),
        ({"a/__main__.py": DRAW + "from .b import train", "a/b.py": CALL}, ["-m", "a", "x"]),
        ({"a/b/c.py": DRAW + "from .. import (\n d,  # (x)\n e as f)", "a/d.py": "", "a/e.py": CALL}, ["-ma.b.c"]),
        ({"a/train.py": DRAW + "def f():\n import os, b", "a/b.py": "import c.d", "src/c/d.py": CALL}, ["a/train.py"]),
    ],
)
def test_the_call_is_found(run, files, command):
    assert run(files, command) == run(files, command, NEXUS_RANK="1", NEXUS_ATTEMPT="2")


@pytest.mark.parametrize(
    "text, variables",
    [
        ("def train(): nexus.torch.DiLoCo(model, optimizer)", {}),
        (f'# {CALL}"""\n{CALL}"""\nadvice = "call diloco()"', {}),
        ("def diloco(): my_diloco(args.diloco)", {}),
        ("def f():\n import nexus.torch, nexus._doctor.trainings, train", {}),
        (CALL, {"NEXUS_RANK": None, "NEXUS_DILOCO": "{}"}),  # a set-up
        (CALL + "import nexus", {"PYTHONPATH": f"{BUILD}/python", "NEXUS_TASK_FILE": "task"}),  # too late
    ],
)
def test_other_programs_get_no_seed(run, text, variables):
    files = {"train.py": f"{text}\n{DRAW}", "other.py": CALL}
    assert run(files, **variables) != run(files, **variables)


def test_only_the_default_generators_get_the_seed(run):
    one, other = (run({"train.py": ALL + CALL, "torch.py": DOUBLE}).split() for _ in range(2))
    assert [a == b for a, b in zip(one, other)] == [True, True, True, False, False]


def test_a_seed_of_the_script_wins(run):
    files = {"train.py": "import random; random.seed(7); import nexus\n" + DRAW + CALL}
    assert run(files, NEXUS_TASK_FILE="task") == run(files, NEXUS_RANK=None)


def test_the_seed_follows_the_first_job_and_the_process(run):
    def draw(**variables):
        return run({"train.py": DRAW}, NEXUS_DILOCO="{}", **variables)

    first, second_process = draw(), draw(NEXUS_PROCESS="1")
    assert first == draw(NEXUS_JOB_ID="a-2", NEXUS_RESUMED="a-1")
    assert first == draw(NEXUS_JOB_ID="a-3", NEXUS_RESUMED="a-2", NEXUS_SEED="a-1")
    assert first == draw(NEXUS_PROCESS="0") == draw(PET_NODE_RANK="1", LOCAL_RANK="1")
    assert second_process == draw(NEXUS_RANK="1", LOCAL_RANK="1")
    assert len({first, second_process, draw(NEXUS_JOB_ID="a-2")}) == 3


@pytest.mark.parametrize("method", ["spawn", "forkserver", "fork"])
def test_the_workers_of_a_pool_get_no_seed(run, method):
    text = f"""
import multiprocessing
def draw():
    import torch
    print(hasattr(torch, "seed_given"))
if __name__ == "__main__":
    worker = multiprocessing.get_context({method!r}).Process(target=draw)
    worker.start(), worker.join(), draw()
"""
    assert run({"train.py": text, "torch.py": DOUBLE}, NEXUS_DILOCO="{}").split() == ["False", "True"]


def test_the_jobs_of_a_rehearsal_share_the_seed(run):
    wanted = {plan.VARIABLE: plan.Plan().encode()}
    baseline = run({"train.py": DRAW}, **wanted)  # it lacks the field diloco
    other = {"NEXUS_JOB_ID": "b-3", "NEXUS_RANK": "1", "NEXUS_ATTEMPT": "1", "NEXUS_RESUMED": "b-2", **wanted}
    assert baseline == run({}, NEXUS_DILOCO="{}", **other) != run({}, **other)
