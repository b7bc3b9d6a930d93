"""The fragments of a model, without a cluster."""

import pytest
import torch

from nexus.torch.core.exchange import copies, fragments


@pytest.fixture
def model(monkeypatch):
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 50)
    monkeypatch.setattr(fragments, "_PIECE", 16)
    monkeypatch.setattr(copies, "_PIECE", 16)
    torch.manual_seed(1)
    return {
        "plain": torch.nn.Parameter(torch.randn(7, 11)),
        "empty": torch.nn.Parameter(torch.zeros(0)),
        "channels last": torch.nn.Parameter(torch.randn(2, 3, 4, 5).to(memory_format=torch.channels_last)),
        "half": torch.nn.Parameter(torch.randn(33).bfloat16()),
        "scalar": torch.nn.Parameter(torch.tensor(2.0)),
    }


def flat(model):
    return torch.cat([tensor.detach().float().reshape(-1) for tensor in model.values()])


def test_fragments_cover_the_model(model):
    found = fragments.Fragments(model, {"mean": torch.ones(3)})
    assert [len(one.base) for one in found] == [46, 46, 46, 46, 47, 3]
    assert torch.equal(found.base, flat(model))
    assert all(torch.equal(found.find(tensor), tensor.float()) for tensor in model.values())
    assert len(fragments.Fragments({"large": torch.zeros(5000)}, {}).trained) == 16
    for size, name, sizes in (
        (4, "fragment 0", [4]),
        (9, "fine fragment 0", [4, 4, 1]),
        (60, "fine fragment 0", [8] * 7 + [4]),
        (450, "fragment 0", [50] * 9),
    ):
        trained = fragments.Fragments({"weights": torch.zeros(size)}, {}, grain=4).trained
        assert (trained[0].name, [len(one.base) for one in trained]) == (name, sizes)


def test_a_result_keeps_what_was_learned_meanwhile(model):
    found = fragments.Fragments(model, {})
    sent = [found.stage_for_sending(one) for one in found]
    before = flat(model)
    with torch.no_grad():
        model["plain"] += 1
    learned = flat(model) - before
    found.base.copy_(torch.arange(len(before)))
    for one, values in zip(found, sent):
        found.apply(one, values)
    assert torch.equal(flat(model), found.base + learned)
    assert found.find_changes() == ["plain"]
    found.write_model()
    assert found.find_changes() == [] and not model["channels last"].is_contiguous()


def test_buffers_are_used_again(model):
    found = fragments.Fragments(model, {})
    addresses = set()
    for one in found.trained * 2:
        sent = found.stage_for_sending(one)
        assert torch.equal(sent, one.base)
        addresses.add(sent.data_ptr())
        found.release_buffer(one, sent)
    assert len(addresses) == 1


def test_a_complex_number_travels_as_two_real_ones(model):
    waves = torch.nn.Parameter(torch.randn(9, 5, dtype=torch.complex64).t())
    found = fragments.Fragments({"scalar": model["scalar"], "waves": waves, "plain": model["plain"]}, {})
    before = waves.detach().clone()
    assert len(found.base) == 1 + 90 + 77 and torch.equal(found.find(waves), before)
    assert torch.equal(found.find(model["plain"]), model["plain"])
    sent = [found.stage_for_sending(one) for one in found.trained]
    found.base.mul_(2)
    assert "waves" in found.find_changes()
    for one, values in zip(found.trained, sent):
        found.apply(one, values)
    assert torch.equal(waves, 2 * before) and found.find_changes() == []


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_rounding_to_16_bits_does_not_count_as_learned(dtype):
    step = torch.finfo(dtype).eps  # between two values of the type, from 1 to 2
    weights = torch.full((3,), 1.5, dtype=dtype)
    found = fragments.Fragments({"weights": weights}, {})
    (one,) = found.trained
    found.base.add_(0.25 * step)
    weights[1] += step
    weights[2] = 2.0**-12  # is set, and must not get the rest of a much larger number
    sent = found.stage_for_sending(one)
    assert (sent - found.base)[:2].tolist() == [0, step] and sent[2] == 2.0**-12
    weights[0] += 2 * step  # while the fragment travels
    found.base.copy_(torch.tensor([1.5 - 0.375 * step, 1.5 + 0.75 * step, 2.0**-12]))
    found.apply(one, sent)
    assert weights.tolist() == [1.5 + 2 * step, 1.5 + step, 2.0**-12]
    assert (found.stage_for_sending(one) - found.base).tolist() == [2 * step, 0, 0]


@pytest.mark.parametrize("late", [0, 2])
def test_the_base_of_16_bit_weights_follows_that_of_32_bit_ones(late):
    """Four ranks make the same steps in both types. One rank moves a weight in a round, and some pushes count a round
    later, as in an elastic job."""

    def train(dtype):
        chance = torch.Generator().manual_seed(1)
        weights = [torch.full((64,), 1.5, dtype=dtype) for _ in range(4)]
        ranks = [fragments.Fragments({"weights": one}, {}) for one in weights]
        momentum, waiting = 0, [torch.zeros(64)] * late
        for _ in range(30):
            movers = torch.randint(40, (64,), generator=chance)
            for number, one in enumerate(weights):
                one += (movers == number) / 128
            sent = [rank.stage_for_sending(rank.trained[0]) for rank in ranks]
            pushes = [rank.base - values for rank, values in zip(ranks, sent)]
            mean, waiting = sum(waiting + pushes[late:]) / 4, pushes[:late]
            momentum = 0.8 * momentum + mean
            for rank, values in zip(ranks, sent):
                rank.base -= 0.8 * (mean + 0.8 * momentum)
                rank.apply(rank.trained[0], values)
        return ranks[0].base

    exact = train(torch.float32)
    assert float(exact.mean()) > 1.51 and float((train(torch.bfloat16) - exact).abs().max()) < 1e-5


def test_16_bit_weights_stand_still_if_no_rank_learns():
    """If a push contained the rounding of the base, late pushes and the outer momentum would make the weights wander."""
    weights = torch.full((64,), 1.5, dtype=torch.bfloat16)
    found = fragments.Fragments({"weights": weights}, {})
    found.base += torch.linspace(-0.45, 0.45, 64) / 128
    momentum = late = 0
    for _ in range(50):
        sent = found.stage_for_sending(found.trained[0])
        mean, late = (found.base - sent + late) / 2, found.base - sent
        momentum = 0.8 * momentum + mean
        found.base -= 0.8 * (mean + 0.8 * momentum)
        found.apply(found.trained[0], sent)
    assert weights.tolist() == [1.5] * 64
