/*  failing_ranks_test - stories of ranks that fail or stand still, with the scheduler and the ledger */
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/hang.h"
#include "tests/simulation/gang_world.h"

static world_t world;
static machine_t *const w = world.workers;

static int setup (void **state)
{
    (void)state;
    world_init (&world);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    world_clear (&world);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

/*  Starts an endless job on new workers with one core each. Rank n runs on w[n]. */
static world_job_t *start (size_t workers, job_spec_t spec)
{
    while (workers--)
        world_add_worker (&world, 1);
    world_job_t *job = world_submit (&world, spec, 1e9);
    world_run (&world, 5);
    return job;
}

static job_spec_t torchrun_spec (uint64_t ranks)
{
    job_spec_t spec = world_spec (ranks, 0);
    spec.launch = LAUNCH_TORCHRUN;
    return spec;
}

static void break_all (bool is_unrunnable)
{
    for (size_t i = 0; i < world.worker_count; i++) {
        w[i].breaks_ranks = true;
        w[i].is_unrunnable = is_unrunnable;
    }
}

/*  Returns the number of the worker of each run. */
static const char *runs (const world_job_t *job, size_t rank)
{
    static char text[65];
    const task_t *task = &job->state.tasks[rank];
    for (size_t i = 0; i < task->runs.count; i++)
        text[i] = (char)('0' + task->runs.items[i].worker.bytes[1] - 1);
    text[task->runs.count] = 0;
    return text;
}

static worker_mark_t mark_of (const machine_t *machine)
{
    worker_t worker;
    tables_txn_t *txn = tables_begin (world.ledger.tables, false, NULL);
    assert_int_equal (ledger_find_worker (txn, machine->name, &world.ledger.arena, &worker, NULL),
                      1);
    tables_abort (&txn);
    return worker.mark;
}

static size_t count_marked (void)
{
    size_t count = 0;
    for (size_t i = 0; i < world.worker_count; i++)
        count += *mark_of (&w[i]).reason != 0;
    return count;
}

/*  Counts the events whose "STATE: MESSAGE" contains the text. */
static size_t count_events (const char *text)
{
    event_t *items = NULL;
    size_t count = 0, found = 0;
    tables_txn_t *txn = tables_begin (world.ledger.tables, false, NULL);
    assert_int_equal (ledger_list (txn, LEDGER_EVENTS, NULL, NULL, 0, &world.ledger.arena,
                                   (void **)&items, &count, NULL),
                      0);
    tables_abort (&txn);
    for (size_t i = 0; i < count; i++)
        found +=
            strstr (arena_printf (&world.ledger.arena, "%s: %s", items[i].state, items[i].message),
                    text) != NULL;
    return found;
}

static void finish (world_job_t *job)
{
    job->work_s = 0;
    world_run (&world, 5);
    assert_int_equal (job->state.job.phase, JOB_SUCCEEDED);
}

/*  Runs a job with one rank, whose first worker is broken for this job only. Returns that worker. */
static machine_t *lead_to_a_mark (void)
{
    world_job_t *job = start (0, world_spec (1, 0));
    machine_t *machine = &w[*runs (job, 0) - '0'];
    machine->breaks_ranks = true;
    world_run (&world, 30);
    machine->breaks_ranks = false;
    finish (job);
    return machine;
}

#define EXPECT_MESSAGE(of, text)                      \
    do {                                              \
        if (!strstr ((of)->state.job.message, text))  \
            fail_msg ("%s", (of)->state.job.message); \
    } while (0)

/*  ---- moves ----------------------------------------------------------------------------- */

static void test_a_rank_moves_after_its_third_failure (void **state)
{
    (void)state;
    world_job_t *job = start (3, world_spec (2, 0));
    w[1].breaks_ranks = true;
    world_run (&world, 30);
    assert_string_equal (runs (job, 0), "0");
    assert_string_equal (runs (job, 1), "1112");
    assert_int_equal (count_events ("moves: it has failed 3 times in a row on worker w2"), 1);
    assert_int_equal (count_marked (), 0);
    finish (job);
    assert_string_equal (mark_of (&w[1]).reason, "rank 1 of job fixed-1 kept failing here, and ran "
                                                 "well on worker w3: exited with code 1");
    assert_int_equal (count_events ("marked: rank 1 of job fixed-1"), 1);
}

static void test_the_last_restart_is_elsewhere_and_keeps_its_delay (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (1, 0);
    spec.restart.attempts = 2;
    spec.restart.delay_ms = 20000;
    world_job_t *job = start (2, spec);
    w[0].breaks_ranks = true;
    world_run (&world, 55);
    assert_string_equal (runs (job, 0), "001");
    assert_int_equal (job->state.job.phase, JOB_RESTARTING);
    world_run (&world, 15);
    assert_int_equal (job->state.tasks[0].phase, TASK_RUNNING);
}

static void test_ranks_that_restart_together_keep_their_other_workers (void **state)
{
    (void)state;
    world_job_t *job = start (3, torchrun_spec (2));
    w[0].breaks_ranks = true;
    world_run (&world, 40);
    assert_string_equal (runs (job, 0), "0002");
    assert_string_equal (runs (job, 1), "1111");
    finish (job);
    assert_int_equal (count_marked (), 1);
}

static void test_a_rank_of_an_elastic_job_moves (void **state)
{
    (void)state;
    world_job_t *job = start (3, world_spec (1, 2));
    w[0].breaks_ranks = true;
    world_run (&world, 30);
    assert_string_equal (runs (job, 0), "0002");
    finish (job);
}

static void test_a_rank_keeps_its_place_if_no_other_is_free (void **state)
{
    (void)state;
    world_job_t *job = start (2, world_spec (2, 0));
    job_spec_t urgent = world_spec (1, 0);
    urgent.priority = 100;
    world_submit (&world, urgent, 1e9);
    w[1].breaks_ranks = true;
    world_run (&world, 30);
    assert_string_equal (runs (job, 1), "1111");
    assert_int_equal (job->state.job.phase, JOB_FAILED);
}

static void test_a_pinned_or_killed_rank_stays (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (1, 0);
    spec.restart.replace_lost = false;
    world_job_t *pinned = start (3, spec), *killed = start (0, world_spec (1, 0));
    w[0].breaks_ranks = w[1].breaks_ranks = true;
    w[1].exit_code = 137;
    world_run (&world, 30);
    assert_string_equal (runs (pinned, 0), "0000");
    assert_string_equal (runs (killed, 0), "1111");
}

static void test_a_rank_that_fails_after_long_runs_stays (void **state)
{
    (void)state;
    world_job_t *job = start (2, world_spec (1, 0));
    for (int i = 0; i < 3; i++) {
        world_run (&world, HEALTHY_RUN_MS / 1000 + 10);
        w[0].breaks_ranks = true;
        world_step (&world);
        w[0].breaks_ranks = false;
    }
    world_run (&world, 10);
    assert_string_equal (runs (job, 0), "0000");
}

/*  ---- marks ----------------------------------------------------------------------------- */

static void test_a_long_run_elsewhere_marks_the_worker (void **state)
{
    (void)state;
    start (2, world_spec (1, 0));
    w[0].breaks_ranks = true;
    world_run (&world, 590);
    assert_int_equal (count_marked (), 0);
    world_fail_over (&world);
    world_run (&world, 120);
    assert_int_equal (count_events ("marked: rank 0"), 1);
    const uint64_t applied = world.applied;
    world_run (&world, 10);
    assert_in_range (world.applied - applied, 0, 2); /* only the clock */
}

static void test_a_marked_worker_gets_work_last (void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++)
        world_add_worker (&world, 1);
    assert_ptr_equal (lead_to_a_mark (), &w[0]);
    job_spec_t spec = world_spec (2, 0);
    spec.aggregation.shards = 3;
    const world_job_t *first = start (0, spec);
    assert_string_equal (runs (first, 0), "1");
    assert_string_equal (runs (first, 1), "2");
    for (size_t i = 0; i < first->state.shard_count; i++)
        assert_false (record_key_equal (&first->state.shards[i].worker, &w[0].key));
    assert_string_equal (runs (start (0, world_spec (1, 0)), 0), "0");
}

static void test_a_mark_ends_with_undrain_or_after_a_day (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_add_worker (&world, 1);
    machine_t *machine = lead_to_a_mark ();
    world_hear (&world, machine, WORKER_ACTIVE);
    assert_int_equal (world_drain (&world, machine, true), NEXUS_OK);
    assert_int_equal (count_marked (), 1);
    assert_int_equal (world_drain (&world, machine, false), NEXUS_OK);
    assert_int_equal (count_marked (), 0);

    const int64_t due_ms = mark_of (lead_to_a_mark ()).due_clock_ms;
    assert_int_equal (WORLD_APPLY (&world, advance_clock, due_ms - 10000), NEXUS_OK);
    world_fail_over (&world);
    world_run (&world, 5);
    assert_int_equal (count_marked (), 1);
    world_run (&world, 10);
    assert_int_equal (count_marked (), 0);
    assert_int_equal (count_events ("unmarked: "), 2);
}

static void test_a_program_that_fails_everywhere_marks_nothing (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (1, 0);
    spec.restart.attempts = 20;
    world_job_t *job = start (3, spec);
    break_all (false);
    while (job->state.tasks[0].runs.count < 7)
        world_step (&world);
    assert_string_equal (runs (job, 0), "0001112");
    w[2].breaks_ranks = false;
    world_run (&world, 60);
    finish (job);
    assert_int_equal (count_marked (), 0);
}

static void test_many_jobs_mark_only_a_part_of_the_cluster (void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++)
        world_add_worker (&world, 1);
    for (int i = 0; i < 4; i++)
        lead_to_a_mark ();
    assert_int_equal (count_marked (), 1);
}

/*  ---- errors that no restart mends -------------------------------------------------------- */

static void test_a_program_that_cannot_run_is_tried_twice (void **state)
{
    (void)state;
    world_job_t *alone = start (1, world_spec (1, 0));
    break_all (true);
    world_run (&world, 20);
    assert_string_equal (runs (alone, 0), "00");
    EXPECT_MESSAGE (alone, "rank 0: exited with code 1; a restart has not helped");

    world_add_worker (&world, 1);
    world_add_worker (&world, 1);
    break_all (true);
    const job_spec_t specs[] = {world_spec (2, 0), torchrun_spec (2), world_spec (1, 2)};
    for (size_t i = 0; i < sizeof (specs) / sizeof (*specs); i++) {
        const world_job_t *job = start (0, specs[i]);
        world_run (&world, 20);
        assert_int_equal (job->state.job.phase, JOB_FAILED);
        assert_in_range (job->state.tasks[0].runs.count, 1, 2);
        assert_in_range (job->state.tasks[1].runs.count, 1, 2);
    }
}

static void test_a_module_that_one_worker_lacks_is_no_fault (void **state)
{
    (void)state;
    world_job_t *job = start (2, world_spec (1, 0));
    w[0].breaks_ranks = w[0].is_unrunnable = true;
    world_run (&world, 10);
    assert_string_equal (runs (job, 0), "01");
    finish (job);
    assert_int_equal (count_marked (), 0);
}

static void test_a_worker_that_lacks_a_module_uses_up_two_ranks_at_most (void **state)
{
    (void)state;
    const world_job_t *job = start (2, world_spec (1, 6));
    w[1].breaks_ranks = w[1].is_unrunnable = true;
    world_run (&world, 60);
    assert_int_equal (gang_count (&job->state.job, job->state.tasks, 6).failed, 2);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
}

static void set_lack (machine_t *machine, bool lacks)
{
    machine->breaks_ranks = machine->is_unrunnable = machine->lacks_gpus = lacks;
}

static void expect_no_restart_used (const world_job_t *job)
{
    for (size_t i = 0; i < job->state.task_count; i++) {
        assert_int_equal (job->state.tasks[i].failures, 0);
        assert_int_not_equal (job->state.tasks[i].phase, TASK_FAILED);
    }
}

static void test_a_rank_leaves_a_machine_that_lacks_a_compiler (void **state)
{
    (void)state;
    world_job_t *job = start (3, world_spec (2, 0));
    set_lack (&w[1], true);
    world_run (&world, 10);
    assert_string_equal (runs (job, 1), "12");
    expect_no_restart_used (job);
    finish (job);
}

static void wait_for_compiler (job_spec_t spec)
{
    world_job_t *job = start (2, spec);
    set_lack (&w[1], true);
    world_run (&world, 700);
    assert_string_equal (runs (job, 1), "111");
    EXPECT_MESSAGE (job, arena_printf (&world.ledger.arena, "(on %s)", w[1].name));
    set_lack (&w[1], false);
    world_run (&world, 300);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    expect_no_restart_used (job);
}

static void test_a_fixed_job_names_the_machine_and_tries_it_again (void **state)
{
    (void)state;
    wait_for_compiler (world_spec (2, 0));
}

static void test_ranks_that_restart_together_try_it_again (void **state)
{
    (void)state;
    wait_for_compiler (torchrun_spec (2));
}

static void test_an_elastic_job_trains_without_that_machine (void **state)
{
    (void)state;
    const world_job_t *job = start (2, world_spec (1, 4));
    set_lack (&w[0], true); /* that of rank 0 */
    world_run (&world, 1000);
    size_t count = 0;
    for (size_t i = 0; i < job->state.task_count; i++)
        count += job->state.tasks[i].runs.count;
    assert_in_range (count, 4, 10);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    assert_int_equal (job->state.tasks[0].phase, TASK_RUNNING);
    set_lack (&w[0], false);
    world_run (&world, 310);
    assert_int_equal (gang_count (&job->state.job, job->state.tasks, 4).running, 2);
    expect_no_restart_used (job);
}

static void test_a_job_fails_at_once_if_all_machines_lack_it (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_add_worker (&world, 1);
    set_lack (&w[0], true);
    set_lack (&w[1], true);
    const job_spec_t specs[] = {world_spec (1, 0), world_spec (2, 0), torchrun_spec (2), world_spec (1, 2)};
    for (size_t i = 0; i < sizeof (specs) / sizeof (*specs); i++) {
        const world_job_t *job = start (0, specs[i]);
        world_run (&world, 20);
        assert_int_equal (job->state.job.phase, JOB_FAILED);
        EXPECT_MESSAGE (job, "no worker could start rank");
    }
}

static void test_a_job_waits_for_a_good_machine_that_is_away (void **state)
{
    (void)state;
    const world_job_t *job = start (2, world_spec (1, 0));
    set_lack (&w[1], true);
    world_hear (&world, &w[0], WORKER_LOST);
    world_run (&world, 600);
    assert_in_range (job->state.tasks[0].runs.count, 3, 20);
    world_hear (&world, &w[0], WORKER_ACTIVE);
    world_run (&world, 100);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    expect_no_restart_used (job);
}

static void test_a_refusal_ends_any_job (void **state)
{
    (void)state;
    const world_job_t *fixed = start (2, world_spec (2, 0));
    w[1].breaks_ranks = true;
    w[1].exit_code = GANG_EXIT_REFUSED;
    world_run (&world, 10);
    assert_int_equal (fixed->state.job.phase, JOB_FAILED);
    assert_string_equal (runs (fixed, 1), "1");

    w[0].breaks_ranks = true; /* its rank reports first, and begins a restart */
    const world_job_t *together = start (0, torchrun_spec (2));
    world_run (&world, 10);
    EXPECT_MESSAGE (together, "rank 1: ");
    assert_int_equal (together->state.job.phase, JOB_FAILED);
    assert_string_equal (runs (together, 1), "1");
}

/*  ---- no progress ------------------------------------------------------------------------- */

static void test_a_finishing_job_names_its_idle_rank_0 (void **state)
{
    (void)state;
    world_job_t *job = start (2, world_spec (1, 2));
    w[0].save_ms = NEVER;
    w[0].idle_ms = 60000;
    world_run (&world, 5);
    assert_string_equal (job->state.job.reason, "Placed");
    assert_int_not_equal (job->state.tasks[0].idle_since_ms, 0);
    job->work_s = 0;
    world_run (&world, 30);
    assert_string_equal (job->state.job.reason, REASON_NO_PROGRESS);
    EXPECT_MESSAGE (job, "the training is over, and the job waits for rank 0 on worker w1, ");
    EXPECT_MESSAGE (job, "nexus job stack elastic-1 --rank 0. If it hangs, kill its process");
    assert_int_equal (count_events ("running: NoProgress: the training is over"), 1);
    w[0].idle_ms = 0;
    world_run (&world, 2);
    assert_string_equal (job->state.job.reason, "Finishing");
    EXPECT_MESSAGE (job, "the job ends with rank 0 on worker w1");
}

static void test_a_fixed_job_says_for_whom_its_ranks_wait (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (3, 0);
    spec.restart.attempts = 0;
    const world_job_t *job = start (3, spec);
    for (size_t i = 0; i < 3; i++) {
        assert_string_equal (job->state.job.reason, i < 2 ? "Placed" : REASON_NO_PROGRESS);
        if (i == 2) {
            EXPECT_MESSAGE (job,
                            "other ranks have waited for over a minute for rank 2 on worker w3.");
            EXPECT_MESSAGE (job, "drain and undrain its worker");
            w[2].standstill.work = "reads or writes data";
            world_run (&world, 2);
            EXPECT_MESSAGE (job, "Rank 2 is busy: it reads or writes data. To see");
            assert_null (strstr (job->state.job.message, "hangs"));
            w[2].standstill.work = "";
        }
        w[i].idle_ms = 60000;
        w[i].is_blocked = true;
        world_run (&world, 2);
    }
    EXPECT_MESSAGE (job, "for each other or for the aggregators");
    w[0].is_blocked = w[1].is_blocked = w[2].is_blocked = false;
    world_run (&world, 2);
    EXPECT_MESSAGE (job, "rank 0 on worker w1 and 2 more have shown no progress");
    assert_int_equal (count_events ("NoProgress"), 1);
    w[1].idle_ms = 0;
    world_run (&world, 2);
    assert_string_equal (job->state.job.reason, "Placed");
}

/*  ---- hangs ------------------------------------------------------------------------------- */

static const standstill_t waiting = {.waits = true};
static const standstill_t overdue = {.inactive = true, .overdue = true, .place = "f (a.py:1)"};

static const char *awaited (const world_job_t *job)
{
    return ((const assignment_t *)job->assignment->body)->groups.items[0].awaited;
}

static void test_a_rank_hangs_only_if_no_other_one_works (void **state)
{
    (void)state;
    for (size_t i = 0; i < 3; i++)
        world_add_machine (&world, (machine_t){.cpu = 1});
    const world_job_t *job = start (0, world_spec (3, 0));
    w[0].standstill = waiting;
    w[2].standstill = overdue;
    world_run (&world, 5);
    assert_non_null (strstr (awaited (job), "BusyRank: "));
    assert_false (job->state.tasks[2].hang.found);
    w[1].standstill.work = STANDSTILL_TENSORS;
    world_run (&world, 5);
    assert_non_null (strstr (awaited (job), "Transfer: rank 1 sends or receives tensors"));
    w[2].standstill.overdue = false;
    world_run (&world, 2);
    w[1].standstill = waiting;
    world_run (&world, 5);
    assert_non_null (strstr (awaited (job), "Hang: "));
    EXPECT_MESSAGE (job, "rank 2 on worker w3, which does nothing: f (a.py:1)");
    w[2].standstill = (standstill_t){0};
    world_run (&world, 5);
    assert_false (job->state.tasks[2].hang.found);
    assert_string_equal (job->state.job.reason, "Placed");
    w[2].standstill = overdue;
    world_run (&world, 10);
    assert_int_equal (count_events ("hangs: "), 2);
    assert_string_equal (runs (job, 0), "0");
    assert_string_equal (runs (job, 2), "22");
}

static void test_the_odd_rank_is_the_cause_of_a_common_failure (void **state)
{
    (void)state;
    job_spec_t spec = torchrun_spec (4);
    spec.restart.attempts = 0;
    const world_job_t *job = start (4, spec);
    w[0].standstill = waiting;
    w[1].standstill = w[2].standstill = w[3].standstill = overdue;
    w[2].standstill.place = "odd (a.py:2)";
    w[2].stop_ms = 10000;
    world_run (&world, 3);
    w[0].breaks_ranks = true;
    world_run (&world, 30);
    assert_int_equal (job->state.job.phase, JOB_FAILED);
    assert_string_equal (job->state.job.reason, REASON_HANG);
    EXPECT_MESSAGE (job, "rank 2: killed because it hung: odd (a.py:2)");
}

static void test_rank_0_may_hang_after_an_elastic_training (void **state)
{
    (void)state;
    world_job_t *job = start (2, world_spec (1, 2));
    w[0].save_ms = NEVER;
    w[0].standstill = overdue;
    world_run (&world, 5);
    assert_int_equal (job->state.tasks[0].failures, 0);
    job->work_s = 0;
    world_run (&world, 30);
    assert_int_equal (job->state.tasks[0].failures, 1);
}

static void test_a_job_sets_its_limit_for_hangs (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (2, 0);
    spec.env = (record_map_t){(record_pair_t[]){{"NEXUS_TIMEOUT", "900"}}, 1};
    assert_int_equal (hang_limit_ms (&spec), 900000);
    spec.hang_timeout_ms = 0;
    const world_job_t *job = start (2, spec);
    w[0].standstill = waiting;
    w[1].standstill = overdue;
    world_run (&world, 10);
    assert_string_equal (runs (job, 1), "1");
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_rank_moves_after_its_third_failure),
        TEST (test_the_last_restart_is_elsewhere_and_keeps_its_delay),
        TEST (test_ranks_that_restart_together_keep_their_other_workers),
        TEST (test_a_rank_of_an_elastic_job_moves),
        TEST (test_a_rank_keeps_its_place_if_no_other_is_free),
        TEST (test_a_pinned_or_killed_rank_stays),
        TEST (test_a_rank_that_fails_after_long_runs_stays),
        TEST (test_a_long_run_elsewhere_marks_the_worker),
        TEST (test_a_marked_worker_gets_work_last),
        TEST (test_a_mark_ends_with_undrain_or_after_a_day),
        TEST (test_a_program_that_fails_everywhere_marks_nothing),
        TEST (test_many_jobs_mark_only_a_part_of_the_cluster),
        TEST (test_a_program_that_cannot_run_is_tried_twice),
        TEST (test_a_module_that_one_worker_lacks_is_no_fault),
        TEST (test_a_worker_that_lacks_a_module_uses_up_two_ranks_at_most),
        TEST (test_a_rank_leaves_a_machine_that_lacks_a_compiler),
        TEST (test_a_fixed_job_names_the_machine_and_tries_it_again),
        TEST (test_ranks_that_restart_together_try_it_again),
        TEST (test_an_elastic_job_trains_without_that_machine),
        TEST (test_a_job_fails_at_once_if_all_machines_lack_it),
        TEST (test_a_job_waits_for_a_good_machine_that_is_away),
        TEST (test_a_refusal_ends_any_job),
        TEST (test_a_finishing_job_names_its_idle_rank_0),
        TEST (test_a_fixed_job_says_for_whom_its_ranks_wait),
        TEST (test_a_rank_hangs_only_if_no_other_one_works),
        TEST (test_the_odd_rank_is_the_cause_of_a_common_failure),
        TEST (test_rank_0_may_hang_after_an_elastic_training),
        TEST (test_a_job_sets_its_limit_for_hangs),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
