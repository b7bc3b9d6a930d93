/*  worker_end - when a worker that leaves the cluster, or was removed from it, ends */
#include "actors/agent/worker_end.h"

void worker_end_init (worker_end_t *self, const agent_args_t *args, int64_t now_ns)
{
    *self = (worker_end_t){.args = args, .led_ns = now_ns, .used_ns = now_ns};
}

bool worker_end_take_ack (worker_end_t *self, context_t *ctx, const report_ack_t *ack)
{
    if (ack->leading && ack->ephemeral)
        self->led_ns = context_now (ctx);
    if (!ack->removed || self->removed_ns)
        return false;
    if (!self->args->is_ephemeral)
        log_error (context_log (ctx),
                   "this worker was removed from the cluster: it stops its tasks and ends. To join "
                   "again, it needs an empty directory and a new join token");
    self->removed_ns = context_now (ctx);
    return true;
}

void worker_end_take_leave (worker_end_t *self, context_t *ctx, remaining_work_t work)
{
    self->stopped_ns = context_now (ctx);
    if (work.has_shards)
        log_info (context_log (ctx), "this worker waits until its aggregators have moved to other "
                                     "workers. A second signal ends it at once");
}

static leaving_facts_t describe_leaving (const worker_end_t *self, remaining_work_t work,
                                         int64_t now_ns)
{
    return (leaving_facts_t){.is_closing = work.is_closing,
                             .stopped_ms =
                                 self->stopped_ns ? NS_TO_MS (now_ns - self->stopped_ns) : -1,
                             .has_news = work.has_tasks || work.has_metrics,
                             .unled_ms = NS_TO_MS (now_ns - self->led_ns),
                             .unused_ms = NS_TO_MS (now_ns - self->used_ns),
                             .idle_timeout_ms = self->args->idle_timeout_ms};
}

leaving_t worker_end_stage (const worker_end_t *self, remaining_work_t work, int64_t now_ns)
{
    const leaving_facts_t facts = describe_leaving (self, work, now_ns);
    return self->args->is_ephemeral ? leaving_stage (&facts) : LEAVING_NOT;
}

/*  Ends a removed worker when its last task has ended. It waits for one interval first, so that the
    executor has reported all tasks. */
static void end_if_idle (const worker_end_t *self, context_t *ctx, remaining_work_t work)
{
    if (work.has_tasks ||
        context_now (ctx) - self->removed_ns < MS_TO_NS (self->args->heartbeat_ms))
        return;
    nexus_error_t error;
    nexus_error_set (
        &error, NEXUS_REMOVED, "%s",
        !self->args->is_ephemeral
            ? "this worker was removed from the cluster. To join again, it needs an empty "
              "directory and a new join token"
        : self->stopped_ns ? "this worker has left the cluster"
                           : "this worker ends, because the masters have removed it: it was idle "
                             "or lost, or an operator did that");
    context_fail (ctx, &error);
}

static void end_if_forsaken (worker_end_t *self, context_t *ctx, remaining_work_t work)
{
    if (work.has_tasks || work.has_shards)
        self->used_ns = context_now (ctx);
    const leaving_facts_t facts = describe_leaving (self, work, context_now (ctx));
    if (!leaving_gives_up (&facts))
        return;
    nexus_error_t error;
    nexus_error_set (&error, NEXUS_REMOVED,
                     "this worker ends without an answer of the masters. They remove it later");
    context_fail (ctx, &error);
}

void worker_end_tick (worker_end_t *self, context_t *ctx, remaining_work_t work)
{
    if (self->removed_ns)
        end_if_idle (self, ctx, work);
    else if (self->args->is_ephemeral)
        end_if_forsaken (self, ctx, work);
}
