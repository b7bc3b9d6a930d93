"""The coordinator of an elastic job, with real ranks and aggregators."""

from __future__ import annotations

import os
import time
from pathlib import Path

import numpy
import pytest
from conftest import Cluster

import nexus
from nexus.elastic import Coordinator, Pace, Round

BATCHES, PASSES, FRAGMENTS = 300, 2, 2


class Loop:
    """Training a batch adds 1 to its own element of each fragment, so the base shows which batches it contains."""

    def __init__(self, group: nexus.Group) -> None:
        self.group = group
        self.coordinator = coordinator = Coordinator(group, model=7, seed=100 + group.rank, fragments=FRAGMENTS)
        self.base = numpy.zeros((FRAGMENTS, PASSES * BATCHES), "float32")
        self.flying: list[tuple[Round, numpy.ndarray, nexus.Call[nexus.Merged]]] = []
        status = coordinator.status()
        while not status.timeline:
            if status.is_founder:
                with pytest.raises(nexus.Corrupt, match="saved position is damaged"):
                    coordinator.begin_timeline(b"no position")
                self.read(coordinator.begin_timeline(None), create=True)
                coordinator.publish_timeline()
            status = coordinator.wait(1)
        self.timeline = status.timeline
        self.read(self.timeline, create=False)
        self.model = self.base.copy()
        coordinator.train(True)
        coordinator.propose(Pace(every=20, waits=False, learning_rate=1, momentum=0))

    def read(self, timeline: int, create: bool) -> None:
        for fragment in range(FRAGMENTS):
            self.group.base(self.base[fragment], name=f"f{fragment}", timeline=timeline, create=create)

    def merge(self) -> None:
        for flight in [flight for flight in self.flying if flight[2].done()]:
            round, sent, call = flight
            merged = call.wait()
            self.model[round.fragment] += self.base[round.fragment] - sent
            self.coordinator.sent(round, not merged.rejected, merged.late)
            self.flying = [other for other in self.flying if other is not flight]
        while due := self.coordinator.next_round():
            assert self.group.rank in due.expected and due.grace > 0
            sent = self.model[due.fragment].copy()
            call = self.group.merge(
                self.base[due.fragment],
                sent,
                name=f"f{due.fragment}",
                learning_rate=due.learning_rate,
                momentum=due.momentum,
                weight=self.coordinator.send(due),
                codec="none",
                timeline=self.timeline,
                round=due.number,
                grace=due.grace,
                expected=due.expected,
            )
            self.flying.append((due, sent, call))

    def run_pass(self, number: int, poll_s: float = 0.005) -> None:
        """Trains one pass. An idle rank checks its merges every `poll_s` seconds."""
        self.coordinator.begin_pass(number, BATCHES, b"from %d" % self.group.rank)
        while (status := self.coordinator.status()).passes <= number or not status.merged:
            if lease := self.coordinator.next_lease():
                if (self.group.rank, self.group.attempt, number) == (1, 0, 0):
                    os._exit(1)  # with this lease
                if (number, lease.start) == (0, 0):  # near the end of a pass, another rank may take a lease over
                    with pytest.raises(nexus.Invalid, match="expected at most"):
                        self.coordinator.trained(lease, lease.stop - lease.start + 1)
                self.model[:, lease.origin * BATCHES :][:, lease.start : lease.stop] += 1
                self.coordinator.trained(lease, lease.stop - lease.start)
            else:
                self.coordinator.wait(poll_s)
            self.merge()


def train_two_passes() -> None:
    group = nexus.join()
    with pytest.raises(nexus.Invalid, match="fragments: expected a number from 1 to 64, found 65"):
        Coordinator(group, model=7, seed=0, fragments=65)
    loop = Loop(group)
    with pytest.raises(nexus.Exists):
        Coordinator(group, model=7, seed=0, fragments=FRAGMENTS)
    with pytest.raises(nexus.Invalid, match="size of the note"):
        loop.coordinator.begin_pass(0, BATCHES, bytes(65537))
    for number in range(PASSES):
        loop.run_pass(number)
    status = loop.coordinator.status()
    assert (status.passes, status.progress, status.note_pass) == (PASSES, PASSES * BATCHES, PASSES - 1)
    assert status.note in (b"from 0", b"from 1") and status.seed in (100, 101)
    deadline = time.monotonic() + 120
    while (loop.base > 0).sum() < FRAGMENTS * (PASSES * BATCHES - loop.coordinator.status().dropped):
        # On a busy machine, the other rank can be late in the closing cycle.
        assert time.monotonic() < deadline, "the base lacks batches"
        loop.coordinator.request_cycle()
        while not loop.coordinator.wait(0.005).merged:
            loop.merge()
    loop.coordinator.close()
    with pytest.raises(nexus.Invalid, match="has another model than the other ranks"):
        Coordinator(group, model=8, seed=0, fragments=FRAGMENTS)


def test_each_batch_reaches_the_base_although_a_rank_is_lost(cluster: Cluster) -> None:
    job = cluster.submit(train_two_passes, gang={"min": 2, "max": 2, "elastic": True}, restart={"attempts": 1})
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0) + cluster.logs(job, 1)
    assert "Traceback" not in cluster.logs(job, 0) + cluster.logs(job, 1)


def count_batches_of_a_cycle() -> None:
    coordinator = Coordinator(nexus.join(), model=7, seed=1, fragments=1, width=3)
    while not coordinator.wait(1).is_founder:
        pass
    coordinator.begin_timeline(None)
    coordinator.publish_timeline()
    assert coordinator.status().timeline
    coordinator.train(True)
    coordinator.propose(Pace(every=2, waits=False, learning_rate=1, momentum=0))
    coordinator.begin_pass(0, 0, b"a stream")
    while not coordinator.wait(1).is_leader:
        pass
    coordinator.trained(None, 5)
    assert not coordinator.next_round()
    coordinator.trained(None, 1)
    while not (due := coordinator.next_round()):
        coordinator.wait(1)
    print("weight", coordinator.send(due))


def test_the_batches_of_all_processes_are_one_step(cluster: Cluster) -> None:
    assert "weight 6" in cluster.run(count_batches_of_a_cycle, ranks=1, gang={"min": 1, "max": 1, "elastic": True})[0]


def train_among_many(folder: str) -> None:
    group = nexus.join()
    loop = Loop(group)
    print("trains in attempt", group.attempt)
    while not Path(folder, "go").exists():
        time.sleep(0.2)
    for number in range(PASSES):
        # With the default of 5 ms, 36 idle ranks leave the master and the aggregators too little CPU time.
        loop.run_pass(number, poll_s=0.1)
    print("merged", (loop.base > 0).sum() // FRAGMENTS + loop.coordinator.status().dropped)
    loop.coordinator.close()


@pytest.mark.nightly
def test_workers_of_a_large_job_follow_the_changes_of_its_view(tmp_path: Path) -> None:
    """With more than 32 workers, the leader sends only what has changed. The aggregators must learn of each new attempt that way."""
    cluster, ranks, killed = Cluster(tmp_path / "nexus"), 36, (5, 17, 35)
    cluster.nexus(
        "up",
        "--port",
        "0",
        "--masters",
        "1",
        "--workers",
        str(ranks),
        "--sites",
        "3",
        "--cpu",
        "0.25",
        "--detach",
        "--dir",
        str(cluster),
    )
    try:
        job = cluster.submit(
            train_among_many,
            str(tmp_path),
            gang={"min": 2, "max": ranks, "elastic": True},
            across_sites=True,
            restart={"attempts": 10},
        )
        for rank in range(ranks):
            cluster.wait_for(job, rank, "trains")
        for rank in killed:
            cluster.kill(job, rank)
            cluster.wait_for(job, rank, "trains in attempt 1")
        (tmp_path / "go").touch()
        assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
        for rank in (0, *killed):
            assert f"merged {PASSES * BATCHES}\n" in cluster.logs(job, rank)
    finally:
        cluster.nexus("down", "--dir", str(cluster), check=False)
