/*  site_hints - suggests a site to a worker that joins without one */
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/messages/site_hint.h"

/*  Makes the hint for a worker that connects from this address, in the arena. A private address gets an
    empty one: that worker is in the network of the master. Returns -1 if the ledger is damaged. */
int site_hint_make (site_hint_t *ret_hint, const char *address, tables_txn_t *txn, arena_t *arena,
                    nexus_error_t *error);
