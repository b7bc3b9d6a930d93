/*  unsent_logs_test - what a worker does at its start and its end about logs that the masters lack */
#include "actors/executor/logs/log_copies.h"
#include "actors/executor/logs/logs.h"
#include "actors/node/node.h"
#include "runtime/simulator/harness.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static const char WARNING[] = "ends before the masters have the end of each log";
static const job_log_run_t run = {"a.b/100%-1", 12, 3};
static char dir[64];
static output_config_t config;
static harness_t *harness;

static int setup (void **state)
{
    (void)state;
    record_init (&output_config_record, &config);
    temp_dir_new (dir);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    temp_dir_remove (dir);
    return 0;
}

/*  ---- the actor "logs" ---------------------------------------------------------------------- */

/*  Writes a log without an end, as a crash leaves it. */
static void leave_log (const job_log_run_t *which, bool is_unsent)
{
    job_log_t *log = job_log_open (&(job_log_config_t){.dir = dir}, which, NULL);
    assert_int_equal (job_log_append (log, "loss 0.1\n", 9, NULL), 0);
    job_log_close (&log);
    job_log_set_unsent (dir, which, is_unsent);
}

static void set_master (bool up)
{
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = {{7}}, .role = ROLE_MASTER, .up = up});
}

/*  Returns how many logs "agent" is told to wait for. It starts too late for the first message. */
static uint64_t start_logs (void)
{
    static const logs_args_t args = {.dir = dir, .config = &config};
    harness_destroy (&harness);
    harness = harness_new (&logs_behaviour, &args, NULL, NULL);
    harness_advance (harness, LOG_COPIES_PERIOD_MS);
    harness_clear (harness);
    set_master (true);
    const logs_unsent_t *unsent = harness_find (harness, logs_unsent);
    assert_non_null (unsent);
    return unsent->count;
}

static bool stops_with_warning (void)
{
    char *text = NULL;
    size_t size = 0;
    FILE *trace = open_memstream (&text, &size);
    simulator_trace (harness_simulator (harness), trace);
    harness_stop (harness);
    harness_destroy (&harness);
    assert_int_equal (fclose (trace), 0);
    const bool warns = strstr (text, WARNING);
    free (text);
    return warns;
}

static void test_logs_are_sent_after_a_crash (void **state)
{
    (void)state;
    leave_log (&run, true);
    leave_log (&(job_log_run_t){"sent-2", 0, 0}, false);
    assert_int_equal (start_logs (), 1);
    const uint64_t flush = harness_ask (harness, NULL, &logs_flush_record, &(logs_flush_t){0});
    size_t bytes = 0;
    while (harness_count (harness, &log_copies_record)) {
        assert_int_equal (harness_count (harness, &done_record), 0);
        const log_copy_t *copy = harness_find (harness, log_copies)->copies.items;
        assert_string_equal (copy->job_id, run.job);
        assert_true (copy->rank == run.rank && copy->attempt == run.attempt && !copy->end);
        bytes += copy->data.size;
        harness_reply (harness, harness_message (harness), &done_record, &(done_t){1});
    }
    assert_int_equal (bytes, 9);
    assert_int_equal (harness_find (harness, logs_unsent)->count, 0);
    assert_non_null (harness_expect_reply (harness, flush, done));
    assert_false (stops_with_warning ());
    assert_int_equal (start_logs (), 0);
}

static void test_a_worker_that_ends_too_early_warns_and_continues_later (void **state)
{
    (void)state;
    leave_log (&run, true);
    assert_int_equal (start_logs (), 1);
    const uint64_t flush =
        harness_ask_without_deadline (harness, NULL, &logs_flush_record, &(logs_flush_t){0});
    harness_advance (harness, 60000);
    assert_int_equal (harness_count (harness, &done_record), 0);
    set_master (false);
    assert_non_null (harness_expect_reply (harness, flush, done));
    assert_true (stops_with_warning ());
    assert_int_equal (start_logs (), 1);
}

/*  ---- the root actor ------------------------------------------------------------------------ */

static void tell_tasks_stopped (bool now)
{
    harness_deliver (harness, NULL, &tasks_stopped_record, &(tasks_stopped_t){.now = now});
}

/*  Returns the request to "logs". */
static const message_t *stop_node (void)
{
    static const node_args_t args;
    harness_destroy (&harness);
    harness = harness_new (&node_behaviour, &args, NULL, NULL);
    tell_tasks_stopped (false);
    assert_non_null (harness_expect (harness, logs_flush));
    return harness_message (harness);
}

static bool ends_within (int64_t ms)
{
    harness_advance (harness, ms);
    return harness_ended (harness, NULL);
}

static void test_a_stopping_worker_waits_a_minute_at_most (void **state)
{
    (void)state;
    stop_node ();
    assert_false (ends_within (60000));
    assert_true (ends_within (200));

    const message_t *flush = stop_node ();
    harness_reply (harness, flush, &done_record, &(done_t){0});
    assert_true (ends_within (200));

    stop_node ();
    tell_tasks_stopped (true); /* a second signal */
    assert_true (ends_within (200));
}

#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (logs_are_sent_after_a_crash),
        TEST (a_worker_that_ends_too_early_warns_and_continues_later),
        TEST (a_stopping_worker_waits_a_minute_at_most),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
