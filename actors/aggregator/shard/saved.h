/*  saved - the parameters of a part as the items of a saved state (storage/state_store.h)

    The functions cover the merged chunks, and the store of their part.
*/
#pragma once

#include "actors/aggregator/shard/merge_store.h"

/*  Adds all chunks to the state. It shares their arrays, so the stores may only be freed afterwards. */
void saved_write (merge_store_t *merged, state_t *state);
/*  Takes over a state, and frees the data of its items. Returns -1 with an error, and keeps nothing of
    it, if this shard cannot have saved it, or has no memory for it. */
int saved_read (merge_store_t *merged, context_t *ctx, state_t *state, nexus_error_t *error);
/*  Frees all parameters. */
void saved_drop (merge_store_t *merged);
/*  Returns how far the parameters are: the sum over all chunks of their version + 1. */
uint64_t saved_progress (const merge_store_t *merged);
/*  Answers a part_chunk_get, with which the worker copies the parameters for a checkpoint. Returns false
    for any other message. */
bool saved_take_request (merge_store_t *merged, context_t *ctx, const message_t *message);
