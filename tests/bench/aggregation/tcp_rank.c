/*  tcp_rank - two ranks that only exchange their tensors over one TCP connection: the bare link

        tcp_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK RANKS ADDRESS

    As many bytes cross the link as in an all-reduce. Nothing is encrypted or summed. Rank 0 listens
    at ADDRESS. */
#include "tests/bench/aggregation/rounds.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PORT = 7600 };

static void need (bool done, const char *what)
{
    if (!done)
        rounds_fail (what, strerror (errno));
}

static int connect_ranks (rounds_t *rounds, unsigned rank, const char *host)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons (PORT)};
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    need (fd != -1 && inet_pton (AF_INET, host, &address.sin_addr) == 1, "socket");
    if (rank == 0)
        need (!setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof (int)) &&
                  !bind (fd, (struct sockaddr *)&address, sizeof address) && !listen (fd, 1),
              "listen");
    rounds_meet (rounds);
    if (rank != 0) {
        need (!connect (fd, (struct sockaddr *)&address, sizeof address), "connect");
        return fd;
    }
    int accepted = accept (fd, NULL, NULL);
    need (accepted != -1, "accept");
    close (fd);
    return accepted;
}

static size_t moved (ssize_t result, const char *what)
{
    need (result > 0 || (result == -1 && errno == EAGAIN), what);
    return result > 0 ? (size_t)result : 0;
}

static void exchange (int fd, const char *out, char *in, size_t bytes)
{
    size_t sent = 0, received = 0;
    while (sent < bytes || received < bytes) {
        struct pollfd ready = {
            fd, (short)((sent < bytes ? POLLOUT : 0) | (received < bytes ? POLLIN : 0))};
        need (poll (&ready, 1, -1) == 1, "poll");
        if (sent < bytes)
            sent += moved (send (fd, out + sent, bytes - sent, MSG_DONTWAIT), "send");
        if (received < bytes)
            received += moved (recv (fd, in + received, bytes - received, MSG_DONTWAIT), "recv");
    }
}

int main (int argc, char **argv)
{
    if (argc != ROUNDS_ARGUMENTS + 3 || strcmp (argv[ROUNDS_ARGUMENTS + 1], "2") != 0)
        rounds_fail ("usage", "tcp_rank FILE BYTES ROUNDS REPEATS TOLERANCE RANK 2 ADDRESS");
    unsigned rank = strcmp (argv[ROUNDS_ARGUMENTS], "0") != 0;
    rounds_t *rounds = rounds_new (argc, argv, rank, 2);
    size_t bytes = rounds_bytes (rounds);
    float *out = malloc (bytes);
    char *in = malloc (bytes);
    need (out && in, "malloc");
    int fd = connect_ranks (rounds, rank, argv[ROUNDS_ARGUMENTS + 2]);
    while (rounds_begin (rounds, out)) {
        exchange (fd, (const char *)out, in, bytes);
        rounds_end (rounds, NULL, 1);
    }
    free (out);
    free (in);
    return 0;
}
