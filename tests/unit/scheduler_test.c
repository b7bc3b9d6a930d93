/*  scheduler_test - what the scheduler proposes and what it sends to workers

    The test applies the proposals to a ledger. */
#include "actors/protocol/messages/job_waits.h"
#include "actors/scheduler/scheduler.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/scaling.h"
#include "actors/protocol/messages/job_waits.h"
#include "actors/protocol/rules/task_memory.h"
#include "ledger_fixture.h"

#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static scheduler_args_t args;
static harness_t *harness;

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    args = (scheduler_args_t){fixture.tables};
    harness = harness_new (&scheduler_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    assert_non_null (harness_expect (harness, leadership_subscribe));
    assert_non_null (harness_expect (harness, ledger_subscribe));
    join_token_entry_t token = {.key = key_of (999), .uses = 1000, .not_after_ms = 10};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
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

/*  ---- helpers --------------------------------------------------------------------------- */

static void changed (void)
{
    harness_deliver (harness, NULL, &ledger_changed_record, &(ledger_changed_t){1, UINT64_MAX});
}

static void lead (uint64_t term, bool leading)
{
    leadership_t leadership = {.term = term, .leading = leading};
    harness_deliver (harness, NULL, &leadership_record, &leadership);
}

static void hear (unsigned n, worker_state_t state, uint64_t session)
{
    worker_t worker = {.key = key_of (n),
                       .name = "x",
                       .session = session,
                       .state = (int)state,
                       .resources = {.cpu = 2},
                       .lane = "tcp://1.2.3.4:5"};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

/*  Adds worker n with session 100 + n. */
static void add_worker (unsigned n)
{
    char name[16];
    snprintf (name, sizeof (name), "w%u", n);
    worker_t worker = {.key = key_of (n), .name = name};
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (999)),
                      NEXUS_OK);
    hear (n, WORKER_ACTIVE, 100 + n);
}

static job_spec_t spec_of (uint64_t ranks)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = ranks;
    return spec;
}

static const char *submit_spec (const job_spec_t *spec)
{
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = *spec), NEXUS_OK);
    return arena_strdup (&fixture.arena, fixture.value);
}

static const char *submit (uint64_t ranks)
{
    job_spec_t spec = spec_of (ranks);
    return submit_spec (&spec);
}

/*  Sends a report without tasks. The worker follows this version of its assignment. */
static void here (unsigned n, uint64_t assignment)
{
    record_key_t key = key_of (n);
    address_t from = address_remote (&key, "agent", 0);
    worker_report_t report = {.session = 100 + n, .assignment = assignment};
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, &from, &worker_report_record, &report);
    harness_set_role (harness, ROLE_MASTER);
}

static void report (unsigned n, uint64_t session, task_state_t *tasks, size_t count)
{
    record_key_t key = key_of (n);
    address_t from = address_remote (&key, "agent", 0);
    worker_report_t out = {.session = session, .assignment = UINT64_MAX, .tasks = {tasks, count}};
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, &from, &worker_report_record, &out);
    harness_set_role (harness, ROLE_MASTER);
}

/*  Returns the kind of the proposed command. */
static unsigned kind_of (const propose_t *propose)
{
    return (unsigned)propose->command.data[0] << 8 | propose->command.data[1];
}

/*  The leader announces its demand beside all else; scaling_test.c checks that. */
static bool is_scaling (const propose_t *propose)
{
    return kind_of (propose) == note_scaling_record.id;
}

static const message_t *expect_proposal (const record_t *kind)
{
    const propose_t *propose;
    while ((propose = harness_find (harness, propose)) && is_scaling (propose))
        continue;
    assert_non_null (propose);
    assert_int_equal (kind_of (propose), kind->id);
    assert_string_equal (harness_message (harness)->to.actor, "election");
    return message_retain ((message_t *)harness_message (harness));
}

/*  Applies a proposal and replies, like election and ledger. */
static void commit (const message_t *request)
{
    const propose_t *propose = request->body;
    nexus_code_t code =
        ledger_fixture_apply_bytes (&fixture, propose->command.data, propose->command.size);
    ledger_fixture_mark (&fixture);
    if (!code && fixture.changed)
        changed ();
    if (code)
        harness_reply_failure (harness, request, code, fixture.error.text);
    else
        harness_reply (harness, request, &proposed_record,
                       &(proposed_t){fixture.index, fixture.value});
    message_release ((message_t **)&request);
}

static void refuse (const message_t *request)
{
    harness_reply_failure (harness, request, NEXUS_UNAVAILABLE, "no leader");
    message_release ((message_t **)&request);
}

/*  Applies proposals until there are no more. Returns their number. */
static size_t commit_all (void)
{
    size_t count = 0;
    while (harness_count (harness, &propose_record)) {
        const propose_t *propose = harness_find (harness, propose);
        assert_non_null (propose);
        if (is_scaling (propose))
            continue;
        commit (message_retain ((message_t *)harness_message (harness)));
        assert_true (++count < 1000);
    }
    return count;
}

/*  Returns the newest assignment for this worker, and the number of assignments. Drops those for
    other workers. */
static const assignment_t *expect_assignment (unsigned n, size_t *ret_count)
{
    static const message_t *found;
    size_t count = 0;
    record_key_t key = key_of (n);
    if (found)
        message_release ((message_t **)&found);
    while (harness_count (harness, &assignment_record)) {
        assert_non_null (harness_find (harness, assignment));
        const message_t *message = harness_message (harness);
        if (!same_key (&message->to.node, &key))
            continue;
        count++;
        if (found)
            message_release ((message_t **)&found);
        found = message_retain ((message_t *)message);
        assert_string_equal (found->to.actor, "agent");
    }
    if (ret_count)
        *ret_count = count;
    return found ? found->body : NULL;
}

static job_phase_t phase (const char *job)
{
    return (job_phase_t)ledger_fixture_job (&fixture, job).phase;
}

/*  ---- leading --------------------------------------------------------------------------- */

static void test_a_follower_sends_nothing (void **state)
{
    (void)state;
    add_worker (1);
    submit (1);
    changed ();
    here (1, 0);
    harness_advance (harness, 1000);
    lead (3, false);
    assert_true (harness_quiet (harness));
    lead (4, true); /* now it places jobs at once */
    commit (expect_proposal (&place_job_record));
    assert_non_null (expect_assignment (1, NULL));
}

static void test_the_leader_places_a_job_and_sends_assignments (void **state)
{
    (void)state;
    add_worker (1);
    add_worker (2);
    lead (3, true);
    here (1, 0);
    here (2, 0);
    const assignment_t *assignment = expect_assignment (1, NULL);
    assert_non_null (assignment);
    assert_int_equal (assignment->tasks.count, 0);
    harness_clear (harness);
    const char *job = submit (2);
    changed ();
    const message_t *proposal = expect_proposal (&place_job_record);
    changed (); /* no other plan starts before the reply */
    harness_advance (harness, 500);
    assert_true (commit_all () == 0 && harness_quiet (harness));
    commit (proposal);
    assert_int_equal (phase (job), JOB_RUNNING);
    size_t count;
    assignment = expect_assignment (1, &count);
    assert_int_equal (count, 1);
    assert_int_equal (assignment->tasks.count, 1);
    assert_int_equal (assignment->version >> 32, 3);
    assert_int_equal (assignment->groups.items[0].version, assignment->version);
}

static void test_an_assignment_is_sent_again_if_the_worker_does_not_follow (void **state)
{
    (void)state;
    size_t count;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    uint64_t version = expect_assignment (1, NULL)->version;
    here (1, 0); /* the assignment may still be on its way */
    expect_assignment (1, &count);
    assert_int_equal (count, 0);
    harness_advance (harness, 400);
    here (1, 0);
    const assignment_t *assignment = expect_assignment (1, &count);
    assert_int_equal (count, 1);
    assert_int_equal (assignment->version, version);
    harness_advance (harness, 400);
    here (1, version);
    changed ();
    harness_advance (harness, 5000);
    expect_assignment (1, &count);
    assert_int_equal (count, 0);
    lead (4, true); /* a new term, so it is sent again */
    assignment = expect_assignment (1, &count);
    assert_int_equal (count, 1);
    assert_true (assignment->version > version);
    lead (4, false);
    harness_advance (harness, 400);
    here (1, 0);
    assert_true (commit_all () == 0 && harness_quiet (harness));
}

static void test_a_restarted_worker_gets_its_assignment_when_the_ledger_knows_it (void **state)
{
    (void)state;
    size_t count;
    add_worker (1);
    lead (3, true);
    report (1, 999, NULL, 0);
    expect_assignment (1, &count);
    assert_int_equal (count, 0);
    const char *job = submit (1);
    changed ();
    commit_all ();
    task_state_t done = {.job_id = job, .phase = TASK_SUCCEEDED};
    report (1, 999, &done, 1); /* from another session than the one in the ledger */
    assert_true (harness_quiet (harness));
    hear (1, WORKER_ACTIVE, 999);
    changed ();
    assert_int_equal (commit_all (), 1); /* placed again */
    const assignment_t *assignment = expect_assignment (1, &count);
    assert_true (count > 0);
    assert_int_equal (assignment->tasks.items[0].attempt, 1);
}

static void test_the_next_plan_waits_until_the_ledger_shows_the_last_one (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    submit (1);
    changed ();
    const message_t *plan = expect_proposal (&place_job_record);
    harness_clear (harness);
    harness_reply (harness, plan, &proposed_record, &(proposed_t){.index = fixture.index + 1});
    here (1, 0);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    const propose_t *propose = plan->body;
    assert_int_equal (
        ledger_fixture_apply_bytes (&fixture, propose->command.data, propose->command.size),
        NEXUS_OK);
    ledger_fixture_mark (&fixture);
    changed ();
    size_t count;
    expect_assignment (1, &count);
    assert_int_equal (count, 1);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    message_release ((message_t **)&plan);
}

/*  ---- reports --------------------------------------------------------------------------- */

static void test_new_task_states_go_into_the_ledger (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (2);
    changed ();
    commit_all ();
    harness_clear (harness);
    task_state_t tasks[] = {{.job_id = job, .phase = TASK_RUNNING, .key = key_of (7)},
                            {.job_id = job, .rank = 1, .phase = TASK_ASSIGNED},
                            {.job_id = job, .rank = 9, .phase = TASK_SUCCEEDED},
                            {.job_id = "none", .phase = TASK_SUCCEEDED},
                            {.job_id = job, .attempt = 3, .phase = TASK_FAILED}};
    report (1, 101, tasks, 5);
    const message_t *proposal = expect_proposal (&update_tasks_record);
    report (1, 101, tasks, 5); /* one at a time */
    assert_true (harness_quiet (harness));
    commit (proposal);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).phase, TASK_RUNNING);
    harness_clear (harness);
    report (1, 101, tasks, 5); /* known */
    assert_int_equal (harness_count (harness, &propose_record), 0);
    tasks[0].phase = TASK_SUCCEEDED;
    tasks[1].phase = TASK_SUCCEEDED;
    report (1, 101, tasks, 5);
    commit_all ();
    assert_int_equal (phase (job), JOB_SUCCEEDED);
    report (1, 101, tasks, 5);
    assert_int_equal (harness_count (harness, &propose_record), 0);
}

static void test_a_task_that_changes_in_each_report_does_not_fill_the_log (void **state)
{
    (void)state;
    add_worker (1);
    const char *job = submit (1);
    lead (3, true);
    commit_all ();
    here (1, 0);
    harness_clear (harness);
    task_state_t task = {.job_id = job, .phase = TASK_RUNNING};
    size_t news = 0;
    for (unsigned i = 0; i < 1000; i++) {
        task.key = key_of (500 + i);
        report (1, 101, &task, 1);
        for (; harness_count (harness, &propose_record); news++)
            commit (expect_proposal (&update_tasks_record));
        harness_clear (harness);
        harness_advance (harness, 10);
    }
    assert_in_range (news, 250, 310); /* a hundred at once, then twenty per second */
}

static void test_states_of_tasks_of_other_workers_are_ignored (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    record_key_t key = key_of (1);
    address_t from = address_remote (&key, "agent", 0);
    worker_report_t out = {.session = 101};
    for (int role = ROLE_NONE; role <= ROLE_JOINER; role++) {
        harness_set_role (harness, (role_t)role);
        if (role != ROLE_WORKER)
            harness_deliver (harness, &from, &worker_report_record, &out);
        if (role != ROLE_LOCAL)
            harness_deliver (harness, &from, &leadership_record, &(leadership_t){.term = 9});
    }
    assert_true (harness_quiet (harness));
    here (2, 0); /* connected, but not in this ledger */
    assert_true (harness_quiet (harness));
    here (1, 0);
    assert_non_null (expect_assignment (1, NULL));
}

static void test_new_aggregator_states_go_into_the_ledger (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1);
    spec.aggregation.shards = 1;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit_spec (&spec);
    changed ();
    commit_all ();
    shard_state_t shard = {job, 0, 1, true};
    record_key_t key = key_of (1);
    address_t from = address_remote (&key, "agent", 0);
    worker_report_t out = {.session = 101, .assignment = UINT64_MAX, .shards = {&shard, 1}};
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, &from, &worker_report_record, &out);
    assert_int_equal (commit_all (), 1);
    assert_int_equal (ledger_fixture_shard (&fixture, job, 0).phase, SHARD_READY);
    harness_deliver (harness, &from, &worker_report_record, &out);
    assert_int_equal (commit_all (), 0);
}

static void test_rejected_proposals_are_repeated_at_the_next_tick (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (1);
    changed ();
    size_t tries = 0;
    for (int i = 0; i < 100; i++) {
        if (harness_count (harness, &propose_record)) {
            tries++;
            refuse (expect_proposal (&place_job_record));
        }
        harness_advance (harness, 10);
    }
    assert_in_range (tries, 5, 12);
    harness_advance (harness, 200);
    commit_all ();
    harness_clear (harness);
    task_state_t task = {.job_id = job, .phase = TASK_RUNNING, .key = key_of (7)};
    report (1, 101, &task, 1);
    tries = 0;
    for (int i = 0; i < 100; i++) {
        if (harness_count (harness, &propose_record)) {
            tries++;
            refuse (expect_proposal (&update_tasks_record));
        }
        harness_advance (harness, 10);
    }
    assert_in_range (tries, 5, 12);
    harness_advance (harness, 100);
    const message_t *lost = expect_proposal (&update_tasks_record);
    harness_advance (harness, 5200); /* the deadline of the proposal */
    message_release ((message_t **)&lost);
    commit_all ();
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).phase, TASK_RUNNING);
}

static void test_replies_to_an_earlier_term_are_ignored (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (1);
    changed ();
    const message_t *old = expect_proposal (&place_job_record);
    lead (3, false);
    changed ();
    harness_advance (harness, 200);
    lead (4, true);
    const message_t *new = expect_proposal (&place_job_record);
    commit (old);
    assert_int_equal (phase (job), JOB_RUNNING);
    commit (new); /* a conflict, because the epoch is newer */
    harness_advance (harness, 200);
    assert_int_equal (commit_all (), 0);
    assert_int_equal (ledger_fixture_job (&fixture, job).epoch, 1);
}

/*  ---- time ------------------------------------------------------------------------------ */

static void test_a_rank_starts_again_after_its_back_off (void **state)
{
    (void)state;
    size_t count;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (1);
    changed ();
    commit_all ();
    task_state_t task = {.job_id = job, .phase = TASK_FAILED, .exit_code = 1};
    report (1, 101, &task, 1);
    commit_all ();
    const assignment_t *assignment = expect_assignment (1, NULL);
    assert_int_equal (assignment->tasks.count, 0);
    harness_advance (harness, 300);
    expect_assignment (1, &count);
    assert_int_equal (count, 0);
    harness_advance (harness, 300);
    assignment = expect_assignment (1, &count);
    assert_int_equal (count, 1);
    assert_int_equal (assignment->tasks.items[0].attempt, 1);
}

static void test_a_job_ends_after_max_runtime (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1);
    spec.max_runtime_ms = 2000;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit_spec (&spec);
    spec.max_runtime_ms = UINT64_MAX;
    const char *other = submit_spec (&spec);
    changed ();
    commit_all ();
    assert_int_equal (phase (job), JOB_RUNNING);
    harness_advance (harness, 1900);
    assert_int_equal (commit_all (), 0);
    harness_advance (harness, 300);
    assert_int_equal (commit_all (), 1);
    assert_int_equal (phase (job), JOB_STOPPING);
    assert_true (expect_assignment (1, NULL)->tasks.items[0].stop);
    task_state_t task = {.job_id = job, .phase = TASK_STOPPED};
    report (1, 101, &task, 1);
    commit_all ();
    assert_int_equal (phase (job), JOB_TIMED_OUT);
    assert_int_equal (phase (other), JOB_RUNNING);
}

/*  The ledger announces no command that changes nothing. */
static void test_a_plan_follows_a_proposal_that_has_changed_nothing (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1);
    spec.max_runtime_ms = 2000;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const end_job_t stop = {submit_spec (&spec), JOB_CANCELLED, "Stopped", "stopped by ann", 1};
    changed ();
    commit_all ();
    harness_advance (harness, 2200);
    const message_t *overdue = expect_proposal (&end_job_record);
    assert_int_equal (ledger_fixture_apply (&fixture, &end_job_record, &stop), NEXUS_OK);
    const char *next = submit (1);
    changed ();
    commit (overdue);
    harness_advance (harness, 200);
    commit_all ();
    assert_int_equal (phase (next), JOB_RUNNING);
}

/*  The second leader starts after 40 of 60 seconds. Its monotonic clock differs from that of the
    first one. */
static void test_max_runtime_continues_when_another_master_leads (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1);
    spec.max_runtime_ms = 60000;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit_spec (&spec);
    changed ();
    for (int s = 0; s < 40; s++) {
        harness_advance (harness, 1000);
        commit_all ();
    }
    harness_destroy (&harness);
    harness = harness_new (&scheduler_behaviour, &args, NULL, NULL);
    harness_clear (harness);
    lead (4, true);
    here (1, 0);
    for (int s = 0; s < 19; s++) {
        harness_advance (harness, 1000);
        commit_all ();
    }
    assert_int_equal (phase (job), JOB_RUNNING);
    for (int s = 0; s < 12; s++) { /* the ledger's clock may be 10 s behind */
        harness_advance (harness, 1000);
        commit_all ();
    }
    assert_int_equal (phase (job), JOB_STOPPING);
}

/*  ---- why jobs wait --------------------------------------------------------------------- */

static void test_a_waiting_job_says_why_it_waits (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *big = submit (3);
    changed ();
    assert_int_equal (commit_all (), 1);
    assert_string_equal (ledger_fixture_job (&fixture, big).reason, "InsufficientCapacity");
    harness_advance (harness, 5000);
    assert_int_equal (commit_all (), 0); /* no new explanation */

    /*  Small changes of free resources do not cause a command for each small job. */
    size_t explained = 0;
    for (int i = 0; i < 100; i++) {
        const char *small = submit (1);
        changed ();
        while (harness_count (harness, &propose_record)) {
            const propose_t *propose = harness_find (harness, propose);
            explained += kind_of (propose) == explain_job_record.id;
            commit (message_retain ((message_t *)harness_message (harness)));
        }
        assert_int_equal (phase (small), JOB_RUNNING);
        task_state_t task = {.job_id = small, .phase = TASK_SUCCEEDED};
        report (1, 101, &task, 1);
        while (harness_count (harness, &propose_record)) {
            const propose_t *propose = harness_find (harness, propose);
            explained += kind_of (propose) == explain_job_record.id;
            commit (message_retain ((message_t *)harness_message (harness)));
        }
        harness_advance (harness, 20);
        harness_clear (harness);
    }
    assert_in_range (explained, 0, 6);
    add_worker (2);
    changed ();
    harness_advance (harness, 200);
    commit_all ();
    assert_int_equal (phase (big), JOB_RUNNING);
}

static void test_a_worker_that_cannot_start_ranks_gets_none_and_then_one (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    worker_health_t health = {.key = key_of (1), .gate = GATE_CLOSED};
    harness_deliver (harness, NULL, &worker_health_record, &health);
    const char *first = submit (1), *second = submit (1);
    changed ();
    commit_all ();
    assert_int_equal (phase (first), JOB_QUEUED);
    assert_string_equal (ledger_fixture_job (&fixture, first).reason, "InsufficientCapacity");
    assert_non_null (strstr (ledger_fixture_job (&fixture, first).message, "1 worker gets no new"));
    health.gate = GATE_PROBE;
    harness_deliver (harness, NULL, &worker_health_record, &health);
    commit_all ();
    assert_int_equal (phase (first), JOB_RUNNING);
    assert_int_equal (phase (second), JOB_QUEUED);
    health.gate = GATE_OPEN;
    harness_deliver (harness, NULL, &worker_health_record, &health);
    commit_all ();
    assert_int_equal (phase (second), JOB_RUNNING);
}

/*  ---- many ------------------------------------------------------------------------------ */

static void test_many_jobs_are_placed_in_batches (void **state)
{
    (void)state;
    enum { WORKERS = 60, JOBS = 150 };
    const char *jobs[JOBS];
    for (unsigned n = 1; n <= WORKERS; n++)
        add_worker (n);
    for (int i = 0; i < JOBS; i++)
        jobs[i] = submit (1);
    lead (3, true);
    /*  The scheduler proposes one batch at a time. Each plan considers the others of its batch. */
    size_t first = harness_count (harness, &propose_record);
    assert_in_range (first, 2 * WORKERS, JOBS);
    const message_t *batch[JOBS];
    for (size_t i = 0; i < first; i++)
        batch[i] = expect_proposal (i < 2 * WORKERS ? &place_job_record : &explain_job_record);
    for (size_t i = 0; i + 1 < first; i++) {
        commit (batch[i]);
        assert_int_equal (fixture.error.code, NEXUS_OK); /* the plans do not conflict */
        assert_int_equal (harness_count (harness, &propose_record), 0);
    }
    commit (batch[first - 1]);
    commit_all ();
    size_t running = 0;
    for (int i = 0; i < JOBS; i++)
        running += phase (jobs[i]) == JOB_RUNNING;
    assert_int_equal (running, 2 * WORKERS);
}

static void test_questions_of_one_turn_all_get_their_answers (void **state)
{
    (void)state;
    add_worker (1);
    const char *running = submit (2), *next = submit (2), *last = submit (2);
    const char *ids[] = {last, running, "none", next, last};
    static const char *const reasons[] = {"HigherPriorityAhead", "", "", "InsufficientCapacity",
                                          "HigherPriorityAhead"};
    lead (3, true);
    commit_all ();
    harness_hold (harness);
    for (size_t first = 0; first < 2; first++)
        (void)harness_ask (harness, NULL, &job_waits_get_record,
                           &(job_waits_get_t){{ids + first, 5 - first}});
    harness_turn (harness);
    for (size_t first = 0; first < 2; first++) {
        const job_waits_t *waits = harness_find (harness, job_waits);
        assert_int_equal (waits->causes.count, 5 - first);
        for (size_t i = 0; i < waits->causes.count; i++)
            assert_string_equal (waits->causes.items[i].reason, reasons[first + i]);
    }
    assert_int_equal (commit_all (), 0);
}

/*  Lets all workers report that they have no assignment. Returns how many get one. */
static size_t report_none (unsigned workers)
{
    for (unsigned n = 1; n <= workers; n++)
        here (n, 0);
    const size_t count = harness_count (harness, &assignment_record);
    (void)expect_assignment (0, NULL);
    return count;
}

static void test_assignments_are_repeated_more_slowly_if_hundreds_are_late (void **state)
{
    (void)state;
    enum { WORKERS = 600 };
    for (unsigned n = 1; n <= WORKERS; n++)
        add_worker (n);
    lead (3, true);
    assert_int_equal (report_none (WORKERS), WORKERS);
    const char *job = submit (1);
    changed ();
    commit_all ();
    assert_int_equal (phase (job), JOB_RUNNING);
    harness_advance (harness, 500);
    assert_int_equal (report_none (WORKERS), 0);
    harness_advance (harness, 500);
    assert_int_equal (report_none (WORKERS), WORKERS);
}

static void test_short_jobs_do_not_wait_for_the_rate_limit_of_their_worker (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    for (int i = 0; i < 200; i++) {
        task_state_t task = {.job_id = submit (1), .phase = TASK_SUCCEEDED};
        changed ();
        commit_all ();
        report (1, 101, &task, 1);
        commit_all ();
        assert_int_equal (phase (task.job_id), JOB_SUCCEEDED);
        harness_clear (harness);
    }
}

static void test_a_job_behind_thousands_of_shapes_starts_at_the_next_tick (void **state)
{
    (void)state;
    enum { SHAPES = 2100 };
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "large";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = 9;
    add_worker (1);
    assert_int_equal (COMMAND (&fixture, set_cluster_version, CLUSTER_VERSION), NEXUS_OK);
    for (; spec.resources.memory < SHAPES; spec.resources.memory++)
        assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec, .clock_ms = 1), NEXUS_OK);
    lead (3, true);
    assert_int_equal (commit_all (), 0);
    const char *small = submit (1);
    changed ();
    assert_int_equal (commit_all (), 0);
    harness_advance (harness, 100);
    commit_all ();
    assert_int_equal (phase (small), JOB_RUNNING);
}

/*  ---- metrics --------------------------------------------------------------------------- */

static uint64_t store_point (const char *job, uint64_t step)
{
    record_key_t key = key_of (1);
    address_t from = address_remote (&key, "agent", 0);
    metric_report_t point = {job, {.name = "loss", .step = step, .value = 1, .time_ms = 5}};
    worker_metrics_t metrics = {.points = {&point, 1}};
    harness_set_role (harness, ROLE_WORKER);
    uint64_t asked = harness_ask (harness, &from, &worker_metrics_record, &metrics);
    harness_set_role (harness, ROLE_MASTER);
    return asked;
}

static void test_the_leader_stores_metric_values_one_request_at_a_time (void **state)
{
    (void)state;
    add_worker (1);
    const char *job = submit (9);
    assert_non_null (harness_expect_reply (harness, store_point (job, 1), failure));
    lead (3, true);
    commit_all ();
    here (1, 0);
    harness_clear (harness);
    uint64_t first = store_point (job, 1);
    const message_t *proposal = expect_proposal (&worker_command_record);
    assert_non_null (harness_expect_reply (harness, store_point (job, 2), failure));
    commit (proposal);
    assert_non_null (harness_expect_reply (harness, first, done));
    first = store_point (job, 2);
    refuse (expect_proposal (&worker_command_record));
    assert_non_null (harness_expect_reply (harness, first, failure));
    first = store_point (job, 3);
    proposal = expect_proposal (&worker_command_record);
    lead (3, false); /* the replies to them are lost */
    assert_non_null (harness_expect_reply (harness, first, failure));
    message_release ((message_t **)&proposal);

    /*  A worker may store 10,000 values per second, and 5,000 at once. */
    lead (4, true);
    commit_all ();
    metric_report_t points[100];
    for (size_t i = 0; i < 100; i++)
        points[i] = (metric_report_t){job, {.name = "loss", .step = i}};
    record_key_t key = key_of (1);
    address_t from = address_remote (&key, "agent", 0);
    size_t values = 0;
    for (int i = 0; i < 500; i++) {
        harness_set_role (harness, ROLE_WORKER);
        harness_ask (harness, &from, &worker_metrics_record, &(worker_metrics_t){{points, 100}});
        harness_set_role (harness, ROLE_MASTER);
        if (harness_count (harness, &propose_record)) {
            commit (expect_proposal (&worker_command_record));
            values += 100;
        }
        harness_clear (harness);
        harness_advance (harness, 2);
    }
    assert_in_range (values, 14000, 16000);
}

/*  ---- the rest -------------------------------------------------------------------------- */

static void test_a_removed_worker_gets_no_assignment (void **state)
{
    (void)state;
    size_t count;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_OK);
    changed ();
    harness_clear (harness);
    harness_advance (harness, 400);
    here (1, 0);
    expect_assignment (1, &count);
    assert_int_equal (count, 0);
}

static void test_ranks_of_a_lost_worker_stay_until_another_one_has_room (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (2);
    changed ();
    commit_all ();
    hear (1, WORKER_LOST, 101);
    changed ();
    assert_int_equal (commit_all (), 0);
    assert_int_equal (phase (job), JOB_RECOVERING);
    hear (1, WORKER_ACTIVE, 101);
    changed ();
    harness_clear (harness);
    here (1, 0);
    assert_int_equal (commit_all (), 0);
    assert_int_equal (phase (job), JOB_RUNNING);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).attempt, 0);

    hear (1, WORKER_LOST, 101);
    add_worker (2);
    changed ();
    assert_int_equal (commit_all (), 1);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).attempt, 1);
    hear (1, WORKER_ACTIVE, 101); /* too late: its processes must stop */
    changed ();
    harness_clear (harness);
    harness_advance (harness, 400);
    here (1, 0);
    assert_int_equal (expect_assignment (1, NULL)->tasks.count, 0);
}

static void test_a_rank_that_sends_its_outputs_waits_for_its_worker (void **state)
{
    (void)state;
    add_worker (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit (1);
    changed ();
    commit_all ();
    report (1, 101,
            &(task_state_t){.job_id = job, .phase = TASK_RUNNING, .reason = "", .finishing = true},
            1);
    commit_all ();
    add_worker (2);
    hear (1, WORKER_LOST, 101);
    changed ();
    assert_int_equal (commit_all (), 0);

    hear (1, WORKER_ACTIVE, 201); /* it was restarted */
    worker_t drained = {.key = key_of (1), .name = "x", .state = WORKER_DRAINING};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = drained), NEXUS_OK);
    ledger_fixture_expect_sound (&fixture);
    changed ();
    report (1, 201, NULL, 0);
    assert_int_equal (commit_all (), 0);
    assert_int_equal (phase (job), JOB_RUNNING);
    const assignment_t *assignment = expect_assignment (1, NULL);
    assert_int_equal (assignment->tasks.count, 1);
    const task_order_t *order = assignment->tasks.items;
    assert_true (order->finishing && !order->stop && order->attempt == 0);

    hear (1, WORKER_LOST, 201);
    changed ();
    int seconds = 0;
    for (; seconds < 400 && !ledger_fixture_task (&fixture, job, 0).attempt; seconds++) {
        harness_advance (harness, 1000);
        commit_all ();
    }
    assert_in_range (seconds, 295, 305);
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_true (task.attempt == 1 && !task.not_before_ms);
}

static void test_a_rank_returns_to_its_last_worker (void **state)
{
    (void)state;
    record_key_t second = key_of (2);
    add_worker (2);
    lead (3, true);
    here (2, 0);
    const char *job = submit (1);
    changed ();
    commit_all ();
    add_worker (1);               /* as good as the other one, and earlier in the list */
    hear (2, WORKER_ACTIVE, 202); /* it was restarted */
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).phase, TASK_WAITING);
    changed ();
    commit_all ();
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_int_equal (task.attempt, 1);
    assert_true (record_key_equal (&task.worker, &second));
}

static void test_a_damaged_ledger_stops_the_scheduler (void **state)
{
    (void)state;
    const char *job = submit (1);
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_JOBS, SLICE (job), SLICE ("rubbish"), NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    lead (3, true);
    nexus_error_t error;
    assert_true (harness_ended (harness, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    ledger_fixture_clear (&fixture);
    ledger_fixture_init (&fixture);
}

/*  ---- set-up ---------------------------------------------------------------------------- */

static void upgrade (unsigned n)
{
    worker_t worker = ledger_fixture_worker (&fixture, n);
    worker.features = WORKER_FEATURE_SETUP | WORKER_FEATURE_SECRETS;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

static job_spec_t spec_with_setup (uint64_t ranks)
{
    job_spec_t spec = spec_of (ranks);
    spec.setup = spec.command;
    return spec;
}

/*  Places a job on one worker. */
static const char *place_spec (const job_spec_t *spec)
{
    add_worker (1);
    upgrade (1);
    lead (3, true);
    here (1, 0);
    const char *job = submit_spec (spec);
    changed ();
    commit_all ();
    return job;
}

static void commit_report (task_state_t *tasks, size_t count)
{
    harness_advance (harness, 100);
    report (1, 101, tasks, count);
    commit_all ();
}

static void test_coupled_ranks_are_held_until_all_are_prepared (void **state)
{
    (void)state;
    job_spec_t spec = spec_with_setup (2);
    spec.launch = LAUNCH_TORCHRUN;
    const char *job = place_spec (&spec);
    const assignment_t *assignment = expect_assignment (1, NULL);
    assert_true (assignment->tasks.items[0].hold && assignment->tasks.items[1].hold);
    task_state_t tasks[] = {
        {job, 0, .phase = TASK_ASSIGNED, .prepared = true, .reason = ""},
        {job, 1, .phase = TASK_ASSIGNED, .preparing = true, .reason = "runs its setup"}};
    commit_report (tasks, 2);
    assert_true (expect_assignment (1, NULL)->tasks.items[0].hold);
    assert_string_equal (ledger_fixture_job (&fixture, job).message,
                         "rank 1 on worker w1: runs its setup");
    tasks[1].reason = "is nearly done"; /* is no reason for a new assignment */
    commit_report (tasks, 2);
    assert_null (expect_assignment (1, NULL));
    tasks[1] = (task_state_t){job, 1, .phase = TASK_RUNNING, .key = key_of (5), .reason = ""};
    commit_report (tasks, 2);
    assert_false (expect_assignment (1, NULL)->tasks.items[0].hold);
    assert_string_equal (ledger_fixture_job (&fixture, job).reason, "Placed");
}

static void test_plain_ranks_are_held_only_for_a_setup (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (2);
    spec.resources.cpu = 0.5;
    place_spec (&spec);
    assert_false (expect_assignment (1, NULL)->tasks.items[0].hold);
    spec.setup = spec.command;
    submit_spec (&spec);
    changed ();
    commit_all ();
    assert_true (expect_assignment (1, NULL)->tasks.items[2].hold);
}

static void test_running_ranks_and_max_runtime_wait_for_a_preparing_rank (void **state)
{
    (void)state;
    job_spec_t spec = spec_with_setup (2);
    spec.max_runtime_ms = 2000;
    const char *job = place_spec (&spec);
    task_state_t tasks[] = {
        {job, 0, .phase = TASK_RUNNING, .key = key_of (5), .reason = ""},
        {job, 1, .phase = TASK_ASSIGNED, .preparing = true, .reason = "runs its setup"}};
    harness_advance (harness, 900);
    commit_report (tasks, 2);
    assert_string_equal (expect_assignment (1, NULL)->groups.items[0].waits_for,
                         "Preparing: worker w1 prepares the start of rank 1");
    harness_advance (harness, 20000);
    tasks[1] = (task_state_t){job, 1, .phase = TASK_RUNNING, .key = key_of (6), .reason = ""};
    commit_report (tasks, 2);
    assert_string_equal (expect_assignment (1, NULL)->groups.items[0].waits_for, "");
    harness_advance (harness, 800);
    commit_all ();
    assert_int_equal (phase (job), JOB_RUNNING);
    harness_advance (harness, 400);
    commit_all ();
    assert_int_equal (phase (job), JOB_STOPPING);
}

static void test_a_setup_that_fails_at_first_ends_the_job (void **state)
{
    (void)state;
    job_spec_t spec = spec_with_setup (1);
    const char *job = place_spec (&spec);
    commit_report (&(task_state_t){job, .phase = TASK_FAILED, .setup_failed = true, .reason = "no"},
                   1);
    assert_int_equal (phase (job), JOB_FAILED);
    assert_string_equal (ledger_fixture_job (&fixture, job).reason, "SetupFailed");
    assert_string_equal (ledger_fixture_job (&fixture, job).message, "rank 0 on worker w1: no");
}

static void test_a_setup_that_fails_later_uses_an_attempt (void **state)
{
    (void)state;
    job_spec_t spec = spec_with_setup (1);
    const char *job = place_spec (&spec);
    commit_report (&(task_state_t){job, .phase = TASK_FAILED, .reason = "crashed"}, 1);
    commit_report (&(task_state_t){job, .attempt = 1, .phase = TASK_FAILED, .setup_failed = true,
                                   .reason = ""},
                   1);
    assert_int_equal (phase (job), JOB_RESTARTING);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).failures, 2);
}

static void test_missed_gpus_are_stored_once (void **state)
{
    (void)state;
    add_worker (1);
    const char *job = submit (1);
    lead (1, true);
    here (1, 0);
    commit_all ();
    task_state_t running = {.job_id = job, .phase = TASK_RUNNING, .reason = "", .missed_gpus = true};
    report (1, 101, &running, 1);
    commit_all ();
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).runs.items[0].missed_gpus, true);
    report (1, 101, &running, 1);
    assert_int_equal (commit_all (), 0);
}

static void test_a_peak_is_stored_once (void **state)
{
    (void)state;
    add_worker (1);
    const char *job = submit (1);
    lead (1, true);
    here (1, 0);
    commit_all ();
    task_state_t running = {
        .job_id = job, .phase = TASK_RUNNING, .reason = "", .memory_peak = 5000};
    report (1, 101, &running, 1);
    commit_all ();
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_int_equal (task.phase, TASK_RUNNING);
    assert_int_equal (task_memory_peak (&task), 5000);
    report (1, 101, &running, 1);
    assert_int_equal (commit_all (), 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (
            test_missed_gpus_are_stored_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_peak_is_stored_once,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_follower_sends_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_leader_places_a_job_and_sends_assignments, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_an_assignment_is_sent_again_if_the_worker_does_not_follow, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_restarted_worker_gets_its_assignment_when_the_ledger_knows_it, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_the_next_plan_waits_until_the_ledger_shows_the_last_one, setup, teardown),
        cmocka_unit_test_setup_teardown (test_new_task_states_go_into_the_ledger, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_task_that_changes_in_each_report_does_not_fill_the_log, setup, teardown),
        cmocka_unit_test_setup_teardown (test_states_of_tasks_of_other_workers_are_ignored, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_new_aggregator_states_go_into_the_ledger, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_rejected_proposals_are_repeated_at_the_next_tick,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_replies_to_an_earlier_term_are_ignored, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_rank_starts_again_after_its_back_off, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_job_ends_after_max_runtime, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_plan_follows_a_proposal_that_has_changed_nothing,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_max_runtime_continues_when_another_master_leads,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_waiting_job_says_why_it_waits, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_worker_that_cannot_start_ranks_gets_none_and_then_one, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_assignments_are_repeated_more_slowly_if_hundreds_are_late, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_short_jobs_do_not_wait_for_the_rate_limit_of_their_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_questions_of_one_turn_all_get_their_answers, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_many_jobs_are_placed_in_batches, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_job_behind_thousands_of_shapes_starts_at_the_next_tick, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_leader_stores_metric_values_one_request_at_a_time,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_removed_worker_gets_no_assignment, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_ranks_of_a_lost_worker_stay_until_another_one_has_room, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_rank_that_sends_its_outputs_waits_for_its_worker,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_rank_returns_to_its_last_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_damaged_ledger_stops_the_scheduler, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_coupled_ranks_are_held_until_all_are_prepared, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_plain_ranks_are_held_only_for_a_setup, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_running_ranks_and_max_runtime_wait_for_a_preparing_rank, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_setup_that_fails_at_first_ends_the_job, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_setup_that_fails_later_uses_an_attempt, setup,
                                         teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
