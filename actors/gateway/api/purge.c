/*  purge - the operation that deletes the files, outputs and checkpoints of ended jobs

    A request chooses one page of jobs. Those that were purged before count for the page, so that a
    repeated request chooses the same ones. */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/job_arrays.h"
#include "actors/gateway/api/storage.h"
#include "actors/protocol/messages/kept.h"

#include <inttypes.h>

/*  Longer than a store keeps a bundle that was just checked, and shorter than clients wait. */
enum { FREED_MS = 13000 };

typedef struct {
    const char *ids[PURGE_JOBS_MAX];
    uint64_t numbers[PURGE_JOBS_MAX];
    const char *on_workers[STORAGE_WORKERS_MAX];
} page_t;

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the jobs do not fit into memory");
}

/*  ---- choosing -------------------------------------------------------------------------- */

/*  Marks a job, or the members of an array, in named. All that can refuse a request happens here, before
    its first page changes anything. */
static int name_jobs (call_t *call, const char *id, bool *named, arena_t *scratch)
{
    const purge_request_t *request = call->input;
    const bool is_array = job_array_is_id (id);
    job_array_t array = {.size = 1};
    job_t job;
    if (is_array && api_find_job_array (call, id, &array))
        return -1;
    const member_id_t member = is_array ? job_array_member_id (&array, 0) : (member_id_t){""};
    const char *first = is_array ? member.text : id;
    if (ledger_get_job (call->txn, first, scratch, &job, NULL) <= 0 &&
        call_find_job (call, first, &job))
        return -1;
    job.id = id; /* all members have the same owner and sites */
    if (api_check_job_access (call, &job, "purge"))
        return -1;
    const job_phase_t phase = is_array ? job_array_outcome (&array) : (job_phase_t)job.phase;
    if (!job_phase_ended (phase) && !request->older_than_ms)
        return nexus_error_set (
            &call->error, NEXUS_CONFLICT,
            "%s has not ended, so nothing is purged: wait for its end (nexus job watch %s), or "
            "stop it (nexus job stop %s)%s",
            id, id, id, is_array ? ". With --older-than, only its ended members are purged" : "");
    for (uint64_t i = 0; i < array.size && job.number + i <= call->jobs->jobs.count; i++)
        named[job.number + i - 1] = true;
    return 0;
}

static int note_kept (call_t *call, const job_t *job, arena_t *scratch)
{
    record_strings_t *notes = &((purge_result_t *)call->output)->on_workers;
    task_t *tasks = NULL;
    size_t count = 0;
    if (job_has_outputs (&job->spec) &&
        ledger_list_tasks (call->txn, job->id, scratch, &tasks, &count, &call->error))
        return -1;
    for (const task_t *task = tasks; count--; task++)
        for (size_t i = 0; i < task->runs.count && notes->count < STORAGE_WORKERS_MAX; i++) {
            const task_run_t *run = &task->runs.items[i];
            if (kept_is_current (task, i) && run->kept.until_ms > context_wall_ms (call->ctx))
                notes->items[notes->count++] = arena_printf (
                    &call->arena, "%s, in tasks/%s.%" PRIu64 " of its directory",
                    kept_describe (&run->kept, run->worker_name, scratch), job->id, task->rank);
        }
    return 0;
}

/*  Adds the job to the page if the request chooses it. */
static int choose_job (call_t *call, const char *id, arena_t *scratch)
{
    const purge_request_t *request = call->input;
    purge_result_t *result = call->output;
    page_t *page = call->state;
    job_t job;
    const int found = ledger_get_job (call->txn, id, scratch, &job, &call->error);
    if (found <= 0)
        return found;
    if (api_check_job_access (call, &job, "purge"))
        return *request->owner ? -1 : 0;
    if (!job_phase_ended ((job_phase_t)job.phase)) {
        result->unfinished++;
        return 0;
    }
    if (request->older_than_ms &&
        context_wall_ms (call->ctx) - job.ended_ms < (int64_t)request->older_than_ms)
        return 0;
    if (job.purged_ms) {
        result->purged_before++;
        return 0;
    }
    page->numbers[result->jobs.count] = job.number;
    page->ids[result->jobs.count++] = arena_strdup (&call->arena, id);
    return note_kept (call, &job, scratch);
}

static int choose_page (call_t *call, const job_index_t *index, bool *named)
{
    const purge_request_t *request = call->input;
    purge_result_t *result = call->output;
    const uint64_t owner = job_index_hash (request->owner);
    arena_t scratch = {.limit = 0};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < request->jobs.count; i++) {
        rc = name_jobs (call, request->jobs.items[i], named, &scratch);
        arena_reset (&scratch);
    }
    for (uint64_t i = request->cursor; rc == 0 && !result->next && i < index->jobs.count; i++) {
        const job_entry_t *entry = &index->jobs.items[i];
        if (request->jobs.count ? !named[i] : *request->owner && entry->owner != owner)
            continue;
        if (result->jobs.count + result->purged_before == PURGE_JOBS_MAX)
            result->next = i;
        else
            rc = choose_job (call, entry->id, &scratch);
        arena_reset (&scratch);
    }
    return rc == 0 && call->arena.failed ? fail_memory (call) : rc;
}

/*  ---- the steps ------------------------------------------------------------------------- */

static int show_freed (call_t *call)
{
    const bool dry_run = ((const purge_request_t *)call->input)->dry_run;
    purge_result_t *result = call->output;
    const page_t *page = call->state;
    for (store_t store = 0; store < STORES; store++) {
        const store_usage_t *usage = api_find_usage (call, store);
        result->pending |= !usage || (usage->purging && !dry_run);
        for (size_t i = 0; usage && i < result->jobs.count; i++)
            result->bytes +=
                api_job_bytes (dry_run ? &usage->stored : &usage->freed, page->numbers[i]);
    }
    return 0;
}

/*  The purge is done, so the call succeeds even if the stores cannot be asked. */
static int when_purged (call_t *call)
{
    purge_result_t *result = call->output;
    job_t job;
    result->pending =
        !call->may_wait ||
        ledger_get_job (call->txn, result->jobs.items[0], &call->arena, &job, NULL) <= 0 ||
        !job.purged_ms;
    return result->pending ? 0 : api_ask_usage (call, FREED_MS, show_freed);
}

int api_purge_jobs (call_t *call)
{
    const purge_request_t *request = call->input;
    purge_result_t *result = call->output;
    if (request->jobs.count && *request->owner)
        return nexus_error_set (&call->error, NEXUS_INVALID, "give either jobs or owner");
    if (!request->jobs.count && !*request->owner && !request->older_than_ms)
        return nexus_error_set (&call->error, NEXUS_INVALID, "give jobs, owner or older_than");
    const job_index_t *index = call_list_jobs (call);
    if (!index)
        return -1;
    page_t *page = call->state = arena_alloc (&call->arena, sizeof (*page));
    bool *named = arena_alloc (&call->arena, index->jobs.count + 1);
    if (!page || !named)
        return fail_memory (call);
    result->jobs.items = page->ids;
    result->on_workers.items = page->on_workers;
    if (choose_page (call, index, named))
        return -1;
    if (!result->jobs.count)
        return 0;
    if (request->dry_run)
        return api_ask_usage (call, FREED_MS, show_freed);
    const purge_jobs_t command = {result->jobs, context_wall_ms (call->ctx), call->request->user};
    return call_propose (call, &purge_jobs_record, &command, when_purged);
}
