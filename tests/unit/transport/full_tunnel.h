/*  full_tunnel - opens a tunnel on a node of this process, and keeps it full; for tests and benches */
#pragma once

#include "runtime/runtime.h"
#include "transport/door/tunnel_host.h"

#include <arpa/inet.h>
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

static inline int connect_to (const char *host, uint16_t port)
{
    struct sockaddr_in to = {
        .sin_family = AF_INET, .sin_port = htons (port), .sin_addr = {inet_addr (host)}};
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int rc = connect (fd, (struct sockaddr *)&to, sizeof to);
    assert (rc == 0);
    return fd;
}

/*  Does what a master and two workers do. The node's door is at host and port. */
static inline void open_both_ends (runtime_t *runtime, const char *host, uint16_t port,
                                   int ret_fds[2])
{
    record_key_t tickets[2];
    nexus_error_t error;
    address_t tunnels = address_local ("tunnels", 0);
    bool fine = getrandom (tickets, sizeof tickets, 0) == sizeof tickets;
    tunnel_expect_t expect = {
        .job_id = "job", .caller_ticket = tickets[0], .callee_ticket = tickets[1]};
    message_t *reply =
        runtime_call (runtime, &tunnels, &tunnel_expect_record, &expect, 30000, &error);
    assert (reply);
    message_release (&reply);
    for (int i = 0; i < 2; i++) {
        ret_fds[i] = connect_to (host, port);
        fine &= send (ret_fds[i], TUNNEL_MAGIC, 4, MSG_MORE) == 4 &&
                send (ret_fds[i], tickets[i].bytes, 32, 0) == 32;
    }
    for (int i = 0; i < 2; i++) {
        uint8_t byte = 0;
        fine &= recv (ret_fds[i], &byte, 1, 0) == 1 && byte == TUNNEL_JOINED;
    }
    assert (fine);
}

/*  Two threads that send from fds[0] to fds[1], as fast as they can. */
typedef struct {
    int fds[2];
    pthread_t sender, receiver;
    _Atomic uint64_t received; /* bytes */
} flood_t;

static inline void *flood_send (void *arg)
{
    static const char data[1 << 16];
    const flood_t *self = arg;
    while (send (self->fds[0], data, sizeof data, MSG_NOSIGNAL) > 0)
        continue;
    return NULL;
}

static inline void *flood_receive (void *arg)
{
    char data[1 << 16];
    flood_t *self = arg;
    for (ssize_t size; (size = recv (self->fds[1], data, sizeof data, 0)) > 0;)
        self->received += (uint64_t)size;
    return NULL;
}

static inline void flood_start (flood_t *self)
{
    pthread_create (&self->sender, NULL, flood_send, self);
    pthread_create (&self->receiver, NULL, flood_receive, self);
}

/*  Closes the sockets. */
static inline void flood_stop (flood_t *self)
{
    shutdown (self->fds[0], SHUT_RDWR);
    shutdown (self->fds[1], SHUT_RDWR);
    pthread_join (self->sender, NULL);
    pthread_join (self->receiver, NULL);
    close (self->fds[0]);
    close (self->fds[1]);
}
