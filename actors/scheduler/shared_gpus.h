/*  shared_gpus - lets the ranks of a job use the GPUs that another job of its owner has reserved

    nexus job rehearse needs that for two ranks on one GPU. The label nexus-gpus-of names the other job, the holder.
    Only the holder has a claim in the ledger. So the job fails when the holder ends, or is on another worker.

    Pure.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Returns the GPUs that the ranks of the job share on this worker; none if the job has no holder there. */
record_ints_t shared_gpus_find (const cluster_state_t *cluster, const cluster_job_t *job,
                                const record_key_t *worker);

/*  Returns true if the job must end, because one of its ranks has a worker but not the holder's GPUs. */
bool shared_gpus_are_lost (const cluster_state_t *cluster, const cluster_job_t *job);
