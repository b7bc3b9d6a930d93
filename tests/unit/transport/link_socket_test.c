/*  link_socket_test - sockets whose owner does not read for some time, damaged frames, and I/O threads */
#include "transport/link/link_socket.h"

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zmq.h>
#include <cmocka.h>

/*  More than the credit of a control connection permits. */
enum { FRAMES = 3000, WAIT_MS = 60000 };

static struct {
    void *zmq;
    link_socket_t server, client;
    uint8_t route[5];
} pair;

static void wait_for (void *socket, short events)
{
    assert_int_equal (zmq_poll (&(zmq_pollitem_t){socket, 0, events, 0}, 1, WAIT_MS), 1);
}

static void admit_one (void *zap)
{
    char id[16];
    wait_for (zap, ZMQ_POLLIN);
    zmq_recv (zap, id, 0, 0); /* the version */
    int size = zmq_recv (zap, id, sizeof id, 0);
    while (zmq_recv (zap, id, 0, ZMQ_DONTWAIT) != -1)
        ;
    zmq_send (zap, "1.0", 3, ZMQ_SNDMORE);
    zmq_send (zap, id, (size_t)size, ZMQ_SNDMORE);
    zmq_send (zap, "200", 3, ZMQ_SNDMORE);
    for (int i = 0; i < 3; i++)
        zmq_send (zap, "", 0, i < 2 ? ZMQ_SNDMORE : 0);
}

/*  Connects two sockets for control messages. The senders have no limit. */
static int connect_pair (void **state)
{
    (void)state;
    keypair_t key;
    keypair_generate (&key);
    link_profile_t profile = {
        .key = &key, .domain = "control", .frame_max = 4096, .high_water = 1000};
    pair.zmq = zmq_ctx_new ();
    void *zap = zmq_socket (pair.zmq, ZMQ_REP);
    assert_int_equal (zmq_bind (zap, "inproc://zeromq.zap.01"), 0);
    assert_int_equal (link_socket_server (&pair.server, pair.zmq, &profile, NULL), 0);
    assert_int_equal (link_socket_client (&pair.client, pair.zmq, &profile, &key.public_key, NULL),
                      0);
    zmq_setsockopt (pair.server.socket, ZMQ_SNDHWM, &(int){0}, sizeof (int));
    zmq_setsockopt (pair.client.socket, ZMQ_SNDHWM, &(int){0}, sizeof (int));
    zmq_setsockopt (pair.server.socket, ZMQ_LINGER, &(int){WAIT_MS}, sizeof (int));
    zmq_setsockopt (pair.client.socket, ZMQ_LINGER, &(int){WAIT_MS}, sizeof (int));

    char endpoint[64];
    assert_int_equal (zmq_bind (pair.server.socket, "tcp://127.0.0.1:*"), 0);
    zmq_getsockopt (pair.server.socket, ZMQ_LAST_ENDPOINT, endpoint, &(size_t){sizeof endpoint});
    assert_int_equal (zmq_connect (pair.client.socket, endpoint), 0);
    zmq_send (pair.client.socket, "", 0, 0);
    admit_one (zap);
    wait_for (pair.server.socket, ZMQ_POLLIN);
    assert_int_equal (zmq_recv (pair.server.socket, pair.route, sizeof pair.route, 0), 5);
    zmq_recv (pair.server.socket, endpoint, 0, 0);
    zmq_close (zap);
    return 0;
}

static int close_pair (void **state)
{
    (void)state;
    link_socket_close (&pair.server);
    link_socket_close (&pair.client);
    return zmq_ctx_term (pair.zmq);
}

/*  Returns the value of the event. */
static int await_event (link_socket_t *socket, link_event_t wanted)
{
    link_event_t event = LINK_EVENT_OTHER;
    int value = -1;
    while (event != wanted) {
        wait_for (socket->monitor, ZMQ_POLLIN);
        link_socket_event (socket, &event, &value);
    }
    return value;
}

/*  The sender ends while the receiver reads nothing. If the queue of the receiver could be full,
    libzmq would not report the end, and would abort at the second heartbeat after it. */
static void send_and_end (link_socket_t *sender, link_socket_t *receiver)
{
    char frame[80] = "";
    for (int i = 0; i < FRAMES; i++) {
        if (sender == &pair.server)
            zmq_send (sender->socket, pair.route, sizeof pair.route, ZMQ_SNDMORE);
        assert_int_equal (zmq_send (sender->socket, frame, sizeof frame, 0), sizeof frame);
    }
    link_socket_close (sender);
    await_event (receiver, LINK_EVENT_DISCONNECTED);
}

static void a_stalled_client_survives_the_end_of_its_server (void **state)
{
    (void)state;
    send_and_end (&pair.server, &pair.client);
}

static void a_stalled_server_survives_the_end_of_a_client (void **state)
{
    (void)state;
    send_and_end (&pair.client, &pair.server);
}

/*  Sends a MESSAGE command (RFC 26) with a valid nonce and a wrong authentication tag. */
static void expect_end_after_damage (int sender, link_socket_t *receiver)
{
    static const char frame[2 + 40] = "\0\50\7MESSAGE\177";
    usleep (20000); /* libzmq's fault needs a monitor that has been quiet for a moment */
    assert_int_equal (write (sender, frame, sizeof frame), sizeof frame);
    await_event (receiver, LINK_EVENT_DISCONNECTED);
}

static void a_client_ends_a_connection_with_a_damaged_frame (void **state)
{
    (void)state;
    expect_end_after_damage (await_event (&pair.server, LINK_EVENT_ACCEPTED), &pair.client);
}

static void a_server_ends_a_connection_with_a_damaged_frame (void **state)
{
    (void)state;
    expect_end_after_damage (await_event (&pair.client, LINK_EVENT_CONNECTED), &pair.server);
}

/*  ---- I/O threads ---------------------------------------------------------------------------- */

enum { FLOWS = 4, FLOW_FRAMES = 64, FLOW_FRAME = 256 << 10, SERVER = 1, CLIENT = 2 };

/*  Its threads are named SIDE/ZMQbg/IO/NUMBER. */
static void *context_of (int side)
{
    void *zmq = zmq_ctx_new ();
    zmq_ctx_set (zmq, ZMQ_IO_THREADS, 1 + FLOWS);
    zmq_ctx_set (zmq, ZMQ_THREAD_NAME_PREFIX, side);
    return zmq;
}

static void read_line (const char *task, const char *name, char line[64])
{
    char path[64];
    snprintf (path, sizeof path, "%s/%s", task, name);
    FILE *file = fopen (path, "re");
    assert_non_null (file);
    assert_non_null (fgets (line, 64, file));
    fclose (file);
}

static double processor_ns (int side, int thread)
{
    char wanted[64], line[64];
    double ns = 0;
    glob_t tasks;
    snprintf (wanted, sizeof wanted, "%d/ZMQbg/IO/%d\n", side, thread);
    assert_int_equal (glob ("/proc/self/task/*", 0, NULL, &tasks), 0);
    for (size_t i = 0; i < tasks.gl_pathc; i++) {
        read_line (tasks.gl_pathv[i], "comm", line);
        if (strcmp (line, wanted) == 0) {
            read_line (tasks.gl_pathv[i], "schedstat", line);
            ns = strtod (line, NULL);
        }
    }
    globfree (&tasks);
    return ns;
}

/*  An even share is a quarter. A thread without a flow has far less than a hundredth. */
static void assert_spread (int side)
{
    double all = 0;
    for (int thread = 0; thread <= FLOWS; thread++)
        all += processor_ns (side, thread);
    assert_true (processor_ns (side, 0) < all / 25);
    for (int thread = 1; thread <= FLOWS; thread++)
        assert_true (processor_ns (side, thread) > all / 25);
}

static void receive_frame (link_socket_t *server)
{
    char byte;
    wait_for (server->socket, ZMQ_POLLIN);
    assert_int_equal (zmq_recv (server->socket, &byte, 1, 0), 5);
    assert_int_equal (zmq_recv (server->socket, &byte, 1, 0), FLOW_FRAME);
}

static void flows_use_all_data_threads_on_both_sides (void **state)
{
    (void)state;
    static const char frame[FLOW_FRAME];
    keypair_t key;
    keypair_generate (&key);
    link_profile_t profile = {.key = &key,
                              .domain = "lane",
                              .data = true,
                              .frame_max = (int64_t)2 * FLOW_FRAME,
                              .high_water = 256,
                              .affinity = ((1 << FLOWS) - 1) << 1};
    assert_int_equal (link_socket_threads (&profile), FLOWS);
    void *accepting = context_of (SERVER), *dialling = context_of (CLIENT);
    void *zap = zmq_socket (accepting, ZMQ_REP);
    link_socket_t server, clients[FLOWS];
    char endpoint[64];
    assert_int_equal (zmq_bind (zap, "inproc://zeromq.zap.01"), 0);
    assert_int_equal (link_socket_server (&server, accepting, &profile, NULL), 0);
    assert_int_equal (zmq_bind (server.socket, "tcp://127.0.0.1:*"), 0);
    zmq_getsockopt (server.socket, ZMQ_LAST_ENDPOINT, endpoint, &(size_t){sizeof endpoint});

    for (; profile.flow < FLOWS; profile.flow++) {
        link_socket_t *client = &clients[profile.flow];
        assert_int_equal (link_socket_client (client, dialling, &profile, &key.public_key, NULL),
                          0);
        assert_int_equal (zmq_connect (client->socket, endpoint), 0);
        admit_one (zap);
    }
    for (int i = 0; i < FLOWS * FLOW_FRAMES; i++) {
        assert_int_equal (zmq_send (clients[i % FLOWS].socket, frame, sizeof frame, 0), FLOW_FRAME);
        receive_frame (&server);
    }
    assert_spread (SERVER);
    assert_spread (CLIENT);

    for (int i = 0; i < FLOWS; i++)
        link_socket_close (&clients[i]);
    link_socket_close (&server);
    zmq_close (zap);
    zmq_ctx_term (dialling);
    zmq_ctx_term (accepting);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (a_stalled_client_survives_the_end_of_its_server,
                                         connect_pair, close_pair),
        cmocka_unit_test_setup_teardown (a_stalled_server_survives_the_end_of_a_client,
                                         connect_pair, close_pair),
        cmocka_unit_test_setup_teardown (a_client_ends_a_connection_with_a_damaged_frame,
                                         connect_pair, close_pair),
        cmocka_unit_test_setup_teardown (a_server_ends_a_connection_with_a_damaged_frame,
                                         connect_pair, close_pair),
        cmocka_unit_test (flows_use_all_data_threads_on_both_sides),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
