"""The block "# /// script" in which a script names its packages, without a cluster."""

import importlib.util
import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from conftest import BUILD
from nexus._client import job_needs

ROOT = Path(__file__).parents[2]
BUILDER = BUILD / "virtual_env.py"  # with its libraries, as a worker runs it
sys.path += [str(ROOT / "actors/executor/setup/virtual_env"), str(ROOT / "tests/topologies")]
import script_block
from wheels import write_wheel

SAMPLE = """# /// script
# requires-python = ">=3.10"
#
# dependencies = [
#     "Torch[opt] >= 2",  # a comment
#     'ruamel.yaml; os_name == "posix"',
#     "nexus_cluster==0.5",
# ]
# ///
# An ordinary comment.
import nexus
"""


@pytest.fixture
def read(tmp_path):
    def read_text(text):
        (tmp_path / "train.py").write_bytes(text.encode())
        return script_block.read_block(tmp_path / "train.py")

    return read_text


@pytest.mark.parametrize(
    "text",
    [SAMPLE, "\ufeff" + SAMPLE, SAMPLE.replace("\n", "\r\n"), SAMPLE.replace("\n", " \t\n"), "x = 1\n" + SAMPLE],
)
def test_files_as_people_save_them(read, text):
    block = read(text)
    found = [(one.name, str(one.requirement.specifier), str(one.requirement.marker)) for one in block.dependencies]
    assert found == [("torch", ">=2", "None"), ("ruamel_yaml", "", 'os_name == "posix"')]
    assert block.python == ">=3.10"


@pytest.mark.parametrize(
    "text",
    [
        SAMPLE + SAMPLE,
        SAMPLE.replace("# ///\n", ""),
        SAMPLE.replace("# ]", "#]"),
        SAMPLE.replace("# ]", "#"),
        SAMPLE.replace(">=3.10", "new"),
        SAMPLE.replace("nexus_cluster==0.5", "--index-url=x"),
        SAMPLE.replace("nexus_cluster==0.5", "a==1\\n--index-url=x"),
        SAMPLE.replace("nexus_cluster==0.5", "a @ https://a\\n--index-url=x"),
        SAMPLE.replace('"nexus_cluster==0.5"', "1"),
        '# /// script\n# dependencies = "torch"\n# ///\n',
        "# /// script\n# tool.uv = 1\n# ///\n",
    ],
)
def test_malformed_blocks(read, text):
    with pytest.raises(ValueError):
        read(text)


@pytest.mark.parametrize("text", ["a @ ./a.whl", "a[b]@git+https://x/y@v1 ; os_name == 'posix'", "a @ ${PLACE}"])
def test_a_place_is_left_to_the_installer(read, text):
    (found,) = read(f'# /// script\n# dependencies = ["{text}"]\n# ///').dependencies
    assert (found.text, found.name, bool(found.requirement.marker)) == (text, "a", ";" in text)


def test_other_blocks_are_not_read(read):
    assert read(SAMPLE.replace("/// script", "/// scripts")) is None
    assert read("".join(f"    {line}\n" for line in SAMPLE.splitlines())) is None


def test_the_last_closing_line_ends_it(read):
    block = read('# /// script\n# [tool.uv]\n# text = """\n# ///\n# """\n# ///')
    assert block.uv == {"text": "///\n"}


@pytest.mark.parametrize(
    ("versions", "minors"),
    [
        ("", [10, 11, 12, 13]),
        (">=3.11.4, <4", [11, 12, 13]),
        (">3.11,<3.13", [11, 12]),
        ("<3.11.2", [10, 11]),
        ("==3.12.*", [12]),
        ("~=3.12", [12, 13]),
        ("~=3.12.0", [12]),
        ("!=3.11.*, !=3.12.1, <=3.12", [10, 12]),
    ],
)
def test_requires_python(versions, minors):
    assert list(filter(script_block.Block([], script_block.parse_python(versions), {}).allows, range(10, 14))) == minors


def test_the_client_sends_a_script_as_requirements_without_reading_it(tmp_path):
    (tmp_path / "train.py").write_text(SAMPLE + "x = (1\n./2)\n")
    assert job_needs.find_requirements(tmp_path, "train.py") == ["train.py"]


# ---- on a worker ----


@pytest.fixture
def worker(tmp_path):
    """Runs the builder with a Python that has only the package old."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "python"], check=True)
    wheel = tmp_path / write_wheel(tmp_path, "old", 1, {"old.py": ""}, ["more; extra == 'all'"])
    zipfile.ZipFile(wheel).extractall(next(tmp_path.glob("python/lib/*/site-packages")))

    def run(toml, action, *arguments, first_line="", path=""):
        lines = [first_line, "# /// script", *(f"# {line}" for line in toml.splitlines()), "# ///"]
        (tmp_path / "train.py").write_text("\n".join(lines))
        return subprocess.run(
            [tmp_path / "python/bin/python", "-IB", BUILDER, action, "train.py", "", *arguments],
            cwd=tmp_path,
            env={"HOME": str(tmp_path), "PATH": path, "PIP_NO_INDEX": "1", "PIP_CONFIG_FILE": os.devnull},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    return run


def test_only_a_block_that_the_worker_does_not_satisfy_causes_a_build(worker, tmp_path):
    def check(dependencies, program="python3", **more):
        return worker(f"dependencies = {dependencies}", "check", program, **more).returncode

    (tmp_path / "datasets").mkdir()
    (tmp_path / "beside.py").touch()
    (next(tmp_path.glob("python/lib/*/site-packages")) / "old-9.dist-info").mkdir()  # a leftover
    assert check(["OLD==1", "beside", "nexus", "pywin32; os_name == 'nt'"]) == 0
    assert check(["OLD==9"]) == check(["old==9", "absent"]) == check(["old @ ./old.whl"]) == 12
    assert (check(["old[all]"]), check(["old[other]"])) == (10, 0)
    assert check(["old", "datasets"]) == 10
    assert check(["pywin32; os_name == 'nt'"]) == 0
    assert check(["old", "torch; os_name == 'posix'"]) == 10
    assert check(["packaging"], first_line="import packaging") == 11  # only the builder has it
    assert worker("dependencies = ['old>=1']", "check", "python3").stdout == ""
    assert check(["torch; os_name == 'posix'"]) == 10
    assert check(["torch"], "./train.py", first_line="#!/usr/bin/python3") == 10
    assert check(["torch"], "./train.py", first_line="#!/usr/bin/env -S uv run --python 3.12 --script") == 0
    assert worker('requires-python = ">=3.99"', "check", "python3").returncode == 12
    assert worker('dependencies = ["old"]\ntool.uv.resolution = "lowest"', "check", "python3").returncode == 12
    lock = '[[package]]\nname = "old"\nversion = "{}"\nsource.registry = "x"\n'
    for text, status in (lock.format(1), 0), (lock.format(2), 12), ("[[package]]", 12):
        (tmp_path / "train.py.lock").write_text(text)
        assert check(["old"]) == status


def test_the_first_example_needs_no_index_where_pytorch_is_installed():
    if not all(map(importlib.util.find_spec, ("torch", "numpy"))):
        pytest.skip("this Python has no PyTorch")
    words = [sys.executable, "-IB", BUILDER, "check", ROOT / "docs/examples/first/train.py", "", "python3"]
    assert subprocess.run(words, capture_output=True, check=True).stdout == b""


def test_the_build_takes_the_required_python(worker, tmp_path):
    minor = 13 if sys.version_info[1] == 12 else 12
    other = tmp_path / f"bin/python3.{minor}"
    other.parent.mkdir()
    other.write_text('#!/bin/sh\necho "other Python: $*"\n')
    other.chmod(0o755)
    built = worker(
        f'requires-python = "==3.{minor}.*"', "build", tmp_path / "venv", "downloads", path=str(other.parent)
    )
    assert built.returncode == 0 and f"build {tmp_path}/script/requirements.txt named" in built.stdout, built.stdout
