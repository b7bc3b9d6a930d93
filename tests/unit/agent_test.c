/*  agent_test - what the agent sends to masters, tasks, the executor and the aggregator */
#include "actors/agent/agent.h"
#include "actors/protocol/messages/profile.h"
#include "actors/protocol/messages/worker_terms.h"
#include "actors/protocol/rules/release_gap.h"
#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#define KEY(n) ((record_key_t){{(uint8_t)(n), 9}})

static const master_t masters[] = {{.key = {{1, 9}}, .name = "m1", .endpoint = "tcp://m1:1"},
                                   {.key = {{2, 9}}, .name = "m2", .endpoint = "tcp://m2:1"}};
static agent_args_t args;
static harness_t *harness;
static uint64_t session;

static double load (void)
{
    return 0.5;
}

static int setup (void **state)
{
    (void)state;
    static const char *lane[] = {"tcp://10.0.0.1:9"};
    args = (agent_args_t){.resources = {.cpu = 4},
                          .addresses = {.endpoints = {lane, 1}, .port = 9},
                          .masters = masters,
                          .master_count = 2,
                          .heartbeat_ms = 1000,
                          .load = load};
    harness = harness_new (&agent_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    const worker_report_t *report = harness_expect (harness, worker_report);
    assert_non_null (report);
    assert_string_equal (report->lane, "tcp://10.0.0.1:9");
    assert_int_equal (report->interval_ms, 1000);
    assert_true (report->session > 0 && report->session < UINT64_C (1) << 63);
    session = report->session;
    assert_memory_equal (&harness_message (harness)->to.node, &masters[0].key, 32);
    assert_string_equal (harness_message (harness)->to.actor, "registry");
    assert_non_null (harness_expect (harness, worker_report));
    assert_memory_equal (&harness_message (harness)->to.node, &masters[1].key, 32);
    harness_clear (harness);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

/*  Checks that both masters get the same report. Returns the report. */
static const worker_report_t *expect_report (void)
{
    assert_int_equal (harness_count (harness, &worker_report_record), 2);
    assert_non_null (harness_find (harness, worker_report));
    const worker_report_t *report = harness_find (harness, worker_report);
    assert_non_null (report);
    assert_string_equal (harness_message (harness)->to.actor, "registry");
    assert_memory_equal (&harness_message (harness)->to.node, &masters[1].key, 32);
    assert_int_equal (report->session, session);
    return report;
}

static void from_master (const record_t *kind, const void *body)
{
    address_t from = address_remote (&masters[0].key, "scheduler", 0);
    harness_set_role (harness, ROLE_MASTER);
    harness_deliver (harness, &from, kind, body);
}

/*  Delivers a report_ack of master i. */
static void seen (size_t i, const report_ack_t *body)
{
    address_t from = address_remote (&masters[i].key, "registry", 0);
    harness_set_role (harness, ROLE_MASTER);
    report_ack_t ack = *body;
    ack.release = ack.release ? ack.release : RELEASE;
    harness_deliver (harness, &from, &report_ack_record, &ack);
}

static uint64_t from_task (unsigned n, const record_t *kind, const void *body)
{
    record_key_t key = KEY (n);
    address_t from = address_remote (&key, "contributor", 0);
    harness_set_role (harness, ROLE_TASK);
    if (kind == &task_metrics_record || kind == &memory_ask_record)
        return harness_ask (harness, &from, kind, body);
    harness_deliver (harness, &from, kind, body);
    return 0;
}

static void assign (uint64_t version, bool stop)
{
    task_order_t task;
    record_init (&task_order_record, &task);
    task.job_id = "a-1";
    task.rank = 3;
    task.attempt = 2;
    task.stop = stop;
    task.spec.name = "a";
    task.spec.stop.grace_ms = 700;
    shard_order_t shard = {"a-1", 0, 1};
    group_view_t group = {.job_id = "a-1", .epoch = 5, .version = version};
    record_init (&aggregation_record, &group.aggregation);
    assignment_t assignment = {
        .version = version, .tasks = {&task, 1}, .shards = {&shard, 1}, .groups = {&group, 1}};
    from_master (&assignment_record, &assignment);
}

/*  The executor reports that rank 3 runs as the process with key n. n = 0: no process. */
static void run_task (unsigned n, task_phase_t phase)
{
    task_state_t task = {.job_id = "a-1", .rank = 3, .attempt = 2, .phase = (int)phase};
    if (n)
        task.key = KEY (n);
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){{&task, 1}});
}

static void test_the_newest_list_of_masters_counts_and_is_saved (void **state)
{
    (void)state;
    master_t now[] = {masters[1], {.key = {{3, 9}}, .name = "m3", .endpoint = "tcp://m3:1"}};
    master_list_t list = {.index = 7, .masters = {now, 2}};
    address_t from = address_remote (&masters[1].key, "registry", 0);
    harness_set_role (harness, ROLE_MASTER);
    harness_deliver (harness, &from, &master_list_record, &list);
    const link_dial_t *dial = harness_expect (harness, link_dial);
    assert_non_null (dial);
    assert_memory_equal (&dial->node, &now[1].key, 32);
    assert_string_equal (dial->endpoints.items[0], "tcp://m3:1");
    const link_hangup_t *hangup = harness_expect (harness, link_hangup);
    assert_non_null (hangup);
    assert_memory_equal (&hangup->node, &masters[0].key, 32);
    const master_list_t *kept = harness_expect (harness, master_list);
    assert_non_null (kept);
    assert_string_equal (harness_message (harness)->to.actor, "masters_file");
    assert_int_equal (kept->masters.count, 2);
    assert_non_null (harness_expect (harness, master_list));
    assert_string_equal (harness_message (harness)->to.actor, "auditor");
    list.index = 6; /* an older list */
    list.masters.count = 1;
    harness_deliver (harness, &from, &master_list_record, &list);
    list = (master_list_t){.index = 7, .masters = {now, 2}}; /* the same list again */
    harness_deliver (harness, &from, &master_list_record, &list);
    assert_true (harness_quiet (harness));
    harness_set_role (harness, ROLE_LOCAL);
}

/*  ---- masters --------------------------------------------------------------------------- */

static void test_all_masters_get_heartbeats (void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        harness_advance (harness, 1000);
        const worker_report_t *report = expect_report ();
        assert_int_equal (report->assignment, 0);
        assert_int_equal (report->tasks.count, 0);
        assert_true (report->load > 0.4 && report->load < 0.6);
        harness_clear (harness);
    }
}

static void test_the_leader_of_a_large_cluster_gets_fewer_heartbeats (void **state)
{
    (void)state;
    seen (0, &(report_ack_t){.leading = true, .interval_ms = 2500});
    harness_advance (harness, 1000);
    assert_int_equal (expect_report ()->interval_ms, 2500);
    seen (0, &(report_ack_t){.leading = true, .interval_ms = 600}); /* less than configured */
    harness_clear (harness);
    harness_advance (harness, 2499);
    assert_int_equal (harness_count (harness, &worker_report_record), 0);
    harness_advance (harness, 1);
    assert_int_equal (expect_report ()->interval_ms, 1000);
}

static void test_each_master_gets_its_own_stamp_back (void **state)
{
    (void)state;
    seen (1, &(report_ack_t){.stamp = 77});
    harness_advance (harness, 1000);
    const worker_report_t *report = harness_find (harness, worker_report);
    assert_memory_equal (&harness_message (harness)->to.node, &masters[0].key, 32);
    assert_int_equal (report->stamp, 0);
    report = harness_find (harness, worker_report);
    assert_memory_equal (&harness_message (harness)->to.node, &masters[1].key, 32);
    assert_int_equal (report->stamp, 77);
    assert_in_range (report->stamp_age_us, 900000, 1000000);
}

static void test_an_assignment_goes_to_executor_and_aggregator (void **state)
{
    (void)state;
    assign ((UINT64_C (3) << 32) + 7, false);
    const task_orders_t *tasks = harness_expect (harness, task_orders);
    assert_non_null (tasks);
    assert_string_equal (harness_message (harness)->to.actor, "executor");
    assert_int_equal (tasks->tasks.count, 1);
    assert_int_equal (tasks->tasks.items[0].attempt, 2);
    assert_true (tasks->capacity.cpu > 3.9);
    const shard_orders_t *shards = harness_expect (harness, shard_orders);
    assert_non_null (shards);
    assert_string_equal (harness_message (harness)->to.actor, "aggregator");
    assert_int_equal (shards->shards.count, 1);
    assert_int_equal (shards->groups.items[0].epoch, 5);
    assert_int_equal (expect_report ()->assignment, (UINT64_C (3) << 32) + 7);

    /*  A repeated assignment and an older one are acknowledged, but not followed. */
    assign ((UINT64_C (3) << 32) + 7, false);
    assert_int_equal (expect_report ()->assignment, (UINT64_C (3) << 32) + 7);
    assign ((UINT64_C (2) << 32) + 99, true);
    assert_int_equal (expect_report ()->assignment, (UINT64_C (3) << 32) + 7);
    assert_true (harness_quiet (harness));
    assign (UINT64_C (4) << 32, false);
    assert_non_null (harness_expect (harness, task_orders));
}

static void test_changed_states_are_reported_at_once (void **state)
{
    (void)state;
    run_task (40, TASK_RUNNING);
    const worker_report_t *report = expect_report ();
    assert_int_equal (report->tasks.count, 1);
    assert_int_equal (report->tasks.items[0].phase, TASK_RUNNING);
    shard_state_t shard = {"a-1", 0, 4, true};
    harness_deliver (harness, NULL, &shard_states_record, &(shard_states_t){{&shard, 1}});
    report = expect_report ();
    assert_int_equal (report->tasks.count, 1);
    assert_int_equal (report->shards.count, 1);
    assert_int_equal (report->shards.items[0].generation, 4);
    /*  Changes within one turn make one report. */
    harness_hold (harness);
    run_task (41, TASK_RUNNING);
    run_task (0, TASK_SUCCEEDED);
    harness_turn (harness);
    assert_int_equal (expect_report ()->tasks.items[0].phase, TASK_SUCCEEDED);
    assert_true (harness_quiet (harness));
}

static void test_a_worker_that_ends_offers_no_resources (void **state)
{
    (void)state;
    run_task (40, TASK_RUNNING);
    assert_true (expect_report ()->resources.cpu > 0);
    task_state_t task = {.job_id = "a-1", .rank = 3, .attempt = 2, .phase = TASK_RUNNING};
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){{&task, 1}, true});
    const worker_report_t *report = expect_report ();
    assert_true (report->resources.cpu <= 0);
    assert_int_equal (report->resources.memory, 0);
    assert_int_equal (report->tasks.count, 1);
}

static void test_messages_of_other_roles_are_ignored (void **state)
{
    (void)state;
    address_t from = address_remote (&masters[0].key, "scheduler", 0);
    assignment_t assignment = {.version = 9};
    task_state_t task = {.job_id = "a-1", .phase = TASK_RUNNING, .key = KEY (40)};
    for (int role = ROLE_NONE; role <= ROLE_REMOVED; role++) {
        if (role == ROLE_LOCAL)
            continue;
        harness_set_role (harness, (role_t)role);
        if (role != ROLE_MASTER)
            harness_deliver (harness, &from, &assignment_record, &assignment);
        harness_deliver (harness, &from, &task_states_record, &(task_states_t){{&task, 1}});
        if (role != ROLE_MASTER)
            harness_deliver (harness, &from, &report_ack_record, &(report_ack_t){.removed = true});
    }
    task_join_t join = {"a-1", 3, 2};
    from_task (40, &task_join_record, &join); /* this task does not run */
    assert_true (harness_quiet (harness));
    uint64_t asked = from_task (40, &task_metrics_record, &(task_metrics_t){.bytes_pushed = 1});
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_UNAVAILABLE);
    assert_true (harness_quiet (harness));
}

/*  ---- tasks ----------------------------------------------------------------------------- */

static void test_a_task_that_joins_gets_its_group (void **state)
{
    (void)state;
    task_join_t join = {"a-1", 3, 2, .release = RELEASE};
    assign (100, false);
    run_task (40, TASK_RUNNING);
    harness_clear (harness);
    from_task (40, &task_join_record, &join);
    const group_view_t *view = harness_expect (harness, group_view);
    assert_non_null (view);
    assert_int_equal (view->epoch, 5);
    record_key_t key = KEY (40);
    assert_memory_equal (&harness_message (harness)->to.node, &key, 32);
    assert_string_equal (harness_message (harness)->to.actor, "contributor");
    assert_true (harness_quiet (harness));

    assign (101, false); /* sent to tasks that have joined */
    view = harness_find (harness, group_view);
    assert_non_null (view);
    assert_int_equal (view->version, 101);
    assert_int_equal (harness_count (harness, &task_stop_record), 0);
    harness_clear (harness);

    assign (102, true);
    const task_stop_t *stop = harness_find (harness, task_stop);
    assert_non_null (stop);
    assert_int_equal (stop->grace_ms, 700);
    harness_clear (harness);
    assign (103, true);
    assert_int_equal (harness_count (harness, &task_stop_record), 0); /* sent once */

    run_task (0, TASK_STOPPED);
    from_task (40, &task_join_record, &join);
    harness_clear (harness);
    assign (104, false);
    assert_int_equal (harness_count (harness, &group_view_record),
                      1); /* kept for its last metrics */
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){{NULL, 0}});
    harness_clear (harness);
    assign (105, false);
    assert_int_equal (harness_count (harness, &group_view_record), 0); /* removed */
}

static void test_a_task_that_joins_before_its_start_is_reported_gets_its_group (void **state)
{
    (void)state;
    assign (100, false);
    harness_clear (harness);
    from_task (40, &task_join_record, &(task_join_t){"a-1", 3, 2});
    from_task (41, &task_join_record, &(task_join_t){"a-1", 3, 2}); /* never runs here */
    assert_true (harness_quiet (harness));
    run_task (40, TASK_RUNNING);
    assert_int_equal (harness_count (harness, &group_view_record), 1);
    assert_non_null (harness_find (harness, group_view));
    record_key_t key = KEY (40);
    assert_memory_equal (&harness_message (harness)->to.node, &key, 32);
    harness_clear (harness);
    run_task (40, TASK_RUNNING);
    assert_int_equal (harness_count (harness, &group_view_record), 0); /* answered once */
}

static void test_a_task_that_is_not_assigned_must_stop (void **state)
{
    (void)state;
    assign (100, false);
    run_task (40, TASK_RUNNING);
    from_task (40, &task_join_record, &(task_join_t){"a-1", 3, 2});
    harness_clear (harness);
    from_master (&assignment_record, &(assignment_t){.version = 101});
    const task_stop_t *stop = harness_find (harness, task_stop);
    assert_non_null (stop);
    assert_int_equal (stop->grace_ms, 0);
}

/*  ---- metrics --------------------------------------------------------------------------- */

static void report_points (uint64_t first, size_t count, const char *name)
{
    metric_point_t *points = calloc (count + 1, sizeof (*points));
    for (size_t i = 0; i < count; i++)
        points[i] = (metric_point_t){name, first + i, 0.5, 77};
    task_metrics_t metrics = {
        .points = {points, count}, .bytes_pushed = 10, .bytes_pulled = 20, .transfer = {20, 50}};
    uint64_t asked = from_task (40, &task_metrics_record, &metrics);
    assert_non_null (harness_expect_reply (harness, asked, done));
    free (points);
}

/*  Returns the values that the agent asks the leader to store, or NULL. */
static const worker_metrics_t *expect_metrics (const message_t **ret_request)
{
    const worker_metrics_t *metrics = harness_find (harness, worker_metrics);
    if (!metrics)
        return NULL;
    assert_string_equal (harness_message (harness)->to.actor, "scheduler");
    assert_memory_equal (&harness_message (harness)->to.node, &masters[1].key, 32);
    *ret_request = message_retain ((message_t *)harness_message (harness));
    return (*ret_request)->body;
}

static void answer (const message_t *request, bool done)
{
    if (done)
        harness_reply (harness, request, &done_record, &(done_t){0});
    else
        harness_reply_failure (harness, request, NEXUS_UNAVAILABLE, "this master does not lead");
    message_release ((message_t **)&request);
}

static void test_a_running_task_gets_shared_memory (void **state)
{
    (void)state;
    memory_ask_t ask = {.version = 1};
    uint8_t *data;
    args.memory = shared_memory_new ();
    from_task (7, &memory_ask_record, &ask);
    const failure_t *failure = harness_expect (harness, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_UNAVAILABLE); /* it may start in a moment */
    run_task (7, TASK_RUNNING);
    from_task (7, &memory_ask_record, &ask);
    const memory_offer_t *offer = harness_find (harness, memory_offer);
    assert_non_null (offer);
    assert_true (offer->port && !record_key_is_zero (&offer->ticket));
    payload_t *result = shared_memory_alloc (args.memory, "a-1", 100, &data);
    assert_non_null (result);
    payload_release (&result);
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){.closing = false});
    assert_null (shared_memory_alloc (args.memory, "a-1", 100, &data));
    shared_memory_destroy (&args.memory);
}

/*  Returns what a master is told about a job. */
static const exchange_profiles_t *read_profiles (const char *job)
{
    address_t from = address_remote (&masters[0].key, "gateway", 0);
    harness_clear (harness);
    harness_set_role (harness, ROLE_MASTER);
    uint64_t asked =
        harness_ask (harness, &from, &profiles_read_record, &(profiles_read_t){.job_id = job});
    return harness_expect_reply (harness, asked, exchange_profiles);
}

static void test_measurements_wait_for_a_master (void **state)
{
    (void)state;
    exchange_profile_t lie = {.job_id = "b-2", .aggregator = true, .rank = 9, .rounds = 5};
    from_task (40, &exchange_profile_record, &lie);
    assert_int_equal (read_profiles ("a-1")->profiles.count, 0); /* nobody knows this task */
    run_task (40, TASK_RUNNING);
    from_task (40, &exchange_profile_record, &lie);
    address_t shard = address_local ("shard", 77);
    hop_traffic_t traffic = {.hop = HOP_BETWEEN_WORKERS, .codec = CODEC_INT8, .sent = 12};
    exchange_profile_t sums = {
        .job_id = "a-1", .aggregator = true, .rounds = 6, .traffic = {&traffic, 1}};
    for (size_t i = 0; i < 2; i++, sums.rounds++)
        harness_deliver (harness, &shard, &exchange_profile_record, &sums);
    assert_int_equal (read_profiles ("b-2")->profiles.count, 0);
    const exchange_profiles_t *found = read_profiles ("a-1");
    assert_int_equal (found->profiles.count, 2);
    assert_int_equal (found->profiles.items[0].rank, 3);
    assert_int_equal (found->profiles.items[0].rounds, 5);
    assert_false (found->profiles.items[0].aggregator);
    assert_int_equal (found->profiles.items[1].rounds, 7);
    assert_int_equal (found->profiles.items[1].traffic.items[0].sent, 12);
    harness_advance (harness, 11000); /* the aggregator has ended */
    assert_int_equal (read_profiles ("a-1")->profiles.count, 1);
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){.closing = false});
    assert_int_equal (read_profiles ("a-1")->profiles.count, 0);
}

static void test_the_steps_of_a_silent_rank_expire (void **state)
{
    (void)state;
    run_task (40, TASK_RUNNING);
    from_task (40, &task_metrics_record, &(task_metrics_t){.steps = {.counts = true, .steps = 7}});
    assert_int_equal (read_profiles ("b-2")->steps.count, 0);
    const exchange_profiles_t *found = read_profiles ("a-1");
    assert_int_equal (found->steps.count, 1);
    assert_int_equal (found->steps.items[0].rank, 3);
    assert_int_equal (found->steps.items[0].figures.steps, 7);
    harness_advance (harness, 5000);
    assert_int_equal (read_profiles ("a-1")->steps.count, 0);
}

static void test_metric_values_go_to_the_leader (void **state)
{
    (void)state;
    const message_t *request;
    run_task (40, TASK_RUNNING);
    harness_clear (harness);
    report_points (1, 3, "loss");
    assert_null (expect_metrics (&request)); /* there is no leader yet */
    seen (1, &(report_ack_t){.leading = true});
    const worker_metrics_t *metrics = expect_metrics (&request);
    assert_int_equal (metrics->points.count, 3);
    assert_string_equal (metrics->points.items[2].job_id, "a-1");
    assert_string_equal (metrics->points.items[2].point.name, "loss");
    assert_int_equal (metrics->points.items[2].point.step, 3);
    harness_advance (harness, 1000);
    const task_state_t *task = &expect_report ()->tasks.items[0];
    assert_int_equal (task->bytes_pushed, 10);
    assert_int_equal (task->transfer.bytes_total, 50);

    /*  The agent sends one request at a time. If values could not be stored, it sends them again
        later. */
    report_points (4, 1, "loss");
    assert_null (expect_metrics (&(const message_t *){NULL}));
    answer (request, false);
    assert_null (expect_metrics (&(const message_t *){NULL}));
    harness_advance (harness, 2000);
    metrics = expect_metrics (&request);
    assert_int_equal (metrics->points.count, 4);
    report_points (5, 1, "loss");
    answer (request, true);
    metrics = expect_metrics (&request);
    assert_int_equal (metrics->points.count, 1);
    assert_int_equal (metrics->points.items[0].point.step, 5);
    answer (request, true);

    /*  Values with invalid names are dropped. */
    report_points (9, 1, "a\nb");
    report_points (9, 1, "");
    report_points (9, 1, "train/top-5 acc@1.0");
    metrics = expect_metrics (&request);
    assert_int_equal (metrics->points.count, 1);
    answer (request, true);
    /*  The agent still reports the last metrics of a run that has ended. */
    run_task (0, TASK_SUCCEEDED);
    harness_clear (harness);
    harness_advance (harness, 1000);
    assert_int_equal (expect_report ()->tasks.items[0].bytes_pushed, 10);
}

static void test_a_metric_value_without_a_time_gets_one (void **state)
{
    (void)state;
    const message_t *request;
    run_task (40, TASK_RUNNING);
    seen (1, &(report_ack_t){.leading = true});
    metric_point_t point = {"loss", 1, 0.5, 0};
    from_task (40, &task_metrics_record, &(task_metrics_t){.points = {&point, 1}});
    assert_true (expect_metrics (&request)->points.items[0].point.time_ms > 0);
    answer (request, true);
}

static void test_the_newest_metric_values_wait_for_a_leader (void **state)
{
    (void)state;
    const message_t *request;
    run_task (40, TASK_RUNNING);
    for (uint64_t i = 0; i < 6; i++) {
        report_points (1 + 1000 * i, 1000, "loss");
        harness_clear (harness);
    }
    seen (1, &(report_ack_t){.leading = true});
    const worker_metrics_t *metrics = expect_metrics (&request);
    assert_int_equal (metrics->points.count, 1024);
    assert_int_equal (metrics->points.items[0].point.step, 6001 - 4096);
    report_points (6001, 100, "loss");
    uint64_t next = 6001 - 4096 + 1024;
    while (next <= 6100) {
        answer (request, true);
        metrics = expect_metrics (&request);
        assert_int_equal (metrics->points.items[0].point.step, next);
        next += metrics->points.count;
    }
    assert_int_equal (next, 6101);
    answer (request, true);
    assert_null (expect_metrics (&request));
}

/*  ---- removed --------------------------------------------------------------------------- */

static void test_a_removed_worker_stops_its_tasks_and_ends (void **state)
{
    (void)state;
    assign (100, false);
    run_task (40, TASK_RUNNING);
    from_task (40, &task_join_record, &(task_join_t){"a-1", 3, 2});
    harness_clear (harness);
    seen (1, &(report_ack_t){.removed = true});
    const task_stop_t *stop = harness_find (harness, task_stop);
    assert_non_null (stop);
    assert_int_equal (stop->grace_ms, 700);
    const task_orders_t *tasks = harness_find (harness, task_orders);
    assert_non_null (tasks);
    assert_int_equal (tasks->tasks.count, 0);
    const shard_orders_t *shards = harness_find (harness, shard_orders);
    assert_non_null (shards);
    assert_int_equal (shards->shards.count, 0);
    harness_clear (harness);
    seen (0, &(report_ack_t){.removed = true});
    assign (101, false); /* from a master that has not applied the removal yet */
    harness_advance (harness, 5000);
    assert_true (harness_quiet (harness));
    nexus_error_t error;
    assert_false (harness_ended (harness, &error));
    harness_deliver (harness, NULL, &task_states_record, &(task_states_t){{NULL, 0}});
    harness_advance (harness, 1000);
    assert_true (harness_ended (harness, &error));
    assert_int_equal (error.code, NEXUS_REMOVED);
}

/*  Returns the report after the next answer of a leader, and the next heartbeat. */
static const worker_report_t *report_to (uint64_t release)
{
    seen (0, &(report_ack_t){.leading = true, .release = release});
    harness_clear (harness);
    harness_advance (harness, 1000);
    return expect_report ();
}

static void test_masters_of_another_release_get_no_offer (void **state)
{
    (void)state;
    const worker_report_t *report = report_to (RELEASE + 2);
    assert_true (report->resources.cpu < 1 && !*report->lane);
    assert_non_null (strstr (report->protection.gaps, "too new"));
    assert_true (report_to (RELEASE + 1)->resources.cpu > 0);

    report = report_to (RELEASE_UNSAID);
    assert_true (report->resources.cpu < 1);
    assert_non_null (strstr (report->protection.gaps, "master m1 has Nexus 0.4 or earlier"));
    assert_true (report_to (RELEASE_OLDEST)->resources.cpu > 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_the_newest_list_of_masters_counts_and_is_saved, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_masters_of_another_release_get_no_offer, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_all_masters_get_heartbeats, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_leader_of_a_large_cluster_gets_fewer_heartbeats,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_each_master_gets_its_own_stamp_back, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_removed_worker_stops_its_tasks_and_ends, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_an_assignment_goes_to_executor_and_aggregator, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_changed_states_are_reported_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_ends_offers_no_resources, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_messages_of_other_roles_are_ignored, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_joins_gets_its_group, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_running_task_gets_shared_memory, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_a_task_that_joins_before_its_start_is_reported_gets_its_group, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_task_that_is_not_assigned_must_stop, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_measurements_wait_for_a_master, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_steps_of_a_silent_rank_expire, setup, teardown),
        cmocka_unit_test_setup_teardown (test_metric_values_go_to_the_leader, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_metric_value_without_a_time_gets_one, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_newest_metric_values_wait_for_a_leader, setup,
                                         teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
