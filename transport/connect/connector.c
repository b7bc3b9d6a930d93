#include "transport/connect/connector.h"

#include "runtime/array.h"
#include "transport/handover.h"
#include "transport/connect/outbound.h"
#include "transport/connect/websockets.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* clang-format off */
RECORD_ENUM_DEFINE (connect_way, CONNECT_WAYS)

#define RECORD_SELF connect_open_t
RECORD_DEFINE (connect_open, 250, 0, "Opens a connection.", CONNECT_OPEN)
#undef RECORD_SELF
/* clang-format on */

enum { REPLY_MS = 250 };

/*  Belongs to its thread until finished is set. */
typedef struct {
    message_t *request;
    outbound_t outbound;
    bool upgrades;
    pthread_t thread;
    int finished_fd;
    atomic_bool finished;
    int fd; /* -1: see error */
    gnutls_session_t tls;
    nexus_error_t error;
} attempt_t;

typedef struct {
    int finished_fd, cancel_fd; /* eventfds */
    ARRAY (attempt_t *) attempts;
    websockets_t websockets;
} connector_t;

static void close_connection (attempt_t *attempt)
{
    if (attempt->tls)
        gnutls_deinit (attempt->tls);
    if (attempt->fd >= 0)
        close (attempt->fd);
    attempt->tls = NULL;
    attempt->fd = -1;
}

static void *run_attempt (void *argument)
{
    attempt_t *attempt = argument;
    const outbound_t *outbound = &attempt->outbound;
    attempt->fd = outbound_connect (outbound, &attempt->error);
    if (attempt->fd >= 0 && attempt->upgrades) {
        response_head_t head;
        attempt->tls = outbound_start_tls (outbound, attempt->fd, &attempt->error);
        if (!attempt->tls ||
            outbound_upgrade (outbound, attempt->fd, attempt->tls, false, &head, &attempt->error))
            close_connection (attempt);
    }
    attempt->finished = true;
    eventfd_write (attempt->finished_fd, 1);
    return NULL;
}

/*  Returns an errno. The thread takes no signals: they are for the program's own threads. */
static int start_thread (attempt_t *attempt)
{
    sigset_t all, own;
    sigfillset (&all);
    pthread_sigmask (SIG_SETMASK, &all, &own);
    int rc = pthread_create (&attempt->thread, NULL, run_attempt, attempt);
    pthread_sigmask (SIG_SETMASK, &own, NULL);
    return rc;
}

static void free_attempt (attempt_t *attempt)
{
    message_release (&attempt->request);
    free (attempt);
}

/*  An attempt ends a little before its request, so that the reason arrives in time. */
static int64_t choose_deadline (int64_t now_ns, const message_t *request)
{
    int64_t margin = (request->deadline_ns - now_ns) / 8;
    return request->deadline_ns - (margin < MS_TO_NS (REPLY_MS) ? margin : MS_TO_NS (REPLY_MS));
}

static void connector_receive (void *state, context_t *ctx, const message_t *message)
{
    connector_t *self = state;
    const connect_open_t *open = message_body (message, connect_open);
    host_port_t server;
    if (!open) {
        context_reply_failure (ctx, message, NEXUS_INVALID,
                               "the connector takes only connect_open");
        return;
    }
    if (!host_port_parse (open->host, strlen (open->host), &server) || server.port || !open->port) {
        context_reply_failure (ctx, message, NEXUS_INVALID, "this is no valid host and port");
        return;
    }
    if (self->attempts.count >=
        (open->flow ? CONNECTOR_ATTEMPTS_MAX / 2 : CONNECTOR_ATTEMPTS_MAX)) {
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED,
                               "%zu other connections are being opened", self->attempts.count);
        return;
    }
    server.port = (uint16_t)open->port;
    attempt_t *attempt = memory_new (sizeof *attempt);
    attempt->request = message_retain ((message_t *)message);
    attempt->outbound = (outbound_t){.server = server,
                                     .direct = open->direct,
                                     .small_segments = open->small_segments,
                                     .tiny_segments = open->tiny_segments,
                                     .deadline_ns = choose_deadline (context_now (ctx), message),
                                     .cancel = &self->cancel_fd};
    attempt->upgrades = open->way == CONNECT_WEBSOCKET;
    attempt->finished_fd = self->finished_fd;
    int code = start_thread (attempt);
    if (code) {
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED, "cannot start a thread: %s",
                               strerror (code));
        free_attempt (attempt);
    } else
        *array_add (&self->attempts) = attempt;
}

static void reply (connector_t *self, context_t *ctx, attempt_t *attempt)
{
    payload_t *socket = NULL;
    if (attempt->tls)
        socket =
            websockets_open (&self->websockets, ctx, attempt->fd, attempt->tls, &attempt->error);
    else if (attempt->fd >= 0)
        socket = handover_new (attempt->fd, NULL);
    if (socket)
        context_reply_payload (ctx, attempt->request, &done_record, &(done_t){0}, &socket);
    else
        context_reply_failure (ctx, attempt->request, attempt->error.code, "%s",
                               attempt->error.text);
}

static void reply_to_finished (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    connector_t *self = state;
    eventfd_read (fd, &(eventfd_t){0});
    for (size_t i = self->attempts.count; i-- > 0;) {
        attempt_t *attempt = self->attempts.items[i];
        if (!attempt->finished)
            continue;
        pthread_join (attempt->thread, NULL);
        reply (self, ctx, attempt);
        free_attempt (attempt);
        array_remove_unordered (&self->attempts, i);
    }
}

static int connector_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)args;
    connector_t *self = state;
    self->finished_fd = eventfd (0, EFD_NONBLOCK | EFD_CLOEXEC);
    self->cancel_fd = self->finished_fd < 0 ? -1 : eventfd (0, EFD_CLOEXEC);
    if (self->cancel_fd < 0) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot start the connector: %s",
                         strerror (errno));
        if (self->finished_fd >= 0)
            close (self->finished_fd);
        return -1;
    }
    context_poll (ctx, NULL, self->finished_fd, POLLIN, reply_to_finished);
    return 0;
}

static void connector_stop (void *state, context_t *ctx)
{
    connector_t *self = state;
    eventfd_write (self->cancel_fd, 1);
    for (size_t i = 0; i < self->attempts.count; i++) {
        attempt_t *attempt = self->attempts.items[i];
        pthread_join (attempt->thread, NULL);
        close_connection (attempt);
        context_reply_failure (ctx, attempt->request, NEXUS_UNAVAILABLE, "the node is stopping");
        free_attempt (attempt);
    }
    array_free (&self->attempts);
    context_poll (ctx, NULL, self->finished_fd, 0, NULL);
    close (self->finished_fd);
    close (self->cancel_fd);
}

const behaviour_t connector_behaviour = {.name = "connector",
                                         .state_size = sizeof (connector_t),
                                         .start = connector_start,
                                         .receive = connector_receive,
                                         .stop = connector_stop};
