/*  prober - the actor of a master that dials the addresses of workers

    It tests the lane and the door of each worker: when they change, a minute later, and then every
    five minutes. The results are not in the ledger: each master has its own.

    Sends: probe_ask to "probe"; worker_reach to "broker" and "scheduler".
    Takes: ledger_changed, peer_event.
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables;
} prober_args_t;

extern const behaviour_t prober_behaviour; /* "prober" */
