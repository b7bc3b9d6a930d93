"""What must hold after each training. An exception needs a sentence of the manual, or a line in the job's log."""

import math
import re
from collections import Counter

import torch

from training import waits
from training.scenario import UNIT

_ROUNDING = 1e-3
#: The errors with which a healthy rank may end, and start again.
_RESTARTS = re.compile("has returned to a checkpoint")


def _find_numbers(training, pattern):
    return [int(found[1]) for line in training.lines if (found := re.search(pattern, line.text))]


def _count_lacking(training):
    return sum(_find_numbers(training, r"lacks up to (\d+) batches")) * training.scenario.processes


def _ends_early(process):
    return any(
        line.process is process and "rank 0 has ended the training" in line.text for line in process.training.lines
    )


def _list_finishers(job, training):
    done = [(job, rank.number, rank.attempt) for rank in job.ranks if rank.is_done]
    return [one for one in training.processes if (one.job, one.rank, one.attempt) in done and not _ends_early(one)]


def _list_counted(counts):
    """Returns the counters that have a step in each fragment."""
    return (counts > _ROUNDING).all(0).nonzero().flatten().tolist()


def check_success(training):
    for process in training.processes:
        for error in process.exceptions:
            is_of_nexus = isinstance(error, process.modules["nexus"].Error)
            assert is_of_nexus and (process.is_stopped or _RESTARTS.search(str(error))), f"{process} raises {error!r}"
    errors = [line for line in training.lines if line.text.startswith("error:") and not line.process.is_stopped]
    assert not errors, f"{errors[0].process} fails with an {errors[0].text}"
    assert training.jobs[-1].phase == "succeeded", f"the job has {training.jobs[-1].phase}"


def check_one_model(training):
    job = training.jobs[-1]
    finishers = _list_finishers(job, training)
    first = [process for process in finishers if process.rank == 0][-1]
    if training.scenario.is_elastic and training.scenario.counts_own_steps:
        finishers = [first]  # each rank ends at its own time
    if training.scenario.is_elastic and training.scenario.loop == "steps" and training.has_struck("stall", "freeze"):
        finishers = [first]  # the others wait only some seconds for the last steps of a rank
    models = {str(process): process.result.model for process in finishers}
    for process in finishers:  # the buffers of process 0 count, as in DistributedDataParallel
        for other in process.followers:
            assert other.result, f"process {other.number} of {process} has not ended its loop"
            assert other.result[1:] == process.result[1:], f"wrong clock: the processes of {process} differ"
            models[f"process {other.number} of {process}"] = {
                **other.result.model,
                "mean": process.result.model["mean"],
            }
    models |= {name: torch.load(first.folder / name) for name in ("model.pt", "common.pt")}
    assert job.newest_copy, "the job has left no model"
    models["job model"] = job.newest_copy.model
    for owner, model in models.items():
        for name, values in first.result.model.items():
            assert torch.equal(model[name], values), f"two models: {owner} and {first} differ in {name}"


def _find_unit(training):
    """Returns the samples of the batches in which an elastic job counts: those of the rank that has begun it."""
    scenario = training.scenario
    if scenario.batch_sizes == [1]:
        return scenario.accumulated if scenario.is_elastic and not _counts_lost_batches(training) else 1
    units = _find_numbers(training, r"the group has trained (\d+) batches")[-1] / scenario.epochs
    return min(scenario.batch_sizes, key=lambda size: abs(math.ceil(scenario.batches / size) - units))


def _count_own_batches(process):
    scenario = process.job.scenario
    return scenario.epochs * math.ceil(scenario.batches / process.batch_size)


def _count_work(training, model):
    """Returns the batches that a model has in all its fragments. The last one of each epoch may be short."""
    scenario = training.scenario
    if not scenario.is_elastic and scenario.takes_plain_means:
        return round(float(model["counts"].sum(1).min()) * len(scenario.machines) / UNIT)
    if scenario.batch_sizes == [1]:
        return len(_list_counted(model["counts"])) // _find_unit(training)
    unit = _find_unit(training)
    samples = sum(len(training.steps[slot].samples) for slot in _list_counted(model["counts"]))
    return (samples + scenario.epochs * (-scenario.batches % unit)) // unit


def _counts_lost_batches(training):
    """Without leases, the batches of a lost rank or a lost push stay in the progress."""
    return training.scenario.is_elastic and training.scenario.loop in ("steps", "stream")


def _list_losses(training):
    """Returns the times at which batches may have been lost."""
    return [*(strike.began for strike in training.strikes), *training.rejections]


def _may_lose_last_exchange(training):
    """Without leases, the log does not count the batches that are lost in the exchange at the end of an epoch."""
    scenario = training.scenario
    ends = [step.time for step in training.steps if scenario.batches - 1 in step.samples]
    firsts = [step.time for step in training.steps if 1 in step.samples]
    windows = [(end - 1, min((first for first in firsts if first > end), default=math.inf)) for end in ends]
    return any(start <= time <= stop for start, stop in windows for time in _list_losses(training))


def check_progress(training):
    skipped = 0 if training.scenario.takes_plain_means else _count_lacking(training)
    scenario = training.scenario
    if not scenario.is_elastic:
        # A checkpoint within a step has its batches as gradients. The last round of an epoch counts for all ranks.
        skipped += (scenario.accumulated - 1) * scenario.processes * len(scenario.machines)
        skipped += scenario.epochs * (-scenario.batches % (scenario.step_batches * len(scenario.machines)))
    for job in training.jobs:
        for copy in job.copies:
            if _counts_lost_batches(training) and any(time < copy.time for time in _list_losses(training)):
                continue
            work = _count_work(training, copy.model)
            assert work + skipped >= copy.progress, (
                f"false progress: {copy.name} claims {copy.progress}, and has {work} batches"
            )


def _list_fixed_counts(scenario, model):
    """Returns for each fragment how often each batch counts. Those before a parameter thaws are filled in."""
    rows = [*model["counts"], *([model["thawed"]] if scenario.thaws else [])]
    counts = torch.stack(rows)[:, : scenario.total] * len(scenario.machines) / UNIT
    counts[scenario.fragments :, : scenario.batches] += 1
    return counts.round(decimals=3)


def _list_announced_repeats(training):
    """For each warning of repeated steps, yields the batches that each fragment of a checkpoint has beyond its step."""
    scenario = training.scenario
    for step in _find_numbers(training, r"continue at step (\d+), so the ranks repeat"):
        done = torch.full((scenario.fragments + scenario.thaws,), step * len(scenario.machines))
        done[scenario.fragments :].clamp_(min=scenario.batches)
        for copy in (copy for job in training.jobs for copy in job.copies):
            work = _list_fixed_counts(scenario, copy.model).sum(1)
            if copy.progress <= scenario.batches:  # the base lacks the thawed parameter, so the file has that of rank 0
                work[scenario.fragments :] = 0
            yield (work - done).clamp(min=0).round().tolist()


def check_fixed_batches(training):
    """Each batch counts once. If a rank moves, the other ranks fill the mean of the batches that it skips."""
    scenario = training.scenario
    ranks = len(scenario.machines)
    for process in _list_finishers(training.jobs[-1], training):
        result = process.result
        assert result.progress == scenario.total, f"{process} ends at progress {result.progress}"
        all_steps = scenario.total // scenario.step_batches
        own_steps = len(range(process.rank, all_steps, ranks))
        steps = result.optimizer_steps, result.scheduler_steps
        expected = own_steps, all_steps if scenario.has_one_clock else own_steps
        if scenario.batches % (ranks * scenario.step_batches) == 0:
            assert steps == expected, (
                f"wrong state: the optimizer and the scheduler of {process} have made {steps} steps"
            )
    if not scenario.takes_plain_means:
        return
    counts = _list_fixed_counts(scenario, result.model)
    lost, told = int((counts == 0).sum(1).max()), _count_lacking(training)
    begun = (
        (scenario.accumulated - 1) * scenario.processes * len(_find_numbers(training, r"lacks up to (\d+) batches"))
    )  # of a lost step
    assert lost <= told + begun, f"lost batches: {lost}, and the log names {told}"
    assert training.strikes or not told, "lost batches: the log names some without a fault"
    repeated = (counts.sum(1) - scenario.total).round(decimals=1).tolist()
    if told and scenario.batches % (ranks * scenario.step_batches):  # a rank with fewer batches gets their mean too
        return
    assert not any(repeated) or repeated in _list_announced_repeats(training), f"repeated batches: {repeated}"
    assert told or torch.equal(counts, counts.round()), f"a batch counts in part: {counts.tolist()}"


def check_elastic_merges(training):
    """A step is merged at most once, so each other rank sees it with one weight, or not at all."""
    final = training.jobs[-1].newest_copy.model["counts"]
    assert final.min() > -_ROUNDING and final.max() < UNIT + _ROUNDING, "a step counts less than 0 or more than 1 times"
    for process in training.processes:
        is_own = torch.zeros(final.shape[1], dtype=torch.bool)
        is_own[[slot for slot, step in enumerate(training.steps) if step.process is process]] = True
        for step in [step for step in training.steps if step.process is process]:
            differs = (step.counts > _ROUNDING) & (final > _ROUNDING) & ((step.counts - final).abs() > _ROUNDING)
            assert not (differs & ~is_own).any(), f"merged twice: {(differs & ~is_own).nonzero().tolist()}"


def check_elastic_batches(training):
    """Each sample counts at least once, unless the log calls its batch dropped. Only a fault drops batches."""
    scenario = training.scenario
    model = training.jobs[-1].newest_copy.model
    counted = [training.steps[slot] for slot in _list_counted(model["counts"])]
    samples = Counter(sample for step in counted for sample in step.samples)
    unit = _find_unit(training)
    missing = sum(max(scenario.epochs - samples[sample], 0) for sample in range(scenario.batches))
    has_leases = not _counts_lost_batches(training)
    if scenario.loop == "steps":
        missing = 0 if scenario.counts_own_steps else max(scenario.total - len(counted), 0)
    # A rank cannot compute more steps than its script has, for a rank that its link has made idle.
    may_idle = scenario.has_one_clock and any(machine.bytes_per_s for machine in scenario.machines)
    if not ((training.strikes or may_idle) if has_leases else _list_losses(training)):
        assert not missing, f"lost batches: {missing} without a fault"
        assert has_leases or not any(_find_numbers(training, r"(\d+) were dropped")), "the log names dropped batches"
    elif has_leases or not (scenario.counts_own_steps or _may_lose_last_exchange(training)):
        told = max(_find_numbers(training, r"(\d+) were dropped"), default=0)
        assert missing <= told * unit, f"lost batches: {missing} samples, and the log names {told} batches of {unit}"
    if has_leases and not training.strikes:
        told = max(_find_numbers(training, r"(\d+) batches were trained twice"))
        # A rank with other batches fills its last steps of an epoch, and may leave a unit unfinished.
        others = [process.batch_size for process in training.processes if process.batch_size != unit]
        others += [scenario.step_batches] * len(training.processes) * (scenario.processes > 1)
        spare = scenario.epochs * sum(unit + 3 * size for size in others)
        repeated = sum(samples.values()) - scenario.total
        assert repeated <= told * unit + spare, (
            f"repeated batches: {repeated} samples, and the log names {told} of {unit}"
        )
        assert len(scenario.machines) > 1 or not repeated, "repeated batches: a single rank has some"
    if scenario.thaws and not training.strikes:
        slots = [slot for slot in _list_counted(model["counts"]) if training.steps[slot].epoch]
        lacking = [slot for slot in slots if model["thawed"][slot] < _ROUNDING]
        # The class sees only after a step that the script has unfrozen a parameter. That step counts for one rank.
        most = len(scenario.machines) - 1 if scenario.loop in ("explicit", "framework") else 0
        assert len(lacking) <= most, f"lost batches: the unfrozen parameter lacks the counters {lacking}"


def check_elastic_state(training):
    """Schedulers follow the samples of all ranks. A stop keeps the optimizer, and leaves no model that is behind."""
    for process in _list_finishers(training.jobs[-1], training):
        steps = process.result.scheduler_steps
        total = _count_own_batches(process)
        is_wrong = not training.scenario.has_one_clock and (steps > total or (steps < total and not training.strikes))
        assert _counts_lost_batches(training) or not is_wrong, (
            f"wrong state: the scheduler of {process} has made {steps} of {total} steps"
        )
    stopped = training.jobs[0]
    if [strike.kind for strike in training.strikes] != ["stop"] or stopped.phase != "cancelled":
        return
    common = max(process.common_progress for process in training.processes if process.job is stopped)
    kept = stopped.newest_copy.progress if stopped.newest_copy else 0
    assert kept >= common, f"a model is behind: the stop leaves progress {kept}, and the ranks have reported {common}"
    begins_again = any("from the checkpoint after batch 0," in line.text for line in training.lines)
    if common and not begins_again:
        restores = [
            line.text for line in training.lines if line.process.job is not stopped and "has restored" in line.text
        ]
        assert restores and "the optimizer" in restores[0], "wrong state: the optimizer begins anew after a stop"


def check_clock(training):
    """Each batch that counts, and the end of each script, has the counter and the schedule of one machine."""
    for process in _list_finishers(training.jobs[-1], training):
        end, expected = (process.result.count, process.result.scheduler_steps), training.judges[process.batch_size].end
        assert end == expected, f"wrong clock: {process} ends at {end}, and one machine at {expected}"
    scenario = training.scenario
    if scenario.is_elastic and scenario.is_lossless:
        for step in (training.steps[slot] for slot in _list_counted(training.jobs[-1].newest_copy.model["counts"])):
            places = training.judges[step.process.batch_size].places
            assert (step.epoch, step.place) in places, f"wrong clock: {step.process} trains at {step.place}"


def check_all(training):
    """Raises one error with all findings."""
    scenario = training.scenario
    check_success(training)
    applies = {
        check_one_model: True,
        check_clock: scenario.runs_without_nexus,
        check_fixed_batches: not scenario.is_elastic,
        check_elastic_merges: scenario.is_elastic and scenario.takes_plain_means,
        check_elastic_batches: scenario.is_elastic and scenario.is_lossless,
        check_elastic_state: scenario.is_elastic,
        check_progress: scenario.is_lossless,
        waits.check: True,
    }
    findings = []
    for check in filter(applies.get, applies):
        try:
            check(training)
        except AssertionError as error:
            findings.append(str(error))
    assert not findings, "; ".join(findings)
