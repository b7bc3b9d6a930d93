/*  broker - the actor on each master that gives workers tunnels (transport/paths/tunnel_broker.h)

    It grants a tunnel only between two workers that share a job in this master's ledger. It chooses the
    host, draws the tickets, and tells the host and the callee. It needs no leader, and a tunnel does
    not need its broker afterwards.

    A worker may send 100 requests a second, or 1,000 at once; and as many about further flows.

    Sends: tunnel_expect to "tunnels" of the host; tunnel_order, tunnel_failed, tunnel_lease to "paths"
           on workers; tunnel_end to the local "tunnels".
    Takes: tunnel_ask, tunnel_failed, tunnel_leases from workers; worker_reach, leadership,
           ledger_changed.
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

enum { BROKER_REQUESTS_PER_S = 100, BROKER_BURST = 1000 };

typedef struct {
    tables_t *tables; /* the ledger; borrowed */
    const char *name; /* of this master; borrowed */
} broker_args_t;

extern const behaviour_t broker_behaviour; /* "broker" */
