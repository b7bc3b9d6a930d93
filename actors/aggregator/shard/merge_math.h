/*  merge_math - the numbers of a merged chunk: its sums, and the steps that change its state

    Both copies apply the same steps to the same state with merge_math_apply. So they have the same
    bits, and so have the ranks that add the encoded changes.
*/
#pragma once

#include "actors/aggregator/shard/merge_store.h"

/*  Returns the elements of a payload as a new array. Returns NULL, and sets what is wrong, if the
    payload does not fit, or has NaN, infinity or numbers that would overflow in a sum. */
float *merge_math_decode (size_t count, data_codec_t codec, const payload_t *payload,
                          const char **ret_fault);
/*  Adds weight * x to a sum. */
void merge_math_add (part_t *part, weighted_sum_t *sum, const float *x, size_t count,
                     double weight);
/*  Sets the parameters of a state to a copy of these. */
void merge_math_set (part_t *part, merged_chunk_t *chunk, const void *parameters, uint64_t version);

/*  Moves the sums that the chunk's proposal covers into its mean, which is encoded with codec. */
void merge_math_propose (part_t *part, merged_chunk_t *chunk, data_codec_t codec);
/*  Returns whether a step from the other copy can be applied. */
bool merge_math_fits (const merged_chunk_t *chunk, const merge_step_t *step, const payload_t *mean);
/*  Changes the state, and names the new one with the stamp. */
void merge_math_apply (part_t *part, merged_chunk_t *chunk, const merge_step_t *step,
                       const payload_t *mean, uint64_t stamp);

/*  Returns the chunk_hash of the parameters. It is computed once for a version, and only on demand. */
uint64_t merge_math_find_hash (chunk_state_t *state);
/*  Returns how many of the last changes lead from the parameters of a rank to the newest ones;
    SIZE_MAX if they are not kept. */
size_t merge_math_count_changes (chunk_state_t *state, const asker_t *asker);
/*  Returns the last changes, at least one, as one payload. */
payload_t *merge_math_join_changes (part_t *part, const chunk_state_t *state, size_t count);
