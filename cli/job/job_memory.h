/*  job_memory - the lines of nexus job show about memory */
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints the highest peak of all runs beside what the job has asked for. Prints a warning if a
    worker has tolerated more. */
void job_memory_print (const job_detail_t *detail);
