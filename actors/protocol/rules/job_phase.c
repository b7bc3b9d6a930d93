/*  job_phase - the phase that follows from the ranks and aggregators of a job */
#include "actors/protocol/rules/job_phase.h"

#include "actors/protocol/rules/gang.h"

static bool needs_worker (const shard_t *shard)
{
    return shard->phase == SHARD_WAITING || shard->lost;
}

size_t job_count_waiting (const job_state_t *state)
{
    size_t waiting = 0;
    if (job_is_elastic (&state->job)) {
        const gang_counts_t counts = gang_count (&state->job, state->tasks, state->task_count);
        if (counts.has_succeeded)
            return 0;
        waiting = counts.missing;
    } else
        for (size_t i = 0; i < state->task_count; i++)
            waiting += state->tasks[i].phase == TASK_WAITING || state->tasks[i].lost;
    for (size_t i = 0; i < state->shard_count && i < state->job.spec.aggregation.shards; i++) {
        size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, i);
        waiting += needs_worker (&state->shards[i]) &&
                   (other == state->shard_count || needs_worker (&state->shards[other]));
    }
    return waiting;
}

job_phase_t job_find_phase (const job_state_t *state)
{
    const job_t *job = &state->job;
    size_t placed = 0, succeeded = 0, restarting = 0;
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        placed += task_is_placed (task);
        succeeded += task->phase == TASK_SUCCEEDED;
        restarting +=
            (task->phase == TASK_ASSIGNED && task->not_before_ms) || task_is_restarting (job, task);
    }
    if (job->phase == JOB_STOPPING)
        return placed ? JOB_STOPPING : (job_phase_t)job->ending;
    if (job_is_elastic (job)) {
        const gang_counts_t counts = gang_count (job, state->tasks, state->task_count);
        if (counts.has_succeeded)
            return placed ? JOB_RUNNING : JOB_SUCCEEDED;
        restarting = counts.is_delayed;
    }
    if (succeeded == state->task_count)
        return JOB_SUCCEEDED;
    if (job_is_preempted (job))
        return placed ? JOB_RECOVERING : JOB_QUEUED;
    if (job_count_waiting (state) || job_is_stalled (job))
        return job->epoch ? JOB_RECOVERING : JOB_QUEUED;
    return restarting ? JOB_RESTARTING : JOB_RUNNING;
}
