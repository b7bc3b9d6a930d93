/*  link_credit_test - real links between a worker and a master, of which one is too slow

    tests/simulation/credit_test has the rule, and hostile_test the peers that break it. */
#include "tests/unit/link_node.h"

#include "transport/link/link_intake.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { WAIT_MS = 60000, MIB = 1 << 20, CHUNK = 256 << 10 };

static node_t master, worker;
static const uint8_t data[MIB];

static int open_nodes (void **state)
{
    (void)state;
    node_init (&master, "m", "tcp://127.0.0.1:*");
    node_init (&worker, "w", NULL);
    master.lane_endpoint = "tcp://127.0.0.1:*";
    node_trust (&master, &worker, ROLE_WORKER);
    node_start (&master);
    node_start (&worker);
    node_dial (&worker, &master);
    return WAIT_FOR (worker.seen.ups == 1, WAIT_MS) ? 0 : -1;
}

static int close_nodes (void **state)
{
    (void)state;
    master.seen.stands_still = false;
    node_free (&worker);
    node_free (&master);
    return 0;
}

static double count_messages (node_t *node, const char *labels)
{
    return metric_value (
        metrics_counter (runtime_metrics (node->runtime), "nexus_link_messages_total", "", labels));
}

static void a_slow_actor_stops_the_sender_and_loses_nothing (void **state)
{
    (void)state;
    enum { COUNT = 60 * MIB / CHUNK, DECODED = LINK_BACKLOG_BYTES / CHUNK };
    static const char in[] = "link=\"link\",direction=\"in\"";
    static const char out[] = "link=\"link\",direction=\"out\"";
    master.seen.stands_still = true;
    for (uint64_t i = 0; i < COUNT; i++)
        node_send (&worker, &master, &ping_record, &(ping_t){i, {data, CHUNK}}, NULL);
    assert_true (WAIT_FOR (count_messages (&master, in) >= DECODED / 2.0, WAIT_MS));
    assert_false (WAIT_FOR (count_messages (&worker, out) == COUNT, 1000));
    assert_true (count_messages (&master, in) <= DECODED + 2);
    master.seen.stands_still = false;
    assert_true (WAIT_FOR (master.seen.messages == COUNT, WAIT_MS));
    assert_int_equal (master.seen.disorder, 0);
    assert_int_equal (master.seen.ups, 1);
}

/*  The mailbox takes 256 MiB, and would drop the rest. */
static void a_lane_does_not_overflow_the_mailbox_of_a_slow_actor (void **state)
{
    (void)state;
    enum { COUNT = 300, DECODED = LANE_BACKLOG_BYTES / MIB };
    static const char in[] = "link=\"lane\",direction=\"in\"";
    node_dial_at (&worker, "lane", &master, master.lane_bound);
    master.seen.stands_still = true;
    for (int i = 0; i < COUNT; i++) {
        payload_t *payload = payload_new (data, MIB, NULL, NULL);
        node_send (&worker, &master, &chunk_record, &(chunk_t){0}, &payload);
        if (i % 100 == 99) /* so that they do not pile up in the lane's own mailbox */
            assert_true (WAIT_FOR (count_messages (&master, in) >= i / 2.0, WAIT_MS));
    }
    assert_false (WAIT_FOR (count_messages (&master, in) > DECODED + 2, 1000));
    master.seen.stands_still = false;
    assert_true (WAIT_FOR (master.seen.chunks == COUNT, WAIT_MS));
}

static void a_reply_without_room_becomes_a_failure (void **state)
{
    (void)state;
    nexus_error_t error;
    node_stop (&master);
    master.link_config.queue_bytes_max = MIB / 2;
    node_start (&master);
    node_dial (&worker, &master);
    assert_true (WAIT_FOR (worker.seen.ups == 2, WAIT_MS));
    assert_null (node_ask (&worker, &master, &(ping_t){.data = {data, MIB}}, WAIT_MS, &error));
    assert_int_equal (error.code, NEXUS_UNAVAILABLE);
    assert_non_null (strstr (error.text, "too many messages wait"));
}

#define NODES(test) cmocka_unit_test_setup_teardown (test, open_nodes, close_nodes)

int main (void)
{
    const struct CMUnitTest tests[] = {
        NODES (a_slow_actor_stops_the_sender_and_loses_nothing),
        NODES (a_lane_does_not_overflow_the_mailbox_of_a_slow_actor),
        NODES (a_reply_without_room_becomes_a_failure),
    };
    return cmocka_run_group_tests_name ("link_credit", tests, NULL, NULL);
}
