/*  choose_workers - which worker runs each rank and each aggregator of a job

    A gang gets workers for all its ranks or for none. The two copies of an aggregator
    (aggregation.replicas) get different workers. If there is only one worker, the job runs without
    the second copy. The same holds if no other worker has the memory for it (host_memory.h).

    rank_sites.h chooses the sites of the ranks, and host_sites.h those of the aggregators. This module
    chooses within them. Workers that may be broken (failures.h) come last.

    Ranks and aggregators that lost their worker get another one, and the rest of the job stays
    where it is. The ledger checks each plan again when it is applied, so an outdated one is
    rejected and a worker is never given more than it has.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Chooses workers for all ranks and aggregators of the job that wait, and, if there are resources
    for them too, for those whose worker is lost. An elastic job gets only the ranks that it needs. Fills *plan (memory in the arena; the caller sets
    time_ms and clock_ms), takes the resources off the workers in cluster, and returns true.

    If the job must wait, returns false with the reason, and a sentence for
    users. If only second copies of aggregators wait, and no worker can host them, returns false and
    leaves the reason as it is. */
bool choose_workers (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                     place_job_t *plan, wait_reason_t *ret_reason, const char **ret_message);

/*  As choose_workers, but an elastic job also gets as many of its vacant ranks as fit. */
bool choose_more_workers (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                          place_job_t *plan);
/*  As choose_workers, but only for the aggregators: of an elastic or preempted job that waits for ranks. */
bool choose_hosts (cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                   place_job_t *plan);

/*  Returns true if another worker than this one could run a rank of the job now. */
bool choose_has_other_worker (const cluster_state_t *cluster, const cluster_job_t *job,
                              const cluster_worker_t *worker);

/*  Returns "9 ranks at the same time, each with 2 cores, 1 GPU" in the arena. */
const char *choose_workers_need (const cluster_job_t *job, size_t ranks, arena_t *arena);
