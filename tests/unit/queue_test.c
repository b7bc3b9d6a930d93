/*  queue_test - the order of jobs: priorities, ageing, reservations for large gangs, and jobs
    that fill gaps */
#include "tests/unit/actors/scheduler/planning.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static cluster_state_t cluster;
static reservation_t reservation;
static queue_decisions_t decisions;
static int64_t clock_ms;

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    clock_ms = 1000;
    assert_int_equal (COMMAND (&fixture, set_cluster_version, CLUSTER_VERSION), NEXUS_OK);
    assert_int_equal (
        COMMAND (&fixture, add_join_token, .token = {.key = key_of (60000), .uses = 10000}),
        NEXUS_OK);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&fixture);
    cluster_state_clear (&cluster);
    reservation_clear (&reservation);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

static void add_site (const char *site, unsigned first, unsigned count, double cpu)
{
    for (unsigned n = first; n < first + count; n++) {
        char name[16];
        snprintf (name, sizeof (name), "w%u", n);
        worker_t worker = {
            .key = key_of (n), .name = name, .site = site, .session = 1, .resources = {.cpu = cpu}};
        assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (60000)),
                          NEXUS_OK);
        assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true),
                          NEXUS_OK);
    }
}

static void add_workers (unsigned first, unsigned count, double cpu)
{
    add_site ("", first, count, cpu);
}

static job_spec_t make_spec (uint64_t ranks, double cpu)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = ranks;
    spec.resources.cpu = cpu;
    spec.stop.grace_ms = 0;
    return spec;
}

static const char *submit_spec (job_spec_t spec)
{
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec, .clock_ms = clock_ms), NEXUS_OK);
    return arena_strdup (&fixture.arena, fixture.value);
}

static const char *submit (uint64_t ranks, double cpu, int64_t priority, uint64_t max_runtime_ms)
{
    job_spec_t spec = make_spec (ranks, cpu);
    spec.priority = priority;
    spec.max_runtime_ms = max_runtime_ms;
    return submit_spec (spec);
}

/*  Plans and applies until there is nothing more to decide, like the scheduler. */
static void plan (void)
{
    do {
        planning_read (&fixture, &cluster);
        queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &fixture.arena, &decisions);
        for (size_t i = 0; i < decisions.count; i++)
            planning_apply (&fixture, &decisions.items[i], clock_ms);
    } while (decisions.count);
}

static bool runs (const char *job)
{
    return ledger_fixture_job (&fixture, job).phase == JOB_RUNNING;
}

static job_t show (const char *job)
{
    return planning_show (&fixture, &cluster, &reservation, clock_ms, job);
}

static const char *reason (const char *job)
{
    return show (job).reason;
}

static void finish (const char *job)
{
    for (uint64_t rank = 0;
         !job_phase_ended ((job_phase_t)ledger_fixture_job (&fixture, job).phase); rank++) {
        task_t task = ledger_fixture_task (&fixture, job, rank);
        task_state_t state = {
            .job_id = job, .rank = rank, .attempt = task.attempt, .phase = TASK_SUCCEEDED};
        assert_int_equal (COMMAND (&fixture, update_tasks, .worker = task.worker,
                                   .tasks = {&state, 1}, .clock_ms = clock_ms),
                          NEXUS_OK);
    }
}

/*  ---- the gang and the small jobs ------------------------------------------------------- */

/*  Small jobs always arrive faster than they end. The gang needs half of the cluster. It starts
    when the jobs on its workers have ended, and the other half of the cluster is always busy. */
static void test_a_gang_starts_although_small_jobs_keep_coming (void **state)
{
    (void)state;
    enum { WORKERS = 8, CORES = 4, LENGTH = 32 };
    const char *small[1000];
    size_t first = 0, count = 0, running = 0, idle = 0;
    add_workers (1, WORKERS, CORES);
    for (; count < WORKERS * CORES + 8; count++)
        small[count] = submit (1, 1, 0, 0);
    plan ();
    const char *gang = submit (WORKERS / 2, CORES, 1000, 0);
    for (int turn = 0; !runs (gang); turn++) {
        assert_true (turn < 3 * LENGTH);
        clock_ms += 1000;
        while (!runs (small[first]))
            first++;
        finish (small[first++]); /* the oldest running job */
        small[count++] = submit (1, 1, 0, 0);
        plan ();
        running = 0;
        for (size_t i = 0; i < count; i++)
            running += runs (small[i]);
        idle = running < WORKERS * CORES / 2 ? idle + 1 : idle;
    }
    assert_int_equal (idle, 0);
    assert_string_equal (reason (small[count - 1]), "HigherPriorityAhead");
}

static void test_a_gang_larger_than_the_cluster_blocks_no_other_job (void **state)
{
    (void)state;
    add_workers (1, 2, 2);
    const char *huge = submit (5, 1, 1000, 0);
    const char *first = submit (4, 1, 0, 0), *second = submit (4, 1, 0, 0);
    plan ();
    assert_true (runs (first));
    assert_string_equal (reason (huge), "InsufficientCapacity");
    assert_string_equal (reason (second), "InsufficientCapacity");
    assert_non_null (strstr (show (second).message, "it is next"));
    assert_null (strstr (show (huge).message, "it is next"));
    finish (first);
    plan ();
    assert_true (runs (second));
    add_workers (3, 1, 2);
    finish (second);
    plan ();
    assert_true (runs (huge));
}

/*  The start time of the gang is known. Only jobs that certainly end before it may use its
    resources. */
static void test_short_jobs_use_reserved_resources (void **state)
{
    (void)state;
    add_workers (1, 2, 2);
    const char *running = submit (1, 2, 0, 100000);
    plan ();
    const char *gang = submit (2, 2, 0, 0);
    plan ();
    clock_ms += 40000; /* 60 s are left */
    const char *late = submit (1, 1, 0, 60001), *unknown = submit (1, 1, 0, 0);
    const char *soon = submit (1, 1, 0, 59000);
    plan ();
    assert_true (runs (soon));
    assert_false (runs (late) || runs (unknown) || runs (gang));
    finish (running);
    finish (soon);
    plan ();
    assert_true (runs (gang));
    finish (gang);
    plan ();
    assert_true (runs (late) && runs (unknown));
}

static void test_resources_beside_the_gang_are_for_all_jobs (void **state)
{
    (void)state;
    add_workers (1, 2, 4);
    const char *running = submit (2, 2, 0, 0);
    plan ();
    const char *gang = submit (2, 3, 0, 0);
    plan ();
    const char *small = submit (1, 1, 0, 0);
    plan ();
    assert_false (runs (gang) || runs (small)); /* 2 cores are free on each worker, but reserved */
    finish (running);
    plan ();
    assert_true (runs (gang) && runs (small));
}

static void test_a_reservation_moves_away_from_a_job_that_never_ends (void **state)
{
    (void)state;
    add_workers (1, 2, 2);
    const char *service = submit (1, 1, 0, 0);
    plan ();
    record_key_t home = ledger_fixture_task (&fixture, service, 0).worker;
    clock_ms += 300000;
    const char *job = submit (1, 2, 0, 0);
    plan ();
    assert_true (runs (job)); /* next to it */
    clock_ms += 1000;
    const char *gang = submit (1, 2, 0, 0);
    plan ();
    assert_int_equal (reservation.places.count, 1);
    assert_false (
        same_key (&reservation.places.items[0].worker, &home)); /* the younger one ends first */

    /*  If the expected end was wrong, the worker is chosen again after some time. */
    reservation.places.items[0].worker = home;
    for (int i = 0; i < 9; i++) {
        clock_ms += 60000;
        plan ();
    }
    assert_true (same_key (&reservation.places.items[0].worker, &home));
    clock_ms += 120000;
    plan ();
    assert_false (same_key (&reservation.places.items[0].worker, &home));
    finish (job);
    plan ();
    assert_true (runs (gang));
}

/*  ---- order ----------------------------------------------------------------------------- */

static void test_a_waiting_job_gains_priority (void **state)
{
    (void)state;
    job_t job = {.spec.priority = 5};
    assert_int_equal (queue_priority (&job, 1000000), 5);
    job.waiting_clock_ms = 1000;
    assert_int_equal (queue_priority (&job, 60999), 5);
    assert_int_equal (queue_priority (&job, 61000), 6);
    assert_int_equal (queue_priority (&job, INT64_MAX), 105);

    add_workers (1, 1, 1);
    const char *running = submit (1, 1, 0, 0);
    plan ();
    const char *old = submit (1, 1, 0, 0);
    plan ();
    clock_ms += 10 * 60000;
    const char *young = submit (1, 1, 9, 0), *urgent = submit (1, 1, 11, 0);
    plan ();
    finish (running);
    plan ();
    assert_true (runs (urgent));
    finish (urgent);
    plan ();
    assert_true (runs (old));
    assert_false (runs (young));
}

/*  ---- launch: torchrun ------------------------------------------------------------------ */

static const char *submit_torchrun (uint64_t ranks, const char *backend)
{
    job_spec_t spec = make_spec (ranks, 1);
    spec.launch = LAUNCH_TORCHRUN;
    spec.labels = (record_map_t){&(record_pair_t){"backend", backend}, 1};
    const char *job = submit_spec (spec);
    plan ();
    return job;
}

static void test_only_the_backend_nexus_runs_across_sites (void **state)
{
    (void)state;
    add_site ("east", 1, 1, 2);
    add_site ("west", 2, 1, 2);
    const char *gloo = submit_torchrun (3, "gloo");
    assert_false (runs (gloo));
    assert_non_null (strstr (show (gloo).message, "{backend: nexus}"));
    const char *large = submit_torchrun (4, "nexus");
    assert_true (runs (large));
    finish (large);
    const char *small = submit_torchrun (2, "nexus"); /* it fits into one site */
    task_t ranks[] = {ledger_fixture_task (&fixture, small, 0),
                      ledger_fixture_task (&fixture, small, 1)};
    assert_true (runs (small) && record_key_equal (&ranks[0].worker, &ranks[1].worker));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_a_gang_starts_although_small_jobs_keep_coming, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_gang_larger_than_the_cluster_blocks_no_other_job,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_short_jobs_use_reserved_resources, setup, teardown),
        cmocka_unit_test_setup_teardown (test_resources_beside_the_gang_are_for_all_jobs, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_reservation_moves_away_from_a_job_that_never_ends,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_waiting_job_gains_priority, setup, teardown),
        cmocka_unit_test_setup_teardown (test_only_the_backend_nexus_runs_across_sites, setup,
                                         teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
