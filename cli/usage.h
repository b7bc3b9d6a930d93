/*  usage - prints what a job or a worker uses */
#pragma once

#include "actors/protocol/usage.h"
#include "cli/client/client.h"

/*  Reads the use of one of the "jobs" or "workers". The result is empty if the master cannot tell, for
    example one of an older release. */
usage_report_t usage_fetch (client_t *client, const char *kind, const char *name, arena_t *arena);

/*  Prints tables with at most so many rows. */
void usage_print_tables (const usage_report_t *usage, size_t most);
/*  Prints one line for all ranks. */
void usage_print_sum (const usage_report_t *usage);
/*  Prints the lines of nexus job show about GPUs. */
void usage_print_gpus (const usage_report_t *usage);
