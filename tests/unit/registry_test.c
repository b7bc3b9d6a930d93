/*  registry_test - which keys may connect, which nodes may join, and which workers are lost

    The test applies the proposals of the registry to a ledger. */
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/rotation.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/registry/registry.h"
#include "ledger_fixture.h"

#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define DOMAIN "control"

enum { LOST_MS = 3000, UNREACHABLE_MS = 60000 };

static ledger_fixture_t fixture;
static registry_args_t args;
static master_t masters[2];
static cluster_root_t root;
static roots_t *roots;
static keyring_t *keyring;
static harness_t *harness;

static void begin (void)
{
    harness = harness_new (&registry_behaviour, &args, &masters[0].key, NULL);
    assert_non_null (harness);
    assert_non_null (harness_expect (harness, leadership_subscribe));
    assert_non_null (harness_expect (harness, ledger_subscribe));
    assert_non_null (harness_expect (harness, link_subscribe));
}

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    cluster_root_generate (&root);
    roots = roots_new (&root);
    keyring = keyring_new ();
    masters[0] = (master_t){.key = key_of (201), .name = "m1"};
    masters[1] = (master_t){.key = key_of (202), .name = "m2"};
    args = (registry_args_t){.tables = fixture.tables,
                             .keyring = keyring,
                             .domain = DOMAIN,
                             .roots = roots,
                             .self = {.key = masters[0].key,
                                      .name = "m1",
                                      .endpoint = "tcp://m1:1",
                                      .api = "https://m1:2"},
                             .masters = masters,
                             .master_count = 2,
                             .lost = {LOST_MS, 20 * LOST_MS},
                             .unreachable_ms = UNREACHABLE_MS};
    begin ();
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_expect_sound (&fixture);
    ledger_fixture_clear (&fixture);
    keyring_release (&keyring);
    roots_destroy (&roots);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

static void changed (void)
{
    harness_deliver (harness, NULL, &ledger_changed_record,
                     &(ledger_changed_t){1, fixture.changed ? fixture.changed : UINT64_MAX});
}

static void lead (bool leading)
{
    leadership_t leadership = {
        .term = 3, .leader = leading ? masters[0].key : masters[1].key, .leading = leading};
    harness_deliver (harness, NULL, &leadership_record, &leadership);
}

/*  Adds this master to the ledger, so that the registry does not propose its own record. */
static void know_master (void)
{
    assert_int_equal (COMMAND (&fixture, set_master, .master = args.self), NEXUS_OK);
    changed ();
}

static void add_worker (unsigned n)
{
    char name[16];
    snprintf (name, sizeof (name), "w%u", n);
    worker_t worker = {.key = key_of (n), .name = name, .state = WORKER_LOST, .reason = "joined"};
    assert_int_equal (
        COMMAND (&fixture, add_join_token,
                 .token = {.key = key_of (100 + n), .uses = 1, .not_after_clock_ms = 50}),
        NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (100 + n)),
                      NEXUS_OK);
    changed ();
}

static void send_report (unsigned n, role_t role, const worker_report_t *report)
{
    record_key_t key = key_of (n);
    address_t from = address_remote (&key, "agent", 0);
    harness_set_role (harness, role);
    worker_report_t sent = *report;
    sent.release = sent.release ? sent.release : RELEASE;
    harness_deliver (harness, &from, &worker_report_record, &sent);
    harness_set_role (harness, ROLE_MASTER);
}

/*  Sends a report. The registry must acknowledge it and forward it to the scheduler. Returns
    whether the acknowledgement says that the worker can get work. */
static bool beat (unsigned n, uint64_t session, double cpu)
{
    record_key_t key = key_of (n);
    worker_report_t report = {.session = session,
                              .interval_ms = 500,
                              .resources = {.cpu = cpu},
                              .lane = "tcp://1.2.3.4:5"};
    send_report (n, ROLE_WORKER, &report);
    const report_ack_t *seen = harness_find (harness, report_ack);
    assert_non_null (seen);
    assert_false (seen->removed);
    bool alive = seen->alive;
    assert_memory_equal (&harness_message (harness)->to.node, &key, 32);
    assert_non_null (harness_find (harness, worker_report));
    assert_string_equal (harness_message (harness)->to.actor, "scheduler");
    assert_int_equal (harness_message (harness)->role, ROLE_WORKER);
    return alive;
}

static const message_t *expect_proposal (const record_t *kind)
{
    const propose_t *propose = harness_find (harness, propose);
    assert_non_null (propose);
    assert_int_equal (propose->command.data[0] << 8 | propose->command.data[1], kind->id);
    return message_retain ((message_t *)harness_message (harness));
}

static nexus_code_t commit (const message_t *request)
{
    const propose_t *propose = request->body;
    nexus_code_t code =
        ledger_fixture_apply_bytes (&fixture, propose->command.data, propose->command.size);
    if (!code)
        changed ();
    if (code)
        harness_reply_failure (harness, request, code, fixture.error.text);
    else
        harness_reply (harness, request, &proposed_record, &(proposed_t){1, fixture.value});
    message_release ((message_t **)&request);
    return code;
}

static void refuse (const message_t *request)
{
    harness_reply_failure (harness, request, NEXUS_UNAVAILABLE, "no leader");
    message_release ((message_t **)&request);
}

static void commit_worker (void)
{
    assert_int_equal (commit (expect_proposal (&set_worker_record)), NEXUS_OK);
}

static role_t role_of (const record_key_t *key)
{
    keyring_entry_t entry;
    return keyring_find (keyring, DOMAIN, key, 5, &entry) ? entry.role : ROLE_NONE;
}

static worker_state_t state_of (unsigned n)
{
    return (worker_state_t)ledger_fixture_worker (&fixture, n).state;
}

/*  ---- the keyring ----------------------------------------------------------------------- */

static void test_the_keyring_follows_the_ledger (void **state)
{
    (void)state;
    record_key_t worker = key_of (1), token = key_of (101), stranger = key_of (50);
    for (int i = 0; i < 2; i++)
        assert_int_equal (role_of (&masters[i].key), ROLE_MASTER);
    assert_int_equal (role_of (&worker), ROLE_NONE);
    add_worker (1);
    assert_int_equal (role_of (&worker), ROLE_WORKER);
    assert_int_equal (role_of (&token), ROLE_JOINER); /* until it expires */
    assert_int_equal (role_of (&stranger), ROLE_NONE);
    keyring_entry_t entry;
    assert_false (keyring_find (keyring, DOMAIN, &token, INT64_MAX, &entry));
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = worker), NEXUS_OK);
    changed ();
    assert_int_equal (role_of (&worker), ROLE_REMOVED); /* so that it learns the reason */
    /*  Another master starts with this ledger. */
    add_worker (2);
    harness_destroy (&harness);
    begin ();
    worker = key_of (2);
    assert_int_equal (role_of (&worker), ROLE_WORKER);
}

static void test_changes_of_jobs_leave_the_keyring_as_it_is (void **state)
{
    (void)state;
    uint64_t generation = keyring_generation (keyring);
    harness_deliver (harness, NULL, &ledger_changed_record,
                     &(ledger_changed_t){1, 1 << LEDGER_JOBS | 1 << LEDGER_META});
    assert_int_equal (keyring_generation (keyring), generation);
    harness_deliver (harness, NULL, &ledger_changed_record,
                     &(ledger_changed_t){1, 1 << LEDGER_TOKENS});
    assert_int_not_equal (keyring_generation (keyring), generation);
}

/*  ---- this master's own record ---------------------------------------------------------- */

static void test_a_master_proposes_its_own_record_until_the_ledger_has_it (void **state)
{
    (void)state;
    harness_advance (harness, 1000);
    assert_true (harness_quiet (harness)); /* there is no leader */
    lead (false);
    harness_advance (harness, 100);
    refuse (expect_proposal (&set_master_record));
    harness_advance (harness, 100);
    commit (expect_proposal (&set_master_record));
    harness_advance (harness, 5000);
    assert_true (harness_quiet (harness));
    master_t master;
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_MASTERS, ledger_key_node (&masters[0].key), &master));
    assert_string_equal (master.api, "https://m1:2");
    /*  The address of this master has changed. */
    harness_destroy (&harness);
    args.self.api = "https://m1:3";
    begin ();
    lead (true);
    harness_advance (harness, 100);
    commit (expect_proposal (&set_master_record));
}

static void test_a_master_with_an_old_ledger_proposes_its_record_once (void **state)
{
    (void)state;
    lead (false);
    harness_advance (harness, 100);
    const message_t *request = expect_proposal (&set_master_record);
    harness_reply (harness, request, &proposed_record, &(proposed_t){.index = 1000});
    message_release ((message_t **)&request);
    harness_advance (harness, 5000);
    assert_true (harness_quiet (harness));
    /*  Its ledger is up to date and has another record of this master. */
    fixture.index = 1000;
    ledger_fixture_mark (&fixture);
    changed ();
    harness_advance (harness, 100);
    commit (expect_proposal (&set_master_record));
}

/*  ---- enrolment ------------------------------------------------------------------------- */

static uint64_t join_request (unsigned token, const record_key_t *key, const char *name)
{
    record_key_t bearer = key_of (token);
    address_t from = address_remote (&bearer, "join", 0);
    harness_set_role (harness, ROLE_JOINER);
    uint64_t asked = harness_ask (harness, &from, &join_request_record,
                                  &(join_request_t){*key, name, "home", .release = RELEASE});
    harness_set_role (harness, ROLE_MASTER);
    return asked;
}

static void test_a_node_with_a_token_joins (void **state)
{
    (void)state;
    record_key_t key = key_of (1);
    know_master ();
    assert_int_equal (
        COMMAND (&fixture, add_join_token,
                 .token = {.key = key_of (101), .uses = 1, .not_after_ms = INT64_MAX}),
        NEXUS_OK);
    changed ();
    uint64_t asked = join_request (101, &key, "w1"); /* any master may accept it */
    assert_int_equal (harness_count (harness, &join_reply_record), 0);
    assert_int_equal (commit (expect_proposal (&add_worker_record)), NEXUS_OK);
    const join_reply_t *join_reply = harness_expect_reply (harness, asked, join_reply);
    assert_non_null (join_reply);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    membership_t membership;
    nexus_error_t error;
    assert_int_equal (record_decode (&membership_record, join_reply->certificate.data,
                                     join_reply->certificate.size, &arena, &membership, &error),
                      0);
    assert_int_equal (membership_verify (&membership, &root.public_key, 5, &error), 0);
    assert_memory_equal (&membership.node, &key, 32);
    assert_int_equal (membership.role, ROLE_WORKER);
    assert_string_equal (membership.name, "w1");
    worker_t worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.certificate.size, join_reply->certificate.size);
    arena_reset (&arena);
    assert_int_equal (role_of (&key), ROLE_WORKER);

    key = key_of (2);
    changed ();
    asked = join_request (101, &key, "w2"); /* rejected without a proposal */
    assert_int_equal (harness_count (harness, &propose_record), 0);
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_DENIED);
    assert_non_null (strstr (failure->text, "used up"));
    assert_int_equal (role_of (&key), ROLE_NONE);

    key = key_of (1); /* the first reply was lost */
    asked = join_request (101, &key, "w1");
    assert_non_null (harness_expect_reply (harness, asked, join_reply));
    asked = join_request (101, &key, "w9"); /* the same key with another name */
    failure = harness_expect_reply (harness, asked, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_EXISTS);
    assert_int_equal (harness_count (harness, &propose_record), 0);
}

static void test_wrong_requests_to_join_are_rejected (void **state)
{
    (void)state;
    record_key_t none = {{0}}, own = key_of (101);
    const record_key_t *keys[] = {&none, &masters[0].key, &masters[1].key, &own};
    for (size_t i = 0; i < 4; i++) {
        uint64_t asked = join_request (101, keys[i], "w1");
        const failure_t *failure = harness_expect_reply (harness, asked, failure);
        assert_non_null (failure);
        assert_int_equal (failure->code, NEXUS_INVALID);
    }
    assert_true (harness_quiet (harness));
    /*  Only a node that has connected with a token may join. */
    record_key_t key = key_of (1);
    for (int role = ROLE_NONE; role < ROLE_JOINER; role++) {
        harness_set_role (harness, (role_t)role);
        address_t from = address_remote (&own, "join", 0);
        harness_ask (harness, &from, &join_request_record, &(join_request_t){key, "w1", "", .release = RELEASE});
    }
    assert_true (harness_quiet (harness));
    assert_int_equal (role_of (&masters[1].key), ROLE_MASTER);
}

static void test_too_many_nodes_that_join_at_once_are_asked_to_try_again (void **state)
{
    (void)state;
    enum { CROWD = 300 };
    uint64_t asked[CROWD];
    char name[16];
    size_t refused = 0;
    for (unsigned i = 0; i < CROWD; i++) {
        record_key_t key = key_of (1000 + i);
        snprintf (name, sizeof (name), "w%u", i);
        asked[i] = join_request (101 + i % 16, &key, name);
    }
    assert_int_equal (harness_count (harness, &propose_record), 256);
    assert_int_equal (harness_count (harness, &failure_record), CROWD - 256);
    for (unsigned i = 256; i < CROWD; i++) {
        const failure_t *failure = harness_expect_reply (harness, asked[i], failure);
        assert_non_null (failure);
        refused += failure->code == NEXUS_UNAVAILABLE;
    }
    assert_int_equal (refused, CROWD - 256);
    harness_advance (harness, 6000); /* the proposals time out */
    for (unsigned i = 0; i < 256; i++)
        assert_non_null (harness_expect_reply (harness, asked[i], failure));
    harness_clear (harness);
    record_key_t key = key_of (7);
    join_request (101, &key, "late");
    assert_int_equal (harness_count (harness, &propose_record), 1);
    for (int i = 0; i < 100; i++) /* the requests of one token cannot block other tokens */
        join_request (101, &key, "late");
    assert_int_equal (harness_count (harness, &propose_record), 32);
    join_request (102, &key, "late");
    assert_int_equal (harness_count (harness, &propose_record), 33);
}

/*  ---- liveness -------------------------------------------------------------------------- */

static void test_a_worker_becomes_active_lost_and_active_again (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    assert_false (beat (1, 7, 4));
    assert_true (harness_quiet (harness)); /* this master does not lead */
    lead (true);
    commit_worker ();
    worker_t worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.state, WORKER_ACTIVE);
    assert_string_equal (worker.name, "w1");
    assert_int_equal (worker.session, 7);
    assert_true (worker.resources.cpu > 3.9);
    for (int i = 0; i < 50; i++) {
        assert_true (beat (1, 7, 4));
        harness_advance (harness, 500);
    }
    assert_true (harness_quiet (harness)); /* nothing has changed, so no command is proposed */
    beat (1, 7, 6);
    commit_worker ();
    assert_true (ledger_fixture_worker (&fixture, 1).resources.cpu > 5.9);

    harness_advance (harness, LOST_MS - 100);
    assert_true (harness_quiet (harness));
    harness_advance (harness, 300);
    commit_worker ();
    worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.state, WORKER_LOST);
    assert_string_equal (worker.reason, "it sends no heartbeats");
    harness_advance (harness, 60000);
    assert_true (harness_quiet (harness));
    beat (1, 7, 6);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_ACTIVE);
    assert_false (beat (1, 8, 6)); /* restarted: the ledger does not know this yet */
    commit_worker ();
    assert_int_equal (ledger_fixture_worker (&fixture, 1).session, 8);
    assert_true (beat (1, 8, 6));
}

static void test_a_worker_that_changes_its_offer_often_does_not_fill_the_log (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    harness_clear (harness);
    size_t changes = 0;
    for (int i = 0; i < 500; i++) {
        beat (1, 7, 1 + i % 2);
        for (; harness_count (harness, &propose_record); changes++)
            commit_worker ();
        harness_clear (harness);
        harness_advance (harness, 10);
    }
    assert_in_range (changes, 14, 17); /* ten at once, then one per second */
}

static void test_a_worker_is_lost_sooner_if_its_connection_broke (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    peer_event_t event = {.node = key_of (1), .role = ROLE_WORKER, .up = false};
    harness_deliver (harness, NULL, &peer_event_record, &event);
    for (int i = 0; i < 4; i++) {
        harness_advance (harness, 500);
        beat (1, 7, 4);
    }
    assert_true (harness_quiet (harness));
    harness_deliver (harness, NULL, &peer_event_record, &event);
    harness_advance (harness, 900);
    event.up = true;
    harness_deliver (harness, NULL, &peer_event_record, &event);
    beat (1, 7, 4);
    harness_advance (harness, 1500);
    assert_true (harness_quiet (harness));
    event.up = false;
    harness_deliver (harness, NULL, &peer_event_record, &event);
    harness_advance (harness, 1500);
    commit_worker ();
    assert_string_equal (ledger_fixture_worker (&fixture, 1).reason, "its connection broke");
}

/*  Lets the ledger accept another key of worker 1, which then closes its connection. */
static void begin_switch (unsigned from, unsigned to)
{
    assert_int_equal (COMMAND (&fixture, ask_rotation, .worker = key_of (1)), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, offer_key, .worker = key_of (1),
                               .credential = key_of (from), .next = key_of (to)),
                      NEXUS_OK);
    changed ();
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = key_of (1), .role = ROLE_WORKER, .up = false});
}

static void test_a_worker_with_a_new_key_gets_time_to_reconnect (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    begin_switch (1, 50);
    harness_advance (harness, 7000);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    /*  Its answer to the leader comes before its next report. */
    assert_int_equal (COMMAND (&fixture, retire_key, .worker = key_of (1), .next = key_of (50)),
                      NEXUS_OK);
    changed ();
    harness_advance (harness, 500);
    assert_int_equal (harness_count (harness, &propose_record), 0);

    beat (1, 7, 4); /* from here on, the usual limit counts: it is 14 s after that delay */
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = key_of (1), .role = ROLE_WORKER, .up = false});
    harness_advance (harness, 5500);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
}

static void test_a_worker_that_dies_with_a_new_key_is_lost (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    begin_switch (1, 50);
    harness_advance (harness, LOST_MS + 9500);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    harness_advance (harness, 1000);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
}

static void test_a_large_cluster_has_longer_intervals (void **state)
{
    (void)state;
    assert_int_equal (liveness_interval_ms (1000, &args.lost), 0);
    assert_int_equal (liveness_interval_ms (5000, &args.lost), 2500);
    assert_int_equal (liveness_interval_ms (100000, &args.lost), 4000);
    assert_int_equal (liveness_interval_ms (5000, &(liveness_bounds_t){1000, 4000}), 500);
}

static bool is_forwarded (uint64_t session, int64_t made_ms)
{
    send_report (1, ROLE_WORKER,
                 &(worker_report_t){.session = session,
                                    .interval_ms = 500,
                                    .made_ns = (uint64_t)MS_TO_NS (made_ms)});
    return harness_count (harness, &worker_report_record) && harness_find (harness, worker_report);
}

static void test_a_report_that_was_overtaken_is_ignored (void **state)
{
    (void)state;
    add_worker (1);
    assert_true (is_forwarded (7, 9000002));
    assert_false (is_forwarded (7, 9000001));
    assert_true (is_forwarded (7, 9000003));
    assert_true (is_forwarded (8, 9000000)); /* started anew */
    assert_true (is_forwarded (8, 1000));    /* set back to a snapshot */
    assert_true (is_forwarded (8, 0));       /* an older release */
}

static void expect_patience (uint64_t asked_ms, int64_t granted_ms)
{
    beat (1, 7, 4);
    commit_worker ();
    send_report (1, ROLE_WORKER,
                 &(worker_report_t){.session = 7,
                                    .interval_ms = 500,
                                    .resources = {.cpu = 4},
                                    .lane = "tcp://1.2.3.4:5",
                                    .restart_ms = asked_ms});
    const report_ack_t *ack = harness_find (harness, report_ack);
    assert_true (ack->restarting);
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = key_of (1), .role = ROLE_WORKER, .up = false});
    harness_advance (harness, granted_ms - 500);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    harness_advance (harness, 1500);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
}

static void test_a_restarting_worker_gets_the_time_that_it_asks_for (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    expect_patience (200000, 200000);
    expect_patience (UINT64_MAX, RESTART_MAX_MS);
}

static void test_a_restart_does_not_make_a_worker_slow (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    for (uint64_t session = 8; session < 10; session++) {
        peer_event_t event = {.node = key_of (1), .role = ROLE_WORKER, .up = false};
        harness_deliver (harness, NULL, &peer_event_record, &event);
        harness_advance (harness, 1200);
        commit_worker ();
        assert_int_equal (state_of (1), WORKER_LOST);
        harness_advance (harness, 1000);
        beat (1, session, 4);
        commit_worker ();
        assert_int_equal (state_of (1), WORKER_ACTIVE);
    }
}

static void test_a_new_leader_gives_workers_time_to_report (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    add_worker (2);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    beat (2, 7, 4);
    commit_worker ();
    lead (false);
    for (int i = 0; i < 20; i++) {
        beat (2, 7, 4);
        harness_advance (harness, 1000);
    }
    assert_true (harness_quiet (harness));
    lead (true);
    beat (2, 7, 4);
    harness_advance (harness, LOST_MS - 500);
    assert_true (harness_quiet (harness));
    /*  Worker 1 has sent nothing for a long time, but this master may be the cause. So the
        worker gets 10 s. */
    for (int i = 0; i < 6; i++) {
        beat (2, 7, 4);
        harness_advance (harness, 1000);
    }
    assert_true (harness_quiet (harness));
    beat (2, 7, 4);
    harness_advance (harness, 2000);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
    assert_int_equal (state_of (2), WORKER_ACTIVE);
    assert_int_equal (harness_count (harness, &propose_record), 0);
}

/*  ---- how long a worker may be silent --------------------------------------------------- */

static const worker_view_t *view_of (unsigned n, const char *job)
{
    static cluster_view_t view;
    uint64_t asked =
        harness_ask (harness, NULL, &cluster_view_get_record, &(cluster_view_get_t){.job_id = job});
    const cluster_view_t *found = harness_expect_reply (harness, asked, cluster_view);
    assert_non_null (found);
    view = *found;
    record_key_t key = key_of (n);
    for (size_t i = 0; i < view.workers.count; i++)
        if (same_key (&view.workers.items[i].key, &key))
            return &view.workers.items[i];
    return NULL;
}

static void test_the_time_limit_follows_the_round_trips (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    assert_int_equal (view_of (1, "")->lost_after_ms, LOST_MS);
    worker_report_t slow = {
        .session = 7, .interval_ms = 500, .resources = {.cpu = 4}, .lane = "tcp://1.2.3.4:5"};
    for (int i = 0; i < 20; i++) {
        send_report (1, ROLE_WORKER, &slow);
        const report_ack_t *seen = harness_find (harness, report_ack);
        slow.stamp = seen->stamp;
        harness_advance (harness, 500);
        slow.stamp -= 1500000; /* as if the round trip had taken 2 s */
        harness_clear (harness);
    }
    const worker_view_t *view = view_of (1, "");
    assert_in_range (view->round_trip_ms, 1900, 2100);
    assert_in_range (view->lost_after_ms, 9000, 11000);
    for (int i = 0; i < 300; i++) {
        beat (1, 7, 4);
        harness_advance (harness, 500);
        harness_clear (harness);
    }
    assert_int_equal (view_of (1, "")->lost_after_ms, LOST_MS);
}

/*  Adds workers 1 to count: odd ones in site "a", and even ones in site "b". */

/*  Workers 1 to count, odd ones in site "a", even ones in site "b". */
static void begin_workers (unsigned count)
{
    know_master ();
    lead (true);
    for (unsigned n = 1; n <= count; n++) {
        char name[16];
        snprintf (name, sizeof (name), "w%u", n);
        worker_t worker = {
            .key = key_of (n), .name = name, .site = n % 2 ? "a" : "b", .state = WORKER_LOST};
        assert_int_equal (
            COMMAND (&fixture, add_join_token,
                     .token = {.key = key_of (100 + n), .uses = 1, .not_after_ms = 9}),
            NEXUS_OK);
        assert_int_equal (
            COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (100 + n)), NEXUS_OK);
        changed ();
        beat (n, n, 4);
        commit_worker ();
    }
}

/*  Lets this time pass. Only the workers in the mask (bit n: worker n) send reports. All
    proposals are applied. */
static void pass (int64_t ms, unsigned mask)
{
    for (; ms > 0; ms -= 500) {
        for (unsigned n = 1; n < 16; n++)
            if (mask & 1u << n)
                beat (n, n, 4);
        for (int i = 0; i < 5; i++) {
            harness_advance (harness, 100);
            while (harness_count (harness, &propose_record))
                commit_worker ();
        }
    }
}

static void test_workers_that_stop_together_are_unreachable_not_lost (void **state)
{
    (void)state;
    begin_workers (3);
    pass (2000, 0xe);
    pass (5000, 0);
    for (unsigned n = 1; n <= 3; n++)
        assert_int_equal (state_of (n), WORKER_UNREACHABLE);
    pass (UNREACHABLE_MS / 2, 0);
    assert_int_equal (state_of (2), WORKER_UNREACHABLE);
    pass (1000, 0xe);
    for (unsigned n = 1; n <= 3; n++)
        assert_int_equal (state_of (n), WORKER_ACTIVE);
}

static void test_unreachable_workers_are_lost_after_unreachable_ms (void **state)
{
    (void)state;
    begin_workers (2);
    pass (2000, 0x6);
    pass (UNREACHABLE_MS - 2000, 0);
    assert_int_equal (state_of (1), WORKER_UNREACHABLE);
    pass (4000, 0);
    assert_int_equal (state_of (1), WORKER_LOST);
    assert_int_equal (state_of (2), WORKER_LOST);
}

static void test_the_first_worker_that_returns_does_not_get_the_ranks_of_the_others (void **state)
{
    (void)state;
    begin_workers (3);
    pass (2000, 0xe);
    pass (UNREACHABLE_MS + 5000, 0);
    pass (8000, 0x2);
    assert_int_equal (state_of (1), WORKER_ACTIVE);
    assert_non_null (strstr (view_of (1, "")->suspended, "it has just returned"));
    pass (2000, 0x6);
    assert_non_null (strstr (view_of (2, "")->suspended, "it has just returned"));
    pass (20000, 0x6); /* the last one does not return */
    assert_string_equal (view_of (1, "")->suspended, "");
    assert_string_equal (view_of (2, "")->suspended, "");
}

static void test_a_worker_is_lost_if_only_the_others_return (void **state)
{
    (void)state;
    begin_workers (3);
    pass (2000, 0xe);
    pass (5000, 0);
    pass (5000, 0x6);
    assert_int_equal (state_of (3), WORKER_UNREACHABLE); /* it still has time to reconnect */
    pass (30000, 0x6);
    assert_int_equal (state_of (3), WORKER_LOST);
    assert_int_equal (state_of (1), WORKER_ACTIVE);
}

static void test_a_site_is_unreachable_while_another_loses_one_worker (void **state)
{
    (void)state;
    begin_workers (6);
    pass (2000, 0x7e);
    pass (5000, 0x54); /* b: 2, 4, 6 */
    for (unsigned n = 1; n <= 6; n++)
        assert_int_equal (state_of (n), n % 2 ? WORKER_UNREACHABLE : WORKER_ACTIVE);
    pass (10000, 0x50);
    assert_int_equal (state_of (2), WORKER_LOST);
    assert_int_equal (state_of (1), WORKER_UNREACHABLE);
}

static void test_one_silent_worker_of_two_is_lost (void **state)
{
    (void)state;
    begin_workers (2);
    pass (2000, 0x6);
    pass (5000, 0x4);
    assert_int_equal (state_of (1), WORKER_LOST);
    assert_int_equal (state_of (2), WORKER_ACTIVE);
    pass (15000, 0);
    assert_int_equal (state_of (2), WORKER_LOST);
}

/*  ---- the soft state, and removed workers ----------------------------------------------- */

static void test_the_gateway_sees_load_and_traffic (void **state)
{
    (void)state;
    add_worker (1);
    assert_null (view_of (1, ""));
    task_state_t tasks[] = {
        {.job_id = "a-1", .rank = 2, .attempt = 1, .bytes_pushed = 10, .bytes_pulled = 20,
         .transfer = {20, 50, 3000}},
        {.job_id = "b-2", .rank = 0, .bytes_pushed = 5}};
    worker_report_t report = {.session = 1, .interval_ms = 500, .load = 0.25, .tasks = {tasks, 2}};
    send_report (1, ROLE_WORKER, &report);
    harness_advance (harness, 1000);
    const worker_view_t *view = view_of (1, ""); /* also on a master that does not lead */
    assert_true (view->alive);
    assert_int_equal (view->last_contact_ms, 1000);
    assert_true (view->load > 0.2);
    uint64_t asked = harness_ask (harness, NULL, &cluster_view_get_record,
                                  &(cluster_view_get_t){.job_id = "a-1"});
    const cluster_view_t *all = harness_expect_reply (harness, asked, cluster_view);
    assert_int_equal (all->traffic.count, 1);
    assert_int_equal (all->traffic.items[0].rank, 2);
    assert_int_equal (all->traffic.items[0].bytes_pulled, 20);
    assert_int_equal (all->traffic.items[0].transfer.left_ms, 3000);
    harness_advance (harness, 5000);
    assert_false (view_of (1, "")->alive);
}

static void test_a_removed_worker_learns_that_it_is_removed (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_OK);
    changed ();
    send_report (1, ROLE_REMOVED, &(worker_report_t){.session = 7});
    const report_ack_t *seen = harness_find (harness, report_ack);
    assert_non_null (seen);
    assert_true (seen->removed);
    harness_advance (harness, 10000);
    assert_true (harness_quiet (harness));
}

static void test_a_draining_worker_stays_draining_when_it_reports (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    commit_worker ();
    /*  The operator drains the worker while the registry writes changes from a heartbeat. */
    beat (1, 7, 5);
    const message_t *late = expect_proposal (&set_worker_record);
    worker_t worker = {.key = key_of (1), .name = "x", .state = WORKER_DRAINING, .reason = "disks"};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker), NEXUS_OK);
    changed ();
    commit (late);
    assert_int_equal (state_of (1), WORKER_DRAINING);
    assert_string_equal (ledger_fixture_worker (&fixture, 1).reason, "disks");
    assert_true (ledger_fixture_worker (&fixture, 1).resources.cpu > 4.9);
    beat (1, 7, 5);
    assert_true (harness_quiet (harness));
    harness_advance (harness, LOST_MS + 200);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
    beat (1, 7, 5);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_DRAINING);
}

static void test_a_rejected_proposal_is_repeated_later (void **state)
{
    (void)state;
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4);
    size_t tries = 0;
    for (int i = 0; i < 100; i++) {
        if (harness_count (harness, &propose_record)) {
            refuse (expect_proposal (&set_worker_record));
            tries++;
        }
        harness_advance (harness, 10);
    }
    assert_in_range (tries, 5, 12);
    harness_advance (harness, 100);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_ACTIVE);
}

static void test_messages_of_other_roles_are_ignored (void **state)
{
    (void)state;
    know_master ();
    lead (true);
    beat (5, 1, 4); /* it was a member and is no longer in the ledger */
    harness_advance (harness, 200);
    assert_true (harness_quiet (harness));
    add_worker (1);
    record_key_t key = key_of (1);
    address_t from = address_remote (&key, "agent", 0);
    for (int role = ROLE_NONE; role <= ROLE_JOINER; role++) {
        harness_set_role (harness, (role_t)role);
        if (role != ROLE_WORKER)
            harness_deliver (harness, &from, &worker_report_record,
                             &(worker_report_t){.session = 4, .release = RELEASE});
        if (role != ROLE_LOCAL) {
            harness_deliver (harness, &from, &peer_event_record, &(peer_event_t){.node = key});
            harness_deliver (harness, &from, &leadership_record, &(leadership_t){.term = 99});
        }
    }
    harness_advance (harness, 200);
    assert_true (harness_quiet (harness));
    beat (1, 1, 4);
    commit_worker ();
}

static void test_a_damaged_ledger_stops_the_registry (void **state)
{
    (void)state;
    add_worker (1);
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    record_key_t key = key_of (1);
    assert_int_equal (
        tables_put (txn, LEDGER_WORKERS, (slice_t){key.bytes, 32}, SLICE ("rubbish"), NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    changed ();
    nexus_error_t error;
    assert_true (harness_ended (harness, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    assert_null (harness_new (&registry_behaviour, &args, &masters[0].key, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    ledger_fixture_clear (&fixture);
    ledger_fixture_init (&fixture);
}

static void test_the_newest_list_of_masters_counts (void **state)
{
    (void)state;
    record_key_t third = key_of (203);
    conf_member_t members[] = {{.key = masters[0].key, .voter = true},
                               {.key = third, .voter = true}};
    master_t records[] = {args.self, {.key = third, .name = "m3", .endpoint = "tcp://m3:1"}};
    change_masters_t change = {.masters = {records, 2}, .conf = {.members = {members, 2}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    changed ();
    const link_dial_t *dial = harness_find (harness, link_dial);
    assert_non_null (dial);
    assert_memory_equal (&dial->node, &third, 32);
    const link_hangup_t *hangup = harness_find (harness, link_hangup);
    assert_non_null (hangup);
    assert_memory_equal (&hangup->node, &masters[1].key, 32);
    assert_int_equal (role_of (&third), ROLE_MASTER);
    assert_int_equal (role_of (&masters[1].key), ROLE_NONE); /* removed, so it may not connect */
    const master_list_t *list = harness_find (harness, master_list);
    assert_non_null (list);
    assert_int_equal (list->index, fixture.index);
    assert_memory_equal (&harness_message (harness)->to.node, &third, 32);

    /*  A node that connects receives the list. */
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = third, .role = ROLE_MASTER, .up = true});
    assert_non_null (harness_find (harness, master_list));

    /*  So does an agent that has started after its link. */
    add_worker (1);
    beat (1, 7, 1);
    assert_non_null (harness_find (harness, master_list));
    assert_string_equal (harness_message (harness)->to.actor, "agent");

    /*  Another master has a newer list than this ledger. An older list is ignored. */
    master_t fourth[] = {records[0], {.key = key_of (204), .name = "m4", .endpoint = "tcp://m4:1"}};
    master_list_t said = {.index = fixture.index + 5, .masters = {fourth, 2}};
    address_t from = address_remote (&third, "registry", 0);
    harness_set_role (harness, ROLE_MASTER);
    harness_deliver (harness, &from, &master_list_record, &said);
    assert_int_equal (role_of (&fourth[1].key), ROLE_MASTER);
    assert_int_equal (role_of (&third), ROLE_NONE);
    said = (master_list_t){.index = fixture.index, .masters = {records, 2}};
    harness_deliver (harness, &from, &master_list_record, &said);
    assert_int_equal (role_of (&third), ROLE_NONE);
    changed (); /* the older list of this ledger is ignored, too */
    assert_int_equal (role_of (&fourth[1].key), ROLE_MASTER);
    harness_set_role (harness, ROLE_LOCAL);
}

static void test_a_removed_master_is_disconnected_a_moment_later (void **state)
{
    (void)state;
    record_key_t third = key_of (203);
    conf_member_t members[] = {{.key = masters[0].key, .voter = true},
                               {.key = masters[1].key, .voter = true},
                               {.key = third, .voter = true}};
    master_t records[] = {args.self, masters[1], {.key = third, .name = "m3"}};
    change_masters_t change = {.masters = {records, 3}, .conf = {.members = {members, 3}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    changed ();
    change = (change_masters_t){.base = fixture.index, .conf = {.members = {members, 2}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    changed ();
    assert_int_equal (role_of (&third), ROLE_MASTER);
    master_list_t said = {.index = fixture.index, .masters = {records, 2}};
    address_t from = address_remote (&masters[1].key, "registry", 0);
    harness_set_role (harness, ROLE_MASTER);
    harness_deliver (harness, &from, &master_list_record, &said);
    harness_set_role (harness, ROLE_LOCAL);
    assert_int_equal (role_of (&third), ROLE_NONE);
    assert_non_null (harness_find (harness, link_hangup));
    harness_advance (harness, 2000);

    change = (change_masters_t){.base = fixture.index, .conf = {.members = {members, 1}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    changed ();
    assert_int_equal (role_of (&masters[1].key), ROLE_MASTER);
    assert_null (harness_find (harness, link_hangup));
    harness_advance (harness, 1200);
    assert_int_equal (role_of (&masters[1].key), ROLE_NONE);
    assert_non_null (harness_find (harness, link_hangup));
}

/*  Asks for the name w1 with another key. Returns the code of the answer. */
static nexus_code_t ask_for_first_name (void)
{
    const record_key_t key = key_of (2);
    const uint64_t asked = join_request (102, &key, "w1");
    if (harness_count (harness, &propose_record))
        commit (expect_proposal (&add_worker_record));
    if (harness_count (harness, &join_reply_record))
        return NEXUS_OK;
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_non_null (failure);
    return (nexus_code_t)failure->code;
}

static void test_a_node_takes_only_the_name_of_a_silent_worker (void **state)
{
    (void)state;
    know_master ();
    lead (true);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = key_of (102), .uses = 1}),
                      NEXUS_OK);
    add_worker (1);
    assert_int_equal (ask_for_first_name (), NEXUS_UNAVAILABLE); /* it has only just joined */
    beat (1, 7, 4);
    commit_worker ();
    assert_int_equal (ask_for_first_name (), NEXUS_EXISTS);
    harness_advance (harness, LOST_MS + 200);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_LOST);
    assert_int_equal (ask_for_first_name (), NEXUS_UNAVAILABLE);
    harness_advance (harness, 7000);
    assert_int_equal (ask_for_first_name (), NEXUS_OK);
    const record_key_t former = key_of (1);
    assert_int_equal (role_of (&former), ROLE_REMOVED);
}

static void test_a_worker_that_is_too_old_is_lost_until_its_upgrade (void **state)
{
    (void)state;
    const worker_report_t old = {.session = 7, .interval_ms = 500, .release = RELEASE_OLDEST - 1};
    char reason[200];
    (void)snprintf (reason, sizeof (reason), "worker w1 has Nexus 0.%d, which is too old for 0.%d: " RELEASE_ADVICE,
                    RELEASE_OLDEST - 1, RELEASE);
    know_master ();
    add_worker (1);
    lead (true);
    beat (1, 7, 4); /* as in the ledger of an older release */
    commit_worker ();
    harness_clear (harness);
    for (int i = 0; i < 2; i++) {
        send_report (1, ROLE_WORKER, &old);
        const report_ack_t *ack = harness_find (harness, report_ack);
        assert_true (ack && !ack->alive && !ack->removed && ack->release == RELEASE);
        assert_int_equal (harness_count (harness, &worker_report_record), 0);
        harness_advance (harness, 200);
        assert_int_equal (harness_count (harness, &propose_record), i == 0);
        if (i == 0)
            commit_worker ();
        assert_int_equal (state_of (1), WORKER_LOST);
        assert_string_equal (ledger_fixture_worker (&fixture, 1).reason, reason);
    }
    harness_set_role (harness, ROLE_LOCAL);
    const uint64_t asked =
        harness_ask (harness, NULL, &cluster_view_get_record, &(cluster_view_get_t){""});
    const cluster_view_t *view = harness_expect_reply (harness, asked, cluster_view);
    assert_true (view->workers.count == 1 && view->workers.items[0].refused);
    assert_string_equal (view->workers.items[0].suspended, reason);

    beat (1, 8, 4);
    commit_worker ();
    assert_int_equal (state_of (1), WORKER_ACTIVE);
}

static void test_a_node_that_is_too_old_cannot_join (void **state)
{
    (void)state;
    const record_key_t token = key_of (101);
    const address_t from = address_remote (&token, "join", 0);
    harness_set_role (harness, ROLE_JOINER);
    const uint64_t asked = harness_ask (harness, &from, &join_request_record,
                                        &(join_request_t){key_of (1), "w1", ""});
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_true (failure && failure->code == NEXUS_DENIED);
    assert_non_null (strstr (failure->text, "worker w1 has Nexus 0.4 or earlier"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_the_newest_list_of_masters_counts, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_removed_master_is_disconnected_a_moment_later,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_keyring_follows_the_ledger, setup, teardown),
        cmocka_unit_test_setup_teardown (test_changes_of_jobs_leave_the_keyring_as_it_is, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_a_master_proposes_its_own_record_until_the_ledger_has_it, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_master_with_an_old_ledger_proposes_its_record_once,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_node_with_a_token_joins, setup, teardown),
        cmocka_unit_test_setup_teardown (test_wrong_requests_to_join_are_rejected, setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_too_many_nodes_that_join_at_once_are_asked_to_try_again, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_becomes_active_lost_and_active_again, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (
            test_a_worker_that_changes_its_offer_often_does_not_fill_the_log, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_is_lost_sooner_if_its_connection_broke,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_restarting_worker_gets_the_time_that_it_asks_for,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_report_that_was_overtaken_is_ignored, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_node_that_is_too_old_cannot_join, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_is_too_old_is_lost_until_its_upgrade, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_with_a_new_key_gets_time_to_reconnect, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_that_dies_with_a_new_key_is_lost, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_large_cluster_has_longer_intervals, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_restart_does_not_make_a_worker_slow, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_new_leader_gives_workers_time_to_report, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_time_limit_follows_the_round_trips, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_workers_that_stop_together_are_unreachable_not_lost,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (
            test_the_first_worker_that_returns_does_not_get_the_ranks_of_the_others, setup,
            teardown),
        cmocka_unit_test_setup_teardown (test_unreachable_workers_are_lost_after_unreachable_ms,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_is_lost_if_only_the_others_return, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_site_is_unreachable_while_another_loses_one_worker,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_one_silent_worker_of_two_is_lost, setup, teardown),
        cmocka_unit_test_setup_teardown (test_the_gateway_sees_load_and_traffic, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_removed_worker_learns_that_it_is_removed, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_draining_worker_stays_draining_when_it_reports,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_rejected_proposal_is_repeated_later, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_messages_of_other_roles_are_ignored, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_node_takes_only_the_name_of_a_silent_worker, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_damaged_ledger_stops_the_registry, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
