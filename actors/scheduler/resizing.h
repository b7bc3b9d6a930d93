/*  resizing - how many ranks of a job fit if it starts again, and whether it should

    Pure: it depends on the cluster state and the cluster clock. actors/protocol/rules/resize.h has the rules.
*/
#pragma once

#include "actors/scheduler/decisions.h"

/*  Decides about a job with launch: torchrun and gang.elastic, with what the queue has left. Returns true if it has
    filled the decision. Lowers *next_ms if the plan must be made again then. */
bool resizing_plan (cluster_state_t *cluster, cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, queue_decision_t *decision);

/*  Returns true while ranks of a job with a range still stop. It then lacks no room for its former size: it will take
    what fits. */
bool resizing_awaits_stop (const cluster_job_t *job);

/*  Returns the commands that continue a fixed training on the workers that are left, if it waits for a worker and
    they would work. Returns why a waiting job with a range cannot shrink. Else returns NULL. Call it before a plan
    takes resources. */
const char *resizing_advise (const cluster_state_t *cluster, const cluster_job_t *job,
                             arena_t *arena);
