"""What the command says about jobs on communicators."""

import array
import json
import re
import time

import nexus


def deadlock():
    with nexus.Communicator(name="pair") as pair:
        pair.receive(array.array("f", [0]), 1 - pair.rank, tag=7)


def uneven():
    data = array.array("f", bytes(400_000))
    with nexus.Communicator() as everyone:
        while True:
            time.sleep(0.3 * everyone.rank)
            everyone.all_reduce(data)


def until(read, pattern):
    end = time.monotonic() + 120
    while not re.search(pattern, text := read(), re.DOTALL):
        assert time.monotonic() < end, text
        time.sleep(0.5)
    return text


def test_a_deadlock_is_named_everywhere(cluster):
    job = cluster.submit(deadlock)
    call = r"\(no send with tag 7 yet\) in receive of communicator"
    top = until(
        lambda: cluster.nexus("job", "top", job), rf"^Rank \d has waited \w+ for rank \d {call}.*All ranks wait"
    )
    assert "ggregator" not in top and "round" not in top
    both = "".join(rf"(?=.*rank {rank}, \w+: for rank {1 - rank} {call})" for rank in (0, 1))
    assert re.search(both, top, re.DOTALL), top
    until(lambda: cluster.nexus("job", "show", job), both)
    until(lambda: cluster.logs(job, 0), rf"this rank waits.*rank 1 {call}")
    until(lambda: cluster.nexus("job", "top", job), r"IN CALLS.* (100|9\d) % +0 B/s +0 B/s")
    cluster.nexus("job", "stop", job)


def test_rates_replace_rounds(cluster):
    job = cluster.submit(uneven, aggregation={"shards": 0})
    top = until(lambda: cluster.nexus("job", "top", job), r"^Rank 1 computes most")
    assert "ggregator" not in top and "round" not in top
    end = time.monotonic() + 120
    while True:  # a worker may answer late, and a measurement may hold a pause
        profile = json.loads(cluster.nexus("job", "top", job, "--json"))
        rates = [rank[name] for rank in profile["ranks"] for name in ("sent_per_s", "received_per_s")]
        if len(rates) == 4 and min(rates) > 0:
            break
        assert time.monotonic() < end, profile
        time.sleep(0.5)
    assert profile["round_ms"] == 0
    assert max(rates) < 2e6, profile  # at most 400 kB in 0.3 s, and one call more or less in a measurement
    cluster.nexus("job", "stop", job)
