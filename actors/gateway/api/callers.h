/*  callers - checks the tokens of callers again when their calls run

    A server checks the token when a request arrives (actors/gateway/access). Each step of the call
    checks it again in the state of the ledger that the step reads. So a revoked token ends also the
    calls and streams that wait.
*/
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/cluster_clock.h"

typedef struct {
    cluster_clock_t clock;
    uint64_t noted; /* correlation of the use_api_token under way; 0: none */
} callers_t;

/*  Follows the cluster clock. Call it first, and then every second. */
void callers_tick (callers_t *self, context_t *ctx, tables_t *tables);

/*  Fills in call->sites and call->clock_ms. Returns -1 with call->error if the token of the caller
    is no longer valid. */
int callers_check (callers_t *self, call_t *call);
/*  Returns true if this is the reply to a command of callers_check. */
bool callers_receive (callers_t *self, const message_t *reply);
