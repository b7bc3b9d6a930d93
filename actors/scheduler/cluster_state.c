/*  cluster_state - the scheduler's copy of the ledger: workers with their free resources, and
    active jobs */
#include "actors/scheduler/cluster_state.h"

#include "actors/protocol/cluster_version.h"
#include "actors/protocol/constraints.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/resources.h"
#include "runtime/memory.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MEMORY_MAX = 1 << 30, JOB_MEMORY_MAX = 256 << 20 };

static int fail_memory (nexus_error_t *error)
{
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "the scheduler has not enough memory for the jobs and workers of this "
                            "cluster");
}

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

static int compare_job (const void *id, const void *item)
{
    return strcmp (id, (*(cluster_job_t *const *)item)->job.id);
}

const cluster_job_t *cluster_find_job (const cluster_state_t *self, const char *id)
{
    cluster_job_t **job = self->job_count ? bsearch (id, self->jobs, self->job_count,
                                                     sizeof (*self->jobs), compare_job)
                                          : NULL;
    return job ? *job : NULL;
}

static int compare_site (const void *name, const void *site)
{
    return strcmp (name, ((const cluster_site_t *)site)->name);
}

size_t cluster_find_site (const cluster_state_t *self, const char *name)
{
    const cluster_site_t *site =
        bsearch (name, self->sites, self->site_count, sizeof (*self->sites), compare_site);
    return site ? (size_t)(site - self->sites) : CLUSTER_NO_SITE;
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
    return job->job.epoch ? waiting : (size_t)job->job.spec.gang.min;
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

static bool is_usable (const worker_t *worker, const job_spec_t *spec)
{
    return worker->state == WORKER_ACTIVE && job_matches (spec, worker->site, &spec->resources);
}

bool cluster_worker_matches (const cluster_worker_t *worker, const job_spec_t *spec)
{
    return is_usable (&worker->worker, spec) && constraints_accept_worker (spec, &worker->worker);
}

bool cluster_worker_can_host (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return is_usable (&worker->worker, &job->job.spec) && !(worker->traits & job->avoids) &&
           worker_can_host (&worker->worker, &job->job.spec);
}

bool cluster_worker_is_allowed (const cluster_state_t *self, size_t worker,
                                const cluster_job_t *job)
{
    return self->workers[worker].gate != GATE_CLOSED && !(job->rejected && job->rejected[worker]) &&
           (job->site == CLUSTER_NO_SITE || self->workers[worker].site == job->site) &&
           !(job->unnamed_sites && self->sites[self->workers[worker].site].is_named) &&
           !(self->workers[worker].traits & job->avoids) &&
           worker_has_features (&self->workers[worker].worker, &job->job.spec) &&
           cluster_worker_matches (&self->workers[worker], &job->job.spec);
}

bool cluster_spreads_over_sites (const cluster_job_t *job)
{
    return job->job.spec.across_sites && !job->one_site;
}

/*  ---- reading workers ------------------------------------------------------------------- */

static unsigned find_traits (const worker_t *worker)
{
    if (!record_key_is_zero (&worker->credential) || !record_key_is_zero (&worker->next_credential))
        return TRAIT_NEW_KEY;
    return worker->features & WORKER_FEATURE_ROTATION ? 0 : TRAIT_OLDER;
}

static int by_site (const void *a, const void *b)
{
    const cluster_worker_t *x = *(cluster_worker_t *const *)a, *y = *(cluster_worker_t *const *)b;
    int order = strcmp (x->worker.site, y->worker.site);
    return order ? order : (x > y) - (x < y);
}

static int list_sites (cluster_state_t *self)
{
    const size_t count = self->worker_count;
    cluster_worker_t **sorted = arena_alloc (&self->arena, (count + 1) * sizeof (*sorted));
    size_t *indexes = arena_alloc (&self->arena, (count + 1) * sizeof (*indexes));
    cluster_site_t *site = NULL;
    self->sites = arena_alloc (&self->arena, (count + 1) * sizeof (*self->sites));
    self->site_count = 0;
    self->largest_site = (resources_t){.cpu = 0};
    if (!sorted || !indexes || !self->sites)
        return -1;
    for (size_t i = 0; i < count; i++)
        sorted[i] = &self->workers[i];
    qsort (sorted, count, sizeof (*sorted), by_site);
    for (size_t i = 0; i < count; i++) {
        if (!site || strcmp (site->name, sorted[i]->worker.site) != 0) {
            site = &self->sites[self->site_count++];
            *site = (cluster_site_t){.name = sorted[i]->worker.site, .workers = indexes + i};
            site->is_named = site_is_named (site->name);
        }
        sorted[i]->site = self->site_count - 1;
        indexes[i] = (size_t)(sorted[i] - self->workers);
        site->worker_count++;
        site->resources = resources_add (site->resources, sorted[i]->worker.resources);
        self->largest_site = resources_max (self->largest_site, site->resources);
    }
    return 0;
}

static int read_workers (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    arena_t *arena = &self->arena;
    worker_t *workers;
    size_t count;
    if (ledger_list_workers (txn, arena, &workers, &count, error) ||
        site_map_read (&self->map, txn, arena, error))
        return -1;
    self->workers = arena_alloc (arena, (count + 1) * sizeof (*self->workers));
    if (!self->workers)
        return fail_memory (error);
    for (size_t i = 0; i < count; i++)
        self->workers[i] = (cluster_worker_t){.worker = workers[i],
                                              .free = workers[i].resources,
                                              .traits = find_traits (&workers[i])};
    self->worker_count = count;
    return list_sites (self) ? fail_memory (error) : 0;
}

static int read_users (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    void *users = NULL;
    self->shares = NULL;
    self->user_count = 0;
    const int rc = ledger_list (txn, LEDGER_USERS, NULL, NULL, 0, &self->arena, &users,
                                &self->user_count, error);
    self->users = users;
    return rc;
}

/*  ---- reading jobs ---------------------------------------------------------------------- */

static void job_destroy (cluster_job_t *job)
{
    arena_reset (&job->arena);
    free (job);
}

static cluster_job_t *read_job (tables_txn_t *txn, const char *id, uint64_t changed,
                                nexus_error_t *error)
{
    cluster_job_t *job = memory_new (sizeof (*job));
    arena_init (&job->arena, JOB_MEMORY_MAX, NULL, 0);
    job->changed = changed;
    int found = ledger_get_job (txn, id, &job->arena, &job->job, error);
    if (found > 0 &&
        !ledger_list_tasks (txn, id, &job->arena, &job->tasks, &job->task_count, error) &&
        !ledger_list_shards (txn, id, &job->arena, &job->shards, &job->shard_count, error)) {
        for (size_t i = 0; i < job->task_count; i++)
            if (job->tasks[i].finishing && job->tasks[i].lost &&
                job->tasks[i].not_before_ms > job->grace_ms)
                job->grace_ms = job->tasks[i].not_before_ms;
        if (job_is_elastic (&job->job))
            job->counts = gang_count (&job->job, job->tasks, job->task_count);
        count_waiting (job);
        job->preempts = strcmp (job->job.reason, REASON_PREEMPTING) == 0;
        return job;
    }
    if (!found)
        nexus_error_set (error, NEXUS_CORRUPT,
                         "ledger: job %s is in the table of active jobs, but has no record", id);
    job_destroy (job);
    return NULL;
}

cluster_job_t *cluster_make_job (const job_spec_t *spec, arena_t *arena)
{
    const size_t ranks = (size_t)(spec->gang.max ? spec->gang.max : spec->gang.min);
    const size_t shard_count = job_count_shards (spec);
    cluster_job_t *job = arena_alloc (arena, sizeof (*job));
    task_t *tasks = arena_alloc (arena, ranks * sizeof (*tasks));
    shard_t *shards = arena_alloc (arena, (shard_count + 1) * sizeof (*shards));
    if (!job || !tasks || !shards)
        return NULL;
    *job = (cluster_job_t){.tasks = tasks,
                           .task_count = ranks,
                           .shards = shards,
                           .shard_count = shard_count,
                           .site = CLUSTER_NO_SITE};
    record_init (&job_record, &job->job);
    job->job.id = "(new)"; /* no real job has it */
    job->job.spec = *spec;
    job->job.number = UINT64_MAX;
    for (size_t i = 0; i < ranks; i++) {
        record_init (&task_record, &tasks[i]);
        tasks[i].rank = i;
        tasks[i].vacant = job_is_elastic (&job->job);
    }
    for (size_t i = 0; i < shard_count; i++) {
        record_init (&shard_record, &shards[i]);
        shards[i].index = i;
    }
    if (job_is_elastic (&job->job))
        job->counts = gang_count (&job->job, tasks, ranks);
    count_waiting (job);
    return job;
}

/*  Goes through the jobs of the last read and the table of active jobs, both in the order of
    ids. */
typedef struct {
    tables_txn_t *txn;
    cluster_job_t **former, **jobs;
    size_t former_count, next, count;
    nexus_error_t *error;
    bool failed;
} merging_t;

static int compare_id (const char *id, slice_t key)
{
    int order = strncmp (id, key.data, key.size);
    return order ? order : id[key.size] != 0;
}

static bool merge_job (void *context, slice_t key, slice_t value)
{
    merging_t *self = context;
    uint64_t changed = 0;
    int order = 1;
    for (size_t i = 0; i < value.size; i++)
        changed = changed << 8 | ((const uint8_t *)value.data)[i];
    while (self->next < self->former_count &&
           (order = compare_id (self->former[self->next]->job.id, key)) < 0)
        job_destroy (self->former[self->next++]);
    bool known = self->next < self->former_count && !order;
    if (known && self->former[self->next]->changed == changed) {
        self->jobs[self->count++] = self->former[self->next++];
        return true;
    }
    char id[64];
    snprintf (id, sizeof (id), "%.*s", (int)key.size, (const char *)key.data);
    cluster_job_t *job = read_job (self->txn, id, changed, self->error);
    self->failed = !job;
    if (job)
        self->jobs[self->count++] = job;
    return job != NULL;
}

static int read_jobs (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    size_t count = tables_count (txn, LEDGER_ACTIVE) + 1;
    merging_t merging = {.txn = txn,
                         .former = self->jobs,
                         .former_count = self->job_count,
                         .jobs = memory_new (count * sizeof (*merging.jobs)),
                         .error = error};
    tables_each (txn, LEDGER_ACTIVE, (slice_t){NULL, 0}, (slice_t){NULL, 0}, merge_job, &merging);
    while (merging.next < merging.former_count)
        job_destroy (merging.former[merging.next++]);
    free (merging.former);
    self->jobs = merging.jobs;
    self->job_count = merging.count;
    return merging.failed ? -1 : 0;
}

/*  ---- which workers a job uses ----------------------------------------------------------- */

static int note_job (arena_t *arena, cluster_worker_t *worker, size_t job)
{
    if (worker->job_count && worker->jobs[worker->job_count - 1] == job)
        return 0;
    if (worker->job_count == worker->job_room) {
        size_t room = worker->job_room ? worker->job_room * 2 : 4;
        size_t *jobs = arena_alloc (arena, room * sizeof (*jobs));
        if (!jobs)
            return -1;
        if (worker->job_count)
            memcpy (jobs, worker->jobs, worker->job_count * sizeof (*jobs));
        worker->jobs = jobs;
        worker->job_room = room;
    }
    worker->jobs[worker->job_count++] = job;
    return 0;
}

/*  Lists the workers that have ranks or aggregators of the job, also ranks that are done. listed
    has an element for each worker: the number of the last job that listed it. */
static int list_hosts (cluster_state_t *self, cluster_job_t *job, uint64_t *listed)
{
    size_t most = job->task_count + job->shard_count;
    most = most < self->worker_count ? most : self->worker_count;
    job->hosts = arena_alloc (&self->arena, (most + 1) * sizeof (*job->hosts));
    job->host_count = 0;
    for (size_t i = 0; job->hosts && i < job->task_count + job->shard_count; i++) {
        if (i < job->task_count && job->tasks[i].vacant)
            continue;
        const cluster_worker_t *worker = cluster_find_worker (
            self,
            i < job->task_count ? &job->tasks[i].worker : &job->shards[i - job->task_count].worker);
        if (!worker || listed[worker - self->workers] == job->job.number)
            continue;
        listed[worker - self->workers] = job->job.number;
        job->hosts[job->host_count++] = worker;
    }
    return job->hosts ? 0 : -1;
}

/*  Takes what the job uses off its workers. */
static int take_resources (cluster_state_t *self, size_t index, nexus_error_t *error)
{
    const cluster_job_t *job = self->jobs[index];
    if (job->job.phase == JOB_QUEUED && !job_is_preempted (&job->job))
        return 0;
    for (size_t i = 0; i < job->task_count; i++) {
        cluster_worker_t *worker = cluster_worker_of_task (self, &job->tasks[i]);
        if (worker)
            resources_take (&worker->free, &job->job.spec.resources);
        if (worker && note_job (&self->arena, worker, index))
            return fail_memory (error);
    }
    for (size_t i = 0; i < job->shard_count; i++) {
        cluster_worker_t *worker = cluster_worker_of_shard (self, &job->shards[i]);
        if (worker && note_job (&self->arena, worker, index))
            return fail_memory (error);
    }
    return 0;
}

/*  Notes the site where ranks of the job are, if they must stay together. */
static void note_site (const cluster_state_t *self, cluster_job_t *job)
{
    job->one_site = job->unnamed_sites = false;
    job->site = CLUSTER_NO_SITE;
    for (size_t i = 0; i < job->task_count && job_needs_one_site (&job->job) && !job->one_site;
         i++) {
        const cluster_worker_t *worker = cluster_worker_of_task (self, &job->tasks[i]);
        job->one_site = worker && !job->tasks[i].lost;
        job->site = job->one_site ? worker->site : CLUSTER_NO_SITE;
    }
}

/*  Numbers the workers of a job in the order of their first ranks, if its ranks restart
    together. */
static int number_groups (cluster_state_t *self, cluster_job_t *job)
{
    job->groups = NULL;
    job->group_count = 0;
    if (!job_restarts_together (&job->job))
        return 0;
    size_t *numbers = arena_alloc (&self->arena, (self->worker_count + 1) * sizeof (*numbers));
    job->groups = arena_alloc (&self->arena, (job->task_count + 1) * sizeof (*job->groups));
    for (size_t i = 0; numbers && job->groups && i < job->task_count; i++) {
        const cluster_worker_t *worker = cluster_find_worker (self, &job->tasks[i].worker);
        size_t *number = &numbers[worker ? (size_t)(worker - self->workers) : self->worker_count];
        if (!*number)
            *number = ++job->group_count;
        job->groups[i] = *number - 1;
    }
    return numbers && job->groups ? 0 : -1;
}

/*  Notes which workers could not start a rank of the job. If no other worker could run it, all of
    them may try again. */
static int note_rejected (cluster_state_t *self, cluster_job_t *job)
{
    const task_run_t *runs;
    size_t failed = 0, others = 0;
    job->rejected = NULL;
    for (size_t i = 0; i < job->task_count; i++)
        failed += task_failed_starts (&job->tasks[i], &runs);
    if (!failed)
        return 0;
    bool *rejected = arena_alloc (&self->arena, self->worker_count + 1);
    for (size_t i = 0; rejected && i < job->task_count; i++)
        for (size_t r = task_failed_starts (&job->tasks[i], &runs); r--;) {
            const cluster_worker_t *worker = cluster_find_worker (self, &runs[r].worker);
            if (worker)
                rejected[worker - self->workers] = true;
        }
    for (size_t i = 0; rejected && i < self->worker_count; i++) {
        const worker_t *worker = &self->workers[i].worker;
        others += !rejected[i] && worker->state == WORKER_ACTIVE &&
                  (!job->one_site || self->workers[i].site == job->site) &&
                  worker_has_features (worker, &job->job.spec) &&
                  constraints_accept_worker (&job->job.spec, worker) &&
                  job_matches (&job->job.spec, worker->site, &worker->resources);
    }
    job->rejected = others ? rejected : NULL;
    return rejected ? 0 : -1;
}

int cluster_state_read (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    if (!self->arena.limit)
        arena_init (&self->arena, MEMORY_MAX, NULL, 0);
    arena_reset (&self->arena);
    self->version = ledger_number (txn, LEDGER_CLUSTER_VERSION);
    if (read_users (self, txn, error) || read_workers (self, txn, error) ||
        read_jobs (self, txn, error))
        return -1;
    for (size_t i = 0; i < self->job_count; i++)
        if (take_resources (self, i, error))
            return -1;
    if (devices_read (self))
        return fail_memory (error);
    self->traits = 0;
    for (size_t i = 0; i < self->worker_count; i++)
        if (self->workers[i].worker.state == WORKER_ACTIVE || self->workers[i].job_count)
            self->traits |= self->workers[i].traits;
    self->has_elastic_job = false;
    for (size_t i = 0; i < self->job_count; i++) {
        note_site (self, self->jobs[i]);
        self->has_elastic_job |= job_is_elastic (&self->jobs[i]->job);
    }
    uint64_t *listed = arena_alloc (&self->arena, (self->worker_count + 1) * sizeof (*listed));
    if (!listed)
        return fail_memory (error);
    for (size_t i = 0; i < self->job_count; i++)
        if (self->jobs[i]->job.epoch &&
            (note_rejected (self, self->jobs[i]) || number_groups (self, self->jobs[i]) ||
             list_hosts (self, self->jobs[i], listed)))
            return fail_memory (error);
    return 0;
}

void cluster_state_clear (cluster_state_t *self)
{
    for (size_t i = 0; i < self->job_count; i++)
        job_destroy (self->jobs[i]);
    free (self->jobs);
    arena_reset (&self->arena);
    *self = (cluster_state_t){.workers = NULL};
}
