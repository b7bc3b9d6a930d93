"""Rehearses programs of other libraries: see tests/programs/README.md."""

import itertools
import os
import re
import shutil
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1] / "programs"))
import catalog
import standin_job
import suite
from catalog import Setting

SEED = 0
TWO_LINES = re.compile(r"^( *)(import nexus\.torch|nexus\.torch\.diloco\(.*\)) *(#.*)?$", re.MULTILINE)


def test_four_nights_have_all_pairs():
    rows = [
        (name, setting.elastic, setting.processes, setting.fault)
        for day in range(4)
        for name, setting in catalog.cover_on_day(SEED, day)
    ]
    choices = catalog.PROGRAMS, (False, True), (1, 2), catalog.FAULTS
    for one, other in itertools.combinations(range(4), 2):
        assert {(row[one], row[other]) for row in rows} == set(itertools.product(choices[one], choices[other]))


@pytest.mark.parametrize("name", catalog.PROGRAMS)
def test_a_program_has_only_the_two_lines(name):
    rest, count = TWO_LINES.subn("", (suite.HERE / "scripts" / f"{name}.py").read_text())
    assert count == 2 and "nexus" not in rest.lower()


def check(name, setting, folder, monkeypatch, pretrained):
    for variable, value in {**suite.VARIABLES, "TMPDIR": str(folder)}.items():
        monkeypatch.setenv(variable, value)
    _, problems = suite.run(name, setting, folder, pretrained)
    assert not problems, "\n".join([*problems, f"The logs are in {folder}"])
    shutil.rmtree(folder)  # pytest would keep the checkpoints of all trials


@pytest.mark.parametrize(
    "name, setting",
    [
        ("lightning_classifier", Setting(elastic=True, fault="kill", victim=1)),
        pytest.param("sft_lora", Setting(fault="stop"), marks=pytest.mark.nightly),
    ],
    ids=str,
)
def test_tiny(name, setting, tmp_path, monkeypatch):
    check(name, setting, tmp_path, monkeypatch, pretrained=False)


@pytest.mark.nightly
@pytest.mark.parametrize("number, name", list(enumerate(catalog.PROGRAMS)))
def test_on_the_test_double_for_a_gpu(number, name, tmp_path, monkeypatch):
    """Each program has a fixed job in one night, and an elastic job in the next."""
    for variable, value in {**suite.VARIABLES, "TMPDIR": str(tmp_path)}.items():
        monkeypatch.setenv(variable, value)
    is_elastic = bool((number + int(os.environ.get("NIGHTLY_DAY", "0"))) % 2)
    problems = list(standin_job.run(name, is_elastic, tmp_path))
    assert not problems, "\n".join(problems)


@pytest.mark.nightly
@pytest.mark.parametrize("name, setting", catalog.cover_on_day(SEED, int(os.environ.get("NIGHTLY_DAY", "0"))), ids=str)
def test_pretrained(name, setting, tmp_path, monkeypatch):
    check(name, setting, tmp_path, monkeypatch, pretrained=True)
