/*  scaling_test - what waits, which workers are idle, and drains that let jobs finish, with the
    scheduler and the ledger */
#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/tables/user.h"
#include "actors/scheduler/demand.h"
#include "tests/simulation/gang_world.h"
#include "tests/unit/actors/scheduler/planning.h"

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

static scaling_t ask (void)
{
    scaling_t copy;
    (void)harness_ask (world.harness, NULL, &scaling_get_record, &(scaling_get_t){false});
    const scaling_t *answer = harness_find (world.harness, scaling);
    assert_non_null (answer);
    assert_int_equal (record_clone (&scaling_record, answer, &world.ledger.arena, &copy), 0);
    return copy;
}

/*  Returns each group as JOBSxGANG=RANKS, with ? if it is optional, and then the idle workers. */
static const char *document (void)
{
    const scaling_t scaling = ask ();
    const char *text = "";
    for (size_t i = 0; i < scaling.demand.count; i++) {
        const demand_t *demand = &scaling.demand.items[i];
        text =
            arena_printf (&world.ledger.arena, "%s%" PRIu64 "x%" PRIu64 "=%" PRIu64 "%s ", text,
                          demand->jobs, demand->gang, demand->ranks, demand->optional ? "?" : "");
    }
    text = arena_printf (&world.ledger.arena, "%s|", text);
    for (size_t i = 0; i < scaling.idle.count; i++)
        text = arena_printf (&world.ledger.arena, "%s %s", text, scaling.idle.items[i].name);
    return text;
}

static size_t count_events (event_topic_t topic, const char *state)
{
    event_t *items;
    size_t count, found = 0;
    tables_txn_t *txn = tables_begin (world.ledger.tables, false, NULL);
    assert_int_equal (ledger_list (txn, LEDGER_EVENTS, NULL, NULL, 0, &world.ledger.arena,
                                   (void **)&items, &count, NULL),
                      0);
    tables_abort (&txn);
    for (size_t i = 0; i < count; i++)
        found += items[i].topic == (int)topic && !strcmp (items[i].state, state);
    return found;
}

static world_job_t *submit (uint64_t ranks, double work_s)
{
    return world_submit (&world, world_spec (ranks, 0), work_s);
}

/*  Runs a job on w[0], and then adds w[1]. */
static world_job_t *start_on_first (job_spec_t spec, double work_s)
{
    world_add_worker (&world, 1);
    world_job_t *job = world_submit (&world, spec, work_s);
    world_run (&world, 5);
    world_add_worker (&world, 1);
    return job;
}

static void drain (uint64_t deadline_s, bool force)
{
    /*  The gateway sends its clock, which may be ahead of the ledger's. */
    assert_int_equal (WORLD_APPLY (&world, set_worker,
                                   .worker = world_describe (&w[0], WORKER_DRAINING), .wait = true,
                                   .force = force, .deadline_ms = deadline_s * 1000,
                                   .clock_ms = world.now_ms),
                      NEXUS_OK);
    ledger_fixture_expect_sound (&world.ledger);
}

static bool runs_on (const world_job_t *job, const machine_t *machine)
{
    return job->state.tasks[0].phase == TASK_RUNNING &&
           record_key_equal (&job->state.tasks[0].worker, &machine->key);
}

/*  ---- demand ---------------------------------------------------------------------------- */

static void test_jobs_that_need_the_same_are_one_group (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    const world_job_t *oldest = submit (2, 1e9);
    world_run (&world, 10);
    submit (2, 1e9);
    job_spec_t urgent = world_spec (3, 0);
    urgent.priority = 5;
    world_submit (&world, urgent, 1e9);
    world_run (&world, 5);
    assert_string_equal (document (), "1x3=3 2x2=4 | w1");
    const demand_t *pairs = &ask ().demand.items[1];
    assert_string_equal (pairs->oldest_job, oldest->id);
    assert_in_range (pairs->waited_ms, 13000, 16000);
    world_add_worker (&world, 6);
    world_run (&world, 5);
    assert_string_equal (document (), "|");
}

static void test_sites_and_constraints_separate_groups (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (1, 0);
    world_submit (&world, spec, 1);
    spec.sites = (record_strings_t){(const char *[]){"cloud"}, 1};
    world_submit (&world, spec, 1);
    spec.resources.gpus = 1;
    world_submit (&world, spec, 1);
    spec.constraints.gpu_models = (record_strings_t){(const char *[]){"H100"}, 1};
    world_submit (&world, spec, 1);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=1 1x1=1 1x1=1 1x1=1 |");
    const demand_t *last = &ask ().demand.items[3];
    assert_string_equal (last->sites.items[0], "cloud");
    assert_string_equal (last->gpu_models.items[0], "H100");
}

static void test_a_job_that_waits_for_another_one_is_no_demand (void **state)
{
    (void)state;
    job_spec_t spec = world_spec (2, 0);
    spec.after = (record_strings_t){(const char *[]){submit (1, 1e9)->id}, 1};
    world_submit (&world, spec, 1);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=1 |");
}

static void test_an_elastic_job_needs_its_minimum_and_wishes_for_the_rest (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_submit (&world, world_spec (2, 5), 1e9);
    world_run (&world, 5);
    assert_string_equal (document (), "1x2=2 | w1");
    assert_true (ask ().demand.items[0].aggregators);
    world_add_worker (&world, 1);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=3? |");
    world_hear (&world, &w[1], WORKER_LOST);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=1 1x1=3? |");
}

static void test_demand_ends_at_the_quota (void **state)
{
    (void)state;
    user_limits_t limits = user_limits_unset;
    limits.cpu = 3;
    assert_int_equal (WORLD_APPLY (&world, set_user, USER_DEFAULT, limits), NEXUS_OK);
    world_add_worker (&world, 1);
    world_submit (&world, world_spec (1, 8), 1e9);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=2? |");
    for (int i = 0; i < 5; i++)
        submit (1, 1e9);
    world_run (&world, 5);
    assert_string_equal (document (), "2x1=2 |");
}

static void test_the_rank_of_a_lost_worker_is_demand (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    submit (1, 1e9);
    world_run (&world, 5);
    world_hear (&world, &w[0], WORKER_LOST);
    world_run (&world, 5);
    assert_string_equal (document (), "1x1=1 |");
}

static void test_the_list_is_bounded_and_keeps_the_most_urgent (void **state)
{
    enum { JOBS = 3000, SHAPES = 1000 };
    (void)state;
    job_spec_t spec = world_spec (1, 0);
    user_limits_t limits = user_limits_unset;
    cluster_state_t cluster = {.workers = NULL};
    scaling_t scaling;
    for (size_t i = 0; i < JOBS; i++) {
        const size_t shape = i % SHAPES;
        spec.resources.memory = (uint64_t)shape << 30;
        spec.priority = (int64_t)shape;
        assert_int_equal (COMMAND (&world.ledger, submit_job, .spec = spec, .clock_ms = 1,
                                   .owner = shape == SHAPES - 1 ? "over" : ""),
                          NEXUS_OK);
    }
    spec.resources.memory = 1;
    assert_int_equal (COMMAND (&world.ledger, submit_job, .spec = spec, .clock_ms = 5000), /* now */
                      NEXUS_OK);
    limits.cpu = 0;
    assert_int_equal (COMMAND (&world.ledger, set_user, "over", limits), NEXUS_OK);
    planning_read (&world.ledger, &cluster);
    assert_int_equal (demand_list (&cluster, 5000, 5000, &world.ledger.arena, &scaling), 0);
    assert_int_equal (scaling.demand.count, SCALING_DEMAND_MAX);
    assert_int_equal (scaling.demand.items[0].priority, SHAPES - 2);
    assert_int_equal (scaling.demand.items[0].jobs, JOBS / SHAPES);
    assert_int_equal (scaling.omitted_jobs, (SHAPES - 1 - SCALING_DEMAND_MAX) * (JOBS / SHAPES));
    cluster_state_clear (&cluster);
}

/*  ---- idle workers and events ----------------------------------------------------------- */

static void test_a_short_job_and_a_new_leader_restart_the_idle_time (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_run (&world, 60);
    assert_in_range (ask ().idle.items[0].idle_ms, 59000, 61000);
    submit (1, 0.5);
    world_run (&world, 20);
    assert_in_range (ask ().idle.items[0].idle_ms, 15000, 20000);
    world_fail_over (&world);
    world_run (&world, 2);
    assert_in_range (ask ().idle.items[0].idle_ms, 1000, 3000);
}

static void test_a_worker_that_keeps_outputs_is_not_idle (void **state)
{
    (void)state;
    world_job_t *job = start_on_first (world_spec (1, 0), 10);
    world_run (&world, 1);
    const kept_outputs_t kept = {.bundle = key_of (7),
                                 .until_ms = ask ().idle.items[0].since_ms + 60000};
    assert_int_equal (WORLD_APPLY (&world, set_run_files, .run = {.job_id = job->id, .kept = kept}),
                      NEXUS_OK);
    world_run (&world, 20);
    assert_true (world_has_ended (job));
    assert_string_equal (document (), "| w2");
    world_run (&world, 45);
    assert_string_equal (document (), "| w2 w1");
    assert_in_range (ask ().idle.items[1].idle_ms, 5000, 7000);
    /*  The time of day begins again with the new leader's harness. */
    world_fail_over (&world);
    world_run (&world, 2);
    assert_string_equal (document (), "| w2");
}

static void test_only_changes_are_events_and_their_rate_is_bounded (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_run (&world, 30);
    assert_int_equal (count_events (EVENT_SCALING, "changed"), 1);
    for (int i = 0; i < 40; i++) {
        submit (2, 1);
        world_step (&world);
    }
    world_run (&world, 10);
    const size_t count = count_events (EVENT_SCALING, "changed");
    assert_in_range (count, 5, 13);
    world_run (&world, 60);
    assert_int_equal (count_events (EVENT_SCALING, "changed"), count);
}

/*  ---- drains ---------------------------------------------------------------------------- */

static void test_a_job_finishes_and_no_other_one_starts (void **state)
{
    (void)state;
    world_add_worker (&world, 2);
    world_job_t *job = submit (1, 100);
    world_run (&world, 5);
    drain (0, false);
    submit (1, 1);
    world_run (&world, 120);
    assert_int_equal (job->state.job.phase, JOB_SUCCEEDED);
    assert_int_equal (job->state.tasks[0].runs.count, 1);
    assert_string_equal (document (), "1x1=1 | w1");
    assert_int_equal (ask ().idle.items[0].state, WORKER_DRAINING);
}

static void test_a_worker_that_sends_logs_is_not_idle (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    w[0].unsent_logs = 1;
    world_run (&world, 5);
    assert_string_equal (document (), "|");
    w[0].unsent_logs = 0;
    world_run (&world, 5);
    assert_string_equal (document (), "| w1");
}

static void test_the_deadline_outlives_the_leader_and_a_repeated_command (void **state)
{
    (void)state;
    world_job_t *job = start_on_first (world_spec (1, 0), 1e9);
    drain (100, false);
    world_run (&world, 50);
    world_fail_over (&world);
    drain (0, false);
    world_run (&world, 45);
    assert_true (runs_on (job, &w[0]));
    world_run (&world, 5 + CLUSTER_CLOCK_LAG_MS / 1000);
    assert_true (runs_on (job, &w[1]));
    assert_int_equal (job->state.tasks[0].failures, 0);
    assert_string_equal (job->state.tasks[0].runs.items[0].ending, "worker w1: new disk");
    assert_int_equal (count_events (EVENT_WORKER, "drain_deadline"), 1);
}

static void test_undrain_cancels_the_deadline (void **state)
{
    (void)state;
    world_job_t *job = start_on_first (world_spec (1, 0), 1e9);
    drain (10, false);
    assert_int_equal (world_drain (&world, &w[0], false), NEXUS_OK);
    /*  The leader may have proposed it just before. */
    assert_int_equal (WORLD_APPLY (&world, expire_drain, w[0].key, .clock_ms = 100000), NEXUS_OK);
    drain (0, false);
    world_run (&world, 60);
    assert_true (runs_on (job, &w[0]));
}

static void test_a_plain_drain_ends_the_wait_for_good (void **state)
{
    (void)state;
    world_job_t *job = start_on_first (world_spec (1, 1), 1e9);
    w[0].stop_ms = 5000;
    drain (1000, false);
    world_run (&world, 10);
    assert_int_equal (world_drain (&world, &w[0], true), NEXUS_OK);
    assert_true (job->state.tasks[0].leaving);
    drain (1000, false); /* it also checks that the ledger is sound while a rank leaves */
    assert_false (ledger_fixture_worker (&world.ledger, 1).drain_wait.active);
    world_run (&world, 20);
    assert_true (runs_on (job, &w[1]));
}

static void test_a_worker_that_returns_still_lets_its_job_finish (void **state)
{
    (void)state;
    world_add_worker (&world, 1);
    world_job_t *job = submit (1, 1e9);
    world_run (&world, 5);
    drain (0, false);
    world_hear (&world, &w[0], WORKER_LOST);
    world_run (&world, 5);
    world_hear (&world, &w[0], WORKER_ACTIVE);
    world_run (&world, 5);
    assert_true (runs_on (job, &w[0]));
    assert_int_equal (ledger_fixture_worker (&world.ledger, 1).state, WORKER_DRAINING);
}

static world_job_t *block_deadline (void)
{
    job_spec_t spec = world_spec (1, 0);
    spec.aggregation.shards = 1;
    world_add_worker (&world, 1);
    world_job_t *job = world_submit (&world, spec, 1e9);
    world_run (&world, 5);
    drain (10, false);
    world_run (&world, 100);
    assert_true (runs_on (job, &w[0]));
    assert_non_null (strstr (ledger_fixture_worker (&world.ledger, 1).drain_wait.blocked, job->id));
    assert_int_equal (count_events (EVENT_WORKER, "drain_blocked"), 1);
    return job;
}

static void test_a_deadline_loses_no_training (void **state)
{
    (void)state;
    const world_job_t *job = block_deadline ();
    world_add_worker (&world, 1);
    world_run (&world, 40);
    assert_true (runs_on (job, &w[1]));
}

static void test_a_forced_deadline_does (void **state)
{
    (void)state;
    const world_job_t *job = block_deadline ();
    drain (0, true);
    world_run (&world, 40);
    assert_int_equal (job->state.tasks[0].phase, TASK_WAITING);
}

/*  Returns a preempted job with aggregators. An urgent job fills its workers. */
static world_job_t *preempt_training (size_t workers, uint64_t replicas, bool is_elastic)
{
    job_spec_t spec = world_spec (1, is_elastic), urgent = world_spec (workers, 0);
    spec.preemptible = true;
    spec.aggregation.shards = 1;
    spec.aggregation.replicas = replicas;
    urgent.priority = 1;
    for (size_t i = 0; i < workers; i++)
        world_add_worker (&world, 1);
    world_job_t *job = world_submit (&world, spec, 100);
    world_run (&world, 5);
    world_submit (&world, urgent, 60);
    world_run (&world, 5);
    assert_int_equal (job->state.job.phase, JOB_QUEUED);
    return job;
}

static size_t count_ready (const world_job_t *job, const machine_t *machine)
{
    size_t count = 0;
    for (size_t i = 0; i < job->state.shard_count; i++)
        count += job->state.shards[i].phase == SHARD_READY &&
                 (!machine || record_key_equal (&job->state.shards[i].worker, &machine->key));
    return count;
}

static void move_both_copies (bool is_elastic)
{
    const world_job_t *job = preempt_training (2, 2, is_elastic);
    drain (0, false);
    assert_int_equal (count_ready (job, &w[0]), 0);
    assert_int_equal (WORLD_APPLY (&world, set_worker,
                                   .worker = world_describe (&w[1], WORKER_DRAINING), .wait = true),
                      NEXUS_OK);
    world_run (&world, 5);
    assert_int_equal (count_ready (job, &w[1]), 1); /* the last copy */
    world_add_worker (&world, 1);
    world_add_worker (&world, 1);
    job_spec_t urgent = world_spec (2, 0);
    urgent.priority = 1;
    world_submit (&world, urgent, 30);
    for (int i = 0; i < 20; i++) {
        world_step (&world);
        assert_true (count_ready (job, NULL) > 0);
    }
    assert_int_equal (job->state.job.phase, JOB_QUEUED);
    assert_int_equal (count_ready (job, &w[2]) + count_ready (job, &w[3]), 2);
    world_run (&world, 150);
    assert_int_equal (job->state.job.phase, JOB_SUCCEEDED);
}

static void test_the_aggregators_of_a_preempted_job_move (void **state)
{
    (void)state;
    move_both_copies (false);
}

static void test_those_of_an_elastic_job_move_too (void **state)
{
    (void)state;
    move_both_copies (true);
}

static void test_an_aggregator_stays_while_its_copy_is_silent (void **state)
{
    (void)state;
    const world_job_t *job = preempt_training (2, 2, false);
    world_hear (&world, &w[1], WORKER_UNREACHABLE);
    drain (0, false);
    assert_int_equal (count_ready (job, &w[0]), 1);
    world_hear (&world, &w[1], WORKER_ACTIVE);
    assert_int_equal (count_ready (job, &w[0]), 0);
}

static void test_an_aggregator_without_a_copy_stays (void **state)
{
    (void)state;
    const world_job_t *job = preempt_training (1, 1, false);
    drain (0, false);
    world_run (&world, 5);
    assert_int_equal (count_ready (job, &w[0]), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_jobs_that_need_the_same_are_one_group),
        TEST (test_sites_and_constraints_separate_groups),
        TEST (test_a_job_that_waits_for_another_one_is_no_demand),
        TEST (test_an_elastic_job_needs_its_minimum_and_wishes_for_the_rest),
        TEST (test_demand_ends_at_the_quota),
        TEST (test_the_rank_of_a_lost_worker_is_demand),
        TEST (test_the_list_is_bounded_and_keeps_the_most_urgent),
        TEST (test_a_short_job_and_a_new_leader_restart_the_idle_time),
        TEST (test_a_worker_that_keeps_outputs_is_not_idle),
        TEST (test_a_worker_that_sends_logs_is_not_idle),
        TEST (test_only_changes_are_events_and_their_rate_is_bounded),
        TEST (test_a_job_finishes_and_no_other_one_starts),
        TEST (test_the_deadline_outlives_the_leader_and_a_repeated_command),
        TEST (test_undrain_cancels_the_deadline),
        TEST (test_a_plain_drain_ends_the_wait_for_good),
        TEST (test_a_worker_that_returns_still_lets_its_job_finish),
        TEST (test_a_deadline_loses_no_training),
        TEST (test_a_forced_deadline_does),
        TEST (test_the_aggregators_of_a_preempted_job_move),
        TEST (test_those_of_an_elastic_job_move_too),
        TEST (test_an_aggregator_stays_while_its_copy_is_silent),
        TEST (test_an_aggregator_without_a_copy_stays),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
