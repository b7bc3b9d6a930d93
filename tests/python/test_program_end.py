"""What happens to the open calls of a communicator when a Python program ends."""

import array
import sys
import time

import nexus
import nexus.communicator


def exit_with_open_calls():
    nexus.communicator._PATIENCE = 0.3
    pair = nexus.Communicator()
    pair.barrier()
    if pair.rank == 0:
        pair.send(bytearray(1 << 20), 1, async_op=True)
        pair.all_reduce(array.array("f", [1]), async_op=True)
        sys.exit(3)
    time.sleep(600)  # if this rank failed, the end of the job could stop rank 0 before its warning


def end_before_the_receive():
    nexus.communicator._PATIENCE = 0
    pair = nexus.Communicator()
    pair.barrier()
    if pair.rank == 0:
        pair.send(b"x" * (1 << 20), 1, async_op=True)
        return
    time.sleep(1)
    pair.receive(data := bytearray(1 << 20), 0)
    assert data == b"x" * len(data)


def test_sys_exit_does_not_wait_for_the_timeout(cluster):
    job = cluster.submit(exit_with_open_calls)
    assert cluster.wait(job, 100) == "failed"
    assert "no other member answers its open calls" in cluster.logs(job, 0)


def test_a_program_that_has_run_to_its_end_waits_for_its_sends(cluster):
    cluster.run(end_before_the_receive)
