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
#include "actors/scheduler/view_pace.h"
#include "runtime/behaviour.h"
#include "runtime/key_table.h"

typedef struct peer peer_t;

typedef struct {
    uint64_t correlation;
    peer_t *peer;
} peer_request_t;

/*  All zero: no workers. */
typedef struct {
    key_table_t peers;
    ARRAY (peer_t *) due;            /* those that the next run looks at */
    ARRAY (peer_request_t) requests; /* proposals in flight, the oldest first */
    size_t unconfirmed;              /* peers that have not reported their last assignment */
    /*  Set by the owner: more jobs can start than one plan holds. An assignment is a whole list, so
        meanwhile one that starts no rank follows the last one only after a pause. */
    bool is_busy;
    size_t gated;     /* peers whose gate is not open */
    uint64_t term;    /* in which this master leads; 0: it does not */
    uint64_t counter; /* of assignment versions in this term */
    stalls_t stalls;
    paced_jobs_t paced;
} worker_sync_t;

/*  Forgets what was sent and proposed. term: in which this master leads from now on; 0: it does not
    lead. */
void worker_sync_reset (worker_sync_t *self, context_t *ctx, uint64_t term);
void worker_sync_clear (worker_sync_t *self, context_t *ctx);
/*  Notes the workers whose assignments may differ, or all. Forgets workers that are not in the ledger, and
    makes the views of large jobs. Call it after each cluster_state_read. */
void worker_sync_follow (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster,
                         bool all);
/*  Lets the workers of a plan report the start and the end of its ranks without delay. */
void worker_sync_expect (worker_sync_t *self, const place_job_t *plan);

void worker_sync_take_report (worker_sync_t *self, const context_t *ctx, const message_t *message);
/*  Returns the worker's last report, or NULL. */
const worker_report_t *worker_sync_find_report (const worker_sync_t *self, const record_key_t *key);
/*  Takes worker_metrics, and replies when the ledger has the values. */
void worker_sync_take_metrics (worker_sync_t *self, context_t *ctx, const message_t *message);
void worker_sync_take_health (worker_sync_t *self, const worker_health_t *health);
/*  Takes the reply to a proposal; ignores other replies. */
void worker_sync_take_reply (worker_sync_t *self, context_t *ctx, const message_t *reply);

/*  Brings new reports into the ledger and assignments to the workers. index: up to which cluster has the
    Raft log. It costs nothing for workers without news. */
void worker_sync_run (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster,
                      uint64_t index, int64_t clock_ms);
/*  Lets the next run propose again what was rejected or had to wait, and end back-offs. */
void worker_sync_tick (worker_sync_t *self, const context_t *ctx, int64_t clock_ms);

/*  Keeps new ranks off workers that could not start their last ones. A worker that is being probed
    gets one rank, and the next when that has started. */
void worker_sync_apply_gates (const worker_sync_t *self, cluster_state_t *cluster);
