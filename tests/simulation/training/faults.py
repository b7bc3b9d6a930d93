"""The faults of scenario.py. Each runs in a thread of the cluster, and returns when it is over."""

import shutil
import signal

from training import world
from training.kernel import kernel, to_ns


def kill(process, seconds):
    """The rank restarts on its worker."""
    process.exit(-signal.SIGKILL)


def stall(process, seconds):
    """The script stands still, as in a long kernel. Its actors go on."""
    process.main.until_ns = kernel.now_ns + to_ns(seconds)
    kernel.sleep(seconds)


def freeze(process, seconds):
    """The whole process stands still, as on a machine that swaps."""
    process.is_frozen = True
    world.pause(process.node, True)
    kernel.sleep(seconds)
    process.is_frozen = False
    world.pause(process.node, False)


def cut(process, seconds):
    """The link of its machine is down."""
    process.worker.cut_until = max(process.worker.cut_until, kernel.now + seconds)
    world.cut(process.worker.node, to_ns(process.worker.cut_until))
    kernel.sleep(seconds)


def drain(process, seconds):
    """The rank is stopped, and joins again on another worker."""
    job = process.job
    rank = job.ranks[process.rank]
    job.stop_process(process)
    kernel.wait(lambda: rank.node != process.node)
    if rank.worker is process.worker and not rank.is_done:
        rank.worker = None
        job.announce()
        kernel.sleep(seconds)
        job.add_worker(process.worker.machine, rank)


def lose_worker(process, seconds):
    """The rank moves, and so does a shard of its worker."""
    process.job.replace_worker(process.worker, seconds)


def kill_nodes(process, seconds, keeps_disks=True):
    """All ranks and shards are lost."""
    for worker in process.job.workers:
        kernel.spawn(process.job.replace_worker, worker, seconds, keeps_disks)
    kernel.sleep(seconds)


def lose_disks(process, seconds):
    """Only the checkpoints on the masters are left."""
    kill_nodes(process, seconds, keeps_disks=False)


def stop(process, seconds):
    """The user stops the job, and resumes it."""
    process.job.end("cancelled")


def fail(process, seconds):
    """The rank is killed, and has no restart left. The user resumes the job."""
    process.is_last = True
    kill(process, seconds)


# ---- only for directed scenarios ----


def kill_ranks(process, seconds, strike=kill):
    """The shards go on."""
    for worker in process.job.workers:
        if worker.process and worker.process.status is None:
            strike(worker.process, seconds)


def lose_files(process, seconds):
    """The rank starts as on another worker, and no shard moves."""
    kill(process, seconds)
    shutil.rmtree(process.folder)


def lose_all_files(process, seconds):
    kill_ranks(process, seconds, lose_files)


def cut_journal(process, seconds):
    """The last two results have not reached the disk whole."""
    kill(process, seconds)
    for path in sorted(process.folder.glob("state-*/result-*"))[-2:]:
        path.write_bytes(path.read_bytes()[:-1])
