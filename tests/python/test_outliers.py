"""The huge values of one rank stay out of the common model, and a healthy training does not notice the rule."""

import copy
import os
import random
import re
from unittest.mock import Mock

import pytest
import torch
from test_assumptions import RANK, RESTART, loss, make, step
from torch import nn

import nexus
import nexus.torch
from nexus.torch.core.exchange import Overrides, fragments, outliers
from nexus.torch.elastic.merger import Merger

# ---- without a cluster ---------------------------------------------------------------------------------------


class Net(nn.Module):
    """Has rows that few batches reach, an adapter that begins with zeros, and running statistics."""

    def __init__(self, sparse):
        super().__init__()
        self.rows, self.norm, self.out = nn.Embedding(300, 8, sparse=sparse), nn.BatchNorm1d(8), nn.Linear(8, 1)
        self.down, self.up = nn.Linear(8, 2), nn.Linear(2, 8)
        for tensor in self.up.parameters():
            nn.init.zeros_(tensor)

    def forward(self, words):
        x = self.rows(words)
        return self.out(self.norm(x + self.up(self.down(x).tanh())))


def take(parts, fragment, rank, **options):
    sent = parts.stage_for_sending(fragment)
    return sent, outliers.check(parts, fragment, sent, rank, **options)


def divide(model):
    buffers = {name: tensor for name, tensor in model.named_buffers() if tensor.is_floating_point()}
    return fragments.Fragments(dict(model.named_parameters()), buffers)


OPTIMIZERS = {
    "sgd": lambda tensors: torch.optim.SGD(tensors, 0.2),
    "momentum": lambda tensors: torch.optim.SGD(tensors, 0.03, momentum=0.9),
    "adam": lambda tensors: torch.optim.AdamW(tensors, 0.1),
}
SCHEDULES = [lambda step: 1, lambda step: min(step / 30, 1), lambda step: 1e-5 if step < 25 else 1]


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
@pytest.mark.parametrize("kind", OPTIMIZERS)
def test_a_healthy_training_has_no_jump(monkeypatch, kind, dtype):
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 700)
    for seed in range(int(os.environ.get("NEXUS_TEST_SEEDS", "3"))):
        torch.manual_seed(seed)
        chance, targets, first = random.Random(seed), 3 * torch.randn(300, 1), Net(sparse=kind == "sgd").to(dtype)
        models = [first, copy.deepcopy(first)]
        ranks = [(model, OPTIMIZERS[kind](model.parameters()), divide(model)) for model in models]
        schedulers = [torch.optim.lr_scheduler.LambdaLR(one, SCHEDULES[seed % 3]) for _, one, _ in ranks]
        for _ in range(5):
            weights, means = [chance.choice([1, 3, 30]) for _ in ranks], []
            for (model, optimizer, parts), scheduler, batches in zip(ranks, schedulers, weights):
                for _ in range(batches):
                    words = (300 * torch.rand(16) ** 4).long()
                    step(model, optimizer, (words, targets[words]))
                    scheduler.step()
                taken = [take(parts, fragment, 0) for fragment in parts]
                assert not any(jump for _, jump in taken), seed
                means.append([sent * batches / sum(weights) for sent, _ in taken])
            for _, _, parts in ranks:
                for fragment, *shares in zip(parts, *means):
                    fragment.base.copy_(sum(shares))
                parts.write_model()


def find_jumps(parts, **options):
    return [jump for fragment in parts if (jump := take(parts, fragment, 3, **options)[1])]


def test_each_tensor_has_its_own_scale(monkeypatch):
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 7)
    chance = random.Random(0)
    for _ in range(50):
        tensors = {
            "empty": torch.zeros(0),
            "zeros": torch.zeros(9),
            "large": torch.full((2, 6), 1e4),
            "one": torch.ones(()),
        }
        buffers = {"variance": torch.ones(3)}
        parts, name = fragments.Fragments(tensors, buffers), chance.choice(["zeros", "large", "one", "variance"])
        values = {**tensors, **buffers}[name].view(-1)
        place, bound = chance.randrange(len(values)), {"large": 16e4, "variance": 1024}.get(name, 16)
        values[place] = chance.choice([-1, 1]) * bound
        assert not find_jumps(parts)
        values[place] *= 2
        assert [(jump.name, jump.excess) for jump in find_jumps(parts)] == [(name, 2)]
        assert not find_jumps(parts, has_base=False)


@pytest.mark.parametrize("outer_lr", [0.01, 0.7, 1.9])
def test_only_a_rank_that_was_alone_is_accused(outer_lr):
    weights = torch.full((4,), 0.5)
    parts = fragments.Fragments({"weights": weights}, {})
    weights[1] = 3e4
    (jump,) = find_jumps(parts)
    with pytest.raises(nexus.Invalid, match=r"rank 3: weights has jumped to 3e\+04 on this rank only"):
        jump.check_result(outer_lr)
    parts.base.lerp_(weights / 2, outer_lr)
    jump.check_result(outer_lr)


@pytest.mark.parametrize(
    ("value", "text"), [(torch.nan, "contains NaN"), (-torch.inf, "contains NaN"), (1e37, "has jumped")]
)
def test_what_no_weight_can_stop_is_not_sent(value, text):
    half = torch.zeros(33).bfloat16()
    parts = fragments.Fragments({"plain": torch.ones(5), "half": half}, {})
    half[-1] = value
    with pytest.raises(nexus.Invalid, match=f"rank 3: half {text}.*lower learning rate.*worker may be broken"):
        find_jumps(parts)


@pytest.mark.parametrize(
    ("size", "attempt", "cycle", "is_sent"),
    [(50, 0, 99, True), (3e4, 0, 0, False), (3e4, 1, 0, True), (3e4, 1, 99, False)],
)
def test_an_elastic_rank_sends_only_a_plausible_jump(size, attempt, cycle, is_sent):
    """The group and the coordinator are mocks, because a test cannot choose who is in a real round."""
    weights, group, coordinator = torch.ones(4), Mock(rank=3, attempt=attempt), Mock()
    coordinator.next_round.side_effect = [Mock(number=1, grace=0.0, fragment=0, learning_rate=1.0, momentum=0.0), None]
    coordinator.send.return_value, coordinator.status.return_value = 5, Mock(cycle=cycle)
    merger = Merger(
        group,
        coordinator,
        fragments.Fragments({"weights": weights}, {}),
        Mock(unfrozen_lots=[]),
        Overrides(codec="none"),
        Mock(is_open=False),
    )
    weights[1] = size
    with pytest.raises(nexus.Invalid, match="on this rank only" if is_sent else "If all ranks report this"):
        merger.start()
        merger.collect()
    assert [call.kwargs["weight"] for call in group.merge.call_args_list] == [5 * outliers.OUTLIER_WEIGHT] * is_sent


# ---- on a cluster --------------------------------------------------------------------------------------------


def jump_together():
    """The aggregators compute the same bits with the tiny weight. Then the ranks load huge weights, and train on."""
    group = nexus.join()
    for codec in ("none", "int8", "int2"):
        bases = [torch.ones(999), torch.ones(999)]
        for base, weight in zip(bases, (1.0, outliers.OUTLIER_WEIGHT)):
            group.base(base, name=f"{codec} {weight}")
            sent = torch.randn(999, generator=torch.Generator().manual_seed(RANK)) * torch.logspace(-6, 9, 999)
            group.merge(
                base, sent, name=f"{codec} {weight}", learning_rate=0.7, momentum=0.9, weight=weight, codec=codec
            ).wait()
        assert torch.equal(*bases) and bases[0].max() > 1e6
    model, optimizer, loader = make()
    nexus.torch.diloco(model, optimizer, loader, every=6)
    for epoch in range(2):
        for batch in loader:
            step(model, optimizer, batch)
        if not epoch:
            model.load_state_dict({name: torch.full_like(tensor, 1e4) for name, tensor in model.state_dict().items()})
    assert all(bool((tensor > 9e3).all()) for tensor in model.parameters())


@pytest.mark.nightly
def test_ranks_may_jump_together(cluster):
    cluster.run(jump_together)


def have_an_accident(name, overlap):
    model, optimizer, loader = make()
    model.register_buffer("mean", torch.ones(2))
    run = nexus.torch.diloco(model, optimizer, loader, every=4, overlap=overlap)
    for _ in range(12):
        for batch in loader:
            step(model, optimizer, batch)
            if (RANK, run.attempt, run.steps) == (0, 0, 41):
                model.state_dict()[name].view(-1)[1] = 3e4
    print("final", loss(model.eval(), *loader.dataset.tensors).item(), model.mean.max().item())


ALONE = {"min": 1, "max": 1, "elastic": True}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("name", "overlap", "gang"),
    [("3.weight", 2, {"min": 2}), ("3.weight", None, ALONE), ("mean", 0, {"min": 2}), ("mean", None, ALONE)],
)
def test_a_rank_with_an_accident_is_named_and_the_model_stays_good(cluster, name, overlap, gang):
    job = cluster.submit(have_an_accident, name, overlap, gang=gang, restart=RESTART)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    final_loss, mean = map(float, re.findall("^final (.*) (.*)", cluster.logs(job, 0), re.MULTILINE)[-1])
    assert final_loss < 0.5 and mean == 1  # the loss begins at 2
    for text in (cluster.nexus("job", "show", job), cluster.nexus("events", "--name", job)):
        assert re.search(rf"\bw[12]\b.*rank 0: {name} has jumped to 3e", text), text


def fit_large_targets():
    inputs = torch.randn(256, 8, generator=torch.Generator().manual_seed(0))
    model, loader = nn.Linear(8, 1), make(torch.utils.data.TensorDataset(inputs, 1e6 * inputs[:, :1]))[2]
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    nexus.torch.diloco(model, optimizer, loader)
    for _ in range(5):
        for batch in loader:
            step(model, optimizer, batch)
    assert abs(model.weight[0, 0] - 1e6) < 1e4


@pytest.mark.nightly
@pytest.mark.parametrize(("gang", "attempts"), [({"min": 2}, 0), ({"min": 1, "max": 2, "elastic": True}, 1)])
def test_a_model_may_begin_far_from_its_scale(cluster, gang, attempts):
    job = cluster.submit(fit_large_targets, gang=gang, restart={**RESTART, "attempts": attempts})
    assert cluster.wait(job) == "succeeded", cluster.nexus("job", "show", job)
