/*  worker_service - nexus worker --service: installs a systemd unit for the current user

    Root gets a unit of the system, any other user one of that user.
*/
#pragma once

#include "runtime/error.h"

#include <stdbool.h>

/*  Returns -1 with the reason if this user cannot have a service. */
int worker_service_check (nexus_error_t *error);
/*  Returns true if the worker with this name has a unit. */
bool worker_service_exists (const char *name);
/*  Writes the unit of a worker that has joined, starts it, and waits until it runs. */
int worker_service_install (const char *name, const char *dir, const char *program,
                            nexus_error_t *error);
