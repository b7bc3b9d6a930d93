/*  preparation - ranks whose workers get their files or set up their environments */
#include "actors/protocol/rules/preparation.h"

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/gang.h"

#include <inttypes.h>
#include <string.h>

static bool is_preparing (const task_t *task)
{
    return task->preparing && !task->lost;
}

const task_t *preparation_find (const task_t *tasks, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (is_preparing (&tasks[i]))
            return &tasks[i];
    return NULL;
}

static const char *describe (const task_t *first, const task_t *tasks, size_t count, arena_t *arena)
{
    size_t others = 0;
    if (!first)
        return NULL;
    for (const task_t *task = tasks; task < tasks + count; task++)
        others += task != first && is_preparing (task);
    size_t runs = first->runs.count;
    const char *text =
        arena_printf (arena, "rank %" PRIu64 " on worker %s: %s", first->rank,
                      runs ? first->runs.items[runs - 1].worker_name : "",
                      first->reason && *first->reason ? first->reason : "makes its directory");
    if (!others || !text)
        return text;
    return arena_printf (arena, "%s; %zu more %s preparing", text, others,
                         others == 1 ? "rank is" : "ranks are");
}

const char *preparation_describe (const task_t *tasks, size_t count, arena_t *arena)
{
    return describe (preparation_find (tasks, count), tasks, count, arena);
}

const char *preparation_describe_work (const task_t *tasks, size_t count, arena_t *arena)
{
    for (const task_t *task = tasks; task < tasks + count; task++)
        if (is_preparing (task) && !(task->reason && strstr (task->reason, SETUP_PHASE_FOLLOWS)))
            return describe (task, tasks, count, arena);
    return preparation_describe (tasks, count, arena);
}

bool preparation_delays (const job_t *job, const task_t *tasks, size_t count)
{
    return !job_is_elastic (job) || !gang_count (job, tasks, count).is_running;
}

bool preparation_is_awaited (const task_t *task)
{
    return task->phase == TASK_ASSIGNED && !task->prepared;
}

size_t preparation_count_awaited (const job_t *job, const task_t *tasks, size_t count)
{
    size_t awaited = 0;
    if (job_is_elastic (job))
        return 0;
    /*  The ranks of a plain job may meet by their own means, with limits of their own. */
    if (!job_ranks_are_coupled (&job->spec) &&
        !(job_needed_features (&job->spec) & WORKER_FEATURE_SETUP))
        return 0;
    for (size_t i = 0; i < count; i++) {
        /*  Ranks that have started may need only some of the others to continue. */
        if (tasks[i].phase >= TASK_RUNNING && !job_restarts_together (job))
            return 0;
        awaited += preparation_is_awaited (&tasks[i]);
    }
    return awaited;
}

bool preparation_is_cause (const char *waits_for)
{
    return !strncmp (waits_for, REASON_PREPARING ":", strlen (REASON_PREPARING ":"));
}

int64_t preparation_net_runtime_ms (const job_t *job, int64_t clock_ms)
{
    int64_t until_ms = job->preparing_clock_ms ? job->preparing_clock_ms : clock_ms;
    if (job->phase == JOB_QUEUED && job_is_preempted (job))
        until_ms = job->waiting_clock_ms;
    int64_t runtime_ms =
        until_ms - job->started_clock_ms - (int64_t)(job->preparation_ms + job->preempted_ms);
    return runtime_ms > 0 ? runtime_ms : 0;
}
