/*  job_processes - how many processes the worker starts for a rank

    Pure. actors/executor/process/launcher.h starts them.
*/
#pragma once

#include "actors/protocol/messages/job.h"

enum { JOB_PROCESSES_MAX = 256 };

/*  Returns true if the job has the field processes, if only with the value 1. */
bool job_has_processes (const job_spec_t *spec);
/*  Returns the number of processes of a rank with spec->resources; 0 if the job lacks the field. */
uint64_t job_count_processes (const job_spec_t *spec);

/*  Adds what is wrong with the field to faults. */
void job_processes_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
