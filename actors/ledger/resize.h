/*  resize - changes the size of a job with launch: torchrun and gang.elastic

    actors/protocol/rules/resize.h has the rules.
*/
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/rules/resize.h"

/*  Adds the retired ranks to the state of an open job, and writes nothing. Returns true if the job is open. */
bool resize_open (application_t *self, job_state_t *state);
/*  Gives a new or open job the size of its plan. Call it before its ranks get their workers. */
void resize_take_plan (application_t *self, job_state_t *state, const place_job_t *plan);
/*  Begins to measure another start. Does nothing for other jobs, as the next function. */
void resize_note_start (application_t *self, job_t *job);
/*  Notes a copy of a rank's checkpoints, before the rank gets it. */
void resize_note_copy (application_t *self, const task_t *task, const run_files_t *files);
/*  Notes that so many ranks fit now, and explains why the job does not grow yet. */
void resize_note_room (application_t *self, job_state_t *state, uint64_t ranks, int64_t clock_ms);
