"""The wheel in pure Python, without libnexus, on a double of macOS and Windows (laptop.py), with a real cluster."""

import json
import os
import random
import shutil
import ssl
import subprocess
import sys
from pathlib import Path, PureWindowsPath

import pytest
import yaml
from conftest import BUILD

import nexus
from nexus import _system
from nexus._client import login, names

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
SYSTEMS = ["win32", pytest.param("darwin", marks=pytest.mark.nightly)]


@pytest.fixture(scope="module")
def venv(tmp_path_factory):
    """The programs of an environment with the wheel. The double loads before each of them."""
    folder, environment = tmp_path_factory.mktemp("wheel"), {"PATH": os.environ["PATH"], "PIP_NO_INDEX": "1"}
    wheel = subprocess.check_output(
        [ROOT / "bindings/python/wheel", "--pure", folder], text=True, env=environment
    ).strip()
    assert wheel.endswith("-py3-none-any.whl")
    subprocess.run(  # Debian's Python has the dependencies of the wheel.
        ["/usr/bin/python3", "-m", "venv", "--system-site-packages", "--without-pip", folder / "env"], check=True
    )
    subprocess.run(
        [folder / "env/bin/python3", "-m", "pip", "install", "-q", "--no-compile", wheel], check=True, env=environment
    )
    site = next(folder.glob("env/lib/*/site-packages"))
    shutil.copy(HERE / "laptop.py", site)
    (site / "laptop.pth").write_text("import os; 'DOUBLE_SYSTEM' in os.environ and __import__('laptop')\n")
    return folder / "env/bin"


@pytest.fixture
def run(venv, tmp_path):
    def run(system, program, *arguments, code=0, text="", path=""):
        done = subprocess.run(
            [venv / program, *arguments],
            input=text,
            capture_output=True,
            text=True,
            cwd=tmp_path,
            timeout=200,
            env={
                "HOME": str(tmp_path / "home"),
                "PATH": f"{venv}:{path}",
                "OMP_NUM_THREADS": "1",
                **({"DOUBLE_SYSTEM": system} if system else {}),
            },
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def read_login(cluster):
    saved = yaml.safe_load((cluster / "client.yaml").read_text())
    return saved["endpoints"][0], saved["token"], cluster.nexus("fingerprint").strip()


RANK = """#!/bin/sh
mkdir out && cp data/large out/ && cd out
for name in A a 12:30.log nul.txt '..\\..\\up'; do printf '%s\\n' "$name" >"$name"; done
ln -s a latest
echo ready
until [ -e ../go ]; do sleep 0.1; done
"""
USER = """
import nexus, sys
with nexus.Client() as cluster:
    job = cluster.submit(nexus.Job.program("rank", files=sys.argv[1:], outputs=["out"]))
    lines = job.logs(follow=True)
    assert next(lines) == "ready\\n"
    try:
        job.exec(["touch", "go"])
    except nexus.Unavailable:  # the rank has ended first
        pass
    job.wait()
    assert job.fetch("results", rank=0) == job.fetch("results", rank=0)
"""


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_user_logs_in_submits_follows_and_fetches(cluster, run, tmp_path, system):
    url, token, fingerprint = read_login(cluster)
    assert "You are admin" in run(system, "nexus", "login", url, "--fingerprint", fingerprint, text=f"{token}\r\n")
    large = bytes(range(256)) * 5000 + b"\r\n\x1a\n"
    (tmp_path / "data").mkdir()
    (tmp_path / "data/large").write_bytes(large)
    (tmp_path / "rank").write_text(RANK)
    (tmp_path / "rank").chmod(0o644 if system == "win32" else 0o755)
    said = run(system, "python3", "-c", USER, "data\\large" if system == "win32" else "data")
    fetched = {path.name: path.read_bytes() for path in (tmp_path / "results/out").iterdir() if not path.is_symlink()}
    special = ["12:30.log", "nul.txt", "..\\..\\up"]
    local = ["12%3A30.log", "%6Eul.txt", "..%5C..%5Cup"] if system == "win32" else special
    assert fetched == {
        "large": large,
        "A": b"A\n",
        "a (2)": b"a\n",
        **{new: f"{old}\n".encode() for new, old in zip(local, special)},
    }
    assert "out/a as out/a (2)" in said and ("out/latest -> a" in said) == (system == "win32")
    assert os.listdir(tmp_path / "results") == ["out"]


MODEL = """
import pathlib, nexus
from nexus._client.model_part import Part
target = pathlib.Path("model")
Part(target).close()
part = Part(target)
part.write(0, b"a\\nbc")
try:
    Part(target)
except nexus.Conflict as error:
    print(error)
part.close()
part = Part(target)
part.write(part.size - 1, part.start)
part.finish()
part.close()
"""


def test_windows_locks_continues_and_renames_the_file_of_a_model(run, tmp_path):
    assert "another download writes model" in run("win32", "python3", "-c", MODEL)
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"model": b"a\nba\nbc"}


TRAINING = """
import sys, torch

def train(way):
    torch.manual_seed(0)
    model = torch.nn.Linear(4, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.1, 0.9)
    loader = torch.utils.data.DataLoader(torch.randn(32, 4), 8, shuffle=True)
    called, step = model, lambda: None
    if way:
        import nexus.torch
    if way == "two lines":
        run = nexus.torch.diloco(model, optimizer, loader)
    elif way == "explicit":
        run = nexus.torch.DiLoCo(model, optimizer)
        loader, step = run.batches(loader), run.step
    elif way == "ddp":
        called = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    for _ in range(2):
        for x in loader:
            optimizer.zero_grad()
            (called(x) - 1).square().mean().backward()
            optimizer.step()
            step()
    if way in ("two lines", "explicit"):
        run.finish()
        run.save("model.pt")
        model.load_state_dict(torch.load("model.pt"))
    return model.weight.tolist()

assert [train("")] * 3 == [train(way) for way in sys.argv[1:]]
from nexus._library import library
library.nexus_version_text()
"""


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_script_trains_alone_as_without_nexus(run, system):
    said = run(system, "python3", "-c", TRAINING, "two lines", "explicit", "ddp", code=1)
    assert "Error: libnexus runs only on Linux" in said.splitlines()[-1], said


def test_the_command_says_what_to_use_or_finds_the_real_one(run):
    assert "nexus.Job.program" in run("win32", "nexus", "job", "submit", "train.py", code=72)
    assert "only the Python client" in run("", "nexus", "status", code=72)
    assert "Usage" in run("", "nexus", "--help", path=str(BUILD))


def test_a_login_trusts_only_the_fingerprint_and_loses_nothing(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(login, "_OTHER_MASTER", 60)  # a login leaves out a master that does not answer in time
    url, token, fingerprint = read_login(cluster)
    with pytest.raises(nexus.Denied, match=f"another fingerprint, {fingerprint}"):
        nexus.login(url, token=token, fingerprint="0" * 64, dir=tmp_path)
    with pytest.raises(nexus.Invalid, match="64 hex digits"):
        nexus.login(url, token=token, fingerprint="", dir=tmp_path)
    assert not os.listdir(tmp_path)
    nexus.login(url, token=token, fingerprint=f"SHA256:{fingerprint.upper()}", dir=tmp_path)
    stored = (tmp_path / "client.yaml").read_text()
    assert stored.count("https://") == 3 and (tmp_path / "client.yaml").stat().st_mode & 0o777 == 0o600
    assert cluster.nexus("fingerprint", "--dir", str(tmp_path)).strip() == fingerprint
    with pytest.raises(nexus.Denied):
        nexus.login(url, token="wrong", fingerprint=fingerprint, dir=tmp_path)
    assert (tmp_path / "client.yaml").read_text() == stored and len(os.listdir(tmp_path)) == 2
    assert nexus.login(url, token="", fingerprint=fingerprint, dir=tmp_path).name == "admin"
    (tmp_path / "client.yaml").write_text("{endpoints: [https://other.invalid:1], token: mine}")
    with pytest.raises(nexus.Exists, match="another cluster"):
        nexus.login(url, token=token, fingerprint=fingerprint, dir=tmp_path)


@pytest.mark.parametrize("data", [b"\x30\x80\0\0", b"\xbf\0\0", b"\x30\x02\0", b"\x30"])
def test_a_certificate_must_be_strict_der(data):
    with pytest.raises(ValueError):
        login._split(data)


def test_each_output_gets_a_file_of_its_own_in_the_folder():
    paths = [
        "C:/x",
        "C:x",
        "a\\..\\..\\b",
        "\\\\host\\share",
        "a:stream",
        "a%3Astream",
        "CON",
        "aux .tar.gz",
        "com1/x",
        "end.",
        "end ",
        "end",
        "D/x",
        "d/x",
        "d/X",
        "d/x (2)",
        "\u00e9",
        "e\u0301",
        'q?*"<>|\n',
        "console",
        ".hidden",
    ]
    local = names.choose_local(paths, windows=True)
    assert len({PureWindowsPath(path) for path in local.values()}) == len(paths)
    for path in map(PureWindowsPath, local.values()):
        assert not path.anchor and not any(
            part.endswith((".", " ")) or set(part) & set(':?*"<>|\n') for part in path.parts
        )
    assert [local[path] for path in ("CON", "aux .tar.gz", "com1/x", "console", ".hidden", "d/x", "\u00e9")] == [
        "%43ON",
        "%61ux .tar.gz",
        "%63om1/x",
        "console",
        ".hidden",
        "d (2)/x (2)",
        "\u00e9 (2)",
    ]
    assert list(names.choose_local(["../x", "/x"], windows=True).values()) == [
        "../x",
        "/x",
    ]  # download.choose refuses them


def test_workers_get_the_paths_of_windows_with_slashes(monkeypatch):
    assert names.for_workers("a\\b") == "a\\b"
    monkeypatch.setattr(_system, "WINDOWS", True)
    assert [
        names.for_workers(PureWindowsPath(path)) for path in ("a/b.txt", "C:/a/b.txt", "C:b.txt", "//host/share/b.txt")
    ] == ["a/b.txt", "/C/a/b.txt", "/C/b.txt", "//host/share/b.txt"]
    fields = nexus.Job("a", ["true"], files=["data\\x"], outputs=PureWindowsPath("out/*.pt")).fields
    assert (fields["files"], fields["outputs"]) == (["data/x"], ["out/*.pt"])


def test_an_old_python_is_told_which_one_it_needs(tmp_path):
    """It is a double, too: only its version is old."""
    done = subprocess.run(
        [sys.executable, "-c", "import sys; sys.version_info = (3, 9, 0); import nexus.torch"],
        capture_output=True,
        text=True,
        env={**os.environ, "NEXUS_TASK_FILE": str(tmp_path / "task")},
    )
    message = json.loads((tmp_path / "task.error").read_text())["message"]
    assert message.startswith("Nexus needs Python 3.10 or newer") and done.stderr.endswith(f"ImportError: {message}\n")


def test_a_damaged_certificate_gives_an_error_or_a_fingerprint(cluster):
    """Fuzzes the reader of DER, with a fixed seed."""
    pem = login._fetch_authority(read_login(cluster)[0])
    original, rng, outcomes = ssl.PEM_cert_to_DER_cert(pem), random.Random(1), set()
    for _ in range(3000):
        data, at = bytearray(original), rng.randrange(len(original))
        data[at : at + rng.choice((0, 1, 1, 1, 4, 1000))] = rng.randbytes(rng.choice((0, 1, 1, 1, 4)))
        try:
            outcomes.add(login.find_fingerprint(ssl.DER_cert_to_PEM_cert(data)) == login.find_fingerprint(pem))
        except nexus.Invalid:
            outcomes.add(None)
    assert outcomes == {True, False, None}
