/*  tls_rank - a rank that only moves the bytes, with TLS 1.3 and AES-128-GCM: the limit between two workers

        tls_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS

    An all-reduce must move the tensor once from each worker to the other. Here each half of the ranks does that: a rank
    encrypts its share from the tensor, and sends it over loopback to a thread that stands for the other worker. That
    thread decrypts it into a second tensor, and confirms it. Nothing is summed. The ranks together have at least one
    flow for each core. */
#include "tests/bench/aggregation/rounds.h"
#include "transport/connect/tls_psk.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PRIORITIES "NORMAL:-VERS-ALL:+VERS-TLS1.3:-CIPHER-ALL:+AES-128-GCM:+ECDHE-PSK"

enum { BATCH_BYTES = 256 << 10, FLOWS_MAX = 16 };

/*  One end of a flow. Its streams have buffers, so that a system call moves many records. */
typedef struct {
    gnutls_session_t tls;
    FILE *in, *out;
    char *data;
    size_t size;
    pthread_t thread;
    char buffers[2][BATCH_BYTES];
} end_t;

static void need (bool done, const char *what)
{
    if (!done)
        rounds_fail (what, strerror (errno));
}

static size_t need_tls (ssize_t result)
{
    if (result < 0)
        rounds_fail ("TLS", gnutls_strerror ((int)result));
    return (size_t)result;
}

static ssize_t push (void *context, const void *data, size_t size)
{
    const end_t *self = context;
    need (fwrite (data, 1, size, self->out) == size, "send");
    return (ssize_t)size;
}

static ssize_t pull (void *context, void *data, size_t size)
{
    const end_t *self = context;
    need (!fflush (self->out) && fread (data, 1, size, self->in) == size, "receive");
    return (ssize_t)size;
}

static void open_end (end_t *self, int fd, bool serves)
{
    nexus_error_t error;
    need (fd != -1 && !setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof (int)), "TCP");
    self->in = fdopen (fd, "r");
    self->out = fdopen (fd, "w");
    need (self->in && self->out && !setvbuf (self->in, self->buffers[0], _IOFBF, BATCH_BYTES) &&
              !setvbuf (self->out, self->buffers[1], _IOFBF, BATCH_BYTES),
          "fdopen");
    self->tls = tls_psk_new (&(record_key_t){{1}}, serves, &error); /* it protects nothing here */
    if (!self->tls)
        rounds_fail ("TLS", error.text);
    need_tls (gnutls_priority_set_direct (self->tls, PRIORITIES, NULL));
    gnutls_handshake_set_timeout (self->tls, 0);
    gnutls_transport_set_ptr (self->tls, self);
    gnutls_transport_set_push_function (self->tls, push);
    gnutls_transport_set_pull_function (self->tls, pull);
}

static void receive_all (const end_t *self, char *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t result = gnutls_record_recv (self->tls, data + done, size - done);
        done += result == GNUTLS_E_AGAIN ? 0 : need_tls (result); /* it has read a key update */
    }
}

static void *serve (void *context)
{
    const end_t *self = context;
    need_tls (gnutls_handshake (self->tls));
    do
        receive_all (self, self->data, self->size);
    while (need_tls (gnutls_record_send (self->tls, "", 1)));
    return NULL;
}

static void *transfer (void *context)
{
    const end_t *self = context;
    for (size_t done = 0; done < self->size;)
        done += need_tls (gnutls_record_send (self->tls, self->data + done, self->size - done));
    receive_all (self, &(char){0}, 1);
    return NULL;
}

static void open_flow (end_t *sender, end_t *receiver)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    struct sockaddr *any = (struct sockaddr *)&address;
    socklen_t size = sizeof address;
    int listener = socket (AF_INET, SOCK_STREAM, 0), fd = socket (AF_INET, SOCK_STREAM, 0);
    need (listener != -1 && fd != -1 && !bind (listener, any, size) && !listen (listener, 1) &&
              !getsockname (listener, any, &size) && !connect (fd, any, size),
          "connect");
    open_end (sender, fd, false);
    open_end (receiver, accept (listener, NULL, NULL), true);
    close (listener);
    need (!pthread_create (&receiver->thread, NULL, serve, receiver), "pthread_create");
    need_tls (gnutls_handshake (sender->tls));
}

static size_t count_flows (size_t ranks, size_t share)
{
    cpu_set_t cores;
    need (!sched_getaffinity (0, sizeof cores, &cores), "sched_getaffinity");
    size_t flows = share < BATCH_BYTES ? 1 : ((size_t)CPU_COUNT (&cores) + ranks - 1) / ranks;
    return flows < FLOWS_MAX ? flows : FLOWS_MAX;
}

int main (int argc, char **argv)
{
    static end_t senders[FLOWS_MAX], receivers[FLOWS_MAX];
    size_t ranks = argc == ROUNDS_ARGUMENTS + 2 ? strtoul (argv[argc - 1], NULL, 10) : 0;
    if (ranks < 2)
        rounds_fail ("usage", "tls_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS");
    size_t rank = strtoul (argv[ROUNDS_ARGUMENTS], NULL, 10);
    rounds_t *rounds = rounds_new (argc, argv, (unsigned)rank, (unsigned)ranks);
    size_t bytes = rounds_bytes (rounds), share = (bytes - 1) / (ranks / 2) + 1;
    size_t flows = count_flows (ranks, share);
    float *tensor = malloc (bytes);
    char *target = malloc (share);
    need (tensor && target, "malloc");
    for (size_t i = 0; i < flows; i++) {
        size_t first = share * i / flows;
        senders[i].size = receivers[i].size = share * (i + 1) / flows - first;
        senders[i].data = (char *)tensor + first;
        receivers[i].data = target + first;
        open_flow (&senders[i], &receivers[i]);
    }
    while (rounds_begin (rounds, tensor)) {
        for (size_t i = 1; i < flows; i++)
            need (!pthread_create (&senders[i].thread, NULL, transfer, &senders[i]),
                  "pthread_create");
        transfer (&senders[0]);
        for (size_t i = 1; i < flows; i++)
            pthread_join (senders[i].thread, NULL);
        rounds_end (rounds, NULL, 1);
    }
    if (memcmp (tensor, target, share) != 0)
        rounds_fail (argv[0], "the received bytes differ from the tensor");
    _exit (0); /* the receivers still wait in their streams */
}
