/*  compute - the result of a round */
#include "actors/aggregator/shard/compute.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/shard/spilling.h"

#include <assert.h>

/*  ---- sizes and checks ----------------------------------------------------------------------- */

static bool is_float (const round_terms_t *terms)
{
    return kernel_accumulator ((data_type_t)terms->type) == TYPE_FLOAT32;
}

/*  Only top_k has to be read for that. */
static bool is_damaged (data_codec_t codec, const payload_t *payload, size_t count)
{
    if (codec != CODEC_TOP_K)
        return payload->size != codec_bound (codec, count);
    float *x = memory_new (count * sizeof (*x) + 1);
    int rc = codec_decode (codec, payload->data, payload->size, count, x);
    free (x);
    return rc < 0;
}

data_type_t compute_contribution_type (const round_terms_t *terms)
{
    data_type_t type = (data_type_t)terms->type;
    return round_is_broadcast (terms) ? type : kernel_accumulator (type);
}

const char *compute_check_payload (const round_terms_t *terms, size_t count, data_codec_t codec,
                                   const payload_t *payload, bool is_result)
{
    data_type_t type = (data_type_t)terms->type;
    bool copied = round_is_broadcast (terms);
    if (!payload)
        return !count || (copied && !is_result) ? NULL : "there is no payload";
    if (codec == CODEC_NONE) {
        size_t size = kernel_size (is_result ? type : compute_contribution_type (terms));
        return payload->size == count * size ? NULL : "the payload has another size than the chunk";
    }
    bool adds = terms->reduction == REDUCTION_SUM || terms->reduction == REDUCTION_MEAN;
    const bool is_first_model = is_result && terms->operation == OPERATION_UPDATE &&
                                (codec == CODEC_BFLOAT16 || codec == CODEC_FLOAT16);
    if ((copied && !is_first_model) || !is_float (terms) ||
        !(adds || terms->operation == OPERATION_UPDATE))
        return "this operation has no encoded payloads";
    return is_damaged (codec, payload, count) ? "the payload is damaged" : NULL;
}

payload_t *compute_allocate (part_t *self, size_t size, uint8_t **ret_data)
{
    payload_t *payload = NULL;
    if (self->args->memory)
        payload = shared_memory_alloc (self->args->memory, self->job_id, size, ret_data);
    return payload ? payload : payload_alloc (size, ret_data);
}

payload_t *compute_find_data (const place_t *place)
{
    const round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    size_t rank = terms->operation == OPERATION_BROADCAST ? (size_t)terms->root : 0;
    size_t member =
        rank < round_size (round) ? round->roster->members[rank].included_by : LEVEL_NONE;
    return member == LEVEL_NONE ? NULL : round->members[member].own.payload;
}

/*  ---- sums ----------------------------------------------------------------------------------- */

/*  What has a payload in a round, in the order of the members. */
typedef struct {
    const summand_t **items;
    size_t count;
    bool encoded; /* at least one of them */
    bool lent;    /* at least one of them can change, because it is in the memory of a rank */
} summands_t;

static void add_summand (summands_t *list, const summand_t *summand)
{
    if (!summand->payload)
        return;
    list->items[list->count++] = summand;
    list->encoded |= summand->codec != CODEC_NONE;
    list->lent |= summand->is_lent;
}

/*  After a takeover, a rank may send a gradient in time that was late at the other copy. */
static bool is_open_late (const round_t *round, slot_t *slot, const late_t *late)
{
    const contribution_t *own =
        late->member < round_size (round) ? &round->members[late->member] : NULL;
    return late->summand.step > slot_tally (slot, late->member)->counted &&
           !(own && own->present && own->own.step == late->summand.step);
}

/*  Also sets the weight of the round. */
static summands_t list_summands (part_t *self, const place_t *place)
{
    round_t *round = place->round;
    slot_t *slot = self->store.lates ? series_slot (place->series, place->local) : NULL;
    size_t lates = slot ? slot->lates.count : 0;
    array_extend (&self->summands, round_size (round) + lates);
    summands_t list = {.items = self->summands.items};
    round->weight = 0;
    for (size_t i = 0; i < round_size (round); i++) {
        add_summand (&list, &round->members[i].own);
        round->weight += round->members[i].own.weight;
    }
    for (size_t i = 0; i < lates; i++) {
        if (!is_open_late (round, slot, &slot->lates.items[i]))
            continue;
        add_summand (&list, &slot->lates.items[i].summand);
        round->weight += slot->lates.items[i].summand.weight;
    }
    return list;
}

/*  Adds one after the other, because some have to be decoded. A rank can damage a payload in shared
    memory after the check. Then it counts as zeros. */
static void add_encoded (const summands_t *list, size_t count, float *sum)
{
    memset (sum, 0, count * sizeof (*sum));
    for (size_t i = 0; i < list->count; i++)
        (void)codec_add ((data_codec_t)list->items[i]->codec, list->items[i]->payload->data,
                         list->items[i]->payload->size, count, 1, sum);
}

static void add_plain (part_t *self, const summands_t *list, data_type_t type,
                       data_reduction_t reduction, size_t count, void *sum)
{
    array_extend (&self->buffers, list->count);
    for (size_t i = 0; i < list->count; i++)
        self->buffers.items[i] = list->items[i]->payload->data;
    kernel_reduce (type, reduction, self->buffers.items, NULL, list->count, count, sum);
}

/*  A combined sum travels on as the rank has encoded it. */
static void forward (round_t *round, const summand_t *sum)
{
    uint8_t *data;
    if (sum->is_lent) {
        round->reduced = payload_alloc (sum->payload->size, &data);
        memcpy (data, sum->payload->data, sum->payload->size);
    } else {
        round->reduced = payload_retain (sum->payload);
    }
    round->reduced_codec = sum->codec;
}

void compute_reduce (part_t *self, const place_t *place)
{
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    bool update = terms->operation == OPERATION_UPDATE, complete = round->roster->has_all_ranks;
    data_type_t type = kernel_accumulator ((data_type_t)terms->type);
    data_reduction_t reduction = update ? REDUCTION_MEAN : (data_reduction_t)terms->reduction;
    size_t count = store_elements (&self->store, place), size = count * kernel_size (type);
    summands_t list = list_summands (self, place);
    bool divides = reduction == REDUCTION_MEAN && complete && round->weight > 0;
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    uint8_t *data = NULL;
    round->reduced_codec = CODEC_NONE;
    if (round->combined && list.encoded && !divides) {
        forward (round, list.items[0]);
    } else if (list.count == 1 && !list.encoded && !list.lent && !(divides && round->weight != 1) &&
               (update || compute_choose_codec (self, terms, false) == CODEC_NONE)) {
        round->reduced = payload_retain (list.items[0]->payload);
    } else {
        round->reduced = update || !complete ? payload_alloc (size, &data)
                                             : compute_allocate (self, size, &data);
        if (list.encoded || !list.count)
            add_encoded (&list, count, (float *)(void *)data);
        else
            add_plain (self, &list, type, reduction, count, data);
        if (divides)
            kernel_divide (type, data, round->weight, count);
    }
    profiler_end_work (&self->profiler, WORK_SUMMING, begun_ns);
    if (divides)
        round->weight = 1;
}

/*  ---- results -------------------------------------------------------------------------------- */

data_codec_t compute_remote_codec (part_t *self, const round_terms_t *terms, bool wants_int2)
{
    const bool is_merge =
        terms->operation == OPERATION_UPDATE && terms->type == TYPE_FLOAT32 && terms->step;
    return wants_int2 && is_merge ? CODEC_INT2 : codec_auto_for (&self->encoding, terms);
}

data_codec_t compute_choose_codec (part_t *self, const round_terms_t *terms, bool wants_int2)
{
    size_t index = level_copy_in_use (&self->view, self->number);
    bool together = true;
    for (size_t i = 0; together && i < self->view.members.count; i++)
        together &= record_key_equal (&self->view.members.items[i].node,
                                      &self->view.shards.items[index].node);
    return together ? CODEC_NONE : compute_remote_codec (self, terms, wants_int2);
}

/*  Encodes x, and stores in the residual what that loses. sender: see compute_encode_reduced; 0 for
    results. */
static payload_t *encode (part_t *self, const place_t *place, data_codec_t codec, const float *x,
                          float *residual, uint64_t sender)
{
    uint8_t *data;
    size_t count = store_elements (&self->store, place);
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    uint64_t chunk = store_chunk (&self->store, place);
    payload_t *encoded = payload_alloc (codec_bound (codec, count), &data);
    encoded->size = codec_encode (codec, x, residual, count,
                                  place->step->terms.step << 24 ^ chunk ^ sender, data);
    profiler_end_work (&self->profiler, WORK_ENCODING, begun_ns);
    return encoded;
}

void compute_encode_reduced (part_t *self, const place_t *place, data_codec_t codec,
                             uint64_t sender)
{
    round_t *round = place->round;
    slot_t *slot = series_slot (place->series, place->local);
    size_t count = store_elements (&self->store, place);
    float *residual = spilling_open (self, &slot->arrays[SLOT_SUM_RESIDUAL], count);
    codec_scale_residual (
        residual, count,
        codec_residual_factor (&place->step->terms, slot->sum_weight, round->weight));
    slot->sum_weight = round->weight;
    payload_t *encoded = encode (
        self, place, codec, (const float *)(const void *)round->reduced->data, residual, sender);
    spilling_put_slot (self, place);
    payload_release (&round->reduced);
    round->reduced = encoded;
    round->reduced_codec = (uint8_t)codec;
}

data_codec_t compute_result_codec (data_codec_t codec)
{
    return codec == CODEC_TOP_K ? CODEC_INT4 : codec;
}

/*  Encodes x for other workers, and replaces it by what they decode: all ranks must get the same
    bits. */
static void encode_result (part_t *self, const place_t *place, data_codec_t codec, float *x,
                           size_t count)
{
    round_t *round = place->round;
    slot_t *slot = series_slot (place->series, place->local);
    codec = compute_result_codec (codec);
    round->encoded = encode (self, place, codec, x,
                             spilling_open (self, &slot->arrays[SLOT_RESIDUAL], count), 0);
    spilling_put_slot (self, place);
    round->encoded_codec = (uint8_t)codec;
    int rc = codec_decode (codec, round->encoded->data, round->encoded->size, count, x);
    assert (rc == 0); /* an encoded payload can be decoded */
}

payload_t *compute_collect (part_t *self, const place_t *place)
{
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    data_codec_t codec = compute_choose_codec (self, terms, false);
    size_t count = store_elements (&self->store, place);
    payload_t *reduced = round->reduced;
    round->reduced = NULL;
    if (codec != CODEC_NONE)
        encode_result (self, place, codec, (float *)(uintptr_t)reduced->data, count);
    data_type_t type = (data_type_t)terms->type;
    if (kernel_accumulator (type) == type)
        return reduced;
    uint8_t *data;
    payload_t *narrow = compute_allocate (self, count * kernel_size (type), &data);
    kernel_narrow (type, reduced->data, count, data);
    payload_release (&reduced);
    return narrow;
}

update_rule_t compute_rule (const update_terms_t *terms)
{
    return (update_rule_t){.optimizer = (optimizer_t)terms->optimizer,
                           .learning_rate = (float)terms->learning_rate,
                           .momentum = (float)terms->momentum,
                           .weight_decay = (float)terms->weight_decay,
                           .beta2 = (float)terms->beta2,
                           .epsilon = (float)terms->epsilon};
}

/*  Returns the mean gradient if it is encoded, else NULL. */
static float *decode_reduced (const round_t *round, size_t count)
{
    if (round->reduced_codec <= CODEC_NONE)
        return NULL;
    float *gradient = memory_new (count * sizeof (*gradient));
    int rc = codec_decode ((data_codec_t)round->reduced_codec, round->reduced->data,
                           round->reduced->size, count, gradient);
    assert (rc == 0); /* it was checked when it arrived */
    return gradient;
}

/*  Replaces the new parameters by those that ranks get from the encoded change. */
static void encode_change (part_t *self, const place_t *place, data_codec_t codec,
                           const float *before, float *after)
{
    size_t count = store_elements (&self->store, place);
    for (size_t i = 0; i < count; i++)
        after[i] -= before[i];
    encode_result (self, place, codec, after, count);
    place->round->is_change = true;
    for (size_t i = 0; i < count; i++)
        after[i] += before[i];
}

payload_t *compute_update (part_t *self, const place_t *place, payload_t *base, data_codec_t codec)
{
    uint8_t *data;
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    size_t count = store_elements (&self->store, place);
    slot_t *slot = series_slot (place->series, place->local);
    size_t floats = count * optimizer_state_count ((optimizer_t)terms->update.optimizer);
    float *state = spilling_open (self, &slot->arrays[SLOT_STATE], floats);
    payload_t *parameters = spilling_load (self, base);
    update_rule_t rule = compute_rule (&terms->update);
    const float *before = (const float *)(const void *)parameters->data;
    float *gradient = decode_reduced (round, count);
    payload_t *result = compute_allocate (self, count * sizeof (float), &data);
    float *after = (float *)(void *)data;
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    optimizer_step (&rule, terms->step,
                    gradient ? gradient : (const float *)(const void *)round->reduced->data, before,
                    state, count, after);
    free (gradient);
    profiler_end_work (&self->profiler, WORK_SUMMING, begun_ns);
    spilling_put_slot (self, place);
    if (codec != CODEC_NONE)
        encode_change (self, place, codec, before, after);
    payload_release (&parameters);
    return result;
}

/*  Returns whether a rank of this machine can read the payload where it is. */
static bool is_shared (const part_t *self, const payload_t *payload)
{
    for (size_t i = 0; i < self->roster->ranks; i++)
        if (self->roster->members[i].exists &&
            shared_memory_place (self->args->memory, &self->roster->members[i].key, payload))
            return true;
    return false;
}

static payload_t *decode (part_t *self, const place_t *place, data_codec_t codec,
                          payload_t *payload, const payload_t *base)
{
    uint8_t *data;
    const round_terms_t *terms = &place->step->terms;
    data_type_t type = (data_type_t)terms->type;
    size_t count = store_elements (&self->store, place), size = count * kernel_size (type);
    if (codec == CODEC_NONE && payload->size != size)
        return NULL;
    if (codec == CODEC_NONE && (!self->args->memory || is_shared (self, payload)))
        return payload_retain (payload);
    payload_t *result = compute_allocate (self, size, &data);
    if (codec == CODEC_NONE) {
        memcpy (data, payload->data, size);
        return result;
    }
    float *x = (float *)(void *)data;
    if (type != TYPE_FLOAT32 || codec_decode (codec, payload->data, payload->size, count, x) < 0) {
        payload_release (&result);
        return NULL;
    }
    const float *before = base ? (const float *)(const void *)base->data : NULL;
    for (size_t i = 0; before && i < count; i++)
        x[i] += before[i];
    return result;
}

payload_t *compute_decode (part_t *self, const place_t *place, data_codec_t codec,
                           payload_t *payload, const payload_t *base)
{
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    payload_t *result = decode (self, place, codec, payload, base);
    profiler_end_work (&self->profiler, WORK_DECODING, begun_ns);
    return result;
}
