/*  job_rows - loads and writes a job with its ranks and aggregators, and adds their events */
#pragma once

#include "actors/ledger/application.h"

/*  Loads a job into *state. Returns false if it does not exist or the tables failed. */
bool application_load (application_t *self, const char *job_id, job_state_t *state);
/*  Sets the error for a job that application_load did not find. Returns -1. */
int application_no_job (application_t *self, const char *job_id);

/*  Writes the ranks and aggregators of a job that has no rows yet. The caller writes the ranks before
    first_rank next. */
void application_add_rows (application_t *self, const job_state_t *state, size_t first_rank);
/*  Writes the job and its row in "active", so that no command has to read all jobs. */
void application_put_job (application_t *self, const job_t *job);
void application_put_task (application_t *self, const task_t *task);
void application_put_shard (application_t *self, const shard_t *shard);
/*  Writes the ranks from first_rank on, and all aggregators. */
void application_put_rows (application_t *self, const job_state_t *state, size_t first_rank);

void application_explain (application_t *self, job_t *job, const char *reason, const char *message);
/*  Returns "rank 0 on worker w1". */
const char *application_name_rank (application_t *self, const task_t *task);
/*  Adds the event that says what the job's phase is, and why. */
void application_note_job (application_t *self, const job_t *job);
/*  Adds the event that says what has just happened to a rank of an elastic job, on which worker, and
    how many ranks run now. Notes the time in the rank. */
void application_note_member (application_t *self, const job_state_t *state, task_t *task,
                              const char *what, const char *why);
