/*  job_plan - shows where a job would run: nexus job submit --dry-run */
#pragma once

#include "actors/protocol/messages/job_plan.h"

/*  Prints the plan of this job on standard output. */
void job_plan_print (const job_plan_t *plan, const job_spec_t *spec);
