/*  user - nexus user list and set, and free resources in other lists */
#pragma once

#include "actors/protocol/api.h"
#include "cli/command.h"
#include "cli/table.h"

extern const command_t command_user_list, command_user_set;

/*  Prints "3 of 8 cores, 1 of 2 GPUs" and a line end. Leaves out what is not offered. */
void user_print_free (const site_resources_t *free, const site_resources_t *offered);
/*  Adds a cell with what is free on a worker: "3 cores, 2.00 GiB, 1 GPU". */
void user_add_free (table_t *table, const worker_status_t *status);
