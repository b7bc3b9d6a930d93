/*  preemption - ranks of elastic jobs, and preemptible jobs, make room for a job of a higher priority

    First, ranks of elastic jobs above gang.min leave, never rank 0. If that is not enough, whole jobs with
    preemptible: true stop: those of the lowest priority, and among them the youngest. Nothing leaves unless
    the waiting job fits afterwards. The priority that a job gains by waiting does not count here.

    It keeps no state between plans. Ranks that are leaving count as gone, and each plan keeps the free
    resources for the waiting job again. So nothing else gets them while the last ranks stop.
*/
#pragma once

#include "actors/scheduler/decisions.h"
#include "actors/scheduler/reservation.h"

typedef struct preemption preemption_t;

/*  Returns the priority that a job must exceed to preempt any other; INT64_MAX: none can. */
int64_t preemption_find_floor (const cluster_state_t *cluster);

/*  Lists the ranks that could leave. Returns NULL if there are none. Memory is in the arena. */
preemption_t *preemption_new (cluster_state_t *cluster, arena_t *arena);

/*  Makes room for a job that does not fit now, but into the empty cluster: adds the decisions to out, and takes the resources
    that are free already off the workers. Returns how many ranks the job waits for; 0 if that would
    not help, and then nothing has changed. It leaves the workers of the reservation alone, which may
    be NULL. */
size_t preemption_make_room (preemption_t *self, const cluster_job_t *job,
                             const reservation_t *reservation, queue_decisions_t *out);
/*  Returns true if this is the last job that got room. */
bool preemption_has_helped (const preemption_t *self, const cluster_job_t *job);
/*  Returns true if the last job that got room waits for a whole job to stop, and is this one. */
bool preemption_stops_jobs (const preemption_t *self, const cluster_job_t *job);
