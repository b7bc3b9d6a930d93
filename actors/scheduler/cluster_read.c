/*  cluster_read - keeps the cluster state equal to the ledger

    The tables say which rows have changed (tables_each_change). A job that has changed is taken out of
    everything that counts it, read, and put in again. So the result is that of a read from the start.
*/
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/scheduler/cluster_state.h"

#include "actors/protocol/rules/resize.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/host_memory.h"
#include "actors/scheduler/resources.h"
#include "actors/scheduler/tenancy.h"
#include "runtime/planted.h"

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

/*  ---- which workers a job uses ---------------------------------------------------------- */

static void note_change (cluster_state_t *self, size_t worker)
{
    if (!self->workers[worker].is_changed)
        *array_add (&self->changes.workers) = worker;
    self->workers[worker].is_changed = true;
}

static void add_work (cluster_worker_t *worker, cluster_job_t *job)
{
    size_t i = worker ? worker->jobs.count : 0;
    while (i && strcmp (worker->jobs.items[i - 1]->job.id, job->job.id) > 0)
        i--;
    if (worker && (!i || worker->jobs.items[i - 1] != job))
        *array_insert (&worker->jobs, i) = job;
}

/*  Lists the workers that have ranks or aggregators of the job, also ranks that are done. If its ranks
    restart together, it numbers their workers in the order of their first ranks. */
static void list_hosts (cluster_state_t *self, cluster_job_t *job)
{
    const size_t count = job->task_count + job->shard_count;
    size_t *listed = self->counters; /* by worker; 0 between the calls */
    size_t missing = 0;              /* the number of the ranks without a worker, plus 1 */
    job->hosts = (const cluster_worker_t **)memory_new (count * sizeof (*job->hosts));
    if (job_restarts_together (&job->job))
        job->groups = memory_new (job->task_count * sizeof (*job->groups));
    for (size_t i = 0; i < count; i++) {
        const bool is_rank = i < job->task_count;
        if (is_rank && job->tasks[i].vacant && !job->groups)
            continue;
        const cluster_worker_t *worker = cluster_find_worker (
            self, is_rank ? &job->tasks[i].worker : &job->shards[i - job->task_count].worker);
        size_t *number = worker ? &listed[worker - self->workers] : &missing;
        if (!*number && worker)
            job->hosts[job->host_count++] = worker;
        if (!*number)
            *number = is_rank && job->groups ? ++job->group_count : SIZE_MAX;
        if (is_rank && job->groups)
            job->groups[i] = *number - 1;
    }
    for (size_t i = 0; i < job->host_count; i++)
        listed[job->hosts[i] - self->workers] = 0;
}

static int by_worker_then_rank (const void *a, const void *b)
{
    const task_t *x = *(const task_t *const *)a, *y = *(const task_t *const *)b;
    const int order = record_key_compare (&x->worker, &y->worker);
    return order ? order : (x > y) - (x < y);
}

static void link_job (cluster_state_t *self, cluster_job_t *job)
{
    if (!job->job.epoch)
        return;
    list_hosts (self, job);
    job->by_worker = (const task_t **)memory_new ((job->task_count + 1) * sizeof (*job->by_worker));
    for (size_t i = 0; i < job->task_count; i++)
        job->by_worker[i] = &job->tasks[i];
    qsort ((void *)job->by_worker, job->task_count, sizeof (*job->by_worker), by_worker_then_rank);
    for (size_t i = 0; i < job->host_count; i++)
        note_change (self, (size_t)(job->hosts[i] - self->workers));
    for (size_t i = 0; i < job->task_count; i++)
        add_work (cluster_worker_of_task (self, &job->tasks[i]), job);
    for (size_t i = 0; i < job->shard_count; i++)
        add_work (cluster_worker_of_shard (self, &job->shards[i]), job);
}

static void unlink_job (cluster_state_t *self, cluster_job_t *job)
{
    for (size_t i = 0; i < job->host_count; i++) {
        const size_t index = (size_t)(job->hosts[i] - self->workers);
        cluster_worker_t *worker = &self->workers[index];
        note_change (self, index);
        for (size_t k = worker->jobs.count; k-- > 0;)
            if (worker->jobs.items[k] == job)
                array_remove (&worker->jobs, k);
    }
    free ((void *)job->hosts);
    free (job->groups);
    free ((void *)job->by_worker);
    job->hosts = NULL;
    job->by_worker = NULL;
    job->view = NULL;
    job->groups = NULL;
    job->host_count = job->group_count = 0;
}

static void count_job (cluster_worker_t *worker, const cluster_job_t *job)
{
    const cluster_ranks_t ranks = cluster_ranks_on (job, worker);
    for (size_t i = 0; i < ranks.count; i++)
        if (task_is_placed (ranks.items[i])) {
            const resources_t used = task_resources (&job->job.spec, ranks.items[i]);
            resources_take (&worker->unclaimed, &used);
            worker->known_rank_memory += job->rank_memory;
        }
    for (size_t i = 0; job->job.shard_memory && i < job->shard_count; i++)
        if (record_key_equal (&job->shards[i].worker, &worker->worker.key))
            worker->shard_memory += job->job.shard_memory;
}

/*  Counts from the start, so that no error of rounding adds up. */
static void count_claims (cluster_worker_t *worker)
{
    worker->unclaimed = worker->worker.resources;
    worker->known_rank_memory = worker->shard_memory = 0;
    for (size_t i = 0; i < worker->jobs.count; i++)
        count_job (worker, worker->jobs.items[i]);
    if (!PLANTED (FREE_SHARDS))
        resources_take (&worker->unclaimed, &(resources_t){.memory = worker->shard_memory});
    devices_count (worker);
}

/*  ---- workers --------------------------------------------------------------------------- */

static int by_site (const void *a, const void *b)
{
    const cluster_worker_t *x = *(cluster_worker_t *const *)a, *y = *(cluster_worker_t *const *)b;
    int order = strcmp (x->worker.site, y->worker.site);
    return order ? order : (x > y) - (x < y);
}

static int list_sites (cluster_state_t *self)
{
    const size_t count = self->worker_count;
    cluster_worker_t **sorted = arena_alloc (&self->worker_arena, (count + 1) * sizeof (*sorted));
    size_t *indexes = arena_alloc (&self->worker_arena, (count + 1) * sizeof (*indexes));
    cluster_site_t *site = NULL;
    self->sites = arena_alloc (&self->worker_arena, (count + 1) * sizeof (*self->sites));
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

static void forget_workers (cluster_state_t *self)
{
    for (size_t i = 0; i < self->loaded.count; i++)
        unlink_job (self, self->loaded.items[i]);
    for (size_t i = 0; i < self->worker_count; i++)
        array_free (&self->workers[i].jobs);
    self->worker_count = self->site_count = self->changes.workers.count = 0;
    self->total = (user_amount_t){0};
    self->oldest_release = self->newest_release = 0;
    arena_reset (&self->worker_arena);
}

static void note_release (cluster_state_t *self, uint64_t release)
{
    if (!self->oldest_release || release < self->oldest_release)
        self->oldest_release = release;
    if (release > self->newest_release)
        self->newest_release = release;
}

static int read_workers (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    arena_t *arena = &self->worker_arena;
    worker_t *workers = NULL;
    size_t count = 0;
    forget_workers (self);
    if (ledger_list_workers (txn, arena, &workers, &count, error))
        return -1;
    self->workers = arena_alloc (arena, (count + 1) * sizeof (*self->workers));
    self->counters = arena_alloc (arena, CLUSTER_COUNTERS * (count + 1) * sizeof (size_t));
    if (!self->workers || !self->counters)
        return fail_memory (error);
    self->worker_count = count;
    for (size_t i = 0; i < count; i++) {
        self->workers[i] = (cluster_worker_t){.worker = workers[i],
                                              .is_marked = workers[i].mark.due_clock_ms != 0};
        user_amount_add (&self->total, &workers[i].resources, workers[i].state == WORKER_ACTIVE);
        if (workers[i].state == WORKER_ACTIVE)
            note_release (self, workers[i].release);
        note_change (self, i);
        if (devices_prepare (&self->workers[i], arena))
            return fail_memory (error);
    }
    for (size_t i = 0; i < self->loaded.count; i++)
        link_job (self, self->loaded.items[i]);
    return list_sites (self) ? fail_memory (error) : 0;
}

/*  ---- users ----------------------------------------------------------------------------- */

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

static size_t upsert_usage (cluster_state_t *self, const char *name)
{
    size_t low = 0;
    for (size_t high = self->usages.count; low < high;) {
        const size_t middle = (low + high) / 2;
        const int order = strcmp (self->usages.items[middle].name, name);
        if (order == 0)
            return middle;
        low = order < 0 ? middle + 1 : low;
        high = order < 0 ? high : middle;
    }
    cluster_usage_t *usage = array_insert (&self->usages, low);
    (void)snprintf (usage->name, sizeof (usage->name), "%s", name);
    return low;
}

/*  sign is 1 for a job that comes, and -1 for one that goes. */
static void count_usage (cluster_state_t *self, const cluster_job_t *job, int64_t sign)
{
    if (job->job.phase == JOB_QUEUED)
        return;
    const size_t index = upsert_usage (self, user_name (job->job.owner));
    cluster_usage_t *usage = &self->usages.items[index];
    user_amount_add (&usage->used, &job->job.spec.resources,
                     sign * (int64_t)user_count_ranks (&job->job, job->tasks, job->task_count));
    usage->used.gpus +=
        (double)sign * (double)job_count_extra_gpus (&job->job.spec, job->tasks, job->task_count);
    size_t after = 0; /* the first later start */
    for (size_t high = usage->starts.count; after < high;) {
        const size_t middle = (after + high) / 2;
        if (usage->starts.items[middle] <= job->job.started_clock_ms)
            after = middle + 1;
        else
            high = middle;
    }
    if (sign > 0)
        *array_insert (&usage->starts, after) = job->job.started_clock_ms;
    else
        array_remove (&usage->starts, after - 1);
    if (usage->starts.count)
        return;
    array_free (&usage->starts);
    array_remove (&self->usages, index);
}

/*  ---- loaded jobs ----------------------------------------------------------------------- */

static bool must_watch (const cluster_state_t *self, const cluster_job_t *job)
{
    const job_spec_t *spec = &job->job.spec;
    return job->waits || job->grace_ms || spec->gang.elastic || spec->preemptible ||
           spec->max_runtime_ms || spec->secrets.count || host_memory_is_due (job) ||
           (job->shard_count && cluster_job_spans_sites (self, job)) || PLANTED (PREEMPT_ANY);
}

static void add_job (cluster_state_t *self, cluster_job_t *job)
{
    size_t i = cluster_find_number (self->loaded.items, self->loaded.count, job->job.number);
    *array_insert (&self->loaded, i) = job;
    job->is_watched = must_watch (self, job);
    if (job->is_watched) {
        if (self->job_count == self->job_room)
            self->jobs = (cluster_job_t **)array_grown ((void *)self->jobs, self->job_count + 1,
                                                        &self->job_room, sizeof (*self->jobs));
        i = cluster_find_number (self->jobs, self->job_count, job->job.number);
        self->jobs[array_open ((void *)self->jobs, &self->job_count, i, sizeof (*self->jobs))] =
            job;
    }
    count_usage (self, job, 1);
    link_job (self, job);
}

static void destroy_job (cluster_job_t *job)
{
    arena_reset (&job->arena);
    free (job);
}

static void remove_job (cluster_state_t *self, cluster_job_t *job)
{
    size_t i = cluster_find_number (self->loaded.items, self->loaded.count, job->job.number);
    array_remove (&self->loaded, i);
    if (job->is_watched) {
        i = cluster_find_number (self->jobs, self->job_count, job->job.number);
        array_close ((void *)self->jobs, &self->job_count, i, sizeof (*self->jobs));
    }
    count_usage (self, job, -1);
    unlink_job (self, job);
    destroy_job (job);
}

/*  Returns the job with its record only. */
static cluster_job_t *read_record (cluster_state_t *self, tables_txn_t *txn, const char *id,
                                   uint64_t changed, nexus_error_t *error)
{
    cluster_job_t *job = memory_new (sizeof (*job));
    arena_init (&job->arena, JOB_MEMORY_MAX, NULL, 0);
    job->changed = changed;
    job->site = CLUSTER_NO_SITE;
    self->changes.reads++;
    const int found = ledger_get_job (txn, id, &job->arena, &job->job, error);
    if (found > 0) {
        job->reason = wait_reason_find (job->job.reason);
        return job;
    }
    if (!found)
        nexus_error_set (error, NEXUS_CORRUPT,
                         "ledger: job %s is in the table of active jobs, but has no record", id);
    destroy_job (job);
    return NULL;
}

static int read_ranks (cluster_job_t *job, tables_txn_t *txn, nexus_error_t *error)
{
    const size_t size = (size_t)job->job.resizing.size;
    if (ledger_list_all_tasks (txn, job->job.id, &job->arena, &job->tasks, &job->task_count, error))
        return -1;
    job->is_open = resize_is_open (&job->job, job->tasks, size);
    if (job->is_open)
        resize_reopen (job->tasks, job->task_count);
    else if (size)
        job->task_count = size;
    return 0;
}

/*  Takes over a job of read_record. */
static int load_job (cluster_state_t *self, cluster_job_t *job, tables_txn_t *txn,
                     nexus_error_t *error)
{
    const char *id = job->job.id;
    if (read_ranks (job, txn, error) ||
        (job->job.spec.aggregation.shards &&
         ledger_list_shards (txn, id, &job->arena, &job->shards, &job->shard_count, error))) {
        destroy_job (job);
        return -1;
    }
    cluster_describe_job (job);
    job->rank_memory = host_memory_of_rank (job);
    add_job (self, job);
    return 0;
}

cluster_job_t *cluster_load_entry (cluster_state_t *self, queue_entry_t *entry, tables_txn_t *txn,
                                   nexus_error_t *error)
{
    cluster_job_t *job = read_record (self, txn, entry->id, entry->changed, error);
    if (!job || load_job (self, job, txn, error))
        return NULL;
    queue_index_remove (&self->queue, entry);
    return job;
}

/*  ---- jobs that have changed ------------------------------------------------------------ */

static int index_job (cluster_state_t *self, const cluster_job_t *job, nexus_error_t *error)
{
    const job_spec_t *spec = &job->job.spec;
    const bool vacant = job_has_vacancies (spec);
    while (self->blank_tasks[vacant].count < (spec->gang.max ? spec->gang.max : spec->gang.min)) {
        task_t *task = array_add (&self->blank_tasks[vacant]);
        record_init (&task_record, task);
        task->rank = self->blank_tasks[vacant].count - 1;
        task->vacant = vacant;
    }
    while (self->blank_shards.count < job_count_shards (spec)) {
        shard_t *shard = array_add (&self->blank_shards);
        record_init (&shard_record, shard);
        shard->index = self->blank_shards.count - 1;
    }
    return queue_index_add (&self->queue, &job->job, job->changed) ? fail_memory (error) : 0;
}

typedef struct {
    cluster_state_t *cluster;
    tables_txn_t *txn;
    ARRAY (const char *) ids; /* of the jobs that may have changed */
    bool has_new_map;
    nexus_error_t *error;
    int rc;
} reading_t;

/*  changed is the job's row in the table of active jobs; 0: it has none. */
static int read_job (const reading_t *reading, const char *id, uint64_t changed)
{
    cluster_state_t *self = reading->cluster;
    queue_entry_t *entry = queue_index_find (&self->queue, id);
    cluster_job_t *job = entry ? NULL : cluster_find_job (self, id);
    if ((entry && entry->changed == changed) || (job && job->changed == changed))
        return 0;
    if (job && job->job.started_ms)
        *array_add (&self->changes.jobs) = arena_strdup (&self->arena, id);
    if (entry)
        queue_index_remove (&self->queue, entry);
    if (job)
        remove_job (self, job);
    if (!changed)
        return 0;
    job = read_record (self, reading->txn, id, changed, reading->error);
    if (!job)
        return -1;
    if (job->job.epoch || job->job.phase != JOB_QUEUED || job->reason == WAIT_PREEMPTING)
        return load_job (self, job, reading->txn, reading->error);
    const int rc = job->job.blocked ? 0 : index_job (self, job, reading->error);
    destroy_job (job);
    return rc;
}

static bool read_active_job (void *context, slice_t key, slice_t value)
{
    reading_t *self = context;
    char id[64];
    (void)snprintf (id, sizeof (id), "%.*s", (int)key.size, (const char *)key.data);
    self->rc = read_job (self, id, ledger_read_number (value));
    return self->rc == 0;
}

static void note_row (void *context, size_t table, slice_t key)
{
    reading_t *self = context;
    cluster_state_t *cluster = self->cluster;
    if (table == LEDGER_ACTIVE)
        *array_add (&self->ids) = arena_strndup (&cluster->arena, key.data, key.size);
    cluster->changes.of_workers |= table == LEDGER_WORKERS;
    cluster->changes.of_secrets |= table == LEDGER_SECRETS || table == LEDGER_ROOTS;
    self->has_new_map |= table == LEDGER_SITES || table == LEDGER_SITE_PATHS;
}

static int read_jobs (reading_t *self)
{
    if (self->cluster->changes.of_all)
        tables_each (self->txn, LEDGER_ACTIVE, (slice_t){NULL, 0}, (slice_t){NULL, 0},
                     read_active_job, self);
    for (size_t i = 0; i < self->ids.count && self->rc == 0; i++) {
        slice_t value = {NULL, 0};
        (void)tables_get (self->txn, LEDGER_ACTIVE, SLICE (self->ids.items[i]), &value);
        self->rc = read_job (self, self->ids.items[i], ledger_read_number (value));
    }
    queue_index_settle (&self->cluster->queue);
    return self->rc;
}

/*  ---- the scratch copy for a plan ------------------------------------------------------- */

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

/*  Notes which workers could not start a rank of the job. If no other worker could run it, all of
    them may try again. A lack uses no attempt, so only growth_retry_workers repeats that. */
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
        others += !rejected[i] && cluster_worker_matches (&self->workers[i], &job->job) &&
                  (!job->one_site || self->workers[i].site == job->site) &&
                  worker_has_features (worker, &job->job.spec) && worker->release >= job->job.release &&
                  job_matches (&job->job.spec, worker->site, &worker->resources);
    }
    job->rejected = others || job_has_met_lack (job->tasks, job->task_count) ? rejected : NULL;
    return rejected ? 0 : -1;
}

static int begin_plan (cluster_state_t *self, nexus_error_t *error)
{
    self->limits_users = false;
    for (cluster_worker_t *worker = self->workers; worker < self->workers + self->worker_count;
         worker++) {
        worker->free = worker->unclaimed;
        worker->rank_memory = worker->known_rank_memory;
        worker->reserved = (resources_t){.cpu = 0};
        worker->gate = GATE_OPEN;
        worker->devices.reserved_for = NULL;
        tenancy_begin (worker);
        self->limits_users |= worker->tenancy.is_limited || worker->worker.protection.users.count;
    }
    self->has_elastic_job = false;
    for (size_t i = 0; i < self->job_count; i++) {
        cluster_job_t *job = self->jobs[i];
        const bool is_elastic = job->job.spec.gang.elastic;
        self->has_elastic_job |= is_elastic;
        if (!job->waits && !job->grace_ms && !is_elastic)
            continue;
        note_site (self, job);
        if (note_rejected (self, job))
            return fail_memory (error);
    }
    return 0;
}

/*  ---- the whole ------------------------------------------------------------------------- */

static void forget_changes (cluster_state_t *self)
{
    cluster_changes_t *changes = &self->changes;
    for (size_t i = 0; i < changes->workers.count; i++)
        self->workers[changes->workers.items[i]].is_changed = false;
    changes->workers.count = changes->jobs.count = changes->reads = 0;
    changes->of_all = changes->of_workers = changes->of_secrets = false;
    arena_reset (&self->arena);
    if (self->counters)
        memset (self->counters, 0, (self->worker_count + 1) * sizeof (size_t));
}

static void begin_again (cluster_state_t *self)
{
    const uint64_t position = self->position;
    cluster_state_clear (self);
    self->position = position;
    self->changes.of_all = self->changes.of_workers = self->changes.of_secrets = true;
    arena_init (&self->arena, MEMORY_MAX, NULL, 0);
    arena_init (&self->worker_arena, MEMORY_MAX, NULL, 0);
    arena_init (&self->map_arena, MEMORY_MAX, NULL, 0);
}

static int read_changes (reading_t *reading)
{
    cluster_state_t *self = reading->cluster;
    tables_txn_t *txn = reading->txn;
    nexus_error_t *error = reading->error;
    forget_changes (self);
    if (!tables_each_change (txn, CLUSTER_TABLES, &self->position, note_row, reading))
        begin_again (self);
    if (self->arena.failed)
        return fail_memory (error);
    if (self->changes.of_all || reading->has_new_map) {
        arena_reset (&self->map_arena);
        if (site_map_read (&self->map, txn, &self->map_arena, error))
            return -1;
    }
    self->version = ledger_number (txn, LEDGER_CLUSTER_VERSION);
    if (read_users (self, txn, error) ||
        (self->changes.of_workers && read_workers (self, txn, error)) || read_jobs (reading))
        return -1;
    for (size_t i = 0; i < self->changes.workers.count; i++)
        count_claims (&self->workers[self->changes.workers.items[i]]);
    return self->arena.failed ? fail_memory (error) : begin_plan (self, error);
}

int cluster_state_read (cluster_state_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    reading_t reading = {.cluster = self, .txn = txn, .error = error};
    const int rc = read_changes (&reading);
    array_free (&reading.ids);
    if (rc)
        cluster_state_clear (self);
    return rc;
}

void cluster_state_clear (cluster_state_t *self)
{
    forget_workers (self);
    for (size_t i = 0; i < self->loaded.count; i++)
        destroy_job (self->loaded.items[i]);
    for (size_t i = 0; i < self->usages.count; i++)
        array_free (&self->usages.items[i].starts);
    queue_index_clear (&self->queue);
    array_free (&self->loaded);
    array_free (&self->usages);
    array_free (&self->changes.workers);
    array_free (&self->changes.jobs);
    array_free (&self->blank_tasks[0]);
    array_free (&self->blank_tasks[1]);
    array_free (&self->blank_shards);
    free ((void *)self->jobs);
    arena_reset (&self->arena);
    arena_reset (&self->map_arena);
    *self = (cluster_state_t){.workers = NULL};
}
