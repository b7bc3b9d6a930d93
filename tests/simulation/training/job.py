"""A test double of the masters and the agents. It places, restarts and stops ranks and shards as the manual says.

gang_test and run_test simulate the real ones.
"""

import json
import signal
from dataclasses import dataclass

from training import world
from training.copies import FOLDER, Copier, order_of
from training.kernel import kernel, to_ns
from training.scenario import Machine

#: The release of the job. No rank is newer, so none waits for an upgrade.
RELEASE = 99
RESTARTS = 8
GRACE_S = 10
#: After the success of rank 0, the other ranks of an elastic job have so long.
LINGER_S = 60
EXIT_REFUSED = 78


def _tell(node, actor, kind, body):
    world.tell(node, actor.encode(), kind.encode(), json.dumps(body).encode())


class Worker:
    def __init__(self, job, machine, folder=None):
        self.machine = machine
        self.node = world.add_worker(machine.bytes_per_s, to_ns(machine.delay_s))
        self.folder = folder or job.folder / f"worker-{self.node}"
        self.is_up = True
        self.is_known = True  # the masters have not given it up
        self.cut_until = 0.0
        self.view = None
        self.process = None
        self.ready_shards = set()
        self._job = job
        kernel.mailboxes[self.node] = self._take_shard_states
        kernel.spawn(self._follow_masters)

    def _take_shard_states(self, _, states):
        shards = states.get("shards", [])
        self.ready_shards = {(shard["index"], shard["generation"]) for shard in shards if shard["ready"]}
        self._job.announce()

    def _follow_masters(self):
        while kernel.wait(lambda: self.view is not self._job.view) and self.is_up:
            kernel.sleep(max(self.cut_until - kernel.now, 0) + self.machine.delay_s + kernel.chance.uniform(0, 0.05))
            self.view = self._job.view
            own = [shard for shard in self.view["shards"] if shard.get("node") == world.key_of(self.node)]
            orders = [{"job_id": self._job.id, "index": one["index"], "generation": one["generation"]} for one in own]
            _tell(self.node, "aggregator", "shard_orders", {"shards": orders, "groups": [self.view]})
            self.tell_view()

    def tell_view(self):
        """With a cause in its view, a rank that waits for long says for whom."""
        if self.process and self.view:
            _tell(self.process.node, "contributor", "group_view", {**self.view, "waits_for": self._job.cause})

    def crash(self):
        self.is_up = False
        world.crash(self.node)
        if self.process:
            self.process.exit(-signal.SIGKILL)


@dataclass
class Shard:
    index: int
    worker: Worker | None = None
    generation: int = -1

    @property
    def node(self):
        return self.worker.node

    @property
    def is_ready(self):
        return bool(self.worker) and self.worker.is_known and (self.index, self.generation) in self.worker.ready_shards


@dataclass
class Rank:
    number: int
    worker: Worker | None = None
    attempt: int = 0
    node: int | None = None  # of its process, as the masters know it
    is_done: bool = False


class Job:
    """start_process: is called with the job and a ``Rank``. inherited: the copy from which this job resumes, if any."""

    def __init__(self, id, scenario, folder, start_process, inherited=()):
        self.id, self.scenario, self.folder = id, scenario, folder / id
        self.phase = "running"  # then "succeeded", "failed" or "cancelled"
        self.cause = ""
        self.copies, self.inherited = [], inherited
        self.ranks = [Rank(number) for number in range(len(scenario.machines))]
        self.workers = []
        self.view = None
        self._shards = [Shard(0), Shard(1)]
        self._start_process = start_process
        self._runs = 0
        if scenario.has_hub:
            self.add_worker(Machine())
        for rank, machine in zip(self.ranks, scenario.machines):
            kernel.spawn(self.add_worker, machine, rank, after=machine.joins_at_s)
            kernel.spawn(self._keep_running, rank)

    @property
    def has_ended(self):
        return self.phase != "running" and not self._runs

    # ---- views ----

    @property
    def shard_in_use(self):
        return next((shard for shard in self._shards if shard.is_ready), None)

    def _has_slow_link(self, worker):
        """Beside a hub, the second copy of an elastic job avoids a link that is much slower than another one."""
        rates = [machine.bytes_per_s for machine in self.scenario.machines]
        is_slower = all(rates) and 0 < 4 * worker.machine.bytes_per_s < max(rates)
        return is_slower and self.scenario.is_elastic and self.scenario.has_hub

    def _place_shards(self):
        for shard in self._shards:
            taken = [other.worker for other in self._shards]
            free = [worker for worker in self.workers if worker.is_known and worker not in taken]
            free = [worker for worker in free if not self._has_slow_link(worker)]
            if free and not (shard.worker and shard.worker.is_known):
                shard.worker = free[0]
                shard.generation += 1

    def _make_view(self):
        def key(name, node):
            return {} if node is None else {name: world.key_of(node)}

        def place(owner):
            return key("node", owner.worker.node if owner.worker and owner.worker.is_known else None)

        min_ranks = self.scenario.min_ranks if self.scenario.is_elastic else 0
        has_ranks = bool(min_ranks) or all(rank.node is not None or rank.is_done for rank in self.ranks)
        address = {"endpoint": "tcp://127.0.0.1:1"}
        return {
            "job_id": self.id,
            "complete": has_ranks and bool(self.shard_in_use),
            "aggregation": {"shards": 1, "quorum": min_ranks},
            "members": [
                {"rank": one.number, "attempt": one.attempt, "done": one.is_done, **key("key", one.node), **place(one)}
                for one in self.ranks
            ],
            "shards": [
                {"index": one.index, "generation": one.generation, "ready": one.is_ready, **address, **place(one)}
                for one in self._shards
                if one.worker
            ],
            "hosts": [
                {"site": f"site-{one.node}", "uplink": one.machine.bytes_per_s, **address, **key("node", one.node)}
                for one in self.workers
                if one.is_known
            ],
            "min_ranks": min_ranks,
            "oldest_release": RELEASE,
        }

    def announce(self):
        self._place_shards()
        epoch = self.view["epoch"] if self.view else 0
        view = self._make_view()
        if self.view != {**view, "epoch": epoch}:
            self.view = {**view, "epoch": epoch + 1}

    # ---- workers ----

    def add_worker(self, machine, rank=None, folder=None):
        self.workers.append(Worker(self, machine, folder))
        if rank and not rank.is_done:
            rank.worker = self.workers[-1]
        self.announce()

    def replace_worker(self, worker, seconds, keeps_disk=False):
        """Crashes a worker. The masters notice that after half of the time in which another one comes."""
        if not worker.is_up:
            return
        worker.crash()
        kernel.sleep(seconds / 2)
        worker.is_known = False
        self.announce()
        kernel.sleep(seconds / 2)
        rank = next((rank for rank in self.ranks if rank.worker is worker), None)
        self.add_worker(worker.machine, rank, worker.folder if keeps_disk else None)

    # ---- ranks ----

    def _wants(self, rank):
        is_over = self.scenario.is_elastic and rank.number and any(other.is_done for other in self.ranks)
        return self.phase == "running" and not rank.is_done and not is_over

    def _keep_running(self, rank):
        while kernel.wait(lambda: rank.worker and rank.worker.is_up) and self._wants(rank):
            self._runs += 1
            self._run(rank)
            self._runs -= 1
            kernel.sleep(kernel.chance.choice([0.1, 1, 3]))

    def _run(self, rank):
        worker = rank.worker
        process = worker.process = self._start_process(self, rank)
        rank.node = process.node
        self.announce()
        copier = Copier(self, process)
        copier.serve()
        has_succeeded = process.status == 0 and not process.is_stopped
        is_last = process.is_last or process.status == EXIT_REFUSED or rank.attempt == RESTARTS
        if worker.is_up:
            has_failed = not has_succeeded and not process.is_stopped
            copier.copy_newest(is_last and not has_succeeded, has_failed and not is_last)
        kernel.wait(lambda: worker.is_up or not worker.is_known)
        rank.node = None
        rank.is_done = has_succeeded and worker.is_up
        rank.attempt += not rank.is_done
        self.announce()
        if is_last and not rank.is_done:
            self.end("failed")
        elif all(other.is_done for other in self.ranks):
            self.end("succeeded")
        elif self.scenario.is_elastic and rank.is_done and rank.number == 0:
            self.end("succeeded", after=LINGER_S)

    def stop_process(self, process):
        """Returns when it has ended."""
        if process.status is None and not process.is_stopped:
            process.is_stopped = True
            _tell(process.node, "contributor", "task_stop", {"grace_ms": 1000 * GRACE_S})
            kernel.sleep(kernel.chance.choice([0, 0.001]))
            process.send_signal(signal.SIGTERM)
        kernel.wait(lambda: process.status is not None, GRACE_S)
        process.exit(-signal.SIGKILL)

    def end(self, phase, after=0.0):
        def stop(process):
            process.is_last = phase != "succeeded"
            if process.is_last and (process.folder / FOLDER).exists():
                (process.folder / FOLDER / "job-ends").touch()
            self.stop_process(process)

        if self.phase != "running":
            return
        self.phase = phase
        for worker in self.workers:
            if worker.process:
                kernel.spawn(stop, worker.process, after=after + worker.machine.delay_s)

    # ---- checkpoints ----

    def has_copy(self, content):
        return any(copy.content == content for copy in (*self.copies, *self.inherited))

    def add_copy(self, copy):
        self.copies = sorted([*self.copies, copy], key=lambda one: order_of(one.name))

    @property
    def newest_copy(self):
        """What ``nexus job model`` gives, or None."""
        return [None, *self.inherited, *self.copies][-1]
