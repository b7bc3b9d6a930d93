/*  job_array - nexus job list, show, watch and stop for an array of jobs

    Each function returns the command's exit code.
*/
#pragma once

#include "actors/protocol/job_array.h"
#include "cli/client.h"

int job_array_list (const options_t *options);
int job_array_show (const options_t *options);
int job_array_stop (const options_t *options);
/*  As watch_job (watch.h). */
int job_array_watch (client_t *client, const char *id, int64_t timeout_ms, bool quiet);

/*  Prints the lines of nexus job show about a job's array, dependencies and constraints. */
void job_array_print_relations (const job_t *job);
