/*  detour_leg - opens a connection from this worker to the host of a tunnel, or to a peer's lane

    A host may have several addresses. A leg connects to all of them through the connector, but shows
    its ticket at only one at a time, because a ticket has one use.

    The legs of a tunnel always have small segments, for 1 % more bytes. If one leg lost large packets,
    the host would hide from the other end what kind of stall that is.
*/
#pragma once

#include "runtime/array.h"
#include "transport/connect/connector.h"
#include "transport/paths/detour_policy.h"
#include "transport/connect/host_port.h"
#include "transport/origin.h"

#define LEG_CONNECTOR "detour.connect"
enum { LEG_READY_MAX = 64 };

/*  The sockets for which the legs of one actor wait. */
typedef struct {
    context_t *ctx;
    int epoll_fd;
    int ready[LEG_READY_MAX];
    size_t ready_count;
} leg_poll_t;

void leg_poll_watch (leg_poll_t *self, int fd, uint32_t events);
void leg_poll_forget (leg_poll_t *self, int fd);
/*  Forgets and closes *fd_p, which becomes -1. Accepts -1. */
void leg_poll_close (leg_poll_t *self, int *fd_p);
/*  Finds the sockets that have an event now. */
void leg_poll_update (leg_poll_t *self);
bool leg_poll_is_ready (const leg_poll_t *self, int fd);

typedef struct {
    char address[HOST_PORT_TEXT_SIZE];
    bool direct; /* without a proxy */
} leg_door_t;

typedef struct {
    leg_door_t door;
    uint64_t request; /* to the connector; 0: it has replied */
    int fd;
    origin_t origin;
    bool waits; /* for the first byte */
} leg_socket_t;

typedef struct {
    record_key_t ticket; /* zero: the other end is a lane */
    bool flow;           /* it is for a further flow */
    leg_door_t door;     /* the one that works. If it is set before, no other one is tried. */
    ARRAY (leg_socket_t) sockets;
    int64_t next_ns; /* when the ticket is shown at one more address */
    int fd;          /* the socket that works; else -1 */
    origin_t origin;
    char failures[301];
} leg_t;

leg_t leg_make (const record_key_t *ticket);
/*  Closes all sockets of the leg. It keeps its failures. */
void leg_close (leg_t *self, leg_poll_t *poll);

void leg_connect (leg_t *self, leg_poll_t *poll, const connect_open_t *open);
/*  Connects to each door of a host; if a proxy applies, both with it and without it. */
void leg_connect_all (leg_t *self, leg_poll_t *poll, const record_strings_t *endpoints);
/*  Returns false if the reply is not for this leg. */
bool leg_take_reply (leg_t *self, const message_t *reply);
/*  Goes on. It works when the host has joined both ends, or the lane has begun its greeting. From then
    on, fd is watched. */
detour_outcome_t leg_step (leg_t *self, leg_poll_t *poll);

/*  Reads tcp://HOST:PORT. Returns false if it is malformed. */
bool leg_parse (const char *endpoint, host_port_t *ret_server);

enum { LEG_NOTHING = -1, LEG_ENDED = -2 };
/*  Returns the next byte of a socket. Consumes it only if it is `expected`. */
int leg_read (const leg_poll_t *poll, int fd, int expected);
bool leg_write (int fd, const void *data, size_t size);
