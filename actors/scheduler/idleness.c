/*  idleness - since when workers have had no rank, no aggregator and no kept outputs */
#include "actors/scheduler/idleness.h"

#include "actors/protocol/messages/kept.h"

static void note_work (worker_idleness_t *known, const cluster_worker_t *worker, int64_t clock_ms)
{
    if (worker->jobs.count)
        known->since_ms = 0;
    else if (!known->since_ms)
        known->since_ms = clock_ms;
    if (worker->worker.state != WORKER_LOST)
        known->lost_since_ms = 0;
    else if (!known->lost_since_ms)
        known->lost_since_ms = clock_ms;
    if (worker->worker.state != WORKER_ACTIVE)
        known->active_since_ms = 0;
    else if (!known->active_since_ms)
        known->active_since_ms = clock_ms;
}

/*  Both lists are sorted by key. */
static void follow_workers (idleness_t *self, const cluster_state_t *cluster, int64_t clock_ms)
{
    worker_idleness_t *workers = memory_new ((cluster->worker_count + 1) * sizeof (*workers));
    const size_t known = self->workers ? self->worker_count : 0;
    size_t next = 0;
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const record_key_t *key = &cluster->workers[i].worker.key;
        while (next < known && record_key_compare (&self->workers[next].key, key) < 0)
            next++;
        const bool is_known = next < known && record_key_equal (&self->workers[next].key, key);
        workers[i] = is_known ? self->workers[next] : (worker_idleness_t){.key = *key};
        note_work (&workers[i], &cluster->workers[i], clock_ms);
    }
    free (self->workers);
    self->workers = workers;
    self->worker_count = cluster->worker_count;
}

/*  ---- kept outputs ---------------------------------------------------------------------- */

typedef struct {
    idleness_t *idleness;
    const cluster_state_t *cluster;
    tables_txn_t *txn;
    nexus_error_t *error;
    bool failed;
} reading_t;

static void note_kept (const reading_t *self, const task_t *task)
{
    for (size_t i = 0; i < task->runs.count; i++) {
        const task_run_t *run = &task->runs.items[i];
        const cluster_worker_t *worker =
            kept_is_current (task, i) ? cluster_find_worker (self->cluster, &run->worker) : NULL;
        if (!worker)
            continue;
        int64_t *until_ms = &self->idleness->workers[worker - self->cluster->workers].kept_until_ms;
        *until_ms = run->kept.until_ms > *until_ms ? run->kept.until_ms : *until_ms;
    }
}

static bool read_task (void *context, slice_t key, slice_t value)
{
    reading_t *self = context;
    char memory[2048];
    arena_t arena;
    task_t task;
    (void)key;
    arena_init (&arena, 0, memory, sizeof (memory));
    if (record_decode (&task_record, value.data, value.size, &arena, &task, self->error))
        self->failed = true;
    else
        note_kept (self, &task);
    arena_reset (&arena);
    return !self->failed;
}

static void read_tasks (reading_t *self, ledger_key_t prefix)
{
    tables_each (self->txn, LEDGER_TASKS, ledger_slice (&prefix), (slice_t){NULL, 0}, read_task,
                 self);
}

int idleness_follow (idleness_t *self, const cluster_state_t *cluster, tables_txn_t *txn,
                     int64_t clock_ms, nexus_error_t *error)
{
    const cluster_changes_t *changes = &cluster->changes;
    reading_t reading = {self, cluster, txn, error, false};
    const bool is_first = !self->workers;
    if (is_first || changes->of_workers)
        follow_workers (self, cluster, clock_ms);
    for (size_t i = 0; i < changes->workers.count; i++) {
        const size_t index = changes->workers.items[i];
        note_work (&self->workers[index], &cluster->workers[index], clock_ms);
    }
    if (is_first || changes->of_all)
        read_tasks (&reading, (ledger_key_t){.size = 0});
    for (size_t i = 0; i < changes->jobs.count; i++) {
        const cluster_job_t *job = cluster_find_job (cluster, changes->jobs.items[i]);
        for (size_t rank = 0; job && rank < job->task_count; rank++)
            note_kept (&reading, &job->tasks[rank]);
        if (!job)
            read_tasks (&reading, ledger_key_job (changes->jobs.items[i]));
    }
    return reading.failed ? -1 : 0;
}

void idleness_clear (idleness_t *self)
{
    free (self->workers);
    *self = (idleness_t){.workers = NULL};
}

/*  ---- the list -------------------------------------------------------------------------- */

static int by_idle_time (const void *a, const void *b)
{
    const idle_worker_t *x = a, *y = b;
    if (x->idle_ms != y->idle_ms)
        return x->idle_ms > y->idle_ms ? -1 : 1;
    return strcmp (x->name, y->name);
}

int64_t idleness_of (const idleness_t *self, const cluster_state_t *cluster, size_t index,
                     const worker_sync_t *reports, int64_t clock_ms, int64_t time_ms)
{
    const worker_idleness_t *known = &self->workers[index];
    const worker_t *worker = &cluster->workers[index].worker;
    const worker_report_t *report = worker_sync_find_report (reports, &worker->key);
    if (!known->since_ms || known->kept_until_ms > time_ms ||
        (!worker_is_silent (worker) && report && report->unsent_logs))
        return -1;
    const int64_t idle_ms = clock_ms - known->since_ms, unkept_ms = time_ms - known->kept_until_ms;
    return idle_ms < unkept_ms ? idle_ms : unkept_ms;
}

int idleness_list (const idleness_t *self, const cluster_state_t *cluster,
                   const worker_sync_t *reports, int64_t clock_ms, int64_t time_ms, arena_t *arena,
                   scaling_t *out)
{
    idle_worker_t *items = arena_alloc (arena, (self->worker_count + 1) * sizeof (*items));
    size_t count = 0;
    if (!items)
        return -1;
    for (size_t i = 0; i < self->worker_count; i++) {
        const worker_t *worker = &cluster->workers[i].worker;
        const int64_t idle_ms = idleness_of (self, cluster, i, reports, clock_ms, time_ms);
        if (idle_ms < 0)
            continue;
        items[count++] = (idle_worker_t){.name = worker->name,
                                         .site = worker->site,
                                         .state = worker->state,
                                         .resources = worker->resources,
                                         .since_ms = time_ms - idle_ms,
                                         .idle_ms = (uint64_t)idle_ms};
    }
    qsort (items, count, sizeof (*items), by_idle_time);
    out->idle.items = items;
    out->idle.count = count < SCALING_IDLE_MAX ? count : SCALING_IDLE_MAX;
    out->omitted_workers = count - out->idle.count;
    return 0;
}
