"""Checks that the trained weights reach the user: in the file of ``nexus job model``, and in the script's own files."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import BinaryIO

from nexus._rehearsal import safetensors
from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import Finding, failed, not_judged, passed
from nexus._rehearsal.records import Process, SavedFile, TensorSample
from nexus._rehearsal.trial import Trial

#: The precision of bfloat16, to which a script may convert its model.
_ROUNDING = 2**-8
#: As shares of the distance that the training covers: from the final weights, and from one rank's last step.
_FINAL_DISTANCE_MAX, _LAST_DISTANCE_MAX = 0.02, 0.35
#: The script's newest file is from at least this share of the training, if the baseline's is from its end.
_SAVED_SHARE_MIN = 0.8


def _measure(found: Sequence[float], wanted: Sequence[float], rounding: float = 0) -> float:
    """Returns the squared distance, without what rounding explains."""
    if len(found) != len(wanted):
        return math.inf
    total = sum(
        max(abs(one - other) - rounding * abs(other), 0) ** 2 for one, other in zip(found, wanted) if one != other
    )
    return math.inf if math.isnan(total) else total


def _find_last_process(trial: Trial) -> Process:
    return (trial.list_attempts(0) or trial.leaders)[-1]


def _match(file: BinaryIO, samples: Sequence[TensorSample]) -> list[list[float] | None]:
    """Returns for each sample the elements of the nearest tensor with its size. The observer knows no names."""
    tensors = safetensors.list_tensors(file)
    read: dict[tuple[int, int, int], list[list[float]]] = {}
    matches = []
    for sample in samples:
        key = sample.size, sample.stride, len(sample.last)
        if key not in read:
            read[key] = [
                one.sample(file, sample.stride, len(sample.last)) for one in tensors if one.size == sample.size
            ]
        distances = [_measure(found, sample.final or sample.last) for found in read[key]]
        matches.append(read[key][distances.index(min(distances))] if distances else None)
    return matches


def check_model(comparison: Comparison) -> Finding:
    trial = comparison.trial
    if not trial.has_fact("joined"):
        return not_judged(
            "the script trains without diloco or Nexus's DistributedDataParallel, so the masters keep none"
        )
    if not trial.model:
        return failed(f"nexus job model fails: {trial.model_error}")
    samples = _find_last_process(trial).tensors
    covered = sum(_measure(one.first, one.last) for one in _find_last_process(comparison.calm).tensors)
    if not samples or not comparison.calm.has_fact("ended"):
        return not_judged("the process that trains has ended without running its exit handlers")
    if not covered:
        return failed(
            "the training has changed no weight", "Check that the loop calls optimizer.step, with a rate above 0"
        )
    try:
        with trial.model.open("rb") as file:
            matches = _match(file, samples)
    except ValueError as error:
        return failed(f"the file of nexus job model is damaged: {error}")
    if lacking := [sample for sample, found in zip(samples, matches) if found is None]:
        return failed(
            f"it lacks {len(lacking)} of {len(samples)} trained tensors, such as one of {lacking[0].size} elements",
            "Make each trained parameter a part of the model that Nexus gets",
        )
    pairs = [(sample, found) for sample, found in zip(samples, matches) if found is not None]
    from_final = sum(_measure(found, sample.final, _ROUNDING) for sample, found in pairs)
    from_last = sum(_measure(found, sample.last, _ROUNDING) for sample, found in pairs)
    if from_final <= _FINAL_DISTANCE_MAX**2 * covered:
        return passed("nexus job model has the weights with which the script ends")
    if from_last <= _LAST_DISTANCE_MAX**2 * covered:
        return passed("nexus job model has the weights of the last step, which the script changes afterwards")
    distance = math.sqrt(min(from_final, from_last) / covered)
    return failed(
        f"its weights are not the trained ones: they are off by {distance:.0%} of what the training has changed",
        "Let the script save its model, and get that with --outputs",
    )


def list_results(process: Process) -> list[SavedFile]:
    """Returns the files that the script has written after its last step."""
    return [file for file in process.files if file.time >= process.steps[-1].time - 0.02]  # files have a coarse clock


def check_saved_files(comparison: Comparison) -> Finding:
    """A model that has nearly learned its task hides its age from the loss."""
    results = [file for file in list_results(comparison.baseline.leaders[0]) if "best" not in file.path]
    if not results:
        return not_judged("the baseline saves no weights after its last step, or only its best ones")
    trial = comparison.trial
    process = _find_last_process(trial)
    if "ended" not in process.facts:
        return not_judged("the process that trains has ended without running its exit handlers")
    advice = "Save the model after the loop"
    if not comparison.has_one_clock:
        advice += ". A rank makes fewer steps than one machine, and may miss a step that saves"
    began = trial.leaders[0].steps[0].time
    if not (files := [file for file in process.files if file.time > began]):
        return failed(
            f"the baseline writes {results[-1].path} after its last step, but rank 0 writes no weights", advice
        )
    newest = max(files, key=lambda file: file.time)
    times = [step.time for one in trial.leaders for step in one.steps]
    before = sum(time - 0.02 <= newest.time for time in times)
    if before < _SAVED_SHARE_MIN * len(times):
        return failed(
            f"rank 0 writes its newest file, {newest.path}, after {before} of the job's {len(times)} steps", advice
        )
    return passed(f"rank 0 writes {newest.path} at the end")


def check_buffers(comparison: Comparison) -> Finding:
    """An exchange averages the buffers. That destroys one that has unrelated values on the ranks."""
    by_script = {name for process in comparison.baseline.processes for name in process.replaced_buffers}
    replaced = [name for one in comparison.trial.processes for name in one.replaced_buffers if name not in by_script]
    if not replaced:
        return passed("averaging the buffers changes them little")
    return failed(
        f"the buffer {replaced[0]} jumps between two steps again and again, but not in the baseline",
        "Each exchange averages the buffers. If the ranks have unrelated values there, as in a queue, pass "
        'buffers="local" to diloco. In an elastic job, use a plain attribute',
    )


def check_continuity(comparison: Comparison) -> Finding:
    """For a restart that need not give the same bits."""
    before, *_, after = comparison.trial.list_attempts(comparison.trial.victim)
    start, *_, reached = (step.weights for step in before.steps * 2 if step.optimizer == after.steps[0].optimizer)
    if _measure(after.steps[0].weights, start) < 0.1**2 * _measure(reached, start):
        return failed(
            f"after the fault, rank {after.rank} has the weights of its first step again",
            "Do not load or set weights after the call of diloco",
        )
    return passed("the rank continues with trained weights")
