/*  merge_state - the state of a merged chunk as a record and a payload, for the other copy and for
    the disk */
#pragma once

#include "actors/aggregator/shard/merge_store.h"

enum { MERGE_STATE_ARRAYS = 4 + KEPT_CHANGES_MAX };

/*  Sets the record, and the arrays that make up the payload. These are borrowed, and may be NULL or
    spilled. Free the lists of the record with merge_state_free. */
void merge_state_list (const merged_chunk_t *chunk, merge_state_t *ret_state,
                       payload_t *ret_arrays[MERGE_STATE_ARRAYS]);
/*  The same, but returns the payload. */
payload_t *merge_state_write (part_t *part, const merged_chunk_t *chunk, merge_state_t *ret_state);
/*  Returns the size of that payload. */
size_t merge_state_count_bytes (const merged_chunk_t *chunk);
void merge_state_free (merge_state_t *state);
/*  Replaces a chunk, and its tensor if that has another timeline or size. The terms must have passed
    part_check_round. Returns NULL if the payload does not fit, or if there is no room. */
merged_chunk_t *merge_state_read (merge_store_t *store, const round_terms_t *terms, uint64_t number,
                                  uint64_t stamp, const merge_state_t *state,
                                  const payload_t *payload);
