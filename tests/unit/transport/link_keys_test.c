/*  link_keys_test - links replace their keys while they run, and refuse retired ones */
#include "link_node.h"
#include "transport/paths/probe.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { WAIT_MS = 30000 };

/*  The worker replaces its key. Each has a link and a lane that listen. */
static node_t worker, peer;
static keypair_t second, third;

static int start (void **state)
{
    (void)state;
    node_init (&worker, "worker", "tcp://127.0.0.1:*");
    node_init (&peer, "peer", "tcp://127.0.0.1:*");
    worker.lane_endpoint = peer.lane_endpoint = "tcp://127.0.0.1:*";
    worker.link_config.local_endpoint = "tcp://127.0.0.1:*";
    keypair_generate (&second);
    keypair_generate (&third);
    node_trust (&worker, &peer, ROLE_WORKER);
    node_trust (&peer, &worker, ROLE_WORKER);
    node_start (&worker);
    node_start (&peer);
    return 0;
}

static int stop (void **state)
{
    (void)state;
    node_free (&worker);
    node_free (&peer);
    return 0;
}

/*  Does what a view or the ledger does. */
static void tell_peer (const keypair_t *current, const keypair_t *next)
{
    keyring_entry_t entry = {.key = worker.pair.public_key,
                             .role = ROLE_WORKER,
                             .credential = current ? current->public_key : (record_key_t){{0}},
                             .next_credential = next ? next->public_key : (record_key_t){{0}}};
    assert_int_equal (keyring_replace (peer.keyring, TEST_DOMAIN, &entry, 1, NULL), 0);
}

static bool succeeds (node_t *node, const address_t *to, const record_t *kind, const void *body,
                      int64_t timeout_ms, nexus_error_t *error)
{
    message_t *reply = runtime_call (node->runtime, to, kind, body, timeout_ms, error);
    if (!reply)
        return false;
    message_release (&reply);
    return true;
}

static bool rekey (const char *actor, const keypair_t *key, nexus_error_t *error)
{
    address_t link = address_local (actor, 0);
    return succeeds (&worker, &link, &link_rekey_record, &(link_rekey_t){key->secret_key}, WAIT_MS,
                     error);
}

/*  A ping takes the link, and a chunk the lane. */
static bool answers (node_t *from, const node_t *to, bool data)
{
    nexus_error_t error;
    address_t app = address_remote (&to->pair.public_key, "app", 0);
    return data ? succeeds (from, &app, &chunk_record, &(chunk_t){0}, 500, &error)
                : succeeds (from, &app, &ping_record, &(ping_t){0}, 500, &error);
}

/*  Messages may be lost while a connection is replaced. */
static bool reaches (node_t *from, const node_t *to, bool data)
{
    for (int64_t until_ms = test_now_ms () + WAIT_MS; test_now_ms () < until_ms; usleep (1000))
        if (answers (from, to, data))
            return true;
    return false;
}

static double failures (node_t *node, const char *link, const char *reason)
{
    char labels[80];
    snprintf (labels, sizeof labels, "link=\"%s\",reason=\"%s\"", link, reason);
    return metric_value (metrics_counter (runtime_metrics (node->runtime),
                                          "nexus_link_handshake_failures_total", "", labels));
}

static link_status_t status_of (node_t *node, const char *actor, char local[256])
{
    nexus_error_t error;
    address_t link = address_local (actor, 0);
    message_t *reply = runtime_call (node->runtime, &link, &link_status_record, &(link_status_t){0},
                                     WAIT_MS, &error);
    assert_non_null (reply);
    const link_status_t *status = reply->body;
    link_status_t counts = {.peers = status->peers};
    if (local)
        snprintf (local, 256, "%s", status->local);
    message_release (&reply);
    return counts;
}

/*  ---- links ------------------------------------------------------------------- */

static void test_a_caller_keeps_its_id (void **state)
{
    (void)state;
    node_dial (&worker, &peer);
    assert_true (reaches (&worker, &peer, false));
    const keypair_t *keys[] = {NULL, &second, &third};
    for (size_t i = 1; i < 3; i++) {
        tell_peer (keys[i - 1], keys[i]);
        assert_true (rekey ("link", keys[i], NULL));
        tell_peer (keys[i], NULL);
        assert_true (reaches (&worker, &peer, false));
        assert_true (atomic_load (&peer.seen.messages) > i);
        assert_true (record_key_equal (&peer.seen.from, &worker.pair.public_key));
        assert_true (reaches (&peer, &worker, false));
    }
    uint64_t downs = atomic_load (&worker.seen.downs);
    assert_true (rekey ("link", &third, NULL));
    assert_true (reaches (&worker, &peer, false));
    assert_int_equal (atomic_load (&worker.seen.downs), downs);
}

static void test_a_retired_key_can_neither_send_nor_connect (void **state)
{
    (void)state;
    node_dial (&worker, &peer);
    node_dial_at (&worker, "lane", &peer, peer.lane_bound);
    assert_true (reaches (&worker, &peer, false) && reaches (&worker, &peer, true));
    tell_peer (&second, NULL);
    uint64_t received = atomic_load (&peer.seen.messages) + atomic_load (&peer.seen.chunks);
    node_send (&worker, &peer, &ping_record, &(ping_t){0}, NULL);
    node_send (&worker, &peer, &chunk_record, &(chunk_t){0}, NULL);
    assert_true (WAIT_FOR (failures (&worker, "link", "refused") > 0, WAIT_MS));
    assert_true (WAIT_FOR (failures (&worker, "lane", "refused") > 0, WAIT_MS));
    assert_int_equal (status_of (&peer, "link", NULL).peers, 0);
    assert_int_equal (status_of (&peer, "lane", NULL).peers, 0);
    assert_int_equal (atomic_load (&peer.seen.messages) + atomic_load (&peer.seen.chunks),
                      received);
}

static void test_a_listener_with_a_retired_key_is_left (void **state)
{
    (void)state;
    node_dial_at (&peer, "lane", &worker, worker.lane_bound);
    assert_true (reaches (&peer, &worker, true));
    tell_peer (&second, NULL);
    uint64_t received = atomic_load (&worker.seen.chunks);
    assert_false (answers (&peer, &worker, true));
    assert_true (WAIT_FOR (failures (&peer, "lane", "handshake") > 0, WAIT_MS));
    assert_int_equal (atomic_load (&worker.seen.chunks), received);

    assert_true (rekey ("lane", &second, NULL));
    assert_true (reaches (&peer, &worker, true));
}

static void test_both_keys_are_dialled_during_a_rotation (void **state)
{
    (void)state;
    tell_peer (NULL, &second);
    node_dial_at (&peer, "lane", &worker, worker.lane_bound);
    assert_true (reaches (&peer, &worker, true));
    assert_true (rekey ("lane", &second, NULL));
    assert_true (reaches (&peer, &worker, true));
    tell_peer (&second, NULL);
    assert_true (reaches (&peer, &worker, true));
}

/*  The peer gets no view, as if it were cut off from the masters. */
static void follow_announcements (void)
{
    assert_true (reaches (&peer, &worker, true));
    assert_true (rekey ("lane", &second, NULL));
    assert_true (reaches (&peer, &worker, true));
    tell_peer (NULL, NULL); /* the old view again */
    assert_true (rekey ("lane", &third, NULL));
    assert_true (reaches (&peer, &worker, true));

    /*  The masters name another key, so the announcements were those of a thief. */
    keypair_t real;
    keypair_generate (&real);
    tell_peer (&real, NULL);
    assert_false (answers (&peer, &worker, true));
    assert_int_equal (status_of (&peer, "lane", NULL).peers, 0);
}

static void test_a_lane_announces_its_key_to_callers (void **state)
{
    (void)state;
    node_dial_at (&peer, "lane", &worker, worker.lane_bound);
    follow_announcements ();
}

static void test_a_lane_announces_its_key_to_callees (void **state)
{
    (void)state;
    node_dial_at (&worker, "lane", &peer, peer.lane_bound);
    follow_announcements ();
}

static void test_a_control_link_announces_nothing (void **state)
{
    (void)state;
    node_dial (&worker, &peer);
    assert_true (reaches (&worker, &peer, false));
    assert_true (rekey ("link", &second, NULL));
    assert_true (WAIT_FOR (failures (&worker, "link", "refused") > 0, WAIT_MS));
    tell_peer (NULL, &second); /* a master that was behind */
    assert_true (reaches (&worker, &peer, false));
}

static void test_the_local_endpoint_keeps_its_key (void **state)
{
    (void)state;
    char local[256];
    keyring_entry_t entry;
    status_of (&worker, "lane", local);
    node_dial_at (&peer, "lane", &worker, local);
    assert_true (reaches (&peer, &worker, true));
    assert_true (rekey ("lane", &second, NULL));
    assert_true (reaches (&peer, &worker, true));
    assert_true (keyring_find (peer.keyring, TEST_DOMAIN, &worker.pair.public_key, 0, &entry));
    assert_int_equal (keyring_entry_credentials (&entry).count, 1);
}

static void test_a_restarted_link_has_the_new_key (void **state)
{
    (void)state;
    keypair_t kept = {0};
    zactor_destroy (&worker.link);
    worker.link_config.rekeyed = &kept;
    worker.link = node_host (&worker, &link_behaviour, "link", &worker.link_config);
    assert_true (rekey ("link", &second, NULL));
    zactor_destroy (&worker.link);
    worker.link = node_host (&worker, &link_behaviour, "link", &worker.link_config);
    tell_peer (&second, NULL);
    node_dial (&worker, &peer);
    assert_true (reaches (&worker, &peer, false));
    zactor_destroy (&worker.link);
}

static void test_a_probe_accepts_both_keys_of_a_rotation (void **state)
{
    (void)state;
    nexus_error_t error;
    zactor_t *probe = node_host (&peer, &probe_behaviour, "probe", NULL);
    address_t to = address_local ("probe", 0);
    const char *endpoint = worker.lane_bound;
    probe_ask_t ask = {.node = worker.pair.public_key,
                       .endpoints = {&endpoint, 1},
                       .timeout_ms = WAIT_MS,
                       .next_credential = second.public_key};
    assert_true (succeeds (&peer, &to, &probe_ask_record, &ask, WAIT_MS, &error));
    assert_true (rekey ("lane", &second, NULL));
    /*  libzmq closes the old listener in the background, and it may take one more connection. */
    assert_true (
        WAIT_FOR (succeeds (&peer, &to, &probe_ask_record, &ask, WAIT_MS, &error), WAIT_MS));
    ask.next_credential = (record_key_t){{0}};
    assert_true (
        WAIT_FOR (!succeeds (&peer, &to, &probe_ask_record, &ask, WAIT_MS, &error), WAIT_MS));
    zactor_destroy (&probe);
}

/*  ---- the keyring -------------------------------------------------------------- */

#define KEY(n) ((record_key_t){{n}})

/*  Returns the number of the node that the key authenticates, or 0. */
static int holder (keyring_t *ring, uint8_t credential)
{
    keyring_entry_t entry;
    return keyring_authenticate (ring, "a", &KEY (credential), 0, &entry) ? entry.key.bytes[0] : 0;
}

static void allow (keyring_t *ring, uint8_t id, uint8_t credential, uint8_t next)
{
    keyring_entry_t entry = {
        .key = KEY (id), .credential = KEY (credential), .next_credential = KEY (next)};
    assert_int_equal (keyring_allow (ring, "a", &entry, NULL), 0);
}

static void test_credentials_lead_to_their_node (void **state)
{
    (void)state;
    keyring_t *ring = keyring_new ();
    assert_int_equal (holder (ring, 1), 0);
    allow (ring, 1, 0, 11);
    assert_true (holder (ring, 1) == 1 && holder (ring, 11) == 1 && holder (ring, 0) == 0);
    allow (ring, 1, 11, 12);
    assert_true (holder (ring, 1) == 0 && holder (ring, 11) == 1 && holder (ring, 12) == 1);
    allow (ring, 1, 12, 0);
    assert_true (holder (ring, 11) == 0 && holder (ring, 12) == 1);
    assert_true (keyring_forget (ring, "a", &KEY (1)));
    assert_int_equal (holder (ring, 12), 0);
    keyring_release (&ring);
}

static void test_an_announcement_gives_no_more_than_its_key_had (void **state)
{
    (void)state;
    keyring_t *ring = keyring_new ();
    allow (ring, 1, 11, 0);
    allow (ring, 2, 21, 0);
    keyring_announce (ring, "a", &KEY (1), &KEY (1), &KEY (12));  /* by a retired key */
    keyring_announce (ring, "a", &KEY (1), &KEY (21), &KEY (12)); /* by another node */
    assert_int_equal (holder (ring, 12), 0);
    keyring_announce (ring, "a", &KEY (1), &KEY (11), &KEY (1));
    assert_int_equal (holder (ring, 1), 0);
    keyring_announce (ring, "a", &KEY (1), &KEY (11), &KEY (21));
    assert_int_equal (holder (ring, 21), 2);
    keyring_announce (ring, "a", &KEY (1), &KEY (11), &KEY (2));
    assert_int_equal (holder (ring, 2), 0);

    keyring_announce (ring, "a", &KEY (1), &KEY (11), &KEY (12));
    allow (ring, 1, 11, 13);
    assert_int_equal (holder (ring, 12), 1);
    allow (ring, 1, 13, 0);
    assert_int_equal (holder (ring, 12), 0);
    keyring_release (&ring);
}

#define WITH_NODES(test) cmocka_unit_test_setup_teardown (test, start, stop)

int main (void)
{
    const struct CMUnitTest tests[] = {
        WITH_NODES (test_a_caller_keeps_its_id),
        WITH_NODES (test_a_retired_key_can_neither_send_nor_connect),
        WITH_NODES (test_a_listener_with_a_retired_key_is_left),
        WITH_NODES (test_both_keys_are_dialled_during_a_rotation),
        WITH_NODES (test_a_lane_announces_its_key_to_callers),
        WITH_NODES (test_a_lane_announces_its_key_to_callees),
        WITH_NODES (test_a_control_link_announces_nothing),
        WITH_NODES (test_the_local_endpoint_keeps_its_key),
        WITH_NODES (test_a_restarted_link_has_the_new_key),
        WITH_NODES (test_a_probe_accepts_both_keys_of_a_rotation),
        cmocka_unit_test (test_credentials_lead_to_their_node),
        cmocka_unit_test (test_an_announcement_gives_no_more_than_its_key_had),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
