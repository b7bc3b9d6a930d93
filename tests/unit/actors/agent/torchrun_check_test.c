/*  torchrun_check_test - what a worker reports about the connections of ranks with launch: torchrun */
#include "actors/agent/torchrun_check.h"
#include "runtime/simulator/harness.h"
#include "transport/connect/host_port.h"

#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

enum { PORT = 22000, LANE_PORT = 40000 };
static const char *const hosts[] = {"198.51.100.11", "198.51.100.12"};
static const record_key_t keys[] = {{{1}}, {{2}}};

static tcp_table_t sockets;
static harness_t *harness;
static unsigned own;

static void read_sockets (tcp_table_t *table)
{
    for (size_t i = 0; i < sockets.count; i++)
        *array_add (table) = sockets.items[i];
}

static void add_socket (uint8_t state, uint16_t local_port, const char *remote,
                        uint16_t remote_port)
{
    tcp_socket_t *row = array_add (&sockets);
    *row = (tcp_socket_t){.state = state, .local_port = local_port, .remote_port = remote_port};
    assert_true (host_port_address (hosts[own], row->local) &&
                 host_port_address (remote, row->remote));
}

/*  Starts the actor on the worker of this rank. */
static void start (unsigned rank)
{
    static const torchrun_check_args_t args = {read_sockets};
    static const char *lanes[] = {"tcp://198.51.100.11:40000", "tcp://198.51.100.12:40000"};
    group_host_t both[] = {{.node = keys[0], .name = "w1", .addresses = {&lanes[0], 1}},
                           {.node = keys[1], .name = "w2", .addresses = {&lanes[1], 1}}};
    group_member_t first = {.node = keys[0]};
    group_view_t view = {.job_id = "a-1", .members = {&first, 1}, .hosts = {both, 2}};
    task_order_t order = {
        .job_id = "a-1",
        .rank = rank,
        .world = 2,
        .place = {.local_world = 1, .group_world = 2, .address = hosts[0], .port = PORT}};
    own = rank;
    harness = harness_new (&torchrun_check_behaviour, &args, &keys[rank], NULL);
    harness_deliver (harness, NULL, &assignment_record,
                     &(assignment_t){.tasks = {&order, 1}, .groups = {&view, 1}});
}

/*  Returns the fault that the agent knows after this time, or NULL. */
static const missing_path_t *after (int64_t ms)
{
    const torchrun_faults_t *faults = NULL;
    harness_advance (harness, ms);
    while (harness_count (harness, &torchrun_faults_record))
        faults = harness_find (harness, torchrun_faults);
    return faults && faults->paths.count ? faults->paths.items : NULL;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    array_free (&sockets);
    return 0;
}

static void test_rank_0_does_not_answer (void **state)
{
    (void)state;
    start (1);
    add_socket (TCP_SYN_SENT, 50000, hosts[0], PORT);
    const missing_path_t *path = after (20000);
    assert_non_null (path);
    assert_string_equal (path->name, "w1");
    assert_string_equal (path->failures, "198.51.100.11:22000: no answer");
    assert_in_range (path->down_ms, 16000, 20000);
    sockets.items[0].state = TCP_ESTABLISHED;
    assert_null (after (20000));
}

static void test_other_connections_do_not_count (void **state)
{
    (void)state;
    start (0);
    add_socket (TCP_SYN_SENT, 50000, hosts[1], LANE_PORT);
    add_socket (TCP_SYN_SENT, 50001, hosts[1], 22);
    add_socket (TCP_SYN_SENT, 50002, "198.51.100.99", 45000);
    assert_null (after (100000));
    add_socket (TCP_SYN_SENT, 50003, hosts[1], 45000); /* gloo */
    assert_string_equal (after (20000)->failures, "198.51.100.12:45000: no answer");
}

static void test_no_rank_arrives (void **state)
{
    (void)state;
    start (0);
    add_socket (TCP_LISTEN, PORT, "::", 0);
    add_socket (TCP_ESTABLISHED, PORT, hosts[0], 50000);
    add_socket (TCP_ESTABLISHED, PORT, hosts[0], 50001); /* as PyTorch 1.13 does */
    assert_null (after (50000));
    const missing_path_t *path = after (20000);
    assert_true (record_key_is_zero (&path->node));
    assert_string_equal (path->failures, "198.51.100.11:22000");
    add_socket (TCP_ESTABLISHED, PORT, hosts[1], 50000);
    assert_null (after (4000));
    sockets.count--; /* it may close its connection */
    assert_null (after (100000));
}

static void test_the_table_of_the_kernel (void **state)
{
    (void)state;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl (0x7f000002)};
    socklen_t size = sizeof (address);
    uint8_t expected[16];
    size_t found = 0;
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (bind (fd, (struct sockaddr *)&address, size), 0);
    assert_int_equal (listen (fd, 1), 0);
    assert_int_equal (getsockname (fd, (struct sockaddr *)&address, &size), 0);
    assert_true (host_port_address ("127.0.0.2", expected));
    tcp_table_read (&sockets);
    for (size_t i = 0; i < sockets.count; i++)
        found += sockets.items[i].state == TCP_LISTEN &&
                 sockets.items[i].local_port == ntohs (address.sin_port) &&
                 memcmp (sockets.items[i].local, expected, sizeof (expected)) == 0;
    assert_true (found > 0);
    close (fd);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown (test_rank_0_does_not_answer, teardown),
        cmocka_unit_test_teardown (test_other_connections_do_not_count, teardown),
        cmocka_unit_test_teardown (test_no_rank_arrives, teardown),
        cmocka_unit_test_teardown (test_the_table_of_the_kernel, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
