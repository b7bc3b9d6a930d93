"""Requirements, setup and secrets of a job. Each case runs against the command and against the Python client."""

import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import msgpack
import nexus
import pytest
from conftest import NEXUS
from nexus import Client, Job
from test_input import BASH, clean, compare, master, save  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the fixture master is imported)

R = "requirements.txt"
PROJECT = """\
[project]  # path = "no"
description = '''it's "x"
[tool.uv]'''
dependencies = [
    "torch[a]>=2; os_name == 'posix'",  # ]
    'lib @ file:lib',
]
[tool.mypy]
path = "no"
[tool.uv]
find-links = ["wheels", "https://example.org/x"]
[tool.uv.sources]
own = { path = "own", editable = true }
"""

# The files here, the option's value, and all that arrives beside a.py; or a pattern of the error.
# The job is submitted in the folder "here".
TRAVELS = {
    "names and URLs": (
        {
            R: "torch==2.1 ; python_version >= '3'\n# -r no\nx @ https://example.org/x.whl  # ./no\n"
            "-e git+https://example.org/a.git@v1#egg=a\n--index-url https://example.org/s\n"
            "-f https://example.org/w\n-f ${WHEELS}\na==1 \\\n  --hash=sha256:00\n"
        },
        f"./{R}",
        [R],
    ),
    "lists": (
        {
            "r/a.txt": "-r b.txt\n--constraint=../c.txt\n",
            "r/b.txt": "-ra.txt\n-r \\\n 'd e.txt'",
            "r/d e.txt": "",
            "c.txt": "",
            "no": "",
        },
        "r/a.txt",
        ["c.txt", "r/a.txt", "r/b.txt", "r/d e.txt"],
    ),
    "lock": ({"p/pyproject.toml": "", "p/uv.lock": ""}, "p/pyproject.toml", ["p/pyproject.toml", "p/uv.lock"]),
    "ignored wheels": (
        {R: "--no-index --find-links wheels/\na", "wheels/a.whl": "", ".gitignore": "*.whl"},
        R,
        [R, "wheels/a.whl"],
    ),
    "packages": (
        {
            "r/a.txt": "-e lib[x]\nb.whl\nc @ file:w/c.whl\n./win.whl ; os_name == 'nt'",
            "lib/setup.py": "",
            "b.whl": "",
            "w/c.whl": "",
            "w/no": "",
        },
        "r/a.txt",
        ["b.whl", "lib/setup.py", "r/a.txt", "w/c.whl"],
    ),
    "the project itself": ({R: "-e .", "setup.py": "", "env/pyvenv.cfg": ""}, R, [R, "setup.py"]),
    "Windows": (
        {R: "-r größe.txt\r\n".encode("utf-8-sig"), "größe.txt": b"\xef\xbb\xbf-f w\r\n", "w/a": ""},
        R,
        ["größe.txt", R, "w/a"],
    ),
    "from outside": ({f"../{R}": "-r b.txt\n-f w", "../b.txt": "", "../w/a": ""}, f"../{R}", ["b.txt", R, "w/a"]),
    "pyproject": (
        {"p/pyproject.toml": PROJECT, "p/lib/a": "", "p/wheels/a": "", "p/own/a": "", "p/no": ""},
        "p/pyproject.toml",
        ["p/lib/a", "p/own/a", "p/pyproject.toml", "p/wheels/a"],
    ),
    "capitals": (
        {"pyproject.TOML": '[project]\ndependencies = [\n"a @ file:a.whl"]', "a.whl": ""},
        "pyproject.TOML",
        ["a.whl", "pyproject.TOML"],
    ),
    "conda in capitals": ({"environment.YML": ""}, "environment.YML", "create a conda environment"),
    "missing": ({}, R, "cannot read the requirements requirements.txt: No such file"),
    "a folder": ({"r/a": ""}, "r", "requirements r: expected a requirements.txt"),
    "conda": ({"environment.yml": ""}, "environment.yml", "create a conda environment with a setup command"),
    "no text": ({R: b"a\0b"}, R, "this is not UTF-8 text"),
    "UTF-16": ({R: "-r b.txt", "b.txt": "torch".encode("utf-16")}, R, "b.txt: this is not UTF-8 text"),
    "missing list": ({R: "a \\\n b\n\n-r base.txt"}, R, "requirements.txt:4: base.txt does not exist"),
    "missing wheels": ({"pyproject.toml": PROJECT, "lib/a": ""}, "pyproject.toml", "toml:11: wheels does not exist"),
    "out of reach": ({R: "-e ../lib", "../lib/a": ""}, R, r"txt:1: \.\./lib cannot travel.*a folder that contains it"),
    "pip freeze": ({R: "a\nnexus-cluster @ git+https://example.org/n@1"}, R, "txt:2: remove this line"),
    "the folder above": ({R: "-e .."}, R, "cannot travel"),
}


@pytest.fixture(autouse=True)
def here(clean, monkeypatch):
    Path("here").mkdir()
    monkeypatch.chdir("here")
    save({"a.py": ""})


@pytest.fixture(scope="module", autouse=True)
def secrets(master):
    for name in ("A", "_b2"):
        master.nexus("secret", "set", name, text="a made-up value")


def submit_both(master, caplog, arguments, job):
    """Returns for each client the stored job, the paths of its files, and its notes."""
    done = subprocess.run(
        [NEXUS, "job", "submit", "--dir", master, *arguments], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    caplog.clear()
    results = []
    with Client(dir=master) as client:
        for name, notes in ((done.stdout.strip(), done.stderr.splitlines()), (client.submit(job).id, caplog.messages)):
            spec = client.request("GET", f"/api/v1/jobs/{name}")["job"]["spec"]
            files = msgpack.unpackb(client.get_chunk(spec["bundle"]))[0] if spec["bundle"].strip("0") else []
            results.append((spec, [file[0] for file in files if file[0] != "a.py"], notes))
    return results


@pytest.mark.parametrize("case", TRAVELS)
def test_what_requirements_need(master, caplog, case):
    files, name, expected = TRAVELS[case]
    save(
        {
            **files,
            "a.json": json.dumps({"name": "a", "command": "x", "requirements": name}),
            ".nexusignore": "*.json\n.*",
        }
    )
    for arguments, job in (
        (["a.py", "--requirements", name], Job.program("a.py", requirements=Path(name))),
        (["a.json"], "a.json"),
    ):
        if isinstance(expected, str):
            compare(master, arguments, lambda job=job: job, expected)
            continue
        for spec, arrived, _ in submit_both(master, caplog, arguments, job):
            assert arrived == expected
            assert spec["requirements"] == name.lstrip("./")


def test_paths_of_a_job_file_are_relative_to_it(master, caplog):
    save(
        {
            "j/a.yaml": f"name: a\ncommand: x\nrequirements: {R}\nsetup: sh get.sh\nsecrets: A",
            f"j/{R}": "-f w",
            "j/w/a": "",
            "j/get.sh": "",
            R: "-f no",
        }
    )
    for spec, arrived, notes in submit_both(master, caplog, ["j/a.yaml"], "j/a.yaml"):
        assert (spec["files"], spec["setup"], arrived, notes) == ([], ["sh", "get.sh"], ["get.sh", R, "w/a"], [])


def test_fetched_outputs_stay_behind_unless_they_are_named(master, caplog):
    save({"a-1/model": "", "b-2/model": "", "out/.nexus-fetch/1": ""})
    for name in ("a-1", "b-2"):
        try:
            os.setxattr(name, "user.nexus.fetched", name.encode())
        except OSError:
            pytest.skip("this file system has no extended attributes")
    for _, arrived, notes in submit_both(
        master, caplog, ["a.py", "-f", ".", "-f", "b-2"], Job.program("a.py", files=[".", "b-2"])
    ):
        assert arrived == ["b-2/model"]
        assert "not sent: a-1/, out/.nexus-fetch/ (fetched outputs)" in notes[0]


# The options, the same for Python, and fields of the stored job or a pattern of the error.
FIELDS = [
    (["--setup", "curl -O 'a b'"], {"setup": "curl -O 'a b'"}, {"setup": ["curl", "-O", "a b"]}),
    (["--setup", "a && b"], {"setup": [*BASH, "a && b"]}, {"setup": [*BASH, "a && b"]}),
    (["--setup", "echo 'a"], {"setup": "echo 'a"}, "setup: a quote is not closed"),
    (["--setup", "''"], {"setup": [""]}, "setup: the program's name is empty"),
    (["--secret", "A", "--secret", "_b2"], {"secrets": ["A", "_b2"]}, {"secrets": ["A", "_b2"]}),
    (["--secret", "A=hunter2"], {"secrets": "A=hunter2"}, r"(?s)\A(?!.*hunter2).*expected the name of a secret"),
    (["--secret", "1A"], {"secrets": "1A"}, "expected the name of a secret"),
    (["--secret", "NEXUS_RANK"], {"secrets": "NEXUS_RANK"}, "NEXUS_RANK is set by Nexus itself"),
    (["--secret", "A", "--env", "A=1"], {"secrets": "A", "env": {"A": "1"}}, "env sets A, too"),
]


@pytest.mark.parametrize(("options", "fields", "expected"), FIELDS)
def test_fields(master, options, fields, expected):
    compare(master, ["a.py", *options], lambda: Job.program("a.py", **fields), expected)


def test_with_workdir_they_name_files_of_the_workers(master):
    save({"a.yaml": f"name: a\ncommand: x\nworkdir: /srv\nrequirements: ../{R}\nsetup: sh s.sh", "s.sh": ""})
    compare(master, ["a.yaml"], lambda: "a.yaml", {"requirements": f"../{R}", "bundle": False})


@pytest.mark.parametrize("option", ["--setup", "--requirements"])
def test_a_second_option_does_not_replace_the_first(master, option):
    done = subprocess.run(
        [NEXUS, "job", "submit", "--dir", master, "a.py", option, "a", option, "b"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 64
    assert f"{option}: give it once" in done.stderr


def test_the_master_rejects_requirements_that_were_not_sent(master):
    with Client(dir=master) as client, pytest.raises(nexus.Invalid, match="were not sent"):
        client.request("POST", "/api/v1/jobs", json={"name": "a", "command": ["x"], "requirements": R})


# The files here, the program, its options, and the only note (None: there is none).
NOTES = [
    ({R: "torch"}, "a.py", {}, "the dependencies in requirements.txt are not installed.*requirements"),
    ({R: "torch", "pyproject.toml": PROJECT}, "a.py", {"files": "."}, "in requirements.txt are not"),
    ({"s/b.py": "", "s/pyproject.toml": PROJECT, R: "torch"}, "s/b.py", {}, "in s/pyproject.toml are not"),
    ({f"s/{R}": "-r b.txt"}, "a.py", {"files": "s/"}, "in s/requirements.txt are not"),
    ({R: "torch"}, "a.py", {"setup": "curl x"}, "in requirements.txt are not"),
    (
        {R: "# none\n--pre\n", "pyproject.toml": "[project]\ndependencies = []\n[a]\ndependencies = ['x']"},
        "a.py",
        {},
        None,
    ),
    ({R: "torch", "b.txt": ""}, "a.py", {"requirements": "b.txt"}, None),
    ({R: "torch"}, "a.py", {"setup": f"pip download -r {R}", "files": R}, None),
    ({R: "torch"}, "a.py", {"setup": f"pip download -r {R}"}, "requirements.txt is not sent with the job; if setup"),
    ({"pyproject.toml": "", "pdm.lock": ""}, "a.py", {"requirements": "pyproject.toml"}, "in pdm.lock are not used"),
    ({R: "-f /srv/wheels"}, "a.py", {"requirements": R}, "txt:1: /srv/wheels is not sent.*each worker must have it"),
]


@pytest.mark.parametrize(("files", "program", "fields", "note"), NOTES)
def test_notes(master, caplog, files, program, fields, note):
    save(files)
    options = [f"--{name}={value}" for name, value in fields.items()]
    for _, _, notes in submit_both(master, caplog, [program, *options], Job.program(program, **fields)):
        assert len(notes) == bool(note)
        assert not note or re.search(note, notes[0])


def test_a_token_in_env_gets_a_note(master, caplog):
    env = {"HF_TOKEN": "hunter2", "MAX_TOKENS": "5", "SORT_KEY": "a", "PASSWORD": "hunter2"}
    options = [f"--env={name}={value}" for name, value in env.items()]
    for _, _, notes in submit_both(master, caplog, ["a.py", *options], Job.program("a.py", env=env)):
        assert sorted(re.search("value of (.*) in plain text", note)[1] for note in notes) == ["HF_TOKEN", "PASSWORD"]
        assert "hunter2" not in "".join(notes)


def test_a_job_file_in_a_subfolder(master):
    save({"jobs/a.yaml": f"name: a\ncommand: x\nrequirements: ../{R}", R: "-r r/b.txt", "r/b.txt": ""})
    compare(master, ["jobs/a.yaml"], lambda: "jobs/a.yaml", "cannot travel.*job file")
    master.nexus("job", "submit", "jobs/a.yaml", "--files", ".", "--requirements", R)


def test_show_quotes_the_words_of_a_command(master):
    job = master.nexus("job", "submit", "a.py", "--setup", "echo \"it's\" '' | cat").split()[0]
    (shown,) = re.findall("(?m)^Setup +(.*)", master.nexus("job", "show", job))
    assert shlex.split(shown) == [*BASH, "echo \"it's\" '' | cat"]


@pytest.mark.parametrize(
    ("words", "noted"), [("a.py --outputs x y", True), ("a.py --outputs x -- y", False), ("--outputs x a.py y", False)]
)
def test_a_second_value_of_an_option_gets_a_note(master, words, noted):
    done = subprocess.run(
        [NEXUS, "job", "submit", "--dir", master, *words.split()], capture_output=True, text=True, check=True
    )
    assert ("repeat --outputs" in done.stderr) == noted
