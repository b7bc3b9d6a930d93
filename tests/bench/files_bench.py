"""files_bench [GIGABYTES...] [--files N] - how fast files go into a cluster and come back

For each size (default: 0.5 and 5), in one file or in N files: a plain copy, rsync over ssh, and the four
ways of Nexus with one master and one worker. All runs on this machine, in TMPDIR, which needs five times
the size. The data is random, and is in the page cache at the start. A client's
peak memory is never below that of this program, which starts it.
"""

from __future__ import annotations

import argparse
import os
import pwd
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

CHUNK = 256 << 10
SSHD = "/usr/sbin/sshd"
BUILD = Path(os.environ.get("NEXUS_BUILD", "build/release")).absolute()
SUBMIT = "import nexus; nexus.Client().submit(nexus.Job('python', ['true']), files=['data'])"
FETCH = "import nexus; nexus.Client().job('bench-1').fetch('fetched')"


def make_data(folder: Path, size: int, count: int) -> None:
    """Writes files in which no chunk occurs twice."""
    block = os.urandom(CHUNK)
    for number in range(count):
        path = folder / str(number // 1000) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as stream:
            for at in range(0, size // count, CHUNK):
                stream.write((os.urandom(16) + block)[: min(CHUNK, size // count - at)])


def run_rank(size: int, count: int) -> None:
    print(time.time())
    shutil.rmtree("data")
    make_data(Path("result"), size, count)
    os.sync()
    print(time.time())


def check_size(folder: Path, size: int, count: int) -> None:
    found = sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
    if found != size // count * count:
        sys.exit(f"files_bench: {folder} has {found} bytes instead of {size}")


@dataclass
class Server:
    """A process that runs during several steps."""

    name: str
    pid: int
    forks: bool = False  # its children do the work

    def cpu(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return sum(map(int, fields[11 : 15 if self.forks else 13])) / os.sysconf("SC_CLK_TCK")

    def begin(self) -> float:
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")  # resets the peak
        return self.cpu()

    def peak(self) -> int:
        return int(Path(f"/proc/{self.pid}/status").read_text().split("VmHWM:")[1].split()[0]) * 1024


class Step:
    """Measures one row of the table."""

    def __init__(self, name: str, flushes: bool, size: int, servers: list[Server]):
        self._name, self._flushes, self._size = name, flushes, size
        self._servers = [(server, server.begin()) for server in servers]

    def report(self, seconds: float, cpu: float = 0, peak: int = 0) -> None:
        cpus = [("client", cpu)] * bool(peak) + [(server.name, server.cpu() - then) for server, then in self._servers]
        peaks = [("client", peak)] * bool(peak) + [
            (server.name, server.peak()) for server, _ in self._servers if not server.forks
        ]
        print(
            f"| {self._name} | {'yes' if self._flushes else 'no'} | {seconds:.2f} | "
            f"{self._size / 1e6 / seconds:.0f} | "
            f"{', '.join(f'{name} {value * 1e9 / self._size:.1f}' for name, value in cpus)} | "
            f"{', '.join(f'{name} {value / 1e6:.0f}' for name, value in peaks)} |",
            flush=True,
        )

    def run(self, *command: str | Path) -> None:
        os.sync()  # of earlier steps
        with tempfile.TemporaryFile() as printed:
            begun = time.perf_counter()
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=printed, stderr=printed)
            _, status, usage = os.wait4(process.pid, 0)
            seconds = time.perf_counter() - begun
            process.returncode = os.waitstatus_to_exitcode(status)
            if status:
                printed.seek(0)
                sys.exit(f"files_bench: {self._name} has failed: {printed.read().decode()}")
        time.sleep(0.2)  # sshd collects its child
        self.report(seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024)


@contextmanager
def start_sshd(folder: Path, host: str = "127.0.0.1", enter: Sequence[str] = ()) -> Iterator[tuple[Server, str]]:
    """Runs an sshd that knows one new key. Yields it and the command that connects to it."""
    folder.mkdir()
    for key in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / key], check=True)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (folder / "known").write_text(f"[{host}]:{port} {(folder / 'host.pub').read_text()}")
    (folder / "config").write_text(
        f"ListenAddress {host}:{port}\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\n"
        f"AllowUsers {pwd.getpwuid(os.getuid()).pw_name}\nAuthenticationMethods publickey\nPermitOpen 127.0.0.1:*\n"
        f"StrictModes no\nPidFile none\nSetEnv HOME={folder}\n"
    )  # the user's .bashrc would take time
    if os.getuid() == 0:
        os.makedirs("/run/sshd", 0o755, exist_ok=True)  # sshd needs this empty folder
    with subprocess.Popen([*enter, SSHD, "-D", "-f", folder / "config", "-E", folder / "log"]) as sshd:
        try:
            while not (folder / "log").exists() or "listening" not in (folder / "log").read_text():
                if sshd.poll() is not None:
                    sys.exit(f"files_bench: sshd has ended: {(folder / 'log').read_text()}")
                time.sleep(0.05)
            yield (
                Server("sshd", sshd.pid, forks=True),
                (
                    f"ssh -F none -p {port} -i {folder}/user -o IdentitiesOnly=yes -o IdentityAgent=none -o BatchMode=yes "
                    f"-o UserKnownHostsFile={folder}/known"
                ),
            )
        finally:
            sshd.terminate()


def measure_peers(work: Path, size: int, count: int) -> None:
    Step("cp, sync", True, size, []).run("sh", "-c", "cp -r --reflink=never data copy && sync -f copy")
    shutil.rmtree("copy")
    with start_sshd(work / "ssh") as (sshd, ssh):
        there, back = ["data/", f"127.0.0.1:{work}/copy"], [f"127.0.0.1:{work}/data/", "copy"]
        for name, flushes, arguments in (
            ("rsync over ssh, there", False, ["-e", ssh, *there]),
            ("rsync --fsync over ssh, there", True, ["--fsync", "-e", ssh, *there]),
            ("rsync over ssh with AES-GCM, there", False, ["-e", f"{ssh} -c aes128-gcm@openssh.com", *there]),
            ("rsync over ssh, back", False, ["-e", ssh, *back]),
        ):
            Step(name, flushes, size, [sshd]).run("rsync", "-a", *arguments)
            check_size(Path("copy"), size, count)
            shutil.rmtree("copy")


def nexus(*arguments: str) -> str:
    done = subprocess.run([BUILD / "nexus", *arguments], text=True, capture_output=True)
    if done.returncode:
        sys.exit(f"files_bench: nexus {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def start_cluster(folder: Path) -> Iterator[tuple[Server, Server]]:
    """Runs a master and a drained worker, so that no file goes on to the worker during a submission."""
    os.environ["NEXUS_DIR"] = str(folder)
    nexus("up", "--detach", "--port", "0", "--masters", "1", "--workers", "1")
    try:
        nexus("worker", "drain", "w1")
        master, worker = (int((folder / name / "node.lock").read_text()) for name in ("m1", "w1"))
        yield Server("master", master), Server("worker", worker)
    finally:
        nexus("down")
        shutil.rmtree(folder)


def measure_job(size: int, count: int, servers: list[Server]) -> None:
    """Lets the job run. Its rank prints when it starts and when it ends."""
    os.sync()
    step, begun = Step("master to worker", False, size, servers), time.time()
    nexus("worker", "undrain", "w1")
    with subprocess.Popen(
        [BUILD / "nexus", "job", "logs", "bench-1", "--follow"],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as logs:
        assert logs.stdout
        step.report(float(logs.stdout.readline()) - begun)
        step = Step("outputs to master", True, size, servers)
        ended = float(logs.stdout.readline())
        nexus("job", "watch", "bench-1")
        step.report(time.time() - ended)


def measure_nexus(work: Path, size: int, count: int) -> None:
    command, python = BUILD / "nexus", sys.executable
    os.environ["XDG_CACHE_HOME"] = str(work / "user-cache")
    with start_cluster(work / "cluster") as (master, _):
        Step("Python: submit", True, size, [master]).run(python, "-c", SUBMIT)
    shutil.rmtree(work / "user-cache", ignore_errors=True)  # the command must hash the data, too
    shutil.copy(__file__, "rank.py")
    Path("job.yaml").write_text(
        f"name: bench\ncommand: [{python}, -u, rank.py, --rank, '{size}', '{count}']\n"
        "files: [rank.py, data]\noutputs: [result]\nrestart: {attempts: 0}\n"
    )
    with start_cluster(work / "cluster") as (master, worker):
        Step("nexus job submit", True, size, [master]).run(command, "job", "submit", "job.yaml")
        Step("nexus job submit, again", False, size, [master]).run(command, "job", "submit", "job.yaml")
        nexus("job", "stop", "bench-2")
        shutil.rmtree("data")
        measure_job(size, count, [master, worker])
        for name, *fetch in (
            ("nexus job fetch", str(command), "job", "fetch", "bench-1", "fetched"),
            ("Python: fetch", python, "-c", FETCH),
        ):
            Step(name, False, size, [master]).run(*fetch)
            Step(f"{name}, again", False, size, [master]).run(*fetch)
            check_size(Path("fetched"), size, count)
            shutil.rmtree("fetched")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("gigabytes", type=float, nargs="*", default=[0.5, 5])
    parser.add_argument("--files", type=int, default=1)
    options = parser.parse_args()
    if not shutil.which("rsync") or not os.path.exists(SSHD):
        sys.exit("files_bench: rsync or sshd is missing; cmake/packages bench installs them")
    os.environ["PYTHONPATH"] = str(BUILD / "python")
    for gigabytes in options.gigabytes:
        size = int(gigabytes * 1e9)
        print(
            f"\n{gigabytes:g} GB in {options.files} file{'s' * (options.files != 1)}\n\n"
            "| way | flushes to disk | seconds | MB/s | processor seconds per GB | peak memory, MB |\n"
            "| --- | --- | --- | --- | --- | --- |",
            flush=True,
        )
        with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
            os.chdir(folder)
            make_data(Path("data"), size, options.files)
            measure_peers(Path(folder), size, options.files)
            measure_nexus(Path(folder), size, options.files)
            os.chdir("/")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--rank"]:
        run_rank(int(sys.argv[2]), int(sys.argv[3]))
    else:
        main()
