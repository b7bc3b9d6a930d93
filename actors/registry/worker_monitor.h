/*  worker_monitor - decides which workers are active, unreachable or lost

    Keeps the last report of each worker. On the leader it compares reports with the ledger and
    proposes what has changed:

    - A worker that sends reports is active. What it offers (resources, labels) comes from them.
    - A worker that sends none for too long (liveness.h) is lost: its ranks may move. One that
      switches to a new key gets more time.
    - If most workers of a site or of the cluster stop together, a network failure is likely. They
      are unreachable, and their work stays where it is, until unreachable_timeout is over.
    - A worker whose release does not work with this one is lost, although it sends reports.

    On every master it tells the scheduler which workers can't start tasks (failed_starts.h), and shows the
    gateway the load and the traffic of workers.

    Belongs to the registry, and runs in its thread.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "actors/registry/liveness.h"
#include "runtime/behaviour.h"
#include "transport/link.h"

typedef struct worker_monitor worker_monitor_t;

typedef struct {
    const worker_t *worker; /* as the ledger has it; NULL: the name is free */
    bool is_heard;          /* its reports arrive in time */
    int64_t silence_ms;     /* since its last report, its joining or the start of this master */
} name_holder_t;

/*  Returns a monitor without workers. unreachable_ms 0: workers are never unreachable, only
    lost. */
worker_monitor_t *worker_monitor_new (context_t *ctx, const liveness_bounds_t *lost_after,
                                      int64_t unreachable_ms);
/*  Frees it; accepts NULL. */
void worker_monitor_destroy (worker_monitor_t **self_p);

/*  Replaces what the ledger says of the workers. Their texts are borrowed until the next call. */
void worker_monitor_set_workers (worker_monitor_t *self, const context_t *ctx,
                                 const worker_t *workers, size_t count);
/*  Returns the worker with this key as the ledger has it, or NULL. */
const worker_t *worker_monitor_find (const worker_monitor_t *self, const record_key_t *key);
/*  Returns what this master knows of the worker with this name. */
name_holder_t worker_monitor_find_name (const worker_monitor_t *self, const context_t *ctx,
                                        const char *name);
/*  Sends a record to the agent of each worker that has sent a report. */
void worker_monitor_send_all (const worker_monitor_t *self, context_t *ctx, const record_t *kind,
                              const void *body);

/*  Returns true if the sender of a worker_report is refused because of its release. Then the report must
    have no other effect. */
bool worker_monitor_refuse (worker_monitor_t *self, context_t *ctx, const message_t *message);
/*  Returns true if a later worker_report has overtaken this one, as after a new connection. */
bool worker_monitor_is_overtaken (const worker_monitor_t *self, const message_t *message);
/*  Takes a worker_report. */
void worker_monitor_take_report (worker_monitor_t *self, context_t *ctx, const message_t *message);
/*  Records that a worker's connection is up, or broke. */
void worker_monitor_take_connection (worker_monitor_t *self, const context_t *ctx,
                                     const peer_event_t *event);
/*  Returns the address from which a worker has connected last, or "". */
const char *worker_monitor_address (const worker_monitor_t *self, const record_key_t *worker);
/*  Takes the reply to a proposal. What failed is tried again later. */
void worker_monitor_take_reply (worker_monitor_t *self, const message_t *reply);
/*  Records whether this master leads. A new leader gives each worker the full time to report. */
void worker_monitor_set_leading (worker_monitor_t *self, const context_t *ctx, bool leading);

/*  Proposes what new reports change in the ledger. For the leader, at the end of a turn. */
void worker_monitor_compare_reports (worker_monitor_t *self, context_t *ctx);
/*  Looks for workers that have stopped sending reports. Call it every 100 ms. */
void worker_monitor_check (worker_monitor_t *self, context_t *ctx);

/*  Replies to a cluster_view_get with the state that is not in the ledger. */
void worker_monitor_reply_view (const worker_monitor_t *self, context_t *ctx,
                                const message_t *query, int64_t clock_ms);
