/*  reservation - the resources that are kept for the first job in the queue

    A large gang would wait for ever if small jobs took each core as it becomes free. So the first
    job in the queue that does not fit now gets a reservation: on the workers where it will fit
    first, resources are kept for it as they become free. The other jobs fill the gaps: resources
    that the reserved job does not need, and, if its start is known, those that they return before
    it (EASY backfill: Lifka, "The ANL/IBM SP scheduling system", 1995).

    A job that waits for one site (gang_limits.h) gets them at the site where it will fit first.

    The end of a rank is known if its job has a max_runtime. Otherwise we expect that it runs as
    long again as it has run, at least a minute. This estimate decides only on which workers
    resources are kept. As such a rank may run for ever, the workers are chosen again if none of
    their resources become free for a while (10 minutes, doubled each time).
*/
#pragma once

#include "actors/scheduler/cluster_state.h"
#include "runtime/array.h"

/*  Ranks of the reserved job on a worker. */
typedef struct {
    record_key_t worker;
    uint64_t ranks;
} reserved_place_t;

/*  All zero: empty. Times are those of the cluster clock. */
typedef struct {
    char job_id[64];
    ARRAY (reserved_place_t) places;
    int64_t start_ms;    /* the job fits at this time at the latest; 0: unknown */
    double share;        /* of the resources that are free already, summed over the places */
    int64_t progress_ms; /* when share last grew */
    int64_t patience_ms; /* without progress for this long, other workers are chosen */
} reservation_t;

/*  Reserves resources for this job, on the same workers as before if it had the reservation, and
    takes them off the workers' free resources. Returns false, and reserves nothing, if the job does
    not fit on the cluster even when it is empty. */
bool reservation_make (reservation_t *self, cluster_state_t *cluster, const cluster_job_t *job,
                       int64_t clock_ms);
void reservation_clear (reservation_t *self);
/*  Returns a copy. Clear it. */
reservation_t reservation_copy (const reservation_t *self);

/*  Makes the reserved resources free for a job that ends before the reserved job starts. It does
    so, too, for a recovering job with ranks on the reserved workers: else each would wait for the other.
    Returns false for other jobs. If it returns true, place the job, and then call
    reservation_return. */
bool reservation_lend (const reservation_t *self, cluster_state_t *cluster,
                       const cluster_job_t *job, int64_t clock_ms);
void reservation_return (const reservation_t *self, cluster_state_t *cluster);
