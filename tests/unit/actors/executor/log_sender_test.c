/*  log_sender_test - a worker sends the end of each log at once, and knows when the masters have it */
#include "actors/executor/logs/log_copies.h"
#include "actors/executor/messages.h"
#include "runtime/simulator/harness.h"
#include "temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { LOG_BYTES = 800000, MASTERS = 2 };

static const job_log_run_t run = {"train-1", 0, 0};
static char dir[64];
static output_config_t config;
static log_sender_t sender;
static harness_t *harness;
static uint64_t stored[MASTERS + 1]; /* bytes, by the number of the master */

static int64_t read_log (const void *context, const job_log_run_t *which, uint64_t offset,
                         void *out, size_t max, job_log_position_t *position, nexus_error_t *error)
{
    return job_log_read (context, which, offset, out, max, position, error);
}

/*  Drives the sender as "logs" does, which needs real pipes. */
static void receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    if (message_body (message, peer_event))
        log_sender_take_peer (&sender, message->body);
    else if (message_body (message, logs_flush)) {
        log_sender_end (&sender, ctx, &run);
        log_sender_send (&sender, ctx);
    } else if (!(message->flags & MESSAGE_REPLY))
        log_sender_send (&sender, ctx);
    else if (log_sender_take_reply (&sender, ctx, message) && message_body (message, done))
        log_sender_hurry (&sender, ctx);
}

static const behaviour_t driver = {.name = "logs", .state_size = 1, .receive = receive};

static int setup (void **state)
{
    (void)state;
    static const char data[LOG_BYTES];
    record_init (&output_config_record, &config);
    sender = (log_sender_t){
        .dir = temp_dir_new (dir), .config = &config, .read = read_log, .context = dir};
    job_log_t *log = job_log_open (&(job_log_config_t){.dir = dir}, &run, NULL);
    assert_int_equal (job_log_append (log, data, sizeof (data), NULL), 0);
    assert_int_equal (job_log_finish (log, NULL), 0);
    job_log_close (&log);
    log_sender_begin (&sender, &run);
    stored[1] = stored[2] = 0;
    harness = harness_new (&driver, NULL, &(record_key_t){{9}}, NULL);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    log_sender_free (&sender);
    temp_dir_remove (dir);
    return 0;
}

static void set_master (uint8_t number, bool up)
{
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = {{number}}, .role = ROLE_MASTER, .up = up});
}

static void end_run (void)
{
    harness_deliver (harness, NULL, &logs_flush_record, &(logs_flush_t){0});
}

static void end_period (void)
{
    harness_deliver (harness, NULL, &done_record, &(done_t){0});
}

/*  Answers until nothing more comes. The second master fails with this code, if it is one. */
static void answer (nexus_code_t code)
{
    while (harness_count (harness, &log_copies_record)) {
        const log_copy_t *copy = harness_find (harness, log_copies)->copies.items;
        const message_t *request = harness_message (harness);
        const uint8_t master = request->to.node.bytes[0];
        if (master == 2 && code != NEXUS_OK)
            harness_reply_failure (harness, request, code, "not stored");
        else {
            stored[master] = copy->offset + copy->data.size;
            harness_reply (harness, request, &done_record, &(done_t){1});
        }
    }
}

static void test_the_rest_of_an_ended_run_waits_for_no_period (void **state)
{
    (void)state;
    set_master (1, true);
    end_period ();
    answer (NEXUS_OK);
    assert_in_range (stored[1], 1, LOG_BYTES / 2);
    assert_int_equal (log_sender_count_unsent (&sender), 1);
    end_run ();
    answer (NEXUS_OK);
    assert_int_equal (stored[1], LOG_BYTES);
    assert_int_equal (log_sender_count_unsent (&sender), 0);
}

static void test_a_busy_master_is_awaited_and_a_full_or_absent_one_is_not (void **state)
{
    (void)state;
    set_master (1, true);
    set_master (2, true);
    end_run ();
    answer (NEXUS_UNAVAILABLE);
    assert_int_equal (stored[1], LOG_BYTES);
    assert_int_equal (log_sender_count_unsent (&sender), 1);
    set_master (2, false);
    assert_int_equal (log_sender_count_unsent (&sender), 0);
    set_master (2, true);
    end_period ();
    answer (NEXUS_EXHAUSTED);
    assert_int_equal (log_sender_count_unsent (&sender), 0);
}

static void test_a_log_waits_for_masters_that_are_away (void **state)
{
    (void)state;
    end_run ();
    harness_advance (harness, 3600000);
    end_period ();
    assert_int_equal (log_sender_count_unsent (&sender), 1);
    set_master (1, true);
    end_period ();
    answer (NEXUS_OK);
    assert_int_equal (stored[1], LOG_BYTES);
}

static void test_a_log_is_recovered_until_it_is_sent (void **state)
{
    (void)state;
    for (size_t unsent = 2; unsent-- > 0;) {
        log_sender_free (&sender);
        log_sender_recover (&sender, harness_context (harness));
        assert_int_equal (log_sender_count_unsent (&sender), unsent);
        set_master (1, true);
        end_period ();
        answer (NEXUS_OK);
        assert_int_equal (stored[1], LOG_BYTES);
    }
}

static void test_nothing_is_awaited_without_copies (void **state)
{
    (void)state;
    config.copy_bytes = 0;
    set_master (1, true);
    assert_int_equal (log_sender_count_unsent (&sender), 0);
}

static void test_a_run_that_starts_again_is_not_sent_yet (void **state)
{
    (void)state;
    set_master (1, true);
    end_run ();
    answer (NEXUS_OK);
    log_sender_begin (&sender, &run);
    assert_int_equal (sender.runs.count, 1);
    assert_int_equal (log_sender_count_unsent (&sender), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (the_rest_of_an_ended_run_waits_for_no_period),
        TEST (a_busy_master_is_awaited_and_a_full_or_absent_one_is_not),
        TEST (a_log_waits_for_masters_that_are_away),
        TEST (a_run_that_starts_again_is_not_sent_yet),
        TEST (a_log_is_recovered_until_it_is_sent),
        TEST (nothing_is_awaited_without_copies),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
