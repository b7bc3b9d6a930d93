/*  job_resume - what a job with the field resume takes from the former job

    The new job names the copies and the model itself. So they stay on the masters when the former job is
    purged, and the former job does not change.
*/
#pragma once

#include "actors/protocol/tables/job_models.h"

typedef struct {
    job_origin_t origin;
    const saved_model_t *model; /* NULL: the former job has only checkpoints */
} resume_plan_t;

/*  Returns the specification of a job without what concerned only its own start: arrays and dependencies. */
job_spec_t job_resume_spec (const job_t *former);

/*  Gives a specification with the field resume what it keeps in any case: the variables of env that it lacks,
    the seed, and an elastic gang. If Nexus has chosen the number of aggregators, it chooses again. */
void job_resume_complete (job_spec_t *spec, const job_spec_t *former, arena_t *arena);

/*  Returns the options that send the former files which `sent` lacks, each after a space; "" if there are none.
    The text is in the arena, and fits into an error. */
const char *job_resume_list_unsent (const job_spec_t *former, const record_strings_t *sent,
                                    arena_t *arena);

/*  Returns true if a job that has not ended can be resumed after a stop, from the checkpoints that the masters have. */
bool job_resume_will_work (const job_t *job, const task_t *tasks, size_t count);

/*  Returns true if a list of the copies of these ranks also needs the last rank, with a zero bundle. Without it, a
    worker would not know how many ranks have written the checkpoints (merge_saves.h). */
bool job_resume_needs_last_rank (const job_t *job, const task_t *tasks, size_t count);

/*  Finds what the job continues from. Returns -1 with an error for users if it cannot, or with NEXUS_CORRUPT.
    The plan is in the arena. */
int job_resume_plan (tables_txn_t *txn, const job_spec_t *spec, arena_t *arena,
                     resume_plan_t *ret_plan, nexus_error_t *error);
