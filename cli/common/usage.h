/*  usage - prints what a job or a worker uses */
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/usage.h"
#include "cli/client/client.h"
#include "cli/common/table.h"

/*  Reads the use of one of the "jobs" or "workers". The result is empty if the master cannot tell. */
usage_report_t usage_fetch (client_t *client, const char *kind, const char *name, arena_t *arena);

/*  Prints tables with at most so many rows. */
void usage_print_tables (const usage_report_t *usage, size_t most);
/*  Prints one line for all ranks. */
void usage_print_sum (const usage_report_t *usage);
/*  Prints the lines of nexus job show about GPUs. */
void usage_print_gpus (const usage_report_t *usage);

/*  Prints "3 of 8 cores, 1 of 2 GPUs" and a line end. Leaves out what is not offered. */
void usage_print_free (const site_resources_t *free, const site_resources_t *offered);

/*  Adds a cell with what is free on a worker: "3 cores, 2.00 GiB, 1 GPU". */
void usage_add_free (table_t *table, const worker_status_t *status);
