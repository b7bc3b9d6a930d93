/*  link_dial_test - how a link carries out the actions of its dialers, with real sockets on loopback.
    The rules about time are in tests/simulation/dial_test.c. */
#include "tests/unit/link_node.h"
#include "transport/bridge.h"
#include "transport/paths/path.h"
#include "transport/tcp_state.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <cmocka.h>

enum { WAIT_MS = 60000, TLS_HANDSHAKE = 0x16 };

static node_t caller, peer, stranger;

/*  ---- endpoints on loopback ------------------------------------------------------------- */

static int listen_at (char endpoint[64])
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    socklen_t size = sizeof address;
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal (bind (fd, (struct sockaddr *)&address, size), 0);
    assert_int_equal (listen (fd, 16), 0);
    getsockname (fd, (struct sockaddr *)&address, &size);
    snprintf (endpoint, 64, "tcp://127.0.0.1:%u", ntohs (address.sin_port));
    return fd;
}

/*  Passes connections on to the peer; the first ones to the stranger, as a load balancer may. */
static struct {
    char endpoint[64];
    int listener;
    pthread_t thread;
    _Atomic int accepted, misses;
    atomic_bool stop;
    _Atomic int frozen; /* 1: the connections so far pass no more bytes */
} forwarder;

static int connect_to (const node_t *node)
{
    uint16_t port = (uint16_t)strtoul (strrchr (node->bound, ':') + 1, NULL, 10);
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}, .sin_port = htons (port)};
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int rc = connect (fd, (struct sockaddr *)&address, sizeof address);
    assert (rc == 0);
    return fd;
}

static void *forward (void *unused)
{
    bridges_t *sets[2] = {bridges_new (NULL, NULL, NULL), bridges_new (NULL, NULL, NULL)};
    while (!forwarder.stop) {
        struct pollfd ready[] = {{forwarder.listener, POLLIN, 0},
                                 {forwarder.frozen ? -1 : bridges_fd (sets[0]), POLLIN, 0},
                                 {bridges_fd (sets[1]), POLLIN, 0}};
        poll (ready, 3, 20);
        if (ready[0].revents) {
            const node_t *to = forwarder.accepted++ < forwarder.misses ? &stranger : &peer;
            bridge_join (sets[atomic_load (&forwarder.frozen)], accept (forwarder.listener, NULL, NULL),
                         connect_to (to), NULL);
        }
        for (int i = forwarder.frozen; i < 2; i++)
            bridges_serve (sets[i]);
    }
    bridges_destroy (&sets[0]);
    bridges_destroy (&sets[1]);
    return unused;
}

/*  ---- a directory that answers what the test has set -------------------------------------- */

static struct {
    pthread_mutex_t lock;
    zactor_t *host;
    const char *endpoint, *detour;
    bool silent;
    int reports;
    bool wanted;
    char reported[256], failures[512];
} directory = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void directory_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    const path_report_t *report = message_body (message, path_report);
    pthread_mutex_lock (&directory.lock);
    if (message_body (message, path_find) && !directory.silent)
        context_reply (ctx, message, &path_found_record,
                       &(path_found_t){{&directory.endpoint, 1}, directory.detour});
    if (report) {
        directory.reports++;
        directory.wanted = report->wanted;
        snprintf (directory.reported, sizeof directory.reported, "%s", report->endpoint);
        snprintf (directory.failures, sizeof directory.failures, "%s", report->failures);
    }
    pthread_mutex_unlock (&directory.lock);
}

static const behaviour_t directory_behaviour = {.name = "paths", .receive = directory_receive};

static void set_directory (const char *endpoint, const char *detour)
{
    pthread_mutex_lock (&directory.lock);
    directory.endpoint = endpoint;
    directory.detour = detour;
    directory.silent = !endpoint;
    pthread_mutex_unlock (&directory.lock);
}

static bool has_reported (bool wanted, const char *endpoint, const char *failure)
{
    pthread_mutex_lock (&directory.lock);
    bool has = directory.reports && directory.wanted == wanted &&
               strcmp (directory.reported, endpoint) == 0 && strstr (directory.failures, failure);
    pthread_mutex_unlock (&directory.lock);
    return has;
}

/*  ---- the nodes --------------------------------------------------------------------------- */

static void start_nodes (const link_config_t *config)
{
    node_init (&caller, "caller", NULL);
    node_init (&peer, "peer", "tcp://127.0.0.1:*");
    node_init (&stranger, "stranger", "tcp://127.0.0.1:*");
    caller.link_config = *config;
    node_trust (&peer, &caller, ROLE_WORKER);
    node_start (&peer);
    node_start (&stranger);
    forwarder.listener = listen_at (forwarder.endpoint);
    forwarder.accepted = forwarder.misses = forwarder.frozen = 0;
    forwarder.stop = false;
    pthread_create (&forwarder.thread, NULL, forward, NULL);
    node_start (&caller);
    directory.reports = 0;
    directory.host = node_host (&caller, &directory_behaviour, "paths", NULL);
}

static int start (void **state)
{
    (void)state;
    start_nodes (&(link_config_t){0});
    return 0;
}

static int start_with_directory (void **state)
{
    (void)state;
    start_nodes (&(link_config_t){.directory = address_local ("paths", 0)});
    return 0;
}

static int start_with_shared_endpoint (void **state)
{
    (void)state;
    static const char *shared[] = {forwarder.endpoint};
    start_nodes (&(link_config_t){.shared_endpoints = {shared, 1}});
    return 0;
}

static int stop (void **state)
{
    (void)state;
    forwarder.stop = true;
    pthread_join (forwarder.thread, NULL);
    close (forwarder.listener);
    zactor_destroy (&directory.host);
    node_free (&caller);
    node_free (&peer);
    node_free (&stranger);
    return 0;
}

static void tell_link (const char *sender, const record_t *kind, const void *body)
{
    address_t to = address_local ("link", 0), from = address_local (sender, 0);
    message_t *message = message_new (kind, body, NULL, &to, &from);
    runtime_send (caller.runtime, &message);
}

static void dial (const char **endpoints, size_t count)
{
    tell_link ("app", &link_dial_record,
               &(link_dial_t){.node = peer.pair.public_key,
                              .endpoints = {endpoints, count},
                              .role = ROLE_MASTER});
}

static void expect_connection (uint64_t ups)
{
    assert_true (WAIT_FOR (caller.seen.ups >= ups, WAIT_MS));
    message_t *reply = node_ask (&caller, &peer, &(ping_t){0}, WAIT_MS, NULL);
    assert_non_null (reply);
    message_release (&reply);
}

/*  ---- tests ------------------------------------------------------------------------------- */

static void wrong_and_silent_addresses_are_passed_over (void **state)
{
    (void)state;
    char silent[64], door[80];
    int listener = listen_at (silent);
    snprintf (door, sizeof door, "https://localhost%s/", strrchr (peer.bound, ':'));
    dial ((const char *[]){stranger.bound, silent, door}, 3);
    expect_connection (1);
    close (listener);
}

/*  A master with one port has the same address for its endpoint and its door. */
static void a_firewall_that_ends_other_protocols_gets_tls (void **state)
{
    (void)state;
    char firewall[64], door[80];
    uint8_t first = 0;
    int listener = listen_at (firewall);
    snprintf (door, sizeof door, "https://%s", firewall + strlen ("tcp://"));
    dial ((const char *[]){firewall, door}, 2);
    for (int64_t end_ms = test_now_ms () + WAIT_MS; first != TLS_HANDSHAKE;) {
        assert_true (test_now_ms () < end_ms);
        assert_int_equal (poll (&(struct pollfd){listener, POLLIN, 0}, 1, WAIT_MS), 1);
        int fd = accept (listener, NULL, NULL);
        assert_int_equal (read (fd, &first, 1), 1);
        close (fd);
    }
    close (listener);
}

static void a_load_balancer_is_asked_until_the_key_fits (void **state)
{
    (void)state;
    forwarder.misses = 1;
    dial ((const char *[]){stranger.bound}, 1);
    expect_connection (1);
    assert_int_equal (forwarder.accepted, 2);
}

static void the_directory_replaces_the_given_endpoint (void **state)
{
    (void)state;
    set_directory (peer.bound, "");
    dial ((const char *[]){stranger.bound}, 1);
    expect_connection (1);
    assert_true (WAIT_FOR (has_reported (true, peer.bound, ""), WAIT_MS));
    tell_link ("app", &link_hangup_record, &(link_hangup_t){.node = peer.pair.public_key});
    assert_true (WAIT_FOR (has_reported (false, "", ""), WAIT_MS));
}

static void the_directory_learns_why_there_is_no_path (void **state)
{
    (void)state;
    char closed[64], failure[100];
    int listener = listen_at (closed);
    shutdown (listener, SHUT_RDWR); /* the port stays reserved */
    snprintf (failure, sizeof failure, "%s: connection refused", closed + strlen ("tcp://"));
    set_directory (closed, "");
    dial ((const char *[]){closed}, 1);
    assert_true (WAIT_FOR (has_reported (true, "", failure), WAIT_MS));
    set_directory (stranger.bound, "");
    assert_true (WAIT_FOR (has_reported (true, "", "another key"), WAIT_MS));
    assert_false (has_reported (true, "", failure));
    close (listener);
}

static void a_detour_gives_way_to_a_direct_path_and_both_sides_learn_it (void **state)
{
    (void)state;
    const char *direct = peer.bound;
    set_directory (stranger.bound, ""); /* the detour must not win before the stranger answers */
    dial ((const char *[]){stranger.bound}, 1);
    assert_true (WAIT_FOR (has_reported (true, "", "another key"), WAIT_MS));
    set_directory (stranger.bound, forwarder.endpoint);
    expect_connection (1);
    assert_true (WAIT_FOR (has_reported (true, forwarder.endpoint, "another key"), WAIT_MS));
    set_directory (direct, forwarder.endpoint);
    tell_link ("paths", &path_changed_record,
               &(path_changed_t){peer.pair.public_key, {&direct, 1}});
    expect_connection (2);
    assert_true (WAIT_FOR (peer.seen.ups == 2, WAIT_MS));
    assert_true (WAIT_FOR (has_reported (true, direct, ""), WAIT_MS));
}

static bool kernel_counts_bytes (void)
{
    tcp_state_t tcp;
    const int fd = connect_to (&stranger);
    assert_true (tcp_state_read (fd, &tcp));
    close (fd);
    return !tcp.is_blind;
}

static void a_stalled_detour_is_replaced_and_both_sides_learn_it (void **state)
{
    (void)state;
    if (!kernel_counts_bytes ())
        skip (); /* QEMU hides the counters that show a stall */
    set_directory (stranger.bound, forwarder.endpoint);
    dial ((const char *[]){stranger.bound}, 1);
    expect_connection (1);
    forwarder.frozen = 1;
    expect_connection (2);
    assert_true (WAIT_FOR (peer.seen.ups == 2, WAIT_MS));
}

static void a_held_connection_ends_with_its_last_holder (void **state)
{
    (void)state;
    const char *endpoint = peer.bound;
    link_dial_t held = {.node = peer.pair.public_key,
                        .endpoints = {&endpoint, 1},
                        .role = ROLE_MASTER,
                        .held = true};
    tell_link ("app", &link_dial_record, &held);
    tell_link ("paths", &link_dial_record, &held);
    expect_connection (1);
    tell_link ("app", &link_hangup_record, &(link_hangup_t){.node = peer.pair.public_key});
    expect_connection (1);
    assert_int_equal (caller.seen.downs, 0);
    zactor_destroy (&directory.host);
    assert_true (WAIT_FOR (caller.seen.downs == 1 && peer.seen.downs == 1, WAIT_MS));
}

int main (void)
{
#define TEST(name, setup) cmocka_unit_test_setup_teardown (name, setup, stop)
    const struct CMUnitTest tests[] = {
        TEST (wrong_and_silent_addresses_are_passed_over, start),
        TEST (a_firewall_that_ends_other_protocols_gets_tls, start),
        TEST (a_load_balancer_is_asked_until_the_key_fits, start_with_shared_endpoint),
        TEST (the_directory_replaces_the_given_endpoint, start_with_directory),
        TEST (the_directory_learns_why_there_is_no_path, start_with_directory),
        TEST (a_detour_gives_way_to_a_direct_path_and_both_sides_learn_it, start_with_directory),
        TEST (a_stalled_detour_is_replaced_and_both_sides_learn_it, start_with_directory),
        TEST (a_held_connection_ends_with_its_last_holder, start),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
