/*  paths_test - the directory and the detours of a worker, with real sockets on loopback

    The test plays the agent, the lanes, the masters and the other worker. */
#include "actors/paths/master_doors.h"
#include "actors/paths/paths.h"
#include "runtime/host.h"
#include "transport/handover.h"
#include "transport/paths/tunnel_broker.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define KEY(n) ((record_key_t){{n}})
enum { SELF = 1, PEER = 2, OTHER = 3, RANK = 4, M1 = 11, M2 = 12, PATIENCE_MS = 30000 };

static const char *const played[] = {"link", "agent", "tunnels", "lane"};
static struct {
    runtime_t *runtime;
    zactor_t *hosts[5];
    paths_args_t args;
    master_t masters[2];
    int lane, door; /* listen: this worker's lane, and the door of both masters */
    char door_url[64];
    ARRAY (message_t *) inbox, taken;
    ARRAY (int) sockets;
} test;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/*  ---- messages ----------------------------------------------------------------- */

static void record (void *state, context_t *ctx, const message_t *message)
{
    (void)state, (void)ctx;
    pthread_mutex_lock (&lock);
    *array_add (&test.inbox) = message_retain ((message_t *)message);
    pthread_mutex_unlock (&lock);
}
static const behaviour_t recorder = {.name = "recorder", .state_size = 1, .receive = record};

static const message_t *find_sent (const record_t *kind)
{
    message_t *found = NULL;
    pthread_mutex_lock (&lock);
    for (size_t i = 0; i < test.inbox.count && !found; i++)
        if (test.inbox.items[i]->kind == kind) {
            found = *array_add (&test.taken) = test.inbox.items[i];
            array_remove (&test.inbox, i);
        }
    pthread_mutex_unlock (&lock);
    return found;
}

static const message_t *await_sent (const record_t *kind)
{
    const message_t *found;
    for (int waited_ms = 0; !(found = find_sent (kind)); waited_ms += 5) {
        if (waited_ms > PATIENCE_MS)
            fail_msg ("no %s was sent", kind->name);
        usleep (5000);
    }
    return found;
}

/*  node 0 is the local lane. */
static message_t *make (uint8_t node, const record_t *kind, const void *body, payload_t *payload)
{
    address_t paths = address_local ("paths", 0), from = address_remote (&KEY (node), "lane", 0);
    message_t *message = message_new (kind, body, &payload, &paths, &from);
    message->role = !node          ? ROLE_LOCAL
                    : node == RANK ? ROLE_TASK
                    : node >= M1   ? ROLE_MASTER
                                   : ROLE_WORKER;
    return message;
}

static void tell (uint8_t node, const record_t *kind, const void *body)
{
    message_t *message = make (node, kind, body, NULL);
    runtime_send (test.runtime, &message);
}

static void request (uint8_t node, const record_t *kind, const void *body)
{
    if (!node) { /* a local reply reaches only the one that has asked */
        address_t paths = address_local ("paths", 0);
        message_t *reply = runtime_call (test.runtime, &paths, kind, body, PATIENCE_MS, NULL);
        assert_non_null (reply);
        record (NULL, NULL, reply);
        message_release (&reply);
        return;
    }
    message_t *message = make (node, kind, body, NULL);
    message->flags = MESSAGE_REQUEST;
    message->correlation = 1;
    runtime_send (test.runtime, &message);
}

static void reply (const message_t *asked, const record_t *kind, const void *body)
{
    message_t *message = make (asked->to.node.bytes[0], kind, body, NULL);
    message->from = asked->to;
    message->flags = MESSAGE_REPLY;
    message->correlation = asked->correlation;
    runtime_send (test.runtime, &message);
}

/*  ---- sockets ------------------------------------------------------------------- */

static int keep (int fd)
{
    assert_int_not_equal (fd, -1);
    setsockopt (fd, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = PATIENCE_MS / 1000},
                sizeof (struct timeval));
    return *array_add (&test.sockets) = fd;
}

static int listen_somewhere (uint16_t *ret_port)
{
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    int fd = keep (socket (AF_INET, SOCK_STREAM, 0));
    assert_int_equal (bind (fd, (struct sockaddr *)&own, sizeof own), 0);
    assert_int_equal (listen (fd, 16), 0);
    assert_int_equal (getsockname (fd, (struct sockaddr *)&own, &(socklen_t){sizeof own}), 0);
    *ret_port = ntohs (own.sin_port);
    return fd;
}

static int dial (const char *endpoint)
{
    const char *address = strstr (endpoint, "://") + 3;
    host_port_t server;
    assert_true (host_port_parse (address, strlen (address), &server));
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons (server.port)};
    assert_int_equal (inet_pton (AF_INET, server.host, &to.sin_addr), 1);
    int fd = keep (socket (AF_INET, SOCK_STREAM, 0));
    assert_int_equal (connect (fd, (struct sockaddr *)&to, sizeof to), 0);
    return fd;
}

static void put (int fd, uint8_t byte)
{
    assert_int_equal (send (fd, &byte, 1, MSG_NOSIGNAL), 1);
}

/*  Returns -1 at the end of the connection. */
static int get (int fd)
{
    uint8_t byte = 0;
    ssize_t size = recv (fd, &byte, 1, 0);
    assert_false (size == -1 && errno == EAGAIN);
    return size == 1 ? byte : -1;
}

static void expect_carries (int a, int b)
{
    put (a, 0xff);
    assert_int_equal (get (b), 0xff);
    put (b, 'b');
    assert_int_equal (get (a), 'b');
}

/*  Plays the host: takes the end with this ticket, and says that both ends are there. */
static int join_end (uint8_t ticket)
{
    uint8_t head[36];
    int fd = keep (accept (test.door, NULL, NULL));
    assert_int_equal (recv (fd, head, sizeof head, MSG_WAITALL), sizeof head);
    assert_memory_equal (head, TUNNEL_MAGIC, 4);
    assert_memory_equal (head + 4, KEY (ticket).bytes, 32);
    put (fd, TUNNEL_JOINED);
    return fd;
}

/*  ---- the worker ---------------------------------------------------------------- */

/*  The rank's job is on PEER; another job is on OTHER. Without an address, both have ended. */
static void assign (const char *peer_address)
{
    const char *own[] = {"tcp://192.168.1.10:7500"};
    const char *addresses[] = {peer_address, own[0], "tcp://10.0.0.2:7500"};
    group_host_t hosts[] = {
        {.node = KEY (PEER), .name = "peer", .endpoint = peer_address, .addresses = {addresses, 3}},
        {.node = KEY (SELF), .name = "self", .addresses = {own, 1}},
        {.node = KEY (OTHER), .endpoint = "tcp://192.0.2.3:7500"}};
    group_view_t views[] = {{.job_id = "a", .hosts = {hosts, 2}},
                            {.job_id = "b", .hosts = {hosts + 1, 2}}};
    tell (0, &assignment_record, &(assignment_t){.groups = {views, peer_address ? 2 : 0}});
}

static void connect_master (uint8_t master)
{
    tell (0, &peer_event_record,
          &(peer_event_t){
              .node = KEY (master), .role = ROLE_MASTER, .up = true, .endpoint = test.door_url});
}

static int setup (void **state)
{
    (void)state;
    nexus_error_t error;
    uint16_t door_port;
    memset (&test, 0, sizeof test);
    test.lane = listen_somewhere (&test.args.lane_port);
    test.door = listen_somewhere (&door_port);
    snprintf (test.door_url, sizeof test.door_url, "https://127.0.0.1:%u", door_port);
    test.masters[0] = (master_t){.key = KEY (M1), .name = "m1"};
    test.masters[1] = (master_t){.key = KEY (M2), .name = "m2"};
    test.args.masters = test.masters;
    test.args.master_count = 2;
    test.runtime = runtime_new (&(runtime_config_t){.name = "self", .key = KEY (SELF)}, &error);
    runtime_route (test.runtime, false, "link");
    for (size_t i = 0; i < 4; i++)
        test.hosts[i] =
            host_new (test.runtime, &(child_t){.behaviour = &recorder, .name = played[i]}, &error);
    test.hosts[4] = host_new (
        test.runtime,
        &(child_t){.behaviour = &paths_behaviour, .name = "paths", .args = &test.args}, &error);
    assert_non_null (test.hosts[4]);
    task_state_t task = {.job_id = "a", .key = KEY (RANK)};
    tell (0, &task_states_record, &(task_states_t){.tasks = {&task, 1}});
    assign ("tcp://192.0.2.2:7500");
    connect_master (M1);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    for (size_t i = 5; i-- > 0;)
        zactor_destroy (&test.hosts[i]);
    for (size_t i = 0; i < test.inbox.count; i++)
        message_release (&test.inbox.items[i]);
    for (size_t i = 0; i < test.taken.count; i++)
        message_release (&test.taken.items[i]);
    for (size_t i = 0; i < test.sockets.count; i++)
        close (test.sockets.items[i]);
    array_free (&test.inbox);
    array_free (&test.taken);
    array_free (&test.sockets);
    runtime_destroy (&test.runtime);
    return 0;
}

static const path_found_t *find (uint8_t from, uint8_t node)
{
    request (from, &path_find_record, &(path_find_t){.node = KEY (node)});
    return await_sent (&path_found_record)->body;
}

static const path_list_t *list_paths (const char *job_id)
{
    request (M1, &paths_get_record, &(paths_get_t){job_id});
    const message_t *list;
    while (!((list = await_sent (&path_list_record))->flags & MESSAGE_REPLY))
        continue;
    return list->body;
}

static void report (uint8_t from, const char *endpoint, const char *failures)
{
    tell (from, &path_report_record,
          &(path_report_t){.node = KEY (PEER),
                           .wanted = true,
                           .endpoint = endpoint,
                           .bytes_per_s = 100,
                           .failures = failures});
}

/*  ---- the directory -------------------------------------------------------------- */

static void test_endpoints (void **state)
{
    (void)state;
    const path_found_t *found = find (RANK, PEER);
    assert_int_equal (found->endpoints.count, 2); /* without this worker's own private address */
    assert_string_equal (found->endpoints.items[0], "tcp://10.0.0.2:7500");
    assert_string_equal (found->endpoints.items[1], "tcp://192.0.2.2:7500");
    assert_non_null (strstr (found->detour, "tcp://127."));

    found = find (RANK, SELF);
    assert_string_equal (found->detour, "");
    dial (found->endpoints.items[0]);
    keep (accept (test.lane, NULL, NULL));

    assign ("tcp://192.0.2.2:7500");
    assign ("tcp://192.0.2.99:7500");
    const message_t *changed = await_sent (&path_changed_record);
    assert_int_equal (changed->to.node.bytes[0], RANK);
    assert_string_equal (((const path_changed_t *)changed->body)->endpoints.items[1],
                         "tcp://192.0.2.99:7500");

    request (0, &path_find_record, &(path_find_t){.node = KEY (PEER), .small_segments = true});
    found = await_sent (&path_found_record)->body;
    assert_int_equal (found->endpoints.count, 0);
}

static void test_a_rank_learns_only_about_its_job (void **state)
{
    (void)state;
    assert_string_equal (find (0, OTHER)->endpoints.items[0], "tcp://192.0.2.3:7500");
    request (RANK, &path_find_record, &(path_find_t){.node = KEY (OTHER)});
    await_sent (&failure_record);
    request (PEER, &path_find_record, &(path_find_t){.node = KEY (OTHER)});
    await_sent (&failure_record);
    tell (RANK, &assignment_record, &(assignment_t){0});
    find (RANK, PEER);
}

static void test_the_table (void **state)
{
    (void)state;
    report (0, "tcp://192.0.2.2:7500", "");
    report (RANK, "tcp://192.0.2.2:7500", "");
    const path_t *path = list_paths ("a")->paths.items;
    assert_string_equal (path->name, "peer");
    assert_int_equal (path->kind, PATH_DIRECT);
    assert_string_equal (path->via, "192.0.2.2:7500");
    assert_int_equal (path->flows, 2);
    assert_int_equal (path->bytes_per_s, 200);
    assert_int_equal (list_paths ("b")->paths.count, 0);

    report (RANK, "", "10.0.0.2:7500: no route to host; 192.0.2.2:7500: connection timed out");
    const path_list_t *missing = await_sent (&path_list_record)->body;
    assert_int_equal (missing->paths.count, 1);
    assert_int_equal (missing->paths.items[0].kind, PATH_NONE);
    assert_string_equal (missing->paths.items[0].failures,
                         "192.0.2.2:7500: connection timed out; 10.0.0.2:7500: no route to host");
    tell (0, &task_states_record, &(task_states_t){0}); /* the rank has ended */
    missing = await_sent (&path_list_record)->body;
    assert_int_equal (missing->paths.count, 0);
}

/*  ---- detours -------------------------------------------------------------------- */

/*  Returns the next request for this kind. Refuses those for workers on the way. */
static const message_t *await_ask (path_kind_t kind)
{
    for (;;) {
        const message_t *asked = await_sent (&tunnel_ask_record);
        const tunnel_ask_t *ask = asked->body;
        if (ask->kind == (int)kind)
            return asked;
        if (ask->kind == PATH_WORKER)
            reply (asked, &failure_record, &(failure_t){NEXUS_NOT_FOUND, "nobody is open"});
    }
}

static int answer_probe (int fd)
{
    assert_int_equal (get (fd), TUNNEL_PROBE);
    put (fd, TUNNEL_PROBE);
    return fd;
}

static int dial_back (const message_t *asked)
{
    int callee = dial (test.door_url), at_door = accept (test.door, NULL, NULL);
    tunnel_attach_t attach = {((const tunnel_ask_t *)asked->body)->ticket};
    message_t *message = make (0, &tunnel_attach_record, &attach, handover_new (at_door, NULL));
    runtime_send (test.runtime, &message);
    assert_int_equal (get (callee), TUNNEL_JOINED);
    return answer_probe (callee);
}

static int grant_master (void)
{
    reply (await_ask (PATH_MASTER), &tunnel_grant_record,
           &(tunnel_grant_t){.host = KEY (M1), .name = "m1", .ticket = KEY (50)});
    return answer_probe (join_end (50));
}

static void test_a_master_that_was_only_quicker_does_not_stay (void **state)
{
    (void)state;
    const char *detour = find (RANK, PEER)->detour;
    int link = dial (detour);
    const message_t *back = await_ask (PATH_BACK);
    reply (back, &tunnel_grant_record, &(tunnel_grant_t){.host = KEY (SELF)});
    expect_carries (link, grant_master ());
    report (RANK, detour, "");
    const path_t *path = list_paths ("")->paths.items;
    assert_int_equal (path->kind, PATH_MASTER);
    assert_string_equal (path->via, "m1");
    assert_string_equal (path->failures, "via a worker: nobody is open");

    dial_back (back);
    assert_int_equal (get (link), -1);
    link = dial (detour);
    expect_carries (link, dial_back (await_ask (PATH_BACK)));
    assert_int_equal (list_paths ("")->paths.items->kind, PATH_BACK);

    assign (NULL);
    assert_int_equal (get (link), -1);
}

static void test_flows_follow_the_first_connection (void **state)
{
    (void)state;
    const path_found_t *found = find (RANK, PEER);
    assert_int_equal (get (dial (found->flow_detour)), -1);
    int link = dial (found->detour);
    reply (await_ask (PATH_BACK), &failure_record, &(failure_t){NEXUS_NOT_FOUND, "closed"});
    expect_carries (link, grant_master ());
    connect_master (M2);

    int flows[2] = {dial (found->flow_detour), dial (found->flow_detour)};
    const message_t *asked[2] = {await_sent (&tunnel_ask_record), await_sent (&tunnel_ask_record)};
    for (int i = 0; i < 2; i++) {
        const tunnel_ask_t *ask = asked[i]->body;
        assert_true (ask->flow && ask->kind == PATH_MASTER && asked[i]->to.node.bytes[0] == M1);
    }
    reply (asked[0], &tunnel_grant_record, &(tunnel_grant_t){.host = KEY (M1), .ticket = KEY (51)});
    int end = join_end (51);
    struct pollfd greeted[] = {{flows[0], POLLIN, 0}, {flows[1], POLLIN, 0}};
    put (end, 0xff);
    assert_int_equal (poll (greeted, 2, PATIENCE_MS), 1);
    int granted = greeted[0].revents ? flows[0] : flows[1];
    assert_int_equal (get (granted), 0xff);
    expect_carries (granted, end);

    /*  A flow that is refused tries no other way, and the first connection stays. */
    reply (asked[1], &failure_record, &(failure_t){NEXUS_EXHAUSTED, "too many"});
    assert_int_equal (get (granted == flows[0] ? flows[1] : flows[0]), -1);
    assert_null (find_sent (&tunnel_ask_record));
    tell (RANK, &path_report_record,
          &(path_report_t){
              .node = KEY (PEER), .wanted = true, .endpoint = found->detour, .flows = 2});
    const path_t *path = list_paths ("")->paths.items;
    assert_int_equal (path->kind, PATH_MASTER);
    assert_int_equal (path->flows, 2);
}

static void test_ranks_share_the_flows (void **state)
{
    (void)state;
    task_state_t tasks[15] = {{.job_id = "a", .key = KEY (RANK)}};
    uint64_t alone = find (RANK, PEER)->flows_max;
    tell (0, &task_states_record, &(task_states_t){.tasks = {tasks, 15}});
    uint64_t shared = find (RANK, PEER)->flows_max;
    assert_true (shared > 1 && shared < alone && alone <= PATH_FLOWS_MAX);
    assert_true ((shared - 1) * 16 * 2 <= TUNNEL_FLOWS_PER_NODE_MAX / 2);
}

static void test_the_next_job_begins_with_as_many_flows (void **state)
{
    (void)state;
    assert_int_equal (find (RANK, PEER)->flows, 0);
    for (uint64_t flows = 32; flows; flows /= 2)
        tell (RANK, &path_report_record,
              &(path_report_t){.node = KEY (PEER), .wanted = true, .flows = flows});
    assign (NULL);
    assign ("tcp://192.0.2.2:7500");
    assert_int_equal (find (RANK, PEER)->flows, 32);
}

static void test_the_callee_keeps_room_for_first_connections (void **state)
{
    (void)state;
    /*  These wait for their job, so they are still there when the last one comes. */
    for (int i = 0; i <= TUNNEL_FLOWS_PER_NODE_MAX / 2; i++)
        tell (M1, &tunnel_order_record,
              &(tunnel_order_t){.caller = KEY (9), .ticket = KEY (3), .flow = true});
    const tunnel_failed_t *failed = await_sent (&tunnel_failed_record)->body;
    assert_true (failed->flow);
    assert_string_equal (failed->text, "it has too many tunnels");
    tell (M1, &tunnel_order_record, &(tunnel_order_t){.caller = KEY (PEER), .ticket = KEY (4)});
    join_end (4);
}

static void test_a_new_host_is_tried_soon (void **state)
{
    (void)state;
    int link = dial (find (0, PEER)->detour);
    reply (await_ask (PATH_BACK), &failure_record, &(failure_t){NEXUS_NOT_FOUND, "closed"});
    expect_carries (link, grant_master ());
    tell (M1, &tunnel_offer_record, &(tunnel_offer_t){KEY (7)});
    await_ask (PATH_WORKER);
}

static void test_a_silent_master_is_passed_over (void **state)
{
    (void)state;
    connect_master (M2);
    int link = dial (find (0, PEER)->detour);
    const message_t *first = await_ask (PATH_BACK), *second = await_ask (PATH_BACK);
    assert_int_not_equal (first->to.node.bytes[0], second->to.node.bytes[0]);
    expect_carries (link, dial_back (second));
}

static void test_it_says_why_no_way_works (void **state)
{
    (void)state;
    int link = dial (find (0, PEER)->detour);
    const tunnel_ask_t *back = await_ask (PATH_BACK)->body;
    tell (M1, &tunnel_failed_record, &(tunnel_failed_t){back->id, KEY (PEER), "refused"});
    reply (await_ask (PATH_MASTER), &tunnel_grant_record,
           &(tunnel_grant_t){.host = KEY (M1), .name = "m1", .ticket = KEY (50)});
    shutdown (join_end (50), SHUT_RDWR);
    assert_int_equal (get (link), -1);
    assert_string_equal (list_paths ("")->paths.items->failures,
                         "dialled back: peer reports: refused; via a worker: nobody is open; "
                         "via m1: the tunnel was closed at once");
}

static void test_the_callee (void **state)
{
    (void)state;
    tell (PEER, &tunnel_order_record, &(tunnel_order_t){.caller = KEY (PEER), .ticket = KEY (1)});
    tell (RANK, &tunnel_order_record, &(tunnel_order_t){.caller = KEY (PEER), .ticket = KEY (2)});
    tell (M1, &tunnel_order_record, &(tunnel_order_t){.caller = KEY (9), .ticket = KEY (3)});
    const tunnel_failed_t *failed = await_sent (&tunnel_failed_record)->body;
    assert_int_equal (failed->peer.bytes[0], 9);

    assign (NULL); /* the order may come before the job */
    tell (M1, &tunnel_order_record, &(tunnel_order_t){.caller = KEY (PEER), .ticket = KEY (4)});
    assign ("tcp://192.0.2.2:7500");
    int caller = join_end (4);
    put (caller, TUNNEL_PROBE);
    assert_int_equal (get (caller), TUNNEL_PROBE);
    put (caller, 0xff);
    int lane = keep (accept (test.lane, NULL, NULL));
    assert_int_equal (get (lane), 0xff);
    expect_carries (lane, caller);
    origin_t origin;
    assert_true (origin_of (lane, &origin));
    assert_false (origin_is_local (&origin));

    assign (NULL);
    assert_int_equal (get (caller), -1);
}

static void test_hosted_tunnels_end_without_their_master (void **state)
{
    (void)state;
    tell (0, &tunnel_attach_record, &(tunnel_attach_t){KEY (5)});
    assert_string_equal (await_sent (&tunnel_attach_record)->to.actor, "tunnels");

    tell (M2, &tunnel_lease_record, &(tunnel_lease_t){.job_id = "c", .node = KEY (7)});
    const message_t *asked = await_sent (&tunnel_leases_record);
    assert_int_equal (asked->to.node.bytes[0], M1);
    reply (asked, &tunnel_ends_record, &(tunnel_ends_t){{&(tunnel_end_t){.job_id = "c"}, 1}});
    const message_t *end = await_sent (&tunnel_end_record);
    assert_string_equal (end->to.actor, "tunnels");
    assert_string_equal (((const tunnel_end_t *)end->body)->job_id, "c");
}

static const char *describe_doors (peer_event_t event)
{
    static char text[600];
    event.up = true;
    detour_master_t master =
        master_doors_find (&(master_t){.name = "m1", .api = "https://m1.example:7443"}, &event);
    snprintf (text, sizeof text, "%s",
              master.websocket ? "websocket"
              : master.direct  ? "direct"
                               : "proxy");
    for (size_t i = 0; i < master.door_count; i++)
        snprintf (text + strlen (text), sizeof text - strlen (text), " %.99s:%u",
                  master.doors[i].host, master.doors[i].port);
    return text;
}

static void test_a_door_is_reached_like_its_master (void **state)
{
    (void)state;
    peer_event_t event = {.endpoint = "tcp://10.0.0.1:7400", .address = "tcp://10.0.0.1:7400"};
    assert_string_equal (describe_doors (event), "direct 10.0.0.1:7443 m1.example:7443");
    event = (peer_event_t){.endpoint = "https://all.example:443", .address = "tcp://192.0.2.1:443"};
    assert_string_equal (describe_doors (event), "direct 192.0.2.1:443");
    event.proxy = true;
    assert_string_equal (describe_doors (event), "proxy all.example:443");
    event.websocket = true;
    assert_string_equal (describe_doors (event), "websocket all.example:443");
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    setenv ("no_proxy", "*", 1); /* nothing may dial the made-up addresses of the peer */
    const struct CMUnitTest tests[] = {
        TEST (test_endpoints),
        TEST (test_a_rank_learns_only_about_its_job),
        TEST (test_the_table),
        TEST (test_a_master_that_was_only_quicker_does_not_stay),
        TEST (test_flows_follow_the_first_connection),
        TEST (test_ranks_share_the_flows),
        TEST (test_the_next_job_begins_with_as_many_flows),
        TEST (test_the_callee_keeps_room_for_first_connections),
        TEST (test_a_new_host_is_tried_soon),
        TEST (test_a_silent_master_is_passed_over),
        TEST (test_it_says_why_no_way_works),
        TEST (test_the_callee),
        TEST (test_hosted_tunnels_end_without_their_master),
        cmocka_unit_test (test_a_door_is_reached_like_its_master),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
