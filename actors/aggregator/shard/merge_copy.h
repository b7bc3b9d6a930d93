/*  merge_copy - keeps the merged chunks of the two copies equal

    The copy in use *proposes* a step. The second copy applies it first, and only to the state that it
    was made for; otherwise it gets the whole state. Then the copy in use applies it, and answers.

    A copy that serves ranks accepts nothing from the other one. So while both think that they are in
    use, neither can answer. The one that is deposed drops its proposals, which no rank has seen. The
    other one asks about each chunk before it answers from it.
*/
#pragma once

#include "actors/aggregator/shard/merge_store.h"

typedef struct {
    merge_store_t *store;
    uint64_t serial;  /* of the last message */
    bool is_promised; /* the other copy was told that it has everything */
    bool is_silent;   /* it has not answered for a long time */
} merge_copy_t;

/*  ---- the copy in use ------------------------------------------------------------------------ */

/*  Returns whether the other copy must have the state of a chunk before a rank sees it. It need not
    if it cannot take over yet. */
bool merge_copy_is_needed (const merge_copy_t *self, const merged_chunk_t *chunk);
/*  Sends what the other copy lacks of a chunk, unless that is on its way: the state, or the proposal. */
void merge_copy_send (merge_copy_t *self, context_t *ctx, merged_chunk_t *chunk);
/*  Sends more of the states that the other copy lacks. */
void merge_copy_pump (merge_copy_t *self, context_t *ctx);
/*  Returns whether the other copy has everything. From then on it is needed for each answer. */
bool merge_copy_promise (merge_copy_t *self);
/*  Reports that the other copy is a new one. */
void merge_copy_forget (merge_copy_t *self);

/*  Returns whether a transfer was started here. The next two functions take such a one. */
bool merge_copy_owns (const transfer_t *transfer);
/*  Sends its message: see uplink_t.send. */
void merge_copy_write (merge_copy_t *self, context_t *ctx, const address_t *to,
                       const transfer_t *transfer, push_mode_t mode);
/*  Takes its answer. Returns whether the other copy has applied the proposal of its chunk. */
bool merge_copy_take_answer (merge_copy_t *self, const transfer_t *transfer, chunk_status_t status);

/*  ---- the second copy ------------------------------------------------------------------------ */

/*  Returns the head of a replica_merge message; NULL for any other message. */
const merge_head_t *merge_copy_find_head (const message_t *message);
/*  Takes version 0 of a chunk from a rank, unless this copy has a state of it. Its stamp is its hash. */
void merge_copy_take_first (merge_copy_t *self, const chunk_push_t *push, const payload_t *payload);
/*  Takes a replica_merge message, and returns the status of the answer. */
chunk_status_t merge_copy_follow (merge_copy_t *self, const message_t *message);
