/*  apply_models - keeps the list of each job's models (actors/protocol/tables/job_models.h) */
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/tables/job_resume.h"

/*  Lists the model that came with the copy of a rank's checkpoints, if there is one. */
void models_note_copy (application_t *self, const run_files_t *files);
/*  Lists the model with which a resumed job begins. */
void models_note_start (application_t *self, const char *job_id, const resume_plan_t *plan);
/*  Notes that the masters keep the checkpoints of a job that has just ended. */
void models_note_end (application_t *self, const job_state_t *state);
/*  Notes that nothing of a purged job is left to drop. */
void models_note_purge (application_t *self, const job_t *job);

int apply_want_model (application_t *self, const void *body);
int apply_hold_model (application_t *self, const void *body);
int apply_drop_models (application_t *self, const void *body);
