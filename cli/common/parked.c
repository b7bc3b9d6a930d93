/*  parked - finds out whether a worker only keeps aggregators of preempted jobs */
#include "cli/common/parked.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"

static bool has_other_host (const job_t *job, const worker_t *own, const worker_list_t *list)
{
    const job_spec_t *spec = &job->spec;
    for (size_t i = 0; i < list->workers.count; i++) {
        const worker_t *worker = &list->workers.items[i].worker;
        if (worker->state == WORKER_ACTIVE && !record_key_equal (&worker->key, &own->key) &&
            consent_is_given (worker, job) &&
            worker_can_host (worker, spec) && job_matches (spec, worker->site, &spec->resources))
            return true;
    }
    return false;
}

static uint64_t count_parked (const job_detail_t *detail, const worker_t *worker)
{
    uint64_t count = 0;
    if (detail->job.phase != JOB_QUEUED || !job_is_preempted (&detail->job))
        return 0;
    for (size_t i = 0; i < detail->shards.count; i++)
        count += record_key_equal (&detail->shards.items[i].worker, &worker->key);
    return count;
}

int parked_find (client_t *client, const worker_status_t *status, const worker_list_t *workers,
                 parked_t *ret_parked, nexus_error_t *error)
{
    parked_t parked = {.state = PARKED_MOVABLE};
    uint64_t total = 0, count = !status->tasks;
    for (size_t i = 0; count && i < status->jobs.count; i++) {
        const char *id = status->jobs.items[i];
        arena_t arena = {.limit = 0};
        job_detail_t detail;
        const int rc = client_fetch (client, client_path (client, "/api/v1/jobs/{}", id), NULL,
                                     &job_detail_record, &arena, &detail, error);
        count = rc ? 0 : count_parked (&detail, &status->worker);
        if (count && !has_other_host (&detail.job, &status->worker, workers))
            parked = (parked_t){PARKED_STUCK, id};
        total += count;
        arena_reset (&arena);
        if (rc && error->code != NEXUS_NOT_FOUND)
            return -1;
    }
    /*  The status names only some jobs, so the sum tells whether these are all. */
    *ret_parked = total && total >= status->shards ? parked : (parked_t){.state = PARKED_NO};
    return 0;
}
