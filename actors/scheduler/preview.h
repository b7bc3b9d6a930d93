/*  preview - says where a job would run, and why the other sites lose

    The job passes through the real queue, behind the jobs that are ahead of it. Nothing is proposed.
*/
#pragma once

#include "actors/protocol/messages/job_plan.h"
#include "actors/scheduler/reservation.h"

/*  cluster must be as for queue_plan, and must be read again afterwards. The plan's memory is in the
    arena and in cluster. Returns -1 if the arena is full. */
int preview_job (cluster_state_t *cluster, const reservation_t *reservation, int64_t clock_ms,
                 const job_spec_t *spec, arena_t *arena, job_plan_t *ret_plan);
