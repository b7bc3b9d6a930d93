/*  files - the operations on chunks of the files of jobs */
#include "actors/gateway/api/handlers.h"

#include "actors/gateway/api/storage.h"
#include "actors/protocol/messages/kept.h"

#include <inttypes.h>
#include <sodium.h>
#include <string.h>

enum { CHUNK_MS = 30000, HASH_DIGITS = 2 * sizeof (record_key_t) };

static int parse_hash (call_t *call, const char *text, record_key_t *ret_name)
{
    size_t size;
    if (strlen (text) == HASH_DIGITS &&
        !sodium_hex2bin (ret_name->bytes, sizeof (ret_name->bytes), text, HASH_DIGITS, NULL, &size,
                         NULL) &&
        size == sizeof (ret_name->bytes))
        return 0;
    return nexus_error_set (&call->error, NEXUS_INVALID,
                            "\"%.80s\" is no hash of a chunk: expected 64 hex digits", text);
}

static int ask_chunks (call_t *call, const record_t *kind, const void *body, call_step_t *next)
{
    address_t chunks = address_local ("chunks", 0);
    return call_ask (call, &chunks, kind, body, CHUNK_MS, next);
}

/*  ---- finding ------------------------------------------------------------------- */

static int show_missing (call_t *call)
{
    const file_chunks_t *chunks = call_reply (call, file_chunks);
    missing_chunks_t *output = call->output;
    if (!chunks)
        return call_reply_failed (call);
    const record_key_t *names = (const void *)chunks->names.data;
    size_t count = chunks->names.size / sizeof (record_key_t);
    output->job_bytes = chunks->job_bytes;
    output->missing.items = arena_alloc (&call->arena, (count + 1) * sizeof (char *));
    for (size_t i = 0; i < count && output->missing.items; i++) {
        char hex[HASH_DIGITS + 1];
        sodium_bin2hex (hex, sizeof (hex), names[i].bytes, sizeof (names[i].bytes));
        output->missing.items[output->missing.count++] = arena_strdup (&call->arena, hex);
    }
    return call->arena.failed ? nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                                 "the answer does not fit into memory")
                              : 0;
}

int api_find_missing_chunks (call_t *call)
{
    const chunk_names_t *input = call->input;
    size_t count = input->hashes.count;
    record_key_t *names = arena_alloc (&call->arena, (count + 1) * sizeof (*names));
    if (!names)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "no memory for %zu hashes", count);
    for (size_t i = 0; i < count; i++)
        if (parse_hash (call, input->hashes.items[i], &names[i]))
            return -1;
    file_chunks_find_t find = {.names = {names->bytes, count * sizeof (*names)}};
    return ask_chunks (call, &file_chunks_find_record, &find, show_missing);
}

/*  ---- storing and reading --------------------------------------------------------- */

static int when_stored (call_t *call)
{
    return call_reply (call, done) ? 0 : call_reply_failed (call);
}

int api_put_chunk (call_t *call)
{
    const chunk_upload_t *upload = call->input;
    record_key_t name;
    if (parse_hash (call, upload->hash, &name))
        return -1;
    if (!upload->data.size)
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "the request has no body: send the bytes of the chunk");
    if (!chunk_name_matches (&name, upload->data.data, upload->data.size))
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "the chunk has another hash than %.64s: it was damaged on the way, "
                                "or the hash is not its BLAKE2b-256",
                                upload->hash);
    return ask_chunks (call, &file_chunk_put_record,
                       &(file_chunk_put_t){.data = upload->data, .name = name}, when_stored);
}

static int show_chunk (call_t *call)
{
    const file_chunk_t *chunk = call_reply (call, file_chunk);
    record_key_t name;
    if (chunk) {
        *(file_chunk_t *)call->output = *chunk;
        return 0;
    }
    /*  A later job may have the same files as a purged one, so other failures keep their reason. */
    const failure_t *failure = call_reply (call, failure);
    if (!failure || failure->code != NEXUS_NOT_FOUND)
        return call_reply_failed (call);
    if (parse_hash (call, ((const chunk_query_t *)call->input)->hash, &name))
        return -1;
    const char *purge = api_find_purge (call, &name);
    return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "%s", purge ? purge : failure->text);
}

/*  ---- outputs that stay on a worker ------------------------------------------------ */

/*  call->state is the worker's name. */
static int show_kept_chunk (call_t *call)
{
    const kept_chunk_t *chunk = call_reply (call, kept_chunk);
    const failure_t *failure = call_reply (call, failure);
    if (failure && (failure->code == NEXUS_UNAVAILABLE || failure->code == NEXUS_DEADLINE))
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "worker %s does not answer: fetch again when it is back (%s)",
                                (const char *)call->state, failure->text);
    if (!chunk)
        return call_reply_failed (call);
    ((file_chunk_t *)call->output)->data = chunk->data;
    return 0;
}

static const task_run_t *find_run (call_t *call, const chunk_query_t *query)
{
    task_t task;
    int found = ledger_get (call->txn, LEDGER_TASKS, ledger_key_number (query->job, query->rank),
                            &call->arena, &task, &call->error);
    for (size_t i = 0; found > 0 && i < task.runs.count; i++)
        if (task.runs.items[i].attempt == query->attempt)
            return &task.runs.items[i];
    if (found >= 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "job %s has no attempt %" PRIu64 " of rank %" PRIu64, query->job,
                         query->attempt, query->rank);
    return NULL;
}

/*  Asks the worker over the connection that it has made. A lost worker is no reason for the client
    to try other masters, so that is a conflict. */
static int get_kept_chunk (call_t *call, const chunk_query_t *query, const record_key_t *name)
{
    job_t job;
    if (ledger_get_job (call->txn, query->job, &call->arena, &job, NULL) > 0 && job.purged_ms)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "%s",
                                purge_describe (&job, &call->arena));
    const task_run_t *run = find_run (call, query);
    worker_t worker;
    int found = run ? ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (&run->worker),
                                  &call->arena, &worker, &call->error)
                    : -1;
    if (found < 0)
        return -1;
    if (!found)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "worker %s was removed; its directory may still have the files, in "
                                "tasks/%s.%" PRIu64,
                                run->worker_name, query->job, query->rank);
    if (worker_is_silent (&worker))
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %s is %s: fetch again when it is back", worker.name,
                                record_choice_name (&worker_state_choices, worker.state));
    address_t to = address_remote (&worker.key, "task_files", 0);
    kept_chunk_get_t get = {.job_id = query->job, .rank = query->rank, .name = *name};
    call->state = arena_strdup (&call->arena, worker.name);
    return call_ask (call, &to, &kept_chunk_get_record, &get, CHUNK_MS, show_kept_chunk);
}

int api_get_chunk (call_t *call)
{
    const chunk_query_t *query = call->input;
    file_chunk_get_t get = {.local = false};
    if (parse_hash (call, query->hash, &get.name))
        return -1;
    return *query->job ? get_kept_chunk (call, query, &get.name)
                       : ask_chunks (call, &file_chunk_get_record, &get, show_chunk);
}
