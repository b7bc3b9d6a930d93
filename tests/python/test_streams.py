"""A fixed job deals out whole batches, of samplers and of streams."""

import itertools
import pickle
import random
from types import SimpleNamespace

import pytest
import torch
from torch.utils.data import DataLoader, IterableDataset, get_worker_info

from nexus.torch.core.data import streams
from nexus.torch.core.rank.replica import replica
from nexus.torch.core.data.share import Division, divide
from nexus.torch.core.data import DividedData
from nexus.torch.core.state import SavedData
from nexus.torch.elastic.batches import StreamBatches


def read(loader):
    return [batch.tolist() for batch in loader]


def share(samples, rank, world, processes=1, together=1, division=None, **options):
    loader = DataLoader(range(samples), **options)
    divide(loader, rank, world, division or Division(7), processes, together)
    assert len(loader) == len(read(loader))
    return read(loader)


@pytest.mark.parametrize("drop_last", [False, True])
def test_the_batches_are_those_of_the_script(drop_last):
    for samples, world in itertools.product(range(8, 40), (2, 3, 7)):
        plain = read(DataLoader(range(samples), 4, drop_last=drop_last))
        steps = zip(*(share(samples, rank, world, batch_size=4, drop_last=drop_last) for rank in range(world)))
        dealt = [batch for step in steps for batch in step]
        assert len(dealt) - len(plain) in range(world) and dealt == (plain * world)[: len(dealt)]


def test_a_rank_gets_the_steps_of_one_machine(monkeypatch):
    """GRPO repeats the batches of a step, and its processes gather their rewards."""
    order = [2 * step + process for step in range(4) for _ in range(3) for process in range(2)]
    monkeypatch.setattr(replica, "size", 2)
    for rank, process in itertools.product(range(2), repeat=2):
        monkeypatch.setattr(replica, "process", process)
        first = 2 * rank + process
        assert share(8, rank, 2, 2, 3, sampler=order) == [[first]] * 3 + [[first + 4]] * 3
    assert share(14, 1, 2, 2, batch_size=4) == [[12, 13, 0, 1]]


def test_a_training_of_an_earlier_release_keeps_single_samples():
    stored = SavedData.from_dict({"division": (7, False, 0)})
    former = DividedData(SimpleNamespace(rank=0, world_size=2), 0, stored).agree(None)
    assert [share(11, rank, 2, division=former, batch_size=3) for rank in range(2)] == [
        [[0, 2, 4], [6, 8, 10]],
        [[1, 3, 5], [7, 9]],
    ]
    assert not DividedData(None, 0, stored).save().by_batch and DividedData(None, 7).save().by_batch


class Shuffled(IterableDataset):
    """Each worker process has its part."""

    def __init__(self, count, first=0):
        self.count, self.first = count, first

    def __iter__(self):
        worker = get_worker_info()
        numbers = range(self.first, self.first + self.count)[
            worker.id if worker else 0 :: worker.num_workers if worker else 1
        ]
        return iter(random.sample(numbers, len(numbers)))


class Sized(Shuffled):
    def __len__(self):
        return self.count


class Once(IterableDataset):
    def __init__(self, count):
        self._samples = iter(range(count))

    def __iter__(self):
        yield from self._samples


def deal(data, rank, world, together=1, heads=None, deals=True, **options):
    def decide(identify):
        (heads if heads is not None else []).append(identify())
        return deals

    loader = DataLoader(data, 4, **options)
    random.seed(rank)
    return loader, streams.deal(loader, rank, world, 7, together, decide)


@pytest.mark.parametrize("options", [{}, {"num_workers": 2, "persistent_workers": True}])
def test_a_pass_over_a_stream_that_shuffles_itself_has_each_sample_once(options):
    heads, passes = [], [[], []]
    for rank in range(3):
        loader, stream = deal(Sized(48), rank, 3, heads=heads, **options)
        for number, seen in enumerate(passes):
            stream.begin(number)
            seen += itertools.chain(*read(loader))
        assert len(loader) == 4 and random.random() == random.Random(rank).random()
        loader._iterator = None  # in the garbage collector, the end of each worker would take five seconds
    assert sorted(passes[0]) == sorted(passes[1]) == list(range(48)) and passes[0] != passes[1]
    assert heads == heads[:1] * 3 and heads[0]


def test_the_last_round_is_filled_and_no_sample_is_lost():
    for samples, world, drop_last in itertools.product(range(4, 30), (2, 3), (False, True)):
        plain = read(DataLoader(Once(samples), 4, drop_last=drop_last))
        ranks = [read(deal(Once(samples), rank, world, drop_last=drop_last)[0]) for rank in range(world)]
        dealt = [batch for step in zip(*ranks, strict=True) for batch in step]
        assert (
            dealt[: len(plain)] == plain
            and len(dealt) - len(plain) in range(world)
            and all(batch in plain for batch in dealt)
        )
        assert len(deal(Sized(samples), 0, world, drop_last=drop_last)[0]) == len(ranks[0])
    assert read(deal(Once(22), 0, 2, together=2)[0]) == [[0, 1, 2, 3], [4, 5, 6, 7], [16, 17, 18, 19], [20, 21, 0, 1]]


def test_a_stream_that_the_script_has_divided_stays_whole():
    heads = []
    for rank in range(2):
        loader, _ = deal(Sized(16), rank, 2, heads=heads, deals=False)
        loader.dataset.first = 16 * rank  # after line 2
        assert len(loader) == 4 and sorted(itertools.chain(*read(loader))) == list(range(16 * rank, 16 * rank + 16))
    assert heads[0] != heads[1]


def test_a_stream_keeps_its_type():
    loader, stream = deal(Shuffled(16), 1, 2)
    stream.begin(1)
    assert isinstance(loader.dataset, Shuffled) and loader.dataset.count == 16
    assert list(pickle.loads(pickle.dumps(loader.dataset))) == list(loader.dataset)  # as a spawned worker gets it
    with pytest.raises(TypeError):
        len(loader)


def test_the_ranks_of_an_elastic_job_read_a_stream_in_one_order():
    seen, orders = [], []
    for rank, units in enumerate([(0, 5, 2), (1, 3, 4)]):
        random.seed(rank)
        batches = StreamBatches(DataLoader(Shuffled(96), 16), 1, 6)
        orders.append(batches.identify_order(1))
        seen += [batch for (batch,) in batches.load([batches.steps.find_span(1, index)] for index in units)]
    assert sorted(torch.cat(seen).tolist()) == list(range(96)) and orders[0] == orders[1] != []
