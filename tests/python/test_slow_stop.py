"""A stop and a resume on a slow link: who writes the checkpoint, and how the moments of optimizers travel."""

import os
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from test_checkpoint_parts import leave_out_optional, write
from test_group_checkpoint import Rank

from nexus.elastic import Links, Role
from nexus.torch.core.exchange import slow_stop
from nexus.torch.core.state import SavedTrainState, TrainState, group_checkpoint, moments, write_state
from nexus.torch.core.state.revision import Revision
from nexus.torch.core.state.state_file import read_state
from nexus.torch.elastic import checkpoints, late_moments
from nexus.torch.elastic.checkpoints import CheckpointWriter, ElasticCheckpoint

KINDS = {
    "Adam": lambda parameters: torch.optim.Adam(parameters, 0.1, betas=(0.8, 0.95)),
    "AdamW": lambda parameters: torch.optim.AdamW(parameters, 0.1),
    "SGD": lambda parameters: torch.optim.SGD(parameters, 0.1, momentum=0.9),
}


def make(kind: str) -> Any:
    return KINDS[kind]([torch.nn.Parameter(torch.zeros(size)) for size in (5, 3, 2)])


def train(optimizer: Any, steps: range, places: tuple[int, ...]) -> None:
    """Only the parameters at these places get gradients."""
    for step in steps:
        for place, parameter in enumerate(optimizer.param_groups[0]["params"]):
            parameter.grad = torch.sin(step + torch.arange(1.0 * len(parameter))) if place in places else None
        optimizer.step()


class Resumed:
    """A rank whose saved optimizer arrives when ``stored`` is set."""

    def __init__(self, optimizer: Any, patch: pytest.MonkeyPatch):
        self.stored: Any = None
        self.warnings: list[str] = []
        self.loads = 0
        patch.setattr(late_moments.log, "warning", lambda text, *_: self.warnings.append(text))
        timeline: Any = SimpleNamespace(awaits_optimizers=lambda: True, poll_optimizers=lambda: self.stored)
        train_state = TrainState([optimizer])
        self.late = late_moments.LateMoments(0, timeline, train_state, Revision(train_state), self.count_load)
        self.late.begin()

    def count_load(self) -> None:
        self.loads += 1

    def deliver(self, optimizers: list[Any] | None) -> None:
        self.stored = ElasticCheckpoint(state=SavedTrainState(deepcopy(optimizers))).to_dict()


@pytest.mark.parametrize("kind", KINDS)
def test_late_moments_equal_those_of_a_training_that_has_not_stopped(kind: str, monkeypatch: Any) -> None:
    steady, resumed = make(kind), make(kind)
    train(steady, range(20), (0, 1))
    steady.param_groups[0]["note"] = "of the former job"
    saved = deepcopy(steady.state_dict())
    rank = Resumed(resumed, monkeypatch)
    resumed.param_groups[0].update(lr=0.5, tag="set since")
    train(steady, range(20, 27), (0, 2))
    for step in range(20, 27):
        train(resumed, range(step, step + 1), (0, 2))
        if step == 26:
            rank.deliver([saved])
        rank.late.after_step()
    torch.testing.assert_close(resumed.state_dict()["state"], steady.state_dict()["state"])
    assert [resumed.param_groups[0][name] for name in ("lr", "tag", "note")] == [0.5, "set since", "of the former job"]
    rank.late.after_step()
    assert rank.loads == 1 and not rank.warnings


@pytest.mark.parametrize(("has_optimizer", "warning"), [(False, "no longer have"), (True, "another class or param")])
def test_moments_that_cannot_be_loaded_cause_a_warning(has_optimizer: bool, warning: str, monkeypatch: Any) -> None:
    resumed = make("Adam")
    rank = Resumed(resumed, monkeypatch)
    train(resumed, range(3), (0,))
    before = deepcopy(resumed.state_dict())
    other = KINDS["Adam"]([torch.nn.Parameter(torch.zeros(5))])
    rank.deliver([other.state_dict()] if has_optimizer else None)
    rank.late.after_step()
    torch.testing.assert_close(resumed.state_dict()["state"], before["state"])
    assert not rank.loads and len(rank.warnings) == 1 and warning in rank.warnings[0]


def test_other_optimizers_cannot_begin_without_their_moments() -> None:
    parameters = [torch.nn.Parameter(torch.zeros(1))]
    others = torch.optim.Adam(parameters, amsgrad=True), torch.optim.Adagrad(parameters), torch.optim.RAdam(parameters)
    assert not any(map(moments.has_linear_moments, others))


@pytest.mark.parametrize("kind", KINDS)
def test_rounded_moments_take_half_the_bytes_and_load_as_float32(kind: str, tmp_path: Path) -> None:
    before, after = make(kind), make(kind)
    train(before, range(9), (0, 1))
    write_state(tmp_path / "s", moments.round_moments(before.state_dict(), torch.empty))
    saved = read_state(tmp_path / "s")
    assert {values.dtype for name, values in saved["state"][1].items() if name != "step"} == {torch.bfloat16}
    assert {values.dtype for values in moments.widen_moments(saved)["state"][1].values()} == {torch.float32}
    TrainState([after]).write_optimizers([saved], has_unfrozen=False)
    torch.testing.assert_close(after.state_dict()["state"], before.state_dict()["state"], rtol=2**-8, atol=0)


@pytest.mark.parametrize(
    ("link_rate", "grace", "is_slow"), [(0, 10, False), (375e3, 10, True), (375e3, 100, False), (5e6, 10, False)]
)
def test_a_stop_is_slow_if_the_momentum_would_not_arrive(
    link_rate: float, grace: int, is_slow: bool, monkeypatch: Any
) -> None:
    monkeypatch.setenv("NEXUS_STOP_GRACE", str(grace))
    group: Any = SimpleNamespace(measure_link=lambda _: link_rate)
    fragments: Any = SimpleNamespace(base=range(2_200_000))
    assert slow_stop.is_needed(group, fragments) == is_slow


@pytest.mark.parametrize("may_be_lean", [True, False])
def test_a_rank_begins_with_a_lean_copy_only_if_it_can(tmp_path: Path, monkeypatch: Any, may_be_lean: bool) -> None:
    rank = Rank(tmp_path, monkeypatch)
    path, request = rank.folder / "7-0.state", rank.folder / "completing-7-8"
    write(tmp_path / "whole", suffices=True)
    write(path, suffices=True)
    leave_out_optional(path)
    request.touch()

    def complete() -> None:
        os.replace(tmp_path / "whole", path)
        request.unlink()

    polls = iter(range(5))
    monkeypatch.setattr(group_checkpoint, "_WHOLE_FILE_S", 0)
    monkeypatch.setattr(group_checkpoint.time, "sleep", lambda _: complete() if next(polls) == 3 else rank.serve())
    checkpoint = rank.checkpoint
    _, state = checkpoint.read_newest(may_be_lean)
    assert checkpoint.is_incomplete == may_be_lean == ("moments" not in state)
    checkpoint.await_whole()
    assert checkpoint.awaits_whole == may_be_lean
    if may_be_lean:
        assert checkpoint.poll_whole() is None
        complete()
        for progress in (8, 9, 10):
            checkpoint.write(progress, {})
        assert "moments" in checkpoint.poll_whole() and not checkpoint.awaits_whole


@pytest.mark.parametrize(
    ("link_rate", "role", "is_slow"), [(0, Role.PROMPT, False), (125e3, Role.PROMPT, True), (0, Role.LATE, True)]
)
def test_a_stop_does_not_wait_for_a_slow_rank_that_has_led_or_leads_last(
    tmp_path: Path, monkeypatch: Any, link_rate: float, role: Role, is_slow: bool
) -> None:
    rank = Rank(tmp_path, monkeypatch, measure_link=lambda _: link_rate)
    coordinator: Any = SimpleNamespace(base_progress=lambda: 5, state=lambda: b"position")
    coordinator.links = lambda: Links(role, 0, ())
    fragments: Any = SimpleNamespace(base=range(2_200_000), trained=[], buffers=SimpleNamespace(base=[]))
    late: Any = SimpleNamespace(unfrozen_lots=[])
    state: Any = SimpleNamespace(train_state=TrainState())
    writer = CheckpointWriter(rank.group, coordinator, fragments, late, 0, 0, None, state)
    writer.checkpoint = rank.checkpoint

    def is_due(is_leader: bool, progress: int = 9) -> bool:
        status = SimpleNamespace(is_leader=is_leader, progress=progress, timeline=1, cycle=progress)
        return writer.is_due(status, is_last=True)

    assert is_due(is_leader=True)
    writer.checkpoint.write(4, {})
    writer.checkpoint.write(5, {})
    assert not is_due(is_leader=False)
    assert len(list(rank.folder.glob("*.state"))) == (0 if is_slow else 2)

    monkeypatch.setattr(checkpoints, "is_job_ending", lambda: True)
    assert is_due(is_leader=True) != is_slow
    monkeypatch.setattr(checkpoints, "is_job_ending", lambda: False)
    assert is_due(is_leader=True) == (role is Role.PROMPT)
    assert is_due(is_leader=True, progress=10)  # it has led a training
    monkeypatch.setattr(checkpoints, "is_job_ending", lambda: True)
    assert is_due(is_leader=True, progress=10)
