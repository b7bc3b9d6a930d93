"""The rules of ``nexus job rehearse``, on made-up records: it finds each planted fault, and accepts what is right."""

import io
import json
import math
import random
import struct
from contextlib import suppress
from dataclasses import replace

import pytest

from nexus._rehearsal import checks, records, safetensors
from nexus._rehearsal.checks import course, evaluations, same_result, weights
from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.records import Evaluation, Process, SavedFile, Step, TensorSample
from nexus._rehearsal.trial import Trial

SAMPLES, SIZE, EPOCHS = 256, 8, 4
both_kinds = pytest.mark.parametrize("elastic", [False, True])


def shuffle(seed, together=1, epochs=EPOCHS):
    """Returns the batches of all epochs. together: so many neighbours stay in one batch."""
    draw, batches = random.Random(seed), []
    for _ in range(epochs):
        firsts = draw.sample(range(0, SAMPLES, together), SAMPLES // together)
        order = [str(first + at) for first in firsts for at in range(together)]
        batches += [order[at : at + SIZE] for at in range(0, SAMPLES, SIZE)]
    return batches


def draw_batches(seed, count=128):
    draw = random.Random(seed)
    return [[str(draw.getrandbits(40)) for _ in range(SIZE)] for _ in range(count)]


def train(batches, ranks=2, curve=lambda done: 1 - done, loss=lambda step: 1 + 0.9**step, **fields):
    steps = [
        Step(at, [batch], curve(at / len(batches)), loss(at // ranks), [at // ranks])
        for at, batch in enumerate(batches)
    ]
    processes = [Process(rank, steps=steps[rank::ranks], facts={"joined", "ended"}) for rank in range(ranks)]
    return Trial("trial", processes=processes, **fields)


def restart(trial, stop, first, fault="kill", ranks=(0,), change=lambda step: step):
    """The ranks make their steps until ``stop``, and then those from ``first``."""
    processes = []
    for one in trial.processes:
        again = [replace(change(step), time=step.time + 1000 * (fault == "stop")) for step in one.steps[first:]]
        processes += (
            [replace(one, steps=one.steps[:stop]), replace(one, attempt=1, steps=again)] if one.rank in ranks else [one]
        )
    return replace(trial, fault=fault, processes=processes)


def find_failed(baseline, calm, trial=None):
    comparison = Comparison(baseline, calm, trial or calm)
    return {
        name
        for name in ("steps", "batches", "learning rate", "loss")
        if checks.compare(name, comparison).result == "failed"
    }


BASELINE = train(shuffle(0), 1)


@both_kinds
@pytest.mark.parametrize("together", [1, 2])
def test_another_order_is_right(elastic, together):
    assert not find_failed(train(shuffle(0, together), 1), train(shuffle(1, together), is_elastic=elastic))


@pytest.mark.parametrize("steps", [20, 32, 77, 100])
def test_ranks_that_count_their_own_steps_are_right(steps):
    assert not find_failed(train(shuffle(0)[:steps], 1), train(shuffle(1, epochs=8)[: 2 * steps]))


def test_torn_groups_are_found():
    assert find_failed(train(shuffle(0, together=2), 1), train(shuffle(1))) == {"batches"}


def test_torn_batches_of_a_fixed_order_are_found():
    baseline = train(shuffle(0)[:32] * EPOCHS, 1)
    assert not find_failed(baseline, train(shuffle(0)[:32] * EPOCHS))
    assert find_failed(baseline, train(shuffle(1)[:32] * EPOCHS)) == {"batches"}


def test_torn_repeats_are_found():
    """GRPO has each prompt several times in a batch."""
    baseline = train([batch * 2 for batch in shuffle(0)], 1)
    assert "batches" in find_failed(baseline, train([one + other for one, other in zip(shuffle(1), shuffle(2))]))


@both_kinds
def test_a_missing_batch_is_found_unless_the_log_names_it(elastic):
    job = train(shuffle(1)[:-1], is_elastic=elastic)
    assert find_failed(BASELINE, job) == {"batches"}
    job.logs["rank 0"] = "the model lacks up to 1 batches of its share"
    assert not find_failed(BASELINE, job)


def test_ranks_with_different_orders_are_found():
    job = train([orders[at % 2] for at, orders in enumerate(zip(shuffle(1), shuffle(2)))])
    assert find_failed(BASELINE, job) == {"batches"}


@both_kinds
def test_ranks_that_each_train_all_data_are_found(elastic):
    job = train([batch for pair in zip(shuffle(1), shuffle(2)) for batch in pair], is_elastic=elastic)
    assert find_failed(BASELINE, job) == {"batches"}


@both_kinds
def test_data_that_is_divided_twice_is_found(elastic):
    assert "steps" in find_failed(train(draw_batches(0), 1), train(draw_batches(1, 64), is_elastic=elastic))


def test_samples_with_many_copies_are_counted():
    baseline, job, other = (
        train([[name[-1] + end for name in batch] for batch in shuffle(seed)], ranks)
        for seed, ranks, end in [(0, 1, ""), (1, 2, ""), (1, 2, "!")]
    )
    results = [checks.batches.check_batches(Comparison(baseline, one, one)).result for one in (job, other)]
    assert results == ["passed", "not judged"]


def test_data_without_a_seed_is_found():
    job = train([batch if at % 2 else [f"other {name}" for name in batch] for at, batch in enumerate(shuffle(1))])
    assert "seed" in checks.batches.check_batches(Comparison(BASELINE, job, job)).advice


@both_kinds
def test_ranks_that_draw_the_same_batches_are_found(elastic):
    baseline = train(draw_batches(0), 1)
    assert not find_failed(baseline, train(draw_batches(1, 256), is_elastic=elastic))
    twice = [batch for batch in draw_batches(1) for _ in range(2)]
    assert find_failed(baseline, train(twice, is_elastic=elastic)) == {"batches"}


@both_kinds
@pytest.mark.parametrize(
    "curve",
    [lambda done: max(1 - 2 * done, 0), lambda done: 1 - done / 2, lambda done: (1 - done) / 2, lambda done: math.nan],
    ids=["ends halfway", "gets halfway", "too low", "nan"],
)
def test_another_curve_is_found(elastic, curve):
    assert find_failed(BASELINE, train(shuffle(1), curve=curve, is_elastic=elastic)) == {"learning rate"}


def with_clock(trial, stride=1):
    """stride: so many steps of optimizers are one step of the script."""

    def convert(one):
        return replace(one, steps=[replace(step, script_step=int(step.time) // stride) for step in one.steps])

    return replace(trial, processes=list(map(convert, trial.processes)))


@both_kinds
@pytest.mark.parametrize("stride", [1, 2])
def test_with_one_clock_the_rate_is_that_of_the_scripts_step(elastic, stride):
    def judge(curve):
        steps = train(shuffle(1), 1, curve).steps
        processes = [Process(0, steps=steps[:20] + steps[100:]), Process(1, steps=steps[20:100])]
        job = with_clock(Trial("trial", is_elastic=elastic, processes=processes), stride)
        return checks.rates.check_rates(Comparison(BASELINE, job, job))

    assert judge(lambda done: 1 - done).result == "passed"
    assert "schedule of one machine" in judge(lambda done: max(1 - 2 * done, 0)).advice


def test_with_one_clock_twice_the_steps_are_too_many():
    assert "steps" in find_failed(train(draw_batches(0), 1), with_clock(train(draw_batches(1, 256))))


def test_a_warm_up_may_keep_its_steps():
    def make_curve(share):
        return lambda done: min(done / share, (1 - done) / (1 - share))

    assert not find_failed(train(shuffle(0), 1, make_curve(0.2)), train(shuffle(1), 2, make_curve(0.4)))


@pytest.mark.parametrize("steps, failed", [(1, set()), (6, set()), (30, set()), (200, {"learning rate"})])
def test_a_rank_of_an_elastic_job_may_warm_up_briefly(steps, failed):
    job = train(shuffle(1), curve=lambda done: (1 - done) * min((int(done * 64) + 1) / steps, 1), is_elastic=True)
    assert find_failed(BASELINE, job) == failed


@pytest.mark.parametrize(
    "loss, result",
    [
        (lambda step: 1.2 + 0.8 * 0.9**step, "passed"),
        (lambda step: 1.9, "failed"),
        (lambda step: math.nan if step > 9 else 2, "failed"),
    ],
)
def test_the_loss_must_fall(loss, result):
    job = train(shuffle(1), loss=loss)
    assert checks.loss.check_loss(Comparison(BASELINE, job, job)).result == result


def test_a_noisy_loss_is_not_judged():
    draw = random.Random(0)
    baseline, job = (train(shuffle(0), ranks, loss=lambda _: draw.gauss(2, 0.3)) for ranks in (1, 2))
    assert checks.loss.check_loss(Comparison(baseline, job, job)).result == "not judged"


CALM = train(shuffle(1))


def test_a_resumed_job_may_repeat_some_steps_but_not_all():
    assert not find_failed(BASELINE, CALM, restart(CALM, 26, 22, "stop", (0, 1)))
    anew = restart(CALM, 26, 0, "stop", (0, 1))
    assert "steps" in find_failed(BASELINE, CALM, anew)
    assert weights.check_continuity(Comparison(BASELINE, CALM, anew)).result == "failed"
    assert "steps" in find_failed(BASELINE, CALM, restart(CALM, 26, 40, "stop", (0, 1)))


def test_a_restarted_rank_must_continue_its_curve():
    job = restart(CALM, 26, 20, "drain", change=lambda step: replace(step, rate=step.rate + 40 / 128))
    assert find_failed(BASELINE, CALM, job) == {"learning rate"}


def judge_kill(killed, again=CALM):
    return same_result.check_same_result(CALM, killed, again)


def test_a_kill_that_changes_nothing_needs_no_second_calm_job():
    killed = restart(CALM, 38, 32)
    assert same_result.is_identical(CALM, killed) and judge_kill(killed).result == "passed"


@pytest.mark.parametrize(
    "change, text",
    [
        ({"batches": [["x"]]}, "another batch"),
        ({"rate": 1}, "rate is 1 instead"),
        ({"loss": 7}, "loss 7 instead"),
        ({"weights": [0.5]}, "other weights"),
    ],
)
def test_the_first_difference_after_a_kill_is_named(change, text):
    killed = restart(CALM, 38, 32, change=lambda step: replace(step, **change) if step.time > 67 else step)
    finding = judge_kill(killed)
    assert not same_result.is_identical(CALM, killed)
    assert finding.result == "failed" and "At step 35 of rank 0" in finding.text and text in finding.text


def test_a_loop_that_runs_on_after_a_kill_is_found():
    killed = restart(CALM, 38, 32)
    killed.processes[1].steps += CALM.processes[0].steps[:32]
    assert "until step 96 instead of 64" in judge_kill(killed).text


def test_a_loop_that_begins_anew_explains_a_failed_job():
    killed = restart(CALM, 38, 0, change=lambda step: replace(step, weights=[step.weights[0] + 32]))
    assert "begins at the first step again" in same_result.explain_failed_restart(CALM, killed).text
    assert not same_result.explain_failed_restart(CALM, restart(CALM, 38, 0))  # from the first snapshot


@pytest.mark.parametrize(
    "noise, change, result", [(1e-6, 3e-6, "passed"), (1e-6, 1e-3, "failed"), (9, 20, "not judged")]
)
def test_two_calm_jobs_tell_what_is_noise(noise, change, result):
    def shift(by):
        return lambda step: replace(step, weights=[step.weights[0] + by])

    again = replace(CALM, processes=[replace(one, steps=list(map(shift(noise), one.steps))) for one in CALM.processes])
    assert judge_kill(restart(CALM, 38, 32, change=shift(change)), again).result == result


def with_process(trial, at=0, **fields):
    return replace(
        trial, processes=[replace(one, **fields) if number == at else one for number, one in enumerate(trial.processes)]
    )


@pytest.mark.parametrize("name, result", [("", "failed"), ("next_x", "not judged")])
def test_a_batch_that_is_drawn_ahead_is_named(name, result):
    calm = with_process(CALM, prefetched=name)
    killed = restart(calm, 38, 32, change=lambda step: replace(step, batches=[["other"]]))
    finding = same_result.check_same_result(calm, killed, calm)
    assert finding.result == result and name in finding.text


def with_tests(trial, steps, weights=lambda rank, step: [step], loaded=None):
    """Each process tests after these of its steps. At its end it loads the weights of the step ``loaded``."""

    def convert(one):
        tests = [Evaluation(step, ["test"], weights(one.rank, step)) for step in steps if step <= len(one.steps)]
        return replace(one, evaluations=tests, loaded=[] if loaded is None else [loaded])

    return replace(trial, processes=list(map(convert, trial.processes)))


@both_kinds
def test_early_stopping_may_end_in_another_epoch(elastic):
    job = train(shuffle(1, epochs=3), is_elastic=elastic)
    assert "steps" in find_failed(BASELINE, job)
    assert not find_failed(with_tests(BASELINE, range(32, 129, 32)), with_tests(job, range(16, 49, 16)))


def test_a_resume_without_a_step_fails():
    stopped = replace(train(shuffle(1)[:90]), fault="stop", jobs=["first", "resumed"])
    finding = course.check_fault(CALM, stopped)
    assert finding.result == "failed" and "succeeds without a step, after 720 samples" in finding.text


@pytest.mark.parametrize("loaded, result", [(16, "passed"), (7, "failed")])
def test_the_final_weights_must_be_tested_ones(loaded, result):
    calm = with_tests(CALM, (16, 32), loaded=16)
    killed = with_tests(restart(CALM, 38, 32), (16, 32), loaded=loaded)
    assert evaluations.check_final_weights(Comparison(BASELINE, calm, killed)).result == result


@pytest.mark.parametrize("missing, failed", [(0, set()), (1, {"batches"})])
def test_the_main_loader_may_give_the_second_backward_pass(missing, failed):
    def with_memory(trial):
        def convert(one):
            olds = ([f"old {name}" for name in batch] for batch in shuffle(7 + one.rank))
            steps = [replace(step, batches=[old, *step.batches]) for step, old in zip(one.steps, olds)]
            return replace(one, steps=steps)

        return replace(trial, processes=list(map(convert, trial.processes)))

    assert find_failed(with_memory(BASELINE), with_memory(train(shuffle(1)[missing:]))) == failed


def test_the_main_loader_may_give_the_second_input():
    def with_first_input(trial, names):
        def convert(step):
            return replace(step, batches=[names], further=[step.batches])

        return replace(trial, processes=[replace(one, steps=list(map(convert, one.steps))) for one in trial.processes])

    names = list("abcdefgh")
    other = with_first_input(CALM, list("ijklmnop"))
    assert not find_failed(with_first_input(BASELINE, names), other)


@pytest.mark.parametrize("of_again, result", [("a", "failed"), ("c", "passed")])
def test_a_changed_file_counts_if_two_calm_jobs_agree(of_again, result):
    calm, again = (with_process(CALM, files=[SavedFile("ema.pt", 999, digest)]) for digest in ("a", of_again))
    killed = with_process(restart(CALM, 38, 32), 1, files=[SavedFile("ema.pt", 999, "b")])
    assert same_result.check_same_result(calm, killed, again).result == result


@pytest.mark.parametrize("time, result", [(128, "passed"), (95, "failed"), (-5, "failed")])
def test_a_stale_file_is_found(time, result):
    baseline = with_process(BASELINE, files=[SavedFile("model.pt", 128, "")])
    job = with_process(CALM, files=[SavedFile("model.pt", time, "")])
    assert weights.check_saved_files(Comparison(baseline, job, job)).result == result


def make_model(*tensors):
    header, data = {"__metadata__": {}}, b""
    for number, values in enumerate(tensors):
        header[str(number)] = {
            "dtype": "F32",
            "shape": [len(values)],
            "data_offsets": [len(data), len(data) + 4 * len(values)],
        }
        data += struct.pack(f"<{len(values)}f", *values)
    text = json.dumps(header).encode()
    return len(text).to_bytes(8, "little") + text + data


@pytest.mark.parametrize(
    "content, result, text",
    [
        (make_model([7] * 4, [2, 9, 2, 9]), "passed", "with which the script ends"),
        (make_model([1.1, 9, 0.9, 9]), "passed", "of the last step"),
        (make_model([0.5, 9, 0.5, 9]), "failed", "off by 50%"),
        (make_model([math.nan] * 4), "failed", "not the trained ones"),
        (make_model([2, 9, 2]), "failed", "lacks 1 of 1"),
        (make_model([2, 9, 2, 9])[:-1], "failed", "damaged"),
    ],
    ids=range(6),
)
def test_the_model_must_have_the_trained_weights(tmp_path, content, result, text):
    (path := tmp_path / "model").write_bytes(content)
    job = replace(with_process(CALM, tensors=[TensorSample(4, 2, [0, 0], [1, 1], [2, 2])]), model=path)
    finding = weights.check_model(Comparison(BASELINE, job, job))
    assert finding.result == result and text in finding.text


def make_log():
    """Returns a log in which two processes and a progress bar mix their lines, and its steps."""
    steps = [Step(1.5, draw_batches(seed, 90), 0.1, 2.0, [1.0]) for seed in range(2)]
    lines = [
        line for pair in zip(*(records.encode(pid, "step", step) for pid, step in enumerate(steps))) for line in pair
    ]
    return "\r50%" + "".join(line.decode() for line in lines) + "\r100%\n", steps


def test_records_pass_a_log_and_leave_it_as_it_was():
    log, steps = make_log()
    processes, damaged = records.decode(log, 1, 2)
    assert [process.steps for process in processes] == [[step] for step in steps] and not damaged
    assert records.remove(log) == "\r50%\r100%\n" and max(map(len, log.split("\n"))) < 4000


def mutate(draw, data):
    data = bytearray(data)
    for _ in range(draw.randint(1, 4)):
        at = draw.randrange(len(data))
        data[at : at + draw.randint(0, 9)] = draw.choice(
            [b"", b"null", b"[]", b"{}", b"-1", b"1e999", b'"', draw.randbytes(2)]
        )
    return bytes(data)


def test_fuzzed_logs_and_models_raise_no_other_error():
    draw, refused = random.Random(0), 0
    values = {
        "step": Step(1, [["a"]], 1, 1, [1]),
        "tensor": TensorSample(4, 2, [0], [1], [2]),
        "number": 1,
        "file": SavedFile("a", 1, "b"),
    }
    log = b"".join(line for kind, value in values.items() for line in records.encode(1, kind, value))
    for _ in range(5000):
        refused += records.decode(mutate(draw, log).decode(errors="replace"), 0, 0)[1]
        file = io.BytesIO(mutate(draw, make_model([1, 2], [3])))
        with suppress(ValueError):
            for tensor in safetensors.list_tensors(file):
                assert len(tensor.sample(file, 1, 16)) <= 16
    assert refused > 1000
