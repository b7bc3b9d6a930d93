"""What a script changes counts in the job that resumes it, and all else continues. No test here needs a cluster."""

from dataclasses import replace
from functools import partial

import pytest
import torch
from torch import nn
from torch.optim import SGD, AdamW
from torch.optim.lr_scheduler import (
    CosineAnnealingLR,
    LambdaLR,
    LinearLR,
    MultiStepLR,
    OneCycleLR,
    ReduceLROnPlateau,
    SequentialLR,
    StepLR,
)

from nexus.torch.auto import variables
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import SavedTrainState, TrainState, pack, schedules, unpack
from nexus.torch.core.state.revision import Revision


def decline(step, *, total):
    return 1 - step / total


def chain(one, _, total):
    return SequentialLR(one, [LinearLR(one, 0.1, 1, total // 10), CosineAnnealingLR(one, total)], [total // 10])


CURVES = {
    "none": None,
    "one cycle": lambda one, rate, total: OneCycleLR(one, rate, total_steps=total),
    "cosine": lambda one, _, total: CosineAnnealingLR(one, total, eta_min=1e-4),
    "closure": lambda one, _, total: LambdaLR(one, lambda step: 1 - step / total),
    "keywords": lambda one, _, total: LambdaLR(one, partial(decline, total=total)),
    "hidden": lambda one, _, total: LambdaLR(one, lambda step, end=total: 1 - step / end),
    "steps": lambda one, _, total: MultiStepLR(one, [total // 4, total // 2]),
    "chain": chain,
}


class Script:
    """One start of a script in a job."""

    def __init__(self, job, curve=None, rate=0.1, total=100, kind=AdamW, is_named=True, **settings):
        self.weight = nn.Parameter(torch.ones(2))
        self.optimizer = kind([self.weight], lr=rate, **settings)
        self.scheduler = curve and curve(self.optimizer, rate, total)
        state = {"scheduler": self.scheduler} if curve and is_named else {}
        self.holders = (TrainState if is_named else DiscoveredState)([self.optimizer], state=state)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("NEXUS_JOB_ID", job)
            self.revision = Revision(self.holders, is_resumed=job != "first")
        self.revision.begin_loop()

    @property
    def group(self):
        return self.optimizer.param_groups[0]

    def train(self, steps, *arguments):
        """Returns the rate of each step."""
        rates = []
        self.revision.complete_recording(searches=False)
        for _ in range(steps):
            self.weight.grad = torch.ones(2)
            rates.append(float(self.group["lr"]))
            self.optimizer.step()
            if self.scheduler:
                self.scheduler.step(*arguments)
        return rates

    def save(self):
        return SavedTrainState.from_dict(unpack(pack(self.holders.read().to_dict())))

    def resume(self, held, *arguments):
        self.revision.write(held, *arguments)
        return self


def stop(steps=30, **options):
    script = Script("first", **options)
    script.train(steps)
    return script.save()


@pytest.fixture
def told(monkeypatch):
    lines = []
    for level in ("info", "warning"):
        monkeypatch.setattr(log, level, lambda text, *values: lines.append(text % values))
    return lines


@pytest.mark.parametrize("curve", CURVES)
def test_an_unchanged_script_continues_with_the_same_bits(curve, told):
    whole = Script("first", CURVES[curve])
    assert Script("second", CURVES[curve]).resume(stop(curve=CURVES[curve])).train(40) == whole.train(70)[30:]
    assert not told


@pytest.mark.parametrize("curve", CURVES)
@pytest.mark.parametrize("change", [{"rate": 0.01}, {"total": 200}, {"rate": 0.2, "total": 80}])
def test_a_changed_script_continues_at_the_same_step_of_its_new_curve(curve, change, told):
    script = Script("second", CURVES[curve], **change).resume(stop(curve=CURVES[curve]))
    assert script.train(40) == pytest.approx(Script("first", CURVES[curve], **change).train(70)[30:])
    assert script.optimizer.state[script.weight]["step"] == 70
    assert told or (curve, change) == ("none", {"total": 200})


def test_the_log_names_each_change_once(told):
    script = Script("second", CURVES["keywords"], 0.01, 200, weight_decay=0.5, betas=(0.8, 0.9))
    saved = stop(curve=CURVES["keywords"])
    script.resume(saved).resume(saved)
    assert (script.group["weight_decay"], script.group["betas"]) == (0.5, (0.8, 0.9))
    assert told == [
        "the script has changed the learning rate from 0.1 to 0.01",
        "the script has changed betas of the optimizer from (0.9, 0.999) to (0.8, 0.9)",
        "the script has changed weight_decay of the optimizer from 0.01 to 0.5",
        "the script has changed total of LambdaLR from 100 to 200",
        "so the learning rate continues at 0.0085 instead of 0.07",
    ]


def plateau(one, _, total):
    return ReduceLROnPlateau(one, factor=0.5, patience=total)


def test_what_the_training_has_done_to_the_rate_stays_as_a_factor():
    first = Script("first", plateau, total=1)
    first.train(6, 1.0)
    assert first.group["lr"] == 0.025
    second = Script("second", plateau, 0.01, total=7).resume(first.save())
    assert second.group["lr"] == pytest.approx(0.0025)
    assert (second.scheduler.patience, second.scheduler.best, second.scheduler.num_bad_epochs) == (7, 1.0, 1)


def test_changes_apply_once_through_restarts_and_further_resumes(told):
    first = Script("first")
    first.train(3)
    first.group["lr"] /= 2
    saved = Script("second", rate=0.01).resume(first.save()).save()
    told.clear()
    restarted = Script("second", rate=0.7).resume(saved)  # a restart compares nothing
    assert restarted.group["lr"] == pytest.approx(0.005) and not told
    assert Script("third", rate=0.01).resume(restarted.save()).group["lr"] == pytest.approx(0.005) and not told
    assert Script("third", rate=0.1).resume(restarted.save()).group["lr"] == pytest.approx(0.05)


def test_a_rate_that_the_script_sets_before_its_loop_counts():
    script = Script("second")
    script.revision = Revision(script.holders, is_resumed=True)
    script.revision.record_settings()
    script.group["lr"] = 0.003
    script.revision.begin_loop()
    script.group["lr"] = 1e-9  # its loop warms up
    assert script.resume(stop()).group["lr"] == 0.003


def test_a_rate_stays_a_tensor():
    script = Script("second", CURVES["cosine"], torch.tensor(0.01), kind=SGD)
    script.resume(stop(curve=CURVES["cosine"], rate=torch.tensor(0.1), kind=SGD))
    assert isinstance(script.group["lr"], torch.Tensor)
    assert float(script.group["lr"]) == pytest.approx(Script("first", CURVES["cosine"], 0.01).train(31)[-1], rel=1e-4)


def test_a_group_that_the_training_has_added_follows_the_first_one():
    first, second = Script("first"), Script("second", rate=0.01, weight_decay=0.5)
    for script in (first, second):
        script.train(1)
        script.optimizer.add_param_group({"params": [nn.Parameter(torch.ones(1))], "lr": 0.05})
    added = second.resume(first.save()).optimizer.param_groups[1]
    assert (added["lr"], added["weight_decay"]) == (pytest.approx(0.005), 0.5)


@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize(("before", "after"), [("closure", "one cycle"), ("none", "cosine"), ("chain", "none")])
def test_another_scheduler_begins_at_its_first_step(before, after, is_named, told):
    script = Script("second", CURVES[after], is_named=is_named)
    script.train(2)  # on its way to the saved place
    script.resume(stop(curve=CURVES[before], is_named=is_named))
    assert script.train(20) == pytest.approx(Script("first", CURVES[after]).train(20))
    assert script.optimizer.state[script.weight]["step"] == 50 and not script.holders.read().unsaved
    assert "so the learning rate begins as in a new training" in told[-1]


def test_another_optimizer_begins_anew_on_the_same_curve(told):
    script = Script("second", CURVES["cosine"], 0.01)
    script.train(2)
    script.resume(stop(curve=CURVES["cosine"], kind=SGD, momentum=0.9))
    assert not script.optimizer.state and "momentum" not in script.group
    assert script.train(5) == pytest.approx(Script("first", CURVES["cosine"], 0.01).train(35)[30:])
    assert "the optimizer was SGD, and is AdamW now, so its moments begin anew" in told


def test_another_constant_in_a_buffer_gets_a_warning(told):
    first, second = Script("first"), Script("second")
    for script, weight in ((first, 1.0), (second, 5.0)):
        script.holders.set_models_and_optimizers([nn.CrossEntropyLoss(torch.tensor([weight]))], [script.optimizer])
        script.revision.record_buffers()
    second.resume(first.save())
    assert len(told) == 1 and "other values in the buffer weight" in told[0]


def test_a_variable_follows_a_new_learning_rate(monkeypatch):
    monkeypatch.setattr(variables, "RESUMED", "first")

    def run(lr, saved=None):
        known = variables.ScriptVariables([])
        known.record_initial()
        lr *= 0.5
        if saved:
            known.write(saved)
        return known.describe(), lr

    assert run(0.01, run(0.1)[0])[1] == pytest.approx(0.005)


def test_another_batch_size_gets_a_warning(told):
    first, second = Script("first"), Script("second")
    for script, size in ((first, 2), (second, 4)):
        script.revision.record_batch_size(torch.utils.data.DataLoader(range(8), size))
    first.train(3)
    second.resume(first.save())
    assert len(told) == 1 and told[0].startswith("the batch size was 2, and is 4 now")


def test_another_number_of_optimizers_is_refused():
    saved = stop()
    saved.settings.optimizers *= 2
    with pytest.raises(Refusal, match="the checkpoint has 2 optimizers, and the script has 1"):
        Script("second").resume(saved)


def test_a_rate_that_the_script_has_loaded_is_not_taken_for_a_change(told):
    first = Script("first")
    first.train(3)
    first.group["lr"] = 0.05
    own_checkpoint = first.optimizer.state_dict()
    first.group["lr"] = 0.025
    second = Script("second")
    second.optimizer.load_state_dict(own_checkpoint)
    second.revision.record_settings()
    assert second.resume(first.save()).group["lr"] == 0.025
    assert len(told) == 1
    assert "begins with the learning rate 0.05, but the training continues with the saved 0.025" in told[0]


@pytest.mark.parametrize("curve", list(CURVES)[1:])
@pytest.mark.parametrize("change", [{}, {"rate": 0.01, "total": 200}])
def test_the_schedulers_of_release_0_4_tell_their_start(curve, change, told):
    script = Script("second", CURVES[curve], weight_decay=0.5 if change else 0.01, **change)
    script.resume(replace(stop(curve=CURVES[curve]), settings=None))
    assert script.train(40) == pytest.approx(Script("first", CURVES[curve], **change).train(70)[30:])
    assert script.group["weight_decay"] == (0.5 if change else 0.01) and bool(told) == bool(change)


def test_without_a_scheduler_the_log_names_the_rate_of_release_0_4_that_stays(told):
    assert Script("second", rate=0.01).resume(replace(stop(), settings=None)).group["lr"] == 0.1
    assert "continues with the saved 0.1" in told[0] and "release 0.4.0" in told[0]


@pytest.mark.parametrize("curve", list(CURVES)[1:])
def test_a_change_goes_together_with_another_size(curve):
    script = Script("second", CURVES[curve], 0.01, 150).resume(stop(curve=CURVES[curve]), None, [15])
    assert script.train(40) == pytest.approx(Script("first", CURVES[curve], 0.01, 150).train(55)[15:])


def test_an_elastic_rank_gets_the_moments_and_keeps_its_changes():
    first = Script("first", lambda one, *_: StepLR(one, 10))
    first.train(15)
    script = Script("second", lambda one, *_: StepLR(one, 10), 0.01, weight_decay=0.5)
    revised = script.revision.revise(first.holders.settings, schedules.read_rates(first.holders))
    schedules.write_rates(script.holders, revised)
    assert script.revision.write_optimizers(first.save(), False)
    assert [script.group[name] for name in ("lr", "initial_lr", "weight_decay")] == pytest.approx([0.001, 0.01, 0.5])
    assert script.optimizer.state[script.weight]["step"] == 15
