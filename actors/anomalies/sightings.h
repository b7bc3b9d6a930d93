/*  sightings - brings the networks from which nodes connect to this master into the ledger

    The ledger raises new_place. A sighting waits here until a majority has it.
*/
#pragma once

#include "actors/anomalies/cases.h"
#include "actors/protocol/tables/anomaly.h"

/*  All zero at the start. */
typedef struct {
    cases_t waiting;
    uint64_t request; /* the proposal in flight; 0: none */
} sightings_t;

/*  Notes a connection from a numeric address. Loopback is no network. */
void sightings_add (sightings_t *self, const record_key_t *node, const char *address);
/*  Proposes what the ledger does not have. */
void sightings_propose (sightings_t *self, context_t *ctx, tables_txn_t *txn, int64_t clock_ms);
/*  Returns false if the reply is for another request. */
bool sightings_take_reply (sightings_t *self, const message_t *reply);
void sightings_free (sightings_t *self);
