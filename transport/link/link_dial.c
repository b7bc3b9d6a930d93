#include "transport/link/link_dial.h"

#include "transport/link/link_flows.h"

#include <stdio.h>

/*  ---- actions ----------------------------------------------------------------- */

static void tell_dialer (link_t *self, dial_t *dial, const dial_event_t *event)
{
    bool permitted = peer_is_permitted (self, dial->peer);
    dial_facts_t facts = {.now_ms = link_now_ms (self),
                          .random = context_random (self->ctx),
                          .credentials = dial->credentials.count,
                          .is_master = dial->peer->entry.role == ROLE_MASTER,
                          .permitted = permitted,
                          .open = dial->connection->open};
    dialer_step (&dial->dialer, &facts, event);
}

static dial_event_t event_of (const way_t *way, attempt_t attempt)
{
    return (dial_event_t){.kind = DIAL_ATTEMPT,
                          .way = &way->name,
                          .connected = way->state == WAY_HANDSHAKE,
                          .end = attempt.end,
                          .text = attempt.reason};
}

static void try_way (link_t *self, dial_t *dial, const dial_action_t *action)
{
    way_t *way = array_add (&dial->attempts);
    *way = (way_t){.name = action->way, .candidate = action->credential, .socket.fd = -1};
    dial_event_t event = event_of (way, attempt_start (self, dial, way));
    if (event.end != ATTEMPT_RUNS)
        tell_dialer (self, dial, &event);
}

static void cancel (link_t *self, dial_t *dial, const way_name_t *name)
{
    size_t i = 0;
    while (!way_name_equal (&dial->attempts.items[i].name, name))
        i++;
    attempt_close (self, &dial->attempts.items[i]);
    array_remove (&dial->attempts, i);
}

static void explain (link_t *self, dial_t *dial, const way_name_t *name)
{
    const address_t *resolver = attempt_resolver (self);
    if (!resolver)
        return;
    uint64_t query =
        context_request (self->ctx, resolver, &reach_record, &(reach_t){name->address}, CONNECT_MS);
    *array_add (&dial->unexplained) = (way_t){.name = *name, .query = query};
}

static void close_socket (link_t *self, dial_t *dial, bool drop)
{
    if (dial->socket.socket) {
        if (drop)
            zmq_setsockopt (dial->socket.socket, ZMQ_LINGER, &(int){0}, sizeof (int));
        link_budget_forget_socket (self->budget, dial->socket.fd, &dial->socket.rounds);
        context_poll (self->ctx, dial->socket.socket, -1, 0, NULL);
        context_poll (self->ctx, dial->socket.monitor, -1, 0, NULL);
        link_socket_close (&dial->socket);
    }
    peer_close_connection (self, dial->peer, dial->connection);
}

static void carry_out (link_t *self, dial_t *dial, const dial_action_t *action)
{
    /* clang-format off */
    switch (action->kind) {
    case DIAL_FIND:        directory_ask (self, dial); break;
    case DIAL_TRY:         try_way (self, dial, action); break;
    case DIAL_CANCEL:      cancel (self, dial, &action->way); break;
    case DIAL_EXPLAIN:     explain (self, dial, &action->way); break;
    case DIAL_CLOSE:       close_socket (self, dial, false); break;
    case DIAL_ABORT:       close_socket (self, dial, true); break;
    case DIAL_REPORT:      directory_report (self, dial, true); break;
    case DIAL_UNREACHABLE: service_note_witness (self, dial->peer, WITNESS_UNREACHABLE); break;
    default:               dial_log (self, dial, action);
    }
    /* clang-format on */
}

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
        dialer_init (&peer->dial->dialer, &self->dialers, &peer->key);
    }
    return peer->dial;
}

void dial_step (link_t *self, peer_t *peer, const dial_event_t *event)
{
    dial_t *dial = upsert_dial (self, peer);
    dial_action_t action;
    tell_dialer (self, dial, event);
    while (dialer_next (&dial->dialer, &action))
        carry_out (self, dial, &action);
    if (dial->timer)
        context_cancel (self->ctx, dial->timer);
    int64_t wait_ns = MS_TO_NS (dial->dialer.due_ms - dial->dialer.facts.now_ms);
    dial->timer = dial->dialer.due_ms ? context_after (self->ctx, wait_ns, (uintptr_t)peer) : 0;
}

void dial_stop (link_t *self, peer_t *peer)
{
    dial_t *dial = peer->dial;
    if (!dial)
        return;
    DIAL_STEP (self, peer, DIAL_STOP);
    directory_report (self, dial, false);
    peer_t **at = &self->dialled;
    while (*at != peer)
        at = &(*at)->dial->next;
    *at = dial->next;
    dialer_free (&dial->dialer);
    array_free (&dial->attempts);
    array_free (&dial->unexplained);
    array_free (&dial->holders);
    free (dial);
    peer->dial = NULL;
}

/*  ---- events ------------------------------------------------------------------ */

peer_t *dial_read_attempt (link_t *self, const void *monitor, way_t *ret_winner)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        for (size_t i = 0; i < peer->dial->attempts.count; i++) {
            way_t *way = &peer->dial->attempts.items[i];
            if (way->socket.monitor != monitor)
                continue;
            dial_event_t event = event_of (way, attempt_read_events (self, way));
            if (event.end != ATTEMPT_WON) {
                dial_step (self, peer, &event);
                return NULL;
            }
            *ret_winner = *way;
            way->socket = (link_socket_t){.fd = -1};
            return peer;
        }
    return NULL;
}

void dial_use_winner (link_t *self, dial_t *dial, const way_t *winner)
{
    connection_t *connection = dial->connection;
    link_socket_t *socket = &dial->socket;
    DIAL_STEP (self, dial->peer, DIAL_WON, .way = &winner->name);
    *socket = winner->socket;
    dial->won_ns = context_now (self->ctx);
    connection->fd = socket->fd;
    connection->credential = dial->credentials.items[winner->candidate];
    connection->watch = (connection_watch_t){0};
    snprintf (connection->address, sizeof connection->address, "%s",
              *winner->name.address ? winner->name.address : winner->name.endpoint);
    link_budget_watch (self->budget, socket->fd, &socket->rounds, connection_bytes_max (self));
    context_poll (self->ctx, socket->socket, -1, POLLIN | POLL_DRAINS, self->handlers.client);
    context_poll (self->ctx, socket->monitor, -1, POLLIN | POLL_DRAINS,
                  self->handlers.client_events);
    flows_dial_offer (self, dial);
    connection_send_hello (self, dial->peer, connection, HELLO_FIRST);
}

void dial_hello_received (link_t *self, peer_t *peer)
{
    const dialer_t *dialer = &peer->dial->dialer;
    peer->dial->hello_us = (context_now (self->ctx) - peer->dial->won_ns) / 1000;
    DIAL_STEP (self, peer, DIAL_HELLO);
    for (peer_t *each = self->dialled; each && dialer->small_segments; each = each->dial->next)
        DIAL_STEP (self, each, DIAL_SMALL_SEGMENTS, .other = dialer);
}

bool dial_has_ended (dial_t *dial)
{
    link_event_t event;
    int value;
    while (link_socket_event (&dial->socket, &event, &value))
        if (event != LINK_EVENT_OTHER)
            return true;
    return false;
}

void dial_follow_credentials (link_t *self, dial_t *dial)
{
    const keyring_entry_t *entry = &dial->peer->entry;
    credentials_t credentials = keyring_entry_credentials (entry);
    if (credentials.count == dial->credentials.count &&
        !memcmp (credentials.items, dial->credentials.items, sizeof credentials.items))
        return;
    dial->credentials = credentials;
    bool retired = !keyring_entry_accepts (entry, &dial->connection->credential);
    DIAL_STEP (self, dial->peer, retired ? DIAL_RENEW : DIAL_CREDENTIALS);
}

void dial_timer (link_t *self, peer_t *peer, uint64_t timer)
{
    if (!peer->dial || peer->dial->timer != timer)
        return;
    peer->dial->timer = 0;
    DIAL_STEP (self, peer, DIAL_TIMER);
}

/*  These return false if the reply is not for them. */
static bool take_explanation (link_t *self, dial_t *dial, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    for (size_t i = 0; i < dial->unexplained.count; i++) {
        const way_t *way = &dial->unexplained.items[i];
        if (way->query != reply->correlation)
            continue;
        if (failure && failure->code == NEXUS_UNAVAILABLE)
            DIAL_STEP (self, dial->peer, DIAL_EXPLAINED, .way = &way->name, .text = failure->text);
        array_remove (&dial->unexplained, i);
        return true;
    }
    return false;
}

static bool take_reply (link_t *self, dial_t *dial, const message_t *reply)
{
    const resolved_t *found = message_body (reply, resolved);
    way_t *way = NULL;
    dial_event_t event;
    for (size_t i = 0; i < dial->attempts.count; i++)
        if (dial->attempts.items[i].query == reply->correlation)
            way = &dial->attempts.items[i];
    if (dial->directory.query == reply->correlation)
        event = directory_take_reply (dial, reply);
    else if (!way)
        return take_explanation (self, dial, reply);
    else if (way_needs_lookup (&way->name) && found && found->endpoints.count)
        event = (dial_event_t){DIAL_RESOLVED, .way = &way->name, .endpoints = &found->endpoints};
    else
        event = event_of (way, attempt_take_reply (self, dial, way, reply));
    dial_step (self, dial->peer, &event);
    return true;
}

void dial_reply (link_t *self, const message_t *reply)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (flows_dial_take_reply (self, peer->dial, reply) || take_reply (self, peer->dial, reply))
            return;
}

void dial_path_changed (link_t *self, const path_changed_t *changed)
{
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (record_key_equal (&peer->key, &changed->node))
            DIAL_STEP (self, peer, DIAL_MOVED, .endpoints = &changed->endpoints);
}
