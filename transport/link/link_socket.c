#include "transport/link/link_socket.h"

#include "runtime/memory.h"

#include <assert.h>
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <zmq.h>

/*  A draft option that every libzmq since 4.3 honours by number: without it a
    server with no ZAP handler (not started yet, or dead) lets any key in. */
#ifndef ZMQ_ZAP_ENFORCE_DOMAIN
#define ZMQ_ZAP_ENFORCE_DOMAIN 93
#endif

static bool set_int (void *socket, int option, int value)
{
    return zmq_setsockopt (socket, option, &value, sizeof value) == 0;
}

unsigned link_socket_threads (const link_profile_t *profile)
{
    return profile->affinity ? (unsigned)__builtin_popcountll (profile->affinity) : 1;
}

/*  Left to itself, libzmq gives all connections that are opened at once to one thread. The key
    keeps the first flows to different peers apart. */
static uint64_t thread_of_flow (const link_profile_t *profile, const record_key_t *server)
{
    uint64_t threads = profile->affinity;
    for (unsigned i = (server->bytes[0] + profile->flow) % link_socket_threads (profile); i; i--)
        threads &= threads - 1;
    return threads & -threads;
}

static bool set_key (void *socket, const keypair_t *key)
{
    return zmq_setsockopt (socket, ZMQ_CURVE_SECRETKEY, key->secret_key.bytes, 32) == 0 &&
           zmq_setsockopt (socket, ZMQ_CURVE_PUBLICKEY, key->public_key.bytes, 32) == 0;
}

static bool set_common (void *socket, const link_profile_t *profile, uint64_t affinity)
{
    /*  For each frame, CURVE allocates twice its size to send it, and once to receive it. */
    if (profile->data)
        memory_keep_freed ();
    return set_key (socket, profile->key) &&
           /*  Before any handshake a header of 9 bytes could claim 4 GiB. */
           zmq_setsockopt (socket, ZMQ_MAXMSGSIZE, &profile->frame_max, sizeof (int64_t)) == 0 &&
           zmq_setsockopt (socket, ZMQ_AFFINITY, &affinity, sizeof affinity) == 0 &&
           set_int (socket, ZMQ_SNDHWM, profile->high_water) &&
           set_int (socket, ZMQ_LINGER, 1000) && set_int (socket, ZMQ_IPV6, 1) &&
           /*  A handshake takes four round trips, and full home uplinks reach 5 s for each. */
           set_int (socket, ZMQ_HANDSHAKE_IVL, 30000) &&
           /*  Keepalive alone misses a dead peer while data is queued. */
           set_int (socket, ZMQ_TCP_MAXRT, 15000);
}

/*  Something is sent every few seconds: that finds a dead peer and keeps NAT entries alive.

    libzmq ends a connection on which no whole message has arrived within its timeout. Over a slow
    link a large frame takes longer than any sensible timeout. So the link watches the bytes
    (link_watch.c), and link_anonymous limits the connections without a hello. There is no timeout:
    to cancel one, libzmq searches the timers of all connections, after each heartbeat.

    A socket with heartbeats has no receive mark: libzmq aborts if a heartbeat is due on a
    connection that has ended while its queue was full (zeromq/libzmq#4364, still in 4.3.5). Credit
    and link_budget limit that queue. */
static bool set_heartbeat (void *socket, const link_profile_t *profile)
{
    if (profile->data)
        return set_int (socket, ZMQ_RCVHWM, profile->high_water) &&
               set_int (socket, ZMQ_TCP_KEEPALIVE, 1) &&
               set_int (socket, ZMQ_TCP_KEEPALIVE_IDLE, 10) &&
               set_int (socket, ZMQ_TCP_KEEPALIVE_INTVL, 5) &&
               set_int (socket, ZMQ_TCP_KEEPALIVE_CNT, 3);
    return set_int (socket, ZMQ_RCVHWM, 0) && set_int (socket, ZMQ_HEARTBEAT_IVL, 2000) &&
           set_int (socket, ZMQ_HEARTBEAT_TIMEOUT, 0);
}

static bool set_server (void *socket, const link_profile_t *profile)
{
    return set_int (socket, ZMQ_CURVE_SERVER, 1) &&
           zmq_setsockopt (socket, ZMQ_ZAP_DOMAIN, profile->domain, strlen (profile->domain)) ==
               0 &&
           set_int (socket, ZMQ_ZAP_ENFORCE_DOMAIN, 1) &&
           /*  An unknown route is an error that we see, not a silent loss. */
           set_int (socket, ZMQ_ROUTER_MANDATORY, 1) &&
           /*  A second connection can't take over the first one's routing id. */
           set_int (socket, ZMQ_ROUTER_HANDOVER, 0);
}

static bool set_client (void *socket, const record_key_t *server)
{
    return zmq_setsockopt (socket, ZMQ_CURVE_SERVERKEY, server->bytes, 32) == 0 &&
           set_int (socket, ZMQ_RECONNECT_IVL, -1) && set_int (socket, ZMQ_CONNECT_TIMEOUT, 10000);
}

/*  ZMQ_EVENT_HANDSHAKE_FAILED_PROTOCOL is left out. libzmq (up to 4.3.5) also sends it for a damaged
    frame, and that changes errno to EAGAIN. libzmq then assumes that its queue is full: it keeps the
    connection, but never reads it again. */
static int open_monitor (link_socket_t *self, void *zmq, int type)
{
    static _Atomic uint64_t counter;
    char endpoint[64];
    snprintf (endpoint, sizeof endpoint, "inproc://nexus.monitor.%llu",
              (unsigned long long)atomic_fetch_add (&counter, 1));
    int events = ZMQ_EVENT_ACCEPTED | ZMQ_EVENT_CONNECTED | ZMQ_EVENT_CLOSED |
                 ZMQ_EVENT_DISCONNECTED | ZMQ_EVENT_CONNECT_RETRIED |
                 ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL | ZMQ_EVENT_HANDSHAKE_FAILED_AUTH |
                 (type == ZMQ_DEALER ? ZMQ_EVENT_HANDSHAKE_SUCCEEDED : ZMQ_EVENT_LISTENING);
    if (zmq_socket_monitor (self->socket, endpoint, events) == -1)
        return -1;
    self->monitor = zmq_socket (zmq, ZMQ_PAIR);
    if (!self->monitor)
        return -1;
    set_int (self->monitor, ZMQ_LINGER, 0);
    /*  libzmq's I/O thread sends events and waits while it can't: it must always be able to. */
    set_int (self->monitor, ZMQ_RCVHWM, 0);
    return zmq_connect (self->monitor, endpoint);
}

static int open_socket (link_socket_t *self, void *zmq, int type, nexus_error_t *error)
{
    *self = (link_socket_t){.fd = -1};
    self->socket = zmq_socket (zmq, type);
    if (self->socket && open_monitor (self, zmq, type) == 0)
        return 0;
    nexus_error_set (error, NEXUS_EXHAUSTED, "can't open a socket: %s", zmq_strerror (errno));
    link_socket_close (self);
    return -1;
}

/*  Options of ours on a socket of ours: only a libzmq without CURVE refuses them. */
static int refused (link_socket_t *self, nexus_error_t *error)
{
    nexus_error_set (error, NEXUS_INVALID,
                     "libzmq refused a socket option: %s (it must be built with CURVE)",
                     zmq_strerror (errno));
    link_socket_close (self);
    return -1;
}

int link_socket_server (link_socket_t *self, void *zmq, const link_profile_t *profile,
                        nexus_error_t *error)
{
    assert (*profile->domain);
    if (open_socket (self, zmq, ZMQ_ROUTER, error) == -1)
        return -1;
    if (!set_common (self->socket, profile, profile->affinity) ||
        !set_heartbeat (self->socket, profile) || !set_server (self->socket, profile))
        return refused (self, error);
    if (link_socket_threads (profile) > 1)
        self->order = event_order_new ();
    return 0;
}

/*  libzmq copies the options of the socket for each endpoint, when it binds that. */
int link_socket_bind (link_socket_t *self, const char *endpoint, const keypair_t *key, int listener)
{
    /*  A door connects for many peers at once, and libzmq's default is 100. */
    if (!set_int (self->socket, ZMQ_BACKLOG, SOMAXCONN) || !set_key (self->socket, key) ||
        !set_int (self->socket, ZMQ_USE_FD, listener))
        return -1;
    return zmq_bind (self->socket, endpoint);
}

int link_socket_client (link_socket_t *self, void *zmq, const link_profile_t *profile,
                        const record_key_t *server, nexus_error_t *error)
{
    if (open_socket (self, zmq, ZMQ_DEALER, error) == -1)
        return -1;
    if (!set_common (self->socket, profile, thread_of_flow (profile, server)) ||
        !set_heartbeat (self->socket, profile) || !set_client (self->socket, server))
        return refused (self, error);
    return 0;
}

/*  The monitor is stopped before its reader goes: an event without a reader would hold the I/O
    thread, and with it the node, for ever. */
void link_socket_close (link_socket_t *self)
{
    if (self->socket)
        zmq_socket_monitor (self->socket, NULL, 0);
    if (self->monitor)
        zmq_close (self->monitor);
    if (self->socket)
        zmq_close (self->socket);
    event_order_destroy (&self->order);
    array_free (&self->listeners);
    *self = (link_socket_t){.fd = -1};
}

static link_event_t translate (unsigned event)
{
    switch (event) {
    case ZMQ_EVENT_ACCEPTED:
        return LINK_EVENT_ACCEPTED;
    case ZMQ_EVENT_CONNECTED:
        return LINK_EVENT_CONNECTED;
    case ZMQ_EVENT_CLOSED:
    case ZMQ_EVENT_CONNECT_RETRIED:
        return LINK_EVENT_CLOSED;
    case ZMQ_EVENT_DISCONNECTED:
        return LINK_EVENT_DISCONNECTED;
    case ZMQ_EVENT_HANDSHAKE_SUCCEEDED:
        return LINK_EVENT_HANDSHAKE_DONE;
    case ZMQ_EVENT_HANDSHAKE_FAILED_AUTH:
        return LINK_EVENT_REFUSED;
    case ZMQ_EVENT_HANDSHAKE_FAILED_NO_DETAIL:
        return LINK_EVENT_HANDSHAKE_FAILED;
    default:
        return LINK_EVENT_OTHER;
    }
}

/*  A monitor's message: event (16 bits) and value (32 bits) in host order, then
    the endpoint in a second frame. */
static bool read_event (link_socket_t *self, uint16_t *ret_event, int32_t *ret_value)
{
    bool found = false, more = true;
    while (more) {
        zmq_msg_t part;
        zmq_msg_init (&part);
        if (zmq_msg_recv (&part, self->monitor, ZMQ_DONTWAIT) == -1) {
            zmq_msg_close (&part);
            return found;
        }
        if (!found && zmq_msg_size (&part) == 6) {
            memcpy (ret_event, zmq_msg_data (&part), sizeof *ret_event);
            memcpy (ret_value, (const char *)zmq_msg_data (&part) + 2, sizeof *ret_value);
            found = true;
        }
        more = zmq_msg_more (&part);
        zmq_msg_close (&part);
    }
    return found;
}

/*  Returns whether the owner of the socket gets the event. */
static bool passes (event_order_t *order, uint16_t event, int fd)
{
    if (!order)
        return event != ZMQ_EVENT_LISTENING;
    switch (event) {
    case ZMQ_EVENT_LISTENING:
        event_order_listening (order, fd);
        return false;
    case ZMQ_EVENT_ACCEPTED:
        return event_order_accepted (order, fd);
    case ZMQ_EVENT_DISCONNECTED:
        return event_order_ended (order, fd);
    default:
        return true;
    }
}

bool link_socket_event (link_socket_t *self, link_event_t *ret_event, int *ret_value)
{
    uint16_t event = 0;
    int32_t value = 0;
    while (read_event (self, &event, &value)) {
        if (event == ZMQ_EVENT_LISTENING)
            *array_add (&self->listeners) = value;
        if (passes (self->order, event, value)) {
            *ret_event = translate (event);
            *ret_value = value;
            return true;
        }
    }
    return false;
}

bool link_socket_await_accepted (link_socket_t *self, int fd)
{
    if (!self->order || !event_order_is_due (self->order, fd))
        return false;
    zmq_poll (&(zmq_pollitem_t){self->monitor, 0, ZMQ_POLLIN, 0}, 1, 1);
    return true;
}
