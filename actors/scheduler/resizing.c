/*  resizing - how many ranks of a job fit if it starts again, and whether it should */
#include "actors/scheduler/resizing.h"

#include "actors/protocol/tables/job_resume.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/shares.h"

enum { RECHECK_MS = 1000 };

/*  Returns how many ranks fit into the free resources and into those that the job has now. */
static size_t count_fitting (const cluster_state_t *cluster, const cluster_job_t *job, size_t max)
{
    size_t ranks = 0;
    for (size_t site = 0; site < cluster->site_count; site++) {
        size_t here = gang_limits_count_at (cluster, job, site, true, max);
        for (size_t i = 0; i < job->task_count; i++) {
            const cluster_worker_t *worker = cluster_worker_of_task (cluster, &job->tasks[i]);
            here += worker && worker->site == site &&
                    cluster_worker_is_allowed (cluster, (size_t)(worker - cluster->workers), job);
        }
        if (!job->one_site)
            ranks += here;
        else if (here > ranks)
            ranks = here;
    }
    return ranks < max ? ranks : max;
}

/*  Keeps the room from the jobs that follow in this plan. */
static void take_room (cluster_state_t *cluster, const cluster_job_t *job, size_t ranks)
{
    const resources_t *need = &job->job.spec.resources;
    for (size_t i = 0; i < cluster->worker_count && ranks; i++) {
        const resources_t room = devices_room (&cluster->workers[i], job);
        size_t count = cluster_worker_is_allowed (cluster, i, job)
                           ? resources_count_fitting (&room, need, ranks)
                           : 0;
        for (ranks -= count; count; count--)
            resources_take (&cluster->workers[i].free, need);
    }
}

bool resizing_plan (cluster_state_t *cluster, cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, queue_decision_t *decision)
{
    const job_t *record = &job->job;
    const size_t size = job->task_count;
    if (!job_may_start (record, job->tasks, size) || job->grace_ms)
        return false;
    gang_limits_set (cluster, job);
    size_t ranks = count_fitting (cluster, job, shares_count_allowed (cluster->shares, job));
    const bool is_short = cluster_ranks_needed (job, true) > 0;
    ranks = is_short || ranks > size ? ranks : size;
    if (!resize_is_due (record, job->tasks, size, ranks))
        return false;
    const resize_costs_t costs = resize_measure (record, job->tasks, size, clock_ms);
    const bool now = is_short || resize_pays (&costs, ranks);
    const size_t room = ranks > size ? ranks : 0;
    if (now && room) {
        take_room (cluster, job, ranks - size);
        shares_take (cluster->shares, job, ranks - size);
    } else if (room && clock_ms + RECHECK_MS < *next_ms)
        *next_ms = clock_ms + RECHECK_MS;
    decision->resizes = now || room != record->resizing.room;
    decision->resize = (resize_job_t){record->id, record->restarts, ranks, now};
    return decision->resizes;
}

bool resizing_awaits_stop (const cluster_job_t *job)
{
    for (size_t i = 0; job_is_resizable (&job->job.spec) && i < job->task_count; i++)
        if (task_is_restarting (&job->job, &job->tasks[i]))
            return true;
    return false;
}

/*  ---- fixed trainings ------------------------------------------------------------------- */

/*  A job does not end before its ranks have, so none may be on a worker that only seems to be cut off. */
static bool can_stop (const cluster_state_t *cluster, const cluster_job_t *job)
{
    for (size_t i = 0; i < job->task_count; i++) {
        const task_t *task = &job->tasks[i];
        const cluster_worker_t *worker = cluster_worker_of_task (cluster, task);
        if (task->phase == TASK_SUCCEEDED || task->finishing ||
            (worker && !task->lost && worker_is_silent (&worker->worker)))
            return false;
    }
    return true;
}

static bool has_host (const cluster_state_t *cluster, const cluster_job_t *job)
{
    for (size_t i = 0; job->shard_count && i < cluster->worker_count; i++)
        if (cluster_worker_can_host (&cluster->workers[i], job))
            return true;
    return !job->shard_count;
}

const char *resizing_advise (const cluster_state_t *cluster, const cluster_job_t *job,
                             arena_t *arena)
{
    const job_t *record = &job->job;
    if (record->phase == JOB_RECOVERING && *resize_explain_limit (record))
        return resize_explain_limit (record);
    if (record->phase != JOB_RECOVERING || record->spec.gang.elastic || job_is_preempted (record) ||
        !job_ranks_are_coupled (&record->spec) || !can_stop (cluster, job) ||
        !job_resume_will_work (record, job->tasks, job->task_count))
        return NULL;
    cluster_job_t resumed = *job;
    resumed.job.spec.resume = record->id;
    gang_limits_set (cluster, &resumed);
    resumed.one_site = resumed.one_site && job_needs_one_site (record);
    const size_t ranks = count_fitting (cluster, &resumed, job->task_count);
    if (!ranks || ranks == job->task_count || ranks < record->spec.aggregation.quorum ||
        !has_host (cluster, &resumed))
        return NULL;
    return arena_printf (arena, ADVICE_FEWER_RANKS "%zu", record->id, record->id, ranks);
}
