/*  storage - the operation that shows who uses the space of the masters */
#include "actors/gateway/api/storage.h"

#include "actors/protocol/tables/user.h"

enum { USAGE_MS = 25000 };

int api_ask_usage (call_t *call, int64_t timeout_ms, call_step_t *next)
{
    static const char *const actors[STORES] = {"chunks", "checkpoints"};
    int rc = CALL_WAITS;
    for (size_t i = 0; i < STORES && rc == CALL_WAITS; i++) {
        const address_t to = address_local (actors[i], 0);
        rc = call_ask (call, &to, &store_usage_get_record, &(store_usage_get_t){0}, timeout_ms,
                       next);
    }
    return rc;
}

const store_usage_t *api_find_usage (const call_t *call, store_t store)
{
    return message_body (call->answered.items[store].reply, store_usage);
}

uint64_t api_job_bytes (const record_ints_t *bytes, uint64_t number)
{
    return number < bytes->count ? (uint64_t)bytes->items[number] : 0;
}

const char *api_find_purge (call_t *call, const record_key_t *bundle)
{
    const ledger_key_t key = purge_key_bundle (bundle);
    slice_t value;
    job_t job;
    if (!tables_get (call->txn, LEDGER_META, ledger_slice (&key), &value))
        return NULL;
    const uint64_t number = ledger_read_number (value);
    const job_index_t *index = call_list_jobs (call);
    return index && number && number <= index->jobs.count &&
                   !call_find_job (call, index->jobs.items[number - 1].id, &job)
               ? purge_describe (&job, &call->arena)
               : NULL;
}

/*  ---- the report ------------------------------------------------------------------------ */

typedef struct {
    uint64_t owner; /* as in the index of jobs */
    storage_user_t sums;
} user_row_t;
typedef ARRAY (user_row_t) user_rows_t;

static storage_space_t describe_space (const store_usage_t *usage)
{
    storage_space_t space = {.unclaimed = api_job_bytes (&usage->stored, 0), .room = usage->room};
    for (size_t i = 0; i < usage->stored.count; i++)
        space.used += api_job_bytes (&usage->stored, i);
    return space;
}

/*  Returns the sums of the job's owner, or NULL with call->error. */
static storage_user_t *upsert_user (call_t *call, user_rows_t *rows, const job_entry_t *entry)
{
    job_t job;
    for (size_t i = rows->count; i-- > 0;)
        if (rows->items[i].owner == entry->owner)
            return &rows->items[i].sums;
    if (call_find_job (call, entry->id, &job))
        return NULL;
    user_row_t *row = array_add (rows);
    *row = (user_row_t){entry->owner, {.name = user_name (job.owner)}};
    return &row->sums;
}

/*  The list has room for one more than STORAGE_JOBS_MAX. */
static void rank_job (storage_report_t *report, const job_entry_t *entry, uint64_t bytes)
{
    storage_job_t *jobs = report->jobs.items;
    size_t at = report->jobs.count;
    for (; at && jobs[at - 1].bytes < bytes; at--)
        jobs[at] = jobs[at - 1];
    jobs[at] = (storage_job_t){.id = entry->id, .phase = (int)entry->phase, .bytes = bytes};
    report->jobs.count += report->jobs.count < STORAGE_JOBS_MAX;
}

static int add_jobs (call_t *call, const job_index_t *index, user_rows_t *rows)
{
    const char *owner = ((const storage_query_t *)call->input)->owner;
    const uint64_t wanted = job_index_hash (owner);
    const record_ints_t *files = &api_find_usage (call, STORE_FILES)->stored;
    const record_ints_t *checkpoints = &api_find_usage (call, STORE_CHECKPOINTS)->stored;
    for (size_t number = 1; number <= index->jobs.count; number++) {
        const job_entry_t *entry = &index->jobs.items[number - 1];
        const uint64_t of_files = api_job_bytes (files, number);
        const uint64_t of_checkpoints = api_job_bytes (checkpoints, number);
        if ((!of_files && !of_checkpoints) || (*owner && entry->owner != wanted))
            continue;
        storage_user_t *user = upsert_user (call, rows, entry);
        if (!user)
            return -1;
        user->ended_jobs += job_phase_ended (entry->phase);
        *(job_phase_ended (entry->phase) ? &user->ended : &user->active) += of_files;
        user->checkpoints += of_checkpoints;
        rank_job (call->output, entry, of_files + of_checkpoints);
    }
    return 0;
}

static int compare_users (const void *a, const void *b)
{
    const storage_user_t *x = a;
    const storage_user_t *y = b;
    const uint64_t first = x->ended + x->active + x->checkpoints;
    const uint64_t second = y->ended + y->active + y->checkpoints;
    return first != second ? (first < second) - (first > second) : strcmp (x->name, y->name);
}

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the report does not fit into memory");
}

static int fill_report (call_t *call, const job_index_t *index, user_rows_t *rows)
{
    storage_report_t *report = call->output;
    report->jobs.items =
        arena_alloc (&call->arena, (STORAGE_JOBS_MAX + 1) * sizeof (storage_job_t));
    if (!report->jobs.items)
        return fail_memory (call);
    if (add_jobs (call, index, rows))
        return -1;
    report->users.items = arena_alloc (&call->arena, (rows->count + 1) * sizeof (storage_user_t));
    if (!report->users.items)
        return fail_memory (call);
    for (size_t i = 0; i < rows->count; i++)
        report->users.items[report->users.count++] = rows->items[i].sums;
    qsort (report->users.items, report->users.count, sizeof (storage_user_t), compare_users);
    for (size_t i = 0; i < report->jobs.count; i++) {
        job_t job;
        if (call_find_job (call, report->jobs.items[i].id, &job))
            return -1;
        report->jobs.items[i].owner = user_name (job.owner);
        report->jobs.items[i].ended_ms = job.ended_ms;
    }
    return 0;
}

static int show_storage (call_t *call)
{
    storage_report_t *report = call->output;
    const store_usage_t *files = api_find_usage (call, STORE_FILES);
    const store_usage_t *checkpoints = api_find_usage (call, STORE_CHECKPOINTS);
    if (!files || !checkpoints)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "master %s has not measured its files in time: it may be fetching "
                                "those that it lacks. Ask again later",
                                call->master);
    report->master = call->master;
    report->files = describe_space (files);
    report->checkpoints = describe_space (checkpoints);
    const job_index_t *index = call_list_jobs (call);
    user_rows_t rows = {0};
    const int rc = index ? fill_report (call, index, &rows) : -1;
    array_free (&rows);
    return rc;
}

int api_get_storage (call_t *call)
{
    return api_ask_usage (call, USAGE_MS, show_storage);
}
