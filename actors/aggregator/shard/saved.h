/*  saved - the parameters of a part as the items of a saved state (storage/state_store.h) */
#pragma once

#include "actors/aggregator/shard/part.h"

/*  Adds all chunks to the state. Takes the optimizer's state out of the store, so only store_free may
    follow. */
void saved_write (store_t *store, state_t *state);
/*  Takes over a state. Returns false, and keeps nothing of it, if this shard cannot have saved it. */
bool saved_read (part_t *part, context_t *ctx, const state_t *state);
/*  Returns how far the parameters are: the sum over all chunks of their version + 1. */
uint64_t saved_progress (const store_t *store);
