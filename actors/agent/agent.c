/*  agent - the actor that represents a worker to the masters. This file connects its parts. */
#include "actors/agent/agent.h"

#include "actors/agent/metric_queue.h"
#include "actors/agent/newest.h"
#include "actors/agent/reporter.h"
#include "actors/agent/worker_end.h"
#include "actors/agent/worker_profiles.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/assignment_change.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/messages/restart.h"

enum {
    METRICS_BYTES_MAX = 1 << 20,
    ANNOUNCE_MS = 3000, /* a restart waits so long for the leader to learn of it */
    /*  After a pause, the masters have so long to stop the ranks. They also stop those on other
        workers, which would else fail and use an attempt. */
    DRAIN_MS = 5000,
};

enum { TIMER_HEARTBEAT, TIMER_ANNOUNCE };

typedef struct {
    const agent_args_t *args;

    /*  A part uses only those above it. */
    master_acks_t acks;
    orders_t orders;
    waits_t waits;
    local_ranks_t ranks;
    reporter_t reporter;
    worker_profiles_t profiles;
    metric_queue_t metrics;
    worker_end_t end;

    bool changed;       /* there is something new to report */
    message_t *restart; /* a restart_pause, until the leader knows of it; or NULL */
    bool is_adopting;   /* the executor waits until this process knows the GPUs */
} agent_t;

static void tell_actor (const agent_t *self, context_t *ctx, const char *actor,
                        const record_t *kind, const void *body)
{
    address_t to = address_local (actor, 0);
    if (self->args->tells_paths)
        context_send (ctx, &to, kind, body);
}

static bool is_removed (const agent_t *self)
{
    return self->end.removed_ns != 0;
}

static remaining_work_t describe_work (const agent_t *self)
{
    const assignment_t *assignment = orders_assignment (&self->orders);
    const task_states_t *tasks = local_ranks_tasks (&self->ranks);
    return (remaining_work_t){.has_tasks = tasks->tasks.count > 0,
                              .has_shards = assignment && assignment->shards.count,
                              .has_metrics = self->metrics.points.count > 0,
                              .is_closing = tasks->closing};
}

/*  ---- the assignment -------------------------------------------------------------------- */

static void send_orders (agent_t *self, context_t *ctx)
{
    orders_send (&self->orders, ctx, reporter_resources (&self->reporter), &self->args->protection);
    local_ranks_update (&self->ranks, ctx);
}

static void follow_pause (agent_t *self, context_t *ctx, int64_t drain_ms)
{
    const bool is_paused = self->args->is_paused && self->args->is_paused (self->args->pause_file);
    if (orders_follow_pause (&self->orders, ctx, is_paused, drain_ms) && self->orders.assignment &&
        !is_removed (self))
        send_orders (self, ctx);
}

static void take_assignment (agent_t *self, context_t *ctx, const message_t *message)
{
    const assignment_t *assignment = message->body;
    const assignment_t *present = orders_assignment (&self->orders);
    self->changed = true; /* also for a repeated one, because this master has no report about it */
    if (is_removed (self) || (present && assignment->version <= present->version))
        return;
    follow_pause (self, ctx, DRAIN_MS);
    newest_keep (&self->orders.assignment, message);
    const assignment_t groups = {.groups = {assignment->groups.items, assignment->groups.count}};
    tell_actor (self, ctx, "paths", &assignment_record, &groups);
    tell_actor (self, ctx, "drill", &assignment_record, &groups);
    tell_actor (self, ctx, "torchrun", &assignment_record, assignment);
    tell_actor (self, ctx, "meter", &assignment_record, &groups);
    send_orders (self, ctx);
}

/*  If it does not fit, the leader learns that from the next report, and sends a complete assignment. */
static void take_change (agent_t *self, context_t *ctx, const message_t *message)
{
    const assignment_t *present = orders_assignment (&self->orders);
    arena_t arena = {0};
    assignment_t whole;
    self->changed = true;
    if (present && assignment_change_apply (message->body, present, &arena, &whole)) {
        message_t *complete =
            message_new (&assignment_record, &whole, NULL, &message->to, &message->from);
        take_assignment (self, ctx, complete);
        message_release (&complete);
    }
    arena_reset (&arena);
}

/*  ---- a restart of the worker ----------------------------------------------------------- */

static void announce_restart (agent_t *self, context_t *ctx, const message_t *message)
{
    const uint64_t bytes = self->args->used_memory ? self->args->used_memory () : 0;
    self->reporter.restart_ms = RESTART_MIN_MS + bytes / RESTART_BYTES_PER_MS;
    self->changed = true;
    newest_keep (&self->restart, message);
    context_after (ctx, MS_TO_NS (ANNOUNCE_MS), TIMER_ANNOUNCE);
}

static void end_announcement (agent_t *self, context_t *ctx)
{
    if (self->restart)
        context_reply (ctx, self->restart, &done_record, &(done_t){0});
    message_release (&self->restart);
}

static void leave_state (const agent_t *self)
{
    adoption_t *adoption = self->args->adoption;
    adoption_put (adoption, &adopted_agent_record, &(adopted_agent_t){self->reporter.session});
    if (self->orders.assignment && !is_removed (self))
        adoption_put (adoption, &assignment_record, orders_assignment (&self->orders));
    if (self->reporter.gpus)
        adoption_put (adoption, &gpu_states_record, self->reporter.gpus->body);
    local_ranks_leave (&self->ranks, adoption);
    metric_queue_leave (&self->metrics, adoption);
}

static void resume (context_t *ctx, const char *actor)
{
    address_t to = address_local (actor, 0);
    context_send (ctx, &to, &restart_pause_record, &(restart_pause_t){.on = false});
}

static void adopt_state (agent_t *self, context_t *ctx)
{
    const adoption_t *adoption = self->args->adoption;
    self->is_adopting = true;
    ADOPTION_EACH (item, adoption, adopted_agent, 0)
        self->reporter.session = ((const adopted_agent_t *)item->body)->session;
    ADOPTION_EACH (item, adoption, gpu_states, 0)
        (void)reporter_take (&self->reporter, item);
    local_ranks_adopt (&self->ranks, adoption);
    metric_queue_adopt (&self->metrics, ctx, adoption);
    ADOPTION_EACH (item, adoption, assignment, 0)
        take_assignment (self, ctx, item);
    resume (ctx, "logs");
}

/*  ---- from the masters ------------------------------------------------------------------ */

static void take_masters (agent_t *self, context_t *ctx, const master_list_t *masters)
{
    known_masters_t *known = &self->acks.masters;
    address_t file = address_local ("masters_file", 0), auditor = address_local ("auditor", 0);
    if (!known_masters_take (known, ctx, masters->index, masters->masters.items,
                             masters->masters.count))
        return;
    log_info (context_log (ctx), "received a new list of masters",
              LOG_UINT ("count", known->count), LOG_UINT ("index", known->index));
    context_send (ctx, &file, &master_list_record, masters);
    context_send (ctx, &auditor, &master_list_record, masters);
    tell_actor (self, ctx, "paths", &master_list_record, masters);
}

static void take_ack (agent_t *self, context_t *ctx, const message_t *message)
{
    const report_ack_t *ack = message->body;
    const master_t *master = known_masters_find (&self->acks.masters, &message->from.node);
    if (!master)
        return;
    self->changed |= master_acks_take (&self->acks, ctx, master, ack);
    if (ack->leading)
        waits_take_leader (&self->waits, context_now (ctx));
    if (ack->leading && ack->restarting)
        end_announcement (self, ctx);
    if (worker_end_take_ack (&self->end, ctx, ack)) {
        /*  The masters have already placed the tasks on other workers. */
        local_ranks_stop_all (&self->ranks, ctx);
        orders_send_none (ctx, self->args->resources);
    }
}

/*  Sends the metrics of this worker. Masters pass them on to Prometheus, which may not reach
    workers. */
static void reply_metrics (context_t *ctx, const message_t *message)
{
    buffer_t text = {.limit = METRICS_BYTES_MAX};
    metrics_render (context_metrics (ctx), ((const metrics_request_t *)message->body)->openmetrics,
                    &text);
    if (text.failed)
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED, "the metrics exceed %d bytes",
                               METRICS_BYTES_MAX);
    else
        context_reply (ctx, message, &metrics_text_record,
                       &(metrics_text_t){{text.data, text.size}});
    buffer_free (&text);
}

static void receive_from_master (agent_t *self, context_t *ctx, const message_t *message)
{
    if (message_body (message, assignment))
        take_assignment (self, ctx, message);
    else if (message_body (message, assignment_change))
        take_change (self, ctx, message);
    else if (message_body (message, report_ack))
        take_ack (self, ctx, message);
    else if (message_body (message, master_list))
        take_masters (self, ctx, message->body);
    else if (message_body (message, profiles_read))
        worker_profiles_reply (&self->profiles, ctx, &self->ranks, message);
    else if (message_body (message, metrics_request))
        reply_metrics (ctx, message);
}

/*  ---- from this worker ------------------------------------------------------------------ */

static void take_metrics (agent_t *self, context_t *ctx, const message_t *message)
{
    local_rank_t *local = local_ranks_upsert (&self->ranks, message);
    if (!local) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the worker does not know this task yet: send the values again");
        return;
    }
    local_rank_take_metrics (local, message->body, context_now (ctx));
    metric_queue_add (&self->metrics, ctx, local->job_id, local->rank, message->body);
    context_reply (ctx, message, &done_record, &(done_t){0});
}

static void take_task_profile (agent_t *self, context_t *ctx, const message_t *message)
{
    local_rank_t *local = local_ranks_upsert (&self->ranks, message);
    if (!local)
        return;
    const exchange_profile_t *profile = message->body;
    local_rank_take_profile (local, message, context_now (ctx));
    tell_actor (self, ctx, "drill", &exchange_profile_record,
                &(exchange_profile_t){
                    .job_id = local->job_id, .rank = local->rank, .stalled_ms = profile->stalled_ms});
}

static void receive_from_task (agent_t *self, context_t *ctx, const message_t *message)
{
    if (message_body (message, task_join))
        self->changed |= local_ranks_take_join (&self->ranks, ctx, message);
    else if (message_body (message, task_metrics))
        take_metrics (self, ctx, message);
    else if (message_body (message, exchange_profile))
        take_task_profile (self, ctx, message);
    else if (message_body (message, memory_ask))
        local_ranks_offer_memory (&self->ranks, ctx, message);
}

static void receive_from_actor (agent_t *self, context_t *ctx, const message_t *message)
{
    self->changed |= reporter_take (&self->reporter, message);
    if (message_body (message, task_states)) {
        tell_actor (self, ctx, "paths", &task_states_record, message->body);
        local_ranks_take_tasks (&self->ranks, ctx, message);
        self->changed = true;
    } else if (message_body (message, gpu_states) && self->is_adopting) {
        resume (ctx, "executor");
        self->is_adopting = false;
    } else if (message_body (message, usage_sample) && !is_removed (self)) {
        reporter_send_usage (&self->reporter, ctx, message->body);
    } else if (message_body (message, restart_pause)) {
        announce_restart (self, ctx, message);
    } else if (message_body (message, leave_cluster)) {
        worker_end_take_leave (&self->end, ctx, describe_work (self));
        self->changed = true;
    } else if (message_body (message, pace_traffic)) {
        self->profiles.traffic = *(const pace_traffic_t *)message->body;
    } else if (message_body (message, exchange_profile)) {
        worker_profiles_take_shard (&self->profiles, ctx, message);
    } else if (message_body (message, path_list) || message_body (message, torchrun_faults)) {
        waits_take_paths (&self->waits, message, context_now (ctx));
    }
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void agent_receive (void *state, context_t *ctx, const message_t *message)
{
    agent_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        metric_queue_take_reply (&self->metrics, ctx, message);
    else if (message->role == ROLE_MASTER)
        receive_from_master (self, ctx, message);
    else if (message->role == ROLE_TASK)
        receive_from_task (self, ctx, message);
    else if (message->role == ROLE_LOCAL)
        receive_from_actor (self, ctx, message);
}

static void agent_end_turn (void *state, context_t *ctx)
{
    agent_t *self = state;
    if (is_removed (self))
        return;
    if (self->changed) {
        const leaving_t stage = worker_end_stage (&self->end, describe_work (self), context_now (ctx));
        if (reporter_send (&self->reporter, ctx, stage))
            local_ranks_update (&self->ranks, ctx);
        self->changed = false;
    }
    const master_ack_t *leader = master_acks_find_leader (&self->acks);
    if (leader)
        metric_queue_send (&self->metrics, ctx, &leader->master);
}

static int64_t find_interval_ms (const agent_t *self)
{
    const master_ack_t *leader = is_removed (self) ? NULL : master_acks_find_leader (&self->acks);
    int64_t wanted_ms = leader ? (int64_t)leader->ack.interval_ms : 0;
    return wanted_ms > self->args->heartbeat_ms ? wanted_ms : self->args->heartbeat_ms;
}

static void agent_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    agent_t *self = state;
    (void)id;
    if (data == TIMER_ANNOUNCE) {
        end_announcement (self, ctx);
        return;
    }
    worker_end_tick (&self->end, ctx, describe_work (self));
    follow_pause (self, ctx, DRAIN_MS);
    local_ranks_tick (&self->ranks, context_now (ctx));
    self->changed = true;
    /*  The interval changes only here, so that a report announces it before it begins. */
    self->reporter.interval_ms = find_interval_ms (self);
    context_after (ctx, MS_TO_NS (self->reporter.interval_ms), TIMER_HEARTBEAT);
}

static int agent_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    agent_t *self = state;
    (void)error;
    self->args = args;
    known_masters_init (&self->acks.masters, self->args->masters_index, self->args->masters,
                        self->args->master_count);
    self->ranks = (local_ranks_t){.args = self->args, .orders = &self->orders, .waits = &self->waits};
    /*  Not 0, and below 2^63, because some JSON readers support only signed numbers. */
    const uint64_t session = (context_random (ctx) >> 1) | 1;
    self->reporter = (reporter_t){.args = self->args,
                                  .acks = &self->acks,
                                  .orders = &self->orders,
                                  .ranks = &self->ranks,
                                  .waits = &self->waits,
                                  .session = session,
                                  .interval_ms = self->args->heartbeat_ms};
    worker_end_init (&self->end, self->args, context_now (ctx));
    follow_pause (self, ctx, 0);
    if (adoption_is_loaded (self->args->adoption))
        adopt_state (self, ctx);
    context_after (ctx, 0, TIMER_HEARTBEAT);
    return 0;
}

static void agent_stop (void *state, context_t *ctx)
{
    agent_t *self = state;
    (void)ctx;
    if (adoption_has_begun (self->args->adoption))
        leave_state (self);
    message_release (&self->restart);
    metric_queue_free (&self->metrics);
    worker_profiles_free (&self->profiles);
    reporter_free (&self->reporter);
    local_ranks_free (&self->ranks);
    waits_free (&self->waits);
    message_release (&self->orders.assignment);
    master_acks_free (&self->acks);
}

const behaviour_t agent_behaviour = {
    .name = "agent",
    .state_size = sizeof (agent_t),
    .start = agent_start,
    .receive = agent_receive,
    .timer = agent_timer,
    .end_turn = agent_end_turn,
    .stop = agent_stop,
};
