/*  service - answers calls: operations, health checks (grpc.health) and reflection */
#include "actors/gateway/grpc/service.h"

#include "actors/gateway/grpc/exchange.h"
#include "actors/gateway/grpc/reflection.h"
#include "runtime/record/protobuf.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    REFLECTION_MS = 300000,  /* for the next question about the services */
    CALLS_MAX = 65536,       /* open calls of all connections */
    ANONYMOUS_CALLS_MAX = 8, /* open calls of a connection without a token */
    WORKING_MAX = 400,       /* calls of a connection at "gateway", with cancelled ones */
    HEALTH_MS = 2000
};

typedef enum { CALL_OPERATION, CALL_HEALTH, CALL_WATCH, CALL_REFLECTION } call_kind_t;

struct grpc_call {
    grpc_call_t *next, *prev; /* in the list of calls that wait for the gateway */
    grpc_stream_t *stream;    /* NULL: the client has cancelled the call */
    grpc_client_t *client;    /* NULL: its connection is closed */
    call_kind_t kind;
    uint64_t correlation; /* of the request to the gateway; 0: it does not wait */
    int64_t begun_ns;
    int64_t client_ns; /* by when the client must act; 0: it need not */
    int64_t end_ns;    /* the deadline of the client; 0: none */
    bool has_message, finished;
    bool catches_up; /* its token was refused, and is checked again after the next reply */
    health_t health; /* the status that was sent last, or that is to be sent */
    grpc_exchange_t exchange;
};

/*  ---- deadlines and limits --------------------------------------------------------- */

static int64_t after_ms (const grpc_service_t *self, int64_t ms)
{
    return context_now (self->server->ctx) + MS_TO_NS (ms);
}

static void expect_client (const grpc_service_t *self, grpc_call_t *call, size_t size)
{
    call->client_ns = after_ms (self, API_CLIENT_MS + (int64_t)(size / API_SLOWEST_BYTES_PER_MS));
}

/*  Returns whether the messages of a client may take so much memory. */
static bool on_hold (void *owner, size_t size)
{
    grpc_client_t *client = owner;
    grpc_service_t *self = client->service;
    size_t others = self->reserved - client->reserved;
    bool first = !self->reserved;
    if (size <= API_SMALL_BYTES_MAX)
        size = 0;
    self->reserved = others + size;
    client->reserved = size;
    return !size || first || others + size <= API_CONTENT_BYTES_MAX;
}

/*  ---- answers ------------------------------------------------------------------------ */

static void finish (grpc_service_t *self, grpc_call_t *call, const grpc_status_t *status,
                    const record_map_t *metadata)
{
    char labels[64];
    if (call->finished)
        return;
    call->finished = true;
    snprintf (labels, sizeof (labels), "code=\"%s\"", grpc_code_name (status->code));
    metric_add (metrics_counter (context_metrics (self->server->ctx), "nexus_grpc_requests_total",
                                 "Calls of the gRPC API that were answered.", labels),
                1);
    if (call->kind == CALL_OPERATION && !call->exchange.method.follow)
        metric_observe (self->seconds,
                        (double)(context_now (self->server->ctx) - call->begun_ns) / 1e9);
    if (!call->client_ns)
        expect_client (self, call, 0);
    grpc_stream_finish (call->stream, status, metadata);
}

static void refuse (grpc_service_t *self, grpc_call_t *call, grpc_code_t code, const char *text)
{
    finish (self, call, &(grpc_status_t){.code = code, .text = text}, NULL);
}

static void finish_well (grpc_service_t *self, grpc_call_t *call)
{
    finish (self, call, &(grpc_status_t){.code = GRPC_OK}, NULL);
}

static void send_messages (grpc_service_t *self, grpc_call_t *call, buffer_t *messages,
                           const record_map_t *metadata)
{
    expect_client (self, call, messages->size);
    if (!grpc_stream_send (call->stream, messages, metadata))
        refuse (self, call, GRPC_UNAVAILABLE, GRPC_TOO_MUCH);
}

/*  ---- calls of the gateway --------------------------------------------------------------- */

static void begin_waiting (grpc_service_t *self, grpc_call_t *call)
{
    call->prev = NULL;
    call->next = self->waiting;
    if (self->waiting)
        self->waiting->prev = call;
    self->waiting = call;
    call->client->working++;
}

static void stop_waiting (grpc_service_t *self, grpc_call_t *call)
{
    if (!call->correlation)
        return;
    if (call->next)
        call->next->prev = call->prev;
    *(call->prev ? &call->prev->next : &self->waiting) = call->next;
    call->correlation = 0;
    if (call->client)
        call->client->working--;
}

static void free_call (grpc_call_t *call)
{
    grpc_exchange_free (&call->exchange);
    free (call);
}

static void call_gateway (grpc_service_t *self, grpc_call_t *call)
{
    address_t to = address_local ("gateway", 0);
    int64_t timeout_ms = API_ANSWER_MS;
    if (call->end_ns && NS_TO_MS (call->end_ns - context_now (self->server->ctx)) < timeout_ms)
        timeout_ms = NS_TO_MS (call->end_ns - context_now (self->server->ctx));
    if (timeout_ms <= 0) {
        refuse (self, call, GRPC_DEADLINE_EXCEEDED, "the deadline of the call has passed");
        return;
    }
    call->client_ns = 0;
    call->correlation = context_request (self->server->ctx, &to, &api_call_record,
                                         &call->exchange.call, timeout_ms);
    begin_waiting (self, call);
    if (!call->exchange.method.follow)
        grpc_exchange_free (&call->exchange); /* the message to "gateway" has a copy */
}

/*  Sends what the exchange has prepared. */
static void send_result (grpc_service_t *self, grpc_call_t *call)
{
    grpc_exchange_t *exchange = &call->exchange;
    size_t size = exchange->messages.size;
    if (call->finished) /* its deadline has passed */
        return;
    if (size || exchange->messages.failed)
        send_messages (self, call, &exchange->messages, &exchange->metadata);
    if (!exchange->more)
        finish (self, call, &exchange->status, &exchange->metadata);
    else if (!size)
        call_gateway (self, call);
    arena_reset (&exchange->output); /* the messages are a copy */
}

/*  ---- health -------------------------------------------------------------------------------- */

static void send_health (grpc_service_t *self, grpc_call_t *call)
{
    buffer_t message = {0};
    size_t start = grpc_message_open (&message);
    protobuf_put_uint (&message, 1, call->health);
    grpc_message_close (&message, start);
    send_messages (self, call, &message, NULL);
}

/*  The service is "" for the whole server. */
static void read_service (grpc_service_t *self, grpc_call_t *call, const uint8_t *data, size_t size)
{
    protobuf_reader_t reader = protobuf_reader (data, size);
    protobuf_item_t item;
    call->health = self->health;
    while (protobuf_next (&reader, &item) > 0)
        if (item.number == 1 && item.size &&
            (item.size != strlen (SCHEMA_SERVICE) ||
             memcmp (item.data, SCHEMA_SERVICE, item.size) != 0))
            call->health = HEALTH_UNKNOWN_SERVICE;
}

static void answer_health (grpc_service_t *self, grpc_call_t *call)
{
    if (call->kind == CALL_HEALTH && call->health == HEALTH_UNKNOWN_SERVICE) {
        refuse (self, call, GRPC_NOT_FOUND,
                "there is no such service: ask for \"\" or for \"" SCHEMA_SERVICE "\"");
        return;
    }
    send_health (self, call);
    if (call->kind == CALL_HEALTH)
        finish_well (self, call);
}

/*  Sends the status to a client that watches it, if it has changed. */
static void update_watch (grpc_service_t *self, grpc_call_t *call)
{
    if (call->kind != CALL_WATCH || !call->has_message || call->client_ns ||
        call->health == HEALTH_UNKNOWN_SERVICE || call->health == self->health)
        return;
    call->health = self->health;
    send_health (self, call);
}

void grpc_service_ask_health (grpc_service_t *self)
{
    address_t to = address_local ("gateway", 0);
    api_call_t call = {.operation = "readyz", .user = "", .idempotency_key = ""};
    if (!self->health_correlation)
        self->health_correlation =
            context_request (self->server->ctx, &to, &api_call_record, &call, HEALTH_MS);
}

/*  ---- events of a call --------------------------------------------------------------------- */

/*  Finds the method. Returns false if there is none. */
static bool find_method (grpc_call_t *call, const char *path)
{
    static const struct {
        const char *path;
        call_kind_t kind;
    } others[] = {{"/grpc.health.v1.Health/Check", CALL_HEALTH},
                  {"/grpc.health.v1.Health/Watch", CALL_WATCH},
                  {REFLECTION_PATH, CALL_REFLECTION},
                  {REFLECTION_ALPHA_PATH, CALL_REFLECTION}};
    for (size_t i = 0; i < sizeof (others) / sizeof (others[0]); i++)
        if (strcmp (others[i].path, path) == 0) {
            call->kind = others[i].kind;
            return true;
        }
    return schema_find (path, &call->exchange.method);
}

/*  Identifies the caller, and checks its role. */
static grpc_code_t authenticate (const grpc_service_t *self, grpc_call_t *call,
                                 nexus_error_t *error)
{
    access_caller_t *caller = &call->exchange.caller;
    const operation_t *operation = call->exchange.method.operation;
    int rc = api_server_identify (self->server, &call->client->base,
                                  call->stream->metadata[GRPC_AUTHORIZATION], false,
                                  call->catches_up, caller, error);
    if (operation ? operation->role == API_NO_ROLE : call->kind != CALL_REFLECTION)
        return GRPC_OK;
    if (caller->role == API_NO_ROLE) {
        if (!rc)
            nexus_error_set (
                error, NEXUS_DENIED,
                "a token is needed: send the metadata \"authorization: Bearer TOKEN\"");
        return GRPC_UNAUTHENTICATED;
    }
    return operation && operation_check_role (operation, caller->role, caller->name, error)
               ? GRPC_PERMISSION_DENIED
               : GRPC_OK;
}

static void deny (grpc_service_t *self, grpc_call_t *call, grpc_code_t code, const char *text)
{
    const operation_t *operation = call->exchange.method.operation;
    access_report_refusal (self->server->ctx, &call->exchange.caller, call->exchange.address,
                           operation ? operation->name : "", text);
    refuse (self, call, code, text);
}

/*  Lets a call with a refused token wait until this master has caught up. Returns false if that cannot help. */
static bool catch_up (grpc_service_t *self, grpc_call_t *call)
{
    if (self->calls > CALLS_MAX || call->client->working >= ANONYMOUS_CALLS_MAX)
        return false;
    call->correlation =
        api_server_catch_up (self->server, call->stream->metadata[GRPC_AUTHORIZATION]);
    if (!call->correlation)
        return false;
    call->catches_up = true;
    call->stream->message_max = API_ANONYMOUS_BYTES_MAX;
    begin_waiting (self, call);
    return true;
}

/*  The message of the call was dropped meanwhile, so a client with a valid token must send it again. */
static void check_again (grpc_service_t *self, grpc_call_t *call, bool has_caught_up)
{
    nexus_error_t error;
    if (authenticate (self, call, &error) == GRPC_UNAUTHENTICATED && has_caught_up)
        deny (self, call, GRPC_UNAUTHENTICATED, error.text);
    else
        refuse (self, call, GRPC_UNAVAILABLE, API_BEHIND);
}

static void admit (grpc_service_t *self, grpc_call_t *call)
{
    nexus_error_t error;
    grpc_stream_t *stream = call->stream;
    bool found = find_method (call, stream->metadata[GRPC_PATH]);
    grpc_code_t code = authenticate (self, call, &error);
    api_role_t role = call->exchange.caller.role;
    const char *peer = call->client->base.peer;
    snprintf (call->exchange.address, sizeof (call->exchange.address), "%.*s",
              (int)strcspn (peer, " "), peer);
    if (code == GRPC_UNAUTHENTICATED && catch_up (self, call))
        return;
    if (code != GRPC_OK)
        deny (self, call, code, error.text);
    else if (!found)
        refuse (self, call, GRPC_UNIMPLEMENTED,
                "there is no such method: nexus reference --proto lists them");
    else if (role != API_NO_ROLE &&
             !clients_authenticate (&self->server->clients, &call->client->base, role == API_ADMIN))
        refuse (self, call, GRPC_UNAVAILABLE, "this master has too many connections: ask another");
    else if (self->calls > CALLS_MAX || call->client->working >= WORKING_MAX)
        refuse (self, call, GRPC_RESOURCE_EXHAUSTED,
                "this master still works on too many earlier calls: retry later");
    else if (role == API_NO_ROLE && call->client->calls > ANONYMOUS_CALLS_MAX)
        refuse (self, call, GRPC_RESOURCE_EXHAUSTED,
                "without a token, a connection may have 8 calls at a time");
    else if (role == API_NO_ROLE)
        stream->message_max = API_ANONYMOUS_BYTES_MAX;
    else if (role <= API_VIEWER)
        stream->message_max = API_SMALL_BYTES_MAX;
}

static void on_begin (void *owner, grpc_stream_t *stream)
{
    grpc_client_t *client = owner;
    grpc_service_t *self = client->service;
    grpc_call_t *call = calloc (1, sizeof (*call));
    if (!call) {
        grpc_stream_cut (stream);
        return;
    }
    *call = (grpc_call_t){
        .stream = stream, .client = client, .begun_ns = context_now (self->server->ctx)};
    if (stream->timeout_ms)
        call->end_ns = after_ms (self, stream->timeout_ms);
    stream->call = call;
    client->calls++;
    self->calls++;
    expect_client (self, call, GRPC_MESSAGE_BYTES_MAX);
    admit (self, call);
}

static void on_message (void *owner, grpc_stream_t *stream, const uint8_t *data, size_t size)
{
    grpc_service_t *self = ((grpc_client_t *)owner)->service;
    grpc_call_t *call = stream->call;
    buffer_t message = {0};
    if (call->catches_up)
        return;
    if (call->kind == CALL_REFLECTION) {
        size_t start = grpc_message_open (&message);
        reflection_answer (data, size, &message);
        grpc_message_close (&message, start);
        send_messages (self, call, &message, NULL);
    } else if (call->has_message) {
        refuse (self, call, GRPC_INVALID_ARGUMENT, "this method takes one message, not several");
    } else if (call->kind != CALL_OPERATION) {
        read_service (self, call, data, size);
    } else if (!grpc_exchange_begin (&call->exchange, stream, data, size)) {
        finish (self, call, &call->exchange.status, NULL);
    } else {
        stream->kept = size;
    }
    call->has_message = true;
}

static void on_complete (void *owner, grpc_stream_t *stream)
{
    grpc_service_t *self = ((grpc_client_t *)owner)->service;
    grpc_call_t *call = stream->call;
    if (call->catches_up)
        return;
    if (call->kind == CALL_REFLECTION)
        finish_well (self, call);
    else if (!call->has_message)
        refuse (self, call, GRPC_INVALID_ARGUMENT, "the request has no message");
    else if (call->kind == CALL_OPERATION)
        call_gateway (self, call);
    else
        answer_health (self, call);
}

static void on_sent (void *owner, grpc_stream_t *stream)
{
    grpc_service_t *self = ((grpc_client_t *)owner)->service;
    grpc_call_t *call = stream->call;
    call->client_ns = 0;
    if (call->kind == CALL_OPERATION)
        call_gateway (self, call);
    else if (call->kind == CALL_REFLECTION)
        call->client_ns = after_ms (self, REFLECTION_MS);
    else
        update_watch (self, call);
}

static void on_end (void *owner, grpc_stream_t *stream)
{
    grpc_client_t *client = owner;
    grpc_call_t *call = stream->call;
    if (!call)
        return;
    client->calls--;
    client->service->calls--;
    call->stream = NULL;
    if (!call->correlation) /* otherwise it is freed when the gateway has answered */
        free_call (call);
}

const grpc_events_t grpc_service_events = {.begin = on_begin,
                                           .message = on_message,
                                           .complete = on_complete,
                                           .sent = on_sent,
                                           .end = on_end,
                                           .hold = on_hold};

/*  ---- the service ---------------------------------------------------------------------------- */

/*  Returns the client that has something to read, or NULL. */
static grpc_client_t *take_answer (grpc_service_t *self, const message_t *reply)
{
    grpc_call_t *call = self->waiting;
    while (call && call->correlation != reply->correlation)
        call = call->next;
    if (!call)
        return NULL;
    stop_waiting (self, call);
    if (!call->stream) {
        free_call (call);
        return NULL;
    }
    if (call->catches_up) {
        check_again (self, call, !message_body (reply, failure));
        return call->client;
    }
    grpc_exchange_end (&call->exchange, reply);
    send_result (self, call);
    return call->client;
}

grpc_client_t *grpc_service_receive (grpc_service_t *self, const message_t *reply)
{
    const api_answer_t *answer = message_body (reply, api_answer);
    if (reply->correlation != self->health_correlation)
        return take_answer (self, reply);
    self->health = answer && !answer->code ? HEALTH_SERVING : HEALTH_NOT_SERVING;
    self->health_correlation = 0;
    return NULL;
}

static grpc_stream_t *streams_of (const grpc_client_t *client)
{
    return client->session ? grpc_session_streams (client->session) : NULL;
}

void grpc_service_check (grpc_service_t *self, grpc_client_t *client)
{
    int64_t now = context_now (self->server->ctx);
    for (grpc_stream_t *stream = streams_of (client); stream; stream = stream->next) {
        grpc_call_t *call = stream->call;
        if (!call)
            continue;
        if (call->client_ns && now > call->client_ns) {
            grpc_stream_cut (stream);
            call->client_ns = 0;
            call->finished = true;
        } else if (!call->finished && call->end_ns && now > call->end_ns) {
            refuse (self, call, GRPC_DEADLINE_EXCEEDED, "the deadline of the call has passed");
        } else if (!call->finished) {
            update_watch (self, call);
        }
    }
}

void grpc_service_refuse (grpc_service_t *self, grpc_client_t *client)
{
    for (grpc_stream_t *stream = streams_of (client); stream; stream = stream->next)
        if (stream->call)
            refuse (self, stream->call, GRPC_UNAVAILABLE,
                    "this master is shutting down: ask another one");
}

void grpc_service_forget (grpc_service_t *self, grpc_client_t *client)
{
    grpc_session_destroy (&client->session);
    for (grpc_call_t *call = self->waiting; call; call = call->next)
        if (call->client == client)
            call->client = NULL;
}

void grpc_service_free (grpc_service_t *self)
{
    while (self->waiting) {
        grpc_call_t *call = self->waiting;
        stop_waiting (self, call);
        free_call (call);
    }
}
