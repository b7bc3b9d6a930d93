/*  view_pace_test - a worker of a large elastic job gets at once what it needs, and the rest later */
#include "actors/scheduler/view_pace.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/*  Worker n runs rank n, at the site n % 2. Worker 0 has the aggregator, and worker 1 the other site's collector. */
enum { WORKERS = 100, OWN = 51 };

typedef struct {
    group_member_t members[WORKERS];
    group_host_t hosts[WORKERS];
    group_shard_t shard;
    group_view_t view;
    task_order_t order;
    assignment_t assignment;
    view_pace_t pace;
} job_fixture_t;

static job_fixture_t job;

static bool defers (size_t worker, int64_t now_ms)
{
    return view_pace_defers (&job.pace, &job.assignment, &job.hosts[worker].node, now_ms);
}

static void begin (size_t worker)
{
    job = (job_fixture_t){.view = {.job_id = "job",
                                   .aggregation.shards = 1,
                                   .members = {job.members, WORKERS},
                                   .shards = {&job.shard, 1},
                                   .hosts = {job.hosts, WORKERS},
                                   .min_ranks = 2},
                          .assignment = {.tasks = {&job.order, 1}, .groups = {&job.view, 1}}};
    for (size_t i = 0; i < WORKERS; i++) {
        const record_key_t node = {{1, (uint8_t)i}};
        job.hosts[i] = (group_host_t){node, i % 2 ? "odd" : "even", "tcp://w:1"};
        job.members[i] = (group_member_t){.rank = i, .key = {{2, (uint8_t)i}}, .node = node};
    }
    job.shard.node = job.hosts[0].node;
    assert_false (defers (worker, 1000));
}

static void lose_last_worker (void)
{
    job.members[--job.view.hosts.count] = (group_member_t){.rank = WORKERS - 1};
    job.order.epoch = ++job.view.epoch;
}

static void news_of_other_ranks_comes_after_a_pause (void **state)
{
    (void)state;
    begin (OWN);
    lose_last_worker ();
    assert_true (defers (OWN, 1100));
    assert_int_equal (job.pace.look_ms, 1199);
    assert_in_range (job.pace.renews_ms, 16000, 31000);
    assert_false (defers (OWN, job.pace.renews_ms));
}

static void aggregators_fixed_jobs_and_small_jobs_get_all_news (void **state)
{
    (void)state;
    begin (0);
    lose_last_worker ();
    assert_false (defers (0, 1100));
    begin (OWN);
    job.view.min_ranks = 0;
    assert_false (defers (OWN, 1100) || defers (OWN, 1100) || job.pace.look_ms);
    begin (OWN);
    job.view.hosts.count = 32;
    assert_false (defers (5, 1100) || defers (5, 1100) || job.pace.look_ms);
}

static void what_a_worker_needs_comes_at_once (void **state)
{
    (void)state;
    begin (OWN);
    job.order.stop = true;
    assert_false (defers (OWN, 1100));
    job.members[OWN].key.bytes[0]++;
    assert_false (defers (OWN, 1200));
    job.shard.generation++;
    assert_false (defers (OWN, 1300));
    job.hosts[1].endpoint = ""; /* so worker 3 collects */
    assert_false (defers (OWN, 1400));
    job.hosts[3].endpoint = "tcp://w:2";
    assert_false (defers (OWN, 1500));
    job.hosts[70].next_credential.bytes[0] = 1;
    assert_false (defers (OWN, 1600));
    job.hosts[5].endpoint = "tcp://w:2";
    assert_true (defers (OWN, 1700));
}

static void a_collector_gets_the_news_of_its_site (void **state)
{
    (void)state;
    begin (1);
    job.members[50].key.bytes[0]++;
    assert_true (defers (1, 1100));
    lose_last_worker ();
    assert_false (defers (1, 1200));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (news_of_other_ranks_comes_after_a_pause),
        cmocka_unit_test (aggregators_fixed_jobs_and_small_jobs_get_all_news),
        cmocka_unit_test (what_a_worker_needs_comes_at_once),
        cmocka_unit_test (a_collector_gets_the_news_of_its_site),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
