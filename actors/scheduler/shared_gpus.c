/*  shared_gpus - lets the ranks of a job use the GPUs that another job of its owner has reserved */
#include "actors/scheduler/shared_gpus.h"

#include <string.h>

#define HOLDER_LABEL "nexus-gpus-of"

static const char *find_holder_id (const job_spec_t *spec)
{
    for (size_t i = 0; i < spec->labels.count; i++)
        if (!strcmp (spec->labels.items[i].key, HOLDER_LABEL))
            return spec->labels.items[i].value;
    return NULL;
}

record_ints_t shared_gpus_find (const cluster_state_t *cluster, const cluster_job_t *job,
                                const record_key_t *worker)
{
    const record_ints_t none = {NULL, 0};
    const char *id = find_holder_id (&job->job.spec);
    const cluster_job_t *holder = id ? cluster_find_job (cluster, id) : NULL;
    if (!holder || !holder->task_count || holder->job.phase == JOB_STOPPING ||
        strcmp (user_name (holder->job.owner), user_name (job->job.owner)) != 0)
        return none;
    const task_t *task = &holder->tasks[0];
    return task_is_placed (task) && record_key_equal (&task->worker, worker) ? task->gpus : none;
}

bool shared_gpus_are_lost (const cluster_state_t *cluster, const cluster_job_t *job)
{
    if (job->job.phase == JOB_STOPPING || !find_holder_id (&job->job.spec))
        return false;
    for (size_t i = 0; i < job->task_count; i++)
        if (task_is_placed (&job->tasks[i]) &&
            !shared_gpus_find (cluster, job, &job->tasks[i].worker).count)
            return true;
    return false;
}
