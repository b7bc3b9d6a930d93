/*  door_node - a node with a door and a host of tunnels, and clients on loopback */
#pragma once

#include "tests/unit/link_node.h"
#include "transport/door/door.h"
#include "transport/listener.h"
#include "transport/door/tunnel_host.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>

#include <cmocka.h>

enum { PATIENCE_MS = 30000, SOCKETS_MAX = 600 };

typedef struct {
    node_t node;
    door_args_t door_args;
    tunnel_host_args_t tunnel_args;
    zactor_t *door, *tunnels;
    uint16_t port;
    int sockets[SOCKETS_MAX]; /* of the clients; closed at the end */
    size_t socket_count;
} door_node_t;

static inline door_node_t *door_node_new (bool api, tunnel_host_args_t tunnels)
{
    nexus_error_t error;
    door_node_t *self = calloc (1, sizeof *self);
    node_init (&self->node, "host", "tcp://127.0.0.1:*");
    node_start (&self->node);
    self->door_args = (door_args_t){
        .listen_fd = listener_open (&(listener_config_t){.bind = "127.0.0.1"}, &self->port, &error),
        .link = "link",
        .tunnels = "tunnels",
        .api = api};
    assert_true (self->door_args.listen_fd >= 0);
    self->tunnel_args = tunnels;
    self->tunnels = node_host (&self->node, &tunnel_host_behaviour, "tunnels", &self->tunnel_args);
    self->door = node_host (&self->node, &door_behaviour, "door", &self->door_args);
    return self;
}

static inline void door_node_destroy (door_node_t *self)
{
    zactor_destroy (&self->door);
    zactor_destroy (&self->tunnels);
    node_free (&self->node);
    close (self->door_args.listen_fd);
    for (size_t i = 0; i < self->socket_count; i++)
        close (self->sockets[i]);
    free (self);
}

static inline void put (int fd, const void *data, size_t size)
{
    assert_int_equal (send (fd, data, size, MSG_NOSIGNAL), size);
}

/*  Connects to the door from an address of 127.0.0.0/8, and sends the bytes. */
static inline int knock (door_node_t *self, const char *from, const void *data, size_t size)
{
    const int yes = 1;
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr = {inet_addr (from)}};
    struct sockaddr_in door = {.sin_family = AF_INET,
                               .sin_port = htons (self->port),
                               .sin_addr = {htonl (INADDR_LOOPBACK)}};
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    assert_true (fd >= 0 && self->socket_count < SOCKETS_MAX);
    self->sockets[self->socket_count++] = fd;
    setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    assert_int_equal (bind (fd, (struct sockaddr *)&own, sizeof own), 0);
    assert_int_equal (connect (fd, (struct sockaddr *)&door, sizeof door), 0);
    put (fd, data, size);
    return fd;
}

/*  Waits for the next byte. Returns -1 if the connection ends first. */
static inline int next_byte (int fd)
{
    uint8_t byte;
    assert_int_equal (poll (&(struct pollfd){.fd = fd, .events = POLLIN}, 1, PATIENCE_MS), 1);
    return recv (fd, &byte, 1, 0) == 1 ? byte : -1;
}

/*  Returns whether the connection is open, and nothing has arrived on it. */
static inline bool is_quiet (int fd)
{
    return poll (&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 0) == 0;
}

static inline double counter (door_node_t *self, const char *name, const char *labels)
{
    return metric_value (metrics_counter (runtime_metrics (self->node.runtime), name, "", labels));
}
