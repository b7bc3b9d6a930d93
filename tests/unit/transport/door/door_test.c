/*  door_test - which connection goes where, and what anonymous ones may cost */
#include "tests/unit/transport/door_node.h"

#include "transport/door/door_protocol.h"
#include "transport/door/door_waiting.h"
#include "transport/handover.h"
#include "transport/link/link_anonymous.h"

#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

/*  ---- the first bytes ------------------------------------------------------------ */

typedef struct {
    uint8_t data[2 * DOOR_PEEK_MAX];
    size_t size;
} bytes_t;

static void add_number (bytes_t *self, size_t number, size_t size)
{
    while (size-- > 0)
        self->data[self->size++] = (uint8_t)(number >> 8 * size);
}

static void add_bytes (bytes_t *self, const void *data, size_t size)
{
    memcpy (self->data + self->size, data, size);
    self->size += size;
}

/*  Makes a ClientHello. alpn is the list as it is sent, or "". padding bytes come before it, as a
    post-quantum key share does. */
static const bytes_t *client_hello (const char *alpn, size_t padding, size_t record_size)
{
    static bytes_t hello, records;
    size_t names = strlen (alpn), extensions = 4 + padding + (names ? 6 + names : 0);
    memset (&hello, 0, sizeof hello);
    add_number (&hello, 1, 1);
    add_number (&hello, 2 + 32 + 1 + 4 + 2 + 2 + extensions, 3);
    add_number (&hello, 0x0303, 2);
    hello.size += 32 + 1;
    add_bytes (&hello, "\x00\x02\x13\x01\x01\x00", 6);
    add_number (&hello, extensions, 2);
    add_number (&hello, 21, 2);
    add_number (&hello, padding, 2);
    hello.size += padding;
    if (names) {
        add_number (&hello, 16, 2);
        add_number (&hello, 2 + names, 2);
        add_number (&hello, names, 2);
        add_bytes (&hello, alpn, names);
    }
    records.size = 0;
    for (size_t at = 0; at < hello.size; at += record_size) {
        size_t size = hello.size - at < record_size ? hello.size - at : record_size;
        add_number (&records, 0x160301, 3);
        add_number (&records, size, 2);
        add_bytes (&records, hello.data + at, size);
    }
    return &records;
}

static void test_alpn_chooses_the_server (void **state)
{
    (void)state;
    static const struct {
        const char *alpn;
        door_protocol_t protocol;
    } cases[] = {{"\2h2", DOOR_GRPC},
                 {"\10grpc-exp\2h2", DOOR_GRPC},
                 {"", DOOR_HTTPS},
                 {"\2h2\10http/1.1", DOOR_HTTPS},
                 {"\10http/1.1", DOOR_HTTPS},
                 {"\10http/1.0\2h2", DOOR_HTTPS},
                 {"\3h2c", DOOR_HTTPS},
                 {"\2h2\77cut", DOOR_HTTPS}};
    static const size_t record_sizes[] = {16384, 512, 3};
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        for (size_t k = 0; k < 3; k++) {
            const bytes_t *hello = client_hello (cases[i].alpn, k < 2 ? 2000 : 0, record_sizes[k]);
            for (size_t size = 0; size < hello->size; size++)
                assert_int_equal (door_protocol_of (hello->data, size), DOOR_UNDECIDED);
            assert_int_equal (door_protocol_of (hello->data, hello->size), cases[i].protocol);
        }
}

static void test_other_first_bytes (void **state)
{
    (void)state;
    const uint8_t ticket[DOOR_TUNNEL_HELLO_SIZE] = TUNNEL_MAGIC;
    assert_int_equal (door_protocol_of ((const uint8_t *)"\xff", 1), DOOR_LINK);
    assert_int_equal (door_protocol_of ((const uint8_t *)"G", 1), DOOR_HTTPS);
    assert_int_equal (door_protocol_of ((const uint8_t *)"NXT2", 4), DOOR_HTTPS);
    for (size_t size = 0; size < sizeof ticket; size++)
        assert_int_equal (door_protocol_of (ticket, size), DOOR_UNDECIDED);
    assert_int_equal (door_protocol_of (ticket, sizeof ticket), DOOR_TUNNEL);
    const bytes_t *huge = client_hello ("\2h2", 20000, 16384);
    assert_int_equal (door_protocol_of (huge->data, DOOR_PEEK_MAX), DOOR_HTTPS);
}

/*  ---- a door --------------------------------------------------------------------- */

static pthread_mutex_t stall = PTHREAD_MUTEX_INITIALIZER; /* while it is locked, servers wait */

/*  Stands for a server of the API. It answers with the first letter of its name, and the first byte
    of the client. */
static void server_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    char answer[2] = {context_self (ctx)->actor[0]};
    pthread_mutex_lock (&stall);
    pthread_mutex_unlock (&stall);
    context_reply (ctx, message, &done_record, &(done_t){0});
    int fd = handover_take (message, NULL);
    if (fd == -1)
        return;
    if (recv (fd, answer + 1, 1, 0) == 1)
        send (fd, answer, sizeof answer, MSG_NOSIGNAL);
    close (fd);
}

static const behaviour_t server_behaviour = {
    .name = "server", .state_size = 1, .receive = server_receive};
static zactor_t *http, *grpc;

static int start (void **state, bool api)
{
    door_node_t *self = *state = door_node_new (api, (tunnel_host_args_t){0});
    http = node_host (&self->node, &server_behaviour, "http", NULL);
    grpc = node_host (&self->node, &server_behaviour, "grpc", NULL);
    return 0;
}

static int start_master (void **state)
{
    return start (state, true);
}

static int start_worker (void **state)
{
    return start (state, false);
}

static int stop (void **state)
{
    zactor_destroy (&http);
    zactor_destroy (&grpc);
    door_node_destroy (*state);
    return 0;
}

static void expect_node_connects (door_node_t *self)
{
    node_t peer;
    nexus_error_t error;
    char endpoint[40];
    node_init (&peer, "peer", NULL);
    node_start (&peer);
    node_trust (&self->node, &peer, ROLE_WORKER);
    snprintf (endpoint, sizeof endpoint, "tcp://127.0.0.1:%u", self->port);
    node_dial_at (&peer, "link", &self->node, endpoint);
    message_t *reply = node_ask (&peer, &self->node, &(ping_t){0}, PATIENCE_MS, &error);
    assert_non_null (reply);
    message_release (&reply);
    node_free (&peer);
}

static void test_a_master_serves_all_protocols (void **state)
{
    door_node_t *self = *state;
    const bytes_t *hello = client_hello ("\2h2", 2000, 16384);
    int slow = knock (self, "127.0.0.1", hello->data, 1400);
    expect_node_connects (self);
    int plain = knock (self, "127.0.0.1", "GET /", 5);
    assert_int_equal (next_byte (plain), 'h');
    assert_int_equal (next_byte (plain), 'G');
    assert_true (is_quiet (slow));
    put (slow, hello->data + 1400, hello->size - 1400);
    assert_int_equal (next_byte (slow), 'g');
    assert_int_equal (next_byte (slow), hello->data[0]);
}

static void test_a_worker_serves_no_api (void **state)
{
    door_node_t *self = *state;
    const bytes_t *hello = client_hello ("\2h2", 0, 16384);
    assert_int_equal (next_byte (knock (self, "127.0.0.1", hello->data, hello->size)), -1);
    assert_int_equal (next_byte (knock (self, "127.0.0.1", "GET /", 5)), -1);
    expect_node_connects (self);
}

/*  Gives the door a connection from this host, as the server of WebSockets does. */
static int hand_in (door_node_t *self, const char *host, const char *first_bytes)
{
    int pair[2];
    origin_t origin;
    address_t door = address_local ("door", 0), app = address_local ("app", 0);
    assert_int_equal (socketpair (AF_UNIX, SOCK_STREAM, 0, pair), 0);
    assert_true (origin_of_host (host, &origin));
    put (pair[0], first_bytes, strlen (first_bytes));
    payload_t *payload = handover_new (pair[1], &origin);
    message_t *message =
        message_new (&door_connection_record, &(door_connection_t){0}, &payload, &door, &app);
    runtime_send (self->node.runtime, &message);
    return self->sockets[self->socket_count++] = pair[0];
}

static void test_a_connection_inside_another_one (void **state)
{
    door_node_t *self = *state;
    assert_int_equal (next_byte (hand_in (self, "192.0.2.7", "GET /")), -1);
    int late = hand_in (self, "192.0.2.7", "");
    assert_int_equal (next_byte (knock (self, "127.0.0.1", "G", 1)), 'h');
    put (late, "\xff", 1);
    assert_int_equal (next_byte (late), 0xff); /* the link's greeting */
}

static void test_the_share_of_an_address (void **state)
{
    door_node_t *self = *state;
    enum { MORE = 10 };
    size_t share = descriptors_share (DOOR_WAITING_PER_ADDRESS_MAX, 32);
    int other = knock (self, "127.0.0.3", "N", 1), fds[DOOR_WAITING_PER_ADDRESS_MAX + MORE];
    for (size_t i = 0; i < share + MORE; i++)
        fds[i] = knock (self, "127.0.0.2", "N", 1);
    for (size_t i = 0; i < MORE; i++)
        assert_int_equal (next_byte (fds[i]), -1);
    assert_int_equal (next_byte (knock (self, "127.0.0.2", "G", 1)), 'h');
    for (size_t i = MORE; i < share + MORE; i++)
        assert_true (is_quiet (fds[i]));
    assert_true (is_quiet (other));
    assert_true (counter (self, "nexus_door_connections_cut_total", NULL) == MORE);
}

/*  The link sees another alias for each of them. */
static void test_the_link_counts_the_real_address (void **state)
{
    door_node_t *self = *state;
    struct pollfd fds[ANONYMOUS_ADDRESS_MAX + 1];
    const size_t count = sizeof fds / sizeof fds[0];
    if (descriptors_share (count, 5) < count)
        skip ();
    for (size_t i = 0; i < count; i++)
        fds[i] = (struct pollfd){.fd = knock (self, "127.0.0.2", "\xff", 1), .events = POLLRDHUP};
    assert_int_equal (poll (fds, count, 20000), 1); /* before the deadline of handshakes */
    expect_node_connects (self);
}

static void test_a_stalled_api_keeps_no_node_out (void **state)
{
    door_node_t *self = *state;
    int fds[50];
    pthread_mutex_lock (&stall);
    for (size_t i = 0; i < 50; i++)
        fds[i] = knock (self, "127.0.0.2", "G", 1);
    expect_node_connects (self);
    pthread_mutex_unlock (&stall);
    for (size_t i = 0; i < 50; i++)
        assert_int_equal (next_byte (fds[i]), 'h');
}

/*  ---- the waiting list ------------------------------------------------------------ */

static int add_waiter (door_waiting_t *waiting, const char *host, bool silent, int64_t since_ns)
{
    int pair[2];
    assert_int_equal (socketpair (AF_UNIX, SOCK_STREAM, 0, pair), 0);
    door_waiter_t waiter = {.fd = pair[1], .silent = silent, .since_ns = since_ns};
    assert_true (origin_of_host (host, &waiter.origin));
    door_waiting_add (waiting, &waiter);
    return pair[0];
}

static void test_who_is_closed_first (void **state)
{
    (void)state;
    door_waiting_t waiting;
    metrics_t *metrics = metrics_new ();
    door_waiting_init (&waiting, -1, metrics_counter (metrics, "cut", "", NULL));
    waiting.max = 4; /* and two for an address */
    int fds[7] = {add_waiter (&waiting, "192.0.2.1", false, 0)};
    fds[1] = add_waiter (&waiting, "2001:db8::1", false, 1);
    fds[2] = add_waiter (&waiting, "2001:db8::2", true, 2);
    fds[3] = add_waiter (&waiting, "2001:db8::3", false, 3); /* one network: the silent one goes */
    assert_false (is_quiet (fds[2]));
    fds[4] = add_waiter (&waiting, "192.0.2.2", true, 4);
    fds[5] = add_waiter (&waiting, "192.0.2.3", false, 5); /* full: the silent one goes */
    assert_true (is_quiet (fds[0]) && !is_quiet (fds[4]));
    fds[6] = add_waiter (&waiting, "192.0.2.4", false, 6); /* then the oldest one */
    assert_true (!is_quiet (fds[0]) && is_quiet (fds[1]));
    door_waiting_expire (&waiting, 5);
    assert_true (!is_quiet (fds[1]) && !is_quiet (fds[3]) && is_quiet (fds[5]));
    door_waiting_free (&waiting);
    metrics_destroy (&metrics);
    for (size_t i = 0; i < 7; i++)
        close (fds[i]);
}

static void test_the_door_of_a_worker_finds_a_port (void **state)
{
    (void)state;
    nexus_error_t error;
    uint16_t first = 0, second = 0;
    int a = door_listen ("tcp://127.0.0.1:*", &first, &error);
    int b = door_listen ("tcp://127.0.0.1:7500", &second, &error);
    assert_true (a >= 0 && b >= 0 && first && second && first != second);
    assert_int_equal (door_listen ("ipc://lane", &first, &error), -1);
    assert_non_null (strstr (error.text, "lane.bind"));
    close (a);
    close (b);
}

/*  ---- all addresses --------------------------------------------------------------- */

static bool takes (int family, uint16_t port)
{
    struct sockaddr_in v4 = {
        .sin_family = AF_INET, .sin_port = htons (port), .sin_addr = {htonl (INADDR_LOOPBACK)}};
    struct sockaddr_in6 v6 = {
        .sin6_family = AF_INET6, .sin6_port = htons (port), .sin6_addr = in6addr_loopback};
    int fd = socket (family, SOCK_STREAM, 0);
    int rc = family == AF_INET ? connect (fd, (struct sockaddr *)&v4, sizeof v4)
                               : connect (fd, (struct sockaddr *)&v6, sizeof v6);
    close (fd);
    return rc == 0;
}

static void test_all_addresses (void **state)
{
    (void)state;
    static const char *const binds[][2] = {
        {"*", "tcp://*:*"}, {"0.0.0.0", "tcp://0.0.0.0:*"}, {"::", "tcp://[::]:*"}};
    nexus_error_t error;
    uint16_t ports[2];
    int six = listener_open (&(listener_config_t){"::1", 0, "", "", ""}, ports, &error);
    for (size_t i = 0; i < 3; i++) {
        node_t node;
        int fd = listener_open (&(listener_config_t){binds[i][0], 0, "", "", ""}, ports, &error);
        assert_true (fd >= 0);
        node_init (&node, "node", binds[i][1]);
        node_start (&node);
        ports[1] = (uint16_t)strtoul (strrchr (node.bound, ':') + 1, NULL, 10);
        for (size_t k = 0; k < 2; k++)
            assert_true (takes (AF_INET, ports[k]) && (six == -1 || takes (AF_INET6, ports[k])));
        node_free (&node);
        close (fd);
    }
    if (six != -1)
        close (six);
}

/*  Stands for a kernel without IPv6. This cannot be undone, so it is for the last test. */
static void test_all_addresses_without_ipv6 (void **state)
{
    struct sock_filter steps[] = {
        BPF_STMT (BPF_LD | BPF_W | BPF_ABS, offsetof (struct seccomp_data, nr)),
        BPF_JUMP (BPF_JMP | BPF_JEQ | BPF_K, SYS_socket, 0, 3),
        BPF_STMT (BPF_LD | BPF_W | BPF_ABS, offsetof (struct seccomp_data, args)),
        BPF_JUMP (BPF_JMP | BPF_JEQ | BPF_K, AF_INET6, 0, 1),
        BPF_STMT (BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EAFNOSUPPORT),
        BPF_STMT (BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
    struct sock_fprog filter = {sizeof steps / sizeof steps[0], steps};
    if (prctl (PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
        prctl (PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter))
        skip ();
    assert_int_equal (socket (AF_INET6, SOCK_STREAM, 0), -1);
    test_all_addresses (state);
}

int main (void)
{
#define MASTER(name) cmocka_unit_test_setup_teardown (name, start_master, stop)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_alpn_chooses_the_server),
        cmocka_unit_test (test_other_first_bytes),
        MASTER (test_a_master_serves_all_protocols),
        cmocka_unit_test_setup_teardown (test_a_worker_serves_no_api, start_worker, stop),
        MASTER (test_a_connection_inside_another_one),
        MASTER (test_the_share_of_an_address),
        MASTER (test_the_link_counts_the_real_address),
        MASTER (test_a_stalled_api_keeps_no_node_out),
        cmocka_unit_test (test_who_is_closed_first),
        cmocka_unit_test (test_the_door_of_a_worker_finds_a_port),
        cmocka_unit_test (test_all_addresses),
        cmocka_unit_test (test_all_addresses_without_ipv6)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
