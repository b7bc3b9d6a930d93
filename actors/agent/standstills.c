/*  standstills - reports the ranks that wait, and has "inspector" watch those that they wait for */
#include "actors/agent/standstills.h"

#include "actors/protocol/messages/stack.h"

/*  A rank in a call says so each second. One that was stopped in it does not. */
enum { SILENT_MS = 10000 };

static const task_order_t *find_order_of (const assignment_t *assignment, const task_state_t *task)
{
    for (size_t i = 0; assignment && i < assignment->tasks.count; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        if (order->rank == task->rank && !strcmp (order->job_id, task->job_id))
            return order;
    }
    return NULL;
}

static bool has_busy_gpu (const usage_sample_t *usage, const task_order_t *order)
{
    for (size_t i = 0; i < order->place.gpus.count; i++) {
        const usage_figures_t *gpu = usage_sample_find_gpu (usage, order->place.gpus.items[i]);
        if (gpu && gpu->busy_percent >= USAGE_IDLE_PERCENT)
            return true;
    }
    return false;
}

void standstills_report (standstills_t *self, const standstill_facts_t *facts, int64_t now_ns,
                         task_state_t *task)
{
    const rank_progress_t progress = facts->progress ? *facts->progress : (rank_progress_t){0};
    const bool is_blocked =
        progress.is_blocked && now_ns - progress.heard_ns < MS_TO_NS (SILENT_MS);
    const bool is_awaited = facts->view && facts->view->awaited && *facts->view->awaited;
    const bool moves_model =
        task->transfer.bytes_total && now_ns - progress.heard_ns < MS_TO_NS (SILENT_MS);
    char cause[WAITS_TEXT_MAX];
    task->standstill = (standstill_t){.place = "", .stack = ""};
    if (task->phase != TASK_RUNNING || !facts->view || !(is_blocked || is_awaited || moves_model) ||
        *waits_explain (facts->waits, facts->view, cause))
        return;
    const task_order_t *order = find_order_of (facts->assignment, task);
    const int64_t limit_ms = order ? hang_limit_ms (&order->spec) : 0;
    if (!limit_ms)
        return;
    task->standstill.waits =
        is_blocked && NS_TO_MS (now_ns - progress.since_ns) >= hang_notice_ms (limit_ms) / 2;
    const bool has_moved = progress.moved_ns && now_ns - progress.moved_ns < MS_TO_NS (SILENT_MS);
    if (!task->standstill.waits && (moves_model || (is_awaited && has_moved)))
        task->standstill.work = STANDSTILL_TENSORS;
    if (is_blocked || task->standstill.work)
        return;
    task->standstill.work = task->sends_files                    ? STANDSTILL_FILES
                            : has_busy_gpu (facts->usage, order) ? "computes on a GPU"
                                                                 : "";
    if (*task->standstill.work)
        return;
    *array_add (&self->next) =
        (awaited_rank_t){.key = task->key, .limit_ms = limit_ms, .since_ns = progress.since_ns};
    const awaited_ranks_t *results = self->results ? self->results->body : NULL;
    for (size_t i = 0; results && i < results->ranks.count; i++) {
        const awaited_rank_t *result = &results->ranks.items[i];
        if (record_key_equal (&result->key, &task->key) && result->since_ns == progress.since_ns)
            task->standstill = result->standstill;
    }
}

void standstills_send (standstills_t *self, context_t *ctx)
{
    const address_t inspector = address_local (INSPECTOR_ACTOR, 0);
    if (self->next.count || self->is_watching)
        context_send (ctx, &inspector, &awaited_ranks_record,
                      &(awaited_ranks_t){{self->next.items, self->next.count}});
    self->is_watching = self->next.count > 0;
    self->next.count = 0;
}

void standstills_free (standstills_t *self)
{
    array_free (&self->next);
    message_release (&self->results);
}
