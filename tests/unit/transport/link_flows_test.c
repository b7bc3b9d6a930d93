/*  link_flows_test - two lanes with several flows, over real sockets on loopback

    A detour counts as a distance. So the caller's directory names a relay of the test as its detour,
    and that relay can stall or end single connections. For a far direct path, a test double makes
    the kernel report a longer round trip.
*/
#include "tests/unit/link_node.h"
#include "transport/bridge.h"
#include "transport/flows/flow.h"
#include "transport/flows/tls_flow.h"
#include "transport/loan.h"
#include "transport/paths/path.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <cmocka.h>

enum { WAIT_MS = 60000, RELAYED_MAX = 256, CHUNK_MAX = 600 << 10, BURST = 24 };

static node_t caller, peer;
static uint8_t noise[2 * CHUNK_MAX];

static _Atomic uint32_t distance_us;

/*  NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): those of glibc are reserved */
int getsockopt (int fd, int level, int name, void *value, socklen_t *size)
{
    enum { MIN_RTT = 37 }; /* the word of tcpi_min_rtt, which the tcp_info of glibc lacks */
    const int result = (int)syscall (SYS_getsockopt, fd, level, name, value, size);
    if (!result && level == IPPROTO_TCP && name == TCP_INFO && *size > MIN_RTT * sizeof (uint32_t))
        ((uint32_t *)value)[MIN_RTT] += distance_us;
    return result;
}

/*  ---- the relay ---------------------------------------------------------------- */

typedef enum { RELAYED_PASSES, RELAYED_STALLS, RELAYED_ENDS } relayed_t;

static struct {
    char endpoint[64];
    int listener;
    pthread_t thread;
    atomic_bool stop;
    _Atomic int accepted, limit;
    _Atomic relayed_t states[RELAYED_MAX];
} relay;

static struct sockaddr_in loopback (unsigned long port)
{
    return (struct sockaddr_in){.sin_family = AF_INET,
                                .sin_addr = {htonl (INADDR_LOOPBACK)},
                                .sin_port = htons ((uint16_t)port)};
}

static bridges_t *join_to_peer (int accepted)
{
    struct sockaddr_in address = loopback (strtoul (strrchr (peer.lane_bound, ':') + 1, NULL, 10));
    bridges_t *bridges = bridges_new (NULL, NULL, NULL);
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect (fd, (struct sockaddr *)&address, sizeof address) == 0)
        bridge_join (bridges, accepted, fd, NULL);
    else { /* the peer has stopped */
        close (accepted);
        close (fd);
    }
    return bridges;
}

static void *run_relay (void *unused)
{
    bridges_t *bridges[RELAYED_MAX] = {NULL};
    while (!relay.stop) {
        struct pollfd ready[RELAYED_MAX + 1] = {{relay.listener, POLLIN, 0}};
        int count = relay.accepted;
        for (int i = 0; i < count; i++) {
            if (relay.states[i] == RELAYED_ENDS)
                bridges_destroy (&bridges[i]);
            bool passes = bridges[i] && relay.states[i] == RELAYED_PASSES;
            ready[i + 1] = (struct pollfd){passes ? bridges_fd (bridges[i]) : -1, POLLIN, 0};
        }
        poll (ready, (nfds_t)count + 1, 10);
        for (int i = 0; i < count; i++)
            if (ready[i + 1].revents)
                bridges_serve (bridges[i]);
        int fd = ready[0].revents ? accept (relay.listener, NULL, NULL) : -1;
        if (fd != -1 && count >= relay.limit)
            close (fd);
        else if (fd != -1)
            bridges[relay.accepted++] = join_to_peer (fd);
    }
    for (int i = 0; i < RELAYED_MAX; i++)
        bridges_destroy (&bridges[i]);
    return unused;
}

static void start_relay (void)
{
    struct sockaddr_in address = loopback (0);
    socklen_t size = sizeof address;
    memset (&relay, 0, sizeof relay);
    relay.limit = RELAYED_MAX;
    relay.listener = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal (bind (relay.listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal (listen (relay.listener, 64), 0);
    getsockname (relay.listener, (struct sockaddr *)&address, &size);
    snprintf (relay.endpoint, sizeof relay.endpoint, "tcp://127.0.0.1:%u",
              ntohs (address.sin_port));
    pthread_create (&relay.thread, NULL, run_relay, NULL);
}

/*  ---- the actors ---------------------------------------------------------------- */

static _Atomic uint64_t reported_flows;

static void directory_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    const path_report_t *report = message_body (message, path_report);
    path_found_t found = {.detour = relay.endpoint, .flow_detour = relay.endpoint, .flows_max = 4};
    if (message_body (message, path_find))
        context_reply (ctx, message, &path_found_record, &found);
    if (report)
        reported_flows = report->flows;
}

static const behaviour_t directory_behaviour = {.name = "paths", .receive = directory_receive};

/*  What one node has sent to the other one, and what has arrived there. */
typedef struct {
    uint64_t sent;
    _Atomic uint64_t arrived, wrong, events;
    _Atomic uint64_t urgent, overtaken; /* messages without a payload; chunks before the last one */
    _Atomic uint64_t reported;          /* bytes that peer_progress has named as received */
} stream_t;

static bool has_no_payload (const message_t *message)
{
    return !message->payload;
}

static stream_t to_peer, to_caller;

static size_t size_of_chunk (uint64_t number)
{
    return number % 3 == 2 ? number % 50 : CHUNK_MAX - number * 7919 % (CHUNK_MAX / 2);
}

static const uint8_t *bytes_of_chunk (uint64_t number)
{
    return noise + number * 104729 % CHUNK_MAX;
}

static void sink_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    bool is_peer = record_key_equal (context_node (ctx), &peer.pair.public_key);
    stream_t *stream = is_peer ? &to_peer : &to_caller;
    const chunk_t *chunk = message_body (message, chunk);
    const payload_t *payload = message->payload;
    if (message_body (message, peer_event))
        stream->events++;
    const peer_progress_t *progress = message_body (message, peer_progress);
    if (progress)
        stream->reported += progress->received;
    if (!chunk)
        return;
    if (!payload) {
        stream->wrong += chunk->number != stream->urgent;
        stream->overtaken = stream->arrived;
        stream->urgent++;
        return;
    }
    if (chunk->number != stream->arrived || payload->size != size_of_chunk (chunk->number) ||
        memcmp (payload->data, bytes_of_chunk (chunk->number), payload->size) != 0)
        stream->wrong++;
    stream->arrived++;
}

static const behaviour_t sink_behaviour = {.name = "sink", .receive = sink_receive};

/*  ---- the nodes ----------------------------------------------------------------- */

static zactor_t *hosts[3];

static zactor_t *start_sink (node_t *node)
{
    address_t lane = address_local ("lane", 0), sink = address_local ("sink", 0);
    const link_subscribe_t subscription = {.progress = true};
    zactor_t *host = node_host (node, &sink_behaviour, "sink", NULL);
    message_t *subscribe =
        message_new (&link_subscribe_record, &subscription, NULL, &lane, &sink);
    runtime_send (node->runtime, &subscribe);
    return host;
}

static bool peer_lacks_tls;
static uint64_t fast_bytes_per_ms;
static char setting[] = "NEXUS_TLS_FLOWS=1";

static void connect_nodes (bool far, int io_threads)
{
    memset (&to_peer, 0, sizeof to_peer);
    memset (&to_caller, 0, sizeof to_caller);
    reported_flows = 0;
    node_init (&caller, "caller", NULL);
    node_init (&peer, "peer", NULL);
    peer.lane_endpoint = "tcp://127.0.0.1:*";
    caller.io_threads = peer.io_threads = io_threads;
    caller.link_config.fast_bytes_per_ms = fast_bytes_per_ms;
    caller.link_config.overtakes = peer.link_config.overtakes = has_no_payload;
    if (far)
        caller.link_config.directory = address_local ("paths", 0);
    node_trust (&peer, &caller, ROLE_TASK);
    setting[sizeof setting - 2] = peer_lacks_tls ? '0' : '1';
    node_start (&peer);
    setting[sizeof setting - 2] = '1';
    peer_lacks_tls = false;
    node_start (&caller);
    start_relay ();
    hosts[0] = node_host (&caller, &directory_behaviour, "paths", NULL);
    hosts[1] = start_sink (&caller);
    hosts[2] = start_sink (&peer);
    node_dial_at (&caller, "lane", &peer, relay.endpoint);
    assert_true (WAIT_FOR (to_peer.events == 1 && to_caller.events == 1, WAIT_MS));
}

static int stop_nodes (void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++)
        zactor_destroy (&hosts[i]);
    node_free (&caller);
    relay.stop = true;
    pthread_join (relay.thread, NULL);
    close (relay.listener);
    node_free (&peer);
    distance_us = 0;
    fast_bytes_per_ms = 0;
    return 0;
}

/*  Returns a loan, and takes the memory of the one before back, while a lane may be sending it. */
static payload_t *lend_chunk (uint64_t number)
{
    static uint8_t tensor[CHUNK_MAX];
    static payload_t *loan;
    if (loan)
        loan_end (&loan);
    memcpy (tensor, bytes_of_chunk (number), size_of_chunk (number));
    loan = loan_new (tensor, size_of_chunk (number));
    return payload_retain (loan);
}

static void send_chunks (stream_t *stream, int count)
{
    node_t *from = stream == &to_peer ? &caller : &peer, *to = stream == &to_peer ? &peer : &caller;
    address_t sink = address_remote (&to->pair.public_key, "sink", 0);
    address_t app = address_local ("app", 0);
    for (int i = 0; i < count; i++) {
        uint64_t number = stream->sent++;
        payload_t *payload =
            number % 3 ? payload_new (bytes_of_chunk (number), size_of_chunk (number), NULL, NULL)
                       : lend_chunk (number);
        message_t *message = message_new (&chunk_record, &(chunk_t){number}, &payload, &sink, &app);
        runtime_send (from->runtime, &message);
    }
}

static void expect_all_arrived (void)
{
    assert_true (
        WAIT_FOR (to_peer.arrived >= to_peer.sent && to_caller.arrived >= to_caller.sent, WAIT_MS));
    assert_int_equal (to_peer.wrong + to_caller.wrong, 0);
}

static void exchange (void)
{
    send_chunks (&to_peer, BURST);
    send_chunks (&to_caller, BURST);
    expect_all_arrived ();
}

static void expect_undisturbed (void)
{
    assert_int_equal (to_peer.events, 1);
    assert_int_equal (to_caller.events, 1);
}

static int flows_of (node_t *node)
{
    return 1 + (int)metric_value (metrics_gauge (runtime_metrics (node->runtime),
                                                 "nexus_link_flows", "", "link=\"lane\""));
}

static double repeated_by (node_t *node)
{
    return metric_value (metrics_counter (runtime_metrics (node->runtime),
                                          "nexus_link_repeated_bytes_total", "", "link=\"lane\""));
}

static double tls_bytes_of (node_t *node)
{
    return metric_value (metrics_counter (runtime_metrics (node->runtime),
                                          "nexus_link_tls_bytes_total", "", "link=\"lane\""));
}

/*  Waits for an exchange whose tensors take TLS flows in both directions. */
static void exchange_until_tls (void)
{
    if (!tls_flows_are_enabled ())
        skip ();
    for (int64_t until_ms = test_now_ms () + WAIT_MS;;) {
        const double before = tls_bytes_of (&caller) + tls_bytes_of (&peer);
        double large = 0;
        for (uint64_t i = to_peer.sent; i < to_peer.sent + BURST; i++)
            large += i % 3 == 2 ? 0 : (double)size_of_chunk (i);
        exchange ();
        if (tls_bytes_of (&caller) + tls_bytes_of (&peer) - before >= 2 * large)
            return;
        assert_true (test_now_ms () < until_ms);
    }
}

static void expect_flows (int count)
{
    assert_true (WAIT_FOR (flows_of (&caller) == count && flows_of (&peer) == count, WAIT_MS));
}

/*  ---- tests --------------------------------------------------------------------- */

static void the_side_that_was_called_gets_flows_when_it_has_much_to_send (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    assert_int_equal (flows_of (&caller), 1);
    send_chunks (&to_caller, BURST);
    expect_flows (4);
    exchange ();
    assert_true (WAIT_FOR (reported_flows == 4, WAIT_MS));
    expect_undisturbed ();
}

static void flows_that_stall_or_end_lose_nothing (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    exchange ();
    expect_flows (4);
    relay.states[1] = relay.states[2] = RELAYED_STALLS;
    send_chunks (&to_peer, BURST);
    send_chunks (&to_caller, BURST);
    relay.states[2] = relay.states[3] = RELAYED_ENDS;
    expect_all_arrived ();
    assert_true (WAIT_FOR (relay.accepted >= 6, WAIT_MS));
    expect_flows (4);
    exchange ();
    assert_true (WAIT_FOR (repeated_by (&caller) > 0 && repeated_by (&peer) > 0, WAIT_MS));
    expect_undisturbed ();
}

static void a_lane_works_with_the_flows_that_open (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    relay.limit = 2;
    exchange ();
    expect_flows (2);
    exchange ();
    relay.states[1] = RELAYED_ENDS;
    exchange ();
    expect_flows (1);
    expect_undisturbed ();
}

static void flows_end_with_their_connection_and_return_with_the_next (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    exchange ();
    expect_flows (4);
    relay.states[0] = RELAYED_ENDS;
    assert_true (WAIT_FOR (to_peer.events >= 2 && to_caller.events >= 3, WAIT_MS));
    expect_flows (1);
    exchange ();
    expect_flows (4);
}

static void a_near_peer_gets_a_flow_for_each_thread_under_load (void **state)
{
    (void)state;
    peer_lacks_tls = true;
    connect_nodes (false, 3);
    int64_t until_ms = test_now_ms () + WAIT_MS;
    while (flows_of (&caller) == 1 && test_now_ms () < until_ms)
        exchange ();
    assert_true (WAIT_FOR (flows_of (&caller) > 1, WAIT_MS));
    send_chunks (&to_peer, BURST);
    send_chunks (&to_caller, BURST);
    relay.states[1] = RELAYED_ENDS;
    expect_all_arrived ();
    expect_undisturbed ();
    assert_true (tls_bytes_of (&caller) + tls_bytes_of (&peer) < 1);
}

static void break_tls_flows (void)
{
    for (int i = 1; i < relay.accepted; i++)
        relay.states[i] = RELAYED_STALLS;
    exchange ();
    send_chunks (&to_peer, BURST);
    send_chunks (&to_caller, BURST);
    for (int i = 1; i < relay.accepted; i++)
        relay.states[i] = RELAYED_ENDS;
    expect_all_arrived ();
    exchange_until_tls ();
    expect_undisturbed ();
}

static void tls_flows_that_stall_or_end_lose_nothing_and_return (void **state)
{
    (void)state;
    connect_nodes (false, 3);
    exchange_until_tls ();
    expect_flows (3);
    break_tls_flows ();
}

static void a_far_path_changes_to_tls_flows_when_it_is_fast (void **state)
{
    (void)state;
    distance_us = 5000;
    fast_bytes_per_ms = 1;
    connect_nodes (false, 2);
    exchange ();
    assert_true (WAIT_FOR (flows_of (&caller) >= 4, WAIT_MS)); /* a near path has three */
    exchange_until_tls ();
    break_tls_flows ();
}

static void a_slow_far_path_gets_no_tls_flows (void **state)
{
    (void)state;
    distance_us = 5000;
    fast_bytes_per_ms = UINT64_MAX;
    connect_nodes (false, 2);
    for (int64_t until_ms = test_now_ms () + 1500; test_now_ms () < until_ms;) /* a whole sample */
        exchange ();
    assert_true (WAIT_FOR (flows_of (&caller) >= 4, WAIT_MS));
    exchange ();
    assert_true (tls_bytes_of (&caller) + tls_bytes_of (&peer) < 1);
}

static void tls_flows_end_with_a_revoked_key (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    exchange_until_tls ();
    keyring_forget (peer.keyring, peer.lane_config.domain, &caller.pair.public_key);
    send_chunks (&to_peer, BURST);
    expect_flows (1);
    assert_int_equal (to_peer.arrived, to_peer.sent - BURST);
}

static void hang_up (void)
{
    address_t lane = address_local ("lane", 0);
    message_t *reply = runtime_call (caller.runtime, &lane, &link_hangup_record,
                                     &(link_hangup_t){.node = peer.pair.public_key}, WAIT_MS, NULL);
    assert_non_null (reply);
    message_release (&reply);
}

/*  Stops a lane as soon as it has taken all chunks out of its mailbox. */
static void stop_lane (node_t *node)
{
    const stream_t *stream = node == &caller ? &to_peer : &to_caller;
    metric_t *taken = metrics_counter (runtime_metrics (node->runtime), "nexus_link_messages_total",
                                       "", "link=\"lane\",direction=\"out\"");
    assert_true (WAIT_FOR ((uint64_t)metric_value (taken) >= stream->sent, WAIT_MS));
    zactor_destroy (&node->lane);
}

static void a_hangup_loses_nothing_even_beyond_the_window (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    exchange ();
    expect_flows (4);
    send_chunks (&to_peer, 6 * BURST);
    hang_up ();
    expect_all_arrived ();
    assert_true (WAIT_FOR (to_peer.events == 2 && to_caller.events == 2, WAIT_MS));
    expect_flows (1);
}

static void a_dial_during_a_hangup_keeps_the_connection (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    relay.states[0] = RELAYED_STALLS;
    send_chunks (&to_peer, BURST);
    hang_up ();
    node_dial_at (&caller, "lane", &peer, relay.endpoint);
    relay.states[0] = RELAYED_PASSES;
    expect_all_arrived ();
    exchange ();
    expect_undisturbed ();
}

static void a_caller_that_stops_loses_no_pieces (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    exchange ();
    expect_flows (4);
    send_chunks (&to_peer, BURST / 2);
    stop_lane (&caller);
    expect_all_arrived ();
}

static void a_caller_that_stops_loses_nothing_in_tls (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    exchange_until_tls ();
    send_chunks (&to_peer, BURST / 2);
    stop_lane (&caller);
    expect_all_arrived ();
}

static void a_called_lane_that_stops_loses_no_plain_frames (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    send_chunks (&to_caller, BURST / 2);
    stop_lane (&peer);
    expect_all_arrived ();
}

static void a_lane_stops_although_its_peer_is_silent (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    relay.states[0] = RELAYED_STALLS;
    send_chunks (&to_peer, BURST / 2);
    stop_lane (&caller);
    assert_true (WAIT_FOR (to_caller.events == 2, WAIT_MS));
    assert_true (to_peer.arrived < to_peer.sent);
}

static void send_urgent (uint64_t number)
{
    address_t sink = address_remote (&peer.pair.public_key, "sink", 0);
    address_t app = address_local ("app", 0);
    message_t *message = message_new (&chunk_record, &(chunk_t){number}, NULL, &sink, &app);
    runtime_send (caller.runtime, &message);
}

static double lane_counter (node_t *node, const char *name, const char *labels)
{
    return metric_value (metrics_counter (runtime_metrics (node->runtime), name, "", labels));
}

static void small_messages_overtake_more_than_a_window_of_tensors (void **state)
{
    (void)state;
    static const char total[] = "nexus_link_messages_total";
    static const char out[] = "link=\"lane\",direction=\"out\"";
    enum { URGENT = 3, WINDOW = 32 << 20 };
    connect_nodes (true, 2);
    relay.limit = 1;
    relay.states[0] = RELAYED_STALLS;
    send_chunks (&to_peer, 6 * BURST);
    assert_true (WAIT_FOR (lane_counter (&caller, "nexus_link_bytes_total", out) +
                                   lane_counter (&caller, total, out) * WINDOW / 1024 >=
                               WINDOW,
                           WAIT_MS));
    const double before = lane_counter (&caller, total, out);
    for (uint64_t i = 0; i < URGENT; i++)
        send_urgent (i);
    assert_true (WAIT_FOR (lane_counter (&caller, total, out) >= before + URGENT, WAIT_MS));
    relay.states[0] = RELAYED_PASSES;
    expect_all_arrived ();
    assert_int_equal (to_peer.urgent, URGENT);
    assert_in_range (to_peer.overtaken, 0, 3);
    assert_true (WAIT_FOR (to_peer.reported > 0, WAIT_MS));

    /*  Later frames still find their positions, and a hangup waits for both kinds. */
    exchange ();
    expect_undisturbed ();
    send_urgent (URGENT);
    hang_up ();
    assert_true (WAIT_FOR (to_peer.events == 2, WAIT_MS));
    assert_int_equal (to_peer.urgent, URGENT + 1);
}

static void a_near_connection_keeps_the_order_of_all_messages (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    send_chunks (&to_peer, 6 * BURST);
    send_urgent (0);
    assert_true (WAIT_FOR (to_peer.urgent == 1, WAIT_MS));
    assert_int_equal (to_peer.overtaken, to_peer.sent);
}

/*  Returns the bytes that have arrived at the peer when the measurement and an exchange have ended. */
static double measure (uint64_t bytes)
{
    address_t lane = address_local ("lane", 0);
    message_t *reply = runtime_call (caller.runtime, &lane, &link_measure_record,
                                     &(link_measure_t){bytes}, WAIT_MS, NULL);
    assert_non_null (reply);
    assert_non_null (message_body (reply, link_load));
    message_release (&reply);
    send_chunks (&to_peer, 1);
    expect_all_arrived ();
    expect_undisturbed ();
    return lane_counter (&peer, "nexus_link_bytes_total", "link=\"lane\",direction=\"in\"") -
           (double)size_of_chunk (0);
}

static void a_measurement_fills_a_far_connection_within_its_limit (void **state)
{
    (void)state;
    connect_nodes (true, 2);
    assert_in_range (measure (1 << 20), FLOW_UNIT, (1 << 20) + 2 * FLOW_UNIT);
}

static void a_measurement_sends_nothing_to_a_near_peer (void **state)
{
    (void)state;
    connect_nodes (false, 2);
    assert_in_range (measure (1 << 20), 0, 1024);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown (the_side_that_was_called_gets_flows_when_it_has_much_to_send,
                                   stop_nodes),
        cmocka_unit_test_teardown (flows_that_stall_or_end_lose_nothing, stop_nodes),
        cmocka_unit_test_teardown (a_lane_works_with_the_flows_that_open, stop_nodes),
        cmocka_unit_test_teardown (flows_end_with_their_connection_and_return_with_the_next,
                                   stop_nodes),
        cmocka_unit_test_teardown (a_near_peer_gets_a_flow_for_each_thread_under_load, stop_nodes),
        cmocka_unit_test_teardown (tls_flows_that_stall_or_end_lose_nothing_and_return, stop_nodes),
        cmocka_unit_test_teardown (a_far_path_changes_to_tls_flows_when_it_is_fast, stop_nodes),
        cmocka_unit_test_teardown (a_slow_far_path_gets_no_tls_flows, stop_nodes),
        cmocka_unit_test_teardown (tls_flows_end_with_a_revoked_key, stop_nodes),
        cmocka_unit_test_teardown (a_caller_that_stops_loses_nothing_in_tls, stop_nodes),
        cmocka_unit_test_teardown (a_hangup_loses_nothing_even_beyond_the_window, stop_nodes),
        cmocka_unit_test_teardown (a_dial_during_a_hangup_keeps_the_connection, stop_nodes),
        cmocka_unit_test_teardown (a_caller_that_stops_loses_no_pieces, stop_nodes),
        cmocka_unit_test_teardown (a_called_lane_that_stops_loses_no_plain_frames, stop_nodes),
        cmocka_unit_test_teardown (a_lane_stops_although_its_peer_is_silent, stop_nodes),
        cmocka_unit_test_teardown (small_messages_overtake_more_than_a_window_of_tensors,
                                   stop_nodes),
        cmocka_unit_test_teardown (a_near_connection_keeps_the_order_of_all_messages, stop_nodes),
        cmocka_unit_test_teardown (a_measurement_fills_a_far_connection_within_its_limit,
                                   stop_nodes),
        cmocka_unit_test_teardown (a_measurement_sends_nothing_to_a_near_peer, stop_nodes),
    };
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (uint8_t)(i * 2654435761U >> 13);
    putenv (setting);
    return cmocka_run_group_tests (tests, NULL, NULL);
}
