/*  host_memory - which workers have the memory for aggregators, and how many aggregators a model needs

    The *room* of a worker is its free memory, without a reserve for the worker itself, and without what
    ranks use that claim nothing. Such a rank counts with the highest peak of its job, and at least with one
    float32 copy of the model.

    When a model is announced (actors/protocol/rules/sizing.h), the first of these cases applies:

    1. Each part can keep a ready copy where it is, and more parts would gain nothing. The copies without room
       give up their workers, and the ranks continue.
    2. The aggregators fit in other places or in more parts, now or when other jobs have ended. The job returns
       to the queue, so that it holds nothing while it waits.
    3. The job fails.

    A job gets the fewest parts with which both copies fit; or else the fewest with which one copy fits.

    Pure.
*/
#pragma once

#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/cluster_state.h"

/*  Returns the bytes that a rank of the job uses although it does not claim them. */
uint64_t host_memory_of_rank (const cluster_job_t *job);
/*  Returns the room of a worker in this plan, in bytes. */
uint64_t host_memory_find_room (const cluster_worker_t *worker);
/*  Returns true if the job's model needs a decision, now or while it waits. */
bool host_memory_is_due (const cluster_job_t *job);

typedef struct {
    const char *failure; /* why the job fails; or NULL, and then: */
    size_shards_t size;  /* the caller sets its times */
} host_memory_verdict_t;

/*  Decides on a job for which that is due, in a cluster as cluster_state_read has left it. Returns false if
    there is nothing to propose now. The verdict's memory is in the arena. */
bool host_memory_judge (const cluster_state_t *cluster, cluster_job_t *job, int64_t clock_ms,
                        arena_t *arena, host_memory_verdict_t *ret_verdict);

/*  Says with figures why the aggregators of a job wait, whose ranks have their workers in this plan. */
const char *host_memory_explain_wait (const cluster_state_t *cluster, const cluster_job_t *job,
                                      arena_t *arena);
