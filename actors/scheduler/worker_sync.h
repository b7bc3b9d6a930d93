/*  worker_sync - keeps the workers and the ledger in agreement

    For each worker, on the leader:

    - what its tasks and aggregators have become goes from its reports into the ledger;
    - its assignment (assignment.h) is sent when it changes, and again if the worker does not follow
      it;
    - values that its tasks measure go into the ledger, one request at a time;
    - paths that it lacks become stalls of its jobs (stalls.h).

    Belongs to the scheduler, and runs in its thread.
*/
#pragma once

#include "actors/scheduler/stalls.h"
#include "runtime/behaviour.h"
#include "runtime/key_table.h"

/*  All zero: no workers. */
typedef struct {
    key_table_t peers;
    uint64_t term;    /* in which this master leads; 0: it does not */
    uint64_t counter; /* of assignment versions in this term */
    stalls_t stalls;
} worker_sync_t;

/*  Forgets what was sent and proposed. term: in which this master leads from now on; 0: it does not
    lead. */
void worker_sync_reset (worker_sync_t *self, context_t *ctx, uint64_t term);
void worker_sync_clear (worker_sync_t *self, context_t *ctx);
/*  Forgets workers that are not in the ledger. */
void worker_sync_forget_removed (worker_sync_t *self, context_t *ctx,
                                 const cluster_state_t *cluster);

void worker_sync_take_report (worker_sync_t *self, const context_t *ctx, const message_t *message);
/*  Takes worker_metrics, and replies when the ledger has the values. */
void worker_sync_take_metrics (worker_sync_t *self, context_t *ctx, const message_t *message);
void worker_sync_take_health (worker_sync_t *self, const worker_health_t *health);
/*  Takes the reply to a proposal; ignores other replies. */
void worker_sync_take_reply (worker_sync_t *self, context_t *ctx, const message_t *reply);

/*  Brings new reports into the ledger and assignments to the workers; with all, works out every
    assignment again. *next_ms becomes earlier if a back-off ends before it (assignment_make). */
void worker_sync_run (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster,
                      int64_t clock_ms, bool all, int64_t *next_ms);
/*  Lets the next run propose again what was rejected or had to wait. */
void worker_sync_retry (worker_sync_t *self);

/*  Keeps new ranks off workers that could not start their last ones. A worker that is being probed
    gets one rank, and the next when that has started. */
void worker_sync_apply_gates (const worker_sync_t *self, cluster_state_t *cluster);
