"""Seeded trainings of both engines, in the simulator (docs/internals/simulation.md)."""

import os
import subprocess
import sys
from datetime import date
from pathlib import Path

import pytest

ENGINES = ("fixed", "elastic")


def simulate(*arguments):
    command = [Path(__file__).parents[1] / "simulate", *arguments]
    environment = {**os.environ, "TORCH_PYTHON": sys.executable}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("engine", ENGINES)
def test_the_first_seeds_pass(engine):
    assert simulate(engine, "1..40") == "40 of 40 seeds pass\n"


@pytest.mark.nightly
@pytest.mark.parametrize("engine", ENGINES)
def test_the_next_seeds_pass(engine):
    assert simulate(engine, "41..150") == "110 of 110 seeds pass\n"


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("last", [4, pytest.param(24, marks=pytest.mark.nightly)])
def test_ranks_with_several_processes_pass(engine, last):
    assert simulate(engine, f"1..{last}", "--processes", "2") == f"{last} of {last} seeds pass\n"


def test_seeds_that_have_found_rare_faults_pass():
    assert simulate("elastic", "325", "340", "532", "598", "739", "917", "1229", "1236") == "8 of 8 seeds pass\n"


@pytest.mark.nightly
@pytest.mark.parametrize("engine", ENGINES)
def test_further_seeds_pass(engine):
    """Each day has new seeds. A failure names those to repeat."""
    first = 500 * (date.today() - date(2027, 1, 1)).days + 1
    assert simulate(engine, f"{first}..{first + 499}") == "500 of 500 seeds pass\n"


@pytest.mark.nightly
@pytest.mark.parametrize("engine", ENGINES)
def test_each_planted_fault_is_found(engine):
    assert "is found" in simulate(engine, "1..600", "--planted")


@pytest.mark.parametrize("engine", ENGINES)
def test_a_seed_repeats_its_run(engine):
    first = simulate(engine, "2")
    assert "ends with 0" in first
    assert simulate(engine, "2") == first
