/*  cluster_version - raises the version in the ledger, and keeps changes out while it is too low

    actors/protocol/messages/cluster_version.h has the rule.
*/
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/cluster_version.h"

/*  Returns -1 with call->error if the ledger is below CLUSTER_VERSION_OLDEST, and a master may be, too.
    The error names that master. */
int cluster_version_check (call_t *call);

/*  Returns the version that the leader should record now, or 0. */
uint64_t cluster_version_find_due (const master_states_t *masters, const context_t *ctx,
                                   tables_txn_t *txn);
