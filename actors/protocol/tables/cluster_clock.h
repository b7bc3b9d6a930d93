/*  cluster_clock - a clock that all masters share and that cannot be set

    It measures durations that must survive a change of leader: back-offs, max_runtime_ms, the time
    that a job has waited, the validity of a join token. The time of day is unsuitable: it jumps,
    and the clocks of two masters may differ by hours.

    The ledger keeps the highest value that a command has carried. Each master adds the monotonic
    time since it saw that value. So the clock never goes back, and two masters differ at most by
    the time between two such commands (CLUSTER_CLOCK_LAG_MS). The clock runs while any master runs,
    with or without a leader. It stops while no master runs, or while all machines of masters sleep.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

/*  The key of the clock in the table meta. */
#define LEDGER_CLOCK "clock"

/*  The leader writes the clock at least this often. */
enum { CLUSTER_CLOCK_LAG_MS = 30000 };

typedef struct {
    int64_t ns;     /* the clock at the last update; 0: never updated */
    int64_t now_ns; /* this master's monotonic clock at that time */
} cluster_clock_t;

/*  Advances the clock, and moves it to the ledger's value if that is higher. Call it first, and
    then at every tick: a pause of more than 10 seconds counts as sleep. txn may be NULL, except in
    the first call. */
void cluster_clock_follow (cluster_clock_t *self, const context_t *ctx, tables_txn_t *txn);

/*  Returns the cluster clock in milliseconds; never less than 1. */
int64_t cluster_clock_ms (const cluster_clock_t *self, const context_t *ctx);
