/*  job_list - the operation that lists jobs, a page at a time

    The index of jobs (job_index.h) says which jobs a page has. Only those are read from the
    ledger. */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/job_arrays.h"
#include "actors/gateway/api/wait_causes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/*  Reads a list of phases ("queued,running") as bits. An empty text means all phases. Returns 0
    with an error if a phase does not exist. */
static unsigned parse_phases (call_t *call, const char *text)
{
    unsigned bits = 0;
    while (*text) {
        size_t size = strcspn (text, ",");
        const char *name = arena_strndup (&call->arena, text, size);
        int phase = record_choice_value (&job_phase_choices, name);
        if (phase < 0) {
            nexus_error_set (&call->error, NEXUS_INVALID,
                             "phase: there is no \"%.40s\"; expected queued, running, restarting, "
                             "recovering, stopping, succeeded, failed, cancelled or timed_out",
                             name);
            return 0;
        }
        bits |= 1u << phase;
        text += size + (text[size] == ',');
    }
    return bits ? bits : ~0u;
}

/*  Adds a job to the page. If the page is full, sets the cursor of the next one and returns
    false. */
static bool add_job (call_t *call, const char *id)
{
    const job_list_query_t *query = call->input;
    job_list_t *list = call->output;
    job_t *jobs = list->jobs.items;
    if (list->jobs.count == query->limit) {
        list->next = arena_printf (&call->arena, "%" PRIu64, jobs[query->limit - 1].number);
        return false;
    }
    if (call_find_job (call, id, &jobs[list->jobs.count]))
        return false;
    job_t *job = &jobs[list->jobs.count++];
    api_hide_files (call, job);
    wait_causes_note (call, job, &job->reason, &job->message);
    return true;
}

static int list_jobs (call_t *call)
{
    const job_list_query_t *query = call->input;
    job_list_t *list = call->output;
    unsigned phases = parse_phases (call, query->phase);
    const job_index_t *index = phases ? call_list_jobs (call) : NULL;
    if (!index)
        return -1;
    if (query->cursor[strspn (query->cursor, "0123456789")])
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "cursor: expected the \"next\" of the page before");
    list->index = ledger_number (call->txn, LEDGER_APPLIED);
    list->jobs.items = arena_alloc (&call->arena, query->limit * sizeof (job_t));
    if (!list->jobs.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the jobs do not fit into memory");
    /*  The job with number n is entry n - 1. */
    uint64_t cursor = strtoull (query->cursor, NULL, 10), count = index->jobs.count;
    uint64_t begin = !query->reverse                     ? cursor
                     : *query->cursor && cursor <= count ? count + 1 - cursor
                                                         : 0;
    job_array_t array = {.first_number = 1, .size = count};
    if (query->array && *query->array && api_find_job_array (call, query->array, &array))
        return -1;
    const uint64_t owner = query->owner && *query->owner ? job_index_hash (query->owner) : 0;
    const uint64_t skipped =
        query->reverse ? count + 1 - array.first_number - array.size : array.first_number - 1;
    for (uint64_t i = begin > skipped ? begin : skipped; i < count && i < skipped + array.size; i++) {
        const job_entry_t *job = &index->jobs.items[query->reverse ? count - 1 - i : i];
        if (*job->id && phases & 1u << job->phase && strstr (job->id, query->search) &&
            (!owner || job->owner == owner) && !add_job (call, job->id))
            break;
    }
    return call->error.code ? -1 : wait_causes_ask (call);
}

int api_list_jobs (call_t *call)
{
    const job_list_query_t *query = call->input;
    return call_await_event (call, query->index, query->wait_ms, list_jobs);
}
