"""Ranks that should have the same data have it, or the job fails and says why."""

import os
import random
import re
import time

import numpy
import pytest
import torch
from test_assumptions import DATA, INPUTS, RANK, RESTART, connect, die, make, reason, step
from torch.utils.data import ConcatDataset, DataLoader, Subset, SubsetRandomSampler, TensorDataset, random_split

import nexus.torch
from nexus.torch.core.data import fingerprint
from nexus.torch.core.state import generators
from nexus.torch.core.data.checksums import describe_loader
from nexus.torch.core.data.fingerprint import Fingerprint, DifferenceKind, take_fingerprint
from nexus.torch.core.data.share import Division, check_again
from nexus.torch.elastic.batches import LeasedBatches

SOURCE = torch.Generator().manual_seed(0)
X, Y = torch.randn(2000, 8, generator=SOURCE), torch.randint(10, (2000,), generator=SOURCE)


@pytest.fixture(autouse=True)
def enough_time(monkeypatch):
    monkeypatch.setattr(fingerprint, "_SECONDS", 600)


class Files:
    """Hides what it is made of."""

    def __init__(self, read, size=1024):
        self.read, self.size = read, size

    def __len__(self):
        return self.size

    def __getitem__(self, index):
        return self.read(index)


class Arrays(Files):
    def __init__(self, targets):
        super().__init__(lambda index: {"x": self.inputs[index] * 2, "y": int(self.targets[index])}, len(targets))
        self.inputs, self.targets, self.scratch = X.numpy(), targets, numpy.random.rand(len(targets))


def take(data, **options):
    loader = DataLoader(data, 8, **options)
    return Fingerprint.decode(take_fingerprint(loader, 2, describe_loader(loader, 2)).encode())


def compare(one, other):
    found = take(one).compare(take(other))
    return found and found.kind


def change(tensor, places):
    tensor = tensor.clone()
    tensor[places] += 5
    return tensor


@pytest.mark.parametrize(
    "build",
    [
        lambda y: TensorDataset(X, y),
        lambda y: TensorDataset(X, y.float()),
        lambda y: Arrays(y.numpy()),
        lambda y: Arrays(y.tolist()),
        lambda y: list(zip(X.tolist(), y.tolist())),
        lambda y: Subset(ConcatDataset([TensorDataset(X, Y), TensorDataset(X, y)]), range(3900)),
    ],
)
def test_one_changed_target_in_an_array_is_found(build):
    newest = take(build(Y))
    assert take(build(Y)).compare(newest) is None
    assert take(build(change(Y, 1234))).compare(newest) == (DifferenceKind.COPY, "the arrays of the datasets differ")


def test_equal_inputs_with_other_labels_are_no_division():
    assert compare(TensorDataset(X, Y), TensorDataset(X, (Y + 1) % 10)) is DifferenceKind.COPY
    assert compare(TensorDataset(torch.arange(2000), X), TensorDataset(torch.arange(2000), -X)) is DifferenceKind.OTHER


@pytest.mark.parametrize("count", [30, 300])
def test_an_older_copy_of_files_is_found(count):
    older = change(X[:, 0], random.Random(1).sample(range(1024), count))
    found = take(Files(lambda i: (X[i], X[i, 0]))).compare(take(Files(lambda i: (X[i], older[i]))))
    assert (
        found.kind is DifferenceKind.COPY
        and older[int(found.detail.split()[-1])] != X[int(found.detail.split()[-1]), 0]
    )


def test_parts_of_the_data_are_no_copies():
    rare, offset = (Y == 0).long(), torch.tensor([1e9, *[0] * 7])
    for whole in (TensorDataset(X, Y), TensorDataset(rare), TensorDataset(X + offset, rare), TensorDataset(X * 1e-9)):
        assert compare(TensorDataset(*whole[:1000]), TensorDataset(*whole[1000:])) is DifferenceKind.OTHER
    assert compare(Subset(DATA, range(128)), Subset(DATA, range(128, 256))) is DifferenceKind.OTHER
    assert compare(X[:100], X[:101]) is DifferenceKind.OTHER


def test_other_processors_and_folders_give_the_same_data():
    assert compare(TensorDataset(X, X[:, 0]), TensorDataset(X.bfloat16(), X[:, 0] + 1e-6)) is None
    images = torch.randint(3, 250, (64, 3, 32, 32), generator=SOURCE)
    decoded = images + torch.randint(-2, 3, images.shape, generator=SOURCE)
    assert (
        compare(images.byte(), decoded.byte()) is None
        and compare(images.byte(), images.flip(0).byte()) is DifferenceKind.OTHER
    )
    assert compare(Files(lambda i: (X[i], f"/a/{i}.png")), Files(lambda i: (X[i], f"/b/c/{i}.png"))) is None


@pytest.mark.parametrize("chance", [0.003, 0.05, 0.5, 1])
def test_random_augmentation_is_no_difference(chance):
    def build(source, y=Y):
        return Files(
            lambda i: (-X[i] if source.random() < chance else X[i] + torch.rand(8), y[i], source.random() < chance / 2)
        )

    assert compare(build(random), build(random)) is None
    for seed in range(3):
        assert compare(build(random.Random(seed)), build(random.Random(seed + 9))) is None
    assert compare(build(random.Random(0)), build(random.Random(0), Y + 1))


def test_a_slow_rank_compares_what_it_has_read(monkeypatch):
    def read(index):
        now = time.monotonic() + 10
        monkeypatch.setattr(time, "monotonic", lambda: now)
        if index % 7 == 0:
            raise OSError("a damaged file")
        return X[index]

    quick, before = take(Files(X.__getitem__)), generators.get_state()
    slow = take(Files(read))
    assert 16 < sum(map(bool, slow.samples)) <= 31 and slow.compare(quick) is None
    assert slow.compare(take(Files(lambda index: X[index] + (index % 4 == 0)))).kind is DifferenceKind.COPY
    assert torch.equal(before["torch"], torch.get_rng_state())


def test_splits_are_compared():
    def split(seed, data=DATA, sizes=(200, 56)):
        return random_split(data, sizes, torch.Generator().manual_seed(seed))[0]

    assert compare(split(0), split(0)) is None
    assert (
        compare(split(0), split(1))
        is compare(split(0, split(1), (180, 20)), split(0, split(2), (180, 20)))
        is DifferenceKind.SPLIT
    )
    assert compare(split(0, sizes=(256, 0)), split(1, sizes=(256, 0))) is DifferenceKind.ORDER
    assert compare(split(0, X[:256]), split(1, X[256:512])) is DifferenceKind.OTHER  # each rank splits its own data
    one, other = (take(DATA, sampler=SubsetRandomSampler(split(seed).indices)) for seed in (0, 1))
    assert one.compare(other).kind is DifferenceKind.SPLIT


def test_a_restarted_rank_is_compared_with_the_start(caplog):
    def check(data, own=False, is_first=True):
        division = Division(0, own)
        division.fingerprints = [take(DATA).encode()]
        check_again(DataLoader(data, 8), 1, 2, division, is_first)

    check(DATA)
    assert not caplog.text
    for data, options in (
        (X, {}),
        (TensorDataset(INPUTS, change(DATA.tensors[1], 3)), {"own": True, "is_first": False}),
    ):
        with pytest.raises(nexus.Invalid, match="the restarted rank 1 has other data"):
            check(data, **options)
    check(X, own=True)
    check(X, is_first=False)


def test_the_numbers_of_the_last_release_stay():
    """The values are those of commit ff1c2ee2."""
    data = [(index, index / 7, "text") for index in range(5000)]
    loaders = [
        DataLoader(data, 8, shuffle=True),
        DataLoader(Subset(data, range(4000)), 8),
        DataLoader(data, 8, sampler=range(1, 5000, 2)),
        DataLoader(data, batch_sampler=[[1, 2]] * 1100),
        DataLoader(data, batch_sampler=[[1, 2, 3]] * 1100),
    ]
    for loader, identity in zip(loaders, [887624237, 1346176780, 2438093481, 805125402, 1625667777]):
        batches = LeasedBatches(loader, 2)
        assert batches.identity == identity and not batches.compare(identity, []) and batches.compare(identity + 1, [])


def read_an_older_copy():
    data = TensorDataset(INPUTS, change(DATA.tensors[1], [77] if RANK else []))
    model, optimizer, loader = make(data)
    with nexus.torch.DiLoCo(model, optimizer) as run:
        for _ in run.epochs(10_000):
            for batch in run.batches(loader):
                step(model, optimizer, batch)
                run.step()
                time.sleep(0.05)


@pytest.mark.nightly
def test_an_older_copy_stops_an_elastic_job(cluster):
    assert "most samples agree" in reason(cluster, read_an_older_copy, gang={"min": 2, "max": 2, "elastic": True})


def split_anew(method):
    source = torch.Generator().manual_seed(int(os.environ["NEXUS_ATTEMPT"]) * RANK)
    data = random_split(DATA, [200, 56], source)[0]
    model, optimizer, loader = make(data)
    net = connect(method, model, optimizer, loader)
    for epoch in range(3):
        for batch in loader:
            die(epoch == 2)
            step(net, optimizer, batch)


@pytest.mark.nightly
@pytest.mark.parametrize("method", ["diloco", pytest.param("ddp", marks=pytest.mark.nightly)])
def test_another_split_after_a_restart_stops_the_job(cluster, method):
    assert "the restarted rank 1 has another split" in reason(cluster, split_anew, method, restart=RESTART)


def split_without_a_seed():
    data = random_split(DATA, [200, 56])[0]
    print("drawn", torch.initial_seed(), data.indices[:9], numpy.random.rand(), random.random())
    model, optimizer, loader = make(data)
    nexus.torch.diloco(model, optimizer, loader, every=4)
    for epoch in range(3):
        for batch in loader:
            die(epoch == 2)
            step(model, optimizer, batch)


def test_a_split_without_a_seed_is_the_same_on_all_ranks_and_after_a_restart(cluster):
    job = cluster.submit(split_without_a_seed, restart=RESTART)
    assert cluster.wait(job) == "succeeded"
    logs = [cluster.logs(job, rank, "--attempt", attempt) for rank, attempt in ((0, "0"), (1, "0"), (1, "1"))]
    drawn = re.findall("drawn .*", "".join(logs))
    assert len(drawn) == 3 and len(set(drawn)) == 1


def train_on_a_list():
    model, optimizer, loader = make()
    with nexus.torch.DiLoCo(model, optimizer, every=4) as run:
        for batch in run.batches(list(loader)):
            step(model, optimizer, batch)
            run.step()
    print("steps", run.steps)


@pytest.mark.nightly
def test_a_list_of_batches_is_divided(cluster):
    assert all("steps 16\n" in text for text in cluster.run(train_on_a_list))
