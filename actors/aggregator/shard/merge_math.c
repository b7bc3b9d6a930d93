/*  merge_math - the numbers of a merged chunk */
#include "actors/aggregator/shard/merge_math.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/kernels/optimizer.h"
#include "actors/aggregator/kernels/versions.h"
#include "actors/aggregator/shard/compute.h"
#include "runtime/planted.h"
#include "actors/aggregator/shard/spilling.h"

#include <assert.h>
#include <math.h>

/*  With weights of at most 2^32, no sum over 4,096 ranks overflows. */
#define ELEMENT_MAX 1e24F
#define MEAN_SEED   (UINT64_MAX << 48) /* means and changes round independently */

/*  ---- sums ----------------------------------------------------------------------------------- */

float *merge_math_decode (size_t count, data_codec_t codec, const payload_t *payload,
                          const char **ret_fault)
{
    float *x = memory_grow (NULL, count * sizeof (float) + 1);
    const char *fault = NULL;
    unsigned wild = 0;
    if (!payload || codec_decode (codec, payload->data, payload->size, count, x) < 0)
        fault = "the payload is damaged, or has another size than the chunk";
    else
        EACH (i, count, wild |= !(fabsf (x[i]) <= ELEMENT_MAX););
    if (!fault && wild && !PLANTED (NAN_COUNTS))
        fault = "it contains NaN, infinity or a number above 1e24: training has diverged there";
    if (!fault)
        return x;
    free (x);
    *ret_fault = fault;
    return NULL;
}

/*  sum += weight * x, with the vectorised loop of a codec. */
static void add_to (float *sum, const void *x, size_t count, double weight)
{
    (void)codec_add (CODEC_NONE, x, count * sizeof (float), count, weight, sum);
}

void merge_math_add (part_t *part, weighted_sum_t *sum, const float *x, size_t count, double weight)
{
    sum->weight += weight;
    add_to (spilling_open (part, &sum->data, count), x, count, weight);
}

static void add_sum (part_t *part, weighted_sum_t *sum, const weighted_sum_t *other, size_t count)
{
    payload_t *x = spilling_load (part, other->data);
    if (x)
        add_to (spilling_open (part, &sum->data, count), x->data, count, 1);
    sum->weight += other->weight;
    payload_release (&x);
}

/*  Adds another sum, and frees that. */
static void move_sum (part_t *part, weighted_sum_t *sum, weighted_sum_t *other, size_t count)
{
    if (!sum->data) {
        sum->data = other->data;
        other->data = NULL;
    }
    add_sum (part, sum, other, count);
    weighted_sum_free (other);
}

/*  Encodes x and the residual, and leaves in the residual what that loses. */
static payload_t *encode (part_t *part, const merged_chunk_t *chunk, data_codec_t codec,
                          const float *x, payload_t **lost, uint64_t seed)
{
    uint8_t *data;
    int64_t begun_ns = profiler_begin_work (&part->profiler);
    float *residual =
        *lost || codec != CODEC_NONE ? spilling_open (part, lost, chunk->count) : NULL;
    payload_t *encoded = payload_alloc (codec_bound (codec, chunk->count), &data);
    encoded->size = codec_encode (codec, x, residual, chunk->count, seed ^ chunk->number, data);
    profiler_end_work (&part->profiler, WORK_ENCODING, begun_ns);
    return encoded;
}

void merge_math_propose (part_t *part, merged_chunk_t *chunk, data_codec_t codec)
{
    proposal_t *proposal = &chunk->proposal;
    const weighted_sum_t *stored = &chunk->state.late;
    weighted_sum_t sum = {0};
    bool closes = proposal->step.round;
    proposal->step.codec = (int)codec;
    if (!(chunk->late.weight + (closes ? chunk->open.weight + stored->weight : 0) > 0))
        return;
    move_sum (part, &sum, &chunk->late, chunk->count);
    if (closes) {
        move_sum (part, &sum, &chunk->open, chunk->count);
        add_sum (part, &sum, stored, chunk->count);
    }
    float *mean = spilling_open (part, &sum.data, chunk->count);
    kernel_divide (TYPE_FLOAT32, mean, sum.weight, chunk->count);
    proposal->step.weight = sum.weight;
    proposal->mean =
        encode (part, chunk, codec, mean, closes ? &chunk->mean_residual : &chunk->late.data,
                proposal->stamp ^ MEAN_SEED);
    if (chunk->late.data) /* what the late mean has lost follows with the next step */
        codec_scale_residual (spilling_open (part, &chunk->late.data, chunk->count), chunk->count,
                              sum.weight);
    weighted_sum_free (&sum);
}

/*  ---- the changes that are kept -------------------------------------------------------------- */

static void drop_changes (chunk_state_t *state, size_t kept)
{
    while (state->change_count > kept) {
        payload_release (&state->changes[0].payload);
        memmove (state->changes, state->changes + 1, --state->change_count * sizeof (change_t));
    }
}

uint64_t merge_math_find_hash (chunk_state_t *state)
{
    if (!state->hash)
        state->hash = chunk_hash (state->parameters->data, state->parameters->size);
    return state->hash;
}

/*  Takes the payload over. */
static void keep_change (chunk_state_t *state, data_codec_t codec, payload_t *payload)
{
    drop_changes (state, kept_changes_retain (state->change_count, codec == state->change_codec,
                                              state->parameters->size, payload->size));
    state->change_codec = codec;
    state->changes[state->change_count++] = (change_t){payload, merge_math_find_hash (state)};
}

size_t merge_math_count_changes (chunk_state_t *state, const asker_t *asker)
{
    const size_t behind = kept_changes_select (state->change_count, asker->version, state->version);
    if (!behind)
        return asker->hash && asker->hash == merge_math_find_hash (state) ? 0 : SIZE_MAX;
    if (behind == KEPT_CHANGES_LACKING || (state->change_codec == CODEC_INT2 && !asker->wants_int2))
        return SIZE_MAX;
    return state->changes[state->change_count - behind].hash == asker->hash ||
                   PLANTED (CHANGE_TO_ANY_BASE)
               ? behind
               : SIZE_MAX;
}

payload_t *merge_math_join_changes (part_t *part, const chunk_state_t *state, size_t count)
{
    payload_t *changes[KEPT_CHANGES_MAX] = {0};
    for (size_t i = 0; i < count; i++)
        changes[i] = state->changes[state->change_count - count + i].payload;
    return spilling_join (part, changes, count);
}

/*  ---- steps ---------------------------------------------------------------------------------- */

static void take_parameters (chunk_state_t *state, payload_t *parameters, uint64_t version)
{
    payload_release (&state->parameters); /* ranks may still read it */
    state->parameters = parameters;
    state->version = version;
    state->hash = 0;
}

void merge_math_set (part_t *part, merged_chunk_t *chunk, const void *parameters, uint64_t version)
{
    uint8_t *data;
    payload_t *copy = compute_allocate (part, chunk->count * sizeof (float), &data);
    memcpy (data, parameters, copy->size);
    take_parameters (&chunk->state, copy, version);
    part->store.versions++;
}

/*  Replaces the new parameters by those that ranks get from the encoded change. */
static void encode_change (part_t *part, merged_chunk_t *chunk, data_codec_t codec,
                           const float *before, float *after)
{
    chunk_state_t *state = &chunk->state;
    add_to (after, before, chunk->count, -1);
    payload_t *change = encode (part, chunk, codec, after, &state->residual, state->version << 24);
    int rc = codec_decode (codec, change->data, change->size, chunk->count, after);
    assert (rc == 0); /* an encoded payload can be decoded */
    if (PLANTED (RESIDUAL_DROPPED))
        payload_release (&state->residual);
    add_to (after, before, chunk->count, 1);
    keep_change (state, codec, change);
}

static void update (part_t *part, merged_chunk_t *chunk, const merge_step_t *step,
                    const payload_t *mean)
{
    uint8_t *data;
    chunk_state_t *state = &chunk->state;
    update_rule_t rule = compute_rule (&step->update);
    state->moment_arrays = optimizer_state_count (rule.optimizer);
    float *moments = spilling_open (part, &state->moments, state->moment_arrays * chunk->count);
    payload_t *result = compute_allocate (part, state->parameters->size, &data);
    const float *before = (const float *)(const void *)state->parameters->data;
    float *after = (float *)(void *)data;
    int64_t begun_ns = profiler_begin_work (&part->profiler);
    int rc = codec_decode ((data_codec_t)step->codec, mean->data, mean->size, chunk->count, after);
    assert (rc == 0); /* merge_math_fits has checked its size */
    optimizer_step (&rule, state->version - state->first_version + 1, after, before, moments,
                    chunk->count, after);
    profiler_end_work (&part->profiler, WORK_SUMMING, begun_ns);
    if (step->result_codec == CODEC_NONE)
        drop_changes (state, 0);
    else
        encode_change (part, chunk, (data_codec_t)step->result_codec, before, after);
    take_parameters (state, result, state->version + 1);
}

static void store_late (part_t *part, merged_chunk_t *chunk, const merge_step_t *step,
                        const payload_t *mean)
{
    weighted_sum_t *late = &chunk->state.late;
    late->weight += step->weight;
    int rc = codec_add ((data_codec_t)step->codec, mean->data, mean->size, chunk->count,
                        step->weight, spilling_open (part, &late->data, chunk->count));
    assert (rc == 0); /* as above */
}

/*  Payloads of the other codecs are valid if they have the right size. */
static bool is_dense (int codec)
{
    return codec != CODEC_AUTO && codec != CODEC_TOP_K;
}

bool merge_math_fits (const merged_chunk_t *chunk, const merge_step_t *step, const payload_t *mean)
{
    if (step->before != chunk->state.stamp)
        return false;
    return !(step->weight > 0) ||
           (mean && is_dense (step->codec) && is_dense (step->result_codec) &&
            mean->size == codec_bound ((data_codec_t)step->codec, chunk->count));
}

void merge_math_apply (part_t *part, merged_chunk_t *chunk, const merge_step_t *step,
                       const payload_t *mean, uint64_t stamp)
{
    chunk_state_t *state = &chunk->state;
    if (step->weight > 0 && step->round)
        update (part, chunk, step, mean);
    else if (step->weight > 0)
        store_late (part, chunk, step, mean);
    if (step->round && !PLANTED (LATE_COUNTS_AGAIN))
        weighted_sum_free (&state->late);
    if (step->round)
        state->round = chunk->round.closed = step->round;
    merge_round_count (&chunk->round, step->tallies.items, step->tallies.count);
    state->stamp = stamp;
    state->restored = false;
    part->store.versions++;
}
