/*  array_logs - nexus job logs for an array: prints the lines of all members

        index 0 | loss 0.41
        index 1 | loss 0.43
*/
#pragma once

#include "cli/job/job_lines.h"

/*  As job_lines_print, where wanted->id is an array. It sets ranks and indent for each member. */
int array_logs_print (client_t *client, const printed_lines_t *wanted, nexus_error_t *error);
