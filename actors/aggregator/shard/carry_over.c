/*  carry_over - keeps what a shard or a relay has computed through a restart of its worker */
#include "actors/aggregator/shard/carry_over.h"

#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/lates.h"
#include "actors/aggregator/shard/merge_state.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/aggregator/shard/spilling.h"

static uint64_t owner_of (const part_t *part)
{
    return shard_instance (part->job_id, part->index);
}

/*  ---- writing -------------------------------------------------------------------------------- */

static size_t size_of (const payload_t *payload)
{
    return payload ? payload->size : 0;
}

/*  The data of the item is the arrays, one after the other. */
static void put_arrays (part_t *part, const record_t *kind, const void *body,
                        payload_t *const *arrays, size_t count)
{
    payload_t *data = spilling_join (part, arrays, count);
    const record_bytes_t bytes = {data ? data->data : NULL, size_of (data)};
    adoption_put_data (part->args->adoption, kind, body, owner_of (part), &bytes, 1);
    payload_release (&data);
}

static void put (part_t *part, const record_t *kind, const void *body, payload_t *data)
{
    put_arrays (part, kind, body, &data, 1);
}

/*  An update that waits for the second copy counts as done: the optimizer has made its step. */
static void write_round (part_t *part, const place_t *place)
{
    const round_t *round = place->round;
    const uint64_t chunk = store_chunk (&part->store, place);
    if (round->state == ROUND_DONE || round->result) {
        payload_t *arrays[] = {round->result, round->encoded};
        const adopted_result_t item = {.terms = place->step->terms,
                                       .chunk = chunk,
                                       .size = size_of (round->result),
                                       .codec = round->encoded_codec,
                                       .is_change = round->is_change,
                                       .restored = round->restored};
        put_arrays (part, &adopted_result_record, &item, arrays, 2);
    } else if (round->reduced && round->reduced_codec > CODEC_NONE) {
        put (
            part, &adopted_sum_record,
            &(adopted_sum_t){place->step->terms, chunk, part->up.incarnation, round->reduced_codec},
            round->reduced);
    }
}

static void write_slot (part_t *part, const place_t *place, slot_t *slot)
{
    adopted_slot_t item = {.terms = place->step->terms,
                           .chunk = store_chunk (&part->store, place),
                           .state = size_of (slot->arrays[SLOT_STATE]) / sizeof (float),
                           .residual = size_of (slot->arrays[SLOT_RESIDUAL]) / sizeof (float),
                           .sum_residual =
                               size_of (slot->arrays[SLOT_SUM_RESIDUAL]) / sizeof (float),
                           .sum_weight = slot->sum_weight};
    if (!item.state && !item.residual && !item.sum_residual && !slot->tallies.count)
        return;
    item.tallies.items = memory_new ((2 * slot->tallies.count + 1) * sizeof (int64_t));
    for (size_t i = 0; i < slot->tallies.count; i++) {
        item.tallies.items[item.tallies.count++] = (int64_t)slot->tallies.items[i].accepted;
        item.tallies.items[item.tallies.count++] = (int64_t)slot->tallies.items[i].counted;
    }
    put_arrays (part, &adopted_slot_record, &item, slot->arrays, SLOT_ARRAYS);
    free (item.tallies.items);
    for (size_t i = 0; i < slot->lates.count; i++) {
        const late_t *late = &slot->lates.items[i];
        if (late->summand.step > slot_tally (slot, late->member)->counted)
            put (part, &adopted_late_record,
                 &(adopted_late_t){item.terms, item.chunk, late->member, late->summand.step,
                                   late->summand.weight, late->summand.codec},
                 late->summand.payload);
    }
}

static void write_series (part_t *part, series_t *series)
{
    place_t place = {.series = series};
    slot_t *slot;
    for (size_t s = 0; s < series->step_count; s++) {
        place.step = series->steps[s];
        for (place.local = 0; (place.round = step_next_round (place.step, &place.local));
             place.local++)
            write_round (part, &place);
    }
    if (!place.step)
        return;
    for (place.local = 0; (slot = series_next_slot (series, &place.local)); place.local++)
        write_slot (part, &place, slot);
    put (part, &adopted_series_record,
         &(adopted_series_t){place.step->terms, series->forgotten, series->absent, series->since},
         NULL);
}

static void write_merged (part_t *part, const merged_chunk_t *chunk)
{
    adopted_merge_t item = {
        .terms = chunk->tensor->terms, .chunk = chunk->number, .stamp = chunk->state.stamp};
    payload_t *arrays[MERGE_STATE_ARRAYS + 1] = {[MERGE_STATE_ARRAYS] = chunk->mean_residual};
    merge_state_list (chunk, &item.merged, arrays);
    item.mean_residual = size_of (chunk->mean_residual) / sizeof (float);
    put_arrays (part, &adopted_merge_record, &item, arrays, MERGE_STATE_ARRAYS + 1);
    merge_state_free (&item.merged);
}

/*  The next process makes its own arrays while the state exists, and the other shards write theirs at
    the same time. */
bool carry_over_fits (part_t *part)
{
    quota_t *quota = &part->store.quota;
    uint64_t spilled = spill_count_bytes (part->spill);
    return !spilled || !quota->find_spare || quota->find_spare () >= 2 * (quota->bytes + spilled);
}

void carry_over_write (part_t *part, merge_store_t *merged)
{
    const merged_chunk_t *chunk;
    for (merge_cursor_t at = {0}; merged && (chunk = merge_store_next (merged, &at));)
        write_merged (part, chunk);
    STORE_EACH_SERIES (series, &part->store)
        write_series (part, series);
    for (size_t i = 0; i < part->sums.count; i++)
        put (part, &adopted_sum_record, part->sums.items[i]->body, part->sums.items[i]->payload);
    if (!part->fault.code) /* without this item, the others are not read */
        put (part, &adopted_shard_record, &(adopted_shard_t){part->job_id, part->args->generation},
             NULL);
}

/*  ---- reading -------------------------------------------------------------------------------- */

static bool make_place (part_t *part, const round_terms_t *terms, uint64_t chunk,
                        place_t *ret_place)
{
    return !part_check_round (part, terms, chunk) &&
           store_find (&part->store, terms, chunk, true, ret_place, NULL);
}

static void read_result (part_t *part, const adopted_result_t *item, const payload_t *data)
{
    place_t place;
    if (item->size > data->size || !make_place (part, &item->terms, item->chunk, &place) ||
        place.round->state != ROUND_OPEN)
        return;
    if (item->size) {
        uint8_t *bytes;
        place.round->result = compute_allocate (part, item->size, &bytes);
        memcpy (bytes, data->data, item->size);
    }
    place.round->encoded = spilling_new (data->data + item->size, data->size - item->size);
    place.round->encoded_codec = (uint8_t)item->codec;
    place.round->is_change = item->is_change;
    place.round->restored = item->restored;
    store_finish (&part->store, &place);
    spilling_put_results (part, &place);
}

static void read_slot (part_t *part, const adopted_slot_t *item, const payload_t *data)
{
    place_t place;
    const uint8_t *at = data->data;
    if ((item->state + item->residual + item->sum_residual) * sizeof (float) != data->size ||
        !make_place (part, &item->terms, item->chunk, &place))
        return;
    slot_t *slot = series_slot (place.series, place.local);
    store_clear_slot (&part->store, slot);
    slot->arrays[SLOT_STATE] = spilling_take (&at, item->state);
    slot->arrays[SLOT_RESIDUAL] = spilling_take (&at, item->residual);
    slot->arrays[SLOT_SUM_RESIDUAL] = spilling_take (&at, item->sum_residual);
    spilling_put_slot (part, &place);
    slot->sum_weight = item->sum_weight;
    for (size_t i = 0; i + 1 < item->tallies.count; i += 2)
        *slot_tally (slot, i / 2) =
            (tally_t){(uint64_t)item->tallies.items[i], (uint64_t)item->tallies.items[i + 1]};
}

static void read_late (part_t *part, const adopted_late_t *item, const payload_t *data)
{
    place_t place;
    if (!data->size || !make_place (part, &item->terms, item->chunk, &place))
        return;
    summand_t summand = {spilling_new (data->data, data->size), item->weight, item->step,
                         (uint8_t)item->codec, false};
    lates_add (part, series_slot (place.series, place.local), item->member, &summand);
    payload_release (&summand.payload);
}

static void read_series (const part_t *part, const adopted_series_t *item)
{
    series_t *series = store_find_series (&part->store, &item->terms);
    if (!series)
        return;
    series->forgotten = item->forgotten;
    series->absent = item->absent;
    series->since = item->since;
}

static void read_sum (part_t *part, const message_t *item)
{
    payload_t *data = spilling_new (item->payload->data, item->payload->size);
    if (data)
        *array_add (&part->sums) =
            message_new (item->kind, item->body, &data, &item->to, &item->from);
}

static void read_merged (merge_store_t *merged, const adopted_merge_t *item, const payload_t *data)
{
    if (!merged || part_check_round (merged->part, &item->terms, item->chunk) ||
        item->mean_residual * sizeof (float) > data->size)
        return;
    const payload_t state = {.data = data->data,
                             .size = data->size - item->mean_residual * sizeof (float)};
    const uint8_t *rest = state.data + state.size;
    merged_chunk_t *chunk =
        merge_state_read (merged, &item->terms, item->chunk, item->stamp, &item->merged, &state);
    if (!chunk || item->mean_residual != chunk->count)
        return;
    chunk->mean_residual = spilling_take (&rest, chunk->count);
    merge_store_settle (merged, chunk);
}

bool carry_over_read (part_t *part, merge_store_t *merged)
{
    const adoption_t *adoption = part->args->adoption;
    const uint64_t owner = owner_of (part);
    if (!part->args->adopts)
        return false;
    ADOPTION_EACH (item, adoption, adopted_merge, owner)
        read_merged (merged, item->body, item->payload);
    ADOPTION_EACH (item, adoption, adopted_result, owner)
        read_result (part, item->body, item->payload);
    ADOPTION_EACH (item, adoption, adopted_slot, owner)
        read_slot (part, item->body, item->payload);
    ADOPTION_EACH (item, adoption, adopted_late, owner)
        read_late (part, item->body, item->payload);
    ADOPTION_EACH (item, adoption, adopted_series, owner)
        read_series (part, item->body);
    ADOPTION_EACH (item, adoption, adopted_sum, owner)
        read_sum (part, item);
    return true;
}

bool carry_over_reuse_sum (part_t *part, const place_t *place)
{
    for (size_t i = 0; i < part->sums.count; i++) {
        message_t *item = part->sums.items[i];
        const adopted_sum_t *sum = item->body;
        if (sum->chunk != store_chunk (&part->store, place) ||
            sum->incarnation != part->up.incarnation ||
            !record_equal (&round_terms_record, &sum->terms, &place->step->terms))
            continue;
        payload_release (&place->round->reduced);
        place->round->reduced = payload_retain (item->payload);
        place->round->reduced_codec = (uint8_t)sum->codec;
        array_remove_unordered (&part->sums, i);
        message_release (&item);
        return true;
    }
    return false;
}

void carry_over_free (part_t *part)
{
    for (size_t i = 0; i < part->sums.count; i++)
        message_release (&part->sums.items[i]);
    array_free (&part->sums);
}
