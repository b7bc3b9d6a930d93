#include "transport/link/link_bridge.h"

#include "runtime/array.h"
#include "transport/bridge.h"
#include "transport/connect/connector.h"
#include "transport/handover.h"
#include "transport/resolve.h"

#include <errno.h>
#include <stdio.h>

typedef struct {
    uint64_t correlation; /* of the request to the connector */
    message_t *request;
} opening_t;

typedef struct {
    address_t connector;
    bridges_t *bridges;
    ARRAY (opening_t) openings;
} link_bridge_t;

static void serve (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)socket, (void)fd, (void)events;
    link_bridge_t *self = state;
    bridges_serve (self->bridges);
}

static int link_bridge_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)args;
    link_bridge_t *self = state;
    char name[24];
    snprintf (name, sizeof name, "%.13s.connector", context_self (ctx)->actor);
    self->connector = address_local (name, 0);
    child_t connector = {.behaviour = &connector_behaviour, .name = name, .thread = true};
    self->bridges = bridges_new (NULL, NULL, error);
    if (!self->bridges || context_spawn (ctx, &connector, error)) {
        bridges_destroy (&self->bridges);
        return -1;
    }
    context_poll (ctx, NULL, bridges_fd (self->bridges), POLLIN, serve);
    return 0;
}

static void answer (link_bridge_t *self, context_t *ctx, const message_t *request,
                    const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    char endpoint[ORIGIN_TEXT_MAX];
    const char *items[] = {endpoint};
    origin_t origin;
    int fd = handover_take (reply, &origin);
    if (failure)
        context_reply (ctx, request, &failure_record, failure);
    else if (fd == -1 || !bridge_outward (self->bridges, fd, &origin, endpoint, NULL))
        context_reply_failure (ctx, request, NEXUS_EXHAUSTED, "cannot open a port on loopback: %s",
                               strerror (errno));
    else
        context_reply (ctx, request, &resolved_record, &(resolved_t){.endpoints = {items, 1}});
}

static void link_bridge_receive (void *state, context_t *ctx, const message_t *message)
{
    link_bridge_t *self = state;
    const connect_open_t *open = message_body (message, connect_open);
    if (message->role != ROLE_LOCAL)
        return;
    if (open) {
        int64_t timeout_ms = NS_TO_MS (message->deadline_ns - context_now (ctx));
        *array_add (&self->openings) =
            (opening_t){.correlation = context_request (ctx, &self->connector, &connect_open_record,
                                                        open, timeout_ms > 0 ? timeout_ms : 1),
                        .request = message_retain ((message_t *)message)};
    } else if (message_body (message, down))
        context_stop (ctx); /* the link starts both again */
    for (size_t i = 0; message->flags & MESSAGE_REPLY && i < self->openings.count; i++) {
        opening_t *opening = &self->openings.items[i];
        if (opening->correlation != message->correlation)
            continue;
        answer (self, ctx, opening->request, message);
        message_release (&opening->request);
        array_remove_unordered (&self->openings, i);
        return;
    }
}

static void link_bridge_stop (void *state, context_t *ctx)
{
    link_bridge_t *self = state;
    context_poll (ctx, NULL, bridges_fd (self->bridges), 0, NULL);
    bridges_serve (self->bridges); /* the link's last messages */
    bridges_destroy (&self->bridges);
    for (size_t i = 0; i < self->openings.count; i++)
        message_release (&self->openings.items[i].request);
    array_free (&self->openings);
}

const behaviour_t link_bridge_behaviour = {
    .name = "link_bridge",
    .state_size = sizeof (link_bridge_t),
    .start = link_bridge_start,
    .receive = link_bridge_receive,
    .stop = link_bridge_stop,
};
