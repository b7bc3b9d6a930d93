/*  context - chooses the cluster that this user's commands use (cluster_access.h) */
#pragma once

#include "runtime/error.h"

/*  Makes commands use this context from now on. */
int context_use (const char *name, nexus_error_t *error);
/*  Prints a warning if commands use another cluster than the one in dir, because of a variable or of
    the directory where the user is. */
void context_warn (const char *dir);
