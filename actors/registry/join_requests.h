/*  join_requests - decides which nodes may join the cluster

    A node that has a join token connects with the token's key and asks for a membership for its own
    key. Any master may accept it: it signs the membership and proposes the new worker. The ledger
    checks the token again, so a token can't be used too often.

    A node may take the name of a worker that has been silent for a while. The ledger decides whether
    that is safe, and removes the former worker in the same command.

    Belongs to the registry, and runs in its thread.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/known_masters.h"
#include "actors/registry/worker_monitor.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"
#include "transport/roots.h"

/*  What the decision depends on. All borrowed. */
typedef struct {
    const roots_t *roots; /* sign memberships */
    const known_masters_t *masters;
    const join_token_entry_t *tokens; /* as the ledger has them */
    size_t token_count;
    uint64_t workers_max;  /* 0: no limit */
    const worker_t *known; /* the worker that has the node's key already, or NULL */
    name_holder_t holder;  /* of the node's name; none while a master cannot replace workers */
} join_rules_t;

/*  Requests that wait for the ledger. All zero: none. */
typedef struct {
    ARRAY (struct join_pending) pending;
} join_requests_t;

/*  Takes a join_request. Replies at once if it is rejected or repeated, else when the ledger has
    the worker. */
void join_requests_take (join_requests_t *self, context_t *ctx, const message_t *message,
                         const join_rules_t *rules);
/*  Takes the reply to a proposal. Returns false if it belongs to no join request. */
bool join_requests_take_reply (join_requests_t *self, context_t *ctx, const message_t *reply);
/*  Forgets all requests without a reply. */
void join_requests_clear (join_requests_t *self);
