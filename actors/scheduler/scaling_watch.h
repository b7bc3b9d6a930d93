/*  scaling_watch - the leader's part in adding and removing workers

    Answers scaling_get, announces changes of that document as events, and ends the wait of drains and
    the marks of workers at their deadlines. It lets ephemeral workers go (departures.h). It has one proposal
    in flight at most.
*/
#pragma once

#include "actors/scheduler/idleness.h"

/*  All zero except reports: as on a new leader. */
typedef struct {
    idleness_t idleness; /* the owner lets it follow the ledger */
    const worker_sync_t *reports; /* borrowed; the owner sets it at its start */
    uint64_t announced;  /* digest of the document at the last event */
    uint64_t proposed;   /* what announced becomes if the request succeeds */
    uint64_t request;    /* proposal in flight; 0: none */
    int64_t compare_ms;  /* by the cluster clock: when to look for changes again */
} scaling_watch_t;

/*  Proposes what is due. Call it at each tick of the leader. */
void scaling_watch_tick (scaling_watch_t *self, context_t *ctx, const cluster_state_t *cluster,
                         int64_t clock_ms);
/*  Returns false if the reply is for another request. */
bool scaling_watch_take_reply (scaling_watch_t *self, const message_t *reply);
/*  Replies to a scaling_get. */
void scaling_watch_answer (const scaling_watch_t *self, context_t *ctx, const message_t *message,
                           const cluster_state_t *cluster, int64_t clock_ms);
void scaling_watch_clear (scaling_watch_t *self);
