/*  control_test - schedules more work than the cluster has resources for, with faults of all
    kinds

    cluster_test covers more kinds of clusters; this test covers the queue. Ranks wait for
    resources that ending processes, lost workers and outdated plans still use. The clocks of the
    nodes differ.

    SEED=n runs only that seed, and SEEDS=n runs that many. TRACE=file writes the history. */
#include "cli/simulate/simulation.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static void run (simulation_options_t options, simulation_report_t *report)
{
    const char *path = getenv ("TRACE");
    nexus_error_t error;
    options.trace = path ? fopen (path, "w") : NULL;
    int rc = simulation_run (&options, report, &error);
    if (options.trace)
        fclose (options.trace);
    if (rc)
        fail_msg ("seed %llu, profile %s, %u workers: %s", (unsigned long long)options.seed,
                  options.profile, options.workers, error.text);
    assert_int_equal (report->jobs_succeeded + report->jobs_cancelled, options.jobs);
}

static void test_queue (void **state)
{
    (void)state;
    simulation_report_t report;
    run (
        (simulation_options_t){
            .seed = 1, .profile = "calm", .workers = 1, .jobs = 40, .rest_ms = 600000},
        &report);
    assert_int_equal (report.restarts, 0);
    assert_true (report.jobs_succeeded > 20);
}

/*  A gang with priority 1000 needs the whole cluster. For a minute, small jobs arrive faster
    than they end. The gang starts as soon as the running jobs have ended. */
static void test_gang_among_small_jobs (void **state)
{
    (void)state;
    simulation_report_t report;
    run ((simulation_options_t){.seed = 3,
                                .profile = "calm",
                                .workers = 3,
                                .jobs = 200,
                                .run_ms = 5000,
                                .gang = 12,
                                .faults_ms = 60000,
                                .rest_ms = 600000},
         &report);
    assert_true (report.virtual_ms > 90000); /* there was more work than resources */
    assert_in_range (report.gang_waited_ms, 1, 7000);
}

static void test_crowds (void **state)
{
    (void)state;
    static const char *const profiles[] = {"swarm", "lan", "swarm", "wan"};
    const char *one = getenv ("SEED"), *many = getenv ("SEEDS");
    uint64_t first = one ? strtoull (one, NULL, 10) : 1;
    uint64_t count = many ? strtoull (many, NULL, 10) : one ? 1 : 24;
    uint64_t restarts = 0;
    simulation_report_t report;
    for (uint64_t seed = first; seed < first + count; seed++) {
        run ((simulation_options_t){.seed = seed,
                                    .profile = profiles[seed % 4],
                                    .workers = 1 + (unsigned)(seed % 3),
                                    .jobs = 24,
                                    .wrong_clocks = true,
                                    .faults_ms = 40000,
                                    .rest_ms = 600000},
             &report);
        restarts += report.restarts;
    }
    if (count >= 24)
        assert_true (restarts > 20);
}

/*  With this seed, a master rebuilds its ledger, and applies the submission of a job alone. The
    checks must not compare the new job with the one that they saw before the restart. */
static void test_replayed_submission (void **state)
{
    (void)state;
    simulation_report_t report;
    run ((simulation_options_t){.seed = 1036808990,
                                .profile = "swarm",
                                .masters = 3,
                                .workers = 5,
                                .jobs = 8,
                                .faults_ms = 60000},
         &report);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_queue),
        cmocka_unit_test (test_gang_among_small_jobs),
        cmocka_unit_test (test_crowds),
        cmocka_unit_test (test_replayed_submission),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
