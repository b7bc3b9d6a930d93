/*  local_ranks - the ranks of a worker that talk to it through libnexus */
#include "actors/agent/local_ranks.h"

#include "actors/agent/newest.h"
#include "actors/protocol/messages/adopted.h"

#include <stdio.h>
#include <string.h>

enum {
    CURRENT_MS = 5000,      /* see is_current */
    EARLY_JOINS_MAX = 1024, /* further tasks ask again */
};

/*  ---- one rank -------------------------------------------------------------------------- */

static bool is_run (const local_rank_t *local, const char *job_id, uint64_t rank, uint64_t attempt)
{
    return local->rank == rank && local->attempt == attempt && !strcmp (local->job_id, job_id);
}

static bool is_loss (const char *name)
{
    return strcmp (name, "loss") == 0 || strcmp (name, "train/loss") == 0 || strcmp (name, "train_loss") == 0;
}

void local_rank_take_metrics (local_rank_t *local, const task_metrics_t *metrics, int64_t now_ns)
{
    rank_progress_take_metrics (&local->progress, metrics, now_ns);
    local->pushed = metrics->bytes_pushed;
    local->pulled = metrics->bytes_pulled;
    local->transfer = metrics->transfer;
    local->steps = metrics->steps;
    local->metrics_ns = now_ns;
    if (metrics->trained.progress != local->trained.progress)
        local->trained_ns = now_ns;
    local->trained = metrics->trained;
    for (size_t i = 0; i < metrics->points.count; i++)
        if (is_loss (metrics->points.items[i].name)) {
            local->has_loss = true;
            local->loss = metrics->points.items[i].value;
        }
}

void local_rank_take_profile (local_rank_t *local, const message_t *message, int64_t now_ns)
{
    newest_keep (&local->profile, message);
    rank_progress_take_profile (&local->progress, message->body, now_ns);
}

/*  A rank repeats each second what it says about the present. It cannot withdraw that when its process
    ends or stands still, and its run can last for minutes after that. */
static bool is_current (int64_t heard_ns, int64_t now_ns)
{
    return now_ns - heard_ns < MS_TO_NS (CURRENT_MS);
}

bool local_rank_has_steps (const local_rank_t *local, int64_t now_ns)
{
    return local->steps.counts && is_current (local->metrics_ns, now_ns);
}

exchange_profile_t local_rank_read_profile (const local_rank_t *local, int64_t now_ns)
{
    exchange_profile_t profile = *(const exchange_profile_t *)local->profile->body;
    if (!is_current (local->progress.heard_ns, now_ns)) {
        profile.stalled_ms = 0;
        profile.waits_for = "";
    }
    return profile;
}

void local_rank_report (const local_rank_t *local, int64_t now_ns, task_state_t *task)
{
    task->bytes_pushed = local->pushed;
    task->bytes_pulled = local->pulled;
    task->transfer = is_current (local->metrics_ns, now_ns) ? local->transfer : (model_transfer_t){0};
    task->trained = local->trained;
    task->trained.step_ms = local->trained.progress ? NS_TO_MS (now_ns - local->trained_ns) : 0;
    task->model = local->model;
    task->release = local->release;
    rank_progress_report (&local->progress, now_ns, task);
}

/*  ---- the list -------------------------------------------------------------------------- */

const task_states_t *local_ranks_tasks (const local_ranks_t *self)
{
    static const task_states_t none;
    return self->tasks ? self->tasks->body : &none;
}

const local_rank_t *local_ranks_find (const local_ranks_t *self, const char *job_id, uint64_t rank,
                                      uint64_t attempt)
{
    for (size_t i = self->list.count; i > 0; i--)
        if (is_run (&self->list.items[i - 1], job_id, rank, attempt))
            return &self->list.items[i - 1];
    return NULL;
}

/*  Returns the running task with this key, or NULL. */
static const task_state_t *find_task (const local_ranks_t *self, const record_key_t *key)
{
    const task_states_t *tasks = local_ranks_tasks (self);
    for (size_t i = 0; !record_key_is_zero (key) && i < tasks->tasks.count; i++)
        if (record_key_equal (&tasks->tasks.items[i].key, key))
            return &tasks->tasks.items[i];
    return NULL;
}

local_rank_t *local_ranks_upsert (local_ranks_t *self, const message_t *message)
{
    const task_state_t *task = find_task (self, &message->from.node);
    if (!task)
        return NULL;
    for (size_t i = 0; i < self->list.count; i++)
        if (record_key_equal (&self->list.items[i].address.node, &message->from.node))
            return &self->list.items[i];
    local_rank_t *local = array_add (&self->list);
    *local = (local_rank_t){.address = message->from, .rank = task->rank, .attempt = task->attempt};
    (void)snprintf (local->job_id, sizeof (local->job_id), "%s", task->job_id);
    return local;
}

/*  Returns true if the executor still reports this run. The report of the run includes its
    traffic. */
static bool run_is_known (const local_ranks_t *self, const local_rank_t *local)
{
    const task_states_t *tasks = local_ranks_tasks (self);
    for (size_t i = 0; i < tasks->tasks.count; i++) {
        const task_state_t *task = &tasks->tasks.items[i];
        if (is_run (local, task->job_id, task->rank, task->attempt))
            return true;
    }
    return false;
}

static void remove_ended_ranks (local_ranks_t *self)
{
    for (size_t i = 0; i < self->list.count;) {
        if (run_is_known (self, &self->list.items[i])) {
            i++;
            continue;
        }
        if (self->args->memory)
            shared_memory_forget (self->args->memory, &self->list.items[i].address.node);
        message_release (&self->list.items[i].profile);
        array_remove_unordered (&self->list, i);
    }
}

/*  ---- to the ranks ---------------------------------------------------------------------- */

static const task_order_t *find_order (const local_ranks_t *self, const local_rank_t *local)
{
    const assignment_t *assignment = orders_assignment (self->orders);
    for (size_t i = 0; assignment && i < assignment->tasks.count; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        if (is_run (local, order->job_id, order->rank, order->attempt))
            return order;
    }
    return NULL;
}

/*  order may be NULL. */
static void send_stop (context_t *ctx, const local_rank_t *local, const task_order_t *order)
{
    const task_stop_t stop = {.grace_ms = order ? order->spec.stop.grace_ms : 0};
    context_send (ctx, &local->address, &task_stop_record, &stop);
}

static void update_rank (const local_ranks_t *self, context_t *ctx, local_rank_t *local)
{
    const group_view_t *view = orders_find_group (self->orders, local->job_id);
    const task_order_t *order = find_order (self, local);
    if (view && local->has_joined) {
        char text[WAITS_TEXT_MAX];
        group_view_t own = rank_view_make (view, &self->args->host);
        own.waits_for = waits_explain (self->waits, view, text);
        own.waits_for = *own.waits_for ? own.waits_for : view->awaited;
        context_send (ctx, &local->address, &group_view_record, &own);
        rank_view_free (&own);
    }
    if ((!order || order->stop || self->orders->pause == OWNER_PAUSE_HALTING) && !local->stop_sent) {
        local->stop_sent = true;
        send_stop (ctx, local, order);
    }
}

void local_ranks_update (local_ranks_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->list.count; i++)
        update_rank (self, ctx, &self->list.items[i]);
}

void local_ranks_stop_all (local_ranks_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->list.count; i++)
        send_stop (ctx, &self->list.items[i], find_order (self, &self->list.items[i]));
}

/*  ---- from the ranks -------------------------------------------------------------------- */

bool local_ranks_take_join (local_ranks_t *self, context_t *ctx, const message_t *message)
{
    local_rank_t *local = local_ranks_upsert (self, message);
    if (!local) {
        /*  A quick program can ask before the executor has reported its start. It would ask again
            only after a second, so the request is kept. */
        if (self->early_joins.count < EARLY_JOINS_MAX)
            *array_add (&self->early_joins) = message_retain ((message_t *)message);
        return false;
    }
    const task_join_t *join = message->body;
    const bool has_new_model = !record_equal (&model_size_record, &join->model, &local->model);
    local->address = message->from;
    local->has_joined = true;
    local->model = join->model;
    local->release = join->release;
    update_rank (self, ctx, local);
    return has_new_model;
}

void local_ranks_take_tasks (local_ranks_t *self, context_t *ctx, const message_t *message)
{
    newest_keep (&self->tasks, message);
    remove_ended_ranks (self);
    for (size_t i = self->early_joins.count; i > 0; i--) {
        message_t *join = self->early_joins.items[i - 1];
        if (!find_task (self, &join->from.node))
            continue;
        array_remove_unordered (&self->early_joins, i - 1);
        (void)local_ranks_take_join (self, ctx, join); /* new task_states are reported anyway */
        message_release (&join);
    }
}

void local_ranks_offer_memory (local_ranks_t *self, context_t *ctx, const message_t *message)
{
    const local_rank_t *local = local_ranks_upsert (self, message);
    memory_offer_t offer;
    nexus_error_t error;
    if (!local)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the worker does not know this task yet: ask again");
    else if (!self->args->memory)
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND, "this worker has no shared memory");
    else if (shared_memory_offer (self->args->memory, &message->from.node, local->job_id, &offer,
                                  &error))
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else
        context_reply (ctx, message, &memory_offer_record, &offer);
}

static void drop_early_joins (local_ranks_t *self)
{
    while (self->early_joins.count)
        message_release (&self->early_joins.items[--self->early_joins.count]);
}

/*  A wait whose cause the cluster knows is not a lack of progress. */
static void excuse_waits (local_ranks_t *self, int64_t now_ns)
{
    char text[WAITS_TEXT_MAX];
    for (size_t i = 0; i < self->list.count; i++) {
        const group_view_t *view = orders_find_group (self->orders, self->list.items[i].job_id);
        if (view && *waits_explain (self->waits, view, text))
            rank_progress_excuse (&self->list.items[i].progress, now_ns);
    }
}

void local_ranks_tick (local_ranks_t *self, int64_t now_ns)
{
    drop_early_joins (self);
    excuse_waits (self, now_ns);
}

/*  ---- a restart, and the end ------------------------------------------------------------ */

void local_ranks_leave (const local_ranks_t *self, adoption_t *adoption)
{
    for (size_t i = 0; i < self->list.count; i++) {
        const local_rank_t *local = &self->list.items[i];
        adoption_put (adoption, &adopted_client_record,
                      &(adopted_client_t){local->address.node, adopted_text (local->address.actor),
                                          local->job_id, local->rank, local->attempt,
                                          local->pushed, local->pulled, local->has_joined,
                                          .follows_keys = true, local->release});
    }
}

static void adopt_rank (local_ranks_t *self, const adopted_client_t *former)
{
    local_rank_t *local = array_add (&self->list);
    *local = (local_rank_t){.address = address_remote (&former->key, former->actor, 0),
                            .rank = former->rank,
                            .attempt = former->attempt,
                            .pushed = former->pushed,
                            .pulled = former->pulled,
                            .has_joined = former->has_joined,
                            .release = former->release};
    (void)snprintf (local->job_id, sizeof (local->job_id), "%s", former->job_id);
}

void local_ranks_adopt (local_ranks_t *self, const adoption_t *adoption)
{
    ADOPTION_EACH (item, adoption, adopted_client, 0)
        adopt_rank (self, item->body);
}

void local_ranks_free (local_ranks_t *self)
{
    for (size_t i = 0; i < self->list.count; i++)
        message_release (&self->list.items[i].profile);
    drop_early_joins (self);
    array_free (&self->early_joins);
    array_free (&self->list);
    message_release (&self->tasks);
}
