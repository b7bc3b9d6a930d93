"""Large files in the command and in the Python client: resuming, the bar, memory and errors."""

import contextlib
import fcntl
import filecmp
import mmap
import os
import pty
import re
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from conftest import NEXUS, Cluster

import nexus
from nexus._client import bundle, hash_cache
from nexus._client import progress as _progress

CHUNK, MIB = 256 << 10, 1 << 20
SIZE = 20 * MIB
PYTHON = "import nexus, sys; client = nexus.Client(); "
CLIENTS = {
    "command": {"submit": [NEXUS, "job", "submit", "job.yaml"], "fetch": [NEXUS, "job", "fetch", "--rank", "0"]},
    "python": {
        "submit": [sys.executable, "-c", PYTHON + "print(client.submit('job.yaml').id)"],
        "fetch": [sys.executable, "-c", PYTHON + "client.job(sys.argv[1]).fetch(sys.argv[2], rank=0)"],
    },
}
both = pytest.mark.parametrize("client", CLIENTS.values(), ids=CLIENTS)
python_at_night = pytest.mark.parametrize(
    "client",
    [
        pytest.param(CLIENTS["command"], id="command"),
        pytest.param(CLIENTS["python"], id="python", marks=pytest.mark.nightly),
    ],
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    dir = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    dir.nexus("up", "--port", "0", "--masters", "1", "--workers", "1", "--detach", "--dir", str(dir))
    yield dir
    dir.nexus("down")


class Link:
    """Forwards connections to the master, counts the bytes, and holds all back after a limit."""

    def __init__(self, master):
        self.bytes, self.limit, self.connections = 0, float("inf"), []
        self._master = master
        self._server = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"https://127.0.0.1:{self._server.getsockname()[1]}"
        self._lock = threading.Lock()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                pair = self._server.accept()[0], socket.create_connection(self._master)
                self.connections += pair
                for ends in pair, pair[::-1]:
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._forward, args=ends, daemon=True).start()

    def _forward(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(CHUNK):
                while self.bytes >= self.limit and source in self.connections:
                    time.sleep(0.01)
                with self._lock:  # first, because the receiver may end before this thread runs again
                    self.bytes += len(data) * (source in self.connections)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def start_until(self, limit, command):
        """Starts a command, and returns it when it hangs after so many bytes."""
        self.bytes, self.limit = 0, limit
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        while self.bytes < limit:
            assert process.poll() is None, process.communicate()
            time.sleep(0.01)
        return process

    def cut(self):
        """Breaks all connections, and lets new ones pass."""
        for end in list(self.connections):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        with self._lock:
            self.connections, self.bytes, self.limit = [], 0, float("inf")

    def close(self):
        self._server.shutdown(socket.SHUT_RDWR)
        self.cut()


@pytest.fixture(autouse=True)
def home(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NEXUS_DIR", str(cluster))
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "job.yaml").write_text("name: copy\ncommand: ['true']\nfiles: [data]\noutputs: [data]\n")


@pytest.fixture
def link(cluster, monkeypatch):
    link = Link(("127.0.0.1", int(re.search(r"https://[^:]+:(\d+)", (cluster / "client.yaml").read_text())[1])))
    monkeypatch.setenv("NEXUS_API_ENDPOINT", link.endpoint)
    yield link
    link.close()


def write_data(size):
    """Writes a file whose chunks all differ."""
    with open("data", "wb") as stream:
        for at in range(0, size, CHUNK):
            stream.seek(at)
            stream.write(os.urandom(16))
        stream.truncate(size)


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def wait(cluster, job):
    assert cluster.wait(job) == "succeeded"
    return job


def make_job(cluster, size=SIZE):
    write_data(size)
    return wait(cluster, run(*CLIENTS["command"]["submit"]))


def change(path, offset):
    with open(path, "r+b") as stream:
        stream.seek(offset)
        stream.write(b"changed")


def settle():
    """Waits until the data is old enough to be remembered. Returns the path of its entry."""
    with open("data", "rb") as stream, contextlib.suppress(OSError):
        fcntl.fcntl(stream, fcntl.F_GET_SEALS)
        pytest.skip("files in tmpfs are not remembered")
    status = os.stat("data")
    while time.time() < status.st_ctime + hash_cache.SETTLED:
        time.sleep(0.1)
    return Path(f"cache/nexus/hashes/{status.st_dev}-{status.st_ino}")


def submit(client):
    """Returns the ID of a new job, and how many bytes the client has read from files."""
    process = subprocess.Popen(client["submit"], stdout=subprocess.PIPE, text=True)
    job = process.stdout.read().strip()
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    read = int(Path(f"/proc/{process.pid}/io").read_text().split()[1])
    assert process.wait() == 0
    return job, read


def assert_arrives(cluster, job):
    run(*CLIENTS["command"]["fetch"], wait(cluster, job), job)
    assert filecmp.cmp("data", f"{job}/data", shallow=False)


def test_unchanged_data_is_not_read_again(cluster):
    size = 17 * MIB + 1  # two blocks
    with open("data", "wb") as stream:
        stream.truncate(size)
    entry, written = settle(), set()
    for writer, reader in ("command", "python"), ("python", "command"):
        entry.unlink(missing_ok=True)
        assert submit(CLIENTS[writer])[1] > size
        written.add(entry.read_bytes())
        job, read = submit(CLIENTS[reader])
        assert read < 12 * MIB  # Python reads its modules
    assert len(written) == 1
    assert_arrives(cluster, job)

    whole = entry.read_bytes()
    for client in CLIENTS.values():  # an interrupted reader has left the first block
        os.truncate(entry, 65 * 32 + 5)
        assert MIB < submit(client)[1] < 13 * MIB and entry.read_bytes() == whole
    assert sorted(os.listdir()) == sorted(["cache", "data", "job.yaml", job])


@both
def test_a_remembered_file_travels_with_its_new_content(cluster, client):
    write_data(MIB)
    with open("data", "r+b") as stream, mmap.mmap(stream.fileno(), 0) as mapped:
        mapped[0] ^= 1  # further writes to a dirty page change no time
        entry, status = settle(), os.stat("data")
        submit(client)
        before = entry.read_bytes()
        mapped[1] ^= 1
    assert os.stat("data").st_ctime_ns != status.st_ctime_ns
    os.utime("data", ns=(status.st_atime_ns, status.st_mtime_ns))
    job = submit(client)[0]
    if time.time() < os.stat("data").st_ctime + hash_cache.SETTLED - 1:
        assert entry.read_bytes() == before  # too fresh to be remembered
    assert_arrives(cluster, job)


@both
@pytest.mark.nightly
def test_a_bad_cache_only_costs_time(cluster, client, monkeypatch):
    write_data(MIB)
    entry = settle()
    entry.parent.mkdir(parents=True)
    for age in 1, 2:
        with open(entry.with_name(f"0-{age}"), "wb") as stream:
            stream.truncate(40 * MIB)
        os.utime(stream.name, (0, time.time() - 100 * age))
    submit(client)
    assert set(os.listdir(entry.parent)) == {".nexusignore", "0-1", entry.name}

    whole = entry.read_bytes()
    change(entry, 40)
    assert_arrives(cluster, submit(client)[0])
    assert entry.read_bytes() == whole

    with open("data", "rb") as stream, hash_cache.Entry(stream.fileno(), os.stat("data")) as cache:
        cache.get(64, 1)
        cache.put(0, os.urandom(4 * 32))  # wrong names under a good seal
    assert "data has changed" in subprocess.run(client["submit"], capture_output=True, text=True).stderr
    assert_arrives(cluster, submit(client)[0])

    monkeypatch.setenv("XDG_CACHE_HOME", os.path.abspath("job.yaml"))  # no folder can be made there
    assert_arrives(cluster, submit(client)[0])


@python_at_night
def test_a_killed_submission_sends_only_the_rest(cluster, link, client):
    write_data(SIZE)
    process = link.start_until(15 * MIB, client["submit"])
    process.kill()
    process.communicate()
    link.cut()
    job = run(*client["submit"])
    assert link.bytes < 5 * MIB + 33 * CHUNK  # 32 chunks may have been under way
    run(*client["fetch"], wait(cluster, job), "out")
    assert filecmp.cmp("data", "out/data", shallow=False)


@pytest.mark.parametrize(
    ("first", "second", "stop"),
    [
        ("command", "python", signal.SIGKILL),
        pytest.param("python", "command", signal.SIGINT, marks=pytest.mark.nightly),
    ],
)
def test_an_interrupted_fetch_gets_only_the_rest(cluster, link, first, second, stop):
    job = make_job(cluster)
    process = link.start_until(15 * MIB, [*CLIENTS[first]["fetch"], job, "out"])
    while not any(entry.stat().st_size for entry in os.scandir("out/.nexus-fetch") if entry.is_file()):
        time.sleep(0.01)
    process.send_signal(stop)
    process.communicate()
    assert os.listdir("out") == [".nexus-fetch"]
    (part,) = (entry.path for entry in os.scandir("out/.nexus-fetch"))
    change(part, 100)
    with open(part, "rb") as theirs, open("data", "rb") as ours:
        missing = sum(theirs.read(CHUNK) != ours.read(CHUNK) for _ in range(SIZE // CHUNK)) * CHUNK
    link.cut()
    run(*CLIENTS[second]["fetch"], job, "out")
    assert missing < link.bytes < missing + CHUNK
    assert filecmp.cmp("data", "out/data", shallow=False) and os.listdir("out") == ["data"]

    link.cut()
    run(*CLIENTS[first]["fetch"], job, "out")
    assert link.bytes < CHUNK
    status = os.stat("out/data")  # a change is found even if size and time stay
    change("out/data", 100)
    os.utime("out/data", ns=(status.st_atime_ns, status.st_mtime_ns))
    for client in CLIENTS.values():
        assert (
            "another content" in subprocess.run([*client["fetch"], job, "out"], capture_output=True, text=True).stderr
        )


@both
@pytest.mark.nightly
def test_broken_connections_do_not_end_a_transfer(cluster, link, client):
    def run_with_cut(*command):
        process = link.start_until(MIB, command)
        link.cut()
        printed, errors = process.communicate()
        assert process.returncode == 0, errors
        return printed.strip()

    write_data(4 * MIB)
    run_with_cut(*client["fetch"], wait(cluster, run_with_cut(*client["submit"])), "out")
    assert filecmp.cmp("data", "out/data", shallow=False)


@both
@pytest.mark.nightly
def test_a_file_that_changes_is_not_submitted(cluster, link, client):
    write_data(SIZE)
    jobs = cluster.nexus("job", "list", "--json").count("copy-")
    process = link.start_until(MIB, client["submit"])
    change("data", 0)
    link.cut()
    assert "data has changed while it was read" in process.communicate()[1] and process.returncode
    assert cluster.nexus("job", "list", "--json").count("copy-") == jobs


@both
@pytest.mark.nightly
def test_small_files_travel_together(cluster, client):
    def count_requests():
        return sum(map(int, re.findall(r"^nexus_http_requests_total\S* (\d+)", api.read_metrics(), re.MULTILINE)))

    names = [str(number) for number in range(600)]
    os.mkdir("data")
    for name in names:
        with open(f"data/{name}", "wb") as stream:
            stream.write(os.urandom(20 + int(name)))
    job = wait(cluster, run(*client["submit"]))
    with nexus.Client() as api:
        before = count_requests()
        run(*client["fetch"], job, "out")
        assert before < count_requests() < before + 400
    assert filecmp.cmpfiles("data", "out/data", names, shallow=False)[0] == names


@both
@pytest.mark.nightly
def test_a_damaged_chunk_costs_only_its_file(cluster, client):
    os.mkdir("data")
    for name in "abc":
        with open(f"data/{name}", "wb") as stream:
            stream.write(content := os.urandom(100))
    job = wait(cluster, run(*client["submit"]))
    (stored,) = (cluster / "m1/chunks").rglob(bundle.name_of(content).hex())
    change(stored, 0)
    done = subprocess.run([*client["fetch"], job, "out"], capture_output=True, text=True)
    assert done.returncode and "cannot fetch data/c: " in done.stderr
    assert sorted(os.listdir("out/data")) == ["a", "b"]


@both
@pytest.mark.nightly
def test_a_full_disk_is_found_at_the_start(cluster, link, client):
    small = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=1m none out && exec "$@"', "sh"]
    os.mkdir("out")
    if subprocess.run([*small, "true"], capture_output=True).returncode:
        pytest.skip("this machine allows no mount namespace")
    job = make_job(cluster, 2 * MIB)
    link.cut()
    done = subprocess.run([*small, *client["fetch"], job, "out"], capture_output=True, text=True)
    assert done.returncode and re.search("need 2.00 MiB more in .*out, and its disk has 1.00 MiB free", done.stderr)
    assert link.bytes < CHUNK


def run_on_terminal(link, *command):
    """Returns what a command prints, and what it shows. It cannot end before it has shown a rate."""
    ours, theirs = pty.openpty()
    link.bytes, link.limit = 0, 15 * MIB
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=theirs, text=True)
    os.close(theirs)
    shown = b""
    with contextlib.suppress(OSError):  # the end
        while select.select([ours], [], [], 60)[0]:
            shown += os.read(ours, 4096)
            if re.search(rb"(sending|fetching).* left", shown):
                link.limit = float("inf")
    os.close(ours)
    printed = process.communicate(timeout=60)[0]
    assert process.returncode == 0, shown
    return printed, shown.decode()


@python_at_night
def test_a_terminal_gets_a_bar(cluster, link, client):
    bar = r"\r{} \[#* *\] \d+%, [\d.]+ \w+ of 20.0 MiB, [\d.]+ \w+/s, \w+ left.*{} 20.0 MiB in \w+ \([\d.]+ \w+/s\)\r\n"
    write_data(SIZE)
    printed, shown = run_on_terminal(link, *client["submit"])
    assert re.fullmatch(r"copy-\d+\n", printed)
    assert shown.startswith("\rreading [") and re.search(bar.format("sending", "sent"), shown)
    printed, shown = run_on_terminal(link, *client["fetch"], wait(cluster, printed.strip()), "out")
    assert "%" not in printed and re.search(bar.format("fetching", "fetched"), shown)
    assert max(map(len, re.split(r"\r|\033\[K", shown))) < 80
    assert run_on_terminal(link, *client["fetch"], make_job(cluster, 1000), "small")[1] == ""


def test_a_pipe_gets_few_plain_lines(capsys, monkeypatch):
    now = 0
    monkeypatch.setattr(_progress, "monotonic", lambda: now)
    progress = _progress.Progress("sending", "sent", 100 * MIB)
    for now in range(1, 41):
        if now <= 20:
            progress.count(moved=MIB)
        progress._tick()
    assert capsys.readouterr() == (
        "",
        "nexus: sending 5%, 5.00 MiB of 100 MiB, 1.00 MiB/s, 1m36s left\n"
        "nexus: sending 20%, 20.0 MiB of 100 MiB, no progress for 15s\n",
    )


def test_the_rate_does_not_count_the_time_of_reading(capsys, monkeypatch):
    now = 0
    monkeypatch.setattr(_progress, "monotonic", lambda: now)
    progress = _progress.Progress("reading", "sent", 100 * MIB)
    now = 50
    progress.count(skipped=90 * MIB)
    progress.set_verb("sending")
    now = 51
    progress.count(moved=5 * MIB)
    progress._tick()
    assert capsys.readouterr().err == "nexus: sending 95%, 95.0 MiB of 100 MiB, 5.00 MiB/s, 2s left\n"


@both
@pytest.mark.nightly
def test_memory_does_not_grow_with_the_files(cluster, client):
    def run_in_little_memory(*command):
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        printed = process.stdout.read()
        _, process.returncode, usage = os.wait4(process.pid, 0)
        assert process.returncode == 0 and usage.ru_maxrss * 1024 < 96 * MIB
        return printed.strip()

    write_data(96 * MIB)
    run_in_little_memory(*client["fetch"], wait(cluster, run_in_little_memory(*client["submit"])), "out")
    assert os.stat("out/data").st_size == 96 * MIB


def test_a_few_bytes_have_no_rate(capsys, monkeypatch):
    now = 0
    monkeypatch.setattr(_progress, "monotonic", lambda: now)
    with _progress.Progress("reading", "sent", 100 * MIB + 9) as progress:
        now = 44
        progress.count(moved=9, skipped=100 * MIB)
        progress._tick()
    shown = capsys.readouterr().err
    assert shown.endswith("nexus: sent 9 B in 44s; 100 MiB were there already\n") and "B/s" not in shown
