/*  election_host_test - the election in real threads, with its disk and its links */
#include "tests/unit/election_node.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include <cmocka.h>

/*  The leader may change at any time on a busy machine. Then a barrier fails, and for a moment
    nobody leads. So the tests try again, up to so many times. */
enum { TRIES = 600, PAUSE_US = 50000 };

static uint64_t log_barrier (election_node_t *node)
{
    nexus_error_t error = {0};
    message_t *reply;
    for (int i = 0; !(reply = election_node_call (node, "election", &read_barrier_record,
                                                  &(read_barrier_t){0}, &error));
         i++) {
        if (i == TRIES)
            fail_msg ("read barrier: %s", error.text);
        usleep (PAUSE_US);
    }
    assert_non_null (message_body (reply, done));
    uint64_t index = message_body (reply, done)->value;
    message_release (&reply);
    return index;
}

static int await_leader (election_nodes_t *nodes)
{
    int leader;
    for (int i = 0; (leader = election_nodes_leader (nodes)) < 0; i++) {
        assert_true (i < TRIES);
        usleep (PAUSE_US);
    }
    return leader;
}

/*  A single master leads at once and keeps everything over a restart. */
static void test_single (void **state)
{
    (void)state;
    election_nodes_t *nodes = election_nodes_new (1);
    for (uint64_t i = 2; i < 50; i++)
        assert_int_equal (election_nodes_propose (nodes, 0, 100), i); /* 1 is the no-op */
    assert_int_equal (log_barrier (&nodes->nodes[0]), 49);
    election_node_stop (&nodes->nodes[0]);
    nodes->nodes[0].applied = 10; /* the ledger's index at the restart */
    election_node_open (nodes, 0);
    election_node_begin (nodes, 0);
    assert_int_equal (election_nodes_propose (nodes, 0, 100), 51);
    assert_int_equal (log_barrier (&nodes->nodes[0]), 51);
    election_nodes_destroy (&nodes);
}

static const raft_view_t *view_of (election_node_t *node, message_t **ret_reply)
{
    nexus_error_t error = {0};
    *ret_reply = election_node_call (node, "election", &raft_view_get_record,
                                     &(raft_view_get_t){.peers = true}, &error);
    if (!*ret_reply)
        fail_msg ("raft view: %s", error.text);
    assert_non_null (message_body (*ret_reply, raft_view));
    return message_body (*ret_reply, raft_view);
}

/*  Returns whether the node follows that leader, or is it, and has everything up to index. */
static bool has_settled (election_nodes_t *nodes, int node, int leader, uint64_t index)
{
    message_t *reply;
    const raft_view_t *view = view_of (&nodes->nodes[node], &reply);
    bool settled = view->role == (node == leader ? RAFT_VIEW_LEADER : RAFT_VIEW_FOLLOWER) &&
                   record_key_equal (&view->leader, &nodes->keys[leader]) && view->voter &&
                   view->commit >= index && view->durable >= index && view->flush_p99_us > 0 &&
                   view->log_limit_bytes > 0 && view->peers.count == (node == leader ? 2 : 0);
    assert_in_range (view->election_timeout_ms, 150, 10000);
    for (size_t i = 0; i < view->peers.count; i++) {
        const raft_peer_view_t *peer = &view->peers.items[i];
        assert_int_equal (peer->lag, view->last - peer->match);
        settled &= peer->state == RAFT_VIEW_REPLICATE && peer->active && peer->match >= index &&
                   peer->round_trip_us > 0 && peer->round_trip_p99_us >= peer->round_trip_us &&
                   peer->last_contact_ms <= 5000;
    }
    message_release (&reply);
    return settled;
}

/*  Waits until all three have settled, and returns the leader. */
static int await_settled (election_nodes_t *nodes, uint64_t index)
{
    for (int i = 0;; i++) {
        int leader = await_leader (nodes), node = 0;
        while (node < 3 && has_settled (nodes, node, leader, index))
            node++;
        if (node == 3)
            return leader;
        if (i == TRIES)
            fail_msg ("the view of m%d does not settle; m%d leads", node + 1, leader + 1);
        usleep (PAUSE_US);
    }
}

/*  The leader reports the progress and the round trips of its peers. */
static void test_view (void **state)
{
    (void)state;
    election_nodes_t *nodes = election_nodes_new (3);
    uint64_t index = 0;
    for (unsigned i = 0; i < 20; i++)
        index = election_nodes_propose (nodes, 0, 200);
    assert_int_not_equal (index, 0);
    await_settled (nodes, index);
    election_nodes_destroy (&nodes);
}

/*  All three masters accept proposals and reads, also after one of them was restarted. */
static void test_three (void **state)
{
    (void)state;
    election_nodes_t *nodes = election_nodes_new (3);
    for (unsigned i = 0; i < 30; i++) {
        uint64_t index = election_nodes_propose (nodes, i % 3, 200);
        assert_int_not_equal (index, 0);
        assert_true (log_barrier (&nodes->nodes[(i + 1) % 3]) >= index);
    }
    int leader = await_leader (nodes);
    election_node_stop (&nodes->nodes[leader]);
    unsigned other = (unsigned)(leader + 1) % 3;
    uint64_t index = election_nodes_propose (nodes, other, 200);
    assert_int_not_equal (index, 0);
    assert_int_not_equal (election_nodes_leader (nodes), leader);
    election_node_open (nodes, (unsigned)leader);
    election_node_begin (nodes, (unsigned)leader);
    index = election_nodes_propose (nodes, (unsigned)leader, 200);
    assert_int_not_equal (index, 0);
    assert_true (log_barrier (&nodes->nodes[leader]) >= index);
    election_nodes_destroy (&nodes);
}

/*  Changes a byte of an entry's data in a log's file. */
static void rot_entry (const char *dir, uint64_t index)
{
    char path[128];
    snprintf (path, sizeof path, "%s/data.mdb", dir);
    int fd = open (path, O_RDWR);
    struct stat status;
    assert_true (fd >= 0 && fstat (fd, &status) == 0);
    uint8_t *bytes = mmap (NULL, (size_t)status.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    assert_true (bytes != MAP_FAILED);
    unsigned found = 0; /* LMDB may have an older copy of the page */
    for (size_t i = 0; i + 300 < (size_t)status.st_size; i++)
        if (bytes[i] == 1 && bytes[i + 1] == 1 && bytes[i + 3] == 0 &&
            memcmp (bytes + i + 8, &index, 8) == 0) {
            bytes[i + 28 + 100] ^= 0x40;
            found++;
        }
    assert_true (found > 0);
    munmap (bytes, (size_t)status.st_size);
    close (fd);
}

/*  A master with a damaged log fetches the entries from the others and becomes active again. */
static void test_damaged_log (void **state)
{
    (void)state;
    election_nodes_t *nodes = election_nodes_new (3);
    uint64_t indexes[20]; /* a new leader adds an entry between them */
    for (unsigned i = 0; i < 20; i++)
        indexes[i] = election_nodes_propose (nodes, 0, 200);
    uint64_t index = indexes[19];
    int leader = await_settled (nodes, index);
    unsigned victim = (unsigned)(leader + 1) % 3;
    assert_true (log_barrier (&nodes->nodes[victim]) >= index);
    election_node_stop (&nodes->nodes[victim]);
    rot_entry (nodes->nodes[victim].dir, indexes[14]);
    rot_entry (nodes->nodes[victim].dir, index);
    election_node_open (nodes, victim);
    election_node_begin (nodes, victim);
    raft_log_state_t log = {.damaged = 1};
    for (int i = 0; i < TRIES && log.damaged; i++) {
        usleep (PAUSE_US);
        raft_log_state (nodes->nodes[victim].raft_log, &log);
    }
    assert_int_equal (log.damaged, 0);
    assert_true (log.last >= index);
    /* Now its vote is needed. */
    election_node_stop (&nodes->nodes[leader]);
    index = election_nodes_propose (nodes, victim, 200);
    assert_int_not_equal (index, 0);
    election_nodes_destroy (&nodes);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_single),
        cmocka_unit_test (test_three),
        cmocka_unit_test (test_view),
        cmocka_unit_test (test_damaged_log),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
