/*  merge_state - the state of a merged chunk as a record and a payload, for the other copy and for
    the disk */
#pragma once

#include "actors/aggregator/shard/merge_store.h"

/*  Returns the payload, and sets the record. Free its lists with merge_state_free. */
payload_t *merge_state_write (const merged_chunk_t *chunk, merge_state_t *ret_state);
void merge_state_free (merge_state_t *state);
/*  Replaces a chunk, and its tensor if that has another timeline or size. The terms must have passed
    part_check_round. Returns NULL if the payload does not fit, or if there is no room. */
merged_chunk_t *merge_state_read (merge_store_t *store, const round_terms_t *terms, uint64_t number,
                                  uint64_t stamp, const merge_state_t *state,
                                  const payload_t *payload);
