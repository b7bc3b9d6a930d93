"""Four machines: m0 for servers, and m1 to m3 for learners. Each is a network namespace on a bridge, without any other route."""

import contextlib
import os
import re
import signal
import subprocess
import time
from pathlib import Path

LEARNERS = (1, 2, 3)
START_SECONDS = 120  # for each stage of a start


def shell(commands):
    subprocess.run(["sh", "-ec", commands], check=True)


def until(condition, seconds):
    """Returns the condition's first true value, or its last one."""
    end = time.time() + seconds
    while not (value := condition()) and time.time() < end:
        time.sleep(0.1)
    return value


def need(what, condition):
    if not (value := until(condition, START_SECONDS)):
        raise TimeoutError(f"no sign of {what} after {START_SECONDS} s")
    return value


class Machines:
    """The caller must be process 1 of its own namespaces. Then all that it starts ends with it.

    folder: all machines share it, as their home. mbit: of each machine's link in each direction; 0: no limit.
    """

    def __init__(self, folder, mbit, environment):
        assert os.getpid() == 1
        self.folder, self._holders = folder, []
        self.environment = {**environment, "HOME": str(folder), "TMPDIR": f"{folder}/t"}
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.77.0.1{n} m{n}\n" for n in range(4)))
        shell(
            f"mount --bind {folder}/hosts /etc/hosts; mount --bind /dev/null /etc/resolv.conf; mount -t tmpfs none /dev/shm;"
            "ip link add switch type bridge; ip link set switch up"
        )
        for n in range(4):
            setup = f"hostname m{n}; mkdir -p {folder}/t/{n}; mount --bind {folder}/t/{n} {folder}/t; echo; exec sleep infinity"
            holder = subprocess.Popen(
                ["unshare", "--net", "--uts", "--mount", "sh", "-ec", setup], stdout=subprocess.PIPE
            )
            holder.stdout.readline()
            self._holders.append(holder.pid)
            inside, limit = f"nsenter -t {holder.pid} -n", f"root tbf rate {mbit}mbit burst 128kb latency 50ms"
            shell(
                f"ip link add port{n} type veth peer name eth0 netns {holder.pid}; ip link set port{n} master switch up;"
                f"{inside} sh -ec 'ip link set lo up; ip addr add 10.77.0.1{n}/24 dev eth0; ip link set eth0 up'"
            )
            if mbit:
                shell(f"tc qdisc add dev port{n} {limit}; {inside} tc qdisc add dev eth0 {limit}")

    def start(self, machine, *command):
        """The command gets a session of its own, because the kernel may divide the cores among sessions."""
        with open(self.folder / f"m{machine}.log", "a") as log:
            return subprocess.Popen(
                ["nsenter", "-t", str(self._holders[machine]), "-n", "-u", "-m", f"--wdns={self.folder}", *command],
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def find(self, machine, pattern):
        """Searches the output of a machine."""
        return re.search(pattern, (self.folder / f"m{machine}.log").read_text(errors="replace"))

    def freeze(self, machine):
        """Its processes stop and its link is cut, so nobody gets a reset."""
        shell(f"ip link set port{machine} nomaster")
        network = os.readlink(f"/proc/{self._holders[machine]}/ns/net")
        for path in Path("/proc").glob("[0-9]*/ns/net"):
            with contextlib.suppress(OSError):
                if os.readlink(path) == network:
                    os.kill(int(path.parts[2]), signal.SIGSTOP)

    def _read_all(self, name):
        for path in Path("/proc").glob(f"[0-9]*/{name}"):
            with contextlib.suppress(OSError):
                if path.parts[2] != "1":
                    yield path.read_text()

    def read_processor_seconds(self):
        ticks = sum(int(field) for text in self._read_all("stat") for field in text.rpartition(")")[2].split()[11:15])
        return ticks / os.sysconf("SC_CLK_TCK")

    def read_memory_bytes(self):
        """Pages of files do not count, and shared pages count once."""
        return 1024 * sum(map(int, re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", "".join(self._read_all("smaps_rollup")))))

    def read_sent_bytes(self):
        return sum(map(int, re.findall(r"port\d: *(\d+)", Path("/proc/net/dev").read_text())))
