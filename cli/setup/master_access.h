/*  master_access - the admin's token with which a machine manages its own master

    DIR/client.yaml has the token, and the master's file api-tokens has its hash. So a user that may
    write in a master's directory can always get in, also if the masters have no majority.
*/
#pragma once

#include "actors/protocol/messages/config.h"

/*  Makes DIR/client.yaml work for this master. Creates a token unless the file has one that the
    master accepts. All other tokens stay valid. */
int master_access_write (const char *dir, const master_config_t *config, nexus_error_t *error);
