"""How each system is started. The scripts learn_*.py have the rest of its settings."""

import json
import os
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from rivals.machines import LEARNERS, Machines, need


def will_vanish(machines):
    """Only then the rivals get short timeouts. Otherwise they have their defaults, which a slow link or a large model does not exceed."""
    return "vanish" in json.loads(machines.environment["RIVALS"])["scenarios"]


def start_nexus(machines, ranks):
    nexus = os.path.abspath(os.environ["NEXUS_BUILD"] + "/nexus")
    machines.start(0, nexus, "master", "--new", "10.77.0.10")
    token = need("the master", lambda: machines.find(0, r"nexus-join-\S+"))[0]
    for n in LEARNERS:
        machines.start(
            n, nexus, "worker", "--master", "https://10.77.0.10:7443", "--token", token, "--cpu", "1", "--name", f"w{n}"
        )
    need("the workers", lambda: all(machines.find(n, "ready for work") for n in LEARNERS))
    variables = [f"--env={name}={machines.environment[name]}" for name in ("PATH", "OMP_NUM_THREADS", "RIVALS")]
    machines.start(
        0, nexus, "job", "submit", "learn_nexus.py", "--name", "job", "--files", "work.py", "--ranks", ranks, *variables
    ).wait()
    machines.start(0, nexus, "job", "logs", "job-1", "--follow")


def start_torchft(machines):
    machines.start(0, "torchft_lighthouse", "--min_replicas", "1", "--join_timeout_ms", "10000")
    need("the lighthouse", lambda: machines.find(0, "listening on"))
    machines.environment["TORCHFT_LIGHTHOUSE"] = "http://m0:29510"
    for n in LEARNERS:
        machines.start(
            n,
            "torchrun",
            "--nnodes=1",
            "--nproc-per-node=1",
            "--max-restarts=10",
            f"--master-addr=m{n}",
            "--master-port=29600",
            "learn_torchft.py",
        )


def start_torchrun(machines):
    # If the rendezvous and the ranks share a store, restarted ranks may find stale addresses in it.
    machines.environment["TORCH_DISABLE_SHARE_RDZV_TCP_STORE"] = "1"
    short = (
        ["--rdzv-conf=last_call_timeout=5,keep_alive_interval=2"] if will_vanish(machines) else []
    )  # defaults: 30 and 5
    for n in LEARNERS:
        machines.start(
            n,
            "torchrun",
            "--nnodes=2:3",
            "--nproc-per-node=1",
            "--max-restarts=10",
            "--rdzv-backend=c10d",
            "--rdzv-id=job",
            "--rdzv-endpoint=m1:29400",
            *short,
            "learn_torchrun.py",
        )


def start_ray(machines):
    machines.environment.update(RAY_USAGE_STATS_ENABLED="0", RAY_TMPDIR=machines.environment["TMPDIR"])
    if will_vanish(machines):  # defaults: 3000, 10000 and 5
        machines.environment.update(
            RAY_health_check_period_ms="1000",
            RAY_health_check_timeout_ms="2000",
            RAY_health_check_failure_threshold="3",
        )
    machines.start(0, "ray", "get-auth-token", "--generate").wait()
    ray = "ray", "start", "--disable-usage-stats", "--object-store-memory=200000000"
    head = machines.start(
        0, *ray, "--head", "--node-ip-address=10.77.0.10", "--num-cpus=0", "--include-dashboard=false"
    )
    need("the head", lambda: head.poll() == 0)
    nodes = [
        machines.start(n, *ray, "--address=10.77.0.10:6379", f"--node-ip-address=10.77.0.1{n}", "--num-cpus=1")
        for n in LEARNERS
    ]
    need("the nodes", lambda: all(node.poll() == 0 for node in nodes))
    machines.start(0, "python", "learn_ray.py")


def start_limit(machines, *arguments):
    for n in LEARNERS:
        machines.start(n, "python", "learn_limit.py", *arguments)


class System(NamedTuple):
    """merges: the learners get each other's steps. Otherwise all steps count as useful, and no machine vanishes."""

    title: str
    start: Callable[[Machines], None]
    merges: bool = True


SYSTEMS = {
    "fixed": System("Nexus, fixed", partial(start_nexus, ranks="3")),
    "elastic": System("Nexus, elastic", partial(start_nexus, ranks="1:3")),
    "torchft": System("torchft", start_torchft),
    "torchrun": System("torchrun", start_torchrun),
    "ray": System("Ray Train", start_ray),
    "tcp": System("limit: bare TCP", lambda machines: start_limit(machines, "tcp"), merges=False),
    "alone": System("limit: no exchange", start_limit, merges=False),
}
