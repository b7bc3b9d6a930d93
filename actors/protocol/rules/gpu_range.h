/*  gpu_range - ranks that take between resources.gpus and max_gpus GPUs

    The scheduler looks for room with resources.gpus, and then gives each rank what else its worker has free.
    A run keeps that number. So whatever counts placed ranks must use task_resources, not spec->resources.

    Pure. The ledger and the scheduler share these rules.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  Returns true if the ranks of the job may differ in their number of GPUs. */
bool job_has_gpu_range (const job_spec_t *spec);
/*  Returns what a rank uses that has got so many GPUs; 0: resources.gpus. */
resources_t job_rank_resources (const job_spec_t *spec, uint64_t gpus);
/*  Returns what the present or last run of a rank uses. */
resources_t task_resources (const job_spec_t *spec, const task_t *task);
/*  Returns the GPUs that the placed ranks have above resources.gpus. */
uint64_t job_count_extra_gpus (const job_spec_t *spec, const task_t *tasks, size_t count);

/*  Adds what is wrong with max_gpus to faults. */
void gpu_range_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
