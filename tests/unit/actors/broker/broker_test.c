/*  broker_test - who gets a tunnel, through which host, and when it ends */
#include "actors/broker/broker.h"
#include "actors/protocol/rules/reach.h"
#include "actors/protocol/tables/site.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"
#include "transport/paths/tunnel_broker.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { CALLER = 1, CALLEE = 2, STRANGER = 3, TOKEN = 999 };

static ledger_fixture_t fixture;
static broker_args_t args;
static harness_t *harness;
static const char *job;

static void hear (unsigned n, worker_state_t state, uint64_t door)
{
    const char *addresses[] = {arena_printf (&fixture.arena, "tcp://10.0.0.%u:7500", n),
                               arena_printf (&fixture.arena, "tcp://[2001:db8::%u]:7500", n),
                               "tcp://192.168.1.10:7500"};
    worker_t worker = {.key = key_of (n),
                       .name = "x",
                       .session = 1,
                       .state = (int)state,
                       .resources = {.cpu = 4},
                       .lane = addresses[0],
                       .addresses = {addresses, door ? 3 : 0},
                       .door = door};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

static void add_worker (unsigned n, const char *site)
{
    worker_t worker = {
        .key = key_of (n), .name = arena_printf (&fixture.arena, "w%u", n), .site = site};
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (TOKEN)),
                      NEXUS_OK);
    hear (n, WORKER_ACTIVE, 7501);
}

static void add_host (unsigned n, const char *site, bool open, uint64_t round_trip_ms)
{
    add_worker (n, site);
    worker_reach_t reach = {.key = key_of (n),
                            .open = open,
                            .door = "tcp://192.0.2.1:7501",
                            .round_trip_us = 1000 * round_trip_ms};
    harness_deliver (harness, NULL, &worker_reach_record, &reach);
}

static const char *run_job (unsigned first, unsigned second)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = 2;
    spec.aggregation.shards = 0;
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    const char *id = arena_strdup (&fixture.arena, fixture.value);
    place_t ranks[] = {{0, key_of (first)}, {1, key_of (second)}};
    assert_int_equal (COMMAND (&fixture, place_job, .job_id = id,
                               .epoch = ledger_fixture_job (&fixture, id).epoch,
                               .tasks = {ranks, 2}),
                      NEXUS_OK);
    ledger_fixture_mark (&fixture);
    return id;
}

static void end_job (const char *id)
{
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = id, .ending = JOB_CANCELLED), NEXUS_OK);
    assert_int_equal (ledger_fixture_job (&fixture, id).phase, JOB_STOPPING);
    for (unsigned n = CALLER; n <= CALLEE; n++)
        hear (n, WORKER_LOST, 7501);
    assert_int_equal (ledger_fixture_job (&fixture, id).phase, JOB_CANCELLED);
    ledger_fixture_mark (&fixture);
}

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    args = (broker_args_t){fixture.tables, "m1"};
    harness = harness_new (&broker_behaviour, &args, NULL, NULL);
    harness_set_role (harness, ROLE_WORKER);
    harness_clear (harness);
    join_token_entry_t token = {.key = key_of (TOKEN), .uses = 100, .not_after_ms = 10};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    add_worker (CALLER, "east");
    add_worker (CALLEE, "west");
    add_worker (STRANGER, "east");
    run_job (CALLER, CALLER);
    run_job (STRANGER, STRANGER);
    job = run_job (CALLER, CALLEE);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_clear (&fixture);
    return 0;
}

static uint64_t request (unsigned from, const record_t *kind, const void *body)
{
    record_key_t key = key_of (from);
    address_t paths = address_remote (&key, "paths", 0);
    return harness_ask (harness, &paths, kind, body);
}

static uint64_t ask (unsigned from, unsigned to, path_kind_t kind)
{
    tunnel_ask_t body = {.id = 7, .callee = key_of (to), .kind = (int)kind, .ticket = key_of (77)};
    return request (from, &tunnel_ask_record, &body);
}

static void expect_refusal (uint64_t asked, nexus_code_t code, const char *text)
{
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, code);
    assert_non_null (strstr (failure->text, text));
    assert_true (harness_quiet (harness));
}

static bool went_to (unsigned n)
{
    record_key_t key = key_of (n);
    return record_key_equal (&harness_message (harness)->to.node, &key);
}

static void test_workers_without_a_shared_job_get_nothing (void **state)
{
    (void)state;
    add_host (10, "cloud", true, 1);
    for (path_kind_t kind = PATH_BACK; kind <= PATH_MASTER; kind++) {
        expect_refusal (ask (STRANGER, CALLER, kind), NEXUS_DENIED, "share no job");
        expect_refusal (ask (CALLER, STRANGER, kind), NEXUS_DENIED, "share no job");
        expect_refusal (ask (CALLER, CALLER, kind), NEXUS_DENIED, "share no job");
        expect_refusal (ask (CALLER, 55, kind), NEXUS_DENIED, "share no job");
        expect_refusal (ask (10, CALLER, kind), NEXUS_DENIED, "share no job");
    }
    expect_refusal (ask (CALLER, CALLEE, PATH_DIRECT), NEXUS_INVALID, "not a tunnel");
    end_job (job);
    expect_refusal (ask (CALLER, CALLEE, PATH_MASTER), NEXUS_DENIED, "share no job");
}

static void test_the_callee_dials_back (void **state)
{
    (void)state;
    uint64_t asked = ask (CALLER, CALLEE, PATH_BACK);
    const tunnel_order_t *order = harness_expect (harness, tunnel_order);
    record_key_t caller = key_of (CALLER), ticket = key_of (77);
    assert_non_null (order);
    assert_true (went_to (CALLEE));
    assert_true (record_key_equal (&order->caller, &caller));
    assert_true (record_key_equal (&order->ticket, &ticket));
    assert_int_equal (order->doors.count, 2); /* without the address that both have */
    assert_string_equal (order->doors.items[0], "tcp://10.0.0.1:7501");
    assert_string_equal (order->doors.items[1], "tcp://[2001:db8::1]:7501");
    assert_non_null (harness_expect_reply (harness, asked, tunnel_grant));

    hear (CALLEE, WORKER_ACTIVE, 0);
    expect_refusal (ask (CALLER, CALLEE, PATH_BACK), NEXUS_INVALID, "has no lane");
    expect_refusal (ask (CALLEE, CALLER, PATH_BACK), NEXUS_NOT_FOUND, "w2 has no lane");
}

static void test_each_end_gets_only_its_ticket (void **state)
{
    (void)state;
    harness_deliver (harness, NULL, &leadership_record, &(leadership_t){.leading = true});
    uint64_t asked = ask (CALLER, CALLEE, PATH_MASTER);
    const tunnel_expect_t *sent = harness_expect (harness, tunnel_expect);
    assert_non_null (sent);
    assert_string_equal (sent->job_id, job);
    tunnel_expect_t expect = *sent;
    assert_false (record_key_equal (&expect.caller_ticket, &expect.callee_ticket));
    assert_int_equal (harness_count (harness, NULL), 0); /* until the host has agreed */
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    const tunnel_order_t *order = harness_expect (harness, tunnel_order);
    assert_non_null (order);
    assert_true (went_to (CALLEE));
    assert_true (record_key_equal (&order->ticket, &expect.callee_ticket));
    const tunnel_grant_t *grant = harness_expect_reply (harness, asked, tunnel_grant);
    assert_non_null (grant);
    assert_true (grant->leader);
    assert_true (record_key_equal (&grant->ticket, &expect.caller_ticket));

    asked = ask (CALLER, CALLEE, PATH_MASTER);
    sent = harness_expect (harness, tunnel_expect);
    assert_false (record_key_equal (&sent->caller_ticket, &expect.caller_ticket));
    harness_reply_failure (harness, harness_message (harness), NEXUS_EXHAUSTED, "it is full");
    expect_refusal (asked, NEXUS_UNAVAILABLE, "m1: it is full");
}

/*  Returns the numbers of the hosts, in the order of the choices. */
static const char *list_hosts (unsigned prefer, unsigned avoid)
{
    static char list[64];
    *list = 0;
    for (uint64_t choice = 0;; choice++) {
        harness_clear (harness);
        request (CALLER, &tunnel_ask_record,
                 &(tunnel_ask_t){.callee = key_of (CALLEE),
                                 .kind = PATH_WORKER,
                                 .choice = choice,
                                 .prefer = key_of (prefer),
                                 .avoid = key_of (avoid)});
        if (!harness_count (harness, &tunnel_expect_record))
            return list;
        assert_int_equal (harness_count (harness, &tunnel_lease_record), 2);
        assert_non_null (harness_find (harness, tunnel_expect));
        snprintf (list + strlen (list), sizeof list - strlen (list), "%s%u", choice ? " " : "",
                  harness_message (harness)->to.node.bytes[1]);
    }
}

static void test_a_new_host_is_offered_once (void **state)
{
    (void)state;
    ask (CALLER, CALLEE, PATH_MASTER);
    add_host (10, "cloud", true, 1);
    harness_advance (harness, 1000);
    assert_int_equal (harness_count (harness, &tunnel_offer_record), 2);
    harness_clear (harness);
    harness_deliver (harness, NULL, &worker_reach_record,
                     &(worker_reach_t){key_of (10), true, "tcp://192.0.2.1:7501", 2});
    harness_advance (harness, 3000);
    assert_int_equal (harness_count (harness, &tunnel_offer_record), 0);
}

static void test_the_choice_of_a_worker (void **state)
{
    (void)state;
    expect_refusal (ask (CALLER, CALLEE, PATH_WORKER), NEXUS_NOT_FOUND, "no other worker");
    harness_deliver (harness, NULL, &worker_reach_record,
                     &(worker_reach_t){key_of (CALLEE), true, "tcp://192.0.2.2:7501", 1});
    add_host (10, "cloud", false, 1);
    add_host (11, "cloud", true, 90);
    add_host (12, "cloud", true, 20);
    add_host (13, "west", true, 200);
    assert_string_equal (list_hosts (0, 0), "13 12 11 10");
    assert_string_equal (list_hosts (11, 13), "11 12 10 13");

    hear (13, WORKER_LOST, 7501);
    worker_t drained = {.key = key_of (12), .name = "w12", .state = WORKER_DRAINING};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = drained), NEXUS_OK);
    hear (11, WORKER_ACTIVE, 0); /* an earlier release */
    assert_string_equal (list_hosts (0, 0), "10");
    harness_deliver (harness, NULL, &worker_reach_record, &(worker_reach_t){.key = key_of (10)});
    assert_string_equal (list_hosts (0, 0), "");
}

static void test_a_slow_uplink_hosts_only_for_slow_ends (void **state)
{
    (void)state;
    site_t links[] = {{.name = "east", .uplink = 1000000},
                      {.name = "west", .uplink = 1000000},
                      {.name = "village", .uplink = 100000}};
    add_host (10, "village", true, 1);
    add_host (11, "cloud", true, 90);
    assert_int_equal (COMMAND (&fixture, measure_sites, .links = {links, 3}), NEXUS_OK);
    assert_string_equal (list_hosts (10, 0), "11");
    links[1].uplink = 200000;
    assert_int_equal (COMMAND (&fixture, measure_sites, .links = {links, 3}), NEXUS_OK);
    assert_string_equal (list_hosts (0, 0), "10 11");
}

static void test_a_failure_reaches_only_a_peer (void **state)
{
    (void)state;
    record_key_t callee = key_of (CALLEE), stranger = key_of (STRANGER);
    tunnel_failed_t failed = {.id = 7, .peer = key_of (CALLER), .text = "refused"};
    address_t from = address_remote (&stranger, "paths", 0);
    harness_deliver (harness, &from, &tunnel_failed_record, &failed);
    assert_true (harness_quiet (harness));
    from.node = callee;
    harness_deliver (harness, &from, &tunnel_failed_record, &failed);
    const tunnel_failed_t *passed = harness_expect (harness, tunnel_failed);
    assert_non_null (passed);
    assert_true (went_to (CALLER));
    assert_true (record_key_equal (&passed->peer, &callee));
}

static void test_each_worker_has_its_own_rate (void **state)
{
    (void)state;
    for (int i = 0; i < BROKER_BURST; i++)
        expect_refusal (ask (STRANGER, CALLER, PATH_BACK), NEXUS_DENIED, "share no job");
    expect_refusal (ask (STRANGER, CALLER, PATH_BACK), NEXUS_EXHAUSTED, "a second");
    assert_non_null (harness_expect_reply (harness, ask (CALLER, CALLEE, PATH_BACK), tunnel_grant));
    harness_clear (harness);
    harness_advance (harness, 1000 / BROKER_REQUESTS_PER_S);
    expect_refusal (ask (STRANGER, CALLER, PATH_BACK), NEXUS_DENIED, "share no job");
}

static void test_flows_do_not_use_up_the_rate (void **state)
{
    (void)state;
    tunnel_ask_t flow = {.callee = key_of (CALLEE), .kind = PATH_BACK, .flow = true};
    for (int i = 0; i < BROKER_BURST; i++) {
        request (CALLER, &tunnel_ask_record, &flow);
        assert_true (((const tunnel_order_t *)harness_expect (harness, tunnel_order))->flow);
        harness_clear (harness);
    }
    expect_refusal (request (CALLER, &tunnel_ask_record, &flow), NEXUS_EXHAUSTED, "a second");
    assert_non_null (harness_expect_reply (harness, ask (CALLER, CALLEE, PATH_BACK), tunnel_grant));
}

static const tunnel_ends_t *check_lease (unsigned node, uint64_t index)
{
    tunnel_lease_t lease = {.job_id = job, .node = key_of (node), .index = index};
    uint64_t asked = request (STRANGER, &tunnel_leases_record, &(tunnel_leases_t){{&lease, 1}});
    const tunnel_ends_t *ends = harness_expect_reply (harness, asked, tunnel_ends);
    assert_non_null (ends);
    return ends;
}

static const tunnel_end_t *expect_own_end (void)
{
    harness_clear (harness);
    harness_deliver (harness, NULL, &ledger_changed_record, &(ledger_changed_t){1, UINT64_MAX});
    harness_advance (harness, 1000);
    const tunnel_end_t *end = harness_expect (harness, tunnel_end);
    assert_non_null (end);
    assert_true (record_key_is_zero (&harness_message (harness)->to.node));
    return end;
}

static void test_tunnels_end_with_the_job (void **state)
{
    (void)state;
    uint64_t index = fixture.index;
    ask (CALLER, CALLEE, PATH_MASTER);
    assert_int_equal (check_lease (CALLER, index)->ends.count, 0);
    end_job (job);
    assert_string_equal (expect_own_end ()->job_id, job);
    assert_string_equal (check_lease (CALLER, index)->ends.items[0].job_id, job);
    /*  A master that lags behind must not end the tunnels of a job that it does not know yet. */
    assert_int_equal (check_lease (CALLER, fixture.index + 1)->ends.count, 0);
}

static void test_tunnels_end_with_a_removed_worker (void **state)
{
    (void)state;
    uint64_t index = fixture.index;
    record_key_t callee = key_of (CALLEE);
    ask (CALLER, CALLEE, PATH_MASTER);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = callee, .force = true), NEXUS_OK);
    assert_true (record_key_equal (&expect_own_end ()->node, &callee));
    assert_true (record_key_equal (&check_lease (CALLEE, index)->ends.items[0].node, &callee));
    assert_int_equal (check_lease (CALLER, index)->ends.count, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_workers_without_a_shared_job_get_nothing),
        TEST (test_the_callee_dials_back),
        TEST (test_each_end_gets_only_its_ticket),
        TEST (test_a_new_host_is_offered_once),
        TEST (test_the_choice_of_a_worker),
        TEST (test_a_slow_uplink_hosts_only_for_slow_ends),
        TEST (test_a_failure_reaches_only_a_peer),
        TEST (test_each_worker_has_its_own_rate),
        TEST (test_flows_do_not_use_up_the_rate),
        TEST (test_tunnels_end_with_the_job),
        TEST (test_tunnels_end_with_a_removed_worker),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
