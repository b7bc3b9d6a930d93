"""The command and Python send the same files, fetch the same outputs, and name what they leave out."""

import json
import os
import re
import subprocess
import time
from pathlib import Path

import pytest

import nexus
from conftest import NEXUS
from nexus import Client, Job

NEXUSIGNORE = ".nexusignore"

# Each case: the files (None: a folder; Path: a link; a text or bytes: its content), the names for --files,
# what arrives apart from the rules themselves, and what is named as not sent.
CASES = {
    "byte order mark": (
        {NEXUSIGNORE: b"\xef\xbb\xbf.env\r\n*.log\r\n", ".env": "", "a.log": "", "a": ""},
        ".",
        "a",
        ".env, a.log (.nexusignore)",
    ),
    "carriage returns": (
        {NEXUSIGNORE: "# größe\ra  \rb", "a": "", "b": "", "c": ""},
        ".",
        "c",
        "a, b (.nexusignore)",
    ),
    "patterns": (
        {
            NEXUSIGNORE: "\\#a\n[^a-c]1\n[[:digit:]]x\nk\\ \n[]]\n\\*\n[z\n/d/**/y\n",
            "#a": "",
            "a1": "",
            "d1": "",
            "7x": "",
            "k ": "",
            "k": "",
            "]": "",
            "d/e/y": "",
            "y": "",
        },
        ".",
        "a1 d/ d/e/ k y",
        "#a, 7x, ], d/e/y, d1, k  (.nexusignore)",
    ),
    "git": (
        {
            ".gitignore": ".env\ndata/\n*.pt\n",
            ".git/info/exclude": "mine",
            "src/.gitignore": "!a.pt",
            NEXUSIGNORE: "!b.pt",
            ".env": "",
            "data/x": "",
            "mine": "",
            "src/a.pt": "",
            "b.pt": "",
            "c.pt": "",
        },
        ".",
        "b.pt src/ src/a.pt",
        ".env, c.pt, data/, mine (.gitignore)",
    ),
    "named although ignored": (
        {".gitignore": ".env\ndata\n*.csv", ".env": "", "data/a.csv": "", "b.csv": ""},
        ". .env data",
        ".env data/ data/a.csv",
        "b.csv (.gitignore)",
    ),
    "below a repository": (
        {"../.git/HEAD": "", "../.gitignore": "/project/a\n.env", "a": "", ".env": "", "b": ""},
        ".",
        "b",
        ".env, a (.gitignore)",
    ),
    "a named folder in a repository": (
        {"../.git/HEAD": "", ".gitignore": "*.log\ndata/*", "src/a": "", "src/b.log": "", "data/c": ""},
        "src data",
        "data/ data/c src/ src/a",
        "src/b.log (.gitignore)",
    ),
    "credentials": (
        {
            NEXUSIGNORE: "!*",
            ".env": "",
            ".env.example": "",
            ".netrc": "",
            ".ssh/config": "",
            "a/account.json": '{"private_key": "-----BEGIN PRIVATE KEY-----"}',
            "a/certificate.pem": "-----BEGIN CERTIFICATE-----",
            "deploy": "-----BEGIN OPENSSH PRIVATE KEY-----",
            "named.env": "",
            "prod.env": "",
        },
        ". named.env",
        ".env.example a/ a/certificate.pem named.env",
        ".env, .netrc, .ssh/, a/account.json, deploy, prod.env (credentials)",
    ),
    "ignored by a repository": ({"../.git/HEAD": "", "../.gitignore": "*", "a": ""}, ".", "a", ""),
    "virtual environments": (
        {
            "my-env/pyvenv.cfg": "",
            "my-env/python": Path("/usr/bin/python3"),
            "venv/a": "",
            "s/c/conda-meta/history": "",
            "s/a": "",
            "../e/pyvenv.cfg": "",
            ".venv": Path("../e"),
        },
        ".",
        "s/ s/a venv/ venv/a",
        ".venv, my-env/, s/c/ (virtual environment)",
    ),
    "searched twice": ({".gitignore": "a", "a": "", "b": ""}, ". ./", "b", "a (.gitignore)"),
    "keys": (
        {
            "c/root.key": "",
            "c/cluster.yaml": "",
            "m/node.key": "",
            "m/master.yaml": "",
            "w/node.key": "",
            "w/membership": "",
            "x/node.key": "",
        },
        ".",
        "x/ x/node.key",
        "c/, m/, w/ (keys of a cluster)",
    ),
    "named environments": (
        {"a/pyvenv.cfg": "", "b/pyvenv.cfg": "", NEXUSIGNORE: "!b"},
        ". a",
        "a/ a/pyvenv.cfg b/ b/pyvenv.cfg",
        "",
    ),
    "empty folders": (
        {"results": None, "a/b": None, "runs/.gitignore": "*", "runs/1": "", "__pycache__/x": ""},
        ".",
        "a/ a/b/ results/ runs/",
        "runs/* (.gitignore)",
    ),
    "links": (
        {
            "a/f": "",
            "a/up": Path("../b"),
            "b": Path("a/f"),
            "c": Path("a"),
            "d": Path("none"),
            "a/full": Path("/PROJECT/b"),
        },
        ".",
        "a/ a/f a/full>../b a/up>../b b>a/f c>a d>none",
        "",
    ),
    "a link to what is not sent": ({"a/l": Path("../b"), "b": ""}, "a", "a/ a/l>../b", "the target of a/l (a link)"),
    "named links that lead out": (
        {"../far/f": "", "a": Path("../far"), "b": Path("../far"), ".gitignore": "b"},
        ". a b",
        "a/ a/f b/ b/f",
        "",
    ),
    "a named link is followed": ({"a/f": "", "b": Path("a")}, ". b", "a/ a/f b/ b/f", ""),
}
REFUSED = {
    "absolute link": ({"l": Path("/etc/passwd")}, "l: a symbolic link that leads out"),
    "link upwards": ({"a/l": Path("../../x")}, "l: a symbolic link that leads out"),
    "link through a link": ({"l": Path("."), "m": Path("l/..")}, "m: a symbolic link that leads out"),
    "rules in UTF-16": ({".gitignore": ".env\r\n".encode("utf-16")}, "gitignore: this is not UTF-8 text: save"),
    "UTF-16 without a mark": ({NEXUSIGNORE: "a".encode("utf-16-le")}, "nexusignore: this is not UTF-8 text: save"),
    "rules in Latin-1": ({NEXUSIGNORE: "größe".encode("latin-1")}, "nexusignore: this is not UTF-8 text: save"),
}
LIST = r"find . -mindepth 1 ! -name '.*ignore' ! -name 'task.*' -printf '%P\t%y\t%l\t%T@\n'"


@pytest.fixture
def project(tmp_path, monkeypatch):
    folder = tmp_path.resolve() / "project"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


def create(project, files):
    for name, content in files.items():
        path = project / name
        (path if content is None else path.parent).mkdir(parents=True, exist_ok=True)
        if isinstance(content, Path):
            path.symlink_to(str(content).replace("/PROJECT", str(project)))
        elif content is not None:
            path.write_bytes(content if isinstance(content, bytes) else content.encode())


def command(cluster, *arguments, text=""):
    return subprocess.run(
        [NEXUS, *arguments],
        input=text,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env={**os.environ, "NEXUS_DIR": str(cluster)},
    )


def submit(cluster, names):
    spec = {"name": "list", "command": ["sh", "-c", LIST], "files": names, "resources": {"cpu": 0.1}}
    return command(cluster, "job", "submit", "-", text=json.dumps(spec))


def bundle_of(cluster, job):
    return json.loads(cluster.nexus("job", "show", job, "--json"))["job"]["spec"]["bundle"]


@pytest.mark.parametrize("case", CASES)
def test_what_travels(cluster, project, caplog, case):
    files, names, arrives, left_out = CASES[case]
    create(project, files)
    done = submit(cluster, names.split())
    job = done.stdout.strip()
    assert done.returncode == 0, done.stderr
    assert cluster.wait(job) == "succeeded"
    entries = sorted(line.split("\t") for line in cluster.logs(job, 0).splitlines())
    assert " ".join(path + {"d": "/", "l": f">{link}", "f": ""}[kind] for path, kind, link, _ in entries) == arrives
    for path, kind, _, changed in entries:
        status = (project / path).stat(follow_symlinks=kind != "l")
        assert float(changed) == pytest.approx(status.st_mtime, abs=0.0011), path
    with Client(dir=cluster) as client:
        other = client.submit(Job("list", ["true"], files=names.split(), cpu=0.1))
    assert bundle_of(cluster, other.id) == bundle_of(cluster, job)
    for said in (done.stderr, caplog.text):
        assert re.findall("not sent: ([^;\n]*)", said) == [left_out] * bool(left_out)
        assert ("; to send one" in said) == (bool(left_out) and case != "keys")


@pytest.mark.parametrize("case", REFUSED)
def test_what_cannot_travel(cluster, project, case):
    files, message = REFUSED[case]
    create(project, files)
    assert message in submit(cluster, ["."]).stderr
    with Client(dir=cluster) as client, pytest.raises(nexus.Invalid, match=message):
        client.submit(Job("list", ["true"], files=["."]))


def test_a_huge_file_is_refused_unread(cluster, project):
    with (project / "huge").open("wb") as stream:
        stream.truncate(1 << 40)
    assert "the limit is " in submit(cluster, ["."]).stderr
    with Client(dir=cluster) as client, pytest.raises(nexus.Invalid, match="the limit is "):
        client.submit(Job("list", ["true"], files=["."]))


OUTPUTS = """
mkdir -p out/empty; echo $NEXUS_ATTEMPT | tee out/part-$NEXUS_ATTEMPT >out/last
mkdir out/checkpoint-$NEXUS_ATTEMPT; touch out/checkpoint-$NEXUS_ATTEMPT/model
ln -s $PWD/out/last out/best; ln -s /etc/passwd out/outside; touch -d @1000 out/last out/empty
echo written; [ $NEXUS_ATTEMPT != 0 ] || sleep 1000
"""


def test_outputs_of_all_attempts(cluster, project, caplog):
    with Client(dir=cluster) as client:
        job = client.submit(Job("moved", ["sh", "-c", OUTPUTS], outputs=["out"], cpu=0.1))
        cluster.wait_for(job.id, 0, "written")
        worker = job.detail().tasks[0].runs[0].worker_name
        cluster.nexus("worker", "drain", worker)
        assert cluster.wait(job.id) == "succeeded"
        end = time.monotonic() + 60
        while not job.detail().tasks[0].runs[0].outputs:  # the drained worker may be the slower one
            assert time.monotonic() < end
            time.sleep(0.05)
        cluster.nexus("worker", "undrain", worker)
        paths = job.fetch("python", rank=0)
        assert job.fetch("python", rank=0) == paths
    assert [path.name for path in paths] == ["best", "model", "model", "last", "part-0", "part-1"]
    done = command(cluster, "job", "fetch", job.id, "command", "--rank", "0")
    assert "6 unchanged" in cluster.nexus("job", "fetch", job.id, "command", "--rank", "0")
    for out, said in ((project / "python/out", caplog.text), (project / "command/out", done.stderr)):
        assert sorted(os.listdir(out)) == ["best", "checkpoint-1", "empty", "last", "part-0", "part-1"]
        assert (out.parent / "earlier-checkpoints/out/checkpoint-0/model").exists()
        assert "they arrive in earlier-checkpoints/: out/checkpoint-0\n" in said
        assert os.readlink(out / "best") == "last" and (out / "best").read_text() == "1\n"
        assert (out / "last").stat().st_mtime == (out / "empty").stat().st_mtime == 1000
        assert "left out out/outside: a link that leads out" in said
        assert f"earlier attempt 0 on worker {worker}" in said
    assert "outputs: left out out/outside" in cluster.nexus("job", "show", job.id)


def test_an_attempt_without_outputs_is_named_with_its_place(cluster, project, caplog):
    script = "[ $NEXUS_ATTEMPT != 0 ] || { echo begun; exec sleep 1000; }; touch out"
    with Client(dir=cluster) as client:
        job = client.submit(Job("gap", ["sh", "-c", script], outputs=["out"], cpu=0.1))
        cluster.wait_for(job.id, 0, "begun")
        worker = job.detail().tasks[0].runs[0].worker_name
        cluster.nexus("worker", "drain", worker)
        assert cluster.wait(job.id) == "succeeded"
        cluster.nexus("worker", "undrain", worker)
        job.fetch("python")
    for said in (caplog.text, command(cluster, "job", "fetch", job.id).stderr):
        assert f"older than what it wrote; its files may still be on worker {worker}, in tasks/{job.id}.0 " in said


# Attempts 0 and 2 run in one directory. The clock of attempt 1 is far behind.
THERE_AND_BACK = """
case $NEXUS_ATTEMPT in
0) echo 0 | tee only best again shared input kind; touch -d @1000 again ;;
1) mkdir kind; echo 1 | tee best again shared kind/in; touch -d @500 best shared ;;
2) echo 2 >again; touch -d @1000 again; chmod a+r shared ;;
esac
echo "written $NEXUS_ATTEMPT"; [ $NEXUS_ATTEMPT = 2 ] || sleep 1000
"""


def test_the_output_that_was_written_last_arrives(cluster, project):
    def wait_for(condition):
        end = time.monotonic() + 60
        while not condition(job.detail().tasks[0].runs):
            assert time.monotonic() < end
            time.sleep(0.05)

    create(project, {"input": "of the job\n"})
    with Client(dir=cluster) as client:
        job = client.submit(Job("back", ["sh", "-c", THERE_AND_BACK], files=["input"], outputs=["*"], cpu=0.1))
        for attempt in (0, 1):
            cluster.wait_for(job.id, 0, f"written {attempt}")
            worker = job.detail().tasks[0].runs[attempt].worker_name
            cluster.nexus("worker", "drain", worker)
            wait_for(lambda runs, ended=attempt: runs[ended].outputs and len(runs) > ended + 1)
            cluster.nexus("worker", "undrain", worker)
        assert cluster.wait(job.id) == "succeeded"
        runs = job.detail().tasks[0].runs
        assert runs[0].worker == runs[2].worker != runs[1].worker
        job.fetch("python", rank=0)
    cluster.nexus("job", "fetch", job.id, "command", "--rank", "0")
    for out in (project / "python", project / "command"):
        found = {str(path.relative_to(out)): path.read_text().strip() for path in out.rglob("*") if path.is_file()}
        assert found == {"only": "0", "input": "0", "best": "1", "shared": "1", "kind/in": "1", "again": "2"}


def test_an_output_that_no_rank_has_written_is_named_with_the_place_of_the_files(cluster, project, caplog):
    create(project, {"o.sh": "mkdir out; touch out/m.pt; [ $NEXUS_RANK = 0 ] || touch log"})
    options = ["job", "submit", "o.sh", "--ranks", "2", "--cpu", "0.1", "--wait", "--dir", cluster, "--outputs"]
    quiet, done = (
        subprocess.run([NEXUS, *options, name], capture_output=True, text=True, check=True, timeout=120)
        for name in ("log", "m.pt")
    )
    assert "missing" not in quiet.stderr
    job = done.stdout.split()[1]
    fetched = subprocess.run(
        [NEXUS, "job", "fetch", job, "--dir", cluster], capture_output=True, text=True, check=False
    )
    with Client(dir=cluster) as client:
        client.job(job).wait()
        with pytest.raises(nexus.NotFound) as error:
            client.job(job).fetch()
    for said in (done.stderr, fetched.stderr, caplog.text, str(error.value)):
        assert 'is missing: on rank 0, no file matches "m.pt"' in said
        worker, folder = re.search(r"on worker (\S+) .* in (\S+) of the worker's folder", said).groups()
        assert (Path(cluster) / worker / folder / "out/m.pt").exists()


def test_the_global_rules_of_git_hold(cluster, project, monkeypatch):
    create(project, {".git/HEAD": "", "../config/git/ignore": "*.key", "a.key": "", "b": ""})
    monkeypatch.setenv("XDG_CONFIG_HOME", str(project.parent / "config"))
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    done = submit(cluster, ["."])
    assert "not sent: a.key (.gitignore)" in done.stderr
    with Client(dir=cluster) as client:
        other = client.submit(Job("list", ["true"], files=["."], cpu=0.1))
    assert bundle_of(cluster, other.id) == bundle_of(cluster, done.stdout.strip())


def test_without_outputs_what_rank_0_has_written_comes_back(cluster, project):
    script = """
        mkdir -p runs/a checkpoints __pycache__ env; touch env/pyvenv.cfg __pycache__/x .netrc runs/kaggle.json
        echo $NEXUS_RANK | tee runs/a/model.pt checkpoints/step-1 >>changed; ln -s /etc/passwd link"""
    create(project, {"train.sh": script, "data": "1", "changed": ""})
    for name in ("train.sh", "data", "changed"):
        os.utime(name, (0, 0))
    options = "--ranks", "2", "--cpu", "0.1", "--files", ".", "--setup", "touch downloaded"
    job = command(cluster, "job", "submit", "train.sh", *options).stdout.strip()
    assert cluster.wait(job) == "succeeded"
    assert "what rank 0 has written" in cluster.nexus("job", "show", job)
    assert not command(cluster, "job", "fetch", job, "got").stderr
    fetched = {str(path.relative_to("got")): path.read_text() for path in Path("got").rglob("*") if not path.is_dir()}
    assert fetched == {f"rank-0/{name}": "0\n" for name in ("runs/a/model.pt", "checkpoints/step-1", "changed")}


def test_git_does_not_see_the_keys_of_a_cluster(cluster, tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    git = ["git", "--git-dir", tmp_path / ".git", "--work-tree", ".", "ls-files", "--others", "--exclude-standard"]
    assert (Path(cluster) / "root.key").exists()
    assert subprocess.run(git, cwd=cluster, capture_output=True, check=True).stdout == b""
    assert (Path(cluster) / "w1/.gitignore").read_text() == ""
