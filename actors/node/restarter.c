/*  restarter - the I/O actor that begins a restart of its worker, and says how the last one has ended */
#include "actors/node/restarter.h"

#include "actors/executor/messages.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/restart.h"
#include "nexus_version.h"

#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#define VERSION NEXUS_VERSION " (" NEXUS_COMMIT ")"

enum { PAUSE_MS = 600000 }; /* "process" may have many starts before it */

/*  The second answer of "executor" shows that it has all that "process" has sent, also through "logs". */
static const char *const paused_actors[] = {"executor", "process", "logs", "executor", "agent"};

typedef struct {
    const restarter_args_t *args;
    restart_result_t result;
    size_t asked;     /* of paused_actors; 0: no restart has begun */
    message_t *order; /* until "executor" has agreed; or NULL */
} restarter_t;

/*  A reader sees the whole line or no file. */
static void write_result (const restarter_t *self, const char *failure)
{
    char path[1100], part[1110];
    (void)snprintf (path, sizeof (path), "%s/" RESTARTER_RESULT_FILE, self->args->config->dir);
    (void)snprintf (part, sizeof (part), "%s.part", path);
    int fd = open (part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0)
        return;
    bool is_written = dprintf (fd, "%s\n", failure) > 0;
    if (close (fd) || !is_written || rename (part, path))
        unlink (part);
}

static void refuse (const restarter_t *self, context_t *ctx, const message_t *order,
                    const char *why)
{
    char text[501];
    (void)snprintf (text, sizeof (text),
                    "worker %s does not restart, and runs on unchanged: %.380s",
                    self->args->config->name, why);
    log_error (context_log (ctx), "this worker does not restart", LOG_TEXT ("reason", why));
    context_reply_failure (ctx, order, NEXUS_CONFLICT, "%s", text);
    if (order->role == ROLE_LOCAL)
        write_result (self, text);
}

static void pause_next (restarter_t *self, context_t *ctx)
{
    address_t to = address_local (paused_actors[self->asked++], 0);
    context_request (ctx, &to, &restart_pause_record, &(restart_pause_t){.on = true}, PAUSE_MS);
}

static void take_order (restarter_t *self, context_t *ctx, const message_t *order)
{
    const reexec_t *reexec = self->args->reexec;
    nexus_error_t error;
    if (!reexec)
        refuse (self, ctx, order,
                "another program embeds it; drain the worker, and restart that program");
    else if (!*adopted_text (self->args->config->dir))
        refuse (self, ctx, order, "the path of its directory is not UTF-8");
    else if (self->asked)
        refuse (self, ctx, order, "another restart has begun");
    else if (reexec_check (reexec, &error) || adoption_prepare (reexec->adoption, &error))
        refuse (self, ctx, order, error.text);
    else {
        self->order = message_retain ((message_t *)order);
        pause_next (self, ctx);
    }
}

static void take_paused (restarter_t *self, context_t *ctx, const failure_t *failure)
{
    const reexec_t *reexec = self->args->reexec;
    if (self->order && failure) {
        refuse (self, ctx, self->order, failure->text);
        message_release (&self->order);
        self->asked = 0;
        return;
    }
    if (self->order) {
        log_info (context_log (ctx), "this worker restarts, and keeps its ranks",
                  LOG_TEXT ("program", reexec->program));
        context_reply (ctx, self->order, &restart_result_record, &self->result);
        message_release (&self->order);
    }
    if (failure)
        adoption_fail (reexec->adoption, failure->text);
    if (self->asked < sizeof (paused_actors) / sizeof (paused_actors[0])) {
        pause_next (self, ctx);
        return;
    }
    address_t services = address_local ("services", 0);
    adoption_begin (reexec->adoption);
    context_send (ctx, &services, &tasks_stopped_record, &(tasks_stopped_t){.now = true});
}

static void restarter_receive (void *state, context_t *ctx, const message_t *message)
{
    restarter_t *self = state;
    const restart_order_t *order = message_body (message, restart_order);
    if (message->flags & MESSAGE_REPLY)
        take_paused (self, ctx, message_body (message, failure));
    else if (!order || (message->role != ROLE_MASTER && message->role != ROLE_LOCAL))
        return;
    else if (order->begin)
        take_order (self, ctx, message);
    else
        context_reply (ctx, message, &restart_result_record, &self->result);
}

static int restarter_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    restarter_t *self = state;
    (void)error;
    self->args = args;
    const reexec_t *reexec = self->args->reexec;
    self->result = (restart_result_t){.name = self->args->config->name,
                                      .version = VERSION,
                                      .start = context_random (ctx) >> 11, /* exact in JSON */
                                      .failure = reexec ? reexec->failure : "",
                                      .has_adopted = reexec && reexec->state >= 0};
    if (!reexec || (reexec->state < 0 && !*reexec->failure))
        return 0;
    ADOPTION_EACH (item, reexec->adoption, adopted_task, 0)
        self->result.ranks++;
    if (*reexec->failure)
        log_error (context_log (ctx), "the restart of this worker has failed",
                   LOG_TEXT ("reason", reexec->failure));
    else
        log_info (context_log (ctx), "this worker has restarted", LOG_TEXT ("version", VERSION),
                  LOG_UINT ("ranks", self->result.ranks));
    char text[501] = "";
    if (*reexec->failure)
        (void)snprintf (text, sizeof (text), "worker %.63s is back, but %s", self->result.name,
                        reexec->failure);
    write_result (self, text);
    return 0;
}

static void restarter_stop (void *state, context_t *ctx)
{
    (void)ctx;
    message_release (&((restarter_t *)state)->order);
}

const behaviour_t restarter_behaviour = {
    .name = RESTARTER_ACTOR,
    .state_size = sizeof (restarter_t),
    .start = restarter_start,
    .receive = restarter_receive,
    .stop = restarter_stop,
};
