/*  usage_test - the series of a master: their limits, idle GPUs, and whose samples count */
#include "actors/usage/collector.h"
#include "actors/usage/gauges.h"
#include "actors/usage/usage_table.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

enum { MINUTE_MS = 60000, HOUR_MS = 60 * MINUTE_MS, DAY_MS = 24 * HOUR_MS };

static usage_table_t table;
static ledger_fixture_t ledger;
static int64_t now_ms;

static int set_up (void **state)
{
    (void)state;
    table = (usage_table_t){0};
    now_ms = 0;
    ledger_fixture_init (&ledger);
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    usage_table_free (&table);
    ledger_fixture_clear (&ledger);
    return 0;
}

static void add (const char *job, uint64_t rank, double percent)
{
    const usage_series_t sample = {job, rank, 0, "w1", 3, .now = {-1, -1, percent, -1}};
    usage_table_add (&table, &sample, now_ms);
}

static void run (const char *job, int64_t ms, double percent)
{
    for (const int64_t end_ms = now_ms + ms; now_ms < end_ms;) {
        now_ms += USAGE_PERIOD_MS;
        add (job, 0, percent);
    }
}

static usage_report_t query (const char *job)
{
    return usage_table_query (&table, &(usage_get_t){job, "w1", true}, now_ms, &ledger.arena);
}

static const char *explain (const char *job)
{
    const usage_report_t report = query (job);
    return usage_explain_idle_gpus (&report, &ledger.arena);
}

static void test_a_week_fits_with_its_mean_and_its_gap (void **state)
{
    (void)state;
    run ("a", 2L * DAY_MS, 90);
    now_ms += DAY_MS;
    run ("a", 4L * DAY_MS, 30);
    const usage_series_t *series = query ("a").series.items;
    assert_int_equal (series->points.count, USAGE_POINTS_MAX);
    assert_int_equal (series->points.items[0].first_ms, USAGE_PERIOD_MS);
    assert_int_equal (series->samples, 6 * DAY_MS / USAGE_PERIOD_MS);
    assert_float_equal (series->mean.busy_percent, 50, 1e-4);
    size_t recent = 0;
    for (size_t i = 0; i < series->points.count; i++) {
        const usage_point_t *point = &series->points.items[i];
        assert_in_range (point->last_ms - point->first_ms, 0, 4 * HOUR_MS);
        recent += point->last_ms > now_ms - HOUR_MS;
    }
    assert_in_range (recent, 8, 20);
}

static void test_time_jumps (void **state)
{
    (void)state;
    run ("", MINUTE_MS, 90);
    add ("", 0, 90); /* too early */
    assert_int_equal (query ("").series.items->samples, 12);
    now_ms = MINUTE_MS / 2;
    add ("", 0, 90);
    assert_int_equal (query ("").series.items->samples, 6);
    now_ms += 8L * DAY_MS;
    add ("", 0, 90);
    assert_int_equal (query ("").series.items->samples, 1);
}

static void test_idle_gpus (void **state)
{
    (void)state;
    run ("a", MINUTE_MS / 2, 0);
    assert_string_equal (explain ("a"), "");
    run ("a", HOUR_MS, 80);
    run ("a", 2L * MINUTE_MS, 1);
    assert_non_null (strstr (explain ("a"), "rank 0 has hardly used GPU 3 of w1 for 1m55s"));
    run ("a", USAGE_PERIOD_MS, 80);
    assert_string_equal (explain ("a"), "");
    run ("ended", HOUR_MS, 0);
    run ("mig", HOUR_MS, USAGE_UNKNOWN);
    assert_string_equal (explain ("mig"), "");
    assert_non_null (strstr (explain ("ended"), "in its run"));
}

static void test_gauges_have_only_what_is_known_now (void **state)
{
    (void)state;
    buffer_t text = {0};
    run ("ended", MINUTE_MS, 10);
    run ("a", MINUTE_MS, 50);
    const usage_report_t all = usage_table_list (&table, now_ms, &ledger.arena);
    gauges_render (&all, &text);
    buffer_append (&text, "", 1);
    assert_string_equal (
        strchr ((const char *)text.data, '\n'),
        "\n# TYPE nexus_rank_gpu_busy_ratio gauge\n"
        "nexus_rank_gpu_busy_ratio{worker=\"w1\",job_id=\"a\",rank=\"0\",gpu=\"3\"} 0.5\n");
    buffer_free (&text);
}

static void test_a_worker_has_a_sum_of_its_ranks_and_no_past_of_its_name (void **state)
{
    (void)state;
    const usage_series_t machine = {"", 0, -1, "w1", -1, .now = {4, 900, -1, -1}};
    const usage_series_t sum = {"", 0, -1, "w1", -1, .now = {1, 200, -1, -1}, .of_ranks = true};
    run ("", MINUTE_MS, 90); /* only the former worker has a GPU */
    for (int i = 0; i < 3; i++) {
        usage_table_add (&table, &machine, now_ms += USAGE_PERIOD_MS);
        usage_table_add (&table, &sum, now_ms);
    }
    usage_table_forget_former (&table, "w1", now_ms + DAY_MS, now_ms);
    assert_int_equal (query ("").series.count, 2);
    usage_table_forget_former (&table, "w1", now_ms - USAGE_PERIOD_MS, now_ms);
    const usage_report_t report = query ("");
    assert_int_equal (report.series.count, 1);
    assert_int_equal (report.series.items[0].samples, 2);
    assert_int_equal (report.series.items[0].now.memory, 900);
    assert_int_equal (report.sums.count, 1);
    assert_int_equal (report.sums.items[0].now.memory, 200);

    const usage_report_t all = usage_table_list (&table, now_ms, &ledger.arena);
    buffer_t text = {0};
    gauges_render (&all, &text);
    buffer_append (&text, "", 1);
    assert_null (strstr ((const char *)text.data, " 200\n"));
    buffer_free (&text);
}

static void test_the_oldest_jobs_make_room (void **state)
{
    (void)state;
    for (int job = 10; job < 30; job++) {
        const char *id = arena_printf (&ledger.arena, "job-%d", job);
        run ("a", MINUTE_MS, 50);
        for (uint64_t rank = 0; rank < 4096; rank++)
            add (id, rank, 50);
        usage_table_trim (&table, now_ms);
    }
    assert_int_equal (query ("job-10").series.count, 0);
    const usage_report_t recent = query ("job-25");
    assert_int_equal (recent.series.count, 4096);
    assert_int_equal (recent.series.items[USAGE_CURVES_MAX].points.count, 0);
    assert_int_equal (query ("a").series.items->samples, 20 * 12);
    assert_int_equal (query ("a").series.items->points.count, 32);
}

/*  Stops the actor, and returns how many series of job-1 the next one has. */
static size_t restart (harness_t **actor, const usage_collector_args_t *args)
{
    harness_stop (*actor);
    harness_destroy (actor);
    *actor = harness_new (&usage_collector_behaviour, args, NULL, NULL);
    const uint64_t asked =
        harness_ask (*actor, NULL, &usage_get_record, &(usage_get_t){"job-1", ""});
    return harness_expect_reply (*actor, asked, usage_report)->series.count;
}

static void test_samples_of_the_ranks_own_worker_are_saved (void **state)
{
    (void)state;
    const char *command = "true";
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){&command, 1};
    spec.aggregation.shards = 0;
    assert_int_equal (COMMAND (&ledger, add_join_token, {.key = key_of (9), .uses = 2}), 0);
    for (unsigned n = 0; n < 2; n++) {
        const worker_t worker = {key_of (n), n ? "w1" : "w0", "a", .resources = {4}};
        assert_int_equal (COMMAND (&ledger, add_worker, worker, key_of (9)), 0);
    }
    assert_int_equal (COMMAND (&ledger, submit_job, .spec = spec), 0);
    assert_int_equal (COMMAND (&ledger, place_job, "job-1", 0, {&(place_t){0, key_of (1)}, 1}), 0);

    char path[] = "usage-XXXXXX";
    close (mkstemp (path));
    const usage_collector_args_t args = {ledger.tables, path};
    harness_t *actor = harness_new (&usage_collector_behaviour, &args, NULL, NULL);
    rank_sample_t ranks[] = {{"job-1", 0}, {"job-1", 1}};
    for (unsigned n = 0; n < 2; n++) {
        const record_key_t key = key_of (n);
        const address_t from = address_remote (&key, "agent", 0);
        harness_set_role (actor, ROLE_WORKER);
        harness_deliver (actor, &from, &usage_sample_record,
                         &(usage_sample_t){.ranks = {ranks, 2}});
        assert_int_equal (restart (&actor, &args), n);
    }
    assert_int_equal (truncate (path, 20), 0);
    assert_int_equal (restart (&actor, &args), 0);
    harness_destroy (&actor);
    unlink (path);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_week_fits_with_its_mean_and_its_gap),
        TEST (test_time_jumps),
        TEST (test_idle_gpus),
        TEST (test_a_worker_has_a_sum_of_its_ranks_and_no_past_of_its_name),
        TEST (test_gauges_have_only_what_is_known_now),
        TEST (test_the_oldest_jobs_make_room),
        TEST (test_samples_of_the_ranks_own_worker_are_saved),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
