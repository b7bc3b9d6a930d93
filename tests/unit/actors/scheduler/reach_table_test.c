/*  reach_table_test - which workers are tested before a job is placed, and what follows from it */
#include "actors/scheduler/reach_table.h"

#include "runtime/simulator/harness.h"
#include "transport/paths/probe.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { HOME, NEIGHBOUR, FAR_HOME, PUBLIC, WORKERS };

static const char *addresses[] = {"tcp://192.168.1.10:7500"};
static cluster_worker_t workers[WORKERS];
static cluster_state_t cluster = {.workers = workers, .worker_count = WORKERS};
static reach_table_t table;
static harness_t *harness;
static bool waits;

static void receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    if (message->flags & MESSAGE_REPLY)
        reach_table_take_reply (&table, message);
    else
        waits = reach_table_test (&table, ctx, &cluster, message->body);
}

static int setup (void **state)
{
    (void)state;
    static const behaviour_t planner = {.name = "scheduler", .state_size = 1, .receive = receive};
    static const uint64_t networks[WORKERS] = {11, 11, 12, 13};
    for (size_t i = 0; i < WORKERS; i++) {
        workers[i].worker = (worker_t){.key = {{(uint8_t)(i + 2)}}, .addresses = {addresses, 1}};
        reach_table_take (&table, &(worker_reach_t){.key = workers[i].worker.key,
                                                    .answers = i == PUBLIC,
                                                    .network = networks[i]});
    }
    harness = harness_new (&planner, NULL, NULL, NULL);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    reach_table_clear (&table);
    return 0;
}

/*  Plans a rank on a and on b, and an aggregator on host. Returns whether the job must wait. */
static bool plan (size_t a, size_t b, size_t host)
{
    place_t tasks[] = {{0, workers[a].worker.key}, {1, workers[b].worker.key}};
    place_t shard = {0, workers[host].worker.key};
    place_job_t places = {.job_id = "job-1", .tasks = {tasks, 2}, .shards = {&shard, 1}};
    harness_deliver (harness, NULL, &place_job_record, &places);
    return waits;
}

static size_t cost (size_t a, size_t b, size_t host)
{
    size_t ranks[WORKERS] = {0}, costs[WORKERS];
    ranks[a] = ranks[b] = 1;
    reach_table_expire (&table, &cluster, harness_now (harness));
    reach_table_costs (&table, &cluster, ranks, costs);
    return costs[host];
}

static void test_without_tests_an_open_worker_or_a_neighbour_is_best (void **state)
{
    (void)state;
    assert_int_equal (cost (HOME, FAR_HOME, PUBLIC), 0);
    assert_true (cost (HOME, FAR_HOME, HOME) > 0);
    assert_int_equal (cost (HOME, NEIGHBOUR, HOME), 0);
    assert_true (cost (HOME, NEIGHBOUR, FAR_HOME) > 0);
}

static void test_one_neighbour_tests_for_all_and_its_result_counts (void **state)
{
    (void)state;
    assert_true (plan (HOME, NEIGHBOUR, PUBLIC));
    assert_true (plan (HOME, NEIGHBOUR, PUBLIC));
    assert_int_equal (harness_count (harness, &probe_ask_record), 1);
    assert_non_null (harness_find (harness, probe_ask));
    harness_reply_failure (harness, harness_message (harness), NEXUS_UNAVAILABLE, "timed out");
    assert_true (cost (HOME, NEIGHBOUR, PUBLIC) > cost (HOME, NEIGHBOUR, HOME));
    assert_false (plan (HOME, NEIGHBOUR, PUBLIC));
    workers[PUBLIC].worker.session++;
    assert_int_equal (cost (HOME, NEIGHBOUR, PUBLIC), 0);
}

static void test_homes_with_a_vpn_need_no_tunnel (void **state)
{
    (void)state;
    assert_true (plan (HOME, FAR_HOME, HOME));
    assert_non_null (harness_find (harness, probe_ask));
    assert_true (
        record_key_equal (&harness_message (harness)->to.node, &workers[FAR_HOME].worker.key));
    harness_reply (harness, harness_message (harness), &probe_answer_record, &(probe_answer_t){0});
    assert_int_equal (cost (HOME, FAR_HOME, HOME), 0);
}

static void test_a_job_waits_only_briefly (void **state)
{
    (void)state;
    assert_true (plan (HOME, FAR_HOME, HOME));
    harness_advance (harness, REACH_WAIT_MS);
    assert_false (plan (HOME, FAR_HOME, PUBLIC));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (test_without_tests_an_open_worker_or_a_neighbour_is_best),
        TEST (test_one_neighbour_tests_for_all_and_its_result_counts),
        TEST (test_homes_with_a_vpn_need_no_tunnel),
        TEST (test_a_job_waits_only_briefly),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
