/*  merge_state - the state of a merged chunk as a record and a payload */
#include "actors/aggregator/shard/merge_state.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/shard/merge_math.h"
#include "runtime/planted.h"
#include "actors/aggregator/shard/spilling.h"

static size_t change_size (const merge_state_t *state, size_t count)
{
    return state->hashes.count ? codec_bound ((data_codec_t)state->codec, count) : 0;
}

static size_t payload_size (const merge_state_t *state, size_t count)
{
    size_t arrays = 1 + state->moments + state->has_residual + (state->late_weight > 0);
    return arrays * count * sizeof (float) + state->hashes.count * change_size (state, count);
}

/*  ---- writing -------------------------------------------------------------------------------- */

static merge_state_t describe (const merged_chunk_t *chunk)
{
    const chunk_state_t *from = &chunk->state;
    const merge_round_t *round = &chunk->round;
    merge_state_t state = {.version = from->version,
                           .first_version = from->first_version,
                           .round = from->round,
                           .restored = from->restored,
                           .moments = from->moment_arrays,
                           .has_residual = from->residual,
                           .late_weight = PLANTED (NEW_COPY_LACKS_LATE) ? 0 : from->late.weight,
                           .codec = (int)from->change_codec};
    state.hashes.items = memory_new (KEPT_CHANGES_MAX * sizeof (int64_t));
    for (size_t i = 0; i < from->change_count; i++)
        state.hashes.items[state.hashes.count++] = (int64_t)from->changes[i].hash;
    state.tallies.items = memory_new ((round->tallies.count + 1) * sizeof (merge_tally_t));
    for (size_t i = 0; i < round->tallies.count; i++)
        if (round->tallies.items[i].tally.sequence)
            state.tallies.items[state.tallies.count++] = round->tallies.items[i].tally;
    return state;
}

void merge_state_list (const merged_chunk_t *chunk, merge_state_t *ret_state,
                       payload_t *ret_arrays[MERGE_STATE_ARRAYS])
{
    const chunk_state_t *from = &chunk->state;
    *ret_state = describe (chunk);
    *ret_arrays++ = from->parameters;
    *ret_arrays++ = from->moments;
    *ret_arrays++ = from->residual;
    *ret_arrays++ = ret_state->late_weight > 0 ? from->late.data : NULL;
    for (size_t i = 0; i < KEPT_CHANGES_MAX; i++)
        ret_arrays[i] = i < from->change_count ? from->changes[i].payload : NULL;
}

payload_t *merge_state_write (part_t *part, const merged_chunk_t *chunk, merge_state_t *ret_state)
{
    payload_t *arrays[MERGE_STATE_ARRAYS];
    merge_state_list (chunk, ret_state, arrays);
    return spilling_join (part, arrays, MERGE_STATE_ARRAYS);
}

size_t merge_state_count_bytes (const merged_chunk_t *chunk)
{
    merge_state_t state = describe (chunk);
    size_t size = payload_size (&state, chunk->count);
    merge_state_free (&state);
    return size;
}

void merge_state_free (merge_state_t *state)
{
    free (state->hashes.items);
    free (state->tallies.items);
}

/*  ---- reading -------------------------------------------------------------------------------- */

static void load (part_t *part, merged_chunk_t *chunk, const merge_state_t *state,
                  const uint8_t *data)
{
    chunk_state_t *to = &chunk->state;
    size_t count = chunk->count, size = change_size (state, count);
    merge_math_set (part, chunk, data, state->version);
    data += count * sizeof (float);
    to->first_version = state->first_version;
    to->round = chunk->round.closed = state->round;
    to->restored = state->restored;
    to->moment_arrays = state->moments;
    to->moments = spilling_take (&data, state->moments * count);
    to->residual = spilling_take (&data, state->has_residual ? count : 0);
    if (state->late_weight > 0)
        to->late = (weighted_sum_t){spilling_take (&data, count), state->late_weight};
    to->change_codec = (data_codec_t)state->codec;
    for (size_t i = 0; i < state->hashes.count; i++, data += size)
        to->changes[to->change_count++] =
            (change_t){spilling_new (data, size), (uint64_t)state->hashes.items[i]};
    merge_round_count (&chunk->round, state->tallies.items, state->tallies.count);
}

merged_chunk_t *merge_state_read (merge_store_t *store, const round_terms_t *terms, uint64_t number,
                                  uint64_t stamp, const merge_state_t *state,
                                  const payload_t *payload)
{
    size_t count = chunk_count (terms->count, store->part->store.args.chunk_bytes, number);
    if (!count || !stamp || !payload || state->hashes.count > KEPT_CHANGES_MAX ||
        (state->hashes.count && state->codec == CODEC_AUTO) ||
        payload->size != payload_size (state, count))
        return NULL;
    merged_tensor_t *tensor = merge_store_find (store, terms);
    if (!tensor || tensor->terms.timeline != terms->timeline || tensor->terms.count != terms->count)
        tensor = merge_store_add (store, terms, NULL);
    if (!tensor)
        return NULL;
    merged_chunk_t *chunk = merge_store_renew_chunk (store, tensor, number);
    load (store->part, chunk, state, payload->data);
    chunk->state.stamp = stamp;
    merge_store_settle (store, chunk);
    return chunk;
}
