/*  job_release_test - the oldest release that the ranks of a job may have */
#include "actors/protocol/messages/cluster_version.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define APPLY_OK(...) assert_int_equal (COMMAND (&ledger, __VA_ARGS__), NEXUS_OK)

static ledger_fixture_t ledger;

/*  Places job-1 on a worker of 0.5.0. The other worker gets nothing. */
static void start_job (uint64_t version, uint64_t other_release, worker_state_t other_state)
{
    const char *command = "true";
    place_t ranks[] = {{0, key_of (1)}, {1, key_of (1)}}, shard = {0, key_of (1)};
    const worker_t own = {key_of (1), "w1", "a", .resources = {4, 1 << 30, 0},
                          .lane = "tcp://w1:7500", .release = 5};
    const worker_t other = {key_of (2), "w2", "a", .state = (int)other_state,
                            .release = other_release};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){&command, 1};
    spec.gang.min = 2;
    spec.aggregation.shards = spec.aggregation.replicas = 1;
    spec.aggregation.codec = CODEC_INT4;
    spec.aggregation.int2 = true;
    ledger_fixture_init (&ledger);
    APPLY_OK (set_cluster_version, version);
    APPLY_OK (add_join_token, {.key = key_of (9), .uses = 2});
    APPLY_OK (add_worker, own, key_of (9));
    APPLY_OK (add_worker, other, key_of (9));
    APPLY_OK (submit_job, .spec = spec);
    APPLY_OK (place_job, "job-1", 0, {ranks, 2}, {&shard, 1});
}

/*  The texts and lists of the result are not valid. */
static job_t read_job (void)
{
    job_t job;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (ledger_get (txn, LEDGER_JOBS, ledger_key_text ("job-1"), &arena, &job, NULL),
                      1);
    tables_abort (&txn);
    arena_reset (&arena);
    return job;
}

static uint64_t read_release (void)
{
    return read_job ().oldest_release;
}

static void report_rank (uint64_t rank, uint64_t release)
{
    task_state_t state = {"job-1", rank, .phase = TASK_RUNNING, .release = release};
    APPLY_OK (update_tasks, key_of (1), {&state, 1});
}

static void test_the_workers_decide_at_the_start (void **state)
{
    (void)state;
    const struct {
        uint64_t version, other_release;
        worker_state_t other_state;
        uint64_t expected;
    } rows[] = {{CLUSTER_VERSION_0_5, 5, WORKER_ACTIVE, 5},
                {CLUSTER_VERSION_0_5, 4, WORKER_ACTIVE, 4},
                {CLUSTER_VERSION_0_5, 4, WORKER_LOST, 5},
                {CLUSTER_VERSION_0_4, 5, WORKER_ACTIVE, 4}};
    for (size_t i = 0; i < sizeof (rows) / sizeof (*rows); i++) {
        start_job (rows[i].version, rows[i].other_release, rows[i].other_state);
        assert_int_equal (read_release (), rows[i].expected);
        assert_int_equal (read_job ().spec.aggregation.int2, rows[i].version == CLUSTER_VERSION_0_5);
        ledger_fixture_clear (&ledger);
    }
}

static void test_an_older_rank_lowers_it_for_good (void **state)
{
    (void)state;
    start_job (CLUSTER_VERSION_0_5, 5, WORKER_ACTIVE);
    report_rank (0, 0); /* it has not joined yet */
    assert_int_equal (read_release (), 5);
    report_rank (0, 4);
    assert_int_equal (read_release (), 4);
    report_rank (0, 5);
    report_rank (1, 5);
    assert_int_equal (read_release (), 4);
    ledger_fixture_clear (&ledger);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_the_workers_decide_at_the_start),
                                       cmocka_unit_test (test_an_older_rank_lowers_it_for_good)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
