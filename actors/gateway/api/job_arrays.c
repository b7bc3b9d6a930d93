/*  job_arrays - the operations that show and stop arrays of jobs */
#include "actors/gateway/api/job_arrays.h"

#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/wait_causes.h"

#include <string.h>

enum { SHOWN_OF_PHASE = 5 };

int api_find_job_array (call_t *call, const char *id, job_array_t *ret_array)
{
    const int found = strlen (id) < sizeof (member_id_t)
                          ? ledger_get (call->txn, LEDGER_ARRAYS, ledger_key_text (id),
                                        &call->arena, ret_array, &call->error)
                          : 0;
    if (found == 0)
        nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                         "there is no array \"%.63s\"; its ID is that of its first job, and -array",
                         id);
    return found > 0 ? 0 : -1;
}

/*  Some members of each group are shown. */
typedef enum { GROUP_FAILED, GROUP_RUNNING, GROUP_QUEUED, GROUP_OTHER, GROUPS } group_t;

static group_t find_group (job_phase_t phase)
{
    if (phase == JOB_FAILED || phase == JOB_TIMED_OUT)
        return GROUP_FAILED;
    if (job_phase_ended (phase))
        return GROUP_OTHER;
    return phase == JOB_QUEUED ? GROUP_QUEUED : GROUP_RUNNING;
}

/*  The index of jobs has the phases, so only the members that are shown are read. */
static int describe (call_t *call, const char *id)
{
    job_array_detail_t *detail = call->output;
    const job_array_t *array = &detail->array;
    const job_index_t *index = call_list_jobs (call);
    uint64_t counts[GROUPS] = {0};
    if (!index || api_find_job_array (call, id, &detail->array))
        return -1;
    detail->members.items = arena_alloc (&call->arena, JOB_ARRAY_SHOWN * sizeof (array_member_t));
    if (!detail->members.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                "the array does not fit into memory");
    for (uint64_t i = 0; i < array->size && array->first_number + i <= index->jobs.count; i++) {
        const job_entry_t *entry = &index->jobs.items[array->first_number + i - 1];
        job_t job;
        if (++counts[find_group (entry->phase)] > SHOWN_OF_PHASE && array->size > JOB_ARRAY_SHOWN)
            continue;
        if (call_find_job (call, entry->id, &job))
            return -1;
        detail->owner = job.owner;
        array_member_t *member = &detail->members.items[detail->members.count++];
        *member = (array_member_t){job.array_index, job.id, job.phase, job.reason, job.message};
        wait_causes_note (call, &job, &member->reason, &member->message);
    }
    detail->queued = counts[GROUP_QUEUED];
    detail->running = counts[GROUP_RUNNING];
    const bool has_started = detail->running || array->succeeded || array->failed;
    detail->phase = (int)(detail->queued && !has_started ? JOB_QUEUED : job_array_outcome (array));
    detail->index = ledger_number (call->txn, LEDGER_APPLIED);
    return wait_causes_ask (call);
}

static int show_array (call_t *call)
{
    return describe (call, ((const job_array_query_t *)call->input)->array_id);
}

int api_get_job_array (call_t *call)
{
    const job_array_query_t *query = call->input;
    job_array_t array;
    if (api_find_job_array (call, query->array_id, &array))
        return -1;
    const bool has_ended = job_phase_ended (job_array_outcome (&array));
    return call_await_event (call, query->index, has_ended ? 0 : query->wait_ms, show_array);
}

static int show_stopped (call_t *call)
{
    return describe (call, ((const job_array_name_t *)call->input)->array_id);
}

int api_stop_job_array (call_t *call)
{
    job_array_t array;
    job_t first;
    if (api_find_job_array (call, ((const job_array_name_t *)call->input)->array_id, &array) ||
        call_find_job (call, job_array_member_id (&array, 0).text, &first))
        return -1;
    first.id = array.id; /* all members have the same owner and sites */
    first.phase = (int)job_array_outcome (&array);
    return api_stop_if_allowed (call, &first, show_stopped);
}
