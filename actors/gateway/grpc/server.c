/*  server - the actor that serves the gRPC API */
#include "actors/gateway/grpc/server.h"

#include "actors/gateway/grpc/service.h"
#include "transport/listener.h"
#include "runtime/array.h"

#include <poll.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    BLOCKED_MS = 30000, /* for a client that does not read */
    IDLE_MS = 300000,   /* for a connection without calls */
    CLOSE_MS = 3000,    /* before its deadline, such a connection is closed cleanly */
    RECORDS_MAX = 8,    /* that a connection may send before others get their turn */
};

/*  The data of timers. */
enum { TICK, REPLIES_WAIT };

typedef struct {
    api_server_t server;
    grpc_client_t *answered;     /* in this turn: their answers are sent at its end */
    ARRAY (message_t *) replies; /* long ones that are not handled yet */
    size_t replies_size;
    bool continues; /* the timer REPLIES_WAIT runs */
    grpc_service_t service;
} grpc_t;

static int64_t after_ms (const grpc_t *self, int64_t ms)
{
    return context_now (self->server.ctx) + MS_TO_NS (ms);
}

/*  Sets the time of this callback. */
static grpc_t *enter (void *state, context_t *ctx)
{
    grpc_t *self = state;
    self->server.ctx = ctx;
    return self;
}

/*  ---- connections -------------------------------------------------------------------------- */

static void begin_client (void *owner, client_t *client)
{
    ((grpc_client_t *)client)->service = &((grpc_t *)owner)->service;
}

static void end_client (void *owner, client_t *client)
{
    grpc_t *self = owner;
    for (grpc_client_t **at = &self->answered; *at; at = &(*at)->next_answered)
        if (&(*at)->base == client) {
            *at = (*at)->next_answered;
            break;
        }
    grpc_service_forget (&self->service, (grpc_client_t *)client);
}

/*  Sends what the session has. */
static tls_next_t send_output (grpc_client_t *client)
{
    const uint8_t *data;
    size_t size;
    while ((size = grpc_session_output (client->session, &data))) {
        size_t sent;
        tls_next_t next = tls_stream_send (&client->base.stream, data, size, &sent);
        if (next != TLS_DONE)
            return next;
        grpc_session_sent (client->session, sent);
        client->blocked = false;
    }
    return TLS_DONE;
}

/*  Receives a record of TLS. */
static tls_next_t receive_input (grpc_client_t *client)
{
    uint8_t record[TLS_RECORD_BYTES_MAX];
    size_t size;
    tls_next_t next = tls_stream_receive (&client->base.stream, record, sizeof (record), &size);
    if (next != TLS_DONE)
        return next;
    if (grpc_session_receive (client->session, record, size) == 0)
        return TLS_DONE;
    (void)send_output (client); /* the reason */
    return TLS_OVER;
}

static tls_next_t begin_session (grpc_t *self, grpc_client_t *client)
{
    tls_next_t next = tls_stream_handshake (&client->base.stream, &self->server.identity, "h2");
    if (next != TLS_DONE)
        return next;
    client->session = grpc_session_new (&grpc_service_events, client);
    return client->session ? TLS_DONE : TLS_OVER;
}

/*  Sends everything, and receives up to so many records of TLS. It does not receive while the
    client does not read, so that answers cannot pile up. */
static tls_next_t exchange_bytes (grpc_t *self, grpc_client_t *client, unsigned records_max)
{
    tls_next_t next = client->session ? TLS_DONE : begin_session (self, client);
    for (unsigned records = 0; next == TLS_DONE; records++) {
        next = send_output (client);
        if (next == TLS_DONE && grpc_session_is_over (client->session))
            return TLS_OVER;
        if (next != TLS_DONE || records == records_max)
            break;
        next = receive_input (client);
    }
    return next;
}

static void set_deadline (const grpc_t *self, grpc_client_t *client, bool blocked)
{
    bool was_idle = client->base.idle;
    client->base.idle = client->session && !grpc_session_streams (client->session);
    if (client->base.group != CLIENT_AUTHENTICATED || client->closing)
        return;
    if (blocked && !client->blocked)
        client->base.deadline_ns = after_ms (self, BLOCKED_MS);
    else if (!blocked && client->base.idle && !was_idle)
        client->base.deadline_ns = after_ms (self, IDLE_MS);
    else if (!blocked && !client->base.idle)
        client->base.deadline_ns = INT64_MAX;
    client->blocked = blocked;
}

/*  Ends TLS, and reads what has arrived: otherwise the kernel would reset the connection, and the
    client could lose the last answer. */
static void end_connection (grpc_client_t *client)
{
    uint8_t rest[TLS_RECORD_BYTES_MAX];
    tls_stream_end (&client->base.stream);
    for (unsigned records = 0; records < RECORDS_MAX; records++)
        if (recv (client->base.stream.fd, rest, sizeof (rest), MSG_DONTWAIT) <= 0)
            return;
}

static void serve (grpc_t *self, grpc_client_t *client, unsigned records_max)
{
    if (client->base.gone)
        return;
    tls_next_t next = exchange_bytes (self, client, records_max);
    if (next == TLS_OVER) {
        if (client->session)
            end_connection (client);
        clients_drop (&self->server.clients, &client->base);
        return;
    }
    set_deadline (self, client, next == TLS_WRITES);
    clients_watch (&self->server.clients, &client->base, next == TLS_WRITES ? EPOLLOUT : EPOLLIN);
}

static void serve_ready (void *state, client_t *client)
{
    serve (state, (grpc_client_t *)client, RECORDS_MAX);
}

/*  ---- time ----------------------------------------------------------------------------------- */

static void check_client (grpc_t *self, grpc_client_t *client)
{
    grpc_service_check (&self->service, client);
    if (client->session && client->base.idle && !client->closing &&
        after_ms (self, CLOSE_MS) > client->base.deadline_ns) {
        client->closing = true;
        grpc_session_close (client->session);
    }
    if (client->session)
        serve (self, client, 0);
}

static void grpc_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    grpc_t *self = enter (state, ctx);
    if (data == REPLIES_WAIT) {
        self->continues = false; /* the end of this turn handles the next reply */
        return;
    }
    for (int group = 0; group < CLIENT_GROUPS; group++)
        for (client_t *client = self->server.clients.groups[group].first, *next; client;
             client = next) {
            next = client->next;
            check_client (self, (grpc_client_t *)client);
        }
    api_server_tick (&self->server);
    grpc_service_ask_health (&self->service);
    context_after (ctx, MS_TO_NS (API_TICK_MS), TICK);
}

/*  ---- messages ------------------------------------------------------------------------------- */

static void take_answer (grpc_t *self, const message_t *message)
{
    grpc_client_t *client = grpc_service_receive (&self->service, message);
    if (!client || client->answered)
        return;
    client->answered = true;
    client->next_answered = self->answered;
    self->answered = client;
}

/*  Handles one long reply. Brief ones and new requests come before the next one, so a client that asks for
    many long answers does not delay others. */
static void take_long_reply (grpc_t *self)
{
    if (!self->replies.count || self->continues)
        return;
    message_t *reply = self->replies.items[0];
    array_remove (&self->replies, 0);
    self->replies_size -= reply->size;
    take_answer (self, reply);
    message_release (&reply);
    self->continues = self->replies.count > 0;
    if (self->continues)
        context_after (self->server.ctx, 0, REPLIES_WAIT);
}

static void grpc_end_turn (void *state, context_t *ctx)
{
    grpc_t *self = enter (state, ctx);
    take_long_reply (self);
    while (self->answered) {
        grpc_client_t *client = self->answered;
        self->answered = client->next_answered;
        client->answered = false;
        serve (self, client, 0);
    }
    clients_collect (&self->server.clients);
}

static void grpc_receive (void *state, context_t *ctx, const message_t *message)
{
    grpc_t *self = enter (state, ctx);
    if (api_server_answer (&self->server, message) || !(message->flags & MESSAGE_REPLY))
        return;
    if (message->size <= API_BRIEF_BYTES_MAX ||
        self->replies_size + message->size > API_CONTENT_BYTES_MAX) {
        take_answer (self, message);
        return;
    }
    *array_add (&self->replies) = message_retain ((message_t *)(uintptr_t)message);
    self->replies_size += message->size;
}

/*  ---- start and stop ------------------------------------------------------------------------- */

/*  If another program uses the default port, any free one will do: several masters may run on one
    machine. A port that the user has chosen must be free. */
static int open_listener (grpc_t *self, nexus_error_t *error)
{
    const api_config_t *config = self->server.args->config;
    listener_config_t listener = {config->bind, config->grpc_port, "the API", "api.bind",
                                  "api.grpc_port"};
    api_config_t defaults;
    record_init (&api_config_record, &defaults);
    int fd = listener_open (&listener, &self->server.port, error);
    if (fd >= 0 || error->code != NEXUS_EXISTS || config->grpc_port != defaults.grpc_port)
        return fd;
    log_warning (context_log (self->server.ctx),
                 "the default port of the gRPC API is in use: any free one "
                 "is used; to choose it, set api.grpc_port",
                 LOG_TEXT ("reason", error->text));
    listener.port = 0;
    return listener_open (&listener, &self->server.port, error);
}

/*  Tells the clients to use another master. */
static void end_sessions (grpc_t *self)
{
    for (int group = 0; group < CLIENT_GROUPS; group++)
        for (client_t *base = self->server.clients.groups[group].first, *next; base; base = next) {
            grpc_client_t *client = (grpc_client_t *)base;
            next = base->next;
            if (!client->session)
                continue;
            grpc_service_refuse (&self->service, client);
            grpc_session_close (client->session);
            serve (self, client, 0);
        }
}

static void grpc_stop (void *state, context_t *ctx)
{
    grpc_t *self = enter (state, ctx);
    end_sessions (self);
    for (size_t i = 0; i < self->replies.count; i++)
        message_release (&self->replies.items[i]);
    array_free (&self->replies);
    api_server_stop (&self->server);
    grpc_service_free (&self->service);
}

static int grpc_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    grpc_t *self = state;
    metrics_t *metrics = context_metrics (ctx);
    char address[190];
    self->server = (api_server_t){.args = args, .ctx = ctx, .serve = serve_ready};
    self->service = (grpc_service_t){.server = &self->server, .health = HEALTH_NOT_SERVING};
    self->service.seconds = metrics_histogram (metrics, "nexus_grpc_request_duration_seconds",
                                               "From a call's head to its answer.", NULL, NULL, 0);
    clients_config_t clients = {
        .client_size = sizeof (grpc_client_t),
        .share = 4,
        .begin = begin_client,
        .end = end_client,
        .owner = self,
        .open = metrics_gauge (metrics, "nexus_grpc_connections",
                               "Open connections to the gRPC API.", NULL),
        .cut = metrics_counter (metrics, "nexus_grpc_connections_cut_total",
                                "Connections to the gRPC API that were closed: too slow, or too "
                                "many without a valid token.",
                                NULL)};
    const api_server_args_t *own = args;
    bool shares = own->door_port && own->config->grpc_port == own->door_port;
    self->server.port = shares ? own->door_port : 0;
    self->server.listen_fd = shares ? -1 : open_listener (self, error);
    if (!self->server.port || api_server_start (&self->server, &clients, error))
        return -1;
    listener_address (self->server.args->config->bind, self->server.port, address);
    log_info (context_log (ctx), "gRPC API listens", LOG_TEXT ("address", address));
    grpc_timer (self, ctx, 0, TICK);
    return 0;
}

const behaviour_t grpc_behaviour = {.name = "grpc",
                                    .state_size = sizeof (grpc_t),
                                    .start = grpc_start,
                                    .receive = grpc_receive,
                                    .timer = grpc_timer,
                                    .end_turn = grpc_end_turn,
                                    .stop = grpc_stop};
