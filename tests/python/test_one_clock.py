"""The parts that let each rank run every step: whose turn it is, what a skipped step does, and the rate of rank 0."""

import random
from unittest import mock

import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader

from nexus.torch.auto.clock import Clock, ShortBatch
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.rewind import VoidTests
from nexus.torch.auto.skipping import Turn
from nexus.torch.core.data import Rota
from nexus.torch.core.state.first_rate import RateHistory


def list_own(rota, length, start=0):
    own = []
    for position in range(start, length):
        if rota.is_due(position, length, is_in_step=position % rota.block > 0):
            rota.advance()
            own.append(position)
    return own


@pytest.mark.parametrize("seed", range(20))
def test_each_batch_has_one_turn_and_each_step_one_rank(seed):
    chance = random.Random(seed)
    turns, block, length = chance.randint(2, 5), chance.randint(1, 4), chance.randint(1, 60)
    rotas = [Rota(turns, turn, block) for turn in range(turns)]
    for rota in rotas:
        rota.restart(0)
    owners = {position: rota.turn for rota in rotas for position in list_own(rota, length)}
    assert owners == {position: position // block % turns for position in range(length)}
    assert {rota.complete(length) for rota in rotas} == {rotas[0].computed}  # so all ranks exchange together


@pytest.mark.parametrize(
    ("turns", "turn", "expected"), [(2, 1, [9, 10, 11]), (3, 0, [6, 7, 8]), (1, 0, [*range(6, 12)])]
)
def test_a_rank_that_takes_over_within_a_step_computes_that_step_whole(turns, turn, expected):
    rota = Rota(2, 0, block=3, next_own=7, counted=4)
    rota.take_over(turns, turn)
    assert list_own(rota, 12, start=6) == expected


@pytest.mark.parametrize(
    ("lengths", "expected"),
    [([2] * 3 + [3] * 6, [8]), ([2] + [3] * 9, []), ([2, 2, 3, 3, 2, 2] + [3] * 9, []), ([2] * 3 + [1] * 9, [])],
)
def test_only_steps_that_have_grown_for_good_change_the_turns(lengths, expected):
    rota = Rota(2, 0, block=2)
    assert [index for index, length in enumerate(lengths) if rota.note_step(length)] == expected


class Script:
    """A model whose calls are counted, under a clock."""

    def __init__(self, **options):
        torch.manual_seed(0)
        self.model = nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Dropout(), nn.Linear(8, 2))
        self.optimizer = torch.optim.AdamW(self.model.parameters(), 0.1)
        self.scheduler = torch.optim.lr_scheduler.ExponentialLR(self.optimizer, 0.5)
        self.calls = []
        self.model[0].register_forward_hook(lambda *_: self.calls.append(1))
        self.clock = Clock(DiscoveredState([self.optimizer], []), mock.Mock(before_step=lambda *_: True), **options)
        self.clock.watch_steps()
        self.clock.skipper.install()

    def train(self, turns, change=lambda x: x):
        """Returns the loss of each step."""
        losses = []
        for x, y in self._give(turns):
            self.optimizer.zero_grad()
            loss = nn.functional.mse_loss(self.model(change(x)), y)
            loss.backward()
            assert nn.utils.clip_grad_norm_(self.model.parameters(), 1) > 0
            assert all(parameter.grad is not None for parameter in self.model.parameters())
            self.optimizer.step()
            self.scheduler.step()
            losses.append(loss.item())
        return losses

    def _give(self, turns):
        for turn in turns:
            if turn is Turn.SKIP:
                yield self.clock.repeat()
            else:
                source = torch.Generator().manual_seed(self.clock.steps)
                yield self.clock.give([torch.randn(6, size, generator=source) for size in (4, 2)], turn)
            self.clock.end_batch()

    def read(self):
        floats = [tensor.tolist() for tensor in self.model.state_dict().values() if tensor.is_floating_point()]
        return floats, torch.get_rng_state().tolist()


@pytest.mark.parametrize(
    ("turn", "change", "calls"),
    [
        (Turn.SKIP, lambda x: x, 1),
        (Turn.SKIP, lambda x: x + torch.randn(4), 1),  # it gets the random numbers again
        (Turn.SKIP, lambda x, steps=iter(range(9)): x + next(steps), 3),  # noqa: B008
        (Turn.DRY, lambda x: x, 3),
    ],
)
def test_the_step_of_another_rank_moves_only_the_clock(turn, change, calls):
    script = Script()
    losses = script.train([Turn.OWN], change)
    before = script.read()
    losses += script.train([turn, turn], change)
    assert script.read() == before and len(script.calls) == calls and script.model[1].num_batches_tracked == 3
    assert (script.clock.steps, script.clock.batches, script.scheduler.get_last_lr()) == (3, 3, [0.0125])
    assert (len(set(losses)) == 1) == (calls == 1)


def test_a_long_gap_repeats_the_recent_batches_in_turn():
    script = Script(has_long_gaps=True)
    turns = [Turn.OWN] * 4 + [Turn.SKIP] * 6 + [Turn.OWN] + [Turn.SKIP] * 2
    _, *losses = script.train(turns, lambda x: x + torch.randn(4))  # The first batch may be that of a prefetcher.
    assert losses[3:9] == losses[2::-1] * 2 and losses[10:] == [losses[9], losses[2]] and len(script.calls) == 5


def test_a_loss_from_the_features_of_a_hook_keeps_its_batch():
    script, features, losses = Script(has_long_gaps=True), [], []
    script.model[0].register_forward_hook(lambda *arguments: features.append(arguments[2]))
    for x, y in script._give([Turn.OWN] * 3 + [Turn.SKIP] * 2):
        loss = nn.functional.mse_loss(script.model(x) + features[-1][:, :2], y)
        loss.backward()
        script.optimizer.step()
        losses.append(loss.item())
    assert losses[2:] == [losses[2]] * 3


def test_a_test_within_a_skipped_step_is_computed():
    script = Script()
    script.train([Turn.OWN])
    script.clock.repeat()
    with torch.no_grad():
        first, second = (script.model.eval()(torch.full((6, 4), value)) for value in (1.0, 2.0))
    assert len(script.calls) == 3 and not torch.equal(first, second)


@pytest.mark.parametrize("has_formula", [False, True])
def test_a_rank_takes_the_rate_of_rank_0(has_formula):
    optimizer = torch.optim.SGD([nn.Parameter(torch.ones(1))], 1.0)
    rates, group = RateHistory(DiscoveredState([optimizer], [])), optimizer.param_groups[0]
    for step in range(20):
        group["lr"] = 0.999**step if has_formula else group["lr"] * 0.999
        rates.record(step)
        rates.follow(step - 2, 0.999 ** (step - 2) * (0.1 if step >= 10 else 1))
    assert group["lr"] == pytest.approx(0.1 * 0.999**19, rel=0.01)


class Graphs:
    """A batch whose tensors Nexus cannot see."""

    def __init__(self, samples):
        self.x = torch.stack(samples)


class GraphModel(nn.Linear):
    def forward(self, batch):
        return super().forward(batch.x if isinstance(batch, Graphs) else batch)


@pytest.mark.parametrize(("collate", "samples"), [(torch.stack, 11), (Graphs, 12)])
def test_a_skipped_last_batch_is_short_if_its_size_can_be_seen(collate, samples):
    model, loader = GraphModel(2, 1), DataLoader(list(torch.randn(11, 2)), 4, collate_fn=collate)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    clock = Clock(DiscoveredState([optimizer], []), mock.Mock(before_step=lambda *_: True))
    clock.short_batch = ShortBatch(loader, lambda: list(loader)[-1])
    clock.watch_steps()
    clock.skipper.install()
    clock.begin_iteration()
    count = 0
    for position in range(3):
        output = model(clock.repeat(position == 2) if position else clock.give(next(iter(loader))))
        output.sum().backward()
        optimizer.step()
        count += len(output)
    assert count == samples
    clock.begin_batch(Turn.SKIP)
    assert len(model(list(loader)[-1])) == 3, "a batch of the script's own reader is computed"


def test_catching_up_undoes_the_patience_but_not_a_count_of_epochs():
    model = nn.Linear(1, 1)
    state, skipper = DiscoveredState([torch.optim.SGD(model.parameters(), 0.1)], []), mock.Mock()
    tests = VoidTests(state.variables, skipper)
    tests.begin(is_at_start=True)
    epochs = patience = 0
    for _ in range(4):
        skipper.on_look()
        patience += epochs > 0
        epochs += 1
        tests.after_step()
        tests.after_step()
    assert (epochs, patience) == (4, 0)
