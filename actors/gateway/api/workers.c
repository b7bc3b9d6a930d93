/*  workers - the operations that list, drain, trust and remove workers */
#include "actors/gateway/api/handlers.h"

#include "actors/gateway/api/users.h"
#include "actors/protocol/messages/kept.h"
#include "runtime/key_table.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/*  Finds a worker that the caller may change. */
static int find_managed (call_t *call, const char *name, worker_t *worker)
{
    return call_find_worker (call, name, worker) ||
                   call_check_sites (call, &(record_strings_t){&worker->site, 1})
               ? -1
               : 0;
}

/*  ---- showing workers --------------------------------------------------------------- */

enum { JOBS_MAX = 16, KEEPS_MAX = 64 };

/*  Notes which outputs of a rank only a worker has. Returns true if any worker has some, or may say so
    later. */
static bool add_kept (call_t *call, const key_table_t *workers, const task_t *task,
                      arena_t *scratch)
{
    bool may_keep = task->phase == TASK_STOPPED && task->runs.count;
    for (size_t k = 0; k < task->runs.count; k++) {
        const task_run_t *run = &task->runs.items[k];
        if (run->kept.until_ms < context_wall_ms (call->ctx) || !kept_is_current (task, k))
            continue;
        may_keep = true;
        worker_status_t *status = key_table_find (workers, &run->worker);
        if (status && !status->keeps.items)
            status->keeps.items = arena_alloc (&call->arena, KEEPS_MAX * sizeof (char *));
        if (status && status->keeps.items && status->keeps.count < KEEPS_MAX)
            status->keeps.items[status->keeps.count++] =
                arena_printf (&call->arena, "job %s, rank %" PRIu64 ": %s", task->job_id,
                              task->rank, kept_describe (&run->kept, run->worker_name, scratch));
    }
    return may_keep;
}

static int list_kept (call_t *call, const key_table_t *workers)
{
    job_index_t *index = call_list_jobs (call) ? call->jobs : NULL;
    size_t left = 0;
    int rc = index ? 0 : -1;
    for (size_t i = 0; index && i < index->keeping.count; i++) {
        const job_entry_t *job = &index->jobs.items[index->keeping.items[i] - 1];
        arena_t scratch = {.limit = 0};
        task_t *tasks = NULL;
        size_t count = 0;
        rc = rc ? rc
                : ledger_list_tasks (call->txn, job->id, &scratch, &tasks, &count, &call->error);
        bool may_keep = rc || !job_phase_ended (job->phase);
        for (size_t rank = 0; rank < count; rank++)
            may_keep |= add_kept (call, workers, &tasks[rank], &scratch);
        if (may_keep)
            index->keeping.items[left++] = index->keeping.items[i];
        arena_reset (&scratch);
    }
    if (index)
        index->keeping.count = left;
    return rc;
}

typedef struct {
    worker_status_t *status;
    arena_t *arena;
} load_t;

/*  Counts a rank or an aggregator, and names its job. The rows of a worker are sorted by job. */
static bool add_load (void *context, slice_t key, slice_t value)
{
    const load_t *self = context;
    record_strings_t *jobs = &self->status->jobs;
    const char *id = (const char *)key.data + sizeof (record_key_t);
    ++*(value.size ? &self->status->tasks : &self->status->shards);
    if (jobs->count == JOBS_MAX || (jobs->count && !strcmp (jobs->items[jobs->count - 1], id)))
        return true;
    if (!jobs->items)
        jobs->items = arena_alloc (self->arena, JOBS_MAX * sizeof (char *));
    const char *copy = jobs->items ? arena_strdup (self->arena, id) : NULL;
    if (copy)
        jobs->items[jobs->count++] = copy;
    return true;
}

/*  Adds the load of each worker, and what "registry" knows about it. */
static int fill_status (call_t *call, worker_status_t *items, size_t count)
{
    const cluster_view_t *view = call_reply (call, cluster_view);
    key_table_t workers = {.count = 0};
    for (size_t i = 0; i < count; i++) {
        key_table_add (&workers, &items[i].worker.key, &items[i]);
        tables_each (call->txn, LEDGER_PLACEMENTS,
                     (slice_t){items[i].worker.key.bytes, sizeof (record_key_t)},
                     (slice_t){NULL, 0}, add_load, &(load_t){&items[i], &call->arena});
    }
    for (size_t i = 0; view && i < view->workers.count; i++) {
        const worker_view_t *seen = &view->workers.items[i];
        worker_status_t *status = key_table_find (&workers, &seen->key);
        if (!status)
            continue;
        status->alive = seen->alive;
        status->last_contact_ms = seen->last_contact_ms;
        status->load = seen->load;
        status->unsent_logs = seen->unsent_logs;
        status->suspended = seen->suspended;
        status->round_trip_ms = seen->round_trip_ms;
        status->lost_after_ms = seen->lost_after_ms;
    }
    const int rc = list_kept (call, &workers);
    key_table_free (&workers);
    if (rc)
        return -1;
    for (size_t i = 0; i < count; i++)
        if (api_find_free (call, &items[i].worker, &items[i].free))
            return -1;
    return 0;
}

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const worker_t *)a)->name, ((const worker_t *)b)->name);
}

static int show_workers (call_t *call)
{
    worker_list_t *list = call->output;
    worker_t *workers;
    size_t count;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    worker_status_t *items = arena_alloc (&call->arena, count * sizeof (*items));
    if (count && !items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the list does not fit into memory");
    if (count)
        qsort (workers, count, sizeof (*workers), compare_names);
    for (size_t i = 0; i < count; i++)
        items[i].worker = workers[i];
    if (fill_status (call, items, count))
        return -1;
    list->workers.items = items;
    list->workers.count = count;
    list->index = ledger_number (call->txn, LEDGER_APPLIED);
    return 0;
}

static int list_workers (call_t *call)
{
    return call_ask_view (call, "", show_workers);
}

int api_list_workers (call_t *call)
{
    const worker_list_query_t *query = call->input;
    return call_await_event (call, query->index, query->wait_ms, list_workers);
}

static int show_worker (call_t *call)
{
    const worker_name_t *request = call->input;
    worker_status_t *status = call->output;
    if (call_find_worker (call, request->worker_id, &status->worker))
        return -1;
    return fill_status (call, status, 1);
}

int api_get_worker (call_t *call)
{
    return call_ask_view (call, "", show_worker);
}

/*  ---- drain ---------------------------------------------------------------------- */

static int show_drained (call_t *call)
{
    return call_find_worker (call, ((const drain_request_t *)call->input)->worker_id, call->output);
}

int api_drain_worker (call_t *call)
{
    const drain_request_t *request = call->input;
    set_worker_t command = {.time_ms = context_wall_ms (call->ctx),
                            .force = request->force,
                            .wait = request->wait,
                            .deadline_ms = request->deadline_ms,
                            .clock_ms = request->deadline_ms ? call->clock_ms : 0};
    if (request->deadline_ms && !request->wait)
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "deadline: without wait the work moves at once; add wait, or leave "
                                "the deadline out");
    if (find_managed (call, request->worker_id, &command.worker))
        return -1;
    const bool keeps_reason = !*request->reason && command.worker.drain_wait.active &&
                              !worker_is_silent (&command.worker);
    command.worker.state = WORKER_DRAINING;
    if (!keeps_reason)
        command.worker.reason = *request->reason ? request->reason : "drained by its operator";
    return call_propose (call, &set_worker_record, &command, show_drained);
}

static int show_named (call_t *call)
{
    return call_find_worker (call, ((const worker_name_t *)call->input)->worker_id, call->output);
}

int api_undrain_worker (call_t *call)
{
    const worker_name_t *request = call->input;
    set_worker_t command = {.time_ms = context_wall_ms (call->ctx)};
    worker_t *worker = &command.worker;
    if (find_managed (call, request->worker_id, worker))
        return -1;
    if (worker->protection.paused && !worker->drain)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %s is paused by its owner: only nexus worker resume on its "
                                "machine ends that",
                                worker->name);
    if (worker_is_silent (worker) && !worker->drain)
        return nexus_error_set (
            &call->error, NEXUS_CONFLICT,
            "worker %s is %s: it returns to service when it sends heartbeats again", worker->name,
            record_choice_name (&worker_state_choices, worker->state));
    worker->state = WORKER_ACTIVE;
    worker->reason = "";
    return call_propose (call, &set_worker_record, &command, show_named);
}

/*  ---- guests ---------------------------------------------------------------------- */

int api_trust_worker (call_t *call)
{
    worker_t worker;
    if (find_managed (call, ((const worker_name_t *)call->input)->worker_id, &worker))
        return -1;
    if (!worker.guest) /* also in a cluster whose masters do not all know the command */
        return show_named (call);
    const trust_worker_t command = {worker.key, user_name (call->request->user)};
    return call_propose (call, &trust_worker_record, &command, show_named);
}

/*  ---- removal --------------------------------------------------------------------- */

/*  The ledger no longer has a record of the worker. */
static int show_removed (call_t *call)
{
    worker_t *worker = call->output;
    worker->name = ((const remove_request_t *)call->input)->worker_id;
    worker->state = WORKER_LOST;
    worker->reason = "removed";
    return 0;
}

int api_remove_worker (call_t *call)
{
    const remove_request_t *request = call->input;
    worker_t worker = {.key = {{0}}};
    remove_worker_t command = {.time_ms = context_wall_ms (call->ctx),
                               .force = request->force,
                               .name = request->worker_id};
    int rc = find_managed (call, request->worker_id, &worker);
    /*  A repeated call may have removed the worker already. The ledger remembers the first
        result. */
    if (rc && !(call->error.code == NEXUS_NOT_FOUND && *call->request->idempotency_key))
        return -1;
    command.key = worker.key;
    return call_propose (call, &remove_worker_record, &command, show_removed);
}
