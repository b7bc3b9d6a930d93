/*  assignment - the full list of what a worker must run

    Pure: it follows from the cluster state and the cluster clock alone.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Fills *out with all ranks and aggregators of the worker, version 0, memory in the arena. If a
    back-off delays a rank, *next_ms becomes the end of the back-off if that is earlier. Returns -1,
    and *out is not usable, if the arena is too small. */
int assignment_make (const cluster_state_t *cluster, const cluster_worker_t *worker,
                     int64_t clock_ms, arena_t *arena, assignment_t *out, int64_t *next_ms);
/*  Fills in the view of a job, which is the same for all its workers. It is not usable if the arena fails. */
void assignment_make_view (const cluster_state_t *cluster, const cluster_job_t *job, arena_t *arena,
                           group_view_t *view);
