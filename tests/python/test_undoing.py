"""With an exchange after each step, an optimizer that keeps its own copy of the weights causes a warning."""

import pytest
import torch

from nexus.torch.core.model import weights


@pytest.mark.parametrize("how", ["reads", "clips", "looks ahead", "keeps a copy"])
@pytest.mark.parametrize(("kind", "options"), [(torch.optim.SGD, {"momentum": 0.9}), (torch.optim.Adam, {})])
def test_only_copies_that_drift_apart_cause_a_warning(monkeypatch, kind, options, how):
    """The ranks pull towards different targets. So healthy steps end up leading back too."""
    warned, targets = [], torch.randn(2, 200, generator=torch.Generator().manual_seed(0))
    monkeypatch.setattr(weights.log, "warning", lambda text, *values: warned.append(text % values))
    models, slow = [torch.zeros(200) for _ in range(2)], torch.zeros(2, 200)
    copies = [one.clone() if how == "keeps a copy" else one for one in models]
    optimizers, undoing = [kind([one], 0.02, **options) for one in copies], weights.UndoDetector({"weight": models[0]})
    for step in range(1, 200):
        undoing.before_step()
        for model, own, optimizer, target, behind in zip(models, copies, optimizers, targets, slow):
            own.grad = model - target
            optimizer.step()
            if how == "looks ahead" and step % 5 == 0:
                own.copy_(behind.lerp_(own, 0.5))
            model.copy_(own.clamp(-0.1, 0.1) if how == "clips" else own)
        assert not undoing.after_step()
        models[1].copy_(models[0].lerp_(models[1], 0.5))
    assert ["drift apart" in text for text in warned] == [True] * (how == "keeps a copy")


def test_a_converged_model_may_undo_the_rounding_of_an_exchange():
    target = torch.tensor([1.0, 2.0, 3.0, 4.0])
    model = target.clone()
    undoing = weights.UndoDetector({"weight": model})
    for step in range(20):
        if step % 4 == 3:
            model.copy_(torch.nextafter(model, model + 1))
        undoing.before_step()
        model.sub_(0.6 * (model - target))
        assert not undoing.after_step()
