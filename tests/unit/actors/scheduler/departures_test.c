/*  departures_test - ephemeral workers leave the cluster, with the scheduler and the ledger */
#include "actors/agent/leaving.h"
#include "actors/scheduler/departures.h"
#include "cli/worker/ephemeral.h"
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
    ledger_fixture_expect_sound (&world.ledger);
    world_clear (&world);
    return 0;
}

static void add_ephemeral (uint64_t idle_s)
{
    world_add_machine (
        &world, (machine_t){.cpu = 1, .is_ephemeral = true, .idle_timeout_ms = idle_s * 1000});
}

static bool is_member (const machine_t *machine)
{
    worker_t worker;
    tables_txn_t *txn = tables_begin (world.ledger.tables, false, NULL);
    const int found = ledger_get (txn, LEDGER_WORKERS, ledger_key_node (&machine->key),
                                  &world.ledger.arena, &worker, NULL);
    tables_abort (&txn);
    return found > 0;
}

static bool runs_on (const world_job_t *job, const machine_t *machine)
{
    return job->state.tasks[0].phase == TASK_RUNNING &&
           record_key_equal (&job->state.tasks[0].worker, &machine->key);
}

static void take_step (const machine_t *machine, departure_step_t step)
{
    departure_t departure = {machine->key, (int)step};
    assert_int_equal (WORLD_APPLY (&world, advance_departures, .departures = {&departure, 1}),
                      NEXUS_OK);
}

static void test_work_moves_only_when_the_worker_is_ready (void **state)
{
    (void)state;
    add_ephemeral (0);
    const world_job_t *job = world_submit (&world, world_spec (1, 0), 1e9);
    world_run (&world, 5);
    world_add_worker (&world, 1);
    w[0].leaving = LEAVING_STOPS;
    world_run (&world, 60);
    assert_int_equal (ledger_fixture_worker (&world.ledger, 1).state, WORKER_DRAINING);
    assert_true (runs_on (job, &w[0]));
    world_fail_over (&world);
    w[0].leaving = LEAVING_READY;
    world_run (&world, 20);
    assert_true (runs_on (job, &w[1]));
    assert_false (is_member (&w[0]));
}

static void test_it_stays_until_the_last_copy_has_moved (void **state)
{
    (void)state;
    add_ephemeral (0);
    job_spec_t spec = world_spec (1, 0);
    spec.aggregation.shards = 1;
    spec.aggregation.replicas = 2;
    world_submit (&world, spec, 1e9);
    world_run (&world, 5);
    world_add_worker (&world, 1);
    w[1].copy_ms = 30000;
    w[0].leaving = LEAVING_READY;
    world_run (&world, 20);
    assert_true (is_member (&w[0]));
    world_run (&world, 30);
    assert_false (is_member (&w[0]));
}

static void test_idle_time_begins_after_work_and_logs (void **state)
{
    (void)state;
    add_ephemeral (20);
    world_submit (&world, world_spec (1, 0), 30);
    world_run (&world, 45);
    assert_true (is_member (&w[0]));
    w[0].unsent_logs = 1;
    world_run (&world, 60);
    assert_true (is_member (&w[0]));
    w[0].unsent_logs = 0;
    world_run (&world, 3);
    assert_false (is_member (&w[0]));
}

static void test_a_lost_worker_may_return_for_a_while (void **state)
{
    (void)state;
    add_ephemeral (0);
    add_ephemeral (0);
    world_add_worker (&world, 1);
    add_ephemeral (0);
    w[1].leaving = LEAVING_STOPS;
    world_run (&world, 2);
    for (size_t i = 0; i < 4; i++)
        world_hear (&world, &w[i], i < 3 ? WORKER_LOST : WORKER_UNREACHABLE);
    world_run (&world, DEPARTURE_LOST_MS / 1000 - 10);
    assert_true (is_member (&w[0]) && !is_member (&w[1]));
    world_hear (&world, &w[0], WORKER_ACTIVE);
    world_run (&world, 2);
    world_hear (&world, &w[0], WORKER_LOST);
    world_run (&world, DEPARTURE_LOST_MS / 1000 - 10);
    assert_true (is_member (&w[0]));
    world_run (&world, 20);
    assert_true (!is_member (&w[0]) && is_member (&w[2]) && is_member (&w[3]));
}

static void test_outdated_steps_change_nothing (void **state)
{
    (void)state;
    add_ephemeral (0);
    const world_job_t *job = world_submit (&world, world_spec (1, 0), 1e9);
    world_run (&world, 5);
    world_add_worker (&world, 1);
    take_step (&w[0], DEPARTURE_RELEASE);
    take_step (&w[0], DEPARTURE_FORGET);
    take_step (&w[1], DEPARTURE_RELEASE);
    take_step (&(machine_t){.key = key_of (77)}, DEPARTURE_EVICT);
    assert_true (runs_on (job, &w[0]) && is_member (&w[0]) && is_member (&w[1]));
}

static void test_what_the_worker_reports (void **state)
{
    (void)state;
    leaving_facts_t facts = {.stopped_ms = -1, .has_news = true};
    assert_int_equal (leaving_stage (&facts), LEAVING_NOT);
    facts.is_closing = true;
    facts.stopped_ms = LEAVING_PATIENCE_MS - 1;
    assert_int_equal (leaving_stage (&facts), LEAVING_STOPS);
    facts.stopped_ms++;
    assert_int_equal (leaving_stage (&facts), LEAVING_READY);
    assert_int_equal (leaving_stage (&(leaving_facts_t){.is_closing = true}), LEAVING_READY);
}

static void test_when_the_worker_gives_up (void **state)
{
    (void)state;
    leaving_facts_t facts = {.stopped_ms = -1, .unled_ms = 50000, .unused_ms = 50000};
    assert_false (leaving_gives_up (&facts));
    facts.idle_timeout_ms = 50000;
    assert_true (leaving_gives_up (&facts));
    facts.unused_ms = 0; /* a training continues without masters */
    assert_false (leaving_gives_up (&facts));
    facts.stopped_ms = 0;
    assert_true (leaving_gives_up (&facts));
    facts.unled_ms = 500;
    assert_false (leaving_gives_up (&facts));
}

static void test_margins (void **state)
{
    (void)state;
    static const int64_t cases[][2] = {{1, 0}, {20, 10}, {120, 30}, {3600, 360}, {86400, 600}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        assert_int_equal (ephemeral_margin_s (cases[i][0]), cases[i][1]);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_work_moves_only_when_the_worker_is_ready),
        TEST (test_it_stays_until_the_last_copy_has_moved),
        TEST (test_idle_time_begins_after_work_and_logs),
        TEST (test_a_lost_worker_may_return_for_a_while),
        TEST (test_outdated_steps_change_nothing),
        cmocka_unit_test (test_what_the_worker_reports),
        cmocka_unit_test (test_when_the_worker_gives_up),
        cmocka_unit_test (test_margins),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
