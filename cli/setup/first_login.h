/*  first_login - logs in the user who has set up a master, and keeps all other logins */
#pragma once

#include "cli/cluster_access.h"

/*  Returns whether one of this user's contexts is for the cluster of access->authority. */
bool first_login_exists (const cluster_access_t *access);

/*  Stores the access unless first_login_exists, and prints where. If the context in use is for
    another cluster, a new one is used from now on; its name is made from host. */
int first_login_store (const cluster_access_t *access, const char *host, nexus_error_t *error);
