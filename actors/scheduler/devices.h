/*  devices - what a worker offers to a job that accepts only some of its GPUs

    The planner counts GPUs, and the ledger chooses them: the lowest free numbers that the job accepts
    (actors/ledger/gpus.c). On a worker with GPUs of several kinds, these functions reduce the counts
    to what the ledger can give. On all other workers they change nothing.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Finds out whether a new worker has several kinds of GPUs. Returns -1 if the arena is full. */
int devices_prepare (cluster_worker_t *worker, arena_t *arena);
/*  Notes which of them are in use. Call it when the worker's jobs have changed. */
void devices_count (cluster_worker_t *worker);

/*  Returns what the worker would offer to the job if nothing else ran. */
resources_t devices_capacity (const cluster_worker_t *worker, const cluster_job_t *job);
/*  Returns what is free on the worker for the job: nothing in another user's turn (tenancy.h). */
resources_t devices_room (const cluster_worker_t *worker, const cluster_job_t *job);
/*  Returns what the job gains when this rank of the donor leaves the worker. */
resources_t devices_freed (const cluster_worker_t *worker, const task_t *task,
                           const cluster_job_t *donor, const cluster_job_t *job);
/*  Returns what a reservation of so many ranks takes off the worker. GPUs that the job does not
    accept stay free for others. */
resources_t devices_reserve (cluster_worker_t *worker, const cluster_job_t *job, uint64_t ranks);

/*  Says which constraint of the job no active worker at its sites meets, and what these workers have.
    Returns NULL if one meets them all, or if there is no such worker. */
const char *devices_explain (const cluster_state_t *cluster, const job_t *job,
                             arena_t *arena);
