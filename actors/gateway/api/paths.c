/*  paths - the operation that lists the paths between workers

    Asks the directory of each worker that has work. Nothing is stored on the masters. */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/messages/api_paths.h"

#include <stdlib.h>
#include <string.h>

enum { ANSWER_MS = 1000 };

typedef struct {
    worker_t *workers; /* those that have work, by key */
    size_t count;
} asked_t;

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                            "the paths do not fit into memory: ask for one worker or job");
}

/*  ---- the answer ----------------------------------------------------------------------------- */

static int compare_key (const void *key, const void *worker)
{
    return record_key_compare (key, &((const worker_t *)worker)->key);
}

static const worker_t *find_asked (const asked_t *self, const record_key_t *key)
{
    return bsearch (key, self->workers, self->count, sizeof (*self->workers), compare_key);
}

static int compare_paths (const void *a, const void *b)
{
    const worker_path_t *x = a, *y = b;
    int order = (y->kind == PATH_NONE) - (x->kind == PATH_NONE);
    order = order ? order : strcmp (x->worker, y->worker);
    return order ? order : strcmp (x->other, y->other);
}

static void add_paths (const call_t *call, const worker_t *worker, const path_list_t *list)
{
    const char *wanted = ((const path_query_t *)call->input)->worker;
    worker_paths_t *out = call->output;
    for (size_t i = 0; i < list->paths.count; i++) {
        const path_t *path = &list->paths.items[i];
        const worker_t *known = find_asked (call->state, &path->node);
        const char *other = known ? known->name : path->name;
        if (record_key_equal (&path->node, &worker->key) ||
            (*wanted && strcmp (wanted, worker->name) != 0 && strcmp (wanted, other) != 0))
            continue;
        if (out->paths.count == WORKER_PATHS_MAX) {
            out->note = "There are more paths than this: ask for one worker or job.";
            return;
        }
        out->paths.items[out->paths.count++] =
            (worker_path_t){.worker = worker->name,
                            .other = other,
                            .kind = path->kind,
                            .via = path->via,
                            .round_trip_ms = (double)path->round_trip_us / 1000,
                            .bytes_per_s = path->bytes_per_s,
                            .flows = path->flows,
                            .tls_flows = path->tls_flows,
                            .down_ms = path->down_ms,
                            .failures = path->failures};
    }
}

static const char *explain_empty (const call_t *call)
{
    const path_query_t *query = call->input;
    const asked_t *self = call->state;
    const worker_paths_t *out = call->output;
    if (!self->count)
        return *query->job_id ? "The job does not run, so it has no paths."
                              : "No job runs. Workers connect to each other only while they share "
                                "a job.";
    if (out->unanswered.count == self->count)
        return "No worker has said which paths it has.";
    return *query->worker   ? "This worker exchanges no tensors with another one now."
           : *query->job_id ? "The job exchanges no tensors between workers now."
                            : "No job exchanges tensors between workers now.";
}

static int show_paths (call_t *call)
{
    worker_paths_t *out = call->output;
    size_t room = 1;
    for (size_t i = 0; i < call->answered.count; i++) {
        const path_list_t *list = message_body (call->answered.items[i].reply, path_list);
        room += list ? list->paths.count : 0;
    }
    room = room < WORKER_PATHS_MAX ? room : WORKER_PATHS_MAX;
    out->paths.items = arena_alloc (&call->arena, room * sizeof (*out->paths.items));
    if (!out->paths.items)
        return fail_memory (call);
    for (size_t i = 0; i < call->answered.count; i++) {
        const worker_t *worker = find_asked (call->state, &call->answered.items[i].to.node);
        const path_list_t *list = message_body (call->answered.items[i].reply, path_list);
        if (list)
            add_paths (call, worker, list);
        else
            out->unanswered.items[out->unanswered.count++] = worker->name;
    }
    qsort (out->paths.items, out->paths.count, sizeof (*out->paths.items), compare_paths);
    if (!out->paths.count)
        out->note = explain_empty (call);
    return 0;
}

/*  ---- the questions -------------------------------------------------------------------------- */

typedef struct {
    const char *job_id; /* "": any */
    bool found;
} search_t;

static bool visit_placement (void *context, slice_t key, slice_t value)
{
    search_t *search = context;
    (void)value;
    search->found = !*search->job_id ||
                    !strcmp ((const char *)key.data + sizeof (record_key_t), search->job_id);
    return !search->found;
}

static bool has_work (const call_t *call, const worker_t *worker, const char *job_id)
{
    search_t search = {.job_id = job_id};
    tables_each (call->txn, LEDGER_PLACEMENTS, (slice_t){worker->key.bytes, sizeof (worker->key)},
                 (slice_t){NULL, 0}, visit_placement, &search);
    return search.found;
}

int api_list_paths (call_t *call)
{
    const path_query_t *query = call->input;
    worker_paths_t *out = call->output;
    asked_t *self = arena_alloc (&call->arena, sizeof (*self));
    worker_t named;
    job_t job;
    size_t count;
    if (!self)
        return fail_memory (call);
    if ((*query->worker && call_find_worker (call, query->worker, &named)) ||
        (*query->job_id && call_find_job (call, query->job_id, &job)) ||
        ledger_list_workers (call->txn, &call->arena, &self->workers, &count, &call->error))
        return -1;
    call->state = self;
    out->unanswered.items = arena_alloc (&call->arena, (count + 1) * sizeof (char *));
    if (!out->unanswered.items)
        return fail_memory (call);
    for (size_t i = 0; i < count; i++) {
        const worker_t worker = self->workers[i];
        address_t paths = address_remote (&worker.key, "paths", 0);
        if (!has_work (call, &worker, query->job_id))
            continue;
        self->workers[self->count++] = worker;
        if (worker_is_silent (&worker))
            out->unanswered.items[out->unanswered.count++] = worker.name;
        else if (call_ask (call, &paths, &paths_get_record, &(paths_get_t){query->job_id},
                           ANSWER_MS, show_paths) < 0)
            return -1;
    }
    return call->questions.count ? CALL_WAITS : show_paths (call);
}
