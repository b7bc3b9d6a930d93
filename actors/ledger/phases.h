/*  phases - a job's phase follows from its ranks */
#pragma once

#include "actors/ledger/job_rows.h"

/*  Writes a new job. */
void application_add_job (application_t *self, const job_t *job, bool with_rows);
/*  Asks all ranks to stop; application_update_phase must follow. */
void application_stop (application_t *self, job_state_t *state, job_phase_t ending,
                       const char *reason, const char *message);
/*  Updates the job's phase after ranks or aggregators have changed, and writes the job. */
void application_update_phase (application_t *self, job_state_t *state, int64_t time_ms);
