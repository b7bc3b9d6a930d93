/*  accounting_test - the hours and the cost of a period, from the ledger's commands to the API */
#include "actors/gateway/api/accounting.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/tables/purge.h"
#include "actors/protocol/tables/site.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define CLOCK(hour)   ((int64_t)((hour)*3600000.0))
#define TIME(hour)    (1700000000000 + CLOCK (hour))
#define AT(hour)      .time_ms = TIME (hour), .clock_ms = CLOCK (hour)
#define APPLY_OK(...) assert_int_equal (COMMAND (&ledger, __VA_ARGS__), NEXUS_OK)

enum { NOW = 1000 };

static ledger_fixture_t ledger;

/*  At hour 10, job-1 gets two ranks. Each has 2 cores and a GPU, and costs 5 an hour. */
static void start_job (uint64_t version)
{
    const char *command = "true";
    gpu_t gpus[] = {{0}, {1}};
    place_t places[] = {{0, key_of (1)}, {1, key_of (1)}};
    const worker_t worker = {key_of (1), "w1", "a", .resources = {4, 0, 2}, .gpus = {gpus, 2}};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){&command, 1};
    spec.gang.min = 2;
    spec.aggregation.shards = 0;
    spec.resources = (resources_t){2, 0, 1};
    ledger_fixture_init (&ledger);
    APPLY_OK (set_cluster_version, version);
    APPLY_OK (add_join_token, {.key = key_of (9), .uses = 1});
    APPLY_OK (add_worker, worker, key_of (9));
    APPLY_OK (set_site, "a", 10, 1, AT (1));
    APPLY_OK (submit_job, .spec = spec);
    APPLY_OK (place_job, "job-1", 0, {places, 2}, AT (10));
}

static int tear_down (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&ledger);
    ledger_fixture_clear (&ledger);
    return 0;
}

static void end_rank (unsigned rank, int hour)
{
    task_state_t state = {.job_id = "job-1", .rank = rank, .phase = TASK_SUCCEEDED};
    APPLY_OK (update_tasks, key_of (1), {&state, 1}, AT (hour));
}

static void send_a_gigabyte (int hour)
{
    APPLY_OK (advance_clock, CLOCK (hour));
    APPLY_OK (charge_traffic, {&(traffic_charge_t){"job-1", "a", 1000000000}, 1});
}

static int64_t wall_ms (const context_t *ctx)
{
    (void)ctx;
    return TIME (NOW);
}

/*  Returns whether the figures are an estimate. */
static bool expect (double since, double until, double rank_hours, double cost)
{
    accounting_t out = {0};
    context_t ctx = {.ops = &(context_ops_t){.wall_ms = wall_ms}};
    call_t call = {.ctx = &ctx,
                   .input = &(accounting_query_t){TIME (since), TIME (until)},
                   .output = &out,
                   .txn = tables_begin (ledger.tables, false, NULL),
                   .clock_ms = CLOCK (NOW)};
    arena_init (&call.arena, 0, NULL, 0);
    assert_int_equal (api_get_accounting (&call), 0);
    const user_account_t user = out.users.count ? out.users.items[0] : (user_account_t){0};
    tables_abort (&call.txn);
    arena_reset (&call.arena);
    assert_int_equal (user.jobs, rank_hours > 0);
    assert_float_equal (user.totals.core_hours, (2 * rank_hours), 1e-4);
    assert_float_equal (user.totals.gpu_hours, rank_hours, 1e-4);
    assert_float_equal (user.totals.cost, cost, 1e-4);
    return user.estimated_jobs;
}

static void test_only_the_part_in_the_period_counts (void **state)
{
    (void)state;
    start_job (CLUSTER_VERSION);
    expect (NOW - 1, NOW + 50, 2, 10);
    end_rank (1, 12);
    APPLY_OK (set_site, "a", 20, 1, AT (14));
    end_rank (0, 16);
    send_a_gigabyte (17);
    const char *id = "job-1";
    APPLY_OK (purge_jobs, .jobs = {&id, 1});
    expect (0, 10, 0, 0);
    expect (0, 10.5, 1, 5);
    expect (11, 13, 3, 15);
    expect (13, 20, 3, 26);
    expect (16, 20, 0, 0);
    assert_false (expect (0, NOW, 8, 51));
}

static void test_many_readings_do_not_blur_a_change (void **state)
{
    (void)state;
    start_job (CLUSTER_VERSION);
    for (int hour = 11; hour <= 500; hour++) {
        send_a_gigabyte (hour);
        if (hour == 100)
            end_rank (1, hour);
    }
    expect (99, 100, 2, 11);
    expect (100, 101, 1, 6);
    expect (500, 501, 1, 5);
}

static void test_the_time_before_an_upgrade_is_estimated (void **state)
{
    (void)state;
    start_job (CLUSTER_VERSION_0_2);
    assert_true (expect (0, 11, 2, 10));
    APPLY_OK (set_cluster_version, CLUSTER_VERSION);
    end_rank (1, 12);
    end_rank (0, 16);
    assert_true (expect (11, 13, 3, 15));
    assert_false (expect (13, NOW, 3, 15));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown (test_only_the_part_in_the_period_counts, tear_down),
        cmocka_unit_test_teardown (test_many_readings_do_not_blur_a_change, tear_down),
        cmocka_unit_test_teardown (test_the_time_before_an_upgrade_is_estimated, tear_down),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
