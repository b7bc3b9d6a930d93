/*  tenancy - workers that have the work of one user at a time */
#include "actors/scheduler/tenancy.h"

#include <string.h>

static bool is_other (const char *user, const cluster_job_t *job)
{
    return user && strcmp (user, user_name (job->job.owner)) != 0;
}

void tenancy_begin (cluster_worker_t *worker)
{
    const record_key_t *key = &worker->worker.key;
    worker->tenancy = (cluster_tenancy_t){.is_limited = worker->worker.protection.one_user};
    for (size_t i = 0; worker->tenancy.is_limited && i < worker->jobs.count; i++) {
        const cluster_job_t *job = worker->jobs.items[i];
        const cluster_ranks_t ranks = cluster_ranks_on (job, worker);
        for (size_t k = 0; k < ranks.count; k++)
            if (task_is_placed (ranks.items[k]))
                tenancy_add (worker, job);
        for (size_t k = 0; k < job->shard_count; k++)
            if (record_key_equal (&job->shards[k].worker, key))
                tenancy_add (worker, job);
    }
}

void tenancy_add (cluster_worker_t *worker, const cluster_job_t *job)
{
    if (!worker || !worker->tenancy.is_limited)
        return;
    worker->tenancy.user = tenancy_is_taken (worker, job) ? "" : user_name (job->job.owner);
    worker->tenancy.count++;
}

void tenancy_keep (cluster_worker_t *worker, const cluster_job_t *job)
{
    if (worker->tenancy.is_limited && !worker->tenancy.kept_for)
        worker->tenancy.kept_for = user_name (job->job.owner);
}

bool tenancy_is_taken (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return is_other (worker->tenancy.user, job);
}

bool tenancy_is_kept (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return !worker->devices.is_lent && is_other (worker->tenancy.kept_for, job);
}
