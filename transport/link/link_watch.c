/*  Each second, the kernel's counters of each connection are judged by stall.h. A connection that
    this node has opened is replaced when it stalls. A silent control connection is also ended, on
    both sides: its peer may be dead, and another process may wait to use its key. */
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"
#include "transport/origin.h"
#include "transport/tcp_state.h"

#include <netinet/tcp.h>
#include <sys/socket.h>

enum {
    REPORT_MS = 2000,
    USER_TIMEOUT_MS = 15000, /* ZMQ_TCP_MAXRT */
    USER_TIMEOUT_ROUND_TRIPS = 16
};

/*  TCP gives up when data is not acknowledged, or not accepted, for some time. That must be many
    round trips. On loopback it only means that a bridge waits for a slow network. */
static void adjust_user_timeout (connection_t *connection, bool loopback, int64_t round_trip_us)
{
    int timeout_ms = USER_TIMEOUT_MS;
    while (timeout_ms < USER_TIMEOUT_ROUND_TRIPS * round_trip_us / 1000)
        timeout_ms *= 2;
    int extra_ms = (loopback ? 0 : timeout_ms) - USER_TIMEOUT_MS;
    if (extra_ms == connection->watch.extra_timeout_ms)
        return;
    connection->watch.extra_timeout_ms = extra_ms;
    setsockopt (connection->fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &(int){USER_TIMEOUT_MS + extra_ms},
                sizeof (int));
}

/*  dial is NULL if the peer has opened the connection. Returns the socket that crosses the network,
    or -1 if the connection has ended. */
static int take_sample (connection_t *connection, const dial_t *dial)
{
    connection_watch_t *watch = &connection->watch;
    tcp_state_t own, wire;
    origin_t origin;
    if (!tcp_state_read (connection->fd, &own) || !origin_of (connection->fd, &origin))
        return -1;
    int wire_fd = origin.wire;
    if (!origin.bridged || !tcp_state_read (wire_fd, &wire)) {
        wire = own;
        wire_fd = connection->fd;
    }
    /*  A proxy or the host of a tunnel acknowledges bytes that may never arrive. */
    bool direct = !dial || dial->dialer.way.kind == WAY_DIRECT;
    /*  On a full link, the first flow may wait long for a retransmission while the others advance. If it
        is dead, they soon stop, because it carries their acknowledgements. */
    stall_sample_t sample = {
        .received = own.received + (connection->bundle ? connection->bundle->received : 0),
        .delivered = connection->acknowledged + (direct ? wire.acknowledged : watch->arrived),
        .segments = wire.segments,
        .waiting =
            dial && connection->sent != connection->acknowledged && (direct || watch->arrived),
        .gap = dial && watch->stall.silent_ms && tcp_state_has_gap (wire_fd),
        .is_blind = own.is_blind,
        .round_trip_us =
            direct || wire.round_trip_us > dial->hello_us ? wire.round_trip_us : dial->hello_us};
    stall_step (&watch->stall, &sample);
    watch->received = own.received;
    watch->bytes =
        own.received + own.acknowledged + (connection->bundle ? connection->bundle->bytes : 0);
    adjust_user_timeout (connection, origin.bridged || origin_is_local (&origin),
                         wire.round_trip_us);
    return wire_fd;
}

static void end_if_silent (const link_t *self, const connection_t *connection)
{
    if (!self->config->data &&
        stall_is_silent (&connection->watch.stall, STALL_PATIENCE_MS + STALL_STEP_MS))
        shutdown (connection->fd, SHUT_RDWR); /* libzmq then reports the end */
}

static void watch_dialled (link_t *self, dial_t *dial)
{
    const stall_t *stall = &dial->connection->watch.stall;
    /*  After the end of the connection, its descriptor may belong to another one. */
    receive_client_events (self, self->ctx, dial->socket.monitor, -1, POLLIN);
    int wire = dial->connection->open ? take_sample (dial->connection, dial) : -1;
    if (wire == -1)
        return;
    DIAL_STEP (self, dial->peer, DIAL_SAMPLE, .stall = stall,
               .lost_address = stall->silent_ms && tcp_state_has_lost_address (wire));
    end_if_silent (self, dial->connection);
}

void watch_peer (link_t *self, peer_t *peer)
{
    if (peer->in.open && take_sample (&peer->in, NULL) != -1)
        end_if_silent (self, &peer->in);
    if (!peer->dial)
        return;
    if (peer->out.open)
        watch_dialled (self, peer->dial);
    DIAL_STEP (self, peer, DIAL_TICK);
    if (link_now_ms (self) - peer->dial->directory.reported_ms >= REPORT_MS - STALL_STEP_MS / 2)
        directory_report (self, peer->dial, true);
}
