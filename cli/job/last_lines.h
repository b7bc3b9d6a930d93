/*  last_lines - quotes the end of a failed run's output in a report */
#pragma once

#include "cli/client/client.h"

/*  Prints a heading and the last lines as text (printable.h), without the steps of a set-up that have
    succeeded. options are those with which nexus job logs prints all. A failure is only a warning. */
void last_lines_print (client_t *client, const char *job_id, uint64_t rank, uint64_t attempt,
                       const char *options);
