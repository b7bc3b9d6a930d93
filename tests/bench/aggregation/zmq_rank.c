/*  zmq_rank - a rank that only moves the bytes, with libzmq and CURVE: the limit without TLS flows

        zmq_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS PORT PORT

    An all-reduce must move the tensor once from each worker to the other. Here each half of the
    ranks does that: a rank sends its share to a process that stands for the other worker, and that
    confirms it. Nothing is summed or copied. Ranks 0 and 1 start these processes. Each process has
    an I/O thread for each core, and a rank has a connection for each thread. */
#include "tests/bench/aggregation/rounds.h"

#include <malloc.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>
#include <zmq.h>

enum {
    FRAME = 256 << 10,
    BATCH =
        8, /* frames that are confirmed together; two batches of a connection are on their way */
    FLOWS_MAX = 16
};

/*  From the manual of libzmq: it protects nothing here. All processes have the same key. */
static const char secret_key[] = "JTKVSB%%)wK0E.X)V>+}o?pNmC{O&4W4b!Ni{Lh6";
static char public_key[41];

static void need (bool done, const char *what)
{
    if (!done)
        rounds_fail (what, zmq_strerror (zmq_errno ()));
}

static size_t count_flows (void)
{
    cpu_set_t cores;
    need (!sched_getaffinity (0, sizeof cores, &cores), "sched_getaffinity");
    return CPU_COUNT (&cores) < FLOWS_MAX ? (size_t)CPU_COUNT (&cores) : FLOWS_MAX;
}

static void *context_new (void)
{
    void *context = zmq_ctx_new ();
    zmq_ctx_set (context, ZMQ_IO_THREADS, (int)count_flows ());
    return context;
}

/*  affinity 0 makes a server. */
static void *socket_new (void *context, const char *port, uint64_t affinity)
{
    char endpoint[64];
    int one = 1;
    void *socket = zmq_socket (context, affinity ? ZMQ_DEALER : ZMQ_ROUTER);
    snprintf (endpoint, sizeof endpoint, "tcp://127.0.0.1:%s", port);
    need (socket, "zmq_socket");
    need (!zmq_setsockopt (socket, ZMQ_AFFINITY, &affinity, sizeof affinity), "ZMQ_AFFINITY");
    if (affinity)
        need (!zmq_setsockopt (socket, ZMQ_CURVE_SERVERKEY, public_key, strlen (public_key)) &&
                  !zmq_setsockopt (socket, ZMQ_CURVE_PUBLICKEY, public_key, strlen (public_key)),
              "CURVE");
    else
        need (!zmq_setsockopt (socket, ZMQ_CURVE_SERVER, &one, sizeof one), "CURVE");
    need (!zmq_setsockopt (socket, ZMQ_CURVE_SECRETKEY, secret_key, strlen (secret_key)), "CURVE");
    need (!(affinity ? zmq_connect (socket, endpoint) : zmq_bind (socket, endpoint)), endpoint);
    return socket;
}

/*  Confirms each frame that is not full, until its parent ends. */
static void serve (const char *port)
{
    void *socket = socket_new (context_new (), port, 0);
    for (char route[8];;) {
        int size = zmq_recv (socket, route, sizeof route, 0);
        int received = zmq_recv (socket, route, 0, 0);
        need (size > 0 && received >= 0, "zmq_recv");
        if (received < FRAME)
            need (zmq_send (socket, route, (size_t)size, ZMQ_SNDMORE) >= 0 &&
                      zmq_send (socket, "", 0, 0) >= 0,
                  "zmq_send");
    }
}

static void await_confirmation (void *socket)
{
    char none;
    need (zmq_recv (socket, &none, 0, 0) >= 0, "zmq_recv");
}

/*  Sends at most BATCH frames, of which the last one is not full. Returns their bytes. */
static size_t send_batch (void *socket, char *data, size_t left)
{
    size_t sent = 0, size = FRAME;
    for (int i = 1; size == FRAME; i++, sent += size) {
        zmq_msg_t message;
        size = i < BATCH ? FRAME : FRAME - 1;
        size = left - sent < size ? left - sent : size;
        zmq_msg_init_data (&message, data + sent, size, NULL, NULL);
        need (zmq_msg_send (&message, socket, 0) >= 0, "zmq_msg_send");
    }
    return sent;
}

static void transfer (void **sockets, size_t flows, char *data, size_t bytes)
{
    size_t batches = 0, confirmed = 0;
    for (size_t sent = 0; sent < bytes; batches++) {
        if (batches - confirmed == 2 * flows)
            await_confirmation (sockets[confirmed++ % flows]);
        sent += send_batch (sockets[batches % flows], data + sent, bytes - sent);
    }
    while (confirmed < batches)
        await_confirmation (sockets[confirmed++ % flows]);
}

int main (int argc, char **argv)
{
    if (argc != ROUNDS_ARGUMENTS + 4)
        rounds_fail (argv[0], "wrong number of arguments");
    /* By default, malloc gives the memory of large frames back to the kernel each time: that takes
       longer than the encryption. */
    mallopt (M_MMAP_THRESHOLD, 32 << 20);
    mallopt (M_TRIM_THRESHOLD, 1 << 30);
    mallopt (M_TOP_PAD, 16 << 20);
    need (!zmq_curve_public (public_key, secret_key), "zmq_curve_public");
    unsigned rank = (unsigned)atoi (argv[ROUNDS_ARGUMENTS]);
    unsigned ranks = (unsigned)atoi (argv[ROUNDS_ARGUMENTS + 1]);
    char **ports = argv + ROUNDS_ARGUMENTS + 2;
    if (rank < 2 && fork () == 0) {
        prctl (PR_SET_PDEATHSIG, SIGKILL);
        serve (ports[rank]);
    }
    rounds_t *rounds = rounds_new (argc, argv, rank, ranks);
    size_t bytes = rounds_bytes (rounds), share = bytes / (ranks / 2), flows = count_flows ();
    float *data = malloc (bytes);
    if (!data)
        rounds_fail (argv[0], "out of memory");
    void *context = context_new (), *sockets[FLOWS_MAX];
    for (size_t i = 0; i < flows; i++) { /* one after another, so that the server spreads them */
        sockets[i] = socket_new (context, ports[1 - rank % 2], UINT64_C (1) << i);
        transfer (&sockets[i], 1, public_key, 1);
    }
    while (rounds_begin (rounds, data)) {
        transfer (sockets, flows, (char *)data + rank / 2 * share, share);
        rounds_end (rounds, NULL, 1);
    }
    _exit (0); /* libzmq would wait for its threads */
}
