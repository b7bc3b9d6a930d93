"""What people type and save. Each case runs against the command and against the Python client."""

import asyncio
import base64
import contextlib
import json
import os
import re
import select
import socket
import socketserver
import ssl
import subprocess
import threading
from datetime import timedelta
from pathlib import Path
from urllib.parse import urlsplit

import nexus
import pytest
import yaml
from conftest import NEXUS, Cluster
from nexus import Client, Job

GIB, MINUTE = 1 << 30, 60000
BASH = ["bash", "-e", "-o", "pipefail", "-c"]


@pytest.fixture(scope="module")
def master(tmp_path_factory):
    """A cluster without workers: its jobs stay in the queue."""
    folder = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    folder.nexus("up", "--port", "0", "--masters", "1", "--workers", "0", "--detach")
    yield folder
    folder.nexus("down")


@pytest.fixture(autouse=True)
def clean(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or (name.startswith(("NEXUS_", "LOOMOS_")) and name != "NEXUS_BUILD"):
            monkeypatch.delenv(name)


def command(*arguments):
    """Runs the command. Raises its error as Python would."""
    done = subprocess.run([NEXUS, *arguments], capture_output=True, text=True, timeout=60, check=False)
    if done.returncode:
        raise nexus.Error(done.stderr)
    return done.stdout


def save(files):
    """Writes files. A name that ends with * is executable."""
    for name, content in files.items():
        path = Path(name.rstrip("*"))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        path.chmod(0o755 if name.endswith("*") else 0o644)


def compare(master, arguments, make_job, expected):
    """Submits a job in both ways. expected has fields of the stored job, or is a pattern of the error."""
    with Client(dir=master) as client:
        ways = [
            lambda: command("job", "submit", "--dir", master, *arguments).strip(),
            lambda: client.submit(make_job()).id,
        ]
        if isinstance(expected, str):
            for way in ways:
                with pytest.raises(nexus.Error, match=expected):
                    way()
            return None
        specs = [client.request("GET", f"/api/v1/jobs/{way()}")["job"]["spec"] for way in ways]
    for spec in specs:
        spec["gang"]["max"] = spec["gang"]["max"] or spec["gang"]["min"]
        spec["bundle"] = "bundle" in spec  # the same files can have several encodings
    assert specs[0] == specs[1]
    for path, value in expected.items():
        found = specs[0]
        for name in path.split("."):
            found = found[name]
        assert found == value, path
    return specs[0]


# ---- values -------------------------------------------------------------------------------------

VALUES = [
    ("resources.memory", "4G", 4 * GIB),
    ("resources.memory", "4Gi", 4 * GIB),
    ("resources.memory", "4g", 4 * GIB),
    ("resources.memory", "4GB", 4000000000),
    ("resources.memory", "500m", re.compile("write 500MiB")),
    ("resources.memory", "16", re.compile("16 bytes are too few")),
    ("resources.cpu", "500m", 0.5),
    ("resources.cpu", "500M", re.compile("cpu: expected a number")),
    ("max_runtime", "02:00:00", 120 * MINUTE),
    ("max_runtime", "1-12:00:00", 36 * 60 * MINUTE),
    ("max_runtime", "90min", 90 * MINUTE),
    ("max_runtime", "1h 30m", 90 * MINUTE),
    ("max_runtime", "10:00", re.compile("write 10:00:00 or 00:10:00")),
    ("max_runtime", "3600", re.compile("3600 has no unit")),
    ("stop.signal", "SIGTERM", "TERM"),
    ("stop.signal", "usr1", "USR1"),
    ("stop.signal", "SIGSTOP", re.compile("expected TERM, INT")),
    ("aggregation.optimizer", "AdamW", "adamw"),
    ("outputs", "model", ["model"]),
    ("outputs", "out/", ["out"]),
    ("outputs", "./top.pt", ["top.pt"]),
    ("outputs", ".//a/./.b//*.pt", ["a/.b/*.pt"]),
    ("outputs", "/tmp/out/", re.compile('"/tmp/out/": expected a relative path')),
    ("outputs", "./../out", re.compile("expected a relative path")),
    ("outputs", "./", re.compile(r"expected a relative path.*'\*' names all")),
    ("checkpoint.copy", "checkpoints/", ["checkpoints"]),
]
OPTIONS = {
    "resources.memory": "--memory",
    "resources.cpu": "--cpu",
    "outputs": "--outputs",
    "checkpoint.copy": "--checkpoints",
}


@pytest.mark.parametrize(("path", "text", "value"), VALUES)
def test_values(master, path, text, value):
    expected = value.pattern if isinstance(value, re.Pattern) else {path: value}
    section, _, name = path.rpartition(".")
    fields = {section: {name: text}} if section else {name: text}
    for written in (text, f'"{text}"'):
        save(
            {
                "a.yaml": f"name: a\ncommand: [x]\n{f'{section}:' if section else ''}\n{'  ' * bool(section)}{name}: {written}"
            }
        )
        compare(master, ["a.yaml"], lambda: "a.yaml", expected)
    save({"a.json": json.dumps({"name": "a", "command": ["x"], **fields})})
    compare(master, ["a.json"], lambda: Job("a", ["x"], **fields), expected)
    if path in OPTIONS:
        save({"a.py": ""})
        arguments = fields if section == "checkpoint" else {name: text}
        compare(master, ["a.py", OPTIONS[path], text], lambda: Job.program("a.py", **arguments), expected)


def test_values_of_python(master):
    save({"data/a": "", "a.yaml": "{name: a, command: [x, data, 6], max_runtime: 90s, files: data, env: {'N': 4}}"})
    compare(
        master,
        ["a.yaml"],
        lambda: Job("a", ["x", Path("data"), 6], max_runtime=timedelta(seconds=90), files="data", env={"N": 4}),
        {"files": ["data"], "env.N": "4"},
    )
    save({"a.py": ""})
    compare(master, ["a.py", "--memory", "16"], lambda: Job.program("a.py", memory=16), "16 bytes are too few")


# ---- a command as one text ----------------------------------------------------------------------

# The line, its words (None: it needs the shell), and what it prints (None: it fails).
LINES = [
    ("echo a  b", ["echo", "a", "b"], "a b\n"),
    (
        "echo 'a  $b' \"c\\\" &\" d\\ e '' --x=1\n",
        ["echo", "a  $b", 'c" &', "d e", "", "--x=1"],
        'a  $b c" & d e  --x=1\n',
    ),
    ("cd / && pwd", None, "/\n"),
    ("A=1 printenv A", None, "1\n"),
    ('echo "$WORD" | tr a b', None, "bb\n"),
    ("echo a.js?n # it's here", None, "a.json\n"),
    ("echo a \\\n  b", None, "a b\n"),
    ("false | cat", None, None),
    ("false\necho done", None, None),
]


@pytest.mark.parametrize(("line", "words", "printed"), LINES)
def test_command_lines(master, line, words, printed):
    save({"a.json": json.dumps({"name": "a", "command": line})})
    spec = compare(master, ["a.json"], lambda: Job("a", line), {"command": words or [*BASH, line]})
    done = subprocess.run(
        spec["command"], capture_output=True, text=True, env={**os.environ, "WORD": "ab"}, check=False
    )
    assert (None if done.returncode else done.stdout) == printed


def test_arguments_of_a_command_line_are_not_lost(master):
    save({"a.yaml": 'name: a\ncommand: true && echo "$@"', "b.yaml": "name: a\ncommand: true && echo"})
    job = json.loads(master.nexus("job", "submit", "--json", "a.yaml", "one", "two"))
    assert subprocess.check_output(job["spec"]["command"]) == b"one two\n"
    with pytest.raises(nexus.Error, match="would ignore the arguments"):
        command("job", "submit", "--dir", master, "b.yaml", "one")


# ---- job files ----------------------------------------------------------------------------------

PLAIN = "name: a\ncommand: [echo, é]\nfiles: [data]\n"
ROCKET = json.dumps({"name": "a", "command": ["echo", "\N{ROCKET}"], "files": ["data"]}, indent="\t")
JOB_FILES = {
    "byte order mark": ("a.yaml", "\ufeff" + PLAIN, {"command": ["echo", "é"]}),
    "Windows line ends": ("a.yaml", PLAIN.replace("\n", "\r\n"), {"command": ["echo", "é"]}),
    "UTF-16": ("a.yaml", PLAIN.encode("utf-16"), "a.yaml:1: .*save the file as UTF-8"),
    "Latin-1": ("a.yaml", PLAIN.encode("latin-1"), "a.yaml:2: .*save the file as UTF-8"),
    "tabs between words": ("a.yaml", PLAIN.replace(": ", ":\t"), {"files": ["data"]}),
    "document markers": ("a.yaml", f"---\n{PLAIN}...\n# end", {"files": ["data"]}),
    "JSON with an emoji": ("a.json", ROCKET, {"command": ["echo", "\N{ROCKET}"]}),
    "JSON named YAML": ("a.yaml", ROCKET, {"command": ["echo", "\N{ROCKET}"]}),
    "JSON in UTF-16": ("a.json", ROCKET.encode("utf-16"), "a.json:1: .*save the file as UTF-8"),
    "JSON with a byte order mark": ("a.json", "\ufeff" + ROCKET, {"command": ["echo", "\N{ROCKET}"]}),
    "JSON with a field twice": ("a.json", '{"name": "a", "name": "b", "command": ["x"]}', "duplicate"),
    "booleans": (
        "a.yaml",
        PLAIN + "restart: {replace_lost: FALSE}\naggregation: {exact: Yes}",
        {"restart.replace_lost": False, "aggregation.exact": True},
    ),
    "anchors and merge keys": (
        "a.yaml",
        "x-base: &base\n  files: data\n  name: base\n  env: &env {A: 1, B: 2}\n"
        "<<: *base\nname: a\ncommand: x\nlabels: {<<: *env, B: 3}\n",
        {"name": "a", "files": ["data"], "labels": {"A": "1", "B": "3"}},
    ),
    "billion laughs": (
        "a.yaml",
        PLAIN + "x-0: &0 [a]\n" + "".join(f"x-{i + 1}: &{i + 1} [{f'*{i}, ' * 20}]\n" for i in range(6)),
        "too large",
    ),
    "deep nesting": ("a.yaml", "name: a\ncommand: " + "[" * 200000, "nested too deeply"),
    "unknown field": ("a.yaml", PLAIN + "comand: x", '4: comand: .*did you mean "command"'),
    "gpu": ("a.yaml", PLAIN + "resources: {gpu: 1}", 'resources.gpu: unknown field: did you mean "gpus"'),
    "cpus": ("a.yaml", PLAIN + "resources: {cpus: 1}", 'did you mean "cpu"'),
    "mem": ("a.yaml", PLAIN + "resources: {mem: 4G}", 'did you mean "memory"'),
    "time": ("a.yaml", PLAIN + "time: 01:00:00", 'did you mean "max_runtime"'),
    "ranks": ("a.yaml", PLAIN + "ranks: 2", 'did you mean "gang: {min: ...}"'),
    "nodes": ("a.yaml", PLAIN + "nodes: 2", 'did you mean "gang: {min: ...}"'),
    "field outside of its section": ("a.yaml", PLAIN + "gpus: 1", 'did you mean "resources: {gpus: ...}"'),
    "elastic without max": ("a.yaml", PLAIN + "gang: {min: 2, elastic: true}", "gang.max: an elastic job"),
    "field with a dot": ("a.yaml", PLAIN + "gang.max: 2", 'did you mean "gang: {max: ...}"'),
    "no similar field": ("a.yaml", PLAIN + "home: x", "home: unknown field: expected one of name, command"),
    "fields are listed once": ("a.yaml", PLAIN + "apiVersion: v1\nkind: Job", "(?m)kind: unknown field$"),
    "checkpoint as a name": ("a.yaml", PLAIN + "checkpoint: out", "for example {copy: "),
    "variables as a list": ("a.yaml", PLAIN + "env: [{name: A, value: b}]", "found a list of 1; write {NAME: VALUE"),
    "colon in a command": ("a.yaml", "name: a\ncommand: echo loss: 3", "in quotes"),
    "line break in an error": ("a.yaml", 'name: "a\\nb"\ncommand: x', 'found "a.b"'),
    "open quote": ("a.yaml", "name: a\ncommand: echo it's", "2: command: a quote is not closed"),
    "blank command": ("a.yaml", "name: a\ncommand: ' '", "2: command: expected"),
}


@pytest.mark.parametrize("case", JOB_FILES)
def test_job_files(master, case):
    name, content, expected = JOB_FILES[case]
    save({f"jobs/{name}": content, "jobs/data/a": "1"})
    compare(master, [f"jobs/{name}"], lambda: f"jobs/{name}", expected)


TORCHRUN = "name: a\nlaunch: torchrun\n"
WRAPPED = TORCHRUN + "command: [python3, -m, nexus.torch, gloo.py]\n"
NEXUS_LABEL = {"backend": "nexus"}


@pytest.mark.parametrize(
    ("content", "labels"),
    [
        (WRAPPED, NEXUS_LABEL),
        (WRAPPED + "labels:\n", NEXUS_LABEL),
        (WRAPPED + "labels: {}", NEXUS_LABEL),
        (WRAPPED + "labels: {team: a}", {"team": "a", **NEXUS_LABEL}),
        ("labels: # ours\r\n  team: a\r\n" + WRAPPED, {"team": "a", **NEXUS_LABEL}),
        (WRAPPED + "labels: {backend: gloo}", {"backend": "gloo"}),
        ("labels:\n  team: a\n" + WRAPPED + "colour: red", "6: colour: unknown field"),
        (TORCHRUN + "command: date && python3 -m  nexus.torch gloo.py", NEXUS_LABEL),
        (TORCHRUN + "command: python3 own.py; date", NEXUS_LABEL),
        (TORCHRUN + "command: python3 -m own", NEXUS_LABEL),
        (TORCHRUN + "command: [python3, gloo.py, missing.py]", {}),
        (TORCHRUN + "command: [python3, -c, import nexus.torch]", {}),
        ("name: a\ncommand: [python3, own.py]", {}),
    ],
)
def test_the_label_of_the_backend(master, content, labels):
    save(
        {
            "jobs/a.yaml": content,
            "jobs/own.py": "init_process_group('nexus')",
            "jobs/gloo.py": "init_process_group('nexus'); new_group(backend='gloo')",
        }
    )
    with Client(dir=master) as client:
        for submit in (
            lambda: command("job", "submit", "--dir", master, "jobs/a.yaml").strip(),
            lambda: client.submit("jobs/a.yaml").id,
        ):
            if isinstance(labels, str):
                with pytest.raises(nexus.Error, match=labels):
                    submit()
            else:
                assert client.request("GET", f"/api/v1/jobs/{submit()}")["job"]["spec"].get("labels", {}) == labels


def test_a_program_gets_the_label_of_its_backend(master):
    save({"a.py": "init_process_group('nexus')"})
    compare(
        master,
        ["a.py", "--launch", "torchrun"],
        lambda: Job.program("a.py", launch="torchrun"),
        {"labels.backend": "nexus"},
    )


# ---- programs -----------------------------------------------------------------------------------

# The first file is the program. The others travel with it. There are two ranks.
PROGRAMS = [
    ({"My Train_2.py": "#!/opt/python\r\n"}, {"name": "my-train-2", "command": ["python3", "My Train_2.py"]}),
    ({"a.sh*": "#!/bin/bash\n"}, {"command": ["./a.sh"]}),
    ({"a*": "#!/usr/bin/perl -w\r\n"}, {"command": ["/usr/bin/perl", "-w", "a"]}),
    ({"7.sh": "true\n"}, {"name": "job", "command": ["sh", "7.sh"]}),
    ({"a.sh": "#!/bin/bash -e\n"}, {"command": ["bash", "-e", "a.sh"]}),
    ({"a.sh": "true\r\n"}, "Windows line ends"),
    ({"a.sh": "\ufeff#!/bin/sh\n"}, "byte order mark"),
    ({"a.py": "print(1)".encode("utf-16")}, "a.py: this is not UTF-8"),
    ({"a.c": "int main;"}, "is not executable"),
    ({"a.py": "import nexus"}, {"aggregation.shards": 2, "launch": "plain"}),
    ({"a.py": "init_process_group()"}, {"aggregation.shards": 0, "launch": "torchrun"}),
    (
        {"a.py": "import nexus.torch; init_process_group('nexus')"},
        {"launch": "torchrun", "labels": {"backend": "nexus", "shards": "auto"}},
    ),
    ({"a.py": "import nexus.torch; init_process_group('gloo')"}, {"launch": "plain"}),
    ({"a.py": "import b", "b.py": "import nexus; nexus.join()"}, {"aggregation.shards": 2}),
    ({"a.sh": "python3 -m src.b", "src/b.py": "def f():\r\n\tfrom nexus.torch import x"}, {"aggregation.shards": 2}),
    ({"a.sh": "./b", "b*": b"\x7fELF\0libnexus.so.0\0"}, {"aggregation.shards": 2}),
    (
        {"a.py": "import b", "b.py": "import nexusx # later: import nexus\nurl = 'nexus'", "c.md": "import nexus"},
        {"aggregation.shards": 0},
    ),
]


@pytest.mark.parametrize(("files", "expected"), PROGRAMS)
def test_programs(master, files, expected):
    save(files)
    program, *others = (name.rstrip("*").split("/")[0] for name in files)
    compare(
        master,
        [program, "--ranks", "2", *(f"--files={name}" for name in others)],
        lambda: Job.program(program, ranks=2, files=others),
        expected,
    )


@pytest.mark.parametrize(
    ("text", "ranks", "program", "expected"),
    [
        ("2:16", (2, 16), "import nexus", {"gang": {"min": 2, "max": 16, "elastic": True}, "aggregation.shards": 16}),
        ("1:3", "1:3", "import nexus", {"gang.elastic": True, "aggregation.shards": 3}),
        ("4:2", [4, 2], "", "MAX is below MIN"),
        ("2:", "2:", "", "from 1 to 4096"),
        ("1:2:3", (1, 2, 3), "", "from 1 to 4096"),
        ("2:4", (2, 4), "init_process_group()", {"gang.elastic": True, "launch": "torchrun"}),
    ],
)
def test_a_range_of_ranks(master, text, ranks, program, expected):
    save({"a.py": program})
    compare(master, ["a.py", "--ranks", text], lambda: Job.program("a.py", ranks=ranks), expected)


def test_a_chosen_number_of_aggregators_stays(master):
    save({"a.py": "import b", "b.py": "import nexus"})
    compare(
        master,
        ["a.py", "--files", "b.py", "--shards", "0"],
        lambda: Job.program("a.py", files="b.py", shards=0),
        {"aggregation.shards": 0},
    )


TRAINS = "import nexus.torch; nexus.torch.diloco(trainer)"


@pytest.mark.parametrize(
    ("name", "files", "expected"),
    [
        (
            "p.my_train",
            {"p/my_train.py": "import nexus"},
            {
                "name": "my-train",
                "command": ["python3", "-m", "p.my_train", "-x", "t.py"],
                "files": ["p"],
                "aggregation.shards": 2,
            },
        ),
        (
            "p.__main__",
            {"p/__main__.py": "import p.a", "p/a.py": "import nexus"},
            {"name": "p", "aggregation.shards": 2},
        ),
        ("a", {"a.py": "init_process_group()"}, {"files": ["a.py"], "launch": "torchrun", "aggregation.shards": 0}),
        ("p", {"p/__main__.py": "init_process_group('nexus')"}, {"launch": "torchrun", "labels.backend": "nexus"}),
        ("installed.train", {}, {"name": "train", "bundle": False, "launch": "plain", "aggregation.shards": 2}),
        ("nexus.torch", {"t.py": ""}, {"files": ["t.py"], "launch": "torchrun", "labels.backend": "nexus"}),
        ("p.trian", {"p/train.py": ""}, "there is no file p/trian.py"),
        ("p/train.py", {"p/train.py": ""}, "expected the name of a module"),
    ],
)
def test_modules(master, name, files, expected):
    save(files)
    compare(
        master,
        ["-m", name, "--ranks", "2", "--", "-x", "t.py"],
        lambda: Job.module(name, "-x", "t.py", ranks=2),
        expected,
    )


@pytest.mark.parametrize(
    ("text", "shards"),
    [
        ("gang: {min: 2}\nresources:\n  cpu: 2000m", 4),
        ("gang: {min: 2, max: 16, elastic: yes}\naggregation:\n  codec: none", 16),
        ("aggregation: {shards: 0}", 0),
        ("x-a: &a {shards: 0}\naggregation: {<<: *a}", 0),
        ("aggregation: {shards: 3}", 3),
    ],
)
def test_a_job_file_that_trains_gets_aggregators(master, text, shards):
    save({"p/train.py": TRAINS, "a.yaml": f"name: a\ncommand: python -m p.train\nfiles: p\n{text}"})
    compare(master, ["a.yaml"], lambda: "a.yaml", {"aggregation.shards": shards})


@pytest.mark.parametrize(("program", "shards"), [(TRAINS, 1), ("from nexus import Client", 0)])
def test_fields_get_aggregators_as_a_job_file_does(master, program, shards):
    fields = {"name": "a", "command": ["python", "a.py"], "files": ["a.py"]}
    save({"a.py": program, "a.json": json.dumps(fields)})
    for job in ("a.json", fields, Job(**fields)):
        compare(master, ["a.json"], lambda job=job: job, {"aggregation.shards": shards})


# ---- notes on a valid job -----------------------------------------------------------------------

# The file that is submitted, its content, and the note (None: there is none). t.py and src/u.py lie beside it.
NOTES = [
    (
        "a.sbatch",
        "#!/bin/bash\n#SBATCH --nodes=2\n#SBATCH --time=5\n",
        "#SBATCH lines of jobs/a.sbatch are not read.*ranks.*gpus",
    ),
    ("a.sh", "#SBATCH --nodes=2\n", "#SBATCH lines"),
    ("a.sh", "echo '#SBATCH'\n", None),
    ("a.yaml", "name: a\ncommand: python3 t.py", r"add to jobs/a.yaml: files: \[t.py\]"),
    ("a.yaml", "name: a\ncommand: ./t.py && x --c=src/u.py t.py", r"files: \[t.py, src/u.py\]"),
    ("a.yaml", "name: a\ncommand: [t.py, src/u.py]\nfiles: src/", r"files: \[t.py\]"),
    ("a.yaml", "name: a\ncommand: [t.py, src/u.py]\nfiles: .", None),
    ("a.yaml", "name: a\ncommand: python3 t.py\nworkdir: /srv", None),
    ("a.yaml", "name: a\ncommand: python3 other.py src", None),
    ("a.yaml", "name: a\ncommand: python3 -m src.u", r"files: \[src\]"),
    ("a.yaml", "name: a\ncommand: python3 -m src.u\nfiles: src", None),
]


@pytest.mark.parametrize(("name", "content", "note"), NOTES)
def test_notes(master, caplog, name, content, note):
    path = f"jobs/{name}"
    save({path: content, "jobs/t.py": "", "jobs/src/u.py": ""})
    done = subprocess.run([NEXUS, "job", "submit", "--dir", master, path], capture_output=True, text=True, check=True)
    with Client(dir=master) as client:
        client.submit(path if name.endswith(".yaml") else Job.program(path))
    for lines in (done.stderr.splitlines(), caplog.messages):
        assert len(lines) == bool(note)
        assert not note or re.search(note, lines[0])


@pytest.mark.parametrize("text", ["../fetched", "out/", "."])
def test_a_path_is_no_job_id(master, text):
    for verb in ("fetch", "show", "logs"):
        with pytest.raises(nexus.Error, match="is no job ID"):
            command("job", verb, "--dir", master, text)
    with Client(dir=master) as client, pytest.raises(nexus.Error, match="is no job ID"):
        client.job(text)


# ---- finding the cluster ------------------------------------------------------------------------


def put_with_python(value):
    with Client() as client:
        client.put_entry("colour", data=value.encode())


@pytest.fixture(
    params=[lambda value: command("kv", "put", "colour", value), put_with_python], ids=["command", "python"]
)
def put(request, master):
    """Writes to the cluster that the environment names, and checks that the value has arrived."""

    def run():
        value = os.urandom(8).hex()
        request.param(value)
        with pytest.MonkeyPatch.context() as patch:
            for name in ("NEXUS_TOKEN", "NEXUS_API_ENDPOINT"):
                patch.delenv(name, raising=False)
            assert master.nexus("kv", "get", "colour").strip() == value

    return run


def read_config(master):
    config = yaml.safe_load((master / "client.yaml").read_text())
    return config["endpoints"][0], config["token"], master / config["authority"]


@pytest.mark.parametrize("form", ["{}\r\n", "{}\n", " {} ", "\ufeff{}"])
def test_white_space_around_a_token(master, put, monkeypatch, form):
    endpoint, token, authority = read_config(master)
    monkeypatch.setenv("NEXUS_TOKEN", form.format(token))
    monkeypatch.setenv("NEXUS_API_ENDPOINT", endpoint + "\r\n")
    monkeypatch.setenv("NEXUS_AUTHORITY", str(authority))
    put()


def test_a_broken_token_is_not_shown(master, put, monkeypatch):
    monkeypatch.setenv("NEXUS_DIR", str(master))
    monkeypatch.setenv("NEXUS_TOKEN", "secret\r\nmore")
    with pytest.raises(nexus.Error, match="the token has a line break") as caught:
        put()
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("endpoint", ["https://", "https://a.invalid:port", "http://a.invalid"])
def test_python_names_a_malformed_endpoint(endpoint):
    with pytest.raises(nexus.Invalid, match="expected https://HOST:PORT"):
        Client(endpoint, system_authorities=True)


def test_client_files(master, put):
    endpoint, token, authority = read_config(master)
    text = f"x-a: &a\r\n  token: ' {token} '\r\n<<: *a\r\nendpoints: {endpoint}\r\nauthority: {authority}\r\nsystem_authorities: No"
    save({".config/nexus/client.yaml": text.encode("utf-8-sig")})
    put()
    save({".config/nexus/client.yaml": text.encode("utf-16")})
    with pytest.raises(nexus.Error, match=r"client.yaml:1: .*save the file as UTF-8"):
        put()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to another user")
def test_a_cluster_of_another_user_must_be_named(master, put, monkeypatch):
    endpoint, token, authority = read_config(master)
    save({"nexus-cluster/client.yaml": f"endpoints: [{endpoint}]\ntoken: {token}\nauthority: {authority}"})
    put()
    os.chown("nexus-cluster/client.yaml", 12345, -1)
    with pytest.raises(nexus.Error, match="belongs to another user"):
        put()
    monkeypatch.setenv("NEXUS_DIR", "nexus-cluster")
    put()


# ---- proxies ------------------------------------------------------------------------------------


class Proxy(socketserver.StreamRequestHandler):
    """Connects open.invalid to the master of the test, and refuses all else."""

    def handle(self):
        target = self.rfile.readline().split()[1].decode()
        head = list(iter(lambda: self.rfile.readline().strip(), b""))
        self.server.targets.append(target)
        if b"Proxy-Authorization: Basic " + base64.b64encode(b"alice:secret") not in head:
            self.wfile.write(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            return
        if not target.startswith("open.invalid:"):
            self.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
            return
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with socket.create_connection(self.server.master) as master, contextlib.suppress(OSError):
            other = {master: self.connection, self.connection: master}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                other[source].sendall(data)


@pytest.fixture
def proxy(master, monkeypatch):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as server:
        server.targets, server.master = [], ("127.0.0.1", urlsplit(read_config(master)[0]).port)
        server.name = f"127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("HTTPS_PROXY", f"http://alice:secret@{server.name}")
        monkeypatch.setenv("NEXUS_DIR", str(master))
        yield server
        server.shutdown()


@pytest.mark.parametrize("hosts", [["127.0.0.1"], ["localhost"], ["127.0.0.1", "closed.invalid"]])
def test_this_machine_is_reached_without_the_proxy(put, proxy, monkeypatch, hosts):
    monkeypatch.setenv("NEXUS_API_ENDPOINT", ",".join(f"https://{host}:{proxy.master[1]}" for host in hosts))
    put()
    assert {target.split(":")[0] for target in proxy.targets} <= set(hosts[1:])  # tried if the master is slow


def test_an_error_names_the_proxy(put, proxy, monkeypatch):
    monkeypatch.setenv("NEXUS_API_ENDPOINT", "https://closed.invalid:7443")
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        for name in (proxy.name, f"127.0.0.1:{deaf.getsockname()[1]}"):
            monkeypatch.setenv("HTTPS_PROXY", f"http://alice:secret@{name}")
            with pytest.raises(
                nexus.Error, match=f"through the proxy {name}.*add closed.invalid to NO_PROXY"
            ) as caught:
                put()
            assert "secret" not in str(caught.value)
    assert proxy.targets == ["closed.invalid:7443"]


def test_the_variables_of_an_office(put, proxy, monkeypatch):
    monkeypatch.setenv("NEXUS_API_ENDPOINT", "https://closed.invalid")
    monkeypatch.setenv("all_proxy", "socks://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", "10.0.0.0/8,fd00::/8,[::1]")
    monkeypatch.setenv("HTTPS_PROXY", proxy.name)
    with pytest.raises(nexus.Error, match=r"\(HTTPS_PROXY\).*407.*write its user and password"):
        put()
    assert proxy.targets == ["closed.invalid:443"]


@pytest.mark.parametrize("url", ["http://alice:secret@", "gopher://alice:secret@127.0.0.1:1"])
def test_an_unusable_proxy_costs_only_the_masters_behind_it(put, proxy, monkeypatch, url):
    monkeypatch.setenv("HTTPS_PROXY", url)
    monkeypatch.setenv("NEXUS_API_ENDPOINT", f"https://closed.invalid,https://127.0.0.1:{proxy.master[1]}")
    put()
    monkeypatch.setenv("NEXUS_API_ENDPOINT", "https://closed.invalid")
    with pytest.raises(nexus.Error, match="through the proxy") as caught:
        put()
    assert "secret" not in str(caught.value)


def test_login_with_a_proxy(master, proxy):
    endpoint, token, _ = read_config(master)
    with pytest.raises(nexus.Error, match=f"through the proxy {proxy.name}"):
        command("login", "https://closed.invalid:7443", "--fingerprint", "0" * 64)
    with pytest.raises(nexus.Error) as caught:  # it gets the certificate without the proxy
        command("login", endpoint, "--fingerprint", "0" * 64)
    fingerprint = next(found for found in re.findall("[0-9a-f]{64}", str(caught.value)) if found != "0" * 64)
    save({"token": f"\r\n{token}\r\n".encode("utf-16")})
    with pytest.raises(nexus.Error, match="token: this is not UTF-8"):
        command("login", endpoint, "--fingerprint", fingerprint, "--token-file", "token")
    save({"token": f"\r\n{token}\r\n".encode("utf-8-sig")})
    command("login", endpoint, "--fingerprint", fingerprint, "--token-file", "token")
    assert proxy.targets == ["closed.invalid:7443"]


def test_python_works_through_a_proxy(master, proxy):
    async def ask():
        async with nexus.AsyncClient("https://open.invalid", verify=trust) as client:
            return await client.get_cluster_status()

    trust = ssl.create_default_context(cafile=read_config(master)[2])
    trust.check_hostname = False
    with Client("https://open.invalid:7443", verify=trust) as client:
        assert client.get_cluster_status().leader
    assert asyncio.run(ask()).leader
    assert proxy.targets == ["open.invalid:7443", "open.invalid:443"]


# ---- showing it ---------------------------------------------------------------------------------


def test_text_stays_on_its_line(cluster):
    forged = "x\nforged\u2028\u202e"
    job = cluster.nexus(
        "job", "submit", "-", text=json.dumps({"name": "a", "command": [forged], "restart": {"attempts": 0}})
    ).strip()
    cluster.wait(job)
    for arguments in (["events"], ["job", "show", job], ["job", "watch", job]):
        printed = cluster.nexus(*arguments, check=False)
        assert r"x\nforged\u2028\u202e" in printed
        assert not any(line.startswith("forged") for line in printed.splitlines())


def test_a_long_reason_is_cut_after_a_word(cluster):
    error = json.dumps({"message": "seventeen " * 50})
    spec = {
        "name": "a",
        "command": f"echo '{error}' | tee $TORCHELASTIC_ERROR_FILE; exit 1",
        "launch": "torchrun",
        "restart": {"attempts": 0},
    }
    job = cluster.nexus("job", "submit", "-", text=json.dumps(spec)).strip()
    cluster.wait(job)
    printed = cluster.nexus("job", "show", job)
    assert f"code 1: {'seventeen ' * 13}seventeen..." in printed
    assert f"To read the whole error: nexus job logs {job} --rank 0" in printed
