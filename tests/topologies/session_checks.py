"""session_checks.py NEXUS JOB CHECK... - the checks of sessions that need more than a shell."""

import contextlib
import fcntl
import os
import pty
import select
import signal
import socket
import struct
import subprocess
import sys
import termios
from concurrent.futures import ThreadPoolExecutor

NEXUS, JOB = sys.argv[1:3]
EXEC = [NEXUS, "job", "exec", JOB, "--"]
ECHO_PORT = 9001  # there the rank returns all bytes after their end


def await_text(fd, text):
    seen = b""
    while text not in seen:
        assert select.select([fd], [], [], 60)[0], (text, seen)
        seen += os.read(fd, 4096) or sys.exit(f"no {text} in {seen}")


def terminal():
    pid, fd = pty.fork()
    if not pid:
        os.execv(NEXUS, [*EXEC, "env", "PS1=ready>", "sh"])
    await_text(fd, b"ready>")
    assert not termios.tcgetattr(fd)[3] & termios.ICANON
    fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("4H", 41, 300, 0, 0))
    os.write(fd, b"sh -c 'until stty size </dev/tty | grep 300; do sleep .1; done; echo s$((6*7)); exec sleep 600'\r")
    await_text(fd, b"41 300\r\ns42")
    os.write(fd, b"\3")
    await_text(fd, b"ready>")
    os.write(fd, b"exit $?\r")
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 130
    assert termios.tcgetattr(fd)[3] & termios.ICANON


def signals():
    """The command does not read its endless input."""
    with open("/dev/zero") as zeros:
        client = subprocess.Popen(
            [*EXEC, "sh", "-c", "trap 'exit 9' TERM; sleep 600 & echo ready; wait"], stdin=zeros, stdout=subprocess.PIPE
        )
    await_text(client.stdout.fileno(), b"ready")
    client.send_signal(signal.SIGTERM)
    assert client.wait(60) == 9


def echoes(port=ECHO_PORT):
    """More connections than channels, and one with more than a window."""

    def echo(size):
        data = os.urandom(size)
        with socket.create_connection(("127.0.0.1", port), 120) as connection:
            connection.sendall(data)
            connection.shutdown(socket.SHUT_WR)
            return connection.makefile("rb").read() == data

    with ThreadPoolExecutor(80) as pool:
        assert all(pool.map(echo, [5 << 20, *range(99)]))


@contextlib.contextmanager
def fails(text):
    try:
        yield
    except Exception as error:
        if text not in str(error):
            raise
    else:
        sys.exit(f"no error with: {text}")


def python():
    import asyncio

    import nexus

    job, data = nexus.Client().job(JOB), os.urandom(5 << 20)
    done = job.exec(["sh", "-c", "cat; echo $NEXUS_RANK >&2; exit 3"], input=data)
    assert (done.returncode, done.stdout == data, done.stderr) == (3, True, b"0\n")
    assert job.exec("true", input=data).returncode == 0
    with fails("not ended in time"):
        job.exec("sleep 600", timeout=0.1)
    with job.forward(ECHO_PORT) as local:
        echoes(local.port)

    async def ask():
        async with nexus.AsyncClient() as client:
            return await client.job(JOB).exec("echo yes")

    assert asyncio.run(ask()).stdout == b"yes\n"


def budget():
    """Tickets count also without a client."""
    import nexus

    client = nexus.Client()
    with fails("64 for one job"):
        for _ in range(200):
            client.exec_job(JOB, command=["touch", "never"])


for name in sys.argv[3:]:
    globals()[name]()
