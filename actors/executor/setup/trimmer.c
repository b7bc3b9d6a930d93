/*  trimmer - the I/O actor that keeps the cache of environments within its limit */
#include "actors/executor/setup/trimmer.h"

#include "actors/executor/messages.h"
#include "actors/executor/setup/cache.h"
#include "runtime/memory.h"
#include "storage/side_thread.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

enum { STOP_TIMEOUT_MS = 2000 }; /* to interrupt the work does no harm */

/*  It has copies of the arguments, because the thread may outlive the actor. */
typedef struct {
    char dir[PATH_MAX];
    uint64_t bytes_max;
    cache_trimmed_t result;
} trim_t;

typedef struct {
    trim_t *trim;
    side_thread_t *thread;
    uint64_t timer; /* until fresh entries are flushed */
    bool busy, again, too_large;
} trimmer_t;

static void run_trim (void *argument)
{
    trim_t *trim = argument;
    trim->result = cache_trim (trim->dir, trim->bytes_max);
}

static void begin_trim (trimmer_t *self)
{
    self->again = self->busy;
    if (!self->busy)
        side_thread_start (self->thread);
    self->busy = true;
}

static void end_trim (void *state, context_t *ctx, void *socket, int fd, short events)
{
    trimmer_t *self = state;
    (void)socket;
    (void)fd;
    (void)events;
    if (!side_thread_finish (self->thread))
        return;
    cache_trimmed_t result = self->trim->result;
    bool too_large = result.bytes > self->trim->bytes_max;
    if (result.evicted)
        log_info (
            context_log (ctx),
            "deleted old environments and downloads of jobs, to stay within files.environments",
            LOG_UINT ("count", result.evicted), LOG_UINT ("bytes_left", result.bytes),
            LOG_TEXT ("names", result.names));
    if (too_large && !self->too_large)
        log_warning (context_log (ctx),
                     "the environments in use are larger than files.environments, so later jobs "
                     "must set them up again: raise it in the worker's configuration",
                     LOG_UINT ("bytes", result.bytes));
    context_cancel (ctx, self->timer);
    if (result.has_fresh)
        self->timer = context_after (ctx, MS_TO_NS (CACHE_FRESH_S * 1000), 0);
    self->too_large = too_large;
    self->busy = false;
    if (self->again)
        begin_trim (self);
}

static int trimmer_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    trimmer_t *self = state;
    const trimmer_args_t *config = args;
    self->trim = memory_new (sizeof (trim_t));
    snprintf (self->trim->dir, sizeof (self->trim->dir), "%s", config->dir);
    self->trim->bytes_max = config->bytes_max;
    self->thread = side_thread_new ("trimmer", run_trim, self->trim, error);
    if (!self->thread) {
        free (self->trim);
        return -1;
    }
    context_poll (ctx, NULL, side_thread_fd (self->thread), POLLIN, end_trim);
    begin_trim (self);
    return 0;
}

static void trimmer_receive (void *state, context_t *ctx, const message_t *message)
{
    trimmer_t *self = state;
    const environment_released_t *released = message_body (message, environment_released);
    (void)ctx;
    if (released && message->role == ROLE_LOCAL &&
        (released->changed || self->too_large || self->busy))
        begin_trim (self);
}

static void trimmer_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)ctx;
    (void)timer;
    (void)data;
    begin_trim (state);
}

static void trimmer_stop (void *state, context_t *ctx)
{
    trimmer_t *self = state;
    context_poll (ctx, NULL, side_thread_fd (self->thread), 0, NULL);
    if (side_thread_destroy (&self->thread, STOP_TIMEOUT_MS))
        free (self->trim);
}

const behaviour_t trimmer_behaviour = {
    .name = "trimmer",
    .state_size = sizeof (trimmer_t),
    .start = trimmer_start,
    .receive = trimmer_receive,
    .timer = trimmer_timer,
    .stop = trimmer_stop,
};
