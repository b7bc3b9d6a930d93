/*  waits_test - what the agent tells ranks and masters while a path or the leader is missing */
#include "actors/agent/agent.h"
#include "actors/protocol/messages/release.h"
#include "actors/agent/waits.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#define KEY(n)  ((record_key_t){{(uint8_t)(n), 9}})
#define TIMEOUT "198.51.100.12:7500: connection timed out"
enum { PEER = 2, STRANGER = 3, RANK = 4 };

static const master_t master = {.key = {{1, 9}}, .name = "m1", .endpoint = "tcp://m1:1"};
static agent_args_t args;
static harness_t *harness;
static char told[WAITS_TEXT_MAX + 1]; /* to the rank, in its last view */
static message_t *last_report;

static const worker_report_t *report (void)
{
    return last_report->body;
}

static void collect (void)
{
    while (harness_count (harness, &group_view_record))
        (void)snprintf (told, sizeof (told), "%s", harness_find (harness, group_view)->waits_for);
    while (harness_count (harness, &worker_report_record)) {
        assert_non_null (harness_find (harness, worker_report));
        message_release (&last_report);
        last_report = message_retain ((message_t *)harness_message (harness));
    }
    harness_clear (harness);
}

static void deliver (role_t role, record_key_t node, const record_t *kind, const void *body)
{
    address_t from = address_remote (&node, "test", 0);
    harness_set_role (harness, role);
    harness_deliver (harness, &from, kind, body);
    collect ();
}

static void pass (int seconds, bool has_leader)
{
    for (int i = 0; i < seconds; i++) {
        deliver (ROLE_MASTER, master.key, &report_ack_record,
                 &(report_ack_t){.leading = has_leader, .release = RELEASE});
        harness_advance (harness, 1000);
        collect ();
    }
}

static void assign (uint64_t version, uint64_t shards, const char *waits_for)
{
    task_order_t task = {.job_id = "a-1", .world = 2};
    group_host_t peer = {.node = KEY (PEER)};
    group_view_t view = {.job_id = "a-1", .hosts = {&peer, 1}, .waits_for = waits_for};
    record_init (&job_spec_record, &task.spec);
    task.spec.aggregation.shards = shards;
    view.aggregation = task.spec.aggregation;
    deliver (ROLE_MASTER, master.key, &assignment_record,
             &(assignment_t){.version = version, .tasks = {&task, 1}, .groups = {&view, 1}});
}

static void set_phase (task_phase_t phase)
{
    task_state_t task = {.job_id = "a-1", .phase = (int)phase, .key = KEY (RANK)};
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){.tasks = {&task, 1}});
    collect ();
}

static void lose_paths (path_t *paths, size_t count)
{
    harness_deliver (harness, NULL, &path_list_record, &(path_list_t){.paths = {paths, count}});
}

static bool fails_with_excuse (void)
{
    set_phase (TASK_FAILED);
    return report ()->tasks.items[0].excused;
}

static int setup (void **state)
{
    (void)state;
    args = (agent_args_t){.masters = &master, .master_count = 1, .heartbeat_ms = 1000};
    harness = harness_new (&agent_behaviour, &args, NULL, NULL);
    assign (1, 1, "");
    set_phase (TASK_RUNNING);
    deliver (ROLE_TASK, KEY (RANK), &task_join_record, &(task_join_t){.job_id = "a-1"});
    pass (2, true);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    message_release (&last_report);
    harness_destroy (&harness);
    return 0;
}

static void test_a_missing_path (void **state)
{
    (void)state;
    lose_paths (&(path_t){.node = KEY (PEER), .name = "w2", .failures = TIMEOUT}, 1);
    pass (2, true); /* it may still be connecting */
    assert_int_equal (report ()->missing_paths.count, 0);
    assert_string_equal (told, "");
    pass (18, true);
    assert_int_equal (report ()->missing_paths.count, 1);
    assert_in_range (report ()->missing_paths.items[0].down_ms, 19000, 20000);
    assert_string_equal (told, "NoPath: the worker of this rank cannot reach w2 at " TIMEOUT);
    lose_paths (NULL, 0);
    pass (2, true);
    assert_int_equal (report ()->missing_paths.count, 0);
    assert_string_equal (told, "");
    assert_true (fails_with_excuse ());
}

static void test_the_oldest_paths_are_reported (void **state)
{
    (void)state;
    enum { COUNT = 3 * MISSING_PATHS_MAX };
    path_t paths[COUNT];
    for (unsigned i = 0; i < COUNT; i++)
        paths[i] = (path_t){.node = KEY (100 + i * 7 % COUNT), .down_ms = 5000 + i * 7 % COUNT};
    lose_paths (paths, COUNT);
    pass (1, true);
    assert_int_equal (report ()->missing_paths.count, MISSING_PATHS_MAX);
    for (unsigned i = 0; i < MISSING_PATHS_MAX; i++)
        assert_int_equal (report ()->missing_paths.items[i].node.bytes[0], 100 + COUNT - 1 - i);
}

static void test_a_path_of_another_job_is_no_excuse (void **state)
{
    (void)state;
    lose_paths (&(path_t){.node = KEY (STRANGER), .name = "w3", .failures = TIMEOUT}, 1);
    pass (20, true);
    assert_string_equal (told, "");
    assert_false (fails_with_excuse ());
}

static void test_an_excuse_lasts_until_a_master_hears_it (void **state)
{
    (void)state;
    pass (10, false);
    assert_non_null (strstr (told, "NoMaster"));
    assert_true (fails_with_excuse ());
    pass (600, false);
    pass (60, true);
    assert_true (report ()->tasks.items[0].excused);
}

static void test_a_failure_that_waits_for_its_outputs (void **state)
{
    (void)state;
    pass (600, false);
    pass (40, true);
    assert_true (fails_with_excuse ());
}

static void test_a_wait_that_is_long_over_is_no_excuse (void **state)
{
    (void)state;
    assign (2, 1, "WorkerLost: worker w2");
    assert_string_equal (told, "WorkerLost: worker w2");
    pass (5, true);
    assign (3, 1, "");
    pass (12, true);
    assert_false (fails_with_excuse ());
    pass (10, false); /* nor is a later one */
    assert_false (report ()->tasks.items[0].excused);
}

static void test_ranks_that_need_no_others_have_no_excuse (void **state)
{
    (void)state;
    assign (2, 0, "WorkerLost: worker w2");
    pass (10, false);
    assert_false (fails_with_excuse ());
}

static void test_a_preparing_rank_is_no_excuse (void **state)
{
    (void)state;
    assign (2, 1, "Preparing: worker w2");
    pass (2, true);
    assert_string_equal (told, "Preparing: worker w2");
    assert_false (fails_with_excuse ());
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_missing_path),
        TEST (test_a_preparing_rank_is_no_excuse),
        TEST (test_the_oldest_paths_are_reported),
        TEST (test_a_path_of_another_job_is_no_excuse),
        TEST (test_an_excuse_lasts_until_a_master_hears_it),
        TEST (test_a_failure_that_waits_for_its_outputs),
        TEST (test_a_wait_that_is_long_over_is_no_excuse),
        TEST (test_ranks_that_need_no_others_have_no_excuse),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
