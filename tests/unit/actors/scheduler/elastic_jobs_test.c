/*  elastic_jobs_test - stories of jobs that grow and shrink, with the scheduler and the ledger */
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
static world_job_t *start_spec (size_t workers, job_spec_t spec)
{
    while (workers--)
        world_add_worker (&world, 1);
    world_job_t *job = world_submit (&world, spec, 1e9);
    world_run (&world, 5);
    return job;
}

static world_job_t *start (size_t workers, uint64_t min, uint64_t max)
{
    return start_spec (workers, world_spec (min, max));
}

/*  Returns a character for each rank: its worker's number if it runs; a: assigned, l: lost,
    -: vacant, s: succeeded, f: failed, x: stopped. */
static const char *ranks (const world_job_t *job)
{
    static char text[32];
    size_t i = 0;
    for (; i < job->state.task_count && i + 1 < sizeof text; i++) {
        const task_t *task = &job->state.tasks[i];
        text[i] = "-a sfx"[task->phase];
        if (task->phase == TASK_RUNNING)
            text[i] = (char)(task->lost ? 'l' : '0' + task->worker.bytes[1] - 1);
    }
    text[i] = 0;
    return text;
}

#define EXPECT(of, text, its_phase)                                                          \
    do {                                                                                     \
        assert_string_equal (ranks (of), text);                                              \
        assert_string_equal (record_choice_name (&job_phase_choices, (of)->state.job.phase), \
                             its_phase);                                                     \
    } while (0)

/*  Returns the events of a job or of one rank as lines. rank -1: the job's own. */
static const char *events (const world_job_t *job, int64_t rank)
{
    event_t *items;
    size_t count;
    const char *text = "";
    tables_txn_t *txn = tables_begin (world.ledger.tables, false, NULL);
    assert_int_equal (ledger_list (txn, LEDGER_EVENTS, NULL, NULL, 0, &world.ledger.arena,
                                   (void **)&items, &count, NULL),
                      0);
    tables_abort (&txn);
    for (size_t i = 0; i < count; i++)
        if (!strcmp (items[i].name, job->id) && items[i].rank == rank)
            text = arena_printf (&world.ledger.arena, "%s%s: %s\n", text, items[i].state,
                                 items[i].message);
    return text;
}

static const group_view_t *view_of (const world_job_t *job)
{
    const assignment_t *assignment = job->assignment->body;
    assert_int_equal (assignment->groups.count, 1);
    return assignment->groups.items;
}

static size_t count_shards_at (const world_job_t *job, const machine_t *machine)
{
    size_t count = 0;
    for (size_t i = 0; i < job->state.shard_count; i++)
        count += job->state.shards[i].phase == SHARD_READY &&
                 record_key_equal (&job->state.shards[i].worker, &machine->key);
    return count;
}

static world_job_t *submit_fixed (uint64_t count, double cpu, int64_t priority, double work_s)
{
    job_spec_t spec = world_spec (count, 0);
    spec.resources.cpu = cpu;
    spec.priority = priority;
    return world_submit (&world, spec, work_s);
}

/*  ---- growing and shrinking --------------------------------------------------------------- */

static void test_a_job_starts_with_min_and_grows_to_max (void **state)
{
    (void)state;
    world_job_t *job = start (1, 2, 3);
    EXPECT (job, "---", "queued");
    world_add_worker (&world, 1);
    world_run (&world, 5);
    EXPECT (job, "01-", "running");
    const group_view_t *view = view_of (job);
    assert_true (view->complete && job->state.tasks[2].vacant);
    assert_int_equal (view->min_ranks, 2);
    assert_int_equal (view->aggregation.quorum, 2);
    assert_int_equal (view->members.count, 3);
    assert_true (record_key_is_zero (&view->members.items[2].node));
    world_add_worker (&world, 8);
    world_run (&world, 5);
    EXPECT (job, "012", "running");
    assert_int_equal (view_of (job)->hosts.count, 3);
    assert_string_equal (events (job, 2), "joined: worker w3; 3 ranks run\n");
}

static void test_a_rank_that_joins_gets_a_free_local_rank (void **state)
{
    (void)state;
    world_job_t *job = start (2, 1, 3);
    world_add_worker (&world, 2);
    world_run (&world, 5);
    world_hear (&world, &w[1], WORKER_LOST);
    world_run (&world, 40);
    EXPECT (job, "022", "running");
    assert_int_equal (job->state.tasks[1].local_rank, 1);
    assert_int_equal (job->state.tasks[2].local_rank, 0);
}

static void test_max_alone_fixes_the_size_at_the_start (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (1, 4);
    spec.gang.elastic = false;
    world_job_t *job = start_spec (2, spec);
    world_add_worker (&world, 1);
    world_run (&world, 5);
    EXPECT (job, "01", "running");
    assert_int_equal (view_of (job)->min_ranks + view_of (job)->aggregation.quorum, 0);
}

static void test_a_rank_survives_a_short_silence_but_not_a_long_one (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 3);
    world_hear (&world, &w[2], WORKER_LOST);
    world_run (&world, 10);
    EXPECT (job, "01l", "running");
    world_hear (&world, &w[2], WORKER_ACTIVE);
    world_run (&world, 30);
    world_hear (&world, &w[2], WORKER_LOST);
    world_run (&world, 25);
    EXPECT (job, "01-", "running");
    world_hear (&world, &w[2], WORKER_ACTIVE);
    world_run (&world, 5);
    assert_int_equal (job->state.tasks[2].attempt, 1);
    assert_string_equal (events (job, 2), "joined: worker w3; 3 ranks run\n"
                                          "lost: worker w3: no heartbeat; 2 ranks run\n"
                                          "returned: worker w3; 3 ranks run\n"
                                          "lost: worker w3: no heartbeat; 2 ranks run\n"
                                          "left: worker w3: no heartbeat; 2 ranks run\n"
                                          "joined: worker w3; 3 ranks run\n");
    assert_null (strstr (events (job, -1), "recovering"));
}

static void test_below_min_a_job_recovers_and_keeps_its_lost_ranks (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 3);
    world_hear (&world, &w[1], WORKER_LOST);
    world_run (&world, 100);
    EXPECT (job, "0l-", "recovering");
    assert_non_null (strstr (view_of (job)->waits_for, "has 1 of at least 2 ranks (gang.min)"));
    assert_int_equal (count_shards_at (job, &w[1]), 0);
    world_add_worker (&world, 1);
    world_run (&world, 5);
    EXPECT (job, "0-2", "running");
}

static void test_a_drained_rank_stops_first_and_uses_no_attempt (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 3);
    w[2].stop_ms = 8000;
    assert_int_equal (world_drain (&world, &w[2], true), NEXUS_OK);
    world_run (&world, 5);
    assert_true (job->state.tasks[2].leaving);
    assert_false (record_key_is_zero (&view_of (job)->members.items[2].key));
    world_run (&world, 10);
    EXPECT (job, "01-", "running");
    assert_int_equal (job->state.tasks[2].failures, 0);
    assert_non_null (strstr (events (job, 2), "left: worker w3: drained: new disk; 2 ranks run"));
}

static void test_rank_0_takes_the_place_of_the_highest_rank (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 4);
    assert_int_equal (world_drain (&world, &w[0], true), NEXUS_OK);
    world_run (&world, 50);
    EXPECT (job, "-12-", "running");
    world_run (&world, 20);
    EXPECT (job, "21--", "running");
    assert_null (strstr (events (job, -1), "recovering"));
}

/*  ---- other jobs ----------------------------------------------------------------------------- */

static void test_the_queue_goes_before_vacant_ranks (void **state)
{
    (void)state;
    world_job_t *job = start (2, 1, 8), *other = submit_fixed (2, 1, 0, 60);
    world_add_worker (&world, 1);
    world_run (&world, 200); /* what it gains by waiting takes no rank away */
    EXPECT (job, "01------", "running");
    world_add_worker (&world, 1);
    world_run (&world, 5);
    assert_int_equal (other->state.job.phase, JOB_RUNNING);
    world_run (&world, 40);
    EXPECT (job, "0123----", "running");
}

static void test_ranks_above_min_make_room_for_a_higher_priority (void **state)
{
    (void)state;
    world_job_t *job = start (4, 2, 4), *large = submit_fixed (3, 1, 5, 1e9);
    world_run (&world, 10);
    EXPECT (job, "0123", "running"); /* two ranks would not be enough */
    assert_int_equal (WORLD_APPLY (&world, end_job, .job_id = large->id, .ending = JOB_CANCELLED),
                      NEXUS_OK);
    w[2].stop_ms = 8000;
    world_job_t *other = submit_fixed (2, 1, 5, 40);
    world_run (&world, 5);
    EXPECT (job, "012-", "running");
    assert_string_equal (other->state.job.reason, "Preempting");
    world_fail_over (&world);
    world_run (&world, 10);
    EXPECT (job, "01--", "running");
    assert_int_equal (other->state.job.phase, JOB_RUNNING);
    world_run (&world, 30);
    EXPECT (job, "0123", "running");
    assert_int_equal (job->state.tasks[3].failures, 0);
    assert_int_equal (job->state.tasks[3].attempt, 1);
    assert_non_null (strstr (events (job, 3), "left: worker w4: makes room for job fixed-3"));
}

static void test_a_large_rank_gets_its_room_on_one_worker (void **state)
{
    (void)state;
    world_add_worker (&world, 3);
    world_add_worker (&world, 3);
    world_job_t *job = start (0, 3, 6);
    EXPECT (job, "010101", "running");
    world_job_t *other = submit_fixed (1, 3, 1, 1e9);
    world_run (&world, 10);
    EXPECT (job, "0-0-0-", "running");
    assert_int_equal (other->state.job.phase, JOB_RUNNING);
}

static void test_a_reservation_does_not_block_the_job_that_it_waits_for (void **state)
{
    (void)state;
    world_job_t *job = start (3, 3, 3);
    assert_int_equal (world_drain (&world, &w[2], true), NEXUS_OK);
    world_run (&world, 5);
    world_job_t *other = submit_fixed (3, 1, 500, 1);
    assert_int_equal (world_drain (&world, &w[2], false), NEXUS_OK);
    world_run (&world, 5);
    EXPECT (job, "012", "running");
    job->work_s = 0;
    world_run (&world, 10);
    assert_int_equal (other->state.job.phase, JOB_SUCCEEDED);
}

static void test_the_ledger_never_shrinks_a_job_below_min (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 3);
    place_t places[] = {{0, w[0].key}, {1, w[1].key}, {2, w[2].key}, {2, w[2].key}, {9, w[2].key}};
    shrink_job_t wrong[] = {{.tasks = {places, 1}, .yields_to = "other"},
                            {.tasks = {places + 1, 2}, .yields_to = "other"},
                            {.tasks = {places + 2, 2}, .yields_to = "other"},
                            {.tasks = {places + 4, 1}, .yields_to = "other"},
                            {.tasks = {places + 2, 1}}, /* it is not lost */
                            {.shards = {places + 4, 1}}};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        wrong[i].job_id = job->id;
        assert_int_equal (world_apply (&world, &shrink_job_record, &wrong[i]), NEXUS_CONFLICT);
    }
    place_t both[] = {{0, job->state.shards[0].worker}, {2, job->state.shards[2].worker}};
    assert_int_equal (WORLD_APPLY (&world, shrink_job, .job_id = job->id, .shards = {both, 2}),
                      NEXUS_CONFLICT);
    assert_int_equal (WORLD_APPLY (&world, end_job, .job_id = job->id, .ending = JOB_SUCCEEDED),
                      NEXUS_INVALID);
}

/*  ---- failures ------------------------------------------------------------------------------- */

static void test_a_broken_worker_uses_up_two_ranks_at_most (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 6);
    w[2].breaks_ranks = true;
    world_run (&world, 100);
    EXPECT (job, "01ff--", "running");
    assert_true (job->state.tasks[2].vacant);
    assert_null (strstr (events (job, -1), "restarting"));
    assert_non_null (strstr (events (job, 2), "it has no restart left; 2 ranks run"));
    job->work_s = 0;
    world_run (&world, 5);
    EXPECT (job, "ssffxx", "succeeded");
}

static void test_a_rank_that_refuses_is_not_restarted (void **state)
{
    (void)state;
    world_job_t *job = start (2, 1, 2);
    w[0].breaks_ranks = true;
    w[0].exit_code = GANG_EXIT_REFUSED;
    world_run (&world, 20);
    EXPECT (job, "fx", "failed");
    assert_int_equal (job->state.tasks[0].runs.count, 1);
}

static void test_events_say_that_ranks_may_be_unreachable (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 4);
    world_hear (&world, &w[0], WORKER_UNREACHABLE);
    world_hear (&world, &w[1], WORKER_UNREACHABLE);
    world_run (&world, 30);
    assert_non_null (
        strstr (job->state.job.message, "now: nexus worker remove w1; nexus worker list"));
    world_add_worker (&world, 1);
    world_run (&world, 10);
    assert_non_null (
        strstr (events (job, 2), "3 ranks run, counting those on unreachable workers"));
}

static void test_the_job_fails_with_rank_0 (void **state)
{
    (void)state;
    world_job_t *job = start (3, 1, 3);
    w[0].breaks_ranks = true;
    world_run (&world, 60);
    EXPECT (job, "fxx", "failed");
}

static void test_the_job_fails_when_min_is_out_of_reach (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 3);
    w[1].breaks_ranks = true;
    world_run (&world, 100);
    EXPECT (job, "xff", "failed");
    assert_non_null (strstr (job->state.job.message, "only 1 of 3 ranks has restarts left"));
}

static void test_a_worker_that_could_not_start_a_rank_tries_again_later (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 4);
    world_add_worker (&world, 1)->cannot_start = true;
    world_run (&world, 60);
    EXPECT (job, "01--", "running");
    assert_int_equal (job->state.tasks[2].runs.count + job->state.tasks[3].runs.count, 1);
    w[2].cannot_start = false;
    world_run (&world, 260);
    EXPECT (job, "012-", "running");
}

/*  ---- the end -------------------------------------------------------------------------------- */

static void test_a_slow_set_up_holds_up_neither_the_start_nor_the_end (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_add_worker (&world, 1);
    world_add_worker (&world, 1)->prepare_ms = NEVER;
    world_job_t *job = start (0, 2, 4);
    EXPECT (job, "01a-", "running");
    assert_string_equal (view_of (job)->waits_for, "");
    assert_int_equal (job->state.job.preparing_clock_ms, 0);
    job->work_s = 0;
    world_run (&world, 3);
    EXPECT (job, "ssxx", "succeeded");
}

static void test_the_others_get_a_minute_after_rank_0 (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 4);
    w[2].keeps_ranks = true;
    job->work_s = 0;
    world_run (&world, 55);
    EXPECT (job, "ss2x", "running");
    assert_string_equal (job->state.job.reason, "Finishing");
    world_run (&world, 12);
    EXPECT (job, "ssxx", "succeeded");
}

static void test_a_stop_after_rank_0_has_succeeded_keeps_the_success (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 2);
    w[1].keeps_ranks = true;
    job->work_s = 0;
    world_run (&world, 5);
    assert_int_equal (WORLD_APPLY (&world, end_job, .job_id = job->id, .ending = JOB_TIMED_OUT),
                      NEXUS_OK);
    world_run (&world, 5);
    EXPECT (job, "sx", "succeeded");
}

static void test_after_a_success_only_rank_0_is_placed (void **state)
{
    (void)state;
    world_job_t *job = start (3, 2, 4);
    assert_int_equal (world_drain (&world, &w[0], true), NEXUS_OK);
    world_run (&world, 5);
    w[1].prepare_ms = w[2].prepare_ms = 10000;
    job->work_s = 0;
    world_run (&world, 5);
    EXPECT (job, "ass-", "running");
    assert_true (view_of (job)->complete);
    world_run (&world, 15);
    EXPECT (job, "sssx", "succeeded");
}

/*  ---- aggregators and the network -------------------------------------------------------------- */

static void test_copies_follow_the_workers (void **state)
{
    (void)state;
    world_job_t *job = start (1, 1, 4);
    assert_int_equal (count_shards_at (job, &w[0]), 2);
    world_add_worker (&world, 1);
    world_run (&world, 5);
    assert_int_equal (count_shards_at (job, &w[1]), 2);
    world_hear (&world, &w[1], WORKER_UNREACHABLE);
    world_run (&world, 2);
    assert_int_equal (count_shards_at (job, &w[1]), 0);
    world_run (&world, 60);
    EXPECT (job, "01--", "running");
    world_add_worker (&world, 1);
    assert_int_equal (world_drain (&world, &w[0], true), NEXUS_OK);
    assert_int_equal (count_shards_at (job, &w[0]), 2); /* until another worker has a copy */
    world_run (&world, 10);
    assert_int_equal (count_shards_at (job, &w[0]), 0);
    assert_int_equal (count_shards_at (job, &w[2]), 2);
}

static void test_a_copy_without_a_path_is_removed (void **state)
{
    (void)state;
    world_job_t *job = start (2, 1, 2);
    w[0].cut_from = 1 << 1;
    w[0].cut_ms = world.now_ms;
    world_run (&world, 14);
    assert_int_equal (count_shards_at (job, &w[0]), 2);
    assert_int_equal (count_shards_at (job, &w[1]), 0);
}

static void test_a_job_stalls_only_if_too_few_ranks_have_a_path (void **state)
{
    (void)state;
    world_job_t *job = start (2, 3, 4);
    world_add_worker (&world, 0);
    world_add_worker (&world, 1);
    world_run (&world, 5);
    world_add_worker (&world, 1)->cut_from = 1 << 0;
    world_run (&world, 60);
    EXPECT (job, "0134", "running");
    assert_int_equal (world_drain (&world, &w[3], true), NEXUS_OK);
    world_run (&world, 20);
    EXPECT (job, "01-4", "recovering");
    assert_string_equal (job->state.job.reason, "NoPath");
}

static void test_a_job_with_4096_ranks_settles (void **state)
{
    (void)state;
    world_job_t *job = start (2, 2, 4096);
    assert_int_equal (view_of (job)->members.count, 4096);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    uint64_t epoch = job->state.job.epoch;
    world_run (&world, 5);
    assert_int_equal (job->state.job.epoch, epoch);
    assert_int_equal (world.rejected, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_job_starts_with_min_and_grows_to_max),
        TEST (test_a_rank_that_joins_gets_a_free_local_rank),
        TEST (test_max_alone_fixes_the_size_at_the_start),
        TEST (test_a_rank_survives_a_short_silence_but_not_a_long_one),
        TEST (test_below_min_a_job_recovers_and_keeps_its_lost_ranks),
        TEST (test_a_drained_rank_stops_first_and_uses_no_attempt),
        TEST (test_rank_0_takes_the_place_of_the_highest_rank),
        TEST (test_the_queue_goes_before_vacant_ranks),
        TEST (test_ranks_above_min_make_room_for_a_higher_priority),
        TEST (test_a_large_rank_gets_its_room_on_one_worker),
        TEST (test_a_reservation_does_not_block_the_job_that_it_waits_for),
        TEST (test_the_ledger_never_shrinks_a_job_below_min),
        TEST (test_a_broken_worker_uses_up_two_ranks_at_most),
        TEST (test_a_rank_that_refuses_is_not_restarted),
        TEST (test_events_say_that_ranks_may_be_unreachable),
        TEST (test_the_job_fails_with_rank_0),
        TEST (test_the_job_fails_when_min_is_out_of_reach),
        TEST (test_a_worker_that_could_not_start_a_rank_tries_again_later),
        TEST (test_a_slow_set_up_holds_up_neither_the_start_nor_the_end),
        TEST (test_the_others_get_a_minute_after_rank_0),
        TEST (test_a_stop_after_rank_0_has_succeeded_keeps_the_success),
        TEST (test_after_a_success_only_rank_0_is_placed),
        TEST (test_copies_follow_the_workers),
        TEST (test_a_copy_without_a_path_is_removed),
        TEST (test_a_job_stalls_only_if_too_few_ranks_have_a_path),
        TEST (test_a_job_with_4096_ranks_settles),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
