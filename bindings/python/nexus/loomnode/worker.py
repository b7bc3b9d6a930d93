"""Starts a worker on this machine.

    worker = Worker(WorkerConfig(worker_id="worker_01", master_endpoint="https://master:8443"))
    await worker.start()
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from nexus import node
from nexus.errors import Invalid

_SIOCGIFADDR = 0x8915


@dataclass
class WorkerConfig:
    """Describes a worker."""

    worker_id: str
    """Unique in the cluster. The worker's files are in ``~/.local/share/nexus/WORKER_ID``."""
    master_endpoint: str
    """https://HOST:PORT of a master."""
    gpu_count: int | None = None
    """How many GPUs it offers. None: all that are found."""
    cpu_count: float | None = None
    memory_gb: float | None = None
    token: str | None = None
    """A join token (``nexus worker token``). Default: ``NEXUS_JOIN_TOKEN``, or the rights of this user if the
    cluster runs on this machine."""
    tls_cert: str | os.PathLike[str] | None = None
    """PEM file of a client certificate, which replaces the token."""
    tls_key: str | os.PathLike[str] | None = None
    ca_cert: str | os.PathLike[str] | None = None
    """PEM file of the authority that has signed the master's certificate."""
    nat_traversal: str | None = None
    """Workers always connect to the masters, so NAT is no obstacle. ``"wireguard"``: other workers
    reach the aggregators of this one through its WireGuard interface."""
    site: str | None = None
    specializations: Sequence[str] = ()
    """Labels without a value, shown in the list of workers."""
    labels: Mapping[str, str] = field(default_factory=dict)


def interface_address(name: str) -> str | None:
    """Returns the IPv4 address of a network interface, or None."""
    import fcntl  # Windows lacks it

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            reply = fcntl.ioctl(probe, _SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
        except OSError:
            return None
    return socket.inet_ntoa(reply[20:24])


def _wireguard_lane() -> str:
    for info in Path("/sys/class/net").glob("*/uevent"):
        address = interface_address(info.parent.name)
        if address and "DEVTYPE=wireguard" in info.read_text():
            return f"{address}:*"
    node.logger.warning("nat_traversal=\"wireguard\": this machine has no WireGuard interface with an "
                        "IPv4 address. The worker runs ranks, but no aggregators if it is behind NAT")
    return "auto"


class Worker(node.Worker):
    """A worker. ``start`` returns when it can get work; the worker ends with this program."""

    def __init__(self, config: WorkerConfig):
        if config.nat_traversal not in (None, "none", "wireguard"):
            raise Invalid(f"nat_traversal: expected None or \"wireguard\", found "
                          f"\"{config.nat_traversal}\"")
        labels = {**{name: "yes" for name in config.specializations}, **config.labels}
        memory = None if config.memory_gb is None else int(config.memory_gb * 2**30)
        super().__init__(config.worker_id, config.master_endpoint, token=config.token,
                         cpu=config.cpu_count, memory=memory, gpus=config.gpu_count,
                         site=config.site, labels=labels, certificate=config.tls_cert,
                         key=config.tls_key, authority=config.ca_cert,
                         lane=_wireguard_lane() if config.nat_traversal == "wireguard" else "auto")
        self.config = config
