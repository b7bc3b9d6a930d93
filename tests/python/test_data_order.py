"""How a training loop is observed: the order of the data, the steps of optimizers, the state of a rank."""

from __future__ import annotations

import itertools
import random
import warnings
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import replace
from unittest.mock import Mock
from typing import Any

import numpy
import pytest
import torch
from torch import nn
from torch.optim import lr_scheduler
from torch.utils.data import (DataLoader, RandomSampler, Sampler, SubsetRandomSampler, TensorDataset,
                              WeightedRandomSampler)

import nexus
from nexus.torch.core.data import order
from nexus.torch.core.state import SavedTrainState, generators
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.epochs import ScriptEpochs
from nexus.torch.core.data.epochs import Position
from nexus.torch.core.data.loaders import as_loader, can_divide, copy_loader
from nexus.torch.core.data.share import Division, divide, explain_undivided, find_divider
from nexus.torch.elastic.batches import LeasedBatches
from nexus.torch.core.state.packing import pack, unpack
from nexus.torch.auto.steps import call_after_step


class Loop:
    """Notes what :class:`ScriptEpochs` tells a run."""

    def __init__(self, is_catching_up: bool = False):
        self.is_catching_up, self.calls = is_catching_up, Counter[str]()

    def begin_epoch(self) -> None:
        self.calls["begin"] += 1

    def restore(self) -> None:
        self.calls["restore"] += 1
        self.is_catching_up = False

    def after_batch(self) -> None:
        self.calls["batch"] += 1

    def merge(self) -> None:
        self.calls["merge"] += 1

    def leave_epoch(self) -> None:
        self.calls["leave"] += 1

    def restore_model(self) -> None:
        pass


def make(samples: int = 1003, **options: Any) -> DataLoader[Any]:
    if "sampler" not in options:
        options["shuffle"] = True
    return DataLoader(TensorDataset(torch.arange(samples)), **{"batch_size": 16, **options})


def mock_script() -> Mock:
    never = dict.fromkeys(("is_empty_epoch", "has_loop_counter", "is_loop_behind"), lambda *_: False)
    return Mock(has_trained=lambda _: True, train_state=DiscoveredState(), **never)


def observe(loader: DataLoader[Any], rank: int, world: int, target: Position | None = None) -> Loop:
    loop = Loop(target is not None)
    ScriptEpochs(loader, divide(loader, rank, world, Division(7)), loop, target, mock_script())
    return loop


@pytest.mark.parametrize("options", [
    {}, {"num_workers": 2}, {"num_workers": 2, "persistent_workers": True}, {"generator": torch.Generator()},
    {"batch_size": 334, "drop_last": True}])
def test_each_sample_is_seen_once_in_a_pass(options: dict[str, Any]) -> None:
    orders = []
    for rank in range(3):
        loader = make(1002, **options)
        loop = observe(loader, rank, 3)
        torch.manual_seed(rank)  # the order must not depend on it
        batches = [[batch.tolist() for batch, in loader] for _ in range(2)]
        assert [len(one) for one in batches] == [len(loader)] * 2
        assert loop.calls["batch"] == 2 * len(loader) and loop.calls["restore"] == 2
        orders.append([sum(one, []) for one in batches])
    for number in range(2):
        assert sorted(orders[0][number] + orders[1][number] + orders[2][number]) == list(range(1002))
    assert orders[0][0] != orders[0][1]


def test_other_samplers_are_divided_too() -> None:
    weighted = WeightedRandomSampler(torch.ones(90).tolist(), 90)
    subset = SubsetRandomSampler(range(0, 90, 2))

    class Python(Sampler[int]):
        """Shuffles with Python's own generator."""

        def __len__(self) -> int:
            return 90

        def __iter__(self) -> Any:
            return iter(random.sample(range(90), 90))

    for sampler in (weighted, subset, Python.__new__(Python), RandomSampler(range(90), generator=torch.Generator())):
        drawn = []
        for rank in range(3):
            random.seed(rank)
            loader = make(90, sampler=sampler, batch_size=15)
            observe(loader, rank, 3)
            drawn += [int(x) for batch, in loader for x in batch]
        with generators.seeded(7):
            if isinstance(sampler, RandomSampler):
                sampler.generator.manual_seed(7)
            assert sorted(drawn) == sorted(sampler)


def test_one_rank_has_the_order_of_the_script() -> None:
    for workers in (0, 2):
        torch.manual_seed(3)
        plain = [batch.tolist() for batch, in make(num_workers=workers)]
        loader = make(num_workers=workers)
        observe(loader, 0, 1)
        torch.manual_seed(3)
        assert [batch.tolist() for batch, in loader] == plain


def test_more_ranks_than_samples() -> None:
    with pytest.raises(nexus.Invalid, match="2 samples for 3 ranks"):
        observe(make(2), 0, 3)


@pytest.mark.parametrize("workers", [0, 2])
def test_a_rank_returns_to_its_position(workers: int) -> None:
    def start() -> DataLoader[Any]:
        torch.manual_seed(1)
        return make(num_workers=workers)

    loader = start()
    loop = Loop()
    passes = ScriptEpochs(loader, divide(loader, 1, 2, Division(7)), loop, None, mock_script())
    whole = [[batch.tolist() for batch, in loader] for _ in range(2)]
    third = iter(loader)
    for _ in range(5):
        next(third)
    position = replace(passes.position, pending_batches=0)
    rest = [batch.tolist() for batch, in third]

    loader = start()
    loop = observe(loader, 1, 2, position)
    assert [len(list(loader)) for _ in range(2)] == [1, 1] and loop.is_catching_up
    assert [batch.tolist() for batch, in loader] == rest and not loop.is_catching_up
    assert len(list(loader)) == len(whole[0])


def test_a_rank_returns_to_the_end_of_a_pass() -> None:
    loader = make()
    loop = observe(loader, 0, 2, Position(1, len(range(0, 1003, 2)) // 16 + 1))
    assert len(list(loader)) == 1 and loop.is_catching_up
    assert len(list(loader)) == 1 and not loop.is_catching_up
    assert len(list(loader)) == len(loader)


def test_a_pass_that_was_left_is_over() -> None:
    loader = make()
    passes = ScriptEpochs(loader, divide(loader, 0, 2, Division(7)), Loop(), None, mock_script())
    for batch in loader:
        break
    assert passes.position.ended and passes.position.batches_given == 1
    loader = make()
    loop = observe(loader, 0, 2, replace(passes.position))
    assert len(list(loader)) == 1 and not loop.is_catching_up
    assert len(list(loader)) == len(loader)


def test_a_break_is_told_from_an_exception() -> None:
    def wrapped(loader):  # as tqdm
        yield from loader

    def leave(batches):
        for _ in batches:
            return

    loader = make()
    loop = observe(loader, 0, 2)
    for _ in enumerate(loader):
        break
    for _ in wrapped(loader):
        break
    leave(loader)
    assert loop.calls["leave"] == 3
    next(iter(loader))
    with pytest.raises(ZeroDivisionError):
        for _ in loader:
            print(1 / 0)
    assert loop.calls["leave"] == 3


@pytest.mark.parametrize("pending", [0, 2])
def test_enumerate_continues_after_a_restart(pending: int) -> None:
    def wrapped(loader):  # as tqdm
        yield from loader

    for wrap in (iter, wrapped):
        loader, loop, script = make(), Loop(is_catching_up=True), mock_script()
        script.is_loop_behind = lambda _: True
        ScriptEpochs(loader, divide(loader, 0, 2, Division(7)), loop, Position(0, 20, pending_batches=pending), script)
        numbers = [number for number, _ in enumerate(wrap(loader), 1) if not loop.is_catching_up]
        assert numbers == list(range(21, len(loader) + 1))


def test_looking_at_the_data_does_not_change_the_order() -> None:
    seen = []
    for rank in range(2):
        loader = make(64)
        observe(loader, rank, 2)
        if rank == 0:
            next(iter(loader))
            with torch.no_grad():
                list(loader)
        seen += [int(x) for batch, in loader for x in batch]
    assert sorted(seen) == list(range(64))


def test_batches_that_a_script_has_made_are_divided_whole() -> None:
    batches = [[0], [1, 2], [3, 4, 5], [6]]
    for options in ({"batch_sampler": batches}, {"sampler": batches, "batch_size": None}):
        seen = []
        for rank in range(2):
            loader = DataLoader(torch.arange(7), **options)
            observe(loader, rank, 2)
            assert len(loader) == 2
            seen += [batch.tolist() for batch in loader]
        assert sorted(seen) == batches


class Endless(Sampler[int]):
    """Draws each sample when it is asked for it, from all generators."""

    def __init__(self, length=10**10):
        self.length, self.generator = length, torch.Generator()

    def __len__(self):
        return self.length

    def __iter__(self):
        for _ in range(self.length):
            yield (random.randrange(1000) + int(numpy.random.randint(1000)) + int(torch.randint(1000, ()))
                   + int(torch.randint(1000, (), generator=self.generator))) % 1000


@pytest.fixture
def small_blocks(monkeypatch):
    monkeypatch.setattr(order, "_WHOLE_MAX", 100)
    monkeypatch.setattr(order, "_BLOCK", 50)


def first(loader, count):
    return [batch.tolist() for batch, in itertools.islice(loader, count)]


def test_an_order_in_blocks_is_the_whole_order(small_blocks):
    sampler = Endless(1001)
    with generators.seeded(7):
        sampler.generator.manual_seed(7)
        whole = list(sampler)
    for rank in range(3):
        loader, seen = make(sampler=sampler), []
        observe(loader, rank, 3)
        batches = iter(loader)
        for _ in range(len(loader)):
            before = pack({"all": generators.get_state(), "own": sampler.generator.get_state()})
            seen += next(batches)[0].tolist()
            after = unpack(before)
            assert torch.equal(after["own"], sampler.generator.get_state())
            drawn = random.random(), numpy.random.rand(), float(torch.rand(()))
            generators.set_state(after["all"])
            assert drawn == (random.random(), numpy.random.rand(), float(torch.rand(())))
            torch.rand(1, generator=sampler.generator)
        assert seen == [item for place in range(rank, 63, 3) for item in whole[16 * place:16 * place + 16]]
    leased = LeasedBatches(make(sampler=sampler), 2)
    leased.seed = 7
    for index in (3, 60, 59, 0, 62):
        (((batch,),),) = leased.load([[leased.steps.find_span(0, index)]])
        assert batch.tolist() == whole[16 * index:16 * index + 16]


@pytest.mark.parametrize(("world", "has_length"), [(1, True), (2, True), (2, False)])
def test_a_rank_returns_into_an_endless_pass(small_blocks, world, has_length):
    def start():
        generators.seed(1)
        return make(sampler=Endless() if has_length else map(random.randrange, itertools.repeat(1000)))

    loader = start()
    passes = ScriptEpochs(loader, divide(loader, 0, world, Division(7)), Loop(), None, mock_script())
    batches = iter(loader)
    first(batches, 40)
    position, rest = replace(passes.position, pending_batches=0), first(batches, 10)
    loader = start()
    observe(loader, 0, world, position)
    assert first(loader, 10) == rest


@pytest.mark.parametrize("name", ["sampler", "batch_sampler"])
def test_memory_does_not_grow_with_the_position(small_blocks, name):
    alive = Counter()

    class Index(int):
        def __init__(self, _):
            alive["now"] += 1
            alive["most"] = max(alive["most"], alive["now"])

        def __del__(self):
            alive["now"] -= 1

    class Long:
        def __len__(self):
            return 10**10

        def __iter__(self):
            return (Index(index) if name == "sampler" else [Index(index)] * 2 for index in itertools.count())

    loader = DataLoader(range(10**6), **{name: Long()})
    leased = LeasedBatches(loader, 10**4)
    divide(loader, 1, 2, Division(7)).skipped = 3000
    assert next(iter(loader))[0] == 6001 and next(leased.load([[leased.steps.find_span(0, 3000)]]))[0][0] == 3000
    assert alive["most"] < 1500


class Prefetcher:
    """Reads one batch ahead, and passes on some attributes."""

    def __init__(self, loader):
        self.loader = loader

    dataset = property(lambda self: self.loader.dataset)
    batch_sampler = property(lambda self: self.loader.batch_sampler)

    def __len__(self):
        return len(self.loader)

    def __iter__(self):
        return (batch for batch, _ in itertools.pairwise(itertools.chain(self.loader, [None])))


class Plain:
    __init__, __len__, __iter__ = Prefetcher.__init__, Prefetcher.__len__, Prefetcher.__iter__


class Delegate(Plain):
    def __getattr__(self, name):
        return getattr(self.loader, name)


@pytest.mark.parametrize("wrap", [Prefetcher, Delegate, lambda loader: Prefetcher(Prefetcher(loader)),
                                  lambda loader: as_loader(Plain(loader)), lambda loader: as_loader(list(loader))])
def test_wrappers_and_lists_of_batches_are_divided(wrap):
    loader, seen = wrap(make(64)), []
    for rank in range(2):
        own = copy_loader(loader)
        observe(own, rank, 2)
        assert (len(own), len(loader)) == (2, 4)
        seen += itertools.chain(*first(own, 9))
    batches = LeasedBatches(loader, 2)
    leased = batches.load([batches.steps.find_span(0, index)] for index in range(4))
    assert sorted(seen) == sorted(int(x) for ((batch,),) in leased for x in batch) == list(range(64))


def test_what_would_not_follow_a_share_is_a_stream():
    kept, running = Prefetcher(make()), Prefetcher(make())
    kept.__class__ = type("Kept", (Prefetcher,), {"__len__": lambda _: 63})
    running.batches = iter(running.loader)
    for data in (kept, running, Plain(make()), iter([1]), {1: 2}, [1, 2], make(sampler=itertools.count())):
        assert not can_divide(data) and divide(data, 0, 2, Division(7)) is None and not find_divider(data, 0, 2)


def test_state_of_objects_that_are_no_schedulers_of_torch() -> None:
    class Warmup:
        def __init__(self, optimizer):
            self.optimizer, self.state = optimizer, {}

        def state_dict(self):
            return self.state

        def load_state_dict(self, state):
            self.state = state

    def build():
        model = nn.Linear(2, 2)
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        return DiscoveredState([optimizer], []), Warmup(optimizer), torch.optim.swa_utils.AveragedModel(model)

    holders, warmup, average = build()
    warmup.state = {"rate": numpy.cos(1.0), "losses": deque([1.0], 3), "weights": numpy.arange(3)}
    weight = average.module.weight.clone()
    saved = SavedTrainState.from_dict(unpack(pack(replace(holders.read(), optimizers=[]).to_dict())))
    del holders, warmup, average
    holders, warmup, average = build()
    holders.write(saved)
    assert torch.equal(average.module.weight, weight) and warmup.state["rate"] == numpy.cos(1.0)
    assert warmup.state["losses"].maxlen == 3 and warmup.state["weights"].tolist() == [0, 1, 2]
    del warmup
    with pytest.raises(nexus.Invalid, match="has a Warmup, but the restarted script has not made it"):
        holders.write(saved)


class Child(torch.optim.Adam):
    """An optimizer that calls the step of its parent."""

    def step(self, closure: Any = None) -> Any:
        return super().step(closure)


def trace(make_optimizer: Callable[..., Any], moment: int | None) -> tuple[int, Any]:
    """Trains with schedulers. Observes the steps from a moment on: before, between or after them."""
    torch.manual_seed(0)
    model, x, calls = nn.Linear(4, 4), torch.ones(2, 4), []
    optimizer = make_optimizer(model.parameters())

    def closure() -> torch.Tensor:
        optimizer.zero_grad()
        loss = model(x).square().mean()
        loss.backward()
        return loss

    makers = [lambda: lr_scheduler.StepLR(optimizer, 2, 0.5), lambda: lr_scheduler.CosineAnnealingLR(optimizer, 20),
              lambda: lr_scheduler.ExponentialLR(optimizer, 0.9)]
    schedulers, rates = [], []
    with warnings.catch_warnings(record=True) as seen:
        warnings.simplefilter("always")
        for number, maker in enumerate(makers):
            if moment == number:
                call_after_step(optimizer, lambda: calls.append(1))
            schedulers.append(maker())
        for _ in range(6):
            if isinstance(optimizer, torch.optim.LBFGS):
                optimizer.step(closure)
            else:
                closure()
                optimizer.step()
            for scheduler in schedulers:
                scheduler.step()
            rates.append(optimizer.param_groups[0]["lr"])
    parameters = [parameter.tolist() for parameter in model.parameters()]
    return len(calls), (rates, parameters, [str(one.message) for one in seen])


@pytest.mark.parametrize("kind", ["SGD", "AdamW", "Adadelta", "Adagrad", "LBFGS", "Child"])
def test_optimizers_and_schedulers_do_not_notice(kind: str) -> None:
    chosen = Child if kind == "Child" else getattr(torch.optim, kind)

    def make_optimizer(parameters: Any) -> Any:
        return chosen(parameters, lr=0.1)

    make_optimizer([torch.zeros(1, requires_grad=True)])  # the first one of a class changes the class
    plain = trace(make_optimizer, None)[1]
    for moment in range(3):
        assert trace(make_optimizer, moment) == (6, plain)


def test_state_of_every_scheduler() -> None:
    def build() -> tuple[Any, list[Any]]:
        optimizer = torch.optim.SGD(nn.Linear(2, 2).parameters(), 0.1, momentum=0.9)
        return optimizer, [
            lr_scheduler.OneCycleLR(optimizer, 0.1, 100), lr_scheduler.CyclicLR(optimizer, 0.1, 0.2),
            lr_scheduler.LambdaLR(optimizer, lambda epoch: 0.9**epoch), lr_scheduler.StepLR(optimizer, 3),
            lr_scheduler.StepLR(optimizer, 5), lr_scheduler.ReduceLROnPlateau(optimizer)]

    def advance(optimizer: Any, schedulers: list[Any], steps: int) -> list[float]:
        rates = []
        for _ in range(steps):
            optimizer.step()
            for scheduler in schedulers:
                scheduler.step(*[1.0] * isinstance(scheduler, lr_scheduler.ReduceLROnPlateau))
            rates.append(optimizer.param_groups[0]["lr"])
        return rates

    optimizer, schedulers = build()
    advance(optimizer, schedulers, 7)
    assert len(DiscoveredState([optimizer], []).schedulers) == len(schedulers)
    state = pack({"holders": [one.state_dict() for one in [optimizer, *DiscoveredState([optimizer], []).schedulers]]})
    expected = advance(optimizer, schedulers, 9)
    optimizer, schedulers = build()
    advance(optimizer, schedulers, 1)
    for holder, saved in zip([optimizer, *DiscoveredState([optimizer], []).schedulers], unpack(state)["holders"]):
        holder.load_state_dict(saved)
    assert advance(optimizer, schedulers, 9) == expected


def test_a_state_can_not_run_code() -> None:
    import pickle
    harmful = pickle.dumps(print)
    tensors = pack({})[8 + int.from_bytes(pack({})[:8], "little"):]
    with pytest.raises(pickle.UnpicklingError, match="builtins.print"):
        unpack(len(harmful).to_bytes(8, "little") + harmful + tensors)


def test_random_generators_continue() -> None:
    def draw() -> tuple[float, float, float, float]:
        return (float(torch.rand(())), random.random(), random.gauss(0, 1), float(numpy.random.rand()))

    random.gauss(0, 1)  # the generator keeps the second number of a pair
    state = unpack(pack(generators.get_state()))
    expected = draw()
    with generators.seeded(5):
        assert draw() != expected
    assert draw() != expected
    generators.set_state(state)
    assert draw() == expected


@pytest.mark.parametrize(("module", "name", "has_callbacks"), [
    ("fastai.data.load", "DataLoader", True), ("ultralytics.data.build", "InfiniteDataLoader", True),
    ("script", "DataLoader", False)])
def test_the_user_of_a_framework_is_not_told_to_divide_its_loader(module: str, name: str, has_callbacks: bool) -> None:
    text = explain_undivided(type("Derived", (type(name, (), {"__module__": module}),), {})(), 2)
    assert ("docs/use/frameworks.md" in text, "the script must give" in text) == (has_callbacks, not has_callbacks)
