"""session_bench - nexus job exec and forward, beside ssh and plain TCP

The user and the master are at one site, the worker and sshd at another. Without a link, all are on loopback.
It needs root, for sshd in a network namespace. Each figure is a median.
"""

from __future__ import annotations

import os
import pty
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path

from files_bench import start_sshd

PORT, SECONDS = 9001, 3
SITES = r"""
. tests/topologies/wan.sh
start_wan desk home
for way in up down; do set_link home $way $LINK; done
far=${LINK:+home} && far=${far:-desk}
wan_master_settings="tunnel: {bandwidth: 0}" start_masters desk
start_worker $far w1 2>/dev/null
echo "{name: serve, command: [/usr/bin/python3, $BENCH, serve]}" >"$work/job.yaml"
"$nexus" job submit "$work/job.yaml" >/dev/null 2>&1
until_true 60 "the rank" "$nexus" job exec serve-1 true
at desk /usr/bin/python3 "$BENCH" measure "$nexus" $far "$(address $far)" "$work/ssh"
"""


def serve() -> None:
    """Returns each byte until a 0, and then sends without end."""
    block = os.urandom(1 << 20)
    with socket.create_server(("", PORT)) as listener:
        while True:
            with listener.accept()[0] as connection:
                try:
                    while (key := connection.recv(1)) not in (b"", b"\0"):
                        connection.send(key)
                    while key:
                        connection.sendall(block)
                except ConnectionError:
                    pass


def time_keys(fd: int) -> float:
    times = []
    for _ in range(31):
        begun = time.perf_counter()
        os.write(fd, b"x")
        assert os.read(fd, 1) == b"x"
        times.append(time.perf_counter() - begun)
    return statistics.median(times) * 1000


def time_terminal(command: list[str]) -> float:
    pid, fd = pty.fork()
    if not pid:
        os.execvp(command[0], command)
    while b"!" not in os.read(fd, 1000):
        pass
    result = time_keys(fd)
    os.close(fd)
    os.waitpid(pid, 0)
    return result


def time_start(command: list[str]) -> float:
    begun = time.perf_counter()
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    return (time.perf_counter() - begun) * 1000


def download(host: str, port: int) -> float:
    """Returns MB/s. The first period lets TCP reach its rate."""
    room, rates = bytearray(1 << 20), []
    with socket.create_connection((host, port)) as connection:
        connection.send(b"\0")
        for _ in range(4):
            size, begun = 0, time.perf_counter()
            while time.perf_counter() < begun + SECONDS:
                size += connection.recv_into(room)
            rates.append(size / (time.perf_counter() - begun) / 1e6)
    return statistics.median(rates[1:])


def forward(command: list[str]) -> float:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        time.sleep(2)
        rate = download("127.0.0.1", PORT + 1)
        process.terminate()
    return rate


def measure(nexus: str, site: str, host: str, folder: str) -> None:
    link, inside = os.environ["LINK"] or "loopback", [nexus, "job", "exec", "serve-1", "--", "sh", "-c"]
    with start_sshd(Path(folder), host, ["nsenter", f"--net=/run/netns/{site}"]) as (_, line):
        ssh = [*line.split(), "-q", host]
        for name, run, shell, forwarder in (
            ("Nexus", inside, inside, [nexus, "job", "forward", "serve-1", str(PORT), "--port", str(PORT + 1)]),
            ("ssh", ssh, [*ssh, "-t"], [*ssh, "-N", "-L", f"{PORT + 1}:127.0.0.1:{PORT}"]),
        ):
            start = statistics.median(time_start([*run, "true"]) for _ in range(5))
            key = time_terminal([*shell, "printf !; exec cat"])
            print(f"| {link} | {name} | {start:.0f} | {key:.2f} | {forward(forwarder):.1f} |", flush=True)
    with socket.create_connection((host, PORT)) as connection:
        key = time_keys(connection.fileno())
    print(f"| {link} | plain TCP | | {key:.2f} | {download(host, PORT):.1f} |", flush=True)


def main() -> None:
    print("| link | | a command, ms | a keystroke, ms | a port, MB/s |\n| --- | --- | --- | --- | --- |", flush=True)
    for link in ("", "rate_kbit=100000 delay_ms=20 queue_kib=512"):
        subprocess.run(
            [
                "unshare",
                "-nm",
                "bash",
                "-c",
                SITES,
                "tests/topologies/sites",
                os.path.abspath(os.environ["NEXUS_BUILD"]),
            ],
            check=True,
            env={**os.environ, "WAN_INSIDE": "yes", "LINK": link, "BENCH": os.path.abspath(__file__)},
        )


if __name__ == "__main__":
    {"serve": serve, "measure": measure}[sys.argv[1]](*sys.argv[2:]) if sys.argv[1:] else main()
