/*  cluster_state - the scheduler's copy of the ledger: workers with their free resources, and
    active jobs */
#include "actors/scheduler/cluster_state.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/scheduler/tenancy.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

/*  ---- finding --------------------------------------------------------------------------- */

static int compare_worker (const void *key, const void *item)
{
    return record_key_compare (key, &((const cluster_worker_t *)item)->worker.key);
}

cluster_worker_t *cluster_find_worker (const cluster_state_t *self, const record_key_t *key)
{
    return self->worker_count ? bsearch (key, self->workers, self->worker_count,
                                         sizeof (*self->workers), compare_worker)
                              : NULL;
}

cluster_ranks_t cluster_ranks_on (const cluster_job_t *job, const cluster_worker_t *worker)
{
    const record_key_t *key = &worker->worker.key;
    size_t low = 0, count = 0;
    if (!job->by_worker)
        return (cluster_ranks_t){NULL, 0};
    for (size_t high = job->task_count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (record_key_compare (&job->by_worker[middle]->worker, key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    while (low + count < job->task_count &&
           record_key_equal (&job->by_worker[low + count]->worker, key))
        count++;
    return (cluster_ranks_t){job->by_worker + low, count};
}

size_t cluster_find_number (cluster_job_t *const *jobs, size_t count, uint64_t number)
{
    size_t low = 0;
    for (size_t high = count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (jobs[middle]->job.number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

cluster_job_t *cluster_find_job (const cluster_state_t *self, const char *id)
{
    const size_t i =
        cluster_find_number (self->loaded.items, self->loaded.count, queue_number_of (id));
    return i < self->loaded.count && strcmp (self->loaded.items[i]->job.id, id) == 0
               ? self->loaded.items[i]
               : NULL;
}

double cluster_round_trip (const cluster_state_t *self, const char *from, const char *to)
{
    const uint64_t round_trip_us = site_map_path (&self->map, from, to).round_trip_us;
    return round_trip_us ? (double)round_trip_us : (double)INFINITY;
}

/*  ---- what waits ------------------------------------------------------------------------ */

cluster_worker_t *cluster_worker_of_task (const cluster_state_t *self, const task_t *task)
{
    return task_is_placed (task) ? cluster_find_worker (self, &task->worker) : NULL;
}

cluster_worker_t *cluster_worker_of_shard (const cluster_state_t *self, const shard_t *shard)
{
    return shard->phase != SHARD_WAITING ? cluster_find_worker (self, &shard->worker) : NULL;
}

bool cluster_rank_waits (const cluster_job_t *job, size_t rank, bool lost)
{
    const task_t *task = &job->tasks[rank];
    if (!gang_may_place (&job->counts, rank))
        return false;
    return task->phase == TASK_WAITING ||
           (lost && task->lost && job->job.spec.restart.replace_lost &&
            !task_awaits_outputs (&job->job, task) && !(task->finishing && job->grace_ms));
}

bool cluster_shard_waits (const cluster_job_t *job, size_t index, bool lost)
{
    const shard_t *shard = &job->shards[index];
    return shard->phase == SHARD_WAITING ||
           (lost && shard->lost && job->job.spec.restart.replace_lost);
}

/*  Returns true if a rank or an aggregator of the job waits. With copies, also if only the second
    copy of a part of the parameters does, which the job can run without. */
static bool any_waits (const cluster_job_t *job, bool lost, bool copies)
{
    if (job->job.phase == JOB_STOPPING || job->job.blocked || job->counts.has_succeeded ||
        job_is_yielding (&job->job))
        return false;
    if (cluster_ranks_needed (job, lost))
        return true;
    for (size_t i = 0; i < job->shard_count; i++) {
        size_t other = job_other_copy (&job->job.spec.aggregation, job->shard_count, i);
        if (cluster_shard_waits (job, i, lost) &&
            (copies || other == job->shard_count || cluster_shard_waits (job, other, lost)))
            return true;
    }
    return false;
}

size_t cluster_ranks_needed (const cluster_job_t *job, bool lost)
{
    const bool is_elastic = job_is_elastic (&job->job); /* it never waits for a lost worker */
    size_t waiting = 0;
    for (size_t i = 0; i < job->task_count; i++)
        waiting += cluster_rank_waits (job, i, lost || is_elastic);
    if (is_elastic)
        return waiting < job->counts.missing ? waiting : job->counts.missing;
    return job->job.epoch && !job->is_open ? waiting : (size_t)job->job.spec.gang.min;
}

static void count_waiting (cluster_job_t *job)
{
    job->waits = any_waits (job, true, true);
    job->lacks_workers = any_waits (job, false, false);
    job->needed = cluster_ranks_needed (job, !job->lacks_workers);
}

int64_t cluster_end_graces (cluster_state_t *self, int64_t clock_ms)
{
    int64_t next_ms = INT64_MAX;
    for (size_t i = 0; i < self->job_count; i++) {
        cluster_job_t *job = self->jobs[i];
        if (job->grace_ms > clock_ms)
            next_ms = job->grace_ms < next_ms ? job->grace_ms : next_ms;
        else if (job->grace_ms) {
            job->grace_ms = 0;
            count_waiting (job);
        }
    }
    return next_ms;
}

static bool is_usable (const worker_t *worker, const job_t *job)
{
    return worker->state == WORKER_ACTIVE &&
           job_matches (&job->spec, worker->site, &job->spec.resources) &&
           consent_is_given (worker, job);
}

bool cluster_worker_matches (const cluster_worker_t *worker, const job_t *job)
{
    return is_usable (&worker->worker, job) &&
           constraints_accept_worker (&job->spec, &worker->worker);
}

bool cluster_worker_could_host (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return is_usable (&worker->worker, &job->job) &&
           worker_can_host (&worker->worker, &job->job.spec);
}

bool cluster_worker_can_host (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return tenancy_admits (worker, job) && cluster_worker_could_host (worker, job);
}

bool cluster_worker_has_release (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return job->release ? worker->worker.release == job->release
                        : worker->worker.release >= job->job.release;
}

bool cluster_worker_is_allowed (const cluster_state_t *self, size_t worker,
                                const cluster_job_t *job)
{
    return self->workers[worker].gate != GATE_CLOSED && !(job->rejected && job->rejected[worker]) &&
           (job->site == CLUSTER_NO_SITE || self->workers[worker].site == job->site) &&
           !(job->unnamed_sites && self->sites[self->workers[worker].site].is_named) &&
           worker_has_features (&self->workers[worker].worker, &job->job.spec) &&
           cluster_worker_has_release (&self->workers[worker], job) &&
           cluster_worker_matches (&self->workers[worker], &job->job);
}

bool cluster_job_spans_sites (const cluster_state_t *self, const cluster_job_t *job)
{
    const cluster_worker_t *first = NULL;
    for (size_t i = 0; self->site_count > 1 && i < job->task_count; i++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self, &job->tasks[i]);
        if (worker && first && worker->site != first->site)
            return true;
        first = first ? first : worker;
    }
    return false;
}

bool cluster_spreads_over_sites (const cluster_job_t *job)
{
    return job->job.spec.across_sites && !job->one_site;
}

/*  ---- making jobs ----------------------------------------------------------------------- */

void cluster_describe_job (cluster_job_t *job)
{
    for (size_t i = 0; job->job.epoch && i < job->task_count; i++)
        if (job->tasks[i].finishing && job->tasks[i].lost &&
            job->tasks[i].not_before_ms > job->grace_ms)
            job->grace_ms = job->tasks[i].not_before_ms;
    if (job_is_elastic (&job->job))
        job->counts = gang_count (&job->job, job->tasks, job->task_count);
    count_waiting (job);
}

void cluster_expand_entry (const cluster_state_t *self, const queue_entry_t *entry,
                           cluster_job_t *job)
{
    const job_spec_t *shape = &entry->line->shape;
    *job =
        (cluster_job_t){.job = {.id = entry->id,
                                .spec = *shape,
                                .phase = JOB_QUEUED,
                                .reason = "",
                                .message = "",
                                .number = entry->number,
                                .submitted_ms = entry->submitted_ms,
                                .waiting_clock_ms = entry->since_ms,
                                .owner = entry->line->owner,
                                .stall = {"", ""},
                                .array_id = "",
                                .yields_to = ""},
                        .tasks = self->blank_tasks[job_has_vacancies (shape)].items,
                        .task_count = (size_t)(shape->gang.max ? shape->gang.max : shape->gang.min),
                        .shards = self->blank_shards.items,
                        .shard_count = job_count_shards (shape),
                        .reason = entry->reason,
                        .site = CLUSTER_NO_SITE};
    job->job.spec.priority = entry->priority;
    cluster_describe_job (job);
}

cluster_job_t *cluster_make_job (const job_spec_t *spec, arena_t *arena)
{
    cluster_job_t *job = arena_alloc (arena, sizeof (*job));
    job_state_t state;
    record_init (&job_record, &state.job);
    state.job.id = "(new)"; /* no real job has it */
    state.job.spec = *spec;
    state.job.number = UINT64_MAX;
    if (!job || ledger_make_rows (&state, arena, NULL))
        return NULL;
    *job = (cluster_job_t){.job = state.job,
                           .tasks = state.tasks,
                           .task_count = state.task_count,
                           .shards = state.shards,
                           .shard_count = state.shard_count,
                           .site = CLUSTER_NO_SITE};
    cluster_describe_job (job);
    return job;
}
