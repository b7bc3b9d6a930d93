/*  constraints - which workers and GPUs a job accepts: labels, GPU model, GPU memory

    Pure. The scheduler, the ledger and the autoscaler decide with the same functions. job.h has the
    record.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

/*  Returns true if there is any constraint. */
bool constraints_are_set (const constraints_t *self);
/*  Returns true if both have the same entries. */
bool constraints_are_equal (const constraints_t *a, const constraints_t *b);
/*  Returns true if there is a constraint on GPUs. */
bool constraints_name_gpus (const constraints_t *self);

/*  Returns the first required label that is missing or has another value, or NULL. */
const record_pair_t *constraints_find_missing_label (const constraints_t *self,
                                                     const record_map_t *labels);
/*  Returns true if a GPU of this model (NULL: unknown) and memory is accepted.

    A required model is a part of the name. Case, spaces, dashes and underscores do not count, and a
    number must be whole: "rtx4090" accepts "GeForce RTX 4090", but "A10" does not accept "A100". */
bool constraints_accept_gpu (const constraints_t *self, const char *model, uint64_t memory);
/*  Returns how many of the GPUs that the worker offers are accepted, used or not. */
uint64_t constraints_count_gpus (const constraints_t *self, const worker_t *worker);
/*  Returns true if the worker has the job's labels, and enough accepted GPUs for one rank. */
bool constraints_accept_worker (const job_spec_t *spec, const worker_t *worker);

/*  Returns "label disk=ssd, GPU model A100 or H100, 40.0 GiB of GPU memory" in the arena. */
const char *constraints_text (const constraints_t *self, arena_t *arena);
/*  Adds to faults what is wrong with the constraints of a job. */
void constraints_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);

/*  Returns the features that a worker needs for ranks of this job. */
uint64_t job_needed_features (const job_spec_t *spec);

/*  Returns true if the worker has all of them. */
bool worker_has_features (const worker_t *worker, const job_spec_t *spec);

/*  Returns true if the worker has a lane, and its version knows the aggregators of this job. */
bool worker_can_host (const worker_t *worker, const job_spec_t *spec);
