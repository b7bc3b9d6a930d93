"""Checks that each wait of a rank names its true cause."""

import bisect
import re
from itertools import groupby

_TICK_S = 0.5
#: A rank says after 15 s why it waits. Its view with the cause may come 10 s late, and must then settle for 5 s.
_SILENCE_MAX_S = 35
#: ``nexus job show`` must not count a longer wait as the work of the script.
_UNCOUNTED_MAX_S = 2
#: A line may name a cause that has ended so long before: a rank asks its shard at most every 16 s.
_AGE_MAX_S = 17
_WAIT = re.compile(r"(?:has waited \d+ s:|this rank waits for:) (.*?)(; reason: .*)?$")
_OF_MACHINES = ("cut", "lose_worker", "kill_nodes", "lose_disks")


def _list_strikes(training, line):
    return [one for one in training.strikes if one.began <= line.time <= one.ended + _AGE_MAX_S]


def _has_slow_link(training):
    return any(machine.bytes_per_s for machine in training.scenario.machines)


def _is_delayed(training, line, rank):
    """Returns whether a rank has a reason to keep others waiting."""
    own = [one for one in training.processes if one.job is line.process.job and one.rank == rank]
    is_settled = any(one.began + _AGE_MAX_S < line.time < one.ended for one in own)
    is_struck = any(one.process.rank == rank or one.kind in _OF_MACHINES for one in _list_strikes(training, line))
    works = any(line.time - _AGE_MAX_S < end and start < line.time for one in own for start, end in one.work)
    return not is_settled or is_struck or works or _has_slow_link(training)


def _a_named_rank_is_delayed(training, line, cause):
    numbers = re.search(r"ranks? ([\d, ]+)", cause)[1]
    return any(_is_delayed(training, line, int(rank)) for rank in re.findall(r"\d+", numbers))


def _a_lost_rank_has_given_up(training, line, cause):
    """A restarted sender cannot know that, and waits for 20 s."""
    name = re.search(r'"state after cycle \d+"', cause)[0]
    asks_again = any("asks again" in one.text and name in one.text for one in training.lines if one.time < line.time)
    return asks_again or _a_named_rank_is_delayed(training, line, cause)


def _any_rank_is_delayed(training, line, cause):
    return any(_is_delayed(training, line, rank.number) for rank in line.process.job.ranks)


def _a_machine_is_down(training, line, cause):
    return any(
        one.kind in _OF_MACHINES or (one.kind == "freeze" and one.process is line.process)
        for one in _list_strikes(training, line)
    )


def _data_is_slow(training, line, cause):
    return _a_machine_is_down(training, line, cause) or _has_slow_link(training)


def _has_slower_link(training, line, cause):
    own = line.process.worker.machine.bytes_per_s
    return own and any(not 0 < machine.bytes_per_s <= own for machine in training.scenario.machines)


def _has_no_merged_model(training, line, cause):
    own = [step for step in training.steps if step.process is line.process and step.time < line.time]
    has_work_of_others = len(own) > 1 and (own[-1].counts > 0).all(0).sum() > (own[1].counts > 0).all(0).sum() + len(
        own
    )
    return not has_work_of_others or training.has_struck("lose_worker")


#: What must be so if a rank names a cause. The first row that matches counts.
_CAUSES = {
    r"first model|has not given the model": _has_no_merged_model,
    r"does not answer|\(not serving\)|^the group$": _a_machine_is_down,
    r"no send .*state after cycle": _a_lost_rank_has_given_up,
    r"\(no answer\)|second copy|new aggregator|on (its|their) way|changes that it has missed": _data_is_slow,
    r"link of this rank is too slow": _has_slower_link,
    r"^ranks? \d": _a_named_rank_is_delayed,
    r"gang\.min|other ranks have the last batches": _any_rank_is_delayed,
}


def _check_cause(training, line, cause):
    is_true = next((test for pattern, test in _CAUSES.items() if re.search(pattern, cause)), None)
    assert is_true and is_true(training, line, cause), f"false cause: {line.process} at {line.time:.0f} s: {cause}"


def _list_waits(training, process, counts=lambda time: True):
    """Yields the start and the end of each time in which the script of a process is held up by Nexus."""
    pauses = [one for one in training.strikes if one.process is process and one.kind in ("stall", "freeze")]
    busy = [*process.work, *((one.began, one.ended) for one in pauses)]
    ticks = [process.began + _TICK_S * number for number in range(int((process.ended - process.began) / _TICK_S))]

    def waits(time):
        return counts(time) and not any(start < time + _TICK_S and time < end for start, end in busy)

    for is_wait, group in groupby(ticks, waits):
        if is_wait:
            times = list(group)
            yield times[0], times[-1] + _TICK_S


def _check_process(training, process):
    said = [line.time for line in training.lines if line.process is process]
    first_step = min((step.time for step in training.steps if step.process is process), default=process.ended)

    def needs_words(time):
        """On a slow link, short calls add up: at the start, and in a fixed job, whose real masters say Transfer."""
        has_fault = any(one.began <= time <= one.ended for one in training.strikes)
        return not _has_slow_link(training) or (time >= first_step and (has_fault or training.scenario.is_elastic))

    for start, end in _list_waits(training, process, needs_words):
        is_silent = end - start > _SILENCE_MAX_S and not any(start <= time <= end for time in said)
        assert not is_silent, f"silent wait: {process} from {start:.0f} to {end:.0f} s"

    in_exchange = process.modules["nexus.group"].IN_EXCHANGE

    def counts_for_script(time):
        count = bisect.bisect(process.activities, time, key=lambda change: change[0])
        return time > first_step and (not count or process.activities[count - 1][1] != in_exchange)

    for start, end in _list_waits(training, process, counts_for_script):
        is_blamed = end - start > _UNCOUNTED_MAX_S and not process.is_stopped
        assert not is_blamed, f"blamed script: {process} waits in Nexus from {start:.1f} to {end:.1f} s"


def check(training):
    for line in training.lines:
        if found := _WAIT.search(line.text):
            _check_cause(training, line, found[1])
    for process in training.processes:
        _check_process(training, process)
