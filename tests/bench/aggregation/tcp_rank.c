/*  tcp_rank - two ranks that only exchange their tensors over plain TCP flows: the bare link

        tcp_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS ADDRESS FLOWS

    As many bytes cross the link as in an all-reduce. Nothing is encrypted, summed or put in order: a
    flow that has little left to send takes the next piece. Rank 0 listens at ADDRESS. */
#include "tests/bench/aggregation/rounds.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PORT = 7600, FLOWS_MAX = 64, UNSENT_BYTES = 256 << 10 };

static void need (bool done, const char *what)
{
    if (!done)
        rounds_fail (what, strerror (errno));
}

static int open_socket (void)
{
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    need (fd != -1, "socket");
    return fd;
}

static void connect_ranks (rounds_t *rounds, unsigned rank, const char *host, struct pollfd *flows,
                           size_t count)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons (PORT)};
    struct sockaddr *any = (struct sockaddr *)&address;
    int listener = open_socket (), unsent = UNSENT_BYTES / (int)count;
    need (inet_pton (AF_INET, host, &address.sin_addr) == 1, "address");
    if (rank == 0)
        need (!setsockopt (listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof (int)) &&
                  !bind (listener, any, sizeof address) && !listen (listener, FLOWS_MAX),
              "listen");
    rounds_meet (rounds);
    for (size_t i = 0; i < count; i++) {
        int fd = rank == 0 ? accept (listener, NULL, NULL) : open_socket ();
        need (fd != -1 && !fcntl (fd, F_SETFL, O_NONBLOCK) &&
                  (rank == 0 || !connect (fd, any, sizeof address) || errno == EINPROGRESS),
              "connect");
        setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof (int));
        setsockopt (fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent, sizeof unsent);
        flows[i].fd = fd;
    }
    close (listener);
}

static size_t moved (ssize_t result, const char *what)
{
    need (result > 0 || (result == -1 && errno == EAGAIN), what);
    return result > 0 ? (size_t)result : 0;
}

static void exchange (struct pollfd *flows, size_t count, const char *out, char *in, size_t bytes)
{
    size_t sent = 0, received = 0, piece = UNSENT_BYTES / count;
    while (sent < bytes || received < bytes) {
        for (size_t i = 0; i < count; i++)
            flows[i].events =
                (short)((sent < bytes ? POLLOUT : 0) | (received < bytes ? POLLIN : 0));
        need (poll (flows, count, -1) > 0, "poll");
        for (const struct pollfd *flow = flows; flow < flows + count; flow++) {
            size_t size = bytes - sent < piece ? bytes - sent : piece;
            if (size && flow->revents & ~POLLIN)
                sent += moved (send (flow->fd, out + sent, size, 0), "send");
            if (received < bytes && flow->revents & ~POLLOUT)
                received += moved (recv (flow->fd, in + received, bytes - received, 0), "recv");
        }
    }
}

int main (int argc, char **argv)
{
    size_t count = argc == ROUNDS_ARGUMENTS + 4 ? strtoul (argv[argc - 1], NULL, 10) : 0;
    if (!count || count > FLOWS_MAX || strcmp (argv[ROUNDS_ARGUMENTS + 1], "2") != 0)
        rounds_fail ("usage", "tcp_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK 2 ADDRESS FLOWS");
    unsigned rank = strcmp (argv[ROUNDS_ARGUMENTS], "0") != 0;
    rounds_t *rounds = rounds_new (argc, argv, rank, 2);
    size_t bytes = rounds_bytes (rounds);
    float *out = malloc (bytes);
    char *in = malloc (bytes);
    need (out && in, "malloc");
    struct pollfd flows[FLOWS_MAX];
    connect_ranks (rounds, rank, argv[ROUNDS_ARGUMENTS + 2], flows, count);
    while (rounds_begin (rounds, out)) {
        exchange (flows, count, (const char *)out, in, bytes);
        rounds_end (rounds, NULL, 1);
    }
    free (out);
    free (in);
    return 0;
}
