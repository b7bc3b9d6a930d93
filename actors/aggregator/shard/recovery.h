/*  recovery - how a copy becomes ready, also after a restart of the whole cluster

    A shard saves the parameters and the optimizer's state when it stops. A new shard first reads
    what its worker has saved of its part. If the other copy is ready, that one has newer state and
    sends it, and what was read is dropped. If no copy is ready, the two copies compare what they
    have read: the one that is further becomes ready, and sends the other one its state.

        reading -> waiting -> alone <-> comparing <-> claimed        and from each of them -> ready

    Results that come from the disk are marked (chunk_result.restored) until a rank has used them.
    If a part of the parameters is missing or does not fit to the others, the ranks see that all the
    rest is marked, and start again: their first contribution replaces what was saved.
*/
#pragma once

#include "actors/aggregator/shard/merge_store.h"

typedef enum {
    RECOVERY_READING,   /* the saved state is not there yet */
    RECOVERY_WAITING,   /* for the state of the other copy, or for a view */
    RECOVERY_ALONE,     /* the other copy has no worker: waits for one until due_ns */
    RECOVERY_COMPARING, /* the other copy is not ready either, and must be asked */
    RECOVERY_CLAIMED,   /* it was asked whether it is further: waits until due_ns */
    RECOVERY_READY
} recovery_state_t;

typedef struct {
    part_t *part;
    merge_store_t *merged;
    recovery_state_t state;
    int64_t due_ns;
    state_file_t *file; /* where the state is saved; NULL: nowhere */
    size_t items;       /* that were read, until they are used or dropped */
    uint64_t progress;  /* of the saved state: higher is newer */
    uint64_t versions;  /* of the store when it was read */
} recovery_t;

void recovery_start (recovery_t *self, merge_store_t *merged);
/*  Saves the state, if saves is set. Only part_free may follow. */
void recovery_stop (recovery_t *self, bool saves);
/*  Takes over the saved state when it has been read, and decides. */
void recovery_tick (recovery_t *self, context_t *ctx);
/*  Becomes ready if no other copy can have newer state. */
void recovery_decide (recovery_t *self, context_t *ctx);
/*  Tells the aggregator that this shard can serve. */
void recovery_become_ready (recovery_t *self, context_t *ctx);
/*  Returns the answer to the other copy, which asks whether it is further than this one. */
chunk_status_t recovery_take_claim (recovery_t *self, context_t *ctx, uint64_t progress);
/*  Reports that this copy's claim is void, because it was cancelled or the other copy is new. */
void recovery_renew_claim (recovery_t *self);
/*  Reports that the other copy sends its state: what was read is older. */
void recovery_yield (recovery_t *self);
