"""The snippets of docs/api/embedding.md that start masters and workers run as they stand.

They name hosts, port 8443 and files in /etc. So each test runs in namespaces of its own: with an /etc
whose hosts file has these names, a network of its own, and an empty home directory.
"""

import ast
import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

CLUSTER = '''from nexus.master.coordinator import MasterCoordinator, ClusterConfig
from nexus.loomnode.worker import Worker, WorkerConfig

config = ClusterConfig(cluster_name="prod_cluster", max_workers=200, enable_raft=True)
master = MasterCoordinator(config)
await master.start()

worker_cfg = WorkerConfig(worker_id="worker_01", master_endpoint="https://master:8443", gpu_count=4)
worker = Worker(worker_cfg)
await worker.start()
'''
WAN = '''config = WorkerConfig(worker_id="wan_worker_01", master_endpoint="https://master.myorg.com:8443", gpu_count=8,
                      tls_cert="/etc/loomos/certs/worker.crt", tls_key="/etc/loomos/certs/worker.key", ca_cert="/etc/loomos/certs/ca.crt",
                      nat_traversal="wireguard")
'''
DOCS = Path(__file__).parents[2] / "docs/api/embedding.md"


async def run(snippet: str, names: dict[str, Any]) -> None:
    """Runs a snippet as a notebook does: with await outside of functions."""
    result = eval(compile(snippet, "snippet", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    if result is not None:
        await result


async def cluster() -> None:
    from loomos_sdk import LoomOSClient

    names: dict[str, Any] = {}
    await run(CLUSTER, names)
    client = LoomOSClient(endpoint="https://master:8443")
    async with client:
        assert (await client.get_cluster_status()).active_workers == 1
        workers = (await client.list_workers()).workers
        assert [(one.worker.name, one.worker.resources.gpus) for one in workers] == [("worker_01", 4)]
    os.environ["LOOMOS_API_ENDPOINT"] = "https://master:8443"
    async with LoomOSClient() as client:
        job = await client.submit({"name": "hello", "command": ["true"]})
        await job.wait(timeout=20)
    assert (await names["master"].get_cluster_status()).active_workers == 1
    await names["worker"].stop()
    await names["master"].stop()


async def wan() -> None:
    from nexus.loomnode.worker import Worker, WorkerConfig
    from nexus.master.coordinator import ClusterConfig, MasterCoordinator

    names: dict[str, Any] = {"WorkerConfig": WorkerConfig}
    await run(WAN, names)
    certs = "/etc/loomos/certs"
    config = ClusterConfig("myorg", address="master.myorg.com", tls_cert=f"{certs}/master.crt",
                           tls_key=f"{certs}/master.key", ca_cert=f"{certs}/ca.crt")
    async with MasterCoordinator(config) as master, Worker(names["config"]) as worker:
        assert (await master.get_cluster_status()).active_workers == 1
        assert worker.running


def make_certificates(folder: Path) -> None:
    new = ["openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]

    def openssl(*arguments: str) -> None:
        subprocess.run(arguments, cwd=folder, check=True, capture_output=True)

    folder.mkdir(parents=True)
    openssl(*new, "-x509", "-days", "2", "-subj", "/CN=My organisation", "-keyout", "ca.key", "-out", "ca.crt")
    for name, extension in ("worker", "extendedKeyUsage=clientAuth"), ("master", "subjectAltName=DNS:master.myorg.com"):
        openssl(*new, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
        (folder / "extension").write_text(extension)
        openssl("openssl", "x509", "-req", "-in", f"{name}.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial",
                "-days", "2", "-extfile", "extension", "-out", f"{name}.crt")


@pytest.mark.parametrize("case", ["cluster", "wan"])
def test_snippets_run_as_they_stand(case: str, tmp_path: Path) -> None:
    unshare = ["unshare", "--user", "--map-root-user", "--mount", "--net"]
    if subprocess.run([*unshare, "true"], capture_output=True).returncode:
        pytest.skip("this system permits no user namespaces")
    etc = tmp_path / "etc"
    subprocess.run(["cp", "-r", "/etc", etc], capture_output=True)  # without files of root
    (etc / "hosts").write_text("127.0.0.1 localhost master master.myorg.com\n")
    make_certificates(etc / "loomos/certs")
    (tmp_path / "home").mkdir()
    unset = "NEXUS_DIR", "NEXUS_API_ENDPOINT", "NEXUS_TOKEN", "NEXUS_AUTHORITY", "NEXUS_JOIN_TOKEN", "LOOMOS_API_ENDPOINT"
    environment = {name: value for name, value in os.environ.items() if name not in unset}
    program = f'mount --bind "{etc}" /etc && ip link set lo up && exec "$@"'
    done = subprocess.run([*unshare, "sh", "-c", program, "sh", sys.executable, __file__, case], timeout=120, text=True,
                          capture_output=True, env={**environment, "HOME": str(tmp_path / "home")})
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("snippet", [CLUSTER, WAN])
def test_snippets_are_in_the_documentation(snippet: str) -> None:
    assert snippet in DOCS.read_text()


if __name__ == "__main__":
    asyncio.run({"cluster": cluster, "wan": wan}[sys.argv[1]]())
