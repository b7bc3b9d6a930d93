"""Checks that a job trains the baseline's samples, in the baseline's kind of batches. Shuffled orders differ."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from statistics import median_low, mode

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.course import ELASTIC_REPEATS_MAX
from nexus._rehearsal.checks.finding import FAILED, PASSED, Finding, failed, not_judged, passed
from nexus._rehearsal.plan import RANKS
from nexus._rehearsal.records import Batch, Step
from nexus._rehearsal.trial import Trial, list_batches

#: This share of a dataset may be copies of other samples.
_COPIES_MAX = 0.05
#: A job trains the baseline's data if it has at least this share of its samples from there.
_KNOWN_MIN = 0.9

_DIVIDE = "Give Nexus the loader that the loop uses, or divide the data by run.rank and run.world"
_KEEP_POSITION = (
    "A restarted rank must continue at its place in the data. Give Nexus the loader, or name the random "
    'generator that draws the batches, as in diloco(..., state={"generator": generator})'
)


def _count_names(steps: Iterable[Step]) -> Counter[str]:
    """A batch may have a sample several times, as with GRPO. That counts once."""
    return Counter(name for batch in list_batches(steps) for name in set(batch))


def _interleave(trial: Trial) -> Iterator[tuple[int, Batch]]:
    """Yields the number of the step and the batch, as if all processes were equally quick."""
    for number in range(max(len(process.steps) for process in trial.processes)):
        for process in trial.processes:
            yield from ((number + 1, batch) for batch in list_batches(process.steps[number : number + 1]))


def _list_early_repeats(trial: Trial, samples: int) -> list[int]:
    """Returns the step of each repeated sample among the first ones."""
    seen: set[str] = set()
    repeats: list[int] = []
    for number, batch in _interleave(trial):
        if len(seen) + len(repeats) >= samples:
            break
        repeats += [number] * len(seen.intersection(batch))
        seen.update(batch)
    return repeats


def _has_epochs(baseline: Trial) -> bool:
    """Whether the baseline trains all its samples before it repeats one."""
    samples = len(_count_names(baseline.steps))
    if samples < 3 * baseline.step_samples:  # any order would pass
        return False
    return len(_list_early_repeats(baseline, samples)) <= _COPIES_MAX * samples + baseline.step_samples


def _find_known_share(baseline: Trial, trial: Trial) -> float:
    known, trained = _count_names(baseline.steps), _count_names(trial.steps)
    return sum(count for name, count in trained.items() if name in known) / max(trained.total(), 1)


def _count_epochs(baseline: Trial) -> int:
    return median_low(_count_names(baseline.steps).values())


def _can_count_samples(comparison: Comparison) -> bool:
    """Random inputs have other names in each epoch. And a part of one epoch does not show all samples."""
    baseline = comparison.baseline
    if not _has_epochs(baseline):
        return False
    # No row is known if the samples are the columns, as in a sequence that begins with the dimension of time.
    known_min = 1 - _KNOWN_MIN if _count_epochs(baseline) > 1 else _KNOWN_MIN
    return _find_known_share(baseline, comparison.calm) >= known_min


def _locate(trial: Trial, batches: Iterable[Batch]) -> str:
    """Names the first step that has one of these batches."""
    wanted = {tuple(batch) for batch in batches}
    places = [
        (step.time, number, process)
        for process in trial.processes
        for number, step in enumerate(process.steps, 1)
        if any(tuple(batch) in wanted for batch in step.batches)
    ]
    _, number, process = min(places, key=lambda place: place[0])
    return f"step {number} of rank {process.rank}" + (" after its restart" if process.attempt else "")


# ---- each of these functions returns a failure, or None ----


def _find_other_sizes(comparison: Comparison) -> Finding | None:
    sizes = Counter(map(len, list_batches(comparison.baseline.steps)))
    usual, count = sizes.most_common(1)[0]
    if count < sizes.total() / 2:  # the sizes are random, as those of graphs
        return None
    batches = list_batches(comparison.trial.steps)
    odd = [batch for batch in batches if len(batch) not in sizes and len(batch) * RANKS != usual]
    if len(odd) <= len(batches) / 3:
        return None
    return failed(
        f"{_locate(comparison.trial, odd)} has a batch of {len(odd[0])} samples, and the baseline's have {usual}",
        "The size of a batch should not depend on the number of ranks",
    )


def _find_undivided_data(comparison: Comparison) -> Finding | None:
    baseline, trial = comparison.baseline, comparison.trial
    if trial is not comparison.calm or trial.is_elastic or not _has_epochs(baseline):
        return None
    samples = len(_count_names(baseline.steps))
    repeats = _list_early_repeats(trial, samples)
    allowed = 3 * len(_list_early_repeats(baseline, samples)) + RANKS * trial.step_samples + 0.02 * samples
    if len(repeats) <= allowed:
        return None
    return failed(
        f"from step {repeats[0]} on, both ranks train the same samples: {len(repeats)} of the first {samples}", _DIVIDE
    )


def _list_repeated(trial: Trial) -> list[Batch]:
    counts = Counter(tuple(batch) for batch in list_batches(trial.steps) if batch)
    return [list(batch) for batch, count in counts.items() for _ in range(count - 1)]


def _find_repeated_batches(comparison: Comparison) -> Finding | None:
    """For random batches. If the trial before has repeated some, that is by chance."""
    trial, is_calm = comparison.trial, comparison.trial is comparison.calm
    by_chance = len(_list_repeated(comparison.baseline if is_calm else comparison.calm))
    repeated, batches = _list_repeated(trial), len(list_batches(trial.steps))
    allowed = 4 * by_chance + len(list_batches(trial.interrupted_steps)) * 3 // 4 + 0.25 * batches * is_calm + RANKS
    if trial.is_elastic or trial.fault in ("kill", "drain"):
        allowed += len(list_batches(trial.interrupted_steps)) // 4 + 0.1 * batches
    if len(repeated) <= allowed:
        return None
    text = f"{len(repeated)} of {batches} batches repeat others, first that of {_locate(trial, repeated)}"
    return failed(text, _DIVIDE if is_calm else _KEEP_POSITION)


def _find_groups(baseline: Trial) -> dict[str, set[str]]:
    """Returns for each sample those that are in its batch in all epochs, if that is a rule and cannot be chance."""
    groups: dict[str, set[str]] = {}
    batches = list_batches(baseline.steps)
    for batch in batches:
        for name in batch:
            groups[name] = groups.get(name, set(batch)) & set(batch)
    others, size = max(len(groups) - 1, 1), mode(len(set(batch)) for batch in batches)
    if others * ((size - 1) / others) ** _count_epochs(baseline) > 0.3:
        return {}
    usual = mode(map(len, groups.values()))
    return {name: group for name, group in groups.items() if len(group) == usual}


def _find_torn_batches(comparison: Comparison) -> Finding | None:
    """A batch must have the repeats and the groups of samples that the baseline's batches have."""

    def count_most(batch: Batch) -> int:
        return min(Counter(batch).values(), default=0)

    baseline, trial = comparison.baseline, comparison.trial
    if not trial.has_fact("joined"):  # the script divides its data, as with a DistributedSampler
        return None
    repeats, groups = set(map(count_most, list_batches(baseline.steps))), _find_groups(baseline)
    torn = {
        tuple(batch)
        for batch in list_batches(trial.steps)
        if count_most(batch) not in repeats or any(not groups.get(name, set()) <= set(batch) for name in batch)
    }
    epochs = max(_count_epochs(baseline) * comparison.amount, _count_epochs(trial) * comparison.may_stop_early)
    last_batches = math.ceil(epochs) + bool(trial.interrupted_steps)
    if len(torn) <= last_batches:
        return None
    return failed(
        f"{len(torn)} batches tear apart samples that the baseline always has in one batch, first in "
        f"{_locate(trial, map(list, torn))}",
        "Let Nexus divide the loader, so that its batches stay whole",
    )


def _find_other_samples(comparison: Comparison) -> Finding | None:
    baseline, trial = comparison.baseline, comparison.trial
    if (share := _find_known_share(baseline, trial)) >= _KNOWN_MIN - 0.1:
        return None
    known = _count_names(baseline.steps)
    strange = [batch for batch in list_batches(trial.steps) if not known.keys() >= set(batch)]
    return failed(
        f"{1 - share:.0%} of its samples are not among the baseline's, first in {_locate(trial, strange)}",
        "If the script makes or splits its data at random, give that a seed",
    )


def _find_wrong_counts(comparison: Comparison) -> Finding | None:
    """The job has the epochs of the baseline. With early stopping it may have any number, and end within the last."""
    epochs = _count_epochs(comparison.baseline)
    ranks_share_epochs = comparison.trial.is_elastic and comparison.amount == RANKS
    wanted = epochs if ranks_share_epochs else epochs * comparison.amount
    failure = _compare_counts(comparison, math.floor(wanted), math.ceil(wanted))
    if failure and comparison.may_have_stopped_elsewhere:
        most = max(_count_names(comparison.trial.steps).values())
        if not all(_compare_counts(comparison, whole, whole + 1) for whole in range(1, most + 1)):
            return None
    return failure


def _compare_counts(comparison: Comparison, least: int, most: int) -> Finding | None:
    """Each epoch has each sample once, apart from padding, from ``drop_last``, and from what a fault permits."""
    trial = comparison.trial
    wanted, trained = _count_names(comparison.baseline.steps), _count_names(trial.steps)
    epochs = _count_epochs(comparison.baseline)
    amount = max(comparison.amount, most / epochs) if comparison.may_have_stopped_elsewhere else comparison.amount
    advice = _DIVIDE if trial is comparison.calm else _KEEP_POSITION

    dropped = amount * sum(max(epochs - count, 0) for count in wanted.values())
    strange = sum(count for name, count in trained.items() if name not in wanted)
    missing = {name: least - trained[name] for name in wanted if trained[name] < least}
    if sum(missing.values()) > RANKS * dropped + strange + trial.skipped_samples:
        batches = [batch for batch in list_batches(comparison.baseline.steps) if missing.keys() & set(batch)]
        step = _locate(comparison.baseline, batches).removesuffix(" of rank 0")
        return failed(
            f"{sum(missing.values())} of {least * len(wanted)} samples are missing in {least} epochs, such as "
            f"one of the baseline's {step}",
            advice,
        )

    extra = {name: count - most * max(round(wanted[name] / epochs), 1) for name, count in trained.items()}
    extra = {name: count for name, count in extra.items() if count > 0}
    allowed: float = most * (RANKS + bool(trial.interrupted_steps)) * trial.step_samples + trial.repeatable_samples
    if wanted.total() > epochs * (len(wanted) + trial.step_samples):  # the baseline ends within an epoch
        allowed += RANKS * len(wanted)
    if trial.is_elastic:
        allowed += ELASTIC_REPEATS_MAX * most * len(wanted)
    if sum(extra.values()) <= allowed:
        return None
    batches = [batch for batch in list_batches(trial.steps) if extra.keys() & set(batch)]
    return failed(
        f"{sum(extra.values())} samples are trained too often in {most} epochs of {len(wanted)}, such as one "
        f"of {_locate(trial, batches)}",
        advice,
    )


def _has_equal_counts(comparison: Comparison) -> bool:
    """For samples that have many copies, as the IDs of users have. Padding and a fault add some samples."""
    wanted, trained = (
        Counter(name for batch in list_batches(one.steps) for name in batch)
        for one in (comparison.baseline, comparison.trial)
    )
    missing = (wanted - trained).total() - comparison.trial.skipped_samples
    return comparison.amount == 1 and missing <= 0.01 * wanted.total()


def _check_input(comparison: Comparison) -> Finding:
    if not any(list_batches(comparison.baseline.steps)):
        return not_judged("no module gets its batch as a tensor")
    searches = [_find_other_sizes, _find_undivided_data]
    if _can_count_samples(comparison):
        searches += [_find_other_samples, _find_torn_batches, _find_wrong_counts]
        otherwise = passed(f"each epoch has each of the {len(_count_names(comparison.baseline.steps))} samples")
    elif _has_equal_counts(comparison):
        otherwise = passed("the job trains each sample as often as the baseline")
    else:
        searches += [_find_repeated_batches]
        otherwise = not_judged(
            "the samples cannot be counted. That needs a whole epoch, and one unchanged sample in each row of the input"
        )
    return next(filter(None, (search(comparison) for search in searches)), otherwise)


def _select(comparison: Comparison, choose: Callable[[Step], list[Batch]]) -> Comparison:
    """Returns the trials as if each step had the chosen batches."""

    def select(step: Step) -> Step:
        return replace(step, batches=choose(step))

    def convert(trial: Trial) -> Trial:
        return replace(trial, processes=[replace(one, steps=list(map(select, one.steps))) for one in trial.processes])

    calm = convert(comparison.calm)
    trial = calm if comparison.trial is comparison.calm else convert(comparison.trial)
    return Comparison(convert(comparison.baseline), calm, trial)


def _select_input(comparison: Comparison, index: int) -> Comparison:
    """Returns the trials as if each batch were that one among its further inputs."""
    return _select(comparison, lambda step: [inputs[index] if index < len(inputs) else [] for inputs in step.further])


def _select_pass(comparison: Comparison, index: int) -> Comparison:
    """Returns the trials as if each step had only that one among its backward passes."""
    return _select(comparison, lambda step: step.batches[index : index + 1])


def _list_own_sources(comparison: Comparison) -> Iterator[tuple[int, Comparison]]:
    """Yields the backward passes of a step that have data of their own, unlike those that accumulate one loader."""
    counts = {len(step.batches) for step in comparison.baseline.steps}
    if len(counts) > 1 or (count := counts.pop()) == 1:
        return
    total = _count_names(comparison.baseline.steps)
    for index in range(count):
        selected = _select_pass(comparison, index)
        names = _count_names(selected.baseline.steps)
        is_apart = all(total[name] == times for name, times in names.items())
        if names and is_apart and _count_epochs(selected.baseline) > 1:
            yield index + 1, selected


def check_batches(comparison: Comparison) -> Finding:
    """If a step has several inputs or backward passes, any of them may be from the loader that Nexus divides."""
    finding = _check_input(comparison)
    if finding.result != FAILED:
        return finding
    for number, selected in _list_own_sources(comparison):
        if (other := _check_input(selected)).result == PASSED:
            return passed(f"{other.text}, in backward pass {number} of each step")
    count = min((len(inputs) for step in comparison.baseline.steps for inputs in step.further), default=0)
    further = [_check_input(_select_input(comparison, index)) for index in range(count)]
    for number, other in enumerate(further, 2):
        if other.result == PASSED:
            return passed(f"{other.text}, in input {number} of the model")
    if all(other.result == FAILED for other in further):
        return finding
    return not_judged(
        f"{finding.text}. But the model gets further inputs, whose samples cannot be counted",
        f"If the first input is from the main loader: {finding.advice}",
    )
