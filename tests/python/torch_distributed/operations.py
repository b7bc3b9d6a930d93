"""Operations, errors and the store of the backend, and the communicator below it."""

import array
import os
import re
from datetime import timedelta
from pathlib import Path
from unittest import mock

import numpy
import pytest
import torch
import torch.distributed as dist

import nexus

SOON = timedelta(milliseconds=50)


def full(value, count=2, dtype=torch.float32):
    return torch.full((count,), value, dtype=dtype)


def uses_master_port():
    """Returns whether a socket of this process listens on it, or is connected to it."""
    own, port = (
        {os.path.realpath(path).rpartition("/")[2] for path in Path("/proc/self/fd").iterdir()},
        os.environ["MASTER_PORT"],
    )
    rows = [
        line.split() for table in Path("/proc/self/net").glob("tcp*") for line in table.read_text().splitlines()[1:]
    ]
    return any(f"socket:[{row[9]}]" in own and f"{int(port):04X}" in (row[1][-4:], row[2][-4:]) for row in rows)


def check_no_port_is_open():
    assert not uses_master_port()


def check_communicator():
    rank = nexus.join().rank
    if rank == 2:
        return
    with nexus.Communicator([3, 0, 1], name="three") as three:
        assert (three.rank, three.size) == ({3: 0, 0: 1, 1: 2}[rank], 3)
        x = numpy.full(5, rank, numpy.int16)
        assert three.all_reduce(x, "sum") is x and x.tolist() == [4] * 5
        assert three.all_reduce(numpy.array([1j * rank]), "sum").tolist() == [4j]
        assert three.all_gather(numpy.zeros(3, numpy.uint32), numpy.uint32([rank])).tolist() == [3, 0, 1]
        texts = [bytearray(3), bytearray(0), bytearray(1)]
        assert three.all_gather(texts, b"x" * rank, async_op=True).wait() == [b"xxx", b"", b"x"]
        assert three.reduce_scatter(array.array("d", [0]), array.array("d", [0, 1, 2]), "sum")[0] == 3 * three.rank
        got = three.all_to_all(numpy.zeros(3 * three.rank), numpy.full(3, float(rank)), [three.rank] * 3, [0, 1, 2])
        assert got.tolist() == [value for value in (3, 0, 1) for _ in range(three.rank)]
        for wrong, text in (
            (lambda: three.broadcast(x, 3), "root: expected a number from 0 to 2, found 3"),
            (lambda: three.send(x, 0, 2**32), "tag"),
            (lambda: three.all_gather(numpy.zeros(3), numpy.zeros(2)), "has 2 elements, but"),
            (lambda: three.all_gather(numpy.zeros(4), numpy.zeros(1)), "into 3 equal parts"),
            (lambda: three.all_gather(numpy.zeros(15), x), "one type, found int16 and float64"),
            (lambda: three.all_to_all(x, x, [1, 1, 1], [1, 1, 3]), "add up to its 5 elements"),
            (lambda: three.all_reduce(numpy.zeros(1, numpy.uint64)), "cannot compute the mean"),
            (lambda: three.receive(b"abc"), "read-only"),
        ):
            with pytest.raises(nexus.Invalid, match=text):
                wrong()
        three.barrier()
        never = three.receive(x, three.rank, tag=9, async_op=True)  # one from others fails when they leave
    with pytest.raises(nexus.Cancelled):
        never.wait()
    with pytest.raises(nexus.Cancelled, match="closed"):
        three.barrier()


def check_messages():
    rank, x = dist.get_rank(), full(0)
    if rank == 0:
        senders = [(dist.recv(x, tag=5), x[0].item()) for _ in range(3)]
        assert sorted(senders) == [(1, 1), (2, 2), (3, 3)]
        works = [dist.isend(full(tag, 300_000), 3, tag=tag) for tag in (1, 2)]
        assert all(work.wait() for work in works)
    else:
        dist.send(full(rank), 0, tag=5)
    if rank == 3:
        for tag in (2, 1):
            large = full(0, 300_000)
            assert dist.recv(large, 0, tag=tag) == 0 and large.eq(tag).all()
    for work in dist.batch_isend_irecv(
        [dist.P2POp(dist.isend, full(rank), (rank + 1) % 4), dist.P2POp(dist.irecv, x, (rank - 1) % 4)]
    ):
        work.wait()
    assert x.eq((rank - 1) % 4).all()


def check_objects():
    rank, pair = dist.get_rank(), dist.new_group([1, 3])
    objects = [None] * 4
    dist.all_gather_object(objects, "x" * rank)
    assert objects == ["", "x", "xx", "xxx"]
    dist.gather_object({rank}, objects if rank == 2 else None, 2)
    assert rank != 2 or objects == [{0}, {1}, {2}, {3}]
    one = [None]
    dist.scatter_object_list(one, list("abcd") if rank == 1 else [None] * 4, 1)
    assert one == ["abcd"[rank]]
    if rank in (1, 3):
        dist.broadcast_object_list(one, 3, pair)
        assert one == ["d"]
    if rank < 2 and hasattr(dist, "send_object_list"):
        dist.recv_object_list(one, 0) if rank else dist.send_object_list(["sent"], 1)
        assert not rank or one == ["sent"]


def check_lists_and_sparse_tensors():
    rank = dist.get_rank()
    tensors = [full(rank, count) for count in range(100)]
    dist.all_reduce_coalesced(tensors)
    assert all(tensor.eq(6).all() for tensor in tensors)
    outputs = [[full(9, 1), full(9, 3)] for _ in range(4)]
    dist.all_gather_coalesced(outputs, [full(rank, 1), full(-rank, 3)])
    assert [torch.cat(parts).tolist() for parts in outputs] == [[r, -r, -r, -r] for r in range(4)]
    dense = [torch.arange(12.0).view(6, 2) * (torch.arange(6) < 2 * r).view(6, 1) for r in range(4)]
    sparse = [dense[rank].to_sparse(1), dense[3 - rank].to_sparse(2)]
    works = [dist.all_reduce(tensor, async_op=True) for tensor in sparse]
    dist.all_reduce(tensors[1])
    assert all(work.wait() and torch.equal(tensor.to_dense(), sum(dense)) for work, tensor in zip(works, sparse))


def check_coalescing():
    rank, group = dist.get_rank(), dist.group.WORLD
    outputs = [full(0, 4), full(0, 8)]
    with dist._coalescing_manager(group, async_ops=True) as manager:
        dist.all_gather_into_tensor(outputs[0], full(rank, 1))
        dist.all_gather_into_tensor(outputs[1], full(rank, 2))
    manager.wait()
    assert torch.cat(outputs).tolist() == [0, 1, 2, 3, 0, 0, 1, 1, 2, 2, 3, 3]
    parts = [full(0, 1), full(0, 2)]
    with dist._coalescing_manager(group, torch.device("cpu")):
        for part, whole in zip(parts, outputs):
            dist.reduce_scatter_tensor(part, whole)
    assert torch.cat(parts).eq(4 * rank).all()
    eight = torch.tensor([rank]).to(torch.float8_e4m3fn)
    dist.broadcast(eight, 2)
    assert eight.item() == 2


def check_subgroups():
    rank = dist.get_rank()
    groups = [
        (dist.new_subgroups(2)[0] if torch.__version__ >= "2" else None, [rank & 2, rank | 1]),
        (
            dist.new_subgroups_by_enumeration([[0, 2], [1, 3]])[0] if torch.__version__ >= "2" else None,
            [rank & 1, rank | 2],
        ),
        (dist.new_group([3, 2, 1, 0]), [0, 1, 2, 3]),
    ]
    if torch.__version__ >= "2":
        groups.append((dist.new_group([2, 0, 3, 1], sort_ranks=False), [2, 0, 3, 1]))
        if rank:
            groups.append((dist.new_group([1, 2, 3], use_local_synchronization=True), [1, 2, 3]))
    for group, ranks in groups:
        if group:
            gathered = [full(9, 1) for _ in ranks]
            dist.all_gather(gathered, full(rank, 1), group)
            assert torch.cat(gathered).tolist() == ranks and dist.get_rank(group) == ranks.index(rank)
            dist.destroy_process_group(group)


def check_split_group():
    """torch splits only a group that is bound to a GPU. A test double stands for the GPU."""
    rank, gpu = dist.get_rank(), torch.device("cuda:0")
    with mock.patch.multiple(
        torch.accelerator, is_available=lambda: True, current_accelerator=lambda: gpu, device_count=lambda: 1
    ):
        dist.destroy_process_group()
        dist.init_process_group("nexus", device_id=gpu)
        made = [dist.split_group(split_ranks=[[0, 3], [1]]), dist.new_group([0, 3])]
    assert isinstance(made[0], dist.ProcessGroup) == (rank != 2)
    for group in made if rank in (0, 3) else ():
        x = full(rank + 1)
        dist.all_reduce(x, group=group)
        assert x.eq(5).all()
    dist.destroy_process_group()
    dist.init_process_group("nexus", timeout=timedelta(seconds=120))


def check_no_operation_of_torch_is_missing():
    """One that a new version adds would end in the C++ code, which has no backend for it."""
    group = dist.new_group(timeout=timedelta(seconds=77))
    operations = {
        name
        for name in vars(dist.ProcessGroup)
        if re.search("gather|scatter|reduce|broadcast|all_?to_?all|barrier|send|recv", name)
    }
    assert len(operations) > 15 and not operations - set(vars(type(group)))
    if hasattr(dist, "get_backend_impl") and torch.__version__ >= "2.14":  # pipelines read it for their own groups
        assert dist.get_backend_impl(group).options._timeout.total_seconds() == 77


def check_work():
    rank, group, x = dist.get_rank(), dist.new_group(), full(1)
    if rank == 0:
        work = dist.all_reduce(x, group=group, async_op=True)
        with pytest.raises(RuntimeError, match="not ended within"):
            work.wait(SOON)
        assert not work.is_completed()
    dist.barrier()
    if rank:
        work = dist.all_reduce(x, group=group, async_op=True)
    again = work.get_future().then(lambda _: dist.all_reduce(x, group=group, async_op=True).get_future().wait()[0])
    assert again.wait().eq(16).all() and work.is_completed() and work.result()[0] is x

    column = torch.full((3, 2), float(rank))[:, 0]
    dist.broadcast(column, 2, async_op=True)  # a barrier also waits for earlier calls
    dist.barrier()
    assert column.eq(2).all()
    with torch.inference_mode():
        column = torch.ones(3, 2)[:, 0]
        future = dist.all_reduce(column, async_op=True).get_future()
    assert future.wait()[0].eq(4).all()
    weight = torch.nn.Parameter(torch.ones(3, 2).t())
    dist.all_reduce(weight)
    assert weight.eq(4).all()


def check_timeouts():
    rank, impatient, group = dist.get_rank(), dist.new_group([0, 3], timeout=SOON), dist.new_group()
    if rank == 0:
        with pytest.raises(RuntimeError, match="all_reduce.*rank.* 3.*timeout of init_process_group"):
            dist.all_reduce(full(0), group=impatient)
    dist.monitored_barrier(group)
    for wait_all_ranks, who in (
        (True, "Ranks (1, )?2(, 3)?"),
        (False, "Rank [12]"),
    ):  # on a slow machine, more are late
        for late in (False, True):
            if late == (rank == 2):
                with pytest.raises(
                    RuntimeError, match=rf"{who} failed to pass monitoredBarrier.* 0.05 s: (1, )?2"
                ) as caught:
                    dist.monitored_barrier(group, SOON, wait_all_ranks)
                text = str(caught.value)
                arrived = rank and str(rank) not in text.rpartition(" s: ")[2]
                assert text.startswith(f"Rank {rank} successfully reached monitoredBarrier, but") == bool(arrived)
            dist.barrier()


def check_timeouts_of_zero():
    """The other ranks come only after rank 0 has failed."""
    rank, group, zero = dist.get_rank(), dist.new_group(), timedelta(0)
    for turn in (True, False):
        if turn == (rank == 0):
            with pytest.raises(RuntimeError, match="Rank 0 timed out in monitoredBarrier after 0 ms"):
                dist.monitored_barrier(group, zero)
        dist.barrier()
    for timeout, text in ((zero, "0ms"), (SOON, "50ms")):
        options = dist.BarrierOptions()
        options.timeout = timeout
        if rank == 0:
            with pytest.raises(RuntimeError, match=f"Timed out waiting {text} .*monitored_barrier"):
                group.barrier(options).wait()
        dist.barrier()
        if rank:
            assert group.barrier().wait(zero)  # here, torch means no timeout
    store = dist.distributed_c10d._get_default_store()
    store.set("there", "")
    store.wait(["there"], zero)
    with pytest.raises(RuntimeError, match="never"):
        store.wait(["never"], zero)


def check_profiler():
    rank, x, whole = dist.get_rank(), full(1), full(1, 8)
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU], record_shapes=True) as profile:
        later = dist.irecv(full(0, 3), rank ^ 1, tag=1)  # it ends after the profile
        dist.all_reduce(x)
        dist.broadcast(x, 0, async_op=True).get_future().wait()
        dist.all_gather_into_tensor(whole, x)
        dist.reduce_scatter_tensor(x, whole)
        dist.send(x, rank - 1) if rank % 2 else dist.recv(x)
        with pytest.raises(nexus.Invalid):
            dist.all_to_all_single(x, x)
        dist.barrier()
        torch.zeros(5).cos()
    dist.barrier()
    dist.send(full(1, 3), rank ^ 1, tag=1)
    later.wait()
    events = [event for event in profile.events() if event.name.startswith("nexus:")]
    assert [(event.name.removeprefix("nexus:"), event.input_shapes) for event in events] == [
        ("recv", [[3]]),
        ("all_reduce", [[2]]),
        ("broadcast", [[2]]),
        ("all_gather", [[2]]),
        ("reduce_scatter", [[8]]),
        ("send" if rank % 2 else "recvAnySource", [[2]]),
        ("all_to_all", [[2]]),
        ("barrier", []),
    ]
    assert all(event.is_async for event in events)
    last = next(event for event in profile.events() if event.name == "aten::cos")
    assert events[1].time_range.end < last.time_range.start < events[0].time_range.end


def check_mismatches():
    rank, group = dist.get_rank(), dist.new_group()
    with pytest.raises(nexus.Invalid, match="(?=.*all_reduce)(?=.*rank 3)"):
        dist.all_reduce(full(0, 2 + (rank == 3)), group=group)
    with pytest.raises(RuntimeError, match="(?=.*all_reduce)(?=.*rank 1)"):
        dist.all_reduce(
            full(0, dtype=torch.int32 if rank == 1 else torch.float32), group=group, async_op=True
        ).get_future().wait()
    with pytest.raises(RuntimeError, match="(?=.*all_reduce)(?=.*broadcast)(?=.*rank 2)"):
        dist.broadcast(full(0), 0, group) if rank == 2 else dist.all_reduce(full(0), group=group)


def check_only_needed_bytes_move():
    def count(function, *arguments):
        dist.barrier()
        before = nexus.join().traffic[0]
        function(*arguments)
        return (nexus.join().traffic[0] - before) / part.numel() / 4

    part, whole = full(0, 100_000), full(0, 400_000)
    assert 0 < count(dist.all_gather_into_tensor, whole, part) < 3.1
    assert 0 < count(dist.reduce_scatter_tensor, part, whole) < 3.1
    assert 0 < count(dist.all_to_all_single, whole.clone(), whole) < 3.1


def check_choice_of_aggregators():
    """At one site, they are used if any rank has a GPU. Test doubles stand for the site and the GPU."""
    from nexus import _library
    from nexus.torch.backend.reductions import _aggregators_are_better

    for gpus in ("", "0"):
        with (
            mock.patch.dict(os.environ, CUDA_VISIBLE_DEVICES=gpus if dist.get_rank() == 1 else ""),
            mock.patch.object(_library.library, "nexus_comm_sites", lambda _: 1),
        ):
            assert _aggregators_are_better.__wrapped__(nexus.join()) == bool(gpus)


def check_large_tensors_use_the_aggregators():
    """Each worker of the cluster is a site."""
    rank, group, count = dist.get_rank(), dist.new_group(), 1 << 20
    with mock.patch.object(nexus.Group, "all_reduce", autospec=True, side_effect=nexus.Group.all_reduce) as rounds:
        with pytest.raises(nexus.Invalid, match="(?=.*all_reduce)(?=.*rank 3)(?=.*4 MiB or more)"):
            dist.all_reduce(full(1, 5 if rank == 3 else count), group=group)
        tensors = [full(rank, count), full(rank), full(rank, 2 * count)[::2], full(rank, 0), full(rank, count)]
        works = [dist.all_reduce(tensor, group=group, async_op=True) for tensor in tensors]
        for work in works[::-1] if rank else works:
            work.wait()
        assert all(tensor.eq(6).all() for tensor in tensors) and rounds.call_count == 4
    with pytest.raises(nexus.Invalid, match="(?=.*all_reduce)(?=.*barrier)(?=.*rank 2)"):
        dist.barrier(group) if rank == 2 else dist.all_reduce(tensors[0], group=group)


def check_groups_in_another_order_have_their_own_rounds():
    for value, ranks in enumerate(([1, 0, 2, 3], [0, 1, 3, 2]), 1):
        tensor = full(value, 1 << 20)
        dist.all_reduce(tensor, group=dist.new_group(ranks, sort_ranks=False))
        assert tensor.eq(4 * value).all()


def check_store_and_second_start():
    rank, store = dist.get_rank(), dist.distributed_c10d._get_default_store()
    store.set(f"of {rank}", "x" * 50_000 * rank)
    assert store.get(f"of {3 - rank}") == b"x" * 50_000 * (3 - rank)
    tickets, winner = [None] * 4, store.compare_set("winner", "", str(rank))
    dist.all_gather_object(tickets, (store.add("ticket", 1), winner))
    assert sorted(tickets) == [(number, winner) for number in (1, 2, 3, 4)]
    assert store.delete_key(f"of {rank}") and not store.delete_key(f"of {rank}") and store.num_keys() >= 2
    store.wait(["winner"], timedelta(milliseconds=1))
    with pytest.raises(RuntimeError, match="never"):
        store.wait(["never"], SOON)

    dist.destroy_process_group()
    dist.init_process_group("nexus", f"tcp://127.0.0.1:{os.environ['MASTER_PORT']}", rank=rank, world_size=4)
    assert dist.distributed_c10d._get_default_store().add("ticket", 0) == 0
    check_no_port_is_open()
    dist.barrier()
    dist.destroy_process_group()

    with pytest.raises(nexus.Invalid, match="world size is 8, but that of the job is 4"):
        dist.init_process_group("nexus", rank=rank, world_size=8)
    dist.init_process_group("gloo")
    assert uses_master_port()
    x = full(1)
    dist.all_reduce(x, group=dist.new_group(backend="nexus"))
    assert x.eq(4).all()
    dist.destroy_process_group()
    dist.init_process_group("nexus", timeout=timedelta(seconds=120))
