/*  queue - which waiting jobs are placed now, and why the others wait

    Jobs go by priority, then by age. A waiting job gains one point of priority a minute, 100 at
    most, so that it does not wait for ever while younger jobs of a slightly higher priority pass
    it. The first job that does not fit gets a reservation (reservation.h); the others fill the
    gaps. An elastic job waits here only for the ranks that it needs, and gives up the others for a
    job of a higher priority (preemption.h). shares.h has the order among users, and their quotas.

    Pure: it depends on the cluster state and the cluster clock. It is made for thousands of waiting
    jobs: a job costs one pass over the workers, or nothing if a job that needs no more has not
    fitted before.
*/
#pragma once

#include "actors/scheduler/decisions.h"
#include "actors/scheduler/reservation.h"

/*  Returns the job's priority with what it has gained by waiting. */
int64_t queue_priority (const job_t *job, int64_t clock_ms);

/*  Decides on all waiting jobs. cluster must be as cluster_state_read left it, so call this once
    for each read. If there are decisions, apply them, read again and call again: there may be more.
    With figures, a job also gets a new message if only its figures have changed. The decisions'
    memory is in the arena. Afterwards, the free resources in cluster are those for growth.h. */
void queue_plan (cluster_state_t *cluster, reservation_t *reservation, int64_t clock_ms,
                 bool figures, arena_t *arena, queue_decisions_t *out);

/*  Returns what queue_plan would decide on a job that is not in the cluster (cluster_make_job). It uses
    up cluster as queue_plan does. */
queue_decision_t queue_preview (cluster_state_t *cluster, const reservation_t *reservation,
                                int64_t clock_ms, cluster_job_t *job, arena_t *arena);
