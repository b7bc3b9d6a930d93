/*  join - makes a worker with a join token a member of the cluster */
#pragma once

#include "actors/protocol/messages/config.h"
#include "runtime/log.h"
#include "transport/identity.h"

/*  Connects to the masters with the token's key, requests a membership for this ID, and writes
    the certificate to the file. Returns at once if the file already has a certificate for this
    key. Blocks for up to 90 seconds. Returns -1 with the reason. */
int node_join (const worker_config_t *config, const record_key_t *id, const char *certificate,
               log_t *log, nexus_error_t *error);
