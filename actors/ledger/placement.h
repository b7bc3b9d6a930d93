/*  placement - gives workers to ranks and aggregators, and takes them away

    These functions also update "held", so that no command has to read all jobs.
*/
#pragma once

#include "actors/ledger/job_rows.h"

typedef struct {
    arena_t *arena;
    const char **jobs; /* each once */
    size_t count, room;
} placed_jobs_t;

/*  Returns the jobs that have a rank or an aggregator on a worker. The arena owns the list. */
placed_jobs_t application_list_jobs (application_t *self, const record_key_t *worker,
                                     arena_t *arena);

/*  Gives a worker to a waiting rank, or starts another attempt of a failed rank on the same
    worker. gpus is as in a place_t. */
void application_place_task (application_t *self, const job_state_t *state, task_t *task,
                             const worker_t *worker, uint64_t gpus);
/*  Puts a waiting rank on its last worker again. It gets so many GPUs. If one of them is broken
    now, or the worker's release does not fit, the rank continues to wait, for any worker. */
void application_place_again (application_t *self, const job_state_t *state, task_t *task,
                              const record_key_t *key, uint64_t gpus);
/*  Returns true if the worker may get work of the job now: by consent.h and protection.one_user. */
bool application_admits (application_t *self, const worker_t *worker, const job_t *job);
/*  Chooses so many free GPUs of a worker that the job accepts. Returns true if it has enough (gpus.c). */
bool application_choose_gpus (application_t *self, const worker_t *worker, const job_spec_t *spec,
                              uint64_t count, record_ints_t *ret_gpus);
/*  Ends a run of a rank and frees its resources. phase is the rank's next phase. */
void application_end_run (application_t *self, const job_state_t *state, task_t *task,
                          task_phase_t phase, const char *ending);
void application_place_shard (application_t *self, shard_t *shard, const record_key_t *worker);
/*  Takes a shard from its worker. */
void application_free_shard (application_t *self, shard_t *shard);
