/*  link_socket - CURVE sockets of a link, with every option in place

    One place sets the whole profile, before bind and connect, and reads the
    socket's monitor. See docs on each option in link_socket.c; the figures come
    from measurements with libzmq 4.3.4.
*/
#pragma once

#include "runtime/array.h"
#include "transport/event_order.h"
#include "transport/identity.h"

typedef struct {
    const keypair_t *key;
    const char *domain; /* ZAP domain of the nodes that connect to this one */
    bool data;          /* large frames: libzmq's heartbeats would wait behind them */
    int64_t frame_max;  /* bytes; ZMQ_MAXMSGSIZE */
    int high_water;     /* frames that may wait to be sent; for data also to be read */
    uint64_t affinity;  /* a bit for each of libzmq's I/O threads that may serve it; 0: all */
    unsigned flow;      /* of a client: its number among the connections to that peer, from 0 */
} link_profile_t;

/*  Returns how many I/O threads encrypt for sockets with this profile: at least 1. */
unsigned link_socket_threads (const link_profile_t *profile);

typedef struct {
    void *socket;
    void *monitor;        /* PAIR: events of the socket's connections */
    uint64_t rounds;      /* how often it was read until nothing was left */
    int fd;               /* a client's: of its connection; -1: none yet */
    event_order_t *order; /* of a server with several I/O threads; else NULL */
    ARRAY (int) listeners; /* of a server, in the order of binding, once its events were read */
} link_socket_t;

/*  A ROUTER that takes only CURVE connections that ZAP lets in. libzmq gives each to the I/O thread
    with the fewest connections, but counts one only when its thread has run. So connections spread
    evenly only if they come one after another. */
int link_socket_server (link_socket_t *self, void *zmq, const link_profile_t *profile,
                        nexus_error_t *error);
/*  Binds a server with this key. With a listener other than -1, it takes over that descriptor instead
    of opening the port. Returns -1 with errno on failure. */
int link_socket_bind (link_socket_t *self, const char *endpoint, const keypair_t *key,
                      int listener);
/*  A DEALER for one connection to the node of that key; it never reconnects: its
    owner opens another one, to an address that was looked up again. Consecutive flows to a node
    get consecutive I/O threads. */
int link_socket_client (link_socket_t *self, void *zmq, const link_profile_t *profile,
                        const record_key_t *server, nexus_error_t *error);
void link_socket_close (link_socket_t *self);

typedef enum {
    LINK_EVENT_OTHER,
    LINK_EVENT_ACCEPTED,        /* value: descriptor */
    LINK_EVENT_CONNECTED,       /* the same, of a client */
    LINK_EVENT_CLOSED,          /* could not connect */
    LINK_EVENT_DISCONNECTED,    /* value: descriptor */
    LINK_EVENT_HANDSHAKE_DONE,  /* of a client: both keys are accepted */
    LINK_EVENT_REFUSED,         /* by ZAP; value: its status */
    LINK_EVENT_HANDSHAKE_FAILED /* the peer has closed the connection, or is silent */
} link_event_t;

/*  The next event; false if none is waiting. The end of a connection never comes before its
    start. */
bool link_socket_event (link_socket_t *self, link_event_t *ret_event, int *ret_value);
/*  For a server that has a message from the connection fd: if LINK_EVENT_ACCEPTED has not come for
    it yet, waits for a moment and returns true. Then read the events, and ask again. */
bool link_socket_await_accepted (link_socket_t *self, int fd);
