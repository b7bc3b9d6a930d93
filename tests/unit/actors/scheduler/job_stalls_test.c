/*  job_stalls_test - jobs that wait for the network, and failures that use no attempt

    Runs the scheduler, plays its workers, and applies the proposals to a ledger. */
#include "actors/scheduler/scheduler.h"
#include "ledger_fixture.h"

#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { WORKERS = 3, INTERVAL_MS = 500 };
#define JOB_ID  "job-1"
#define TIMEOUT "198.51.100.12:7500: connection timed out"

/*  Each worker has one core, and so one rank. */
typedef struct {
    bool is_silent;
    uint64_t restart_ms;
    task_state_t task;
    missing_path_t path; /* without a name: none is missing */
    char waits_for[601]; /* in its last view */
} player_t;

static ledger_fixture_t fixture;
static scheduler_args_t args;
static harness_t *harness;
static player_t players[WORKERS + 1]; /* by the number of the worker, from 1 */
static unsigned stall_writes;

static void start_leader (uint64_t term)
{
    harness_destroy (&harness);
    harness = harness_new (&scheduler_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    harness_deliver (harness, NULL, &leadership_record,
                     &(leadership_t){.term = term, .leading = true});
}

static void notify (void)
{
    ledger_fixture_mark (&fixture);
    harness_deliver (harness, NULL, &ledger_changed_record, &(ledger_changed_t){1, UINT64_MAX});
}

static void send_report (unsigned n);

static void set_state (unsigned n, worker_state_t state)
{
    worker_t worker = {.key = key_of (n),
                       .name = "x",
                       .session = n,
                       .state = (int)state,
                       .resources = {.cpu = 1},
                       .lane = "tcp://198.51.100.12:7500"};
    players[n].is_silent = state != WORKER_ACTIVE;
    if (state == WORKER_ACTIVE) /* the registry acts on a report */
        send_report (n);
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
    notify ();
}

static void commit_all (void)
{
    while (harness_count (harness, &propose_record)) {
        const propose_t *propose = harness_find (harness, propose);
        message_t *request = message_retain ((message_t *)harness_message (harness));
        stall_writes += command_kind (propose->command.data, 2) == set_stall_record.id;
        assert_int_equal (
            ledger_fixture_apply_bytes (&fixture, propose->command.data, propose->command.size),
            NEXUS_OK);
        notify ();
        harness_reply (harness, request, &proposed_record, &(proposed_t){fixture.index, ""});
        message_release (&request);
    }
}

static void follow (player_t *player, const assignment_t *assignment)
{
    const task_order_t *order = assignment->tasks.count ? assignment->tasks.items : NULL;
    if (assignment->groups.count)
        (void)snprintf (player->waits_for, sizeof (player->waits_for), "%s",
                        assignment->groups.items[0].waits_for);
    if (order && order->stop && player->task.phase == TASK_RUNNING)
        player->task.phase = TASK_STOPPED;
    else if (order && (!player->task.job_id || player->task.attempt != order->attempt))
        player->task = (task_state_t){.job_id = JOB_ID,
                                      .rank = order->rank,
                                      .attempt = order->attempt,
                                      .phase = TASK_RUNNING,
                                      .key = key_of (50),
                                      .reason = ""};
}

static void send_report (unsigned n)
{
    player_t *player = &players[n];
    record_key_t key = key_of (n);
    address_t from = address_remote (&key, "agent", 0);
    worker_report_t report = {.session = n,
                              .interval_ms = INTERVAL_MS,
                              .assignment = UINT64_MAX,
                              .tasks = {&player->task, player->task.job_id != NULL},
                              .restart_ms = player->restart_ms,
                              .missing_paths = {&player->path, player->path.name != NULL}};
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, &from, &worker_report_record, &report);
    player->path.down_ms += INTERVAL_MS;
}

static void pass (int64_t ms)
{
    for (; ms > 0; ms -= INTERVAL_MS) {
        for (unsigned n = 1; n <= WORKERS; n++)
            if (!players[n].is_silent)
                send_report (n);
        commit_all ();
        harness_advance (harness, INTERVAL_MS);
        commit_all ();
        while (harness_count (harness, &assignment_record)) {
            const assignment_t *assignment = harness_find (harness, assignment);
            for (unsigned n = 1; n <= WORKERS; n++) {
                record_key_t key = key_of (n);
                if (same_key (&key, &harness_message (harness)->to.node) && !players[n].is_silent)
                    follow (&players[n], assignment);
            }
        }
        harness_clear (harness);
    }
}

static job_t job (void)
{
    return ledger_fixture_job (&fixture, JOB_ID);
}

static task_t task_on (unsigned n)
{
    return ledger_fixture_task (&fixture, JOB_ID, players[n].task.rank);
}

static void start_job (uint64_t shards, launch_style_t launch)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = WORKERS;
    spec.restart.attempts = 0;
    spec.aggregation.shards = shards;
    spec.launch = (int)launch;
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    notify ();
    pass (2000);
    assert_int_equal (job ().phase, JOB_RUNNING);
}

static void lose_path (const char *failures)
{
    players[1].path = (missing_path_t){.node = key_of (2), .name = "w2", .failures = failures};
}

static void fail_rank (unsigned n, const char *reason)
{
    players[n].task.phase = TASK_FAILED;
    players[n].task.reason = reason;
}

/*  Returns how many events of the job have this state and a message that begins like this. */
static size_t count_events (const char *state, const char *beginning)
{
    nexus_error_t error;
    void *items = NULL;
    size_t count = 0, found = 0;
    tables_txn_t *txn = tables_begin (fixture.tables, false, &error);
    assert_int_equal (
        ledger_list (txn, LEDGER_EVENTS, NULL, NULL, 0, &fixture.arena, &items, &count, &error), 0);
    tables_abort (&txn);
    for (const event_t *event = items; count--; event++)
        found += event->topic == EVENT_JOB && strcmp (event->state, state) == 0 &&
                 strncmp (event->message, beginning, strlen (beginning)) == 0;
    return found;
}

static int setup (void **state)
{
    static const char *const names[] = {"", "w1", "w2", "w3"};
    (void)state;
    ledger_fixture_init (&fixture);
    args = (scheduler_args_t){fixture.tables};
    memset (players, 0, sizeof (players));
    stall_writes = 0;
    start_leader (1);
    join_token_entry_t token = {.key = key_of (999), .uses = WORKERS};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    for (unsigned n = 1; n <= WORKERS; n++) {
        worker_t worker = {.key = key_of (n), .name = names[n], .site = "home"};
        assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = token.key),
                          NEXUS_OK);
        set_state (n, WORKER_ACTIVE);
    }
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_expect_sound (&fixture);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- stalls ---------------------------------------------------------------------------- */

static void test_a_job_without_a_path_says_why_and_continues (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    lose_path (TIMEOUT);
    pass (14000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    pass (3000);
    assert_int_equal (job ().phase, JOB_RECOVERING);
    assert_string_equal (job ().reason, "NoPath");
    assert_non_null (strstr (job ().message, "Allow connections from w1 to the lane of w2"));
    assert_non_null (strstr (players[3].waits_for, "NoPath: w1 cannot reach w2 at " TIMEOUT));
    pass (600000);
    players[1].path.name = NULL;
    pass (7000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    assert_string_equal (players[3].waits_for, "");
    assert_int_equal (count_events ("recovering", "NoPath: w1 cannot reach w2 at " TIMEOUT), 1);
    assert_int_equal (count_events ("running", "the job no longer waits"), 1);
    assert_int_equal (stall_writes, 2);
    assert_int_equal (job ().epoch, 1);
}

static void begin_restart (unsigned n)
{
    players[n].restart_ms = 60000;
    send_report (n);
    players[n].is_silent = true;
}

static void end_restart (unsigned n)
{
    players[n].restart_ms = 0;
    players[n].is_silent = false;
}

static void test_a_slow_restart_is_not_blamed_on_the_network (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    begin_restart (2);
    lose_path (TIMEOUT);
    pass (17000);
    assert_string_equal (job ().reason, "NoPath");
    assert_non_null (strstr (job ().message, "worker w2 restarts"));
    pass (70000);
    end_restart (2);
    pass (3000); /* w1 needs time to connect again */
    players[1].path.name = NULL;
    pass (7000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    assert_int_equal (stall_writes, 2);
}

static void test_a_path_that_is_missing_after_a_restart_is_explained (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    begin_restart (2);
    lose_path (TIMEOUT);
    pass (13000);
    end_restart (2);
    pass (13000);
    assert_int_equal (stall_writes, 0);
    pass (4000);
    assert_non_null (strstr (job ().message, "Allow connections from w1 to the lane of w2"));
}

static void test_a_path_that_comes_and_goes_is_one_stall (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    for (int i = 0; i < 9; i++) {
        lose_path (i % 2 ? TIMEOUT : "no host of a tunnel answers");
        pass (17000);
        players[1].path.name = NULL;
        pass (3000);
        assert_int_equal (job ().phase, JOB_RECOVERING);
    }
    assert_int_equal (count_events ("recovering", ""), 1);
    assert_in_range (stall_writes, 2, 4); /* a new message once a minute */
}

static void test_a_new_leader_continues (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    lose_path (TIMEOUT);
    pass (14000);
    start_leader (2);
    pass (3000);
    assert_int_equal (job ().phase, JOB_RECOVERING);
    start_leader (3);
    players[1].is_silent = true; /* its report is not there yet */
    pass (9000);
    players[1].is_silent = false;
    pass (9000);
    assert_int_equal (stall_writes, 1);
    players[1].path.name = NULL;
    start_leader (4);
    pass (8000);
    assert_int_equal (job ().phase, JOB_RUNNING);
}

static void test_a_long_cause_leaves_room_for_the_remedy (void **state)
{
    (void)state;
    char failures[1001] = "";
    for (size_t i = 0; i < 1000; i++)
        failures[i] = "\xc3\xa9"[i % 2];
    start_job (1, LAUNCH_PLAIN);
    lose_path (failures);
    pass (17000);
    assert_non_null (strstr (job ().message, "w1 cannot reach w2: \xc3\xa9"));
    assert_non_null (strstr (job ().message, "The ranks wait"));
}

static void test_a_job_without_aggregators_needs_no_path (void **state)
{
    (void)state;
    start_job (0, LAUNCH_PLAIN);
    lose_path (TIMEOUT);
    pass (20000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    fail_rank (3, "exit code 1");
    pass (3000);
    assert_int_equal (job ().phase, JOB_FAILED);
}

static void test_a_site_that_is_cut_off (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    lose_path (TIMEOUT);
    set_state (2, WORKER_UNREACHABLE);
    set_state (3, WORKER_UNREACHABLE);
    pass (600000);
    assert_int_equal (count_events ("recovering", "WorkerUnreachable: the masters cannot reach "
                                                  "worker w2 (site home) and 1 more"),
                      1);
    assert_non_null (strstr (players[1].waits_for, "WorkerUnreachable"));
    set_state (2, WORKER_ACTIVE);
    set_state (3, WORKER_ACTIVE);
    pass (2000); /* the path comes back a little later */
    players[1].path.name = NULL;
    pass (7000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    assert_int_equal (count_events ("recovering", ""), 1);
    assert_int_equal (job ().epoch, 1);
}

/*  ---- failures -------------------------------------------------------------------------- */

static void test_a_failure_while_two_other_workers_have_no_path_uses_no_attempt (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    lose_path (TIMEOUT);
    for (int i = 0; i < 600; i++) { /* for ten minutes, each run fails at once */
        fail_rank (3, "NEXUS_TIMEOUT has ended the wait");
        pass (1000);
    }
    assert_string_equal (job ().reason, "NoPath");
    assert_int_equal (task_on (3).failures, 0);
    assert_in_range (task_on (3).attempt, 10, 20);
    players[1].path.name = NULL;
    pass (70000);
    assert_int_equal (job ().phase, JOB_RUNNING);
    fail_rank (3, "exit code 1");
    pass (3000);
    assert_int_equal (job ().phase, JOB_FAILED);
}

static void test_a_failure_waits_for_the_verdict_about_a_late_worker (void **state)
{
    (void)state;
    start_job (1, LAUNCH_PLAIN);
    players[2].is_silent = true;
    pass (10000);
    fail_rank (1, "NEXUS_TIMEOUT sets this limit");
    pass (10000);
    set_state (2, WORKER_LOST);
    pass (3000);
    assert_string_equal (job ().reason, "WorkerLost");
    assert_non_null (strstr (players[1].waits_for, "WorkerLost: worker w2"));
    assert_int_equal (task_on (1).attempt, 1);
    assert_int_equal (task_on (1).failures, 0);
}

static void test_torchrun_notices_a_lost_worker_before_the_masters (void **state)
{
    (void)state;
    start_job (0, LAUNCH_TORCHRUN);
    players[2].is_silent = true;
    fail_rank (1, "connection reset by peer");
    pass (1000);
    set_state (2, WORKER_LOST);
    pass (3000);
    assert_int_equal (job ().phase, JOB_RECOVERING);
    assert_int_equal (task_on (1).failures, 0);
}

static void test_the_first_failure_remains_the_reason (void **state)
{
    (void)state;
    start_job (0, LAUNCH_TORCHRUN);
    fail_rank (3, "out of memory");
    send_report (3);
    harness_advance (harness, 10);
    fail_rank (1, "connection reset by peer");
    fail_rank (2, "connection reset by peer");
    pass (3000);
    assert_int_equal (job ().phase, JOB_FAILED);
    assert_non_null (strstr (job ().message, "out of memory"));
}

static void test_ranks_that_may_be_only_slow_to_connect_have_no_excuse (void **state)
{
    (void)state;
    start_job (0, LAUNCH_TORCHRUN);
    players[1].path =
        (missing_path_t){.name = "", .failures = "192.168.1.10:22000", .job_id = JOB_ID};
    pass (3000);
    assert_int_equal (
        count_events ("recovering", "RanksNotConnected: rank 0 has waited at 192.168.1.10:22000"),
        1);
    assert_string_equal (players[2].waits_for, "");
    fail_rank (2, "exit code 1");
    pass (3000);
    assert_int_equal (job ().phase, JOB_FAILED);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_job_without_a_path_says_why_and_continues),
        TEST (test_a_slow_restart_is_not_blamed_on_the_network),
        TEST (test_a_path_that_is_missing_after_a_restart_is_explained),
        TEST (test_a_path_that_comes_and_goes_is_one_stall),
        TEST (test_a_new_leader_continues),
        TEST (test_a_long_cause_leaves_room_for_the_remedy),
        TEST (test_a_job_without_aggregators_needs_no_path),
        TEST (test_a_site_that_is_cut_off),
        TEST (test_a_failure_while_two_other_workers_have_no_path_uses_no_attempt),
        TEST (test_a_failure_waits_for_the_verdict_about_a_late_worker),
        TEST (test_torchrun_notices_a_lost_worker_before_the_masters),
        TEST (test_ranks_that_may_be_only_slow_to_connect_have_no_excuse),
        TEST (test_the_first_failure_remains_the_reason),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
