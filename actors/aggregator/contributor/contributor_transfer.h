/*  contributor_transfer - watches the calls that move the rank's model, and tells how far they are

    These are the calls that read or set parameters, and the merges of a rank that catches up. The
    participant, the worker and the rank's output get the result.
*/
#pragma once

#include "actors/aggregator/contributor/exchange.h"
#include "actors/aggregator/contributor/transfer_meter.h"

/*  All zero at first. */
typedef struct {
    transfer_meter_t meter;
    uint64_t orders; /* of the exchange, at the last look */
    bool catches_up;
    int64_t said_age_ns; /* of the transfer, at its last line in the output */
} transfer_watch_t;

/*  Call it every UPLINK_TICK_MS. */
void transfer_watch_tick (transfer_watch_t *self, const exchange_t *exchange, context_t *ctx);
/*  Returns the transfer if it has run for a second; otherwise all zero. */
model_transfer_t transfer_watch_report (const transfer_watch_t *self, const context_t *ctx);
