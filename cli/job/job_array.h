/*  job_array - nexus job list, show, watch and stop for an array of jobs

    The functions of these commands return the exit code.
*/
#pragma once

#include "actors/protocol/rules/job_array.h"
#include "cli/client/client.h"
#include "cli/common/options.h"

int job_array_list (const options_t *options);
int job_array_show (const options_t *options);
int job_array_stop (client_t *client, const options_t *options, const char *id);
/*  As watch_job (watch.h). */
int job_array_watch (client_t *client, const char *id, int64_t timeout_ms, bool quiet);

/*  Calls visit for each member, in order, until it fails. Returns 0, or -1 with an error. */
typedef int job_array_visit_t (void *context, const job_t *member, nexus_error_t *error);
int job_array_visit (client_t *client, const char *id, job_array_visit_t *visit, void *context,
                     nexus_error_t *error);

/*  Prints the lines of nexus job show about a job's array, dependencies and constraints. */
void job_array_print_relations (const job_t *job);
