/*  logs - the operation that reads the output of one rank, by byte offset

    If the worker that ran the rank is gone, the output comes from this master's copy. */
#include "actors/gateway/api/handlers.h"

#include "actors/protocol/rules/failures.h"
#include "runtime/record/units.h"

#include <inttypes.h>

/*  The state of a call that reads this master's copy. */
typedef struct {
    const char *name;
    bool is_removed; /* so it cannot start again */
} gone_worker_t;

/*  Says what a chunk of this master's copy lacks, or returns an empty text. */
static const char *explain_copy (call_t *call, const log_chunk_t *chunk)
{
    const log_query_t *query = call->input;
    const gone_worker_t *worker = call->state;
    const char *advice = worker->is_removed ? "" : ". Start the worker again to read all";
    const bool has_gap = chunk->offset > query->offset && query->tail < 0 && !query->since_ms;
    if (has_gap && query->offset)
        return arena_printf (&call->arena,
                             "%s in the middle of the output are missing: worker %s is gone, and "
                             "the masters have no copy of this part%s",
                             figure_bytes (chunk->offset - query->offset).text, worker->name,
                             advice);
    if (has_gap)
        return arena_printf (&call->arena,
                             "%s of older output are missing: worker %s is gone, and the masters "
                             "keep only the end of a log%s. For later jobs, raise output.copy on "
                             "masters and workers",
                             figure_bytes (chunk->offset).text, worker->name, advice);
    if (!chunk->data.size && !chunk->end)
        return arena_printf (&call->arena,
                             "the end of the output may be missing: worker %s is gone, and has not "
                             "sent it to the masters%s",
                             worker->name, advice);
    return "";
}

static int show_output (call_t *call)
{
    const log_chunk_t *chunk = call_reply (call, log_chunk);
    const failure_t *failure = call_reply (call, failure);
    if (failure && (failure->code == NEXUS_UNAVAILABLE || failure->code == NEXUS_DEADLINE))
        return nexus_error_set (
            &call->error, NEXUS_UNAVAILABLE,
            "the worker that has this output is unreachable: ask again when it is back (%s)",
            failure->text);
    if (failure && call->state)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "worker %s, which has this output, is gone, and this master has no "
                                "copy: %s",
                                ((const gone_worker_t *)call->state)->name, failure->text);
    if (!chunk)
        return call_reply_failed (call);
    const char *missing = call->state ? explain_copy (call, chunk) : "";
    *(log_output_t *)call->output = (log_output_t){.offset = chunk->offset,
                                                   .next_offset = chunk->offset + chunk->data.size,
                                                   .end = chunk->end,
                                                   .data = chunk->data,
                                                   .missing = missing};
    return 0;
}

/*  Fails if the run has no output. If its worker is gone, sets *key to zero. */
static int check_run (call_t *call, const task_t *task, const task_run_t *run, record_key_t *key)
{
    worker_t worker;
    if (!task_run_has_begun (run))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "rank %" PRIu64 " could not start on worker %s: %s", task->rank,
                                run->worker_name, run->ending);
    int found = ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (&run->worker), &call->arena,
                            &worker, &call->error);
    if (found == 0 || (found > 0 && worker_is_silent (&worker))) {
        *key = (record_key_t){{0}};
        const gone_worker_t gone = {arena_strdup (&call->arena, run->worker_name), found == 0};
        call->state = arena_copy (&call->arena, &gone, sizeof (gone));
    }
    return found < 0 ? -1 : 0;
}

/*  Finds the requested run, and the worker that has its output; zero: this master has a copy. */
static int find_run (call_t *call, const task_t *task, uint64_t *attempt, record_key_t *worker)
{
    const log_query_t *query = call->input;
    size_t runs = task->runs.count;
    *worker = task->worker;
    *attempt = query->attempt < 0 ? task_latest_attempt (task) : (uint64_t)query->attempt;
    for (size_t i = 0; i < runs; i++)
        if (task->runs.items[i].attempt == *attempt) {
            *worker = task->runs.items[i].worker;
            return check_run (call, task, &task->runs.items[i], worker);
        }
    if (*attempt == task->attempt && !record_key_is_zero (worker))
        return 0;
    if (task->vacant && !runs && task->rank)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "rank %" PRIu64 " is vacant: it has never had a worker",
                                task->rank);
    if (query->attempt < 0 || (!runs && record_key_is_zero (&task->worker)))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "rank %" PRIu64 " has not started yet: %s", task->rank,
                                *task->reason ? task->reason : "it waits for a place");
    return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                            "rank %" PRIu64 " has no run %" PRIi64 "; its newest is %" PRIu64,
                            task->rank, query->attempt, task->attempt);
}

int api_read_job_logs (call_t *call)
{
    const log_query_t *query = call->input;
    job_t job;
    task_t task;
    log_read_t read = {.rank = query->rank,
                       .offset = query->offset,
                       .max = query->max,
                       .wait_ms = query->wait_ms,
                       .tail = query->tail,
                       .since_ms = query->since_ms};
    record_key_t worker;
    if (call_find_job (call, query->job_id, &job))
        return -1;
    int found = ledger_get (call->txn, LEDGER_TASKS, ledger_key_number (job.id, query->rank),
                            &call->arena, &task, &call->error);
    if (found == 0 && !job.epoch &&
        query->rank < (job.spec.gang.max ? job.spec.gang.max : job.spec.gang.min)) {
        record_init (&task_record, &task); /* it has no row before its start */
        task.job_id = job.id;
        task.rank = query->rank;
        found = 1;
    }
    if (found == 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND, "job %s has no rank %" PRIu64, job.id,
                         query->rank);
    if (found <= 0 || find_run (call, &task, &read.attempt, &worker))
        return -1;
    read.job_id = job.id;
    read.follow = worker;
    bool here = record_key_is_zero (&worker) || query->wait_ms;
    address_t to = here ? address_local ("logs", 0) : address_remote (&worker, "logs", 0);
    return call_ask (call, &to, &log_read_record, &read, (int64_t)query->wait_ms + 6000,
                     show_output);
}
