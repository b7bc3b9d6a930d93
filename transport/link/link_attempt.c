/*  A socket is used for one attempt only, so no message and no address of an earlier connection is
    left in it. An attempt sends no hello: the peer would take it for the newest connection. */
#include "transport/connect/connector.h"
#include "transport/link/link_bridge.h"
#include "transport/link/link_dial.h"

#include <errno.h>
#include <stdio.h>

enum { LOOKUP_MS = 10000 };

static const attempt_t runs = {ATTEMPT_RUNS, NULL};

way_t way_make (way_kind_t kind, const char *endpoint, const char *address)
{
    return (way_t){.name = race_way_make (kind, endpoint, address).name, .socket.fd = -1};
}

/*  ---- the link's children ------------------------------------------------------ */

static const address_t *start_child (link_t *self, address_t *address, const behaviour_t *behaviour,
                                     const char *suffix)
{
    if (*address->actor)
        return address;
    char name[24];
    nexus_error_t error;
    snprintf (name, sizeof name, "%.16s.%.6s", context_self (self->ctx)->actor, suffix);
    child_t child = {.behaviour = behaviour,
                     .name = name,
                     .thread = true,
                     .restart = RESTART_TEMPORARY,
                     .shutdown_ms = 1000};
    if (context_spawn (self->ctx, &child, &error)) {
        log_error (context_log (self->ctx), "cannot start an actor that connections need",
                   LOG_TEXT ("actor", name), LOG_TEXT ("error", error.text));
        return NULL;
    }
    *address = address_local (name, 0);
    return address;
}

const address_t *attempt_resolver (link_t *self)
{
    return start_child (self, &self->resolver, &resolve_behaviour, "dns");
}

/*  ---- the steps of an attempt --------------------------------------------------- */

static attempt_t open_socket (link_t *self, const dial_t *dial, way_t *way, const char *address)
{
    void *zmq = runtime_zmq (context_runtime (self->ctx));
    link_profile_t profile = self->profile;
    profile.flow = way->flow;
    const record_key_t *server =
        way->flow ? &dial->connection->credential : &dial->credentials.items[way->candidate];
    if (link_socket_client (&way->socket, zmq, &profile, server, NULL) == -1 ||
        zmq_connect (way->socket.socket, address) == -1) {
        const char *reason = zmq_strerror (errno);
        link_socket_close (&way->socket);
        return (attempt_t){ATTEMPT_FAILED, reason};
    }
    context_poll (self->ctx, way->socket.monitor, -1, POLLIN | POLL_DRAINS,
                  self->handlers.attempt_events);
    return runs;
}

static attempt_t ask (link_t *self, way_t *way, const address_t *child, const record_t *kind,
                      const void *body, int64_t timeout_ms)
{
    if (!child)
        return (attempt_t){ATTEMPT_FAILED, "this process cannot start another thread"};
    way->query = context_request (self->ctx, child, kind, body, timeout_ms);
    return runs;
}

attempt_t attempt_start (link_t *self, dial_t *dial, way_t *way)
{
    const way_name_t *name = &way->name;
    char host[256], port[16];
    way->state = WAY_CONNECTING;
    way->started_ms = link_now_ms (self);
    if (link_cut_blocks (self, dial->peer))
        return (attempt_t){ATTEMPT_FAILED, CUT_REASON};
    resolve_split_dialled (*name->address ? name->address : name->endpoint, host, port);
    if (way_needs_lookup (&way->name))
        return ask (self, way, attempt_resolver (self), &resolve_record,
                    &(resolve_t){.host = host, .port = port}, LOOKUP_MS);
    if (name->kind == WAY_DETOUR || (name->kind == WAY_DIRECT && !dial->dialer.small_segments))
        return open_socket (self, dial, way, name->address);
    connect_open_t open = {.host = host,
                           .port = strtoul (port, NULL, 10),
                           .way = name->kind == WAY_WEBSOCKET ? CONNECT_WEBSOCKET : CONNECT_TCP,
                           .small_segments = dial->dialer.small_segments,
                           .tiny_segments = dial->dialer.tiny_segments,
                           .direct = name->kind == WAY_DIRECT};
    return ask (self, way, start_child (self, &self->bridge, &link_bridge_behaviour, "bridge"),
                &connect_open_record, &open, name->kind == WAY_DIRECT ? CONNECT_MS : HANDSHAKE_MS);
}

attempt_t attempt_take_reply (link_t *self, dial_t *dial, way_t *way, const message_t *reply)
{
    const resolved_t *found = message_body (reply, resolved);
    const failure_t *failure = message_body (reply, failure);
    way->query = 0;
    if (failure && failure->code == NEXUS_DEADLINE)
        return (attempt_t){ATTEMPT_FAILED, way_needs_lookup (&way->name)
                                               ? "the name server does not answer"
                                               : "connection timed out"};
    if (!found || !found->endpoints.count)
        return (attempt_t){ATTEMPT_FAILED, failure ? failure->text : "the name has no address"};
    return open_socket (self, dial, way, found->endpoints.items[0]);
}

static attempt_t judge_end (const link_t *self, const way_t *way)
{
    int64_t now_ms = link_now_ms (self);
    if (way->state == WAY_CONNECTING)
        return now_ms - way->started_ms >= CONNECT_MS - RACE_STEP_MS
                   ? (attempt_t){ATTEMPT_FAILED, "connection timed out"}
                   : (attempt_t){ATTEMPT_NOT_CONNECTED, "connection refused, or host unreachable"};
    if (now_ms - way->connected_ms >= HANDSHAKE_MS - RACE_STEP_MS)
        return (attempt_t){ATTEMPT_FAILED, "connected, but the handshake timed out"};
    return (attempt_t){ATTEMPT_STRANGER, "the node there has another key, or is not Nexus"};
}

attempt_t attempt_read_events (link_t *self, way_t *way)
{
    link_event_t event;
    int value;
    while (link_socket_event (&way->socket, &event, &value)) {
        if (event == LINK_EVENT_CONNECTED) {
            way->socket.fd = value;
            way->state = WAY_HANDSHAKE;
            way->connected_ms = link_now_ms (self);
        } else if (event == LINK_EVENT_HANDSHAKE_DONE)
            return (attempt_t){ATTEMPT_WON, NULL};
        else if (event == LINK_EVENT_REFUSED) {
            metric_add (self->metrics.refused, 1);
            return (attempt_t){ATTEMPT_REJECTED, "the peer rejects the key of this node"};
        } else if (event != LINK_EVENT_OTHER) {
            metric_add (self->metrics.failed, way->state == WAY_HANDSHAKE);
            return judge_end (self, way);
        }
    }
    return runs;
}

void attempt_close (link_t *self, way_t *way)
{
    if (way->socket.socket) {
        context_poll (self->ctx, way->socket.monitor, -1, 0, NULL);
        link_socket_close (&way->socket);
    }
    way->query = 0;
    way->state = WAY_FAILED;
}
