/*  status_raft - nexus status --raft: the consensus state of each master */
#pragma once

#include "cli/client/client.h"
#include "cli/common/options.h"

/*  Prints the state of Raft on each master. Returns the exit code. */
int status_raft (client_t *client, const options_t *options);
