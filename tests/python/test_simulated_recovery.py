"""Fixed jobs in the simulator, with failures that its seeds draw rarely or never.

NEXUS_SEEDS=20 strikes at so many moments in each test that varies them.
"""

import os
import random
import re
from dataclasses import replace
from typing import NamedTuple

import pytest
from simulated import simulated  # isort: skip (it finds the package training)

from training import checks, runner
from training.kernel import kernel
from training.scenario import LOOPS, UNIT, Fault, Machine, Scenario

SEEDS = range(int(os.environ.get("NEXUS_SEEDS", "2")))
MEAN = {"every": 3, "overlap": 2, "outer_lr": 1, "outer_momentum": 0, "codec": "none"}
MOMENTUM = {**MEAN, "outer_lr": 0.7, "outer_momentum": 0.5}
AUTOMATIC = {**MEAN, "every": None, "overlap": None}


class Outcome(NamedTuple):
    log: str
    counts: list  # of the job's model

    def find(self, pattern):
        return [int(number) for number in re.findall(pattern, self.log)]


def make(*faults, ranks=2, **fields):
    scenario = Scenario(1, False, [Machine()] * ranks, options=MEAN, has_hub=True, faults=list(faults))
    return replace(scenario, **fields)


def train(scenario, *changes, check=checks.check_all):
    """Each change gets the package ``nexus`` of each process."""

    def inspect(training):
        check(training)
        log = "\n".join(line.text for line in training.lines)
        return Outcome(log, training.jobs[-1].newest_copy.model["counts"].tolist())

    outcome = runner.run(scenario, lambda modules: [change(modules["nexus"]) for change in changes], inspect)
    assert isinstance(outcome, Outcome), f"{outcome}: {scenario}"
    return outcome


def wrap(owner, name, wrapper):
    """The wrapper gets the replaced function before its arguments."""
    real = getattr(owner, name)
    setattr(owner, name, lambda *arguments, **options: wrapper(real, *arguments, **options))


def rare_snapshots(nexus):
    """A snapshot takes no virtual time, so the seeds seldom replay a journal."""
    journal = nexus.torch.fixed.journal.Journal
    journal.has_time_for_snapshot = property(lambda self: max(self._last_written_cycle, 0) % 4 == 0)


def short_timeout(nexus):
    os.putenv("NEXUS_TIMEOUT", "10")


def draw_two_faults(chance, first, second, ranks):
    """The second fault strikes the same rank while it recovers from the first."""
    rank = chance.randrange(ranks)
    return (
        Fault(first, rank, chance.choice([*range(1, 44), *["end"] * 8]), chance.randrange(40)),
        Fault(second, rank, "start", chance.randrange(160), attempt=1),
    )


# ---- restarts ----


@pytest.mark.parametrize("loop", LOOPS)
@simulated
def test_restarts_change_no_bit(loop):
    def fix_order(nexus):
        nexus.torch.core.start.propose_order_seed = lambda: 7

    expected = train(make(loop=loop, options=MOMENTUM), fix_order).counts
    for seed in SEEDS:
        faults = draw_two_faults(random.Random(f"{loop} {seed}"), ("kill", "kill_ranks")[seed % 2], "kill", 2)
        scenario = make(*faults, seed=seed, loop=loop, options=MOMENTUM)
        assert train(scenario, fix_order, rare_snapshots).counts == expected, scenario


@pytest.mark.parametrize(
    "kinds",
    [
        "kill lose_files",
        "lose_files kill",
        "lose_files lose_files",
        "lose_files kill_ranks",
        "kill_nodes lose_files",
        "lose_disks lose_files",
    ],
)
@simulated
def test_a_fault_during_a_recovery(kinds):
    for seed in SEEDS:
        chance = random.Random(f"{kinds} {seed}")
        faults = draw_two_faults(chance, *kinds.split(), 3)
        train(make(*faults, ranks=3, seed=seed, loop=chance.choice(LOOPS), thaws=seed % 2 == 0), rare_snapshots)


@simulated
def test_a_rank_with_a_cut_journal_takes_the_state_of_another():
    log = train(make(Fault("cut_journal", 1, 22)), rare_snapshots).log
    assert "rank 1 skips a file" in log and "rank 1 has got the state of rank 0" in log, log


@simulated
def test_a_replay_that_the_others_would_not_wait_for():
    def hurry(nexus):
        nexus.torch.fixed.joining.patience_s = lambda: 0.1

    log = train(make(Fault("kill", 1, 22)), rare_snapshots, hurry).log
    assert "the others would not wait" in log and "rank 1 has got the state of rank 0" in log, log


@pytest.mark.parametrize("moment", [13, 16, 23])
@simulated
def test_the_log_says_how_many_batches_a_moved_rank_skips(moment):
    outcome = train(make(Fault("lose_files", 1, moment)))
    skipped = max(row[:48].count(0) for row in outcome.counts)
    assert 0 < skipped <= sum(outcome.find(r"lacks up to (\d+)")) <= skipped + MEAN["every"], (skipped, outcome.log)


@simulated
def test_the_log_counts_a_cycle_whose_sync_header_outlives_its_rank():
    """The sync headers wait for the second copy, beside rank 1, while rank 0 moves."""
    faults = Fault("cut", 1, 11, calls=30, seconds=20), Fault("lose_files", 0, 13, calls=30)
    outcome = train(make(*faults, machines=[Machine(2, joins_at_s=0.1), Machine()], options={**MEAN, "overlap": 0}))
    assert outcome.find(r"lacks up to (\d+)") == [6], outcome.log


@simulated
def test_a_wait_for_the_second_copy_names_it():
    """Rank 1 has that copy beside it. Its link fails when it has sent its last sync header."""
    faults = Fault("stall", 0, "end", seconds=3), Fault("cut", 1, "end", calls=12, seconds=25)
    log = train(make(*faults, machines=[Machine(joins_at_s=0.1), Machine()])).log
    assert "waits for: the second copy of aggregator 0" in log, log


# ---- all ranks are lost ----


def lose_a_fragment(nexus):
    """The aggregators answer a restarted rank as if they had lost one fragment."""

    def base(real, group, array, name, **options):
        return real(group, array, name="lost" if group.attempt and name == "fragment 1" else name, **options)

    wrap(nexus.group.Group, "base", base)


def return_to_an_old_state(nexus):
    """A restarted rank finds the sync headers of the first exchange."""

    def read(real, table):
        headers = real(table)
        return replace(headers, ranks={rank: header._replace(cycle=1) for rank, header in headers.ranks.items()})

    wrap(nexus.torch.fixed.sync_header.HeaderTable, "read", read)


@pytest.mark.parametrize(
    ("kind", "changes", "least"),
    [
        ("kill_nodes", [], 12),
        ("kill_ranks", [lose_a_fragment], 12),
        ("kill_ranks", [return_to_an_old_state], 12),
        ("lose_all_files", [], 5),
        ("lose_disks", [], 5),
    ],
)
@simulated
def test_nothing_starts_from_zero(kind, changes, least):
    outcome = train(make(Fault(kind, 0, 42), machines=[Machine(step_s=0.4)] * 2), rare_snapshots, *changes)
    steps = outcome.find(r"continues at step (\d+)")
    assert "the ranks continue after exchange" in outcome.log and len(steps) == 2 and min(steps) >= least, outcome.log


@pytest.mark.parametrize("donor", [0, 1])
@simulated
def test_the_aggregators_get_the_momentum_of_release_0_1(donor):
    """Only the donor keeps its files, and it fails again while it starts. No step changes the last counter."""

    def add_momentum(nexus):
        def read(real, journal, cycle):
            result = real(journal, cycle)
            return replace(result, momentum=result.base * 0 + 1)

        wrap(nexus.torch.fixed.journal.Journal, "read_result", read)

    for seed in SEEDS:
        faults = (
            Fault("kill_nodes", 0, 8),
            Fault("lose_files", 1 - donor, "start", attempt=1),
            Fault("kill", donor, "start", 70 + 13 * seed % 50, attempt=1),
        )
        outcome = train(make(*faults, seed=seed, options={**MOMENTUM, "every": 2, "overlap": 0}), add_momentum)
        last = [row[-1] for row in outcome.counts]
        assert last == pytest.approx([-0.7 * 0.5**2 / (1 - 0.5)] * 2, abs=0.005), (last, outcome.log)


# ---- the start ----

SLOW = {"machines": [Machine(bytes_per_s=5_000)] * 2, "fragments": 6, "options": AUTOMATIC}


@pytest.mark.parametrize("differs", [False, True])
@simulated
def test_only_ranks_with_the_same_model_train_before_it_travels(differs):
    def watch(nexus):
        def base(real, group, array, name, **options):
            steps = sum(step.process is kernel.process for step in kernel.process.training.steps)
            kernel.process.log(f"{name} leaves at step {steps}")
            return real(group, array, name=name, **options)

        def diloco(real, model, *arguments, **options):
            model.counts.data += differs * kernel.process.rank
            return real(model, *arguments, **options)

        wrap(nexus.group.Group, "base", base)
        wrap(nexus.torch, "diloco", diloco)

    outcome = train(make(**SLOW), watch)
    # Rank 1 also computes the first batch of rank 0, to have results for the steps that it skips.
    assert sorted(outcome.find(r"fragment 0 leaves at step (\d+)")) == ([0, 0] if differs else [3, 4]), outcome.log


@pytest.mark.parametrize("kind", ["kill", "lose_files", "kill_nodes"])
@simulated
def test_a_fault_while_the_first_model_travels(kind):
    for seed in SEEDS:
        train(make(Fault(kind, seed % 2, 5, 30 + 17 * seed % 90), seed=seed, **SLOW))


@simulated
def test_a_rank_moves_while_the_first_batches_of_a_stream_are_watched():
    log = train(make(Fault("lose_files", 2, 13), ranks=3, loop="stream")).log
    assert "rank 2 has got the state" in log, log


# ---- the end ----


def strike_last(kind, rank):
    """The rank stands still after the training until the other has left. Then the fault comes."""
    return make(Fault("stall", rank, "end", seconds=20), Fault(kind, rank, "end", calls=1), loop="explicit")


@pytest.mark.parametrize("rank", [0, 1])
@pytest.mark.parametrize("kind", ["lose_files", "kill_nodes", "lose_disks"])
@simulated
def test_the_last_rank_gets_the_final_model(kind, rank):
    log = train(strike_last(kind, rank)).log
    assert f"rank {rank} continues at step" in log, log
    assert ("has got the final model from the checkpoint" in log) == (kind != "kill_nodes"), log


@simulated
def test_without_the_final_checkpoint_no_restart_helps():
    def write_no_final(nexus):
        nexus.torch.core.state.GroupCheckpoint.write_final = lambda *_: None

    def check(training):
        assert [process.status for process in training.processes if process.rank == 1] == [-9, 78]

    log = train(strike_last("lose_files", 1), write_no_final, check=check).log
    assert "rank 1 was restarted after the end of the training" in log, log


@simulated
def test_a_rank_that_gives_up_waiting_keeps_the_final_model():
    """Rank 0 tests its model before it says that it has finished, for longer than rank 1 waits. Then it moves."""
    faults = Fault("stall", 0, "end", seconds=30), Fault("lose_files", 0, "end", calls=1)
    log = train(make(*faults), short_timeout).log
    assert "rank 1 ends, and has not compared" in log and "rank 0 has got the final model" in log, log


@simulated
def test_a_single_rank_that_has_finished_continues_at_its_end():
    log = train(replace(strike_last("lose_files", 0), machines=[Machine()])).log
    assert "rank 0 continues at step 48" in log, log


@pytest.mark.parametrize("ranks", [1, 2])
@simulated
def test_a_stop_during_a_test_leaves_the_tested_model(ranks):
    def check(training):
        checks.check_all(training)
        assert training.jobs[0].newest_copy.model["counts"].equal(training.processes[0].result.model["counts"])

    train(make(Fault("stop", 0, "end"), ranks=ranks, test_s=5), rare_snapshots, check=check)


@pytest.mark.parametrize("restarts", [0, 2])
@pytest.mark.parametrize("ranks", [1, 2])
@simulated
def test_an_error_after_the_loop_leaves_the_trained_model(ranks, restarts):
    def save(*_):
        kernel.process.is_last = kernel.process.attempt == restarts
        raise NameError("a typo in the test")

    def break_script(nexus):
        nexus.torch.Run.save = save

    def check(training):
        assert [job.phase for job in training.jobs] == ["failed"]

    counts = train(make(ranks=ranks), rare_snapshots, break_script, check=check).counts
    assert [row[:48] for row in counts] == [[UNIT / ranks] * 48] * 2, counts


# ---- a job that resumes another ----


@simulated
def test_a_framework_without_further_steps_gets_its_state():
    log = train(make(Fault("fail", 0, "end"), loop="framework")).log
    assert "has read the checkpoint of step 24" in log, log


@simulated
def test_a_last_model_with_an_older_snapshot_causes_a_warning():
    """Rank 0 waits in an exchange when the job ends."""
    faults = Fault("stall", 1, 19, seconds=1), Fault("fail", 1, 19, calls=1)
    log = train(make(*faults, options={**MEAN, "overlap": 0}), rare_snapshots).log
    assert "so the ranks repeat some steps" in log, log
