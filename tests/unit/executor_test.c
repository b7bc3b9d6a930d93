/*  executor_test - the executor makes a worker's tasks follow its orders

    It covers orders, starts and ends of tasks that happen at the same time. */
#include "actors/executor/executor.h"
#include "actors/executor/resources/memory_watch.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/messages/restart.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static harness_t *harness;
static task_order_t orders[16];
static task_orders_t list;

static int setup (void **state)
{
    (void)state;
    harness = harness_new (&executor_behaviour, NULL, NULL, NULL);
    assert_non_null (harness);
    list = (task_orders_t){.tasks = {orders, 0}, .capacity = {.cpu = 2}};
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

static task_order_t *add (const char *job, uint64_t rank, uint64_t attempt)
{
    task_order_t *order = &orders[list.tasks.count++];
    record_init (&task_order_record, order);
    order->job_id = job;
    order->rank = rank;
    order->attempt = attempt;
    order->spec.name = "job";
    order->spec.stop.grace_ms = 500;
    return order;
}

static void give (void)
{
    harness_deliver (harness, NULL, &task_orders_record, &list);
}

/*  Starts a new list of orders. */
static void again (void)
{
    list.tasks.count = 0;
}

static const message_t *expect_start (uint64_t rank, uint64_t attempt)
{
    const process_start_t *start = harness_find (harness, process_start);
    assert_non_null (start);
    assert_int_equal (start->order.rank, rank);
    assert_int_equal (start->order.attempt, attempt);
    return message_retain ((message_t *)harness_message (harness));
}

static void started (const message_t *request, int64_t pid)
{
    process_started_t reply = {.id = pid, .pid = pid, .key = {{(uint8_t)pid}}};
    harness_reply (harness, request, &process_started_record, &reply);
    message_release ((message_t **)&request);
}

static void start (uint64_t rank, uint64_t attempt, int64_t pid)
{
    started (expect_start (rank, attempt), pid);
}

static void ended (int64_t pid, int64_t exit_code)
{
    harness_deliver (harness, NULL, &process_ended_record,
                     &(process_ended_t){.id = pid, .exit_code = exit_code});
}

static void expect_signal (int64_t pid, const char *name)
{
    const process_signal_t *signal = harness_find (harness, process_signal);
    assert_non_null (signal);
    assert_int_equal (signal->id, pid);
    assert_string_equal (signal->signal, name);
}

/*  Returns the state of this rank in the newest task_states. */
static task_state_t expect_state (uint64_t rank, uint64_t attempt, task_phase_t phase)
{
    static task_state_t found;
    static char reason[200];
    const task_states_t *states;
    bool any = false;
    while (harness_count (harness, &task_states_record)) {
        states = harness_find (harness, task_states);
        any = false;
        for (size_t i = 0; i < states->tasks.count; i++)
            if (states->tasks.items[i].rank == rank) {
                found = states->tasks.items[i];
                snprintf (reason, sizeof (reason), "%s", found.reason);
                found.reason = reason;
                any = true;
            }
    }
    assert_true (any);
    assert_int_equal (found.attempt, attempt);
    assert_string_equal (record_choice_name (&task_phase_choices, found.phase),
                         record_choice_name (&task_phase_choices, (int)phase));
    return found;
}

static size_t expect_states (void)
{
    const task_states_t *states = NULL;
    while (harness_count (harness, &task_states_record))
        states = harness_find (harness, task_states);
    assert_non_null (states);
    return states->tasks.count;
}

/*  ---- start and end --------------------------------------------------------------------- */

static void test_a_task_succeeds (void **state)
{
    (void)state;
    add ("a-1", 3, 0);
    give ();
    const message_t *request = expect_start (3, 0);
    assert_string_equal (request->to.actor, "process");
    assert_int_equal (expect_state (3, 0, TASK_ASSIGNED).pid, 0);
    started (request, 77);
    task_state_t running = expect_state (3, 0, TASK_RUNNING);
    assert_int_equal (running.pid, 77);
    assert_int_equal (running.key.bytes[0], 77);
    give (); /* repeated orders change nothing */
    assert_true (harness_quiet (harness));
    ended (77, 0);
    task_state_t done = expect_state (3, 0, TASK_SUCCEEDED);
    assert_int_equal (done.pid, 0);
    assert_true (record_key_is_zero (&done.key));
    assert_string_equal (done.reason, "exited with code 0");
    give ();
    assert_true (harness_quiet (harness));
    again ();
    give ();
    assert_int_equal (expect_states (), 0);
    assert_true (harness_quiet (harness));
}

/*  Another worker has pulled first, and the tag has moved since. */
static void test_a_program_starts_only_in_the_image_of_its_job (void **state)
{
    static const char *const digests[] = {"sha256:2", "sha256:1"};
    (void)state;
    task_order_t *order = add ("job-1", 0, 0);
    order->spec.image = "base";
    give ();
    for (int i = 0; i < 3; i++) {
        const message_t *request = expect_start (0, 0);
        assert_int_equal (((const process_start_t *)request->body)->prepare, i < 2);
        started (request, 100 + i);
        if (i < 2)
            harness_deliver (harness, NULL, &process_ended_record,
                             &(process_ended_t){.id = 100 + i, .image_digest = digests[i]});
        assert_int_equal (harness_count (harness, &process_start_record), i == 1);
        order->image_digest = digests[1];
        give ();
    }
    expect_state (0, 0, TASK_RUNNING);
}

static void test_exit_codes_and_signals_are_explained (void **state)
{
    (void)state;
    static const struct {
        int64_t exit_code;
        const char *reason;
    } ends[] = {{3, "exited with code 3"},
                {137,
                 "killed by signal 9 (SIGKILL): often the worker was out of memory (dmesg there "
                 "shows it)"},
                {139, "killed by signal 11 (SIGSEGV)"},
                {143, "killed by signal 15 (SIGTERM)"},
                {128, "exited with code 128"},
                {255, "exited with code 255"}};
    for (uint64_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        again ();
        add ("a-1", 0, i);
        give ();
        start (0, i, 50 + (int64_t)i);
        ended (50 + (int64_t)i, ends[i].exit_code);
        task_state_t failed = expect_state (0, i, TASK_FAILED);
        assert_int_equal (failed.exit_code, ends[i].exit_code);
        assert_string_equal (failed.reason, ends[i].reason);
        assert_false (failed.not_started);
    }
    ended (53, 0);  /* the task is no longer known */
    ended (0, 0);   /* not a task */
    ended (999, 0); /* an unknown task */
    assert_true (harness_quiet (harness));
}

/*  ---- outputs --------------------------------------------------------------------------- */

static const char *paths[] = {"model.pt", "*.log"};

/*  Orders and starts rank 3 of a job with outputs. */
static void start_with_outputs (uint64_t attempt, int64_t pid)
{
    task_order_t *order = add ("a-1", 3, attempt);
    order->spec.outputs = (record_strings_t){paths, 2};
    give ();
    start (3, attempt, pid);
    (void)expect_state (3, attempt, TASK_RUNNING);
}

static const message_t *expect_pack (uint64_t attempt)
{
    const bundle_pack_t *pack = harness_find (harness, bundle_pack);
    assert_non_null (pack);
    assert_string_equal (pack->job_id, "a-1");
    assert_int_equal (pack->rank, 3);
    assert_int_equal (pack->attempt, attempt);
    assert_int_equal (pack->paths.count, 2);
    assert_string_equal (pack->paths.items[1], "*.log");
    return message_retain ((message_t *)harness_message (harness));
}

static void test_outputs_are_stored_before_a_task_ends (void **state)
{
    (void)state;
    start_with_outputs (0, 77);
    ended (77, 3);
    const message_t *request = expect_pack (0);
    (void)expect_state (3, 0, TASK_RUNNING);
    pack_progress_t progress = {request->correlation, "sends its outputs: 1.0 of 4.7 GiB"};
    uint64_t id = harness_ask (harness, NULL, &pack_progress_record, &progress);
    assert_non_null (harness_expect_reply (harness, id, done));
    assert_string_equal (expect_state (3, 0, TASK_RUNNING).reason, progress.text);
    progress.request++;
    id = harness_ask (harness, NULL, &pack_progress_record, &progress);
    assert_non_null (harness_expect_reply (harness, id, failure));
    again ();
    add ("a-1", 3, 1); /* the next attempt would change the files */
    give ();
    assert_true (harness_quiet (harness));
    harness_reply (harness, request, &bundle_packed_record, &(bundle_packed_t){.files = 1});
    message_release ((message_t **)&request);
    start (3, 1, 78);
}

static void test_lost_outputs_are_reported (void **state)
{
    (void)state;
    start_with_outputs (0, 77);
    ended (77, 0);
    const message_t *request = expect_pack (0);
    harness_reply_failure (harness, request, NEXUS_EXHAUSTED, "the masters' disks are full");
    message_release ((message_t **)&request);
    task_state_t lost = expect_state (3, 0, TASK_SUCCEEDED);
    assert_true (lost.outputs_lost);
    assert_string_equal (lost.reason,
                         "exited with code 0; its outputs are lost: the masters' disks are full");
    again ();
    start_with_outputs (1, 78);
    ended (78, 0);
    request = expect_pack (1);
    harness_reply (harness, request, &bundle_packed_record,
                   &(bundle_packed_t){.unmatched = {paths, 1}});
    message_release ((message_t **)&request);
    assert_string_equal (expect_state (3, 1, TASK_SUCCEEDED).reason,
                         "exited with code 0; outputs: no file matches \"model.pt\"");
}

static void test_a_worker_ends_if_no_master_takes_its_outputs (void **state)
{
    (void)state;
    start_with_outputs (0, 77);
    ended (77, 0);
    const message_t *request = expect_pack (0);
    harness_deliver (harness, NULL, &tasks_stop_record, &(tasks_stop_t){.now = false});
    for (int i = 0; i < 4; i++) {
        assert_int_equal (harness_count (harness, &tasks_stopped_record), 0);
        harness_advance (harness, 31000);
        pack_progress_t progress = {request->correlation, i < 2 ? "sends its outputs" : PACK_WAITS};
        harness_ask (harness, NULL, &pack_progress_record, &progress);
    }
    assert_int_equal (harness_count (harness, &tasks_stopped_record), 1);
    assert_true (expect_state (3, 0, TASK_RUNNING).finishing);
    message_release ((message_t **)&request);
}

/*  The worker was restarted after the program had succeeded. */
static void test_outputs_are_resumed (void **state)
{
    (void)state;
    for (uint64_t damaged = 0; damaged < 2; damaged++) {
        again ();
        task_order_t *order = add ("a-1", 3, damaged);
        order->spec.outputs = (record_strings_t){paths, 2};
        order->finishing = true;
        give ();
        const message_t *request = expect_pack (damaged);
        assert_true (((const bundle_pack_t *)request->body)->resumes);
        assert_true (expect_state (3, damaged, TASK_RUNNING).finishing);
        if (damaged)
            harness_reply_failure (harness, request, NEXUS_CORRUPT, "power failure");
        else
            harness_reply (harness, request, &bundle_packed_record,
                           &(bundle_packed_t){.kept = {.files = 1, .names = "a", .why = "full"}});
        message_release ((message_t **)&request);
        task_state_t end = expect_state (3, damaged, damaged ? TASK_STOPPED : TASK_SUCCEEDED);
        assert_string_equal (end.reason, damaged
                                             ? "power failure"
                                             : "exited with code 0; a stays on its worker: full");
        assert_int_equal (end.outputs_lost, !damaged);
        assert_int_equal (harness_count (harness, &process_start_record), 0);
    }
}

/*  While a rank runs, its checkpoints are copied. */
static void test_checkpoints_are_copied (void **state)
{
    (void)state;
    add ("a-1", 3, 0)->checkpoint.bundle = (record_key_t){{9}};
    give ();
    const bundle_unpack_t *unpack = harness_find (harness, bundle_unpack);
    assert_true (unpack && !unpack->replaces);
    harness_reply (harness, harness_message (harness), &bundle_unpacked_record,
                   &(bundle_unpacked_t){0});
    start (3, 0, 77);
    for (uint64_t copied = 0; copied < 2; copied++) {
        harness_advance (harness, 3000);
        const bundle_pack_t *pack = harness_find (harness, bundle_pack);
        assert_true (pack && pack->checkpoints == 2 && pack->known.bytes[0] == 9);
        assert_string_equal (pack->paths.items[0], "checkpoints");
        harness_reply (harness, harness_message (harness), &bundle_packed_record,
                       &(bundle_packed_t){.files = 1});
    }
    harness_advance (harness, 3000);
    assert_non_null (harness_find (harness, bundle_pack));
    harness_reply_failure (harness, harness_message (harness), NEXUS_EXHAUSTED, "they are full");
    assert_string_equal (expect_state (3, 0, TASK_RUNNING).reason,
                         "its newest checkpoint is not copied: they are full");
    ended (77, 0);
    (void)expect_state (3, 0, TASK_SUCCEEDED);
    harness_advance (harness, 10000);
    assert_int_equal (harness_count (harness, &bundle_pack_record), 0);
}

/*  A copy that is in progress may have begun before the rank has written its file. */
static void test_an_awaited_copy_makes_no_pause (void **state)
{
    (void)state;
    add ("a-1", 3, 0);
    give ();
    start (3, 0, 77);
    harness_deliver (harness, NULL, &copy_awaited_record, &(copy_awaited_t){"a-1", 2});
    harness_deliver (harness, NULL, &copy_awaited_record, &(copy_awaited_t){"b-1", 3});
    harness_advance (harness, 1);
    assert_int_equal (harness_count (harness, &bundle_pack_record), 0);
    harness_deliver (harness, NULL, &copy_awaited_record, &(copy_awaited_t){"a-1", 3});
    for (int copied = 0; copied < 2; copied++) {
        harness_advance (harness, 1);
        assert_non_null (harness_find (harness, bundle_pack));
        const message_t *request = message_retain ((message_t *)harness_message (harness));
        if (!copied)
            harness_deliver (harness, NULL, &copy_awaited_record, &(copy_awaited_t){"a-1", 3});
        harness_advance (harness, 100);
        assert_int_equal (harness_count (harness, &bundle_pack_record), 0);
        harness_reply (harness, request, &bundle_packed_record, &(bundle_packed_t){.files = 1});
        message_release ((message_t **)&request);
    }
    harness_advance (harness, 2999);
    assert_int_equal (harness_count (harness, &bundle_pack_record), 0);
    harness_advance (harness, 1);
    assert_int_equal (harness_count (harness, &bundle_pack_record), 1);
}

/*  All ranks start again: the other ones need the last checkpoint of this one. */
static void test_a_last_checkpoint_is_copied_before_a_restart (void **state)
{
    (void)state;
    add ("a-1", 3, 0)->restarts = true;
    give ();
    start (3, 0, 77);
    ended (77, 1);
    const bundle_pack_t *pack = harness_find (harness, bundle_pack);
    assert_true (pack && pack->checkpoints && pack->ended);
    const message_t *request = message_retain ((message_t *)harness_message (harness));
    (void)expect_state (3, 0, TASK_RUNNING);
    harness_reply_failure (harness, request, NEXUS_EXHAUSTED, "they are full");
    message_release ((message_t **)&request);
    assert_string_equal (expect_state (3, 0, TASK_FAILED).reason,
                         "exited with code 1; its newest checkpoint is not copied: they are full");
}

/*  The rank starts again elsewhere, or here when the worker is back. */
static void test_a_worker_that_ends_copies_the_last_checkpoint (void **state)
{
    (void)state;
    add ("a-1", 3, 0);
    give ();
    start (3, 0, 77);
    harness_deliver (harness, NULL, &tasks_stop_record, &(tasks_stop_t){.now = false});
    ended (77, 143);
    assert_int_equal (harness_count (harness, &tasks_stopped_record), 0);
    const bundle_pack_t *pack = harness_find (harness, bundle_pack);
    assert_true (pack && pack->ended);
    harness_reply (harness, harness_message (harness), &bundle_packed_record,
                   &(bundle_packed_t){0});
    assert_non_null (harness_find (harness, tasks_stopped));
}

/*  A rank that comes from another worker gets its checkpoint before it starts. */
static void test_a_checkpoint_is_fetched_first (void **state)
{
    (void)state;
    task_order_t *order = add ("a-1", 3, 1);
    order->checkpoint = (checkpoint_copy_t){.bundle = {{9}}, .bytes = 3 << 20};
    order->replaces = true;
    give ();
    assert_string_equal (expect_state (3, 1, TASK_ASSIGNED).reason,
                         "gets its checkpoint of 3.0 MiB from the masters, then it starts");
    const bundle_unpack_t *unpack = harness_find (harness, bundle_unpack);
    assert_true (unpack && unpack->replaces);
    harness_reply_failure (harness, harness_message (harness), NEXUS_UNAVAILABLE, "no room");
    assert_true (expect_state (3, 1, TASK_FAILED).not_started);
}

/*  The masters delete a checkpoint that its rank has replaced, also if an order has named it. */
static void test_a_replaced_checkpoint_is_no_failure (void **state)
{
    (void)state;
    rank_copy_t copy = {.bundle = {{1}}};
    task_order_t *order = add ("job-1", 3, 1);
    order->submitted_ms = 1;
    order->copies.items = &copy;
    order->copies.count = 1;
    give ();
    copy.bundle.bytes[0] = 2;
    give ();
    for (uint8_t asked = 1; asked <= 2; asked++) {
        const bundle_unpack_t *unpack = harness_find (harness, bundle_unpack);
        assert_true (unpack && unpack->copies.items[0].bundle.bytes[0] == asked);
        harness_reply_failure (harness, harness_message (harness), NEXUS_NOT_FOUND, "it is gone");
    }
    assert_true (expect_state (3, 1, TASK_FAILED).not_started); /* there is no newer one */
}

static void test_a_worker_that_ends_waits_for_outputs (void **state)
{
    (void)state;
    start_with_outputs (0, 77);
    ended (77, 0);
    const message_t *request = expect_pack (0);
    (void)expect_state (3, 0, TASK_RUNNING);
    harness_deliver (harness, NULL, &tasks_stop_record, &(tasks_stop_t){.now = false});
    assert_int_equal (harness_count (harness, &tasks_stopped_record), 0);
    harness_deliver (harness, NULL, &tasks_stop_record, &(tasks_stop_t){.now = true});
    assert_non_null (harness_find (harness, tasks_stopped));
    message_release ((message_t **)&request);
}

static void test_a_task_that_cannot_start_has_failed (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    const message_t *request = expect_start (0, 0);
    harness_reply_failure (harness, request, NEXUS_NOT_FOUND, "no such program");
    task_state_t failed = expect_state (0, 0, TASK_FAILED);
    assert_int_equal (failed.exit_code, 127);
    assert_string_equal (failed.reason, "no such program");
    assert_true (failed.not_started);
    harness_reply_failure (harness, request, NEXUS_NOT_FOUND, "again"); /* an unexpected reply */
    assert_true (harness_quiet (harness));
    message_release ((message_t **)&request);
    again ();
    add ("a-1", 0, 1);
    give ();
    start (0, 1, 9);
    assert_false (expect_state (0, 1, TASK_RUNNING).not_started);
}

static void test_a_task_gets_its_signal_its_grace_and_sigkill (void **state)
{
    (void)state;
    add ("a-1", 0, 0)->spec.stop.signal = "USR1";
    give ();
    start (0, 0, 7);
    orders[0].stop = true;
    give ();
    expect_signal (7, "USR1");
    give (); /* the signal is sent once */
    expect_state (0, 0, TASK_RUNNING);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 499);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 1);
    expect_signal (7, "KILL");
    harness_advance (harness, 5000);
    assert_true (harness_quiet (harness));
    ended (7, 137);
    assert_string_equal (expect_state (0, 0, TASK_STOPPED).reason,
                         "killed: still running after its grace period");
}

static void test_a_task_that_stops_in_time_is_not_killed (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    start (0, 0, 7);
    orders[0].stop = true;
    give ();
    expect_signal (7, "TERM");
    ended (7, 0);
    expect_state (0, 0, TASK_STOPPED);
    harness_advance (harness, 5000); /* no SIGKILL for another process with that number */
    assert_true (harness_quiet (harness));
}

static void test_a_task_stops_as_soon_as_it_has_started (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    const message_t *request = expect_start (0, 0);
    orders[0].stop = true;
    give ();
    expect_state (0, 0, TASK_ASSIGNED);
    assert_true (harness_quiet (harness));
    started (request, 8);
    expect_signal (8, "TERM");
    ended (8, 143);
    assert_string_equal (expect_state (0, 0, TASK_STOPPED).reason, "stopped by Nexus with SIGTERM");
}

static void test_a_task_that_must_stop_does_not_start (void **state)
{
    (void)state;
    add ("a-1", 0, 2)->stop = true;
    give ();
    expect_state (0, 2, TASK_STOPPED);
    assert_true (harness_quiet (harness));
    again ();
    add ("a-1", 0, 3);
    give ();
    start (0, 3, 5);
    expect_state (0, 3, TASK_RUNNING);
}

static void test_a_task_that_is_not_ordered_stops (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    add ("a-1", 1, 0);
    give ();
    const message_t *first = expect_start (0, 0), *second = expect_start (1, 0);
    started (first, 7);
    again ();
    add ("b-2", 0, 0)->spec.resources.cpu = 0.5; /* another job's rank 0 is another rank */
    list.capacity.cpu = 100;
    give ();
    expect_signal (7, "TERM");
    start (0, 0, 20);
    started (second, 8);
    expect_signal (8, "TERM");
    ended (8, 0);
    ended (7, 0);
    assert_int_equal (expect_states (), 1);
    assert_true (harness_quiet (harness));
}

static void test_another_attempt_replaces_a_task (void **state)
{
    (void)state;
    add ("a-1", 0, 4);
    give ();
    start (0, 4, 7);
    orders[0].attempt = 5;
    give ();
    expect_signal (7, "TERM");
    expect_state (0, 4, TASK_RUNNING);
    orders[0].attempt = 6;
    give ();
    assert_true (harness_quiet (harness)); /* never two processes at once */
    ended (7, 143);
    start (0, 6, 8);
    expect_state (0, 6, TASK_RUNNING);
    orders[0].attempt = 3; /* the masters were restored from a backup */
    give ();
    expect_signal (8, "TERM");
    ended (8, 143);
    start (0, 3, 9);
    ended (9, 0);
    expect_state (0, 3, TASK_SUCCEEDED);
    give ();
    assert_true (harness_quiet (harness));
}

static void test_a_replacement_may_be_cancelled_or_stopped (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    const message_t *request = expect_start (0, 0);
    orders[0].attempt = 1;
    give ();
    orders[0].stop = true;
    give ();
    started (request, 7);
    expect_signal (7, "TERM");
    ended (7, 143);
    expect_state (0, 1, TASK_STOPPED);
    assert_true (harness_quiet (harness));
}

/*  Nothing starts twice, because the leader must order another attempt. */
static void test_a_task_that_is_ordered_again_while_it_stops_ends_as_stopped (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    start (0, 0, 7);
    again ();
    give ();
    expect_signal (7, "TERM");
    add ("a-1", 0, 0);
    give ();
    ended (7, 0);
    expect_state (0, 0, TASK_STOPPED);
    assert_true (harness_quiet (harness));
}

/*  ---- what a program leaves behind ------------------------------------------------------ */

static void left (int64_t id)
{
    harness_deliver (harness, NULL, &main_process_ended_record, &(main_process_ended_t){.id = id});
}

/*  The exit code of the program decides whether the task succeeded. */
static void test_processes_that_a_program_leaves_are_stopped (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    start (0, 0, 7);
    left (7);
    expect_signal (7, "TERM");
    expect_state (0, 0, TASK_RUNNING); /* its resources are not free yet */
    harness_advance (harness, 499);
    give ();
    assert_true (harness_quiet (harness));
    harness_advance (harness, 1);
    expect_signal (7, "KILL");
    ended (7, 0);
    expect_state (0, 0, TASK_SUCCEEDED);
    left (7); /* the task is no longer known */
    assert_true (harness_quiet (harness));

    orders[0].attempt = 1;
    give ();
    start (0, 1, 8);
    left (8);
    expect_signal (8, "TERM");
    orders[0].stop = true;
    give (); /* the signal is sent once */
    ended (8, 3);
    assert_int_equal (expect_state (0, 1, TASK_FAILED).exit_code, 3);
    assert_true (harness_quiet (harness));
}

/*  The program of a task is a shell that ends at once. The program that it has started ends
    later. */
static void test_the_grace_is_for_all_processes_of_a_task (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    give ();
    start (0, 0, 7);
    orders[0].stop = true;
    give ();
    expect_signal (7, "TERM");
    expect_state (0, 0, TASK_RUNNING);
    harness_advance (harness, 200);
    left (7);
    harness_advance (harness, 299);
    assert_true (harness_quiet (harness)); /* no other signal, and no shorter grace period */
    harness_advance (harness, 1);
    expect_signal (7, "KILL");
    ended (7, 143);
    expect_state (0, 0, TASK_STOPPED);
}

/*  ---- the worker ends ------------------------------------------------------------------- */

static void stop_all (bool now)
{
    harness_deliver (harness, NULL, &tasks_stop_record, &(tasks_stop_t){.now = now});
}

static void test_a_worker_that_ends_waits_for_its_tasks (void **state)
{
    (void)state;
    add ("a-1", 0, 0)->spec.checkpoint.dir = "/shared";
    add ("a-1", 1, 0)->spec.checkpoint.dir = "/shared";
    give ();
    start (0, 0, 7);
    const message_t *request = expect_start (1, 0);
    stop_all (false);
    expect_signal (7, "TERM");
    started (request, 8);
    expect_signal (8, "TERM");
    ended (7, 0);
    expect_state (0, 0, TASK_STOPPED);
    orders[0].attempt = 1;
    add ("b-2", 2, 0);
    give (); /* no task starts now */
    assert_true (harness_quiet (harness));
    harness_advance (harness, 500);
    expect_signal (8, "KILL");
    assert_int_equal (harness_count (harness, &tasks_stopped_record), 0);
    ended (8, 137);
    assert_non_null (harness_expect (harness, task_states)); /* first the masters are informed */
    assert_non_null (harness_expect (harness, tasks_stopped));
    give ();
    assert_true (harness_quiet (harness));
}

static void test_a_worker_without_tasks_ends_at_once (void **state)
{
    (void)state;
    stop_all (false);
    const task_states_t *states = harness_expect (harness, task_states);
    assert_non_null (states);
    assert_true (states->closing); /* reported at once */
    assert_non_null (harness_expect (harness, tasks_stopped));
}

static void test_a_second_signal_kills_the_tasks (void **state)
{
    (void)state;
    add ("a-1", 0, 0)->spec.stop.grace_ms = 3600000;
    add ("a-1", 1, 0);
    give ();
    start (0, 0, 7);
    const message_t *request = expect_start (1, 0);
    stop_all (false);
    expect_signal (7, "TERM");
    stop_all (true);
    expect_signal (7, "KILL");
    started (request, 8);
    expect_signal (8, "KILL");
    ended (7, 137);
    expect_state (0, 0, TASK_STOPPED);
    /*  A process that waits for a broken disk does not end after SIGKILL. The worker does not
        wait for this process. */
    harness_advance (harness, 9999);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 1);
    assert_non_null (harness_expect (harness, tasks_stopped));
}

/*  ---- resources ------------------------------------------------------------------------- */

static void test_a_task_waits_for_the_resources_of_one_that_stops (void **state)
{
    (void)state;
    add ("a-1", 0, 0);
    add ("a-1", 1, 0);
    give ();
    start (0, 0, 7);
    start (1, 0, 8);
    again ();
    add ("a-1", 1, 0);
    add ("b-2", 5, 0);
    give ();
    expect_signal (7, "TERM");
    expect_state (1, 0, TASK_RUNNING);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 500);
    assert_non_null (harness_find (harness, bundle_pack)); /* rank 1 announces its checkpoints */
    expect_signal (7, "KILL");
    give ();
    assert_true (harness_quiet (harness));
    ended (7, 137);
    start (5, 0, 9);
    expect_state (5, 0, TASK_RUNNING);

    /*  If no task is stopping, orders are followed without a check of the resources. */
    add ("c-3", 6, 0);
    list.capacity = (resources_t){0};
    give ();
    start (6, 0, 10);
}

static void test_memory_and_gpus_count_too (void **state)
{
    (void)state;
    list.capacity = (resources_t){.cpu = 100, .memory = 1000, .gpus = 2};
    add ("a-1", 0, 0)->spec.resources = (resources_t){.cpu = 1, .memory = 600};
    add ("a-1", 1, 0)->spec.resources = (resources_t){.cpu = 1, .gpus = 2};
    give ();
    start (0, 0, 7);
    start (1, 0, 8);
    again ();
    add ("b-2", 2, 0)->spec.resources = (resources_t){.cpu = 1, .memory = 500};
    add ("b-2", 3, 0)->spec.resources = (resources_t){.cpu = 1, .gpus = 1};
    add ("b-2", 4, 0)->spec.resources = (resources_t){.cpu = 1, .memory = 400};
    give ();
    start (4, 0, 9); /* there are enough resources for it */
    assert_int_equal (harness_count (harness, &process_start_record), 0);
    ended (8, 143);
    start (3, 0, 10);
    ended (7, 143);
    start (2, 0, 11);
}

static void test_a_task_that_waits_for_resources_may_be_stopped (void **state)
{
    (void)state;
    list.capacity.cpu = 1;
    add ("a-1", 0, 0);
    give ();
    start (0, 0, 7);
    again ();
    add ("b-2", 1, 0);
    give ();
    orders[0].stop = true;
    give ();
    expect_state (1, 0, TASK_STOPPED);
    ended (7, 143);
    assert_int_equal (harness_count (harness, &process_start_record), 0);
}

static void test_messages_of_other_nodes_are_ignored (void **state)
{
    (void)state;
    record_key_t node = {{9}};
    address_t stranger = address_remote (&node, "agent", 0);
    add ("a-1", 0, 0);
    harness_deliver (harness, &stranger, &task_orders_record, &list);
    assert_true (harness_quiet (harness));
}

/*  ---- set-up ---------------------------------------------------------------------------- */

static task_order_t *start_preparer (int64_t pid)
{
    again ();
    task_order_t *order = add ("a-1", 3, (uint64_t)pid);
    order->spec.requirements = "requirements.txt";
    order->spec.stop.signal = "USR1";
    order->hold = true;
    give ();
    const message_t *request = expect_start (3, (uint64_t)pid);
    assert_true (((const process_start_t *)request->body)->prepare);
    started (request, pid);
    return order;
}

static void test_a_prepared_rank_waits_for_the_others (void **state)
{
    (void)state;
    task_order_t *order = start_preparer (1);
    harness_deliver (harness, NULL, &preparation_phase_record,
                     &(preparation_phase_t){.id = 1, .text = "installs"});
    harness_advance (harness, 23 * 3600000);
    task_state_t reported = expect_state (3, 1, TASK_ASSIGNED);
    assert_true (reported.preparing && !reported.prepared && !reported.pid);
    assert_string_equal (reported.reason, "installs");
    ended (1, 0);
    assert_int_equal (harness_count (harness, &process_start_record), 0);
    reported = expect_state (3, 1, TASK_ASSIGNED);
    assert_true (reported.prepared && !reported.preparing);
    harness_advance (harness, 23 * 3600000); /* setup_timeout does not count this wait */
    order->hold = false;
    give ();
    const message_t *request = expect_start (3, 1);
    assert_false (((const process_start_t *)request->body)->prepare);
    started (request, 77);
    assert_int_equal (expect_state (3, 1, TASK_RUNNING).pid, 77);
}

static void test_a_rank_stops_during_and_after_its_set_up (void **state)
{
    (void)state;
    start_preparer (1)->stop = true;
    give ();
    expect_signal (1, "TERM");
    ended (1, 0); /* it has succeeded meanwhile */
    assert_non_null (harness_find (harness, preparation_drop));
    assert_false (expect_state (3, 1, TASK_STOPPED).preparing);

    task_order_t *order = start_preparer (2);
    ended (2, 0);
    order->stop = true;
    give ();
    assert_int_equal (harness_count (harness, &process_start_record), 0);
    assert_non_null (harness_find (harness, preparation_drop));
    (void)expect_state (3, 2, TASK_STOPPED);
}

static void test_a_failed_set_up_is_the_fault_of_the_job_or_of_the_worker (void **state)
{
    (void)state;
    static const struct {
        int exit_code;
        const char *error, *reason;
        bool is_of_job;
    } cases[] = {{1, "no such package", "no such package", true},
                 {69, "no pip", "no pip", false},
                 {139, "", "its set-up has ended: killed by signal 11 (SIGSEGV)", false}};
    for (int64_t i = 0; i < 3; i++) {
        (void)start_preparer (i + 1);
        harness_deliver (harness, NULL, &process_ended_record,
                         &(process_ended_t){i + 1, cases[i].exit_code, cases[i].error});
        task_state_t reported = expect_state (3, (uint64_t)i + 1, TASK_FAILED);
        assert_string_equal (reported.reason, cases[i].reason);
        assert_int_equal (reported.setup_failed, cases[i].is_of_job);
        assert_int_equal (reported.not_started, !cases[i].is_of_job);
    }
}

static void tell_phase (int64_t id, const char *text)
{
    harness_deliver (harness, NULL, &preparation_phase_record,
                     &(preparation_phase_t){.id = id, .text = text});
}

static void test_a_set_up_ends_at_its_time_limit (void **state)
{
    (void)state;
    assert_false (job_has_own_setup_timeout (&start_preparer (1)->spec));
    harness_advance (harness, 25 * 3600000); /* it still prints */
    tell_phase (1, "installs; no output for 59 min");
    harness_advance (harness, 60000);
    assert_int_equal (harness_count (harness, &process_signal_record), 0);
    tell_phase (1, "installs; no output for 60 min");
    harness_advance (harness, 60000);
    expect_signal (1, "TERM");
    harness_advance (harness, 2000);
    expect_signal (1, "KILL");
    ended (1, 137);
    task_state_t reported = expect_state (3, 1, TASK_FAILED);
    assert_true (reported.setup_failed && !reported.not_started);
    assert_non_null (strstr (reported.reason, "has not ended within setup_timeout (1d)"));

    orders[0].attempt = 2;
    orders[0].spec.setup_timeout_ms = 0;
    give ();
    start (3, 2, 2);
    harness_advance (harness, 100 * 3600000);
    assert_int_equal (harness_count (harness, &process_signal_record), 0);
}

/*  Lets a new executor adopt the state of this one. The clock advances by gap_ms in between. */
static adoption_t *restart_worker (adoption_t *old, int64_t gap_ms)
{
    const int64_t until_ns = harness_now (harness) + MS_TO_NS (gap_ms);
    adoption_t *next = adoption_new ();
    assert_int_equal (adoption_prepare (old, NULL), 0);
    adoption_begin (old);
    harness_stop (harness);
    harness_destroy (&harness);
    assert_int_equal (adoption_load (next, adoption_end (old, NULL), adopted_kinds, NULL), 0);
    adoption_destroy (&old);
    harness = harness_new (&executor_behaviour, next, NULL, NULL);
    adoption_finish (next);
    harness_advance (harness, NS_TO_MS (until_ns - harness_now (harness)));
    give ();
    harness_deliver (harness, NULL, &restart_pause_record, &(restart_pause_t){.on = false});
    return next;
}

static void test_a_set_up_keeps_its_time_limit_through_restarts (void **state)
{
    (void)state;
    adoption_t *adoption = adoption_new ();
    harness_destroy (&harness);
    harness = harness_new (&executor_behaviour, adoption, NULL, NULL);
    start_preparer (1);
    tell_phase (1, "installs; no output for 60 min");
    harness_advance (harness, 20 * 3600000);
    adoption = restart_worker (adoption, 3600000);
    harness_advance (harness, 3 * 3600000 - 1);
    assert_int_equal (harness_count (harness, &process_signal_record), 0);
    harness_advance (harness, 1);
    expect_signal (1, "TERM");
    adoption = restart_worker (adoption, 5000);
    harness_advance (harness, 1);
    expect_signal (1, "KILL");
    ended (1, 137);
    assert_non_null (strstr (expect_state (3, 1, TASK_FAILED).reason, "setup_timeout"));

    start_preparer (2);
    tell_phase (2, "installs; no output for 60 min");
    adoption = restart_worker (adoption, 25 * 3600000); /* the limit passes during the restart */
    expect_signal (2, "TERM");
    harness_destroy (&harness);
    adoption_destroy (&adoption);
}

/*  ---- memory ---------------------------------------------------------------------------- */

enum { MIB = 1 << 20 };

static void start_with_64_mib (uint64_t rank, int64_t pid)
{
    add ("a-1", rank, 0)->spec.resources.memory = 64 * MIB;
    give ();
    start (rank, 0, pid);
    harness_clear (harness);
}

static void peak (int64_t pid, uint64_t mib, bool must_end)
{
    harness_deliver (harness, NULL, &memory_peak_record,
                     &(memory_peak_t){.id = pid, .bytes = mib * MIB, .must_end = must_end});
}

static void test_a_task_above_its_memory_is_killed_without_grace (void **state)
{
    (void)state;
    start_with_64_mib (0, 70);
    peak (70, 80, true);
    expect_signal (70, "KILL");
    ended (70, 0); /* only a child was killed so far */
    task_state_t failed = expect_state (0, 0, TASK_FAILED);
    assert_true (failed.out_of_memory);
    assert_int_equal (failed.memory_peak, 80 * MIB);
    assert_non_null (strstr (failed.reason, "out of memory: used 80"));

    orders[0].attempt = 1;
    give ();
    start (0, 1, 71);
    ended (71, 0);
    assert_int_equal (expect_state (0, 1, TASK_SUCCEEDED).memory_peak, 0);
}

static void test_a_kill_by_the_cgroup_is_explained (void **state)
{
    (void)state;
    start_with_64_mib (0, 70);
    peak (70, 10, false);
    harness_deliver (harness, NULL, &process_ended_record,
                     &(process_ended_t){.id = 70, .exit_code = 137, .out_of_memory = true});
    task_state_t failed = expect_state (0, 0, TASK_FAILED);
    assert_true (failed.out_of_memory);
    assert_int_equal (failed.memory_peak, 64 * MIB);
    assert_non_null (strstr (failed.reason, "out of memory: needed more than the 64"));
}

static void test_a_kill_at_the_workers_offer_is_explained (void **state)
{
    (void)state;
    list.capacity.memory = 200 * MIB;
    for (uint64_t rank = 0; rank < 2; rank++) {
        add ("a-1", rank, 0);
        give ();
        start (rank, 0, 70 + (int64_t)rank);
        harness_clear (harness);
    }
    memory_excess_t excess = {.id = 70, .bytes = 150 * MIB, .total = 210 * MIB, .offer = 200 * MIB};
    harness_deliver (harness, NULL, &memory_excess_record, &excess);
    assert_int_equal (harness_count (harness, &process_signal_record), 0);
    assert_int_equal (harness_count (harness, &rank_notice_record), 1);
    harness_clear (harness);
    excess.must_end = true;
    harness_deliver (harness, NULL, &memory_excess_record, &excess);
    expect_signal (70, "KILL");
    ended (70, 0);
    task_state_t failed = expect_state (0, 0, TASK_FAILED);
    assert_true (failed.out_of_memory);
    assert_int_equal (failed.memory_peak, 150 * MIB);
    assert_string_equal (failed.reason,
                         "out of memory: its worker offers 200 MiB, but it used 150 MiB, and all "
                         "work there 210 MiB; set resources.memory (--memory) to get a worker with "
                         "room");

    harness_deliver (harness, NULL, &process_ended_record,
                     &(process_ended_t){.id = 71, .exit_code = 137, .out_of_memory = true});
    assert_non_null (
        strstr (expect_state (1, 0, TASK_FAILED).reason, "offers 200 MiB, but it needed more"));
}

static void test_peaks_are_reported_in_steps (void **state)
{
    (void)state;
    start_with_64_mib (0, 70);
    for (uint64_t mib = 1; mib <= 40; mib++)
        peak (70, mib, false);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 5000);
    assert_int_equal (expect_state (0, 0, TASK_RUNNING).memory_peak, 40 * MIB);
    peak (70, 44, false);
    harness_advance (harness, 60000);
    assert_int_equal (harness_count (harness, &task_states_record), 0);
    peak (70, 65, false); /* above the limit, on a worker that only warns */
    assert_int_equal (harness_count (harness, &process_signal_record), 0);
    assert_int_equal (expect_state (0, 0, TASK_RUNNING).memory_peak, 65 * MIB);
    peak (70, 66, false);
    ended (70, 0);
    assert_int_equal (expect_state (0, 0, TASK_SUCCEEDED).memory_peak, 66 * MIB);
}

/*  Returns how many notices the log gets for a rank that keeps growing with PyTorch. */
static size_t count_notices (uint64_t gpus, const char *variable)
{
    const uint64_t rank = list.tasks.count;
    record_pair_t pair = {variable, ""};
    task_order_t *order = add ("a-1", rank, 0);
    order->spec.resources.gpus = gpus;
    order->spec.env = (record_map_t){&pair, 1};
    give ();
    start (rank, 0, 70 + (int64_t)rank);
    harness_clear (harness);
    for (uint64_t bytes = 1; bytes < 3; bytes++)
        harness_deliver (harness, NULL, &memory_peak_record,
                         &(memory_peak_t){.id = 70 + (int64_t)rank, .bytes = bytes, .wants_gpu = true});
    order->spec.env.count = 0;
    return harness_count (harness, &rank_notice_record);
}

static void test_pytorch_without_a_gpu_is_told_once (void **state)
{
    (void)state;
    assert_int_equal (count_notices (0, "OTHER"), 1);
    assert_true (expect_state (0, 0, TASK_RUNNING).missed_gpus);
    assert_int_equal (count_notices (1, "OTHER"), 0);
    assert_int_equal (count_notices (0, "CUDA_VISIBLE_DEVICES"), 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_a_task_succeeds, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_program_starts_only_in_the_image_of_its_job, setup, teardown),
        cmocka_unit_test_setup_teardown (test_exit_codes_and_signals_are_explained, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_outputs_are_stored_before_a_task_ends, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_lost_outputs_are_reported, setup, teardown),
        cmocka_unit_test_setup_teardown (test_outputs_are_resumed, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_set_up_ends_at_its_time_limit, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_set_up_keeps_its_time_limit_through_restarts, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_ends_if_no_master_takes_its_outputs, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_checkpoints_are_copied, setup, teardown),
        cmocka_unit_test_setup_teardown (test_an_awaited_copy_makes_no_pause, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_ends_copies_the_last_checkpoint, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_checkpoint_is_fetched_first, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_last_checkpoint_is_copied_before_a_restart, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_ends_waits_for_outputs, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_prepared_rank_waits_for_the_others, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_rank_stops_during_and_after_its_set_up, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_a_failed_set_up_is_the_fault_of_the_job_or_of_the_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_cannot_start_has_failed, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_gets_its_signal_its_grace_and_sigkill, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_stops_in_time_is_not_killed, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_task_stops_as_soon_as_it_has_started, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_must_stop_does_not_start, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_is_not_ordered_stops, setup, teardown),
        cmocka_unit_test_setup_teardown (test_another_attempt_replaces_a_task, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_replacement_may_be_cancelled_or_stopped, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_a_task_that_is_ordered_again_while_it_stops_ends_as_stopped, setup, teardown),
        cmocka_unit_test_setup_teardown (test_processes_that_a_program_leaves_are_stopped, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_grace_is_for_all_processes_of_a_task, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_ends_waits_for_its_tasks, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_replaced_checkpoint_is_no_failure, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_without_tasks_ends_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_second_signal_kills_the_tasks, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_waits_for_the_resources_of_one_that_stops,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_memory_and_gpus_count_too, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_kill_at_the_workers_offer_is_explained, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_task_above_its_memory_is_killed_without_grace,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_kill_by_the_cgroup_is_explained, setup, teardown),
        cmocka_unit_test_setup_teardown (test_peaks_are_reported_in_steps, setup, teardown),
        cmocka_unit_test_setup_teardown (test_pytorch_without_a_gpu_is_told_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_waits_for_resources_may_be_stopped, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_messages_of_other_nodes_are_ignored, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
