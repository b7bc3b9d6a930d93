"""Controls a cluster with the Python client."""

import asyncio
from pathlib import Path

import nexus
from nexus import AsyncClient, Client, Job, JobFailed

Path("write.py").write_text("import os; print('rank', os.environ['NEXUS_RANK']); open('model.txt', 'w').write('42')")
with Client() as cluster:
    job = cluster.submit(
        Job(
            "write",
            ["python3", "write.py"],
            ranks=2,
            cpu=0.1,
            memory="256MiB",
            files=["write.py"],
            outputs=["model.txt"],
        )
    )
    print(*(line.strip() for line in job.logs(rank=1, follow=True)))
    job.wait(timeout=300)
    print("fetched", *(Path(path).read_text() for path in job.fetch("results")))
    print(job.detail().job.phase, *(one.worker.name for one in cluster.list_workers().workers))

    try:
        cluster.submit(
            {"name": "fail", "command": ["false"], "resources": {"cpu": 0.1}, "restart": {"attempts": 0}}
        ).wait()
    except JobFailed as error:
        print("failed on rank", error.rank)

    version = cluster.put_entry("runs/17", b"ready").version
    print(cluster.get_entry("runs/17").data.decode(), cluster.get_entry("runs/17").version == version)
    try:
        cluster.get_entry("runs/18")
    except nexus.NotFound:
        print("not found")


async def main():
    async with AsyncClient() as cluster:
        job = await cluster.submit(Job("async", ["echo", "hello from asyncio"], cpu=0.1))
        async for line in job.logs(follow=True):
            print(line, end="")
        await job.wait()


asyncio.run(main())
