/*  job_input - checks a job that a user submits

    These checks are stricter than job_spec_check, which also decides about the jobs in an old Raft
    log and so must never reject more than before.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  Writes the paths of outputs, checkpoints and requirements in their one form: "./out/" becomes
    "out". Then does job_spec_check, and finds likely mistakes. Returns -1 and adds the errors to
    faults. */
int job_input_accept (job_spec_t *spec, arena_t *arena, record_faults_t *faults);

/*  Gives a job the default number of aggregators, and lets the scheduler raise it for a large model. */
void job_input_add_aggregators (job_spec_t *spec, arena_t *arena);
