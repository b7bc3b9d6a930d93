"""Compares a job with its judge: the same program without Nexus. Each function yields what is wrong. Nothing here has effects."""

import math
from collections import Counter
from dataclasses import dataclass
from statistics import fmean, median_low, mode

RANKS = 2
GAIN_MIN = 0.7  # of what the judge has learned. A rank makes fewer steps than the judge.
REPEATS_MAX = 0.5  # of the batches of an elastic job. Ranks that each train all data have 1.
RATE_ERROR_MAX = 0.04  # in the mean, of the highest rate
WARM_UP_STEPS = 30  # at most, of a rank that joins an elastic job


@dataclass(frozen=True)
class Step:
    """A step of an optimizer in one process. A batch is a list of names of samples."""

    rank: int
    attempt: int
    process: int
    time: float
    rate: float
    batches: list


@dataclass(frozen=True)
class Terms:
    """What the manual permits a job.

    length: what ends the program: "epochs", "steps" of a trainer, or "draws": steps with random batches.
    skipped: steps that a moved rank lacks, as its log says.
    """

    elastic: bool = False
    processes: int = 1
    length: str = "epochs"
    stopped: bool = False
    skipped: int = 0

    @property
    def amount(self):
        """How many times the judge's batches the job trains: the least and the most."""
        if self.length == "epochs":
            return 1, 1
        if not self.elastic:
            return RANKS, RANKS
        return 1, RANKS if self.length == "draws" else 1

    @property
    def judges(self):
        """The processes of the judge. In an elastic job, max_steps means what it means for one process."""
        return 1 if self.elastic and self.length == "steps" else self.processes

    def count_steps(self, judge):
        """Returns the steps of a rank, if the ranks are equally quick."""
        return len(judge) / self.processes * self.amount[1] / RANKS


def list_batches(steps):
    return [batch for step in steps for batch in step.batches]


def count_samples(steps):
    return Counter(sample for batch in list_batches(steps) for sample in set(batch))


def list_lost(steps):
    """Returns the steps that a restarted rank may have to repeat."""
    last = {step.rank: step.attempt for step in sorted(steps, key=lambda step: step.attempt)}
    return [step for step in steps if step.attempt < last[step.rank]]


def find_groups(judge):
    """Returns for each sample those that are in its batch in all passes, if that is a rule and cannot be chance."""
    groups, counts, batches = {}, count_samples(judge), list_batches(judge)
    for batch in batches:
        for sample in batch:
            groups[sample] = groups.get(sample, set(batch)) & set(batch)
    others, size = max(len(counts) - 1, 1), mode(len(set(batch)) for batch in batches)
    if others * ((size - 1) / others) ** median_low(counts.values()) > 0.3:
        return {}
    usual = mode(map(len, groups.values()))
    return {sample: group for sample, group in groups.items() if len(group) == usual}


def compare_batches(judge, job, terms):
    """Shuffled orders differ. So a batch must have the size, the repeats and the groups of samples that the judge's have."""
    def shape(batch):
        return tuple(sorted(Counter(batch).values()))

    if terms.length == "draws":
        sizes = set(map(len, list_batches(judge)))
        odd, allowed = [batch for batch in list_batches(job) if len(batch) not in sizes], 0
    else:
        shapes, groups = set(map(shape, list_batches(judge))), find_groups(judge)
        odd = {tuple(batch) for batch in list_batches(job)
               if shape(batch) not in shapes or any(not groups.get(sample, set()) <= set(batch) for sample in batch)}
        allowed = median_low(count_samples(judge).values()) * terms.amount[1] + bool(list_lost(job))  # the last one of each pass
    if len(odd) > allowed:
        yield f"batches: {len(odd)} of {len(list_batches(job))} are torn: the program has no such batches without Nexus"


def compare_draws(judge, job, terms):
    def count_repeats(steps):
        return len(list_batches(steps)) - len(set(map(tuple, list_batches(steps))))

    (least, most), wanted, trained, lost = terms.amount, len(list_batches(judge)), len(list_batches(job)), len(list_batches(list_lost(job)))
    per_step = terms.processes * max(len(step.batches) for step in judge)
    void = RANKS * per_step * terms.elastic
    if trained > most * wanted + lost + per_step or not terms.stopped and trained < least * wanted - terms.skipped * per_step - void:
        yield f"samples: the job has trained {trained} batches, and the judge {wanted}"
    if (repeats := count_repeats(job)) > lost + most * count_repeats(judge):
        yield f"samples: {repeats} of {trained} random batches repeat others"


def compare_samples(judge, job, terms):
    """Each pass has each sample once, apart from padding and from what the terms permit."""
    if terms.length == "draws":
        yield from compare_draws(judge, job, terms)
        return
    wanted, trained = count_samples(judge), count_samples(job)
    passes, amount = median_low(wanted.values()), terms.amount[0]
    least = most = passes * amount
    if terms.stopped:
        done = trained.total() / len(wanted)
        least, most = math.floor(done / (1 + REPEATS_MAX)), math.ceil(done)
    per_step = terms.processes * max(sum(len(set(batch)) for batch in step.batches) for step in judge)
    dropped = amount * sum(max(passes - count, 0) for count in wanted.values())  # by drop_last
    partial = len(wanted) * (wanted.total() > passes * len(wanted) + passes * per_step)  # the judge ends within a pass

    if strange := max(len(trained.keys() - wanted.keys()) - dropped, 0):
        yield f"samples: the job has trained {strange} that the judge has not"
    missing = sum(max(least - trained[sample], 0) for sample in wanted)
    if missing > RANKS * dropped + terms.skipped * per_step:
        yield f"samples: {missing} of {least * len(wanted)} are missing in {least} passes"
    lost = count_samples(list_lost(job)).total()
    allowed = most * (RANKS + bool(lost)) * per_step + lost + partial * RANKS + terms.elastic * REPEATS_MAX * most * len(wanted)
    if (extra := sum(max(count - most, 0) for count in trained.values())) > allowed:
        yield f"samples: {extra} are trained too often in {most} passes of {len(wanted)}; {allowed:.0f} are permitted"


def measure_rates(judge, job, terms):
    """Returns how far the rates are from the judge's curve, in the mean and as a part of the highest rate.

    Both curves are stretched to the same length. A step may have any rate that the judge has near its place."""
    curve = [step.rate for step in judge if not step.process]
    runs = {}
    for step in sorted(job, key=lambda step: step.time):
        if not step.process:
            runs.setdefault((step.rank, step.attempt), []).append(step)
    whole = terms.count_steps(judge)

    def measure(run, places, width):
        return min((measure_after(warm_up, run, places, width) for warm_up in range(1, WARM_UP_STEPS + 1 if terms.elastic else 2)), key=sum)

    def measure_after(warm_up, run, places, width):
        errors = []
        for number, (step, place) in enumerate(zip(run, places), 1):
            first, last = (min(max(int(at * len(curve)), 0), len(curve) - 1) for at in (place - width, place + width))
            low, high = min(near := curve[first:last + 1]), max(near)
            rates = step.rate, step.rate * warm_up / min(number, warm_up)
            errors.append(min(max(low - rate, rate - high, 0) for rate in rates))
        return errors

    def measure_from(run, first, length):
        return measure(run, [(first + at + 0.5) / length for at in range(len(run))], 0.03 + 1 / length)

    if not terms.elastic:  # a rank follows its own steps; a restarted one ends with the others
        length = whole if terms.stopped else max(map(len, runs.values()))
        errors = [measure_from(run, length - len(run) if attempt else 0, length) for (_, attempt), run in runs.items()]
        errors = [one[-int(length * 0.6):] if attempt else one for (_, attempt), one in zip(runs, errors)]  # before: replayed passes
    elif terms.length == "draws":  # a rank joins at the step of another
        errors = [min((measure_from(run, first, whole) for first in range(max(int(whole) - len(run), 0) + 1)), key=sum)
                  for run in runs.values()]
    else:  # all follow the steps of the group
        times = {time: at for at, time in enumerate(sorted(step.time for run in runs.values() for step in run))}
        length = whole * RANKS if terms.stopped else len(times)
        errors = [measure(run, [(times[step.time] + 0.5) / length for step in run], 0.12 + RANKS / length) for run in runs.values()]
    return fmean(error for one in errors for error in one) / max(curve)


def compare_rates(judge, job, terms):
    if not (error := measure_rates(judge, job, terms)) <= RATE_ERROR_MAX:
        yield f"rate: it differs from the judge's curve by {error:.0%} of its peak in the mean"


def measure_gain(untrained, judged, loss):
    return (untrained - loss) / (untrained - judged)


def compare_losses(untrained, judged, losses, terms):
    """losses: of the files of each rank."""
    if not untrained - judged > 0.05 * abs(untrained):
        yield f"loss: the judge has learned too little to compare: from {untrained:.4g} to {judged:.4g}"
        return
    for rank, loss in losses.items():
        if not measure_gain(untrained, judged, loss) >= GAIN_MIN:
            yield f"loss: the files of rank {rank} have {loss:.4g}, the judge's {judged:.4g}, and the untrained model {untrained:.4g}"
    if terms.length != "draws" and losses and max(losses.values()) - min(losses.values()) > 1e-4 * (untrained - judged):
        yield f"loss: the ranks have saved different models: {losses}"


def compare_age(judge, job, terms, saved):
    """A model that has nearly learned its task hides its age from the loss. saved: when rank 0 has last written weights."""
    before, wanted = len(list_batches(step for step in job if step.time <= saved)), len(list_batches(judge)) * terms.amount[0]
    if before < 0.8 * wanted - terms.skipped * terms.processes:
        yield f"loss: the files of rank 0 are stale: it wrote them after {before} of {wanted:.0f} batches"


def compare_steps(judge, job, terms):
    if not job:
        yield "samples: the job has trained nothing"
        return
    for compare in compare_batches, compare_samples, compare_rates:
        yield from compare(judge, job, terms)
