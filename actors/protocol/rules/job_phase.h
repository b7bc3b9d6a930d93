/*  job_phase - the phase that follows from the ranks and aggregators of a job */
#pragma once

#include "actors/protocol/messages/job.h"

/*  Returns how many ranks and parts of the parameters need a worker: they have none, or theirs is
    lost. A part needs only one copy, and an elastic job only some ranks (gang.h). */
size_t job_count_waiting (const job_state_t *state);

/*  Returns the phase that follows from the ranks and aggregators of a job that has not ended. */
job_phase_t job_find_phase (const job_state_t *state);
