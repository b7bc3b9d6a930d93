/*  site_choice - finds the site of a worker that joins without one */
#include "cli/worker/site_choice.h"

#include "actors/protocol/tables/site.h"
#include "transport/tcp_state.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

enum { TRIES = 2, WAIT_MS = 50 };

/*  Returns a descriptor that is connecting, or -1. */
static int begin_connect (const neighbour_t *neighbour)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    char port[16];
    int fd = -1;
    snprintf (port, sizeof (port), "%u", (unsigned)neighbour->port);
    if (getaddrinfo (neighbour->host, port, &hints, &found))
        return -1;
    for (const struct addrinfo *at = found; at && fd == -1; at = at->ai_next) {
        fd = socket (at->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
        if (fd != -1 && connect (fd, at->ai_addr, at->ai_addrlen) == -1 && errno != EINPROGRESS) {
            close (fd);
            fd = -1;
        }
    }
    freeaddrinfo (found);
    return fd;
}

/*  Closes the descriptor. Returns the round trip as the kernel has measured it, so that a busy machine
    does not seem far; SITE_NEAR_US if there is no connection. */
static int64_t end_connect (int fd)
{
    struct sockaddr_storage peer;
    socklen_t size = sizeof (peer);
    tcp_state_t state;
    if (fd == -1)
        return SITE_NEAR_US;
    bool connected =
        getpeername (fd, (struct sockaddr *)&peer, &size) == 0 && tcp_state_read (fd, &state);
    close (fd);
    return connected ? state.base_us : SITE_NEAR_US;
}

const char *site_choose (const site_hint_t *hint)
{
    size_t count =
        hint->neighbours.count < NEIGHBOURS_MAX ? hint->neighbours.count : NEIGHBOURS_MAX;
    size_t first = count;
    int fds[NEIGHBOURS_MAX];
    /*  The first packets of a connection may wait for ARP. */
    for (int try = 0; try < TRIES && first > 0; try++) {
        size_t tested = first;
        for (size_t i = 0; i < tested; i++)
            fds[i] = begin_connect (&hint->neighbours.items[i]);
        poll (NULL, 0, WAIT_MS);
        for (size_t i = tested; i > 0; i--)
            if (end_connect (fds[i - 1]) < SITE_NEAR_US)
                first = i - 1;
    }
    return first < count ? hint->neighbours.items[first].site : hint->site;
}
