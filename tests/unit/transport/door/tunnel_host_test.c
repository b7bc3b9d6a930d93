/*  tunnel_host_test - tickets, limits and bandwidth of tunnels, through a door */
#include "tests/unit/transport/door_node.h"

#include "transport/door/door_waiting.h"
#include "transport/door/tunnel_shares.h"

enum { SMALL_RATE = 200000 };

static record_key_t numbered (unsigned number)
{
    record_key_t key = {.bytes = {[31] = 1}};
    memcpy (key.bytes, &number, sizeof number);
    return key;
}

static message_t *call (door_node_t *self, const record_t *kind, const void *body,
                        nexus_error_t *error)
{
    address_t to = address_local ("tunnels", 0);
    return runtime_call (self->node.runtime, &to, kind, body, PATIENCE_MS, error);
}

/*  Announces a tunnel between two workers, with the tickets `ticket` and `ticket + 1`. Those of the
    job "flows" are further flows. Returns the code of the error. */
static nexus_code_t announce (door_node_t *self, const char *job, unsigned caller, unsigned callee,
                              unsigned ticket)
{
    nexus_error_t error = {0};
    tunnel_expect_t expect = {.job_id = job,
                              .caller = numbered (caller),
                              .caller_ticket = numbered (ticket),
                              .callee = numbered (callee),
                              .callee_ticket = numbered (ticket + 1),
                              .flow = strcmp (job, "flows") == 0};
    message_t *reply = call (self, &tunnel_expect_record, &expect, &error);
    if (reply)
        message_release (&reply);
    return error.code;
}

static void end_tunnels (door_node_t *self, tunnel_end_t end)
{
    nexus_error_t error;
    message_t *reply = call (self, &tunnel_end_record, &end, &error);
    assert_non_null (reply);
    message_release (&reply);
}

static int show_ticket (door_node_t *self, unsigned ticket)
{
    int fd = knock (self, "127.0.0.1", TUNNEL_MAGIC, 4);
    record_key_t key = numbered (ticket);
    put (fd, key.bytes, sizeof key.bytes);
    return fd;
}

/*  The door may change the order of connections. */
static void wait_for_door (door_node_t *self, unsigned ends)
{
    assert_true (
        WAIT_FOR (counter (self, "nexus_door_connections_total", "protocol=\"tunnel\"") >= ends,
                  PATIENCE_MS));
}

static void expect_joined (int a, int b)
{
    assert_int_equal (next_byte (a), TUNNEL_JOINED);
    assert_int_equal (next_byte (b), TUNNEL_JOINED);
}

static void expect_carries (int a, int b)
{
    put (a, "a", 1);
    put (b, "b", 1);
    assert_int_equal (next_byte (b), 'a');
    assert_int_equal (next_byte (a), 'b');
}

static void open_tunnel (door_node_t *self, const char *job, unsigned caller, unsigned callee,
                         int ret_fds[2])
{
    static unsigned ticket = 1000000;
    ticket += 2;
    assert_int_equal (announce (self, job, caller, callee, ticket), 0);
    ret_fds[0] = show_ticket (self, ticket);
    ret_fds[1] = show_ticket (self, ticket + 1);
    expect_joined (ret_fds[0], ret_fds[1]);
}

static int start (void **state)
{
    const tunnel_host_args_t *args = *state;
    *state = door_node_new (false, args ? *args : (tunnel_host_args_t){0});
    return 0;
}

static int stop (void **state)
{
    door_node_destroy (*state);
    return 0;
}

/*  ---- tickets ------------------------------------------------------------------- */

static void test_an_end_may_come_early (void **state)
{
    door_node_t *self = *state;
    int a = show_ticket (self, 10);
    put (a, "x", 1);
    wait_for_door (self, 1);
    assert_int_equal (announce (self, "job", 1, 2, 10), 0);
    assert_true (is_quiet (a));
    int b = show_ticket (self, 11);
    expect_joined (a, b);
    assert_int_equal (next_byte (b), 'x');
    expect_carries (a, b);
    shutdown (a, SHUT_RDWR);
    assert_int_equal (next_byte (b), -1);
}

static void test_a_ticket_is_valid_once (void **state)
{
    door_node_t *self = *state;
    assert_int_equal (announce (self, "job", 1, 2, 10), 0);
    int a = show_ticket (self, 10);
    wait_for_door (self, 1);
    int wrong = show_ticket (self, 99), twice = show_ticket (self, 10);
    int b = show_ticket (self, 11);
    expect_joined (a, b);
    assert_int_equal (announce (self, "job", 1, 2, 10), 0); /* a repeated request */
    int again[2] = {show_ticket (self, 10), show_ticket (self, 11)};
    assert_int_equal (next_byte (wrong), -1);
    assert_int_equal (next_byte (twice), -1);
    assert_int_equal (next_byte (again[0]), -1);
    assert_int_equal (next_byte (again[1]), -1);
    assert_true (counter (self, "nexus_tunnel_tickets_refused_total", NULL) == 4);
    expect_carries (a, b);
}

static void test_tickets_expire (void **state)
{
    door_node_t *self = *state;
    assert_int_equal (announce (self, "job", 1, 2, 10), 0);
    assert_int_equal (announce (self, "job", 1, 2, 20), 0);
    int alone = show_ticket (self, 20);
    usleep (2000 * (unsigned)self->tunnel_args.ticket_ms);
    int late[2] = {show_ticket (self, 10), show_ticket (self, 11)};
    assert_int_equal (next_byte (late[0]), -1);
    assert_int_equal (next_byte (late[1]), -1);
    assert_int_equal (next_byte (alone), -1);
}

static void test_wrong_tickets_have_a_budget (void **state)
{
    door_node_t *self = *state;
    int fds[2];
    for (unsigned i = 0; i < 3 * DOOR_WAITING_PER_ADDRESS_MAX; i++)
        show_ticket (self, i);
    wait_for_door (self, 3 * DOOR_WAITING_PER_ADDRESS_MAX);
    open_tunnel (self, "job", 1, 2, fds); /* from the same address */
    assert_true (counter (self, "nexus_tunnel_tickets_refused_total", NULL) >=
                 2 * DOOR_WAITING_PER_ADDRESS_MAX);
    expect_carries (fds[0], fds[1]);
}

/*  ---- limits and ends -------------------------------------------------------------- */

static void test_tunnels_end_with_a_job_or_a_key (void **state)
{
    door_node_t *self = *state;
    int first[2], second[2], third[2];
    open_tunnel (self, "first", 1, 2, first);
    open_tunnel (self, "second", 1, 3, second);
    open_tunnel (self, "second", 2, 4, third);
    end_tunnels (self, (tunnel_end_t){.job_id = ""});
    expect_carries (first[0], first[1]);
    end_tunnels (self, (tunnel_end_t){.job_id = "first"});
    assert_true (next_byte (first[0]) == -1 && next_byte (first[1]) == -1);
    expect_carries (second[0], second[1]);
    end_tunnels (self, (tunnel_end_t){.node = numbered (3)});
    assert_true (next_byte (second[0]) == -1 && next_byte (second[1]) == -1);
    expect_carries (third[0], third[1]);
}

static void test_limits_of_a_host_and_a_node (void **state)
{
    door_node_t *self = *state;
    unsigned max = (unsigned)descriptors_share (TUNNELS_MAX, 8);
    /*  Flows take nothing from the limits of first connections. */
    unsigned flows = 0;
    while (announce (self, "flows", 1, 2, 4 * TUNNELS_MAX + 2 * flows) == 0)
        flows++;
    assert_int_equal (flows, descriptors_share (TUNNEL_FLOWS_PER_NODE_MAX, 8));
    for (unsigned i = 0; i < max; i++)
        assert_int_equal (announce (self, "many", 2 * i, 2 * i + 1, 2 * i), 0);
    assert_int_equal (announce (self, "job", 1, 2, 2 * max), NEXUS_EXHAUSTED);
    end_tunnels (self, (tunnel_end_t){.job_id = "many"});
    for (unsigned i = 0; i < TUNNELS_PER_NODE_MAX && i < max; i++)
        assert_int_equal (announce (self, "job", 1, 2 + i, 2 * i), 0);
    assert_int_equal (announce (self, "job", 2, 1, 2 * max), NEXUS_EXHAUSTED);
    if (max > TUNNELS_PER_NODE_MAX)
        assert_int_equal (announce (self, "job", 2, 3, 2 * max + 2), 0);
    /*  An end that gives up frees the place. */
    shutdown (show_ticket (self, 0), SHUT_RDWR);
    bool freed = false;
    for (int64_t end = test_now_ms () + PATIENCE_MS; !freed && test_now_ms () < end;) {
        usleep (50000);
        freed = announce (self, "job", 2, 1, 2 * max) == 0;
    }
    assert_true (freed);
}

/*  ---- bandwidth ------------------------------------------------------------------ */

/*  Three jobs, of which one has five tunnels. Each wants so many bytes in 10 ms, for 100 s. */
static void simulate (const int64_t wanted[3], int64_t ret_rates[3], bool ret_limited[3])
{
    tunnel_shares_t shares = {.bytes_per_s = 900000};
    tunnel_share_t *jobs[3] = {tunnel_shares_join (&shares, "a"), tunnel_shares_join (&shares, "b"),
                               tunnel_shares_join (&shares, "c")};
    int64_t now_ns = 0;
    for (int i = 0; i < 4; i++)
        assert_ptr_equal (tunnel_shares_join (&shares, "a"), jobs[0]);
    for (int step = 1; step <= 10000; step++) {
        tunnel_shares_fill (&shares, now_ns += MS_TO_NS (10));
        for (int i = 0; i < 3; i++) {
            int64_t used = wanted[i] < jobs[i]->allowance ? wanted[i] : jobs[i]->allowance;
            jobs[i]->allowance -= used;
            jobs[i]->bytes += (uint64_t)used;
        }
        if (step % 100 == 0)
            tunnel_shares_measure (&shares, now_ns);
    }
    for (int i = 0; i < 3; i++) {
        ret_rates[i] = (int64_t)(jobs[i]->bytes_per_s / 1000 + 0.5);
        ret_limited[i] = tunnel_share_is_limited (jobs[i], now_ns);
    }
    while (shares.jobs.count)
        tunnel_shares_leave (&shares, shares.jobs.items[0]);
}

static void test_jobs_share_the_bandwidth (void **state)
{
    (void)state;
    static const struct {
        int64_t wanted[3], kb_per_s[3];
        bool limited[3];
    } cases[] = {{{99999, 99999, 99999}, {300, 300, 300}, {true, true, true}},
                 {{99999, 99999, 1000}, {400, 400, 100}, {true, true, false}},
                 {{0, 99999, 0}, {0, 900, 0}, {false, true, false}},
                 {{5000, 2000, 1000}, {500, 200, 100}, {false, false, false}}};
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        int64_t rates[3];
        bool limited[3];
        simulate (cases[i].wanted, rates, limited);
        assert_memory_equal (rates, cases[i].kb_per_s, sizeof rates);
        assert_memory_equal (limited, cases[i].limited, sizeof limited);
    }
}

/*  Keeps both directions of a tunnel full for a moment, and adds what has arrived at each end. */
static void pump (const int fds[2], int64_t received[2])
{
    static char data[1 << 16];
    for (int i = 0; i < 2; i++) {
        send (fds[i], data, sizeof data, MSG_DONTWAIT | MSG_NOSIGNAL);
        ssize_t size = recv (fds[i], data, sizeof data, MSG_DONTWAIT);
        received[i] += size > 0 ? size : 0;
    }
}

static bool is_limited (door_node_t *self, const char *job)
{
    nexus_error_t error;
    message_t *reply = call (self, &tunnel_usage_get_record, &(tunnel_usage_get_t){job}, &error);
    assert_non_null (reply);
    const tunnel_usage_t *usage = message_body (reply, tunnel_usage);
    assert_int_equal (usage->bytes_per_s_max, SMALL_RATE);
    assert_int_equal (usage->jobs.count, 1);
    assert_string_equal (usage->jobs.items[0].job_id, job);
    assert_int_equal (usage->jobs.items[0].tunnels, 1);
    bool limited = usage->jobs.items[0].limited && usage->jobs.items[0].bytes_per_s > 0;
    message_release (&reply);
    return limited;
}

static void test_a_host_keeps_its_limit (void **state)
{
    door_node_t *self = *state;
    int full[2], light[2];
    int64_t received[2] = {0}, began = test_now_ms ();
    open_tunnel (self, "full", 1, 2, full);
    open_tunnel (self, "light", 3, 4, light);
    while (received[0] + received[1] < SMALL_RATE || !is_limited (self, "full")) {
        assert_true (test_now_ms () < began + PATIENCE_MS);
        pump (full, received);
        usleep (5000);
    }
    assert_true (received[0] + received[1] <= SMALL_RATE * (test_now_ms () - began + 101) / 1000);
    assert_true (received[0] > SMALL_RATE / 10 && received[1] > SMALL_RATE / 10);
    expect_carries (light[0], light[1]);
}

int main (void)
{
    static tunnel_host_args_t brief = {.ticket_ms = 100}, slow = {.bytes_per_s = SMALL_RATE};
    static tunnel_host_args_t lasting = {.ticket_ms = 3600000};
#define TEST(name, args) cmocka_unit_test_prestate_setup_teardown (name, start, stop, args)
    const struct CMUnitTest tests[] = {TEST (test_an_end_may_come_early, NULL),
                                       TEST (test_a_ticket_is_valid_once, NULL),
                                       TEST (test_tickets_expire, &brief),
                                       TEST (test_wrong_tickets_have_a_budget, NULL),
                                       TEST (test_tunnels_end_with_a_job_or_a_key, NULL),
                                       TEST (test_limits_of_a_host_and_a_node, &lasting),
                                       cmocka_unit_test (test_jobs_share_the_bandwidth),
                                       TEST (test_a_host_keeps_its_limit, &slow)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
