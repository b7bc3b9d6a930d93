/*  runs - records the files of runs in the ledger and reads them, for their workers */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/tables/job_models.h"

#include <inttypes.h>

enum { RUNS_MAX = 256, BARRIER_MS = 3000 };

/*  Returns NULL if it has refused the request. */
static run_request_t *admit (chunks_t *self, context_t *ctx, const message_t *message)
{
    if (self->runs.count == RUNS_MAX) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "too many files are recorded at once: retry");
        return NULL;
    }
    run_request_t *run = array_add (&self->runs);
    run->request = message_retain ((message_t *)message);
    return run;
}

void runs_record (chunks_t *self, context_t *ctx, const message_t *message)
{
    set_run_files_t command = {.run = *(const run_files_t *)message->body};
    run_request_t *run = admit (self, ctx, message);
    if (run)
        run->question =
            command_propose_for (ctx, &message->from.node, &set_run_files_record, &command);
}

void runs_take_get (chunks_t *self, context_t *ctx, const message_t *message)
{
    address_t election = address_local ("election", 0);
    run_request_t *run = admit (self, ctx, message);
    if (run)
        run->question = context_request (ctx, &election, &read_barrier_record, &(read_barrier_t){0},
                                         BARRIER_MS);
}

/*  Fails with NEXUS_CONFLICT if the job has ended: then a worker deletes its states (group_tidy.h). */
static int check_running (tables_txn_t *txn, const char *id, arena_t *arena, job_t *job,
                          nexus_error_t *error)
{
    int found = ledger_get_job (txn, id, arena, job, error);
    if (found < 0)
        return -1;
    if (!found || job_phase_ended ((job_phase_t)job->phase))
        return nexus_error_set (error, NEXUS_CONFLICT, "job %.63s has ended", id);
    return 0;
}

typedef ARRAY (rank_copy_t) copies_t;

/*  Adds where the checkpoint is with which a resumed training begins, or one that has a new size. */
static void add_former (const job_t *job, const job_models_t *row, copies_t *copies)
{
    const saved_model_t *first = row->models.count ? row->models.items : NULL;
    const bool is_resizable = job_is_resizable (&job->spec);
    if (first && is_resizable)
        first += row->models.count - 1;
    if (first && (*first->from_job || is_resizable))
        *array_add (copies) = (rank_copy_t){.bundle = first->bundle, .age = 1, .part = first->path};
    for (size_t i = 0; !first && i < job->origin.copies.count; i++) {
        const former_copy_t *copy = &job->origin.copies.items[i];
        *array_add (copies) = (rank_copy_t){copy->rank, copy->bundle, copy->age, PART_ALL};
    }
}

/*  The name of a bundle gives access to its files, so only the workers of the job learn it. */
static void reply_copies (const chunks_t *self, context_t *ctx, const message_t *request)
{
    const rank_copies_get_t *get = request->body;
    copies_t copies = {0};
    job_t job;
    job_models_t row;
    nexus_error_t error;
    arena_t arena;
    task_t *tasks;
    size_t count = 0;
    tables_txn_t *txn = tables_begin (self->args->tables, false, &error);
    arena_init (&arena, 0, NULL, 0);
    int rc = !txn || check_running (txn, get->job_id, &arena, &job, &error) ||
             job_models_get (txn, get->job_id, &arena, &row, &error) < 0 ||
             ledger_list_tasks (txn, get->job_id, &arena, &tasks, &count, &error);
    if (!rc && (get->rank >= count || !task_is_placed (&tasks[get->rank]) ||
                !record_key_equal (&tasks[get->rank].worker, &request->from.node)))
        rc = nexus_error_set (&error, NEXUS_DENIED,
                              "this worker does not run rank %" PRIu64 " of job %.63s", get->rank,
                              get->job_id);
    for (size_t i = 0; !rc && i < count; i++)
        if (tasks[i].checkpoint.saved_ms)
            *array_add (&copies) = (rank_copy_t){.rank = i, .bundle = tasks[i].checkpoint.bundle};
    if (!rc)
        add_former (&job, &row, &copies);
    if (rc)
        context_reply_failure (ctx, request, error.code, "%s", error.text);
    else
        context_reply (ctx, request, &rank_copies_record,
                       &(rank_copies_t){{copies.items, copies.count}});
    array_free (&copies);
    tables_abort (&txn);
    arena_reset (&arena);
}

bool runs_take_reply (chunks_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->runs.count; i++) {
        message_t *request = self->runs.items[i].request;
        const failure_t *failure = message_body (reply, failure);
        if (self->runs.items[i].question != reply->correlation)
            continue;
        if (failure)
            context_reply_failure (ctx, request, (nexus_code_t)failure->code, "%s", failure->text);
        else if (message_body (request, rank_copies_get))
            reply_copies (self, ctx, request);
        else
            context_reply (ctx, request, &done_record, &(done_t){0});
        message_release (&request);
        array_remove (&self->runs, i);
        return true;
    }
    return false;
}

void runs_stop (chunks_t *self)
{
    for (size_t i = 0; i < self->runs.count; i++)
        message_release (&self->runs.items[i].request);
    array_free (&self->runs);
}
