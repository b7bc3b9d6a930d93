"""sandbox_bench [RUNS] [GB] - what isolation and an image add to the start of a rank, and the memory of a pull

A program prints the time at which it runs. Each row has the time from the start of its command until then. They take turns.
The peer is bubblewrap, with similar namespaces. Then a worker pulls an image with so many GB of random bytes.
"""

# ruff: noqa: S602
# The commands are those that a user would type, and have no foreign text.
from __future__ import annotations

import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

NEXUS = str(Path(os.environ["NEXUS_BUILD"], "nexus").absolute())
BUBBLEWRAP = "bwrap --unshare-user --unshare-pid --unshare-ipc --ro-bind / / --dev /dev --proc /proc --tmpfs /tmp"


def run(command: str) -> str:
    return subprocess.run(command, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def start_registry(stack: ExitStack) -> str:
    Path("registry.yaml").write_text(
        'version: 0.1\nstorage: {filesystem: {rootdirectory: images}}\nhttp: {addr: "127.0.0.1:0"}'
    )
    stack.callback(subprocess.Popen("exec docker-registry serve registry.yaml >registry.log 2>&1", shell=True).kill)
    for _ in range(100):
        time.sleep(0.2)
        if found := re.search(r"listening on ([0-9.:]+)", Path("registry.log").read_text()):
            return found[1]
    sys.exit("the registry does not start")


def push(folder: str, name: str) -> None:
    run(
        f"umoci insert --rootless --image layout:image {folder} / && rm -r {folder} && "
        f"skopeo copy --quiet --dest-tls-verify=false oci:layout:image docker://{name}"
    )


def time_start(command: str) -> float:
    began = time.time()
    output = run(command)
    if found := re.search(r"--dir \S+", command):
        run(f"{NEXUS} job watch {output} {found[0]} 2>&1")
        output = run(f"{NEXUS} job logs {output} {found[0]}").splitlines()[-1]
    return (float(output) - began) * 1e3


def count_memory(pid: str) -> int:
    """Returns the proportional set size of a process and its descendants, in bytes."""
    with suppress(OSError, TypeError):  # it has ended
        children = " ".join(file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/children")).split()
        return 1024 * int(re.search(r"Pss: *(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())[1]) + sum(
            map(count_memory, children)
        )
    return 0


def main(runs: str = "31", gigabytes: str = "5") -> None:
    with ExitStack() as stack:
        os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
        registry = start_registry(stack)
        run(
            "umoci init --layout layout && umoci new --image layout:image && mkdir small && "
            "cp --parents /bin/date $(ldd /bin/date | grep -o '/[^ ]*') small"
        )
        push("small", f"{registry}/small")
        digest = run(f"skopeo inspect --tls-verify=false --format '{{{{.Digest}}}}' docker://{registry}/small")
        for name, option in (("plain", ""), ("isolated", "--isolate")):
            run(f"{NEXUS} up --detach --port 0 --masters 1 --workers 1 --dir {name} {option}")
            stack.callback(run, f"{NEXUS} down --dir {name}")
        Path("job.yaml").write_text('{name: date, command: [/bin/date, "+%s.%N"]}')
        submit = f"{NEXUS} job submit job.yaml --dir "
        commands = {
            "by itself": "/bin/date +%s.%N",
            "bubblewrap": f"{BUBBLEWRAP} /bin/date +%s.%N",
            "job": submit + "plain",
            "isolated job": submit + "isolated",
            "cached image, by digest": f"{submit}isolated --image {registry}/small@{digest}",
            "cached image, by tag": f"{submit}isolated --image {registry}/small",
        }
        turns = [[time_start(command) for command in commands.values()] for _ in range(int(runs) + 1)][1:]
        for name, times in zip(commands, zip(*turns, strict=True), strict=True):
            print(f"{name:24} {statistics.median(times):6.1f} ms ({min(times):.1f} to {max(times):.1f})", flush=True)

        for layer in range(int(gigabytes)):
            run(
                f"mkdir large && head -c 500MB /dev/urandom >large/{layer} && head -c 500MB /dev/urandom | split -b 50kB -a 4 - large/{layer}-"
            )
            push("large", f"{registry}/large")
        if int(gigabytes):
            run("rm -r layout")
            worker, began, peak = Path("isolated/w1/node.lock").read_text().strip(), time.time(), 0
            job = subprocess.Popen(f"{submit}isolated --image {registry}/large --wait >/dev/null", shell=True)
            while job.poll() is None:
                peak = max(peak, count_memory(worker))
                time.sleep(0.1)
            assert not job.returncode
            print(
                f"a pull of {gigabytes} GB: {time.time() - began:.0f} s; the worker and its processes need {peak / 1e6:.0f} MB"
            )


if __name__ == "__main__":
    main(*sys.argv[1:])
