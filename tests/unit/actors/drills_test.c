/*  drills_test - what nodes measure, the ledger, the report, and the refusals of the API */
#include "actors/drills/observations.h"
#include "actors/drills/participant.h"
#include "actors/drills/report.h"
#include "actors/gateway/api/gateway.h"
#include "actors/protocol/messages/consensus.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"
#include "transport/cut.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t ledger;

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&ledger);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_clear (&ledger);
    return 0;
}

static void expect_text (const char *text, const char *part)
{
    if (!text || !strstr (text, part))
        fail_msg ("expected \"%s\" in \"%s\"", part, text ? text : "");
}

static void put (ledger_table_t table, ledger_key_t key, const void *value)
{
    buffer_t bytes = {0};
    tables_txn_t *txn = tables_begin (ledger.tables, true, NULL);
    record_encode (ledger_table_record (table), value, &bytes);
    assert_int_equal (
        tables_put (txn, table, ledger_slice (&key), (slice_t){bytes.data, bytes.size}, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

/*  ---- measurements ------------------------------------------------------------------------ */

static void test_an_outage_begins_at_the_last_read (void **state)
{
    (void)state;
    static outages_t outages;
    outages_note_read (&outages, -50);
    outages_note_change (&outages); /* before the cut */
    outages_note_read (&outages, -10);
    outages_note_read (&outages, 100);
    outages_note_change (&outages);
    outages_note_change (&outages);
    outages_note_read (&outages, 900);
    outages_note_read (&outages, 5000); /* slow, but with the same leader */
    const drill_observation_t seen = {.outages = {outages.items, outages.count}}, *masters = &seen;
    assert_int_equal (outages_common_ms (&masters, 1), 800);
    for (int64_t i = 0; i < 2 * (int64_t)DRILL_OUTAGES_MAX; i++) {
        outages_note_change (&outages);
        outages_note_read (&outages, 6000 + i);
    }
    assert_int_equal (outages.count, DRILL_OUTAGES_MAX);
}

static void test_only_an_outage_of_all_masters_counts (void **state)
{
    (void)state;
    drill_outage_t cut[] = {{0, 60000}}, a[] = {{0, 700}, {5000, 6000}}, b[] = {{100, 5400}};
    const drill_observation_t seen[] = {
        {.outages = {cut, 1}}, {.outages = {a, 2}}, {.outages = {b, 1}}, {.took_part = true}};
    const drill_observation_t *masters[] = {&seen[0], &seen[1], &seen[2], &seen[3]};
    assert_int_equal (outages_common_ms (masters, 1), 60000);
    assert_int_equal (outages_common_ms (masters, 3), 600 + 400);
    assert_int_equal (outages_common_ms (masters, 4), 0);
}

static void test_waits_of_a_rank_add_up (void **state)
{
    (void)state;
    pauses_t pauses = {0};
    pauses_note (&pauses, "a", 0, 9000, -500);
    pauses_note (&pauses, "a", 0, UINT64_MAX, 500); /* only the time since the cut counts */
    pauses_note (&pauses, "a", 0, 0, 1500);
    pauses_note (&pauses, "a", 1, 0, 1500);
    pauses_note (&pauses, "a", 0, 3000, 8000);
    pauses_note (&pauses, "a", 0, 4000, 9000);
    assert_int_equal (pauses.items[0].pause_ms, 500 + 4000);
    assert_int_equal (pauses.items[1].pause_ms, 0);
    assert_true (pause_lasts (&pauses.items[0], 6000, 9500));
    assert_false (pause_lasts (&pauses.items[0], 6000, 20000)); /* its process has ended */
    pauses_note (&pauses, "a", 0, 3000, 50000);
    assert_false (pause_lasts (&pauses.items[0], 6000, 50000)); /* the cut is long ago */
    array_free (&pauses);
}

/*  ---- a worker ---------------------------------------------------------------------------- */

static void test_a_worker_cuts_far_ranks_once (void **state)
{
    (void)state;
    const drill_participant_args_t args = {.has_tunnels = true};
    const record_key_t master = key_of (1), rank = key_of (30);
    const address_t from = address_remote (&master, "drills", 0);
    group_host_t hosts[] = {{.node = key_of (2), .site = "a"}, {.node = key_of (3), .site = "b"}};
    group_member_t members[] = {{.key = key_of (20), .node = hosts[0].node},
                                {.key = rank, .node = hosts[1].node}};
    group_view_t view = {.members = {members, 2}, .hosts = {hosts, 2}};
    const drill_order_t order = {7, "a", true, 2000, 60000, {master.bytes, sizeof master}};
    harness_t *worker = harness_new (&drill_participant_behaviour, &args, NULL, NULL);
    harness_deliver (worker, NULL, &assignment_record, &(assignment_t){.groups = {&view, 1}});
    harness_deliver (worker, &from, &drill_order_record, &order);
    assert_int_equal (harness_count (worker, &cut_order_record), 4);
    const cut_order_t *cut = harness_find (worker, cut_order);
    const record_key_t far[] = {master, hosts[1].node, rank};
    assert_int_equal (cut->nodes.size, sizeof far);
    assert_memory_equal (cut->nodes.data, far, sizeof far);
    assert_int_equal (cut->end_ns, harness_now (worker) + MS_TO_NS (62000));

    harness_clear (worker);
    harness_advance (worker, 62000);
    harness_deliver (worker, &from, &drill_order_record, &order);
    assert_int_equal (harness_count (worker, &cut_order_record), 0);
    for (uint64_t nonce = 7; nonce <= 8; nonce++) {
        uint64_t asked = harness_ask (worker, &from, &drill_ask_record, &(drill_ask_t){nonce});
        const drill_observation_t *seen = harness_expect_reply (worker, asked, drill_observation);
        assert_true (seen->took_part == (nonce == 7) && !seen->is_cut);
    }
    harness_destroy (&worker);
}

/*  ---- the ledger -------------------------------------------------------------------------- */

static nexus_code_t start (bool is_checked)
{
    return COMMAND (&ledger, start_drill, .entry.drill.site = "a", .is_checked = is_checked);
}

static int advance (const char *id, drill_phase_t phase)
{
    drill_entry_t entry;
    assert_int_equal (COMMAND (&ledger, advance_drill, {id, "a", (int)phase}), NEXUS_OK);
    assert_true (ledger_fixture_get (&ledger, LEDGER_DRILLS, drill_key (id), &entry));
    return entry.drill.phase;
}

static void test_one_drill_at_a_time (void **state)
{
    (void)state;
    drill_entry_t entry;
    assert_int_equal (start (false), NEXUS_CONFLICT);
    for (int i = 1; i <= DRILLS_KEPT + 1; i++) {
        const char *id = arena_printf (&ledger.arena, "%d", i);
        assert_int_equal (start (true), NEXUS_OK);
        assert_string_equal (ledger.value, id);
        assert_int_equal (advance (id, DRILL_RECOVERING), DRILL_RECOVERING);
        assert_int_equal (start (true), NEXUS_CONFLICT);
        assert_int_equal (advance (id, DRILL_RECOVERED), DRILL_RECOVERED);
        assert_int_equal (advance (id, DRILL_FAILED), DRILL_RECOVERED);
    }
    assert_false (ledger_fixture_get (&ledger, LEDGER_DRILLS, drill_key ("1"), &entry));
    assert_false (ledger_fixture_get (&ledger, LEDGER_DRILLS, drill_key ("2x"), &entry));
    assert_true (ledger_fixture_get (&ledger, LEDGER_DRILLS, drill_key ("2"), &entry));
    ledger_fixture_expect_sound (&ledger);
}

/*  ---- the report -------------------------------------------------------------------------- */

/*  Returns the first problem of a job that had one running rank. */
static const char *judge (job_phase_t phase, task_phase_t task, bool waits, int expected_pending)
{
    static const char *command[] = {"true"};
    job_t job;
    record_init (&job_record, &job);
    job.id = job.spec.name = "j";
    job.spec.command = (record_strings_t){command, 1};
    job.phase = (int)phase;
    put (LEDGER_JOBS, ledger_key_text ("j"), &job);
    put (LEDGER_TASKS, ledger_key_number ("j", 0),
         &(task_t){.job_id = "j", .phase = (int)task, .attempt = 3});
    drill_job_t before = {.id = "j", .phase = JOB_RUNNING};
    drill_baseline_t baseline = {.attempts = 1, .ranks = 1};
    drill_pause_t pauses[] = {{"j", 0, 7000, waits}, {"other", 0, 9000, true}};
    const drill_entry_t entry = {.drill.jobs = {&before, 1}, .baselines = {&baseline, 1}};
    const drill_observation_t seen = {.took_part = true, .pauses = {pauses, 2}};
    const drill_node_t node = {.name = "w1", .observation = &seen};
    drill_t drill;
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (drill_report (txn, &entry, &node, 1, &ledger.arena, &drill, &ledger.error),
                      expected_pending);
    tables_abort (&txn);
    assert_int_equal (drill.restarts, 2);
    assert_int_equal (drill.jobs.items[0].pause_ms, 7000);
    assert_int_equal (drill.leaderless_ms, -1);
    return drill.problems.count ? drill.problems.items[0] : NULL;
}

static void test_names_jobs_that_have_not_recovered (void **state)
{
    (void)state;
    assert_null (judge (JOB_RUNNING, TASK_RUNNING, false, 0));
    assert_null (judge (JOB_CANCELLED, TASK_STOPPED, true, 0));
    expect_text (judge (JOB_RUNNING, TASK_RUNNING, true, 1), "a rank still waits");
    expect_text (judge (JOB_RUNNING, TASK_ASSIGNED, false, 1), "runs 0 of its 1 ranks");
    expect_text (judge (JOB_RECOVERING, TASK_WAITING, false, 1), "j is recovering");
    expect_text (judge (JOB_FAILED, TASK_FAILED, false, 0), "j has failed");
}

static void test_a_drill_without_a_cut_fails (void **state)
{
    (void)state;
    const drill_observation_t nothing = {.took_part = false};
    drill_node_t nodes[2 * DRILL_LINES_MAX];
    drill_t drill;
    for (size_t i = 0; i < sizeof nodes / sizeof nodes[0]; i++)
        nodes[i] = (drill_node_t){.name = "w", .observation = &nothing};
    assert_int_equal (drill_report (NULL, &(drill_entry_t){.nonce = 1}, nodes,
                                    sizeof nodes / sizeof nodes[0], &ledger.arena, &drill, NULL),
                      0);
    expect_text (drill.problems.items[0], "no node knows of the cut");
    assert_string_equal (drill.notes.items[DRILL_LINES_MAX - 1], "and more");
}

/*  ---- the API ----------------------------------------------------------------------------- */

static const master_t master = {.key = {{1}}, .name = "m1", .site = "a"};

static void put_worker (const char *site, worker_state_t state)
{
    const worker_t worker = {.key = key_of (2),
                             .name = "w1",
                             .site = site,
                             .session = 1,
                             .state = (int)state};
    put (LEDGER_WORKERS, ledger_key_node (&worker.key), &worker);
}

/*  Returns the refusal, or NULL if the drill is proposed. */
static const char *ask (const char *site)
{
    const gateway_args_t args = {.tables = ledger.tables, .name = "m1"};
    harness_t *gateway = harness_new (&gateway_behaviour, &args, &master.key, NULL);
    buffer_t input = {0};
    record_encode (&drill_request_record, &(drill_request_t){site, 1000, 1000, true}, &input);
    const api_call_t call = {
        .operation = "startDrill", .input = {input.data, input.size}, .role = API_ADMIN};
    uint64_t asked = harness_ask (gateway, NULL, &api_call_record, &call);
    assert_non_null (harness_find (gateway, read_barrier));
    harness_reply (gateway, harness_message (gateway), &done_record, &(done_t){0});
    const char *refusal =
        harness_count (gateway, &propose_record)
            ? NULL
            : arena_strdup (&ledger.arena, harness_expect_reply (gateway, asked, api_answer)->text);
    buffer_free (&input);
    harness_destroy (&gateway);
    return refusal;
}

static void test_refuses_a_cut_that_cannot_work (void **state)
{
    (void)state;
    put (LEDGER_MASTERS, ledger_key_node (&master.key), &master);
    put_worker ("a", WORKER_ACTIVE);
    expect_text (ask ("a"), "a is the only site");
    put_worker ("b", WORKER_LOST);
    expect_text (ask ("b"), "no master or worker runs in the site b");
    put_worker ("b", WORKER_ACTIVE);
    assert_null (ask ("b"));
}

#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (an_outage_begins_at_the_last_read),
        TEST (only_an_outage_of_all_masters_counts),
        TEST (waits_of_a_rank_add_up),
        TEST (a_worker_cuts_far_ranks_once),
        TEST (one_drill_at_a_time),
        TEST (names_jobs_that_have_not_recovered),
        TEST (a_drill_without_a_cut_fails),
        TEST (refuses_a_cut_that_cannot_work),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
