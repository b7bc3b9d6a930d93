/*  job_check - checks the fields of a job, each alone and together */
#pragma once

#include "actors/protocol/messages/job.h"

/*  Checks what the record's definition can't express: the letters of the name, gang.max >=
    gang.min, signal names and so on. Returns -1 and adds the errors to faults. */
int job_spec_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
