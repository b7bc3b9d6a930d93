"""Checks that a kill does not change a fixed job. That shows any state that a restart has lost, whatever holds it."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from nexus._rehearsal.checks.finding import CONTINUE_THE_LOOP, NAME_THE_STATE, Finding, failed, not_judged, passed
from nexus._rehearsal.checks.weights import list_results
from nexus._rehearsal.records import Process, Step
from nexus._rehearsal.trial import Trial

#: A difference counts if it is so many times the largest one between two runs without a fault.
_NOISE_FACTOR = 10
#: Nothing can be told if that is this share of the distance that the training covers.
_NOISE_SHARE_MAX = 0.3


def _compare_numbers(one: Sequence[float | None], other: Sequence[float | None]) -> float:
    """Returns the largest difference."""
    if repr(one) == repr(other):  # also with NaN
        return 0
    if len(one) != len(other):
        return math.inf
    differences = [abs((first or 0) - (second or 0)) for first, second in zip(one, other)]
    return math.inf if any(map(math.isnan, differences)) else max(differences)


@dataclass(frozen=True)
class _Effect:
    """Something of a step that two runs should have in common."""

    measure: Callable[[Step, Step], float]
    describe: Callable[[Step, Step], str]  # gets the step of the killed job, and that of the calm one
    advice: str


#: In the order in which one causes the next.
_EFFECTS = (
    _Effect(
        lambda one, other: float(one.batches != other.batches),
        lambda *_: "the model gets another batch",
        "Nexus restores the place of the loader that it has got, but not that of a second loader. Draw further batches "
        "with a random generator instead. If it has got no loader, give it that; or "
        + NAME_THE_STATE.replace('"average": average', '"generator": generator'),
    ),
    _Effect(
        lambda one, other: _compare_numbers([one.rate], [other.rate]),
        lambda one, other: f"the learning rate is {one.rate} instead of {other.rate}",
        "The schedule is not restored. Compute the rate from run.steps; or "
        + NAME_THE_STATE.replace("average", "scheduler"),
    ),
    _Effect(
        lambda one, other: _compare_numbers([one.loss], [other.loss]),
        lambda one, other: f"the same batch has the loss {one.loss} instead of {other.loss}",
        "The loss depends on state that is not restored, such as a teacher, a queue, a counter, or a random "
        f"generator of the script. Give random values a seed; or {NAME_THE_STATE}",
    ),
    _Effect(
        lambda one, other: _compare_numbers(one.weights, other.weights),
        lambda *_: "the same batch and loss give other weights",
        "The update depends on state that is not restored, such as an optimizer that Nexus has not got. Pass all "
        f"optimizers to diloco; or {NAME_THE_STATE}",
    ),
)


@dataclass(frozen=True)
class _Pair:
    """A step, and the one with the same number in the calm job."""

    number: int
    rank: int
    step: Step
    wanted: Step


def _find_first_step(process: Process, calm: Process, latest: int) -> int:
    """Returns the index of the calm step at which a restarted process has continued. ``latest`` is that of the kill."""
    by_length = min(max(len(calm.steps) - len(process.steps), 0), latest)
    first = process.steps[0]

    def count_matches(index: int) -> tuple[bool, int, int]:
        """Equal weights before the step are proof. A batch may be equal by chance."""
        matches = sum(not effect.measure(first, calm.steps[index]) for effect in _EFFECTS)
        return bool(first.before) and first.before == calm.steps[index].before, matches, -abs(index - by_length)

    return max(range(min(latest + 1, len(calm.steps))), key=count_matches)


def _pair_steps(calm: Trial, trial: Trial) -> Iterator[_Pair]:
    for wanted in calm.leaders:
        done = 0
        for process in trial.list_attempts(wanted.rank):
            first = _find_first_step(process, wanted, done) if process.attempt else 0
            for index, (step, other) in enumerate(zip(process.steps, wanted.steps[first:]), first):
                if process.attempt and index == first and len(step.batches) < len(other.batches):
                    continue  # the gradients of its other batches are restored
                yield _Pair(index + 1, wanted.rank, step, other)
            done = first + len(process.steps)


def _find_wrong_loop(calm: Trial, killed: Trial) -> str:
    """Says how the loop of the restarted rank has missed its step, if it has."""
    before, after, *_ = killed.list_attempts(killed.victim)
    whole = calm.list_attempts(killed.victim)[0]
    first = _find_first_step(after, whole, len(before.steps))
    end = first + len(after.steps)
    is_cut_short = "ended" not in after.facts
    if end > len(whole.steps) or (end < len(whole.steps) and not is_cut_short):
        return f"then trains until step {end} instead of {len(whole.steps)}"
    return ""


def _list_changed_files(calm: Trial, trial: Trial) -> list[str]:
    """Returns the results of the calm job whose tensors no file of the trial has. A restart may change a path."""
    last = trial.list_attempts(0)[-1]
    digests = {file.digest for file in last.files}
    return [file.path for file in list_results(calm.leaders[0]) if "ended" in last.facts and file.digest not in digests]


def is_identical(calm: Trial, trial: Trial) -> bool:
    """Whether no second calm job is needed to judge the trial."""
    pairs = _pair_steps(calm, trial)
    is_same = not any(effect.measure(pair.step, pair.wanted) for pair in pairs for effect in _EFFECTS)
    return is_same and not _list_changed_files(calm, trial)


def _measure_noise(calm: Trial, again: Trial, killed: Trial) -> list[float]:
    """Returns for each effect how much it differs without a fault. The steps before the kill show that, too."""
    kill_step = len(killed.list_attempts(killed.victim)[0].steps)
    first_attempts = {id(step) for process in killed.leaders if not process.attempt for step in process.steps}
    early = [pair for pair in _pair_steps(calm, killed) if id(pair.step) in first_attempts and pair.number < kill_step]
    pairs = [*_pair_steps(calm, again), *early]
    return [max((effect.measure(pair.step, pair.wanted) for pair in pairs), default=0) for effect in _EFFECTS]


def _describe_kill(killed: Trial) -> str:
    return f"rank {killed.victim} was killed after step {len(killed.list_attempts(killed.victim)[0].steps)}"


def _describe_place(killed: Trial, pair: _Pair) -> str:
    is_repeated = pair.rank == killed.victim and pair.number <= len(killed.list_attempts(pair.rank)[0].steps)
    return f"step {pair.number} of rank {pair.rank}" + (", which it repeats" if is_repeated else "")


def check_same_result(calm: Trial, killed: Trial, again: Trial) -> Finding:
    """again: a second calm job, or ``calm`` itself if ``is_identical``."""
    if killed.skipped_samples:
        return not_judged("the rank has taken the state of the other one, as its log says")
    noise = _measure_noise(calm, again, killed)
    batch_noise, *_, weight_noise = noise
    if batch_noise:
        return not_judged("two jobs without a fault train different batches. Give all random generators a seed")
    restart = _describe_kill(killed)
    if wrong_loop := _find_wrong_loop(calm, killed):
        return failed(f"{restart}, and {wrong_loop}", CONTINUE_THE_LOOP)
    for pair in sorted(_pair_steps(calm, killed), key=lambda pair: (pair.number, pair.rank != killed.victim)):
        for effect, usual in zip(_EFFECTS, noise):
            if effect.measure(pair.step, pair.wanted) > _NOISE_FACTOR * usual:
                text = f"{restart}. At {_describe_place(killed, pair)}, {effect.describe(pair.step, pair.wanted)}"
                if effect is _EFFECTS[0] and (name := calm.leaders[0].prefetched):
                    return not_judged(
                        f"{text}. The script fills {name} a step ahead. Another random batch does no harm",
                        f"For this check, fill {name} at the top of the loop",
                    )
                return failed(text, effect.advice)
    if changed := sorted(set(_list_changed_files(calm, killed)) - set(_list_changed_files(calm, again))):
        return failed(
            f"{restart}. All steps are the same, but {changed[0]} has other tensors, or is missing",
            f"The file has state that is not restored, such as a moving average: {NAME_THE_STATE}",
        )
    if not any(noise):
        saved = ", and so have the saved weights" if list_results(calm.leaders[0]) else ""
        return passed(f"each step has the same bits as without the kill{saved}")
    wanted = calm.list_attempts(killed.victim)[0].steps
    covered = max(_compare_numbers(wanted[0].weights, step.weights) for step in wanted if not step.optimizer)
    if _NOISE_FACTOR * weight_noise > _NOISE_SHARE_MAX * covered:
        return not_judged(
            "two jobs without a fault differ too much. Give all random generators a seed, and call "
            "torch.use_deterministic_algorithms(True) for a rehearsal"
        )
    return passed("the kill changes no more than two jobs without a fault differ by themselves")


def explain_failed_restart(calm: Trial, killed: Trial) -> Finding | None:
    """The error of a job often shows only a late effect. Returns the cause, if the steps show one."""
    if len(killed.list_attempts(killed.victim)) < 2:
        return None
    if wrong_loop := _find_wrong_loop(calm, killed):
        return failed(f"{_describe_kill(killed)}, and {wrong_loop}", CONTINUE_THE_LOOP)
    first, again = calm.list_attempts(killed.victim)[0].steps[0], killed.list_attempts(killed.victim)[1].steps[0]
    if (again.batches, again.rate) != (first.batches, first.rate) or again.weights == first.weights:
        return None
    return not_judged(
        f"{_describe_kill(killed)}, and then has the batch and the rate of step 1 with other weights. Perhaps its loop "
        "begins at the first step again",
        CONTINUE_THE_LOOP,
    )
