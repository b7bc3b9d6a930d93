#include "actors/executor/session/sessions.h"

#include "actors/executor/session/passing.h"
#include "actors/executor/session/server.h"
#include "actors/protocol/messages/config.h"
#include "runtime/array.h"
#include "transport/handover.h"
#include "transport/paths/tunnel_broker.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

typedef struct {
    message_t *order; /* retained */
    uint64_t request; /* to "paths"; 0: it has replied */
    int socket;       /* to the session process; or -1 */
    bool is_answered;
} session_t;

typedef struct {
    const tasks_config_t *config;
    ARRAY (session_t) sessions;
} sessions_t;

static void remove_session (sessions_t *self, context_t *ctx, size_t i, const nexus_error_t *why)
{
    session_t *session = &self->sessions.items[i];
    if (!session->is_answered)
        context_reply_failure (ctx, session->order, why->code, "%s", why->text);
    if (session->socket >= 0) {
        context_poll (ctx, NULL, session->socket, 0, NULL);
        close (session->socket);
    }
    message_release (&session->order);
    array_remove_unordered (&self->sessions, i);
}

/*  The job controls the answer, so it is only text. */
static void read_answer (void *state, context_t *ctx, void *socket, int fd, short events)
{
    sessions_t *self = state;
    char text[SERVER_ANSWER_MAX + 1] = "";
    nexus_error_t why = {
        NEXUS_CONFLICT, "cannot start nexus in the rank: it has just ended, its folder is gone, or "
                        "an earlier release has started it"};
    (void)socket, (void)events;
    size_t i = 0;
    while (self->sessions.items[i].socket != fd)
        i++;
    session_t *session = &self->sessions.items[i];
    const ssize_t size = recv (fd, text, SERVER_ANSWER_MAX, MSG_DONTWAIT);
    if (size < 0 && errno == EAGAIN)
        return;
    if (size > 0 && !*text && !session->is_answered) {
        session->is_answered = true;
        context_reply (ctx, session->order, &done_record, &(done_t){0});
        return;
    }
    if (*text && record_text_valid (text, strlen (text)))
        nexus_error_set (&why, NEXUS_CONFLICT, "%s", text);
    remove_session (self, ctx, i, &why);
}

/*  Takes over the tunnel. */
static int enter_rank (context_t *ctx, session_t *session, int tunnel, nexus_error_t *error)
{
    session_order_t order = *(const session_order_t *)session->order->body;
    const address_t process = address_local ("process", 0);
    int fds[PASSING_MAX] = {tunnel, -1, -1}, ends[2] = {-1, -1}, rc = 0;
    buffer_t bytes = {.limit = SERVER_ORDER_MAX};
    order.ticket = order.secret = (record_key_t){{0}};
    record_encode (&session_order_record, &order, &bytes);
    if (*order.exec.terminal) /* Landlock lets a job open none */
        server_open_terminal (fds + 1);
    if (bytes.failed)
        rc = nexus_error_set (error, NEXUS_INVALID,
                              "the command has more than 128 KiB: send a script as its input");
    else if (socketpair (AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) ||
             passing_send (ends[0], bytes.data, bytes.size, fds) < 0)
        rc =
            nexus_error_set (error, NEXUS_EXHAUSTED, "cannot open a session: %s", strerror (errno));
    passing_close (fds);
    buffer_free (&bytes);
    if (rc) {
        passing_close ((int[]){ends[0], ends[1], -1});
        return -1;
    }
    session->socket = ends[0];
    payload_t *payload = handover_new (ends[1], &(origin_t){.wire = -1});
    context_send_payload (ctx, &process, &session_order_record, &order, &payload);
    context_poll (ctx, NULL, session->socket, POLLIN, read_answer);
    log_info (context_log (ctx), order.port ? "a user forwards a port" : "a user runs a command",
              LOG_TEXT ("user", order.user), LOG_TEXT ("job", order.exec.job_id),
              LOG_INT ("rank", order.exec.rank));
    return 0;
}

static void take_tunnel (sessions_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->sessions.count; i++) {
        session_t *session = &self->sessions.items[i];
        if (session->request != reply->correlation)
            continue;
        const failure_t *failure = message_body (reply, failure);
        nexus_error_t why;
        session->request = 0;
        if (failure)
            nexus_error_set (&why, NEXUS_UNAVAILABLE,
                             "cannot open a tunnel to the API port of the master: %s",
                             failure->text);
        if (failure || enter_rank (ctx, session, handover_take (reply, NULL), &why))
            remove_session (self, ctx, i, &why);
        return;
    }
}

static int admit (const sessions_t *self, const session_order_t *order, nexus_error_t *error)
{
    const char *kind = order->port ? "forward" : "exec";
    size_t of_job = 0;
    for (size_t i = 0; i < self->sessions.count; i++) {
        const session_order_t *other = self->sessions.items[i].order->body;
        of_job += !strcmp (other->exec.job_id, order->exec.job_id);
    }
    if (order->port ? self->config->no_forward : self->config->no_exec)
        return nexus_error_set (error, NEXUS_DENIED, "the machine's owner forbids %s (--no-%s)",
                                kind, kind);
    if (of_job >= SESSIONS_PER_JOB_MAX || self->sessions.count >= SESSIONS_MAX)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "a worker has at most %d sessions, and %d for one job: end one",
                                SESSIONS_MAX, SESSIONS_PER_JOB_MAX);
    return 0;
}

static void sessions_receive (void *state, context_t *ctx, const message_t *message)
{
    sessions_t *self = state;
    const session_order_t *order = message_body (message, session_order);
    const address_t paths = address_local ("paths", 0);
    nexus_error_t why;
    if (message->flags & MESSAGE_REPLY)
        take_tunnel (self, ctx, message);
    else if (!order || message->role != ROLE_MASTER)
        return;
    else if (admit (self, order, &why))
        context_reply_failure (ctx, message, why.code, "%s", why.text);
    else {
        const tunnel_dial_t dial = {message->from.node, order->ticket, order->secret};
        *array_add (&self->sessions) = (session_t){
            .order = message_retain ((message_t *)message),
            .request = context_request (ctx, &paths, &tunnel_dial_record, &dial, SESSION_OPEN_MS),
            .socket = -1};
    }
}

static int sessions_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    ((sessions_t *)state)->config = args;
    return 0;
}

static void sessions_stop (void *state, context_t *ctx)
{
    sessions_t *self = state;
    while (self->sessions.count)
        remove_session (self, ctx, 0, &(nexus_error_t){NEXUS_UNAVAILABLE, "the worker stops"});
    array_free (&self->sessions);
}

const behaviour_t sessions_behaviour = {.name = SESSIONS_ACTOR,
                                        .state_size = sizeof (sessions_t),
                                        .start = sessions_start,
                                        .receive = sessions_receive,
                                        .stop = sessions_stop};
