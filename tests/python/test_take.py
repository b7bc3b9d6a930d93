"""nexus job model, its twin in Python, and the download of the API. A shell script stands for the training."""

import json
import os
import random
import re
import ssl
import struct
import subprocess
import sys
import time
from pathlib import Path

import httpx
import pytest
from conftest import NEXUS, Cluster, until
from test_transfer import Link

import nexus

MIB = 1 << 20
# Takes each file that the test offers as its checkpoint. It keeps those in "fresh" until one is wanted.
RANK = """mkdir -p .nexus-group; cd .nexus-group
while sleep 0.05; do
    [ ! -e model-wanted ] || { mv "$0"/fresh/*.state "$0" && rm model-wanted; } 2>/dev/null
    for file in "$0"/*.state; do [ ! -e "$file" ] || { cp "$file" new && mv new "${file##*/}" && rm "$file" && touch send; }; done
done"""
CLIENTS = {
    "command": [NEXUS, "job", "model"],
    "python": [sys.executable, "-c", "import nexus, sys; nexus.Client().job(sys.argv[1]).model(sys.argv[2])"],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    dir = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    dir.nexus("up", "--port", "0", "--masters", "3", "--workers", "1", "--cpu", "4", "--detach", "--dir", str(dir))
    yield dir
    dir.nexus("down")


@pytest.fixture
def client(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NEXUS_DIR", str(cluster))
    with nexus.Client() as client:
        yield client


class Training:
    def __init__(self, client):
        self.folder = Path("offers").absolute()
        (self.folder / "fresh").mkdir(parents=True)
        self.job = client.submit(nexus.Job("take", ["sh", "-c", RANK, str(self.folder)], cpu=0.1))
        self.id = self.job.id

    def save(self, progress, tensors, fresh=False):
        """tensors: name, dtype, stored, shape and bytes of each. Equal bytes are stored once."""
        data, offsets = bytearray(b"not a tensor"), {}
        for *_, values in tensors:
            if values not in offsets:
                data += bytes(-len(data) % 8)
                offsets[values] = len(data)
                data += values
        saved_ms = int(time.time() + 600) * 1000 if fresh else 1767000000000  # a fresh one must follow its request
        index = json.dumps(
            {
                "progress": progress,
                "saved_ms": saved_ms,
                "loss": 1 / progress,
                "kind": "fixed",
                "ranks": 1,
                "processes": 1,
                "tensors": [
                    {"name": name, "dtype": dtype, "stored": stored, "shape": shape, "offset": offsets[values]}
                    for name, dtype, stored, shape, values in tensors
                ],
            }
        ).encode()
        Path("new").write_bytes(data + index + struct.pack("<Q8s", len(index), b"NXMODEL\n"))
        Path("new").rename(self.folder / ("fresh" if fresh else "") / f"{progress}-0.state")
        if not fresh:
            until(lambda: progress in [model.progress for model in self.job.models()])

    def save_folder(self, progress):
        """An adapter with its configuration, a moving average, and a tensor that no folder gets."""
        tensor = {"dtype": "U8", "stored": "U8", "shape": [4]}
        index = json.dumps(
            {
                "progress": progress,
                "saved_ms": 1,
                "kind": "fixed",
                "ranks": 1,
                "processes": 1,
                "files": [{"name": "adapter_config.json", "offset": 12, "size": 2}],
                "average": "ema",
                "left_out": "the model leaves out w",
                "folder_note": "it has no tokenizer",
                "tensors": [
                    {**tensor, "name": "a.default", "offset": 0, "adapter": "a", "average": 8},
                    {**tensor, "name": "b", "offset": 4},
                ],
            }
        ).encode()
        Path("new").write_bytes(b"lastrestmean{}" + index + struct.pack("<Q8s", len(index), b"NXMODEL\n"))
        Path("new").rename(self.folder / f"{progress}-0.state")
        until(lambda: progress in [model.progress for model in self.job.models()])

    def save_random(self, progress, size, **options):
        values = random.Random(progress).randbytes(size)
        self.save(progress, [("weight", "U8", "U8", [size], values)], **options)
        return values


@pytest.fixture
def training(client):
    training = Training(client)
    yield training
    if not training.job.detail().job.ended_ms:
        training.job.stop()


def read(data):
    """Returns the metadata and the values of a file."""
    size = struct.unpack_from("<Q", data)[0]
    return json.loads(data[8 : 8 + size])["__metadata__"], data[8 + size :]


def take(*arguments):
    return subprocess.run([NEXUS, "job", "model", *arguments], capture_output=True, text=True, timeout=120, check=False)


def list_masters(cluster):
    return re.findall(r"https://[\w.:]+", (cluster / "client.yaml").read_text())


def test_the_life_of_a_model(cluster, training):
    until(lambda: training.job.detail().job.started_ms)
    refused = take(training.id)
    assert refused.returncode == 66 and f"job {training.id} has no model: only a training" in refused.stderr
    first, second = training.save_random(10, 300_000), training.save_random(20, 100)
    assert "at progress 20, saved " in take(training.id).stdout
    assert read(Path(f"{training.id}.safetensors").read_bytes()) == (
        {
            "model": training.job.models()[-1].bundle,
            "format": "pt",
            "job": training.id,
            "progress": "20",
            "time": "2025-12-29T09:20:00Z",
        },
        second,
    )
    assert json.loads(take(training.id, "a", "--at", "10", "--json").stdout)["loss"] == 0.1
    assert read(Path("a").read_bytes())[1] == first
    assert "no model at progress 15" in take(training.id, "a", "--at", "15").stderr
    assert [line.split()[0] for line in take(training.id, "--list").stdout.splitlines()] == ["PROGRESS", "10", "20"]

    with subprocess.Popen(
        [NEXUS, "job", "model", training.id, "a", "--fresh"], stderr=subprocess.PIPE, text=True
    ) as waiting:
        assert "waiting for a fresh model" in waiting.stderr.readline()
        assert "another download writes a" in take(training.id, "a").stderr
        third = training.save_random(30, 1000, fresh=True)
        waiting.communicate()
    assert waiting.returncode == 0 and read(Path("a").read_bytes())[1] == third
    with pytest.raises(nexus.Deadline, match="no fresh model"):
        training.job.model("a", fresh=True, timeout=0.1)
    assert "no fresh model after 1s" in take(training.id, "a", "--fresh", "--timeout", "1").stderr

    training.job.stop()
    assert cluster.wait(training.id) == "cancelled"
    assert training.job.model("a", fresh=True).progress == 30 and read(Path("a").read_bytes())[1] == third
    assert training.job.fetch("got/python") == [Path("got/python/model.safetensors").resolve()]
    assert "(1 unchanged)" in cluster.nexus("job", "fetch", training.id, "got/python")
    cluster.nexus("job", "fetch", training.id, "got/command")
    (fetched,) = training.job.fetch("got/command")
    assert fetched.read_bytes() == Path("a").read_bytes()
    fetched.write_bytes(fetched.read_bytes()[:-1])
    with pytest.raises(nexus.Exists):
        training.job.fetch("got/command")
    assert not cluster.nexus("job", "fetch", training.id, "got/command", check=False)
    cluster.nexus("job", "purge", training.id)
    with pytest.raises(nexus.NotFound, match="was purged"):
        training.job.model("b")
    assert sorted(os.listdir()) == ["a", "got", "offers", f"{training.id}.safetensors"]


def test_every_master_serves_ranges_of_one_model(cluster, client, training):
    values = training.save_random(1, 3 * MIB + 1)
    token = client.create_token(name="reader", role="viewer").token
    urls = [f"{master}/api/v1/jobs/{training.id}/model" for master in list_masters(cluster)]
    with httpx.Client(
        verify=ssl.create_default_context(cafile=cluster / "authority.pem"), trust_env=False, timeout=60
    ) as http:
        assert http.get(urls[0]).status_code == 401
        http.headers["Authorization"] = f"Bearer {token}"
        until(lambda: all(http.head(url).status_code == 200 for url in urls))
        whole = http.get(urls[0])
        size, pin = len(whole.content), {"model": whole.headers["X-Nexus-Model"]}
        assert read(whole.content)[1] == values and http.head(urls[1]).headers["Content-Length"] == str(size)
        known = {"If-None-Match": whole.headers["ETag"]}
        same = http.get(urls[1], headers=known)
        assert (same.status_code, same.content, same.headers["ETag"]) == (304, b"", whole.headers["ETag"])
        training.save_random(2, 100)
        assert http.get(urls[1], headers=known).status_code == 200
        rest = http.get(urls[1], headers={"Range": "bytes=1001-", "If-Range": whole.headers["ETag"]})
        assert (rest.status_code, rest.headers["Content-Range"]) == (206, f"bytes 1001-{size - 1}/{size}")
        assert rest.content == whole.content[1001:]
        assert (
            http.get(urls[2], params={**pin, "offset": 7, "length": 2 * MIB}).content == whole.content[7 : 7 + 2 * MIB]
        )
        assert http.get(urls[2], params=pin, headers={"Range": f"bytes={size}-"}).status_code == 416
        assert "name its model" in http.get(urls[2], headers={"Range": "bytes=1001-"}).json()["detail"]
        assert http.get(urls[2], params={"model": "0" * 64}).status_code == 404
        assert http.get(urls[2], headers={"Range": "bytes=1001-", "If-Range": f'"{"0" * 64}"'}).status_code == 404


@pytest.mark.parametrize(("first", "second"), [("command", "python"), ("python", "command")])
def test_a_broken_download_continues_with_its_model(cluster, training, monkeypatch, first, second):
    size, part = 12 * MIB, Path("a.part")
    values = training.save_random(1, size)
    masters = [("127.0.0.1", int(master.rpartition(":")[2])) for master in list_masters(cluster)]
    link = Link(masters[0])
    token = (cluster / "client.yaml").read_text().split("token:")[1].split()[0].strip('"')
    monkeypatch.delenv("NEXUS_DIR")
    monkeypatch.setenv("NEXUS_TOKEN", token)
    monkeypatch.setenv("NEXUS_AUTHORITY", str(cluster / "authority.pem"))
    monkeypatch.setenv("NEXUS_API_ENDPOINT", link.endpoint)
    try:
        with link.start_until(4 * MIB, [*CLIENTS[first], training.id, "a"]) as killed:
            killed.kill()
        link.cut()
        had = part.stat().st_size
        assert had > MIB and not Path("a").exists()
        newer = training.save_random(2, 5000)

        with link.start_until(MIB, [*CLIENTS[second], training.id, "a"]) as process:
            link._master = masters[1]  # its master is lost, and another one has the address
            link.cut()
            assert process.wait(120) == 0, process.stderr.read()
        assert read(Path("a").read_bytes())[1] == values and link.bytes < size - had + MIB // 2

        Path("a").rename(part)  # an old part of another model does not count
        os.utime(part, (0, 0))
        subprocess.run([*CLIENTS[first], training.id, "a"], check=True)
        assert read(Path("a").read_bytes())[1] == newer and not part.exists()
    finally:
        link.close()


def run(client, *arguments):
    """Returns the warnings."""
    done = subprocess.run([*CLIENTS[client], *arguments], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_a_download_is_checked_and_treats_its_target_as_cp_does(training):
    training.save_random(1, 17 * MIB)
    assert "safetensors.torch.load_file" in run("command", training.id, "whole.pt")
    whole = Path("whole.pt").read_bytes()
    for client in CLIENTS:
        served, link = Path(client, "served"), Path(client, "link.pt")
        served.parent.mkdir()
        served.touch(0o640)
        link.symlink_to("served")
        Path(f"{served}.part").write_bytes(whole[: 16 * MIB + 9] + bytes(100))
        said = run(client, training.id, link)
        assert "served.part was damaged, and is repaired" in said and "safetensors.torch.load_file" in said
        assert link.is_symlink() and served.read_bytes() == whole and served.stat().st_mode & 0o777 == 0o640
    small = training.save_random(2, 10)
    for client in CLIENTS:
        os.link(f"{client}/served", f"{client}/twin")
        run(client, training.id, f"{client}/served")
        assert read(Path(client, "twin").read_bytes())[1] == small and len(os.listdir(client)) == 3


def test_a_folder_gets_the_files_of_the_model(training):
    training.save_random(1, 10)
    assert "has no moving average" in take(training.id, "none/", "--average").stderr and not Path("none").exists()
    run("command", training.id, "plain/")
    assert os.listdir("plain") == ["model.safetensors"]
    training.save_folder(2)
    for client in CLIENTS:
        said = run(client, training.id, f"{client}/")
        assert "the model leaves out w" in said and "it has no tokenizer" in said
        assert sorted(os.listdir(client)) == ["adapter_config.json", "adapter_model.safetensors"]
        data = Path(client, "adapter_model.safetensors").read_bytes()
        assert read(data)[1] == b"last" and b'"a":' in data and Path(client, "adapter_config.json").read_text() == "{}"
    Path("other").mkdir()
    Path("other/config.json").touch()
    assert "config.json is not of this model" in take(training.id, "other").stderr
    with pytest.raises(nexus.Exists, match="json is not of this model"):
        training.job.model("other")
    assert os.listdir("other") == ["config.json"]
    run("command", training.id, "command", "--average")
    assert read(Path("command/adapter_model.safetensors").read_bytes())[1] == b"mean"
    training.job.model("all", average=True)
    metadata, values = read(Path("all").read_bytes())
    assert metadata["average"] == "ema" and values == b"restmean"


def test_safetensors_reads_what_pytorch_would_have_saved(training):
    load_file = pytest.importorskip("safetensors.torch").load_file
    import torch

    # Each float32 at which one of the two types rounds to even, and its neighbours.
    bits = (torch.arange(-(2**19), 2**19, dtype=torch.int32)[:, None] * 2**12 + torch.tensor([0, 1, 4095])).int()
    wide = bits.view(torch.float32).nan_to_num(0, float("inf"), float("-inf"))
    model = {
        "bf16": wide.bfloat16(),
        "f16": wide.half(),
        "mask": torch.tensor([True, False, True]),
        'ä "steps"': torch.tensor(7),
        "empty": torch.empty(0, 3),
        **{f"layer.{i}": torch.ones(2) for i in range(4000)},
    }
    names = {torch.bfloat16: "BF16", torch.float16: "F16", torch.bool: "BOOL", torch.int64: "I64", torch.float32: "F32"}
    stored = {**model, "bf16": wide, "f16": wide}
    training.save(
        1,
        [
            (name, names[tensor.dtype], names[stored[name].dtype], list(tensor.shape), stored[name].numpy().tobytes())
            for name, tensor in model.items()
        ],
    )
    training.job.model("a")
    loaded = load_file("a")
    assert loaded.keys() == model.keys()
    for name, tensor in model.items():
        assert loaded[name].dtype == tensor.dtype and torch.equal(loaded[name], tensor), name
