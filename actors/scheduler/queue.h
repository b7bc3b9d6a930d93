/*  queue - which waiting jobs are placed now, and why the others wait

    Jobs go by priority, then by age. A waiting job gains one point of priority a minute, 100 at
    most, so that it does not wait for ever while younger jobs of a slightly higher priority pass
    it. The first job that does not fit gets a reservation (reservation.h); the others fill the
    gaps. An elastic job waits here only for the ranks that it needs, and gives up the others for a
    job of a higher priority (preemption.h). shares.h has the order among users, and their quotas.

    Pure: it depends on the cluster state and the cluster clock. If a job does not fit, a plan skips
    the rest of its line (queue_index.h). A job that it tries costs one pass over the workers, or nothing
    if a job that needs no more has not fitted before.

    A plan explains nothing, unless the ledger needs the reason: for a job that has run, for one that
    preempts others, and for one that has no date yet.
*/
#pragma once

#include "actors/scheduler/decisions.h"
#include "actors/scheduler/reservation.h"

/*  Returns the job's priority with what it has gained by waiting. */
int64_t queue_priority (const job_t *job, int64_t clock_ms);

/*  Makes cluster->shares, with a cursor for each line of the index and each loaded job that waits. */
void queue_order (cluster_state_t *cluster, int64_t clock_ms, arena_t *arena);

/*  Decides on the waiting jobs, until depth of them have not fitted. cluster must be as
    cluster_state_read left it, so call this once for each read. If there are decisions, apply them, read
    again and call again: there may be more. The decisions' memory is in the arena. Afterwards, unless the
    plan is cut, the free resources in cluster are those for growth.h. */
void queue_plan (cluster_state_t *cluster, reservation_t *reservation, int64_t clock_ms,
                 size_t depth, arena_t *arena, queue_decisions_t *out);

struct queue_question {
    const char *job_id;
    queue_decision_t answer;      /* neither placed nor a reason: the job's record has the reason */
    const queue_question_t *same; /* for queue.c: an earlier question about this job */
};

/*  Says what a plan would decide on these jobs, and why they wait. It uses up cluster as queue_plan
    does. Jobs behind more than QUEUE_DECISIONS_MAX that can start now get no answer. */
void queue_explain (cluster_state_t *cluster, const reservation_t *reservation, int64_t clock_ms,
                    queue_question_t *questions, size_t count, arena_t *arena);

/*  Does the same for a job that is not in the cluster (cluster_make_job). */
queue_decision_t queue_preview (cluster_state_t *cluster, const reservation_t *reservation,
                                int64_t clock_ms, cluster_job_t *job, arena_t *arena);
