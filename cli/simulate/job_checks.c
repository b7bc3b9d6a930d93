/*  job_checks - checks workers and jobs in every ledger, and at the end */
#include "cli/simulate/workload.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum { MEMORY_MAX = 64 << 20 };

static void check_submissions (simulation_t *self, const simulated_master_t *master,
                               const job_t *jobs, size_t count)
{
    bool numbers[SIMULATION_JOBS_MAX + 1] = {false};
    if (count > self->options.jobs)
        simulation_fail (self, "%s: %zu jobs, %u were submitted", master->name, count,
                         self->options.jobs);
    for (size_t i = 0; i < count; i++) {
        uint64_t number = jobs[i].number;
        if (number > SIMULATION_JOBS_MAX || numbers[number])
            simulation_fail (self, "%s: the number of %s is another's, or too high", master->name,
                             jobs[i].id);
        else
            numbers[number] = true;
    }
}

static size_t worker_of (const worker_t *workers, size_t count, const record_key_t *key)
{
    size_t i = 0;
    while (i < count && !record_key_equal (&workers[i].key, key))
        i++;
    return i;
}

/*  Checks that no worker has more tasks than resources. Both lists are sorted by the job's id. */
static void check_room (simulation_t *self, const simulated_master_t *master, const job_t *jobs,
                        size_t job_count, const worker_t *workers, size_t worker_count,
                        const task_t *tasks, size_t task_count)
{
    double used[SIMULATION_WORKERS_MAX + 1] = {0}; /* the last element is for unknown workers */
    for (size_t t = 0, j = 0; t < task_count; t++) {
        while (j < job_count && strcmp (jobs[j].id, tasks[t].job_id) < 0)
            j++;
        if (j == job_count || strcmp (jobs[j].id, tasks[t].job_id) != 0) {
            simulation_fail (self, "%s: a task of %s, which is not there", master->name,
                             tasks[t].job_id);
            return;
        }
        if (tasks[t].phase == TASK_ASSIGNED || tasks[t].phase == TASK_RUNNING)
            used[worker_of (workers, worker_count, &tasks[t].worker)] += jobs[j].spec.resources.cpu;
    }
    for (size_t w = 0; w < worker_count; w++)
        if (used[w] > workers[w].resources.cpu)
            simulation_fail (self, "%s: worker %s has %g cores and tasks for %g", master->name,
                             workers[w].name, workers[w].resources.cpu, used[w]);
    if (used[worker_count] > 0)
        simulation_fail (self, "%s: a task is placed on no worker", master->name);
}

typedef struct {
    arena_t arena;
    job_t *jobs;
    task_t *tasks;
    shard_t *shards;
    worker_t *workers;
    size_t job_count, task_count, shard_count, worker_count;
} view_t;

static int view_init (view_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    arena_init (&self->arena, MEMORY_MAX, NULL, 0);
    return ledger_list (txn, LEDGER_JOBS, NULL, NULL, 0, &self->arena, (void **)&self->jobs,
                        &self->job_count, error) == -1 ||
                   ledger_list (txn, LEDGER_TASKS, NULL, NULL, 0, &self->arena,
                                (void **)&self->tasks, &self->task_count, error) == -1 ||
                   ledger_list (txn, LEDGER_SHARDS, NULL, NULL, 0, &self->arena,
                                (void **)&self->shards, &self->shard_count, error) == -1 ||
                   ledger_list_workers (txn, &self->arena, &self->workers, &self->worker_count,
                                        error) == -1
               ? -1
               : 0;
}

/*  ---- copies of parameters ------------------------------------------------------------------ */

/*  Returns the worker of a shard if it is still what it was at the last check, or NULL. A drained
    worker also counts if another one can copy the shard. */
static const worker_t *find_unchanged (const view_t *view, const known_shard_t *known)
{
    size_t w = worker_of (view->workers, view->worker_count, &known->worker), active = 0;
    const worker_t *worker = &view->workers[w];
    for (size_t i = 0; i < view->worker_count; i++)
        active += view->workers[i].state == WORKER_ACTIVE;
    return w < view->worker_count && worker->session == known->session &&
                   !worker_is_silent (worker) && (!worker->drain || active)
               ? worker
               : NULL;
}

/*  Checks a job after one command. A part of the parameters whose shard was ready on a worker that
    has not changed must still be on some worker. If another part was missing before, all may start
    empty. */
static void check_parts (simulation_t *self, const simulated_master_t *master, const view_t *view,
                         const job_t *job, const shard_t *shards, const known_shard_t *known)
{
    for (size_t part = 0; part < JOB_PARTS; part++)
        if (!known[part].works && !known[part + JOB_PARTS].works)
            return;
    for (size_t i = 0; i < JOB_COPIES; i++) {
        const shard_t *other = &shards[(i + JOB_PARTS) % JOB_COPIES];
        const worker_t *worker = known[i].works ? find_unchanged (view, &known[i]) : NULL;
        if (worker && shards[i].phase != SHARD_READY && other->phase != SHARD_READY)
            simulation_fail (self,
                             "%s: %s has lost part %zu of its parameters, which worker %s had",
                             master->name, job->id, i % JOB_PARTS, worker->name);
    }
}

/*  Both lists are sorted by the job's id. */
static void check_shards (simulation_t *self, const simulated_master_t *master, const view_t *view)
{
    workload_t *workload = self->clients;
    known_shards_t *known = &workload->known[master->number];
    uint64_t index = simulated_master_applied (master);
    bool one_command = index == known->index + 1;
    known->index = index;
    if (!one_command) /* a ledger that is rebuilt from the log may not have a known job yet */
        memset (known->shards, 0, sizeof known->shards);
    for (size_t s = 0, j = 0; s + JOB_COPIES <= view->shard_count; s += JOB_COPIES) {
        const shard_t *shards = &view->shards[s];
        while (strcmp (view->jobs[j].id, shards->job_id) != 0)
            j++;
        const job_t *job = &view->jobs[j];
        if (job->number > SIMULATION_JOBS_MAX)
            return;
        known_shard_t *before = known->shards[job->number];
        if (one_command && job->phase < JOB_STOPPING)
            check_parts (self, master, view, job, shards, before);
        for (size_t i = 0; i < JOB_COPIES; i++) {
            size_t w = worker_of (view->workers, view->worker_count, &shards[i].worker);
            before[i] = (known_shard_t){.worker = shards[i].worker};
            if (w < view->worker_count)
                before[i].session = view->workers[w].session;
            before[i].works =
                shards[i].phase == SHARD_READY && !shards[i].lost && !shards[i].leaving;
        }
    }
}

void job_checks_ledger (simulation_t *self, simulated_master_t *master)
{
    nexus_error_t error;
    view_t view;
    tables_txn_t *txn = tables_begin (master->tables, false, &error);
    assert (txn);
    if (view_init (&view, txn, &error) == -1)
        simulation_fail (self, "%s: %s", master->name, error.text);
    else {
        check_submissions (self, master, view.jobs, view.job_count);
        check_room (self, master, view.jobs, view.job_count, view.workers, view.worker_count,
                    view.tasks, view.task_count);
        check_shards (self, master, &view);
    }
    arena_reset (&view.arena);
    tables_abort (&txn);
}

/*  ---- the end ------------------------------------------------------------------------------ */

static const job_t *job_of (const job_t *jobs, size_t count, const char *id)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp (jobs[i].id, id) == 0)
            return &jobs[i];
    return NULL;
}

static bool jobs_have_ended (const workload_t *self, const view_t *view, char *why, size_t size)
{
    for (unsigned i = 0; i < self->simulation->options.jobs; i++) {
        const wanted_job_t *wanted = &self->jobs[i];
        const job_t *job = job_of (view->jobs, view->job_count, wanted->id);
        if (!job) {
            snprintf (why, size, "job %u (%s) is not in the ledger", i, wanted->id);
            return false;
        }
        bool fine = job->phase == JOB_SUCCEEDED || (wanted->cancel && job->phase == JOB_CANCELLED);
        if (!fine) {
            snprintf (why, size, "%s is %s (%s: %s)", job->id,
                      record_choice_name (&job_phase_choices, job->phase), job->reason,
                      job->message);
            return false;
        }
    }
    return true;
}

/*  Returns a master that is up to date. After the recovery, the ledgers of all such masters are
    equal. */
static const simulated_master_t *any_that_counts (const simulation_t *self)
{
    unsigned i = 0;
    while (i + 1 < self->master_count && !self->masters[i].counts)
        i++;
    return &self->masters[i];
}

bool job_checks_done (simulation_t *simulation, char *why, size_t size)
{
    const workload_t *self = simulation->clients;
    for (size_t i = 0; i < self->wanted.count; i++)
        if (!self->wanted.items[i].done) {
            snprintf (why, size, "request %zu (kind %d for %u) is not done", i,
                      (int)self->wanted.items[i].kind, self->wanted.items[i].number);
            return false;
        }
    if (self->processes.count) {
        snprintf (why, size, "rank %llu of %s still runs",
                  (unsigned long long)self->processes.items[0].rank,
                  self->processes.items[0].job_id);
        return false;
    }
    nexus_error_t error;
    view_t view;
    tables_txn_t *txn = tables_begin (any_that_counts (simulation)->tables, false, &error);
    assert (txn);
    bool ended = false;
    if (view_init (&view, txn, &error) == -1)
        snprintf (why, size, "%s", error.text);
    else
        ended = jobs_have_ended (self, &view, why, size);
    arena_reset (&view.arena);
    tables_abort (&txn);
    return ended;
}

void job_checks_report (simulation_t *simulation, simulation_report_t *report)
{
    const workload_t *self = simulation->clients;
    nexus_error_t error;
    view_t view;
    tables_txn_t *txn = tables_begin (any_that_counts (simulation)->tables, false, &error);
    assert (txn);
    if (view_init (&view, txn, &error) == 0)
        for (size_t i = 0; i < view.job_count; i++) {
            const job_t *job = &view.jobs[i];
            report->jobs_succeeded += job->phase == JOB_SUCCEEDED;
            report->jobs_cancelled += job->phase == JOB_CANCELLED;
            if (job->spec.priority)
                report->gang_waited_ms = job->started_ms - job->submitted_ms;
        }
    arena_reset (&view.arena);
    tables_abort (&txn);
    report->processes = (uint64_t)self->pid;
    for (unsigned i = 0; i < simulation->options.jobs; i++)
        report->ranks += self->jobs[i].ranks;
}
