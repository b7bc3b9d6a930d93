/*  worker_restart - what nexus worker --upgrade needs of a worker that runs on this machine */
#pragma once

#include "runtime/error.h"

#include <stdbool.h>

bool worker_restart_is_running (const char *dir);
/*  Notes in the directory which program this process runs. Other processes may not look at a node. */
void worker_restart_note_program (const char *dir);
/*  Lets the worker in this directory change to this program, unless it runs it. Prints the result. */
int worker_restart_upgrade (const char *dir, nexus_error_t *error);
