/*  cluster_version - keeps new commands out of the Raft log until all masters know them

    actors/protocol/messages/cluster_version.h has the rule.
*/
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/cluster_version.h"

/*  Returns 0 if all masters have this version. Otherwise returns -1 with call->error, which names a
    master that is older or has not answered. what: the features that need the release, in the plural
    ("secrets"). */
int cluster_version_require (call_t *call, uint64_t version, const char *what);

/*  Returns true if all masters have answered with this release, and the ledger does not say so yet. */
bool cluster_version_is_due (const master_states_t *masters, const context_t *ctx,
                             tables_txn_t *txn);
