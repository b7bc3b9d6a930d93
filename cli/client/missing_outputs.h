/*  missing_outputs - tells that a job has not written the files that its outputs name

    bindings/python/nexus/_client/missing_outputs.py follows the same rules.
*/
#pragma once

#include "actors/protocol/messages/api.h"

/*  Prints a warning if every rank has missed an output. Often only one rank writes a file, so it is
    no fault that the others have none. */
void missing_outputs_print (const job_detail_t *detail);

/*  Prints on which worker and in which folder the files of a rank still are. Prints nothing if the
    rank has not run, or if the job has a workdir. */
void missing_outputs_print_place (const job_detail_t *detail, const task_t *task);
