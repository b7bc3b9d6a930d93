/*  tenancy - workers that have the work of one user at a time (protection.one_user)

    For other users such a worker is full, not forbidden. So they reserve it and preempt on it.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Begins a plan with what the ledger has on the worker. That includes ranks that stop. */
void tenancy_begin (cluster_worker_t *worker);
/*  Counts a rank or an aggregator of the job. Accepts NULL for the worker. */
void tenancy_add (cluster_worker_t *worker, const cluster_job_t *job);
/*  Keeps the new work of other users away for the rest of the plan, unless it is kept already. */
void tenancy_keep (cluster_worker_t *worker, const cluster_job_t *job);

/*  Returns true if the worker has work of another user than the job's owner. */
bool tenancy_is_taken (const cluster_worker_t *worker, const cluster_job_t *job);
/*  Returns true if it is kept for another user, and is not lent now. */
bool tenancy_is_kept (const cluster_worker_t *worker, const cluster_job_t *job);

static inline bool tenancy_admits (const cluster_worker_t *worker, const cluster_job_t *job)
{
    return !worker->tenancy.is_limited ||
           (!tenancy_is_taken (worker, job) && !tenancy_is_kept (worker, job));
}
