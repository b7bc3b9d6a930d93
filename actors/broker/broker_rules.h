/*  broker_rules - who gets a tunnel, which worker hosts it, and when it ends

    These functions only read the ledger. A row that cannot be read counts as missing. Results are in
    the arena.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "transport/paths/tunnel_broker.h"

/*  A worker whose door answers this master. */
typedef struct {
    record_key_t key;
    bool open; /* at a public address */
    char door[256];
    uint64_t round_trip_us;
    bool offered; /* the workers with tunnels have heard of it */
} broker_host_t;

/*  Two workers that may have a tunnel. */
typedef struct {
    worker_t caller, callee;
    const char *job_id;
} broker_pair_t;

/*  Returns -1 with NEXUS_DENIED unless both are workers with a rank or an aggregator of one job. */
int broker_find_pair (tables_txn_t *txn, const record_key_t *caller, const record_key_t *callee,
                      arena_t *arena, broker_pair_t *ret_pair, nexus_error_t *error);

/*  Returns whether a worker takes new tunnels: it is active and has a door. */
bool broker_may_host (tables_txn_t *txn, const record_key_t *key, arena_t *arena,
                      worker_t *ret_worker);

/*  Returns the host for ask->choice, and its record; or NULL if there are fewer. It is never one of the
    two ends, nor behind an uplink that is slow for them (actors/protocol/rules/slow_link.h).

    A master knows only its own round trips, so it guesses: first come open workers, of these the ones
    in the site of an end, then those near to this master. The caller measures the first few. */
const broker_host_t *broker_choose_host (tables_txn_t *txn, const broker_host_t *hosts,
                                         size_t count, const broker_pair_t *pair,
                                         const tunnel_ask_t *ask, arena_t *arena,
                                         worker_t *ret_worker);

/*  Lists where the door of a worker may answer. `first` is known to work for someone; or NULL. */
record_strings_t broker_list_doors (const worker_t *worker, const char *first, arena_t *arena);
/*  Lists where the callee dials back. It leaves out the callee's own doors: homes share private
    ranges. */
record_strings_t broker_list_doors_back (const broker_pair_t *pair, arena_t *arena);

/*  Returns the leases that are over. It does not judge those that are newer than this ledger. */
tunnel_ends_t broker_find_ends (tables_txn_t *txn, const tunnel_lease_t *leases, size_t count,
                                arena_t *arena);
