/*  A connection is replaced only when another one has passed its handshake. Only then is a hello
    sent, because the newest connection counts on the other side. */
#include "transport/link/link_dial.h"

#include "transport/link/link_flows.h"

#include <stdio.h>

enum {
    AGAIN_MS = 200,
    AGAIN_MAX = 50, /* calls of dial_again with that pause */
    AGAIN_LATER_MS = 5000,
    REPORT_MS = 2000,
    ENDED_STALL_MS = 7000, /* the peer may end a connection before it counts as stalled here */
    SMALL_MS = 1800000     /* after a connection of this age, large segments get another chance */
};

/*  ---- the connection -------------------------------------------------------- */

static void close_socket (link_t *self, dial_t *dial)
{
    if (dial->socket.socket) {
        link_budget_forget_socket (self->budget, dial->socket.fd, &dial->socket.rounds);
        context_poll (self->ctx, dial->socket.socket, -1, 0, NULL);
        context_poll (self->ctx, dial->socket.monitor, -1, 0, NULL);
        link_socket_close (&dial->socket);
    }
    dial->stalled = false;
    dial->retry_ms = 0;
    peer_close_connection (self, dial->peer, dial->connection);
}

static void use_winner (link_t *self, dial_t *dial, const way_t *winner)
{
    connection_t *connection = dial->connection;
    link_socket_t *socket = &dial->socket;
    if (socket->socket)
        receive_client (self, self->ctx, socket->socket, -1, POLLIN);
    if (dial->stalled && socket->socket) /* what waits in it would only disturb */
        zmq_setsockopt (socket->socket, ZMQ_LINGER, &(int){0}, sizeof (int));
    race_stop (self, dial); /* a message of the old connection may have started another race */
    close_socket (self, dial);
    *socket = winner->socket;
    dial->way = winner->name;
    dial->won_ns = context_now (self->ctx);
    connection->fd = socket->fd;
    connection->credential = dial->credentials.items[winner->candidate];
    connection->watch = (connection_watch_t){.small_segments = dial->small_segments};
    snprintf (connection->address, sizeof connection->address, "%s",
              *dial->way.address ? dial->way.address : dial->way.endpoint);
    link_budget_watch (self->budget, socket->fd, &socket->rounds, connection_bytes_max (self));
    context_poll (self->ctx, socket->socket, -1, POLLIN | POLL_DRAINS, receive_client);
    context_poll (self->ctx, socket->monitor, -1, POLLIN | POLL_DRAINS, receive_client_events);
    flows_dial_offer (self, dial);
    connection_send_hello (self, dial->peer, connection, HELLO_FIRST);
}

void dial_attempt_events (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)fd, (void)events;
    link_t *self = state;
    way_t winner;
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        for (size_t i = 0; i < peer->dial->race.ways.count; i++) {
            way_t *way = &peer->dial->race.ways.items[i];
            if (way->socket.monitor != socket)
                continue;
            if (race_read_events (self, peer->dial, way, &winner))
                use_winner (self, peer->dial, &winner);
            return;
        }
}

static void plan_retry (link_t *self, dial_t *dial)
{
    /*  A door copies each byte, so it is worse than the port of the link. */
    bool is_best = dial->way.kind == WAY_DIRECT && !resolve_is_door (dial->way.endpoint);
    dial->retry_ms = is_best ? 0 : link_now_ms (self) + race_retry_ms (dial->retries);
}

/*  The MTU is mostly small near one of the ends. So if it is on the way to one master, it is likely
    to be on the way to all. */
static bool shares_path (const peer_t *a, const peer_t *b)
{
    return record_key_equal (&a->key, &b->key) ||
           (a->entry.role == ROLE_MASTER && b->entry.role == ROLE_MASTER);
}

/*  Other connections need not stall first, one after another. */
static void share_small_segments (link_t *self, const dial_t *dial)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (shares_path (peer, dial->peer) && !peer->dial->small_segments) {
            peer->dial->small_segments = true;
            race_start (self, peer->dial, 0);
        }
}

void dial_hello_received (link_t *self, peer_t *peer)
{
    dial_t *dial = peer->dial;
    dial->hello_us = (context_now (self->ctx) - dial->won_ns) / 1000;
    dial->agains = dial->retries = 0;
    dial->race.rounds = dial->race.misses = 0;
    plan_retry (self, dial);
    failures_end (dial);
    if (dial->small_segments)
        share_small_segments (self, dial);
    directory_report (self, dial, true);
}

/*  ---- connections that stall or end ----------------------------------------------- */

/*  Decides whether the next connection needs small segments. */
static void learn_from_stall (link_t *self, dial_t *dial)
{
    const stall_t *stall = &dial->connection->watch.stall;
    bool is_mtu = stall_suggests_mtu (stall, dial->stalls);
    dial->stalls = stall_count_before (stall, dial->stalls) + 1;
    if (dial->small_segments || !is_mtu)
        return;
    dial->small_segments = true;
    log_warning (context_log (self->ctx),
                 "large packets seem to be lost on the way to a peer; using small ones. Check the "
                 "MTU, and let ICMP pass the firewalls",
                 LOG_PEER (dial->peer), LOG_TEXT ("address", dial->connection->address));
}

void dial_stalled (link_t *self, dial_t *dial, const char *reason)
{
    if (dial->stalled)
        return;
    dial->stalled = true;
    log_info (context_log (self->ctx), "a connection has stalled; opening another one",
              LOG_PEER (dial->peer), LOG_TEXT ("address", dial->connection->address),
              LOG_TEXT ("reason", reason));
    if (stall_is_stalled (&dial->connection->watch.stall, ENDED_STALL_MS))
        learn_from_stall (self, dial);
    failures_note (self, dial, &dial->way, reason, false);
    directory_report (self, dial, true);
    race_start (self, dial, 0);
}

void dial_recovered (link_t *self, dial_t *dial)
{
    if (!dial->stalled)
        return;
    dial->stalled = false;
    dial->stalls = 0;
    dial->small_segments = dial->connection->watch.small_segments;
    race_stop (self, dial);
    failures_end (dial);
    directory_report (self, dial, true);
}

void dial_again (link_t *self, peer_t *peer)
{
    dial_t *dial = peer->dial;
    race_stop (self, dial);
    close_socket (self, dial);
    race_start (self, dial, dial->agains++ < AGAIN_MAX ? AGAIN_MS : AGAIN_LATER_MS);
}

void dial_renew (link_t *self, dial_t *dial)
{
    if (dial->socket.socket) /* nothing more may leave on it */
        zmq_setsockopt (dial->socket.socket, ZMQ_LINGER, &(int){0}, sizeof (int));
    race_stop (self, dial);
    close_socket (self, dial);
    dial->race.rounds = 0;
    race_start (self, dial, 0);
}

void dial_follow_credentials (link_t *self, dial_t *dial)
{
    const keyring_entry_t *entry = &dial->peer->entry;
    credentials_t credentials = keyring_entry_credentials (entry);
    if (credentials.count == dial->credentials.count &&
        !memcmp (credentials.items, dial->credentials.items, sizeof credentials.items))
        return;
    race_stop (self, dial); /* its attempts use the former list */
    dial->credentials = credentials;
    if (!dial->socket.socket || !keyring_entry_accepts (entry, &dial->connection->credential))
        dial_renew (self, dial);
    else if (dial->stalled)
        race_start (self, dial, 0);
}

bool dial_read_events (link_t *self, peer_t *peer, link_event_t *ret_end)
{
    (void)self;
    int value;
    while (link_socket_event (&peer->dial->socket, ret_end, &value))
        if (*ret_end != LINK_EVENT_OTHER)
            return true;
    return false;
}

static void end_connection (link_t *self, dial_t *dial, const char *reason)
{
    bool was_open = dial->connection->open;
    if (!dial->stalled && stall_is_stalled (&dial->connection->watch.stall, ENDED_STALL_MS))
        learn_from_stall (self, dial);
    else if (!dial->stalled)
        dial->stalls = 0;
    if (dial->connection->watch.small_segments && dial->connection->watch.stall.age_ms >= SMALL_MS)
        dial->small_segments = false;
    close_socket (self, dial);
    if (!was_open) {
        failures_note (self, dial, &dial->way, reason, false);
        failures_log (self, dial);
    }
    service_note_witness (self, dial->peer, WITNESS_UNREACHABLE);
    directory_report (self, dial, true);
    if (!dial->race.on || dial->race.once)
        race_start (self, dial,
                    race_pause_ms (dial->race.rounds, false, context_random (self->ctx)));
}

void dial_ended (link_t *self, peer_t *peer, link_event_t end)
{
    (void)end;
    if (peer->dial->socket.socket) /* else its last message has ended it */
        end_connection (self, peer->dial, "the connection was closed after the handshake");
}

/*  ---- timers and replies ------------------------------------------------------- */

void dial_tick (link_t *self, dial_t *dial)
{
    int64_t now_ms = link_now_ms (self);
    race_expire (self, dial);
    if (dial->socket.socket && !dial->connection->open &&
        now_ms - NS_TO_MS (dial->won_ns) >= HANDSHAKE_MS)
        end_connection (self, dial, "the peer did not answer in time");
    if (dial->retry_ms && now_ms >= dial->retry_ms) {
        dial->retries++;
        plan_retry (self, dial);
        race_start_once (self, dial, dial->way.kind > WAY_PROXY ? WAY_PROXY : WAY_DIRECT);
    }
    if (now_ms - dial->directory.reported_ms >= REPORT_MS - STALL_STEP_MS / 2)
        directory_report (self, dial, true);
}

void dial_timer (link_t *self, peer_t *peer, uint64_t timer)
{
    if (!peer->dial || peer->dial->race.timer != timer)
        return;
    peer->dial->race.timer = 0;
    race_step (self, peer->dial);
}

void dial_reply (link_t *self, const message_t *reply)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (flows_dial_take_reply (self, peer->dial, reply) ||
            race_take_reply (self, peer->dial, reply))
            return;
}

static void take_change (link_t *self, dial_t *dial, const record_strings_t *endpoints)
{
    endpoints_set (&dial->directory.endpoints, endpoints);
    dial->race.rounds = 0;
    dial->small_segments &= !endpoints->count; /* the peer may be in another network now */
    if (!dial->socket.socket || dial->stalled)
        race_start (self, dial, 0);
    else if (dial->way.kind != WAY_DIRECT)
        race_start_once (self, dial, WAY_DIRECT);
    else if (!endpoints_have (&dial->directory.endpoints, dial->way.endpoint))
        race_start_once (self, dial, WAY_DETOUR);
}

void dial_path_changed (link_t *self, const path_changed_t *changed)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (record_key_equal (&peer->key, &changed->node))
            take_change (self, peer->dial, &changed->endpoints);
}

/*  ---- start and stop ------------------------------------------------------------ */

static dial_t *upsert_dial (link_t *self, peer_t *peer)
{
    if (!peer->dial) {
        peer->dial = memory_new (sizeof *peer->dial);
        peer->dial->peer = peer;
        peer->dial->connection = &peer->out;
        peer->dial->socket.fd = -1;
        peer->dial->credentials = keyring_entry_credentials (&peer->entry);
        peer->dial->next = self->dialled;
        self->dialled = peer;
    }
    return peer->dial;
}

/*  An open connection stays: the next one uses the new endpoints. */
static void connect_now (link_t *self, dial_t *dial)
{
    dial->race.rounds = 0;
    if (!dial->socket.socket)
        race_start (self, dial, 0);
}

void dial_start (link_t *self, peer_t *peer, const record_strings_t *endpoints)
{
    dial_t *dial = upsert_dial (self, peer);
    endpoints_set (&dial->given, endpoints);
    failures_keep (dial, directory_endpoints (dial));
    connect_now (self, dial);
}

void dial_start_beside (link_t *self, peer_t *peer, const peer_t *first)
{
    dial_t *dial = upsert_dial (self, peer);
    dial->given = first->dial->given;
    dial->small_segments |= first->dial->small_segments;
    if (!dial->socket.socket)
        dial->way = first->dial->way;
    connect_now (self, dial);
}

void dial_stop (link_t *self, peer_t *peer)
{
    dial_t *dial = peer->dial;
    if (!dial)
        return;
    race_stop (self, dial);
    close_socket (self, dial);
    directory_report (self, dial, false);
    peer_t **at = &self->dialled;
    while (*at != peer)
        at = &(*at)->dial->next;
    *at = dial->next;
    array_free (&dial->failures);
    array_free (&dial->holders);
    free (dial);
    peer->dial = NULL;
}
