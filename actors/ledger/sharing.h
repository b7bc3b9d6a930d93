/*  sharing - settings of users, their quotas, and the preemption of whole jobs */
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/tables/user.h"

int apply_set_user (application_t *self, const void *body);
/*  Stops all ranks of a job at no cost, and then returns it to the queue. application_update_phase must
    follow. */
void sharing_stop_ranks (application_t *self, job_state_t *state, const char *yields_to,
                         const char *why);

/*  Returns -1 if the owner may not submit the job. */
int sharing_check_job (application_t *self, const char *owner, const job_spec_t *spec);
/*  Returns -1 if the plan exceeds the owner's quota, or resumes a preempted job too early or in part. */
int sharing_check_plan (application_t *self, const job_state_t *state, const place_job_t *plan);
/*  Notes how long a preemptible job has waited, and ends its preemption. Call it before the job's epoch
    grows. */
void sharing_note_start (application_t *self, job_t *job, const place_job_t *plan);
/*  Explains a preempted job, takes its aggregators from drained workers, and updates what a job's owner
    uses. application_update_phase calls it when the job has its new phase. */
void sharing_update (application_t *self, job_state_t *state);
