/*  stalls - finds jobs whose ranks all have workers, and wait for the network

    A job is stalled when one of its workers has had no path to another one for 15 s, or has been
    unreachable for so long. The leader writes that into the ledger, and the job is "recovering"
    until all paths have been there for some seconds.

    An elastic job is stalled only if too few of its ranks reach the aggregators.

    Workers report to every master, and measure the time without a path themselves. So a new leader
    continues where the last one stopped.

    Belongs to the scheduler, and runs in its thread.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

/*  What this master has heard from a worker. */
typedef struct {
    const worker_report_t *report; /* the last one; NULL: none */
    int64_t received_ns;
    int64_t back_ns; /* when it was back last from a silence or a restart; 0: never */
} stalls_heard_t;

typedef struct {
    uint64_t number;    /* of the job */
    int64_t seen_ns;    /* when it was stalled last, or about to be */
    int64_t written_ns; /* when its stall was proposed last; 0: never */
    bool is_active;
} stalls_job_t;

typedef struct {
    stalls_heard_t (*hear) (const void *owner, const record_key_t *worker);
    const void *owner;
    int64_t checked_ns;
    ARRAY (stalls_job_t) jobs;
} stalls_t;

/*  Returns group_view.waits_for. */
const char *stalls_describe_wait (const job_t *job, arena_t *arena);

/*  Forgets the jobs, and frees the memory. */
void stalls_clear (stalls_t *self);
/*  Proposes the stalls that have begun, changed or ended. Call it often on the leader; it works
    once a second. */
void stalls_check (stalls_t *self, context_t *ctx, const cluster_state_t *cluster);

typedef enum {
    FAILURE_COUNTS,
    FAILURE_EXCUSED, /* another worker of the job is silent, or a path is missing */
    FAILURE_UNCLEAR  /* another worker may be gone: ask again when that is known */
} failure_verdict_t;

/*  Returns whether the failure of a rank uses an attempt. failed_ns: when it was first reported. */
failure_verdict_t stalls_judge_failure (const stalls_t *self, const cluster_job_t *job, size_t rank,
                                        int64_t failed_ns, int64_t now_ns);
