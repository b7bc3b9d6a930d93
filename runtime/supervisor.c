#include "runtime/supervisor.h"

#include "runtime/memory.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define INTENSITY_DEFAULT 1
#define INTENSITY_MAX     100000
#define PERIOD_MS_DEFAULT 5000

typedef struct {
    const supervisor_spec_t *spec;
    int64_t *history; /* the times of the last restarts, a ring of intensity */
    unsigned intensity;
    uint64_t restarts; /* in all */
} supervisor_t;

static int spawn (supervisor_t *self, context_t *ctx, size_t i, nexus_error_t *error)
{
    const child_t *child = &self->spec->children[i];
    if (context_spawn (ctx, child, error) == -1)
        return nexus_error_prefix (error, "%s: ", child->name);
    return 0;
}

static int supervisor_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    supervisor_t *self = state;
    self->spec = args;
    self->intensity = self->spec->intensity ? self->spec->intensity : INTENSITY_DEFAULT;
    assert (self->intensity <= INTENSITY_MAX);
    self->history = memory_new (self->intensity * sizeof *self->history);
    for (size_t i = 0; i < self->spec->count; i++) {
        if (spawn (self, ctx, i, error) == -1) {
            free (self->history); /* the shell ends those that have started */
            return -1;
        }
    }
    return 0;
}

static void supervisor_stop (void *state, context_t *ctx)
{
    supervisor_t *self = state;
    (void)ctx;
    free (self->history);
}

/*  Takes note of a restart. False if there were too many: the supervisor fails. */
static bool may_restart (supervisor_t *self, context_t *ctx, size_t i, const char *reason)
{
    const child_t *child = &self->spec->children[i];
    int64_t period_ms = self->spec->period_ms ? self->spec->period_ms : PERIOD_MS_DEFAULT;
    int64_t now = context_now (ctx);
    int64_t *oldest = &self->history[self->restarts % self->intensity];
    if (self->restarts >= self->intensity && now - *oldest <= MS_TO_NS (period_ms)) {
        nexus_error_t error;
        nexus_error_set (&error, NEXUS_UNAVAILABLE,
                         "%s ended more than %u times within %lld ms, at last: %s", child->name,
                         self->intensity, (long long)period_ms, reason);
        log_error (context_log (ctx), "supervisor gives up", LOG_TEXT ("reason", error.text));
        context_fail (ctx, &error);
        return false;
    }
    *oldest = now;
    self->restarts++;
    log_warning (context_log (ctx), "restarting a child", LOG_TEXT ("child", child->name),
                 LOG_UINT ("instance", child->instance), LOG_TEXT ("reason", reason));
    return true;
}

/*  A start that fails counts as a restart, as in OTP. */
static void child_down (supervisor_t *self, context_t *ctx, size_t i, const down_t *down)
{
    restart_t restart = self->spec->children[i].restart;
    if (restart == RESTART_TEMPORARY || (restart == RESTART_TRANSIENT && !down->failed))
        return;
    nexus_error_t error;
    for (const char *why = down->reason; may_restart (self, ctx, i, why); why = error.text) {
        error = (nexus_error_t){0};
        if (spawn (self, ctx, i, &error) == 0)
            return;
    }
}

static void supervisor_receive (void *state, context_t *ctx, const message_t *message)
{
    supervisor_t *self = state;
    const down_t *down = message_body (message, down);
    if (!down || !record_key_is_zero (&down->node))
        return;
    for (size_t i = 0; i < self->spec->count; i++) {
        const child_t *child = &self->spec->children[i];
        if (strcmp (child->name, down->actor) == 0 && child->instance == down->instance) {
            child_down (self, ctx, i, down);
            return;
        }
    }
}

const behaviour_t supervisor_behaviour = {.name = "supervisor",
                                          .state_size = sizeof (supervisor_t),
                                          .start = supervisor_start,
                                          .receive = supervisor_receive,
                                          .stop = supervisor_stop};
