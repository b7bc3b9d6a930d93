/*  standby - the second copy: it applies what the copy in use sends */
#include "actors/aggregator/shard/standby.h"

#include "actors/aggregator/kernels/optimizer.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/lates.h"
#include "runtime/planted.h"
#include "actors/aggregator/shard/spilling.h"

/*  Returns the newest result of a chunk if it has at least the version of the terms; else none. */
static place_t find_as_new (const part_t *self, const round_terms_t *terms, uint64_t chunk)
{
    place_t newest = series_newest (store_find_series (&self->store, terms),
                                    (size_t)(chunk / self->store.args.parts));
    return newest.round && newest.step->terms.step >= terms->step ? newest : (place_t){0};
}

chunk_status_t standby_take_probe (const part_t *self, const replica_probe_t *probe)
{
    return find_as_new (self, &probe->terms, probe->chunk).round ? CHUNK_DONE : CHUNK_WANTED;
}

/*  Returns whether this copy lacks a version. A newer one from disk does not count: then the ranks
    have started again (recovery.h). */
static bool make_way (part_t *self, const round_terms_t *terms, uint64_t chunk)
{
    place_t newest = find_as_new (self, terms, chunk);
    if (!newest.round)
        return true;
    if (!newest.round->restored || newest.step->terms.step == terms->step)
        return false;
    store_drop_restored (&self->store, newest.series, newest.local);
    return true;
}

/*  If it is not known which contributions are in a result, none up to its step may count later,
    because it might count twice. */
static void set_tallies (const place_t *place, const record_ints_t *counted)
{
    uint64_t step = place->step->terms.step;
    size_t known = PLANTED (COPY_COUNTS_ALL) ? 0 : counted->count;
    slot_t *slot = series_slot (place->series, place->local);
    slot->tallies.count = 0;
    for (size_t i = 0; i < (known ? known : place->step->ranks); i++) {
        uint64_t last = known ? (uint64_t)counted->items[i] : step;
        last = last < step ? last : step;
        *slot_tally (slot, i) = (tally_t){last, last};
    }
    for (size_t i = 0; i < slot->lates.count; i++) {
        const late_t *late = &slot->lates.items[i];
        tally_t *tally = slot_tally (slot, late->member);
        tally->accepted =
            late->summand.step > tally->accepted ? late->summand.step : tally->accepted;
    }
}

static void finish (part_t *self, context_t *ctx, const place_t *place,
                    const record_ints_t *counted)
{
    if (self->view.aggregation.quorum)
        set_tallies (place, counted);
    lates_finish_round (self, ctx, place);
}

chunk_status_t standby_take_late (part_t *self, const replica_late_t *late, payload_t *gradient)
{
    round_terms_t name = {.operation = OPERATION_UPDATE, .tensor = late->tensor};
    place_t newest = series_newest (store_find_series (&self->store, &name),
                                    (size_t)(late->chunk / self->store.args.parts));
    if (!newest.round)
        return CHUNK_MISSING;
    slot_t *slot = series_slot (newest.series, newest.local);
    if (lates_find (slot, late->member, late->step))
        return CHUNK_DONE;
    if (!gradient)
        return CHUNK_WANTED;
    round_terms_t terms = newest.step->terms;
    terms.step = late->step;
    summand_t summand = {gradient, late->weight, late->step, (uint8_t)late->codec, false};
    return !compute_check_payload (&terms, store_elements (&self->store, &newest),
                                   (data_codec_t)late->codec, gradient, false) &&
                   lates_add (self, slot, late->member, &summand)
               ? CHUNK_DONE
               : CHUNK_MISSING;
}

chunk_status_t standby_take_update (part_t *self, context_t *ctx, const replica_update_t *update,
                                    payload_t *gradient)
{
    place_t place;
    data_codec_t codec = (data_codec_t)update->codec;
    if (!make_way (self, &update->terms, update->chunk))
        return CHUNK_DONE;
    if (!gradient || !store_find (&self->store, &update->terms, update->chunk, true, &place, NULL))
        return CHUNK_MISSING;
    payload_t *base = series_find_base (&place);
    size_t count = store_elements (&self->store, &place);
    if (place.round->state != ROUND_OPEN || !base || base->size != count * sizeof (float) ||
        compute_check_payload (&place.step->terms, count, codec, gradient, false))
        return CHUNK_MISSING;
    place.round->reduced = payload_retain (gradient);
    place.round->reduced_codec = (uint8_t)codec;
    place.round->result = compute_update (self, &place, base, (data_codec_t)update->result_codec);
    finish (self, ctx, &place, &update->counted);
    return CHUNK_DONE;
}

bool standby_load_state (part_t *self, context_t *ctx, const replica_state_t *state,
                         const payload_t *payload)
{
    place_t place;
    uint8_t *data;
    if (!store_find (&self->store, &state->terms, state->chunk, true, &place, NULL) ||
        place.round->state == ROUND_DONE)
        return false;
    size_t count = store_elements (&self->store, &place), size = count * sizeof (float);
    size_t states = optimizer_state_count ((optimizer_t)state->terms.update.optimizer);
    size_t arrays = payload && size ? payload->size / size : 0;
    if (!arrays || payload->size % size ||
        (arrays > 1 && arrays != 1 + states && arrays != 2 + states))
        return false;
    slot_t *slot = series_slot (place.series, place.local);
    store_clear_slot (&self->store, slot);
    if (arrays > 1)
        slot->arrays[SLOT_STATE] = spilling_new (payload->data + size, size * states);
    if (arrays == 2 + states)
        slot->arrays[SLOT_RESIDUAL] = spilling_new (payload->data + size * (1 + states), size);
    spilling_put_slot (self, &place);
    /*  This shard may have closed the round when it was in use. */
    payload_release (&place.round->result);
    payload_release (&place.round->encoded);
    place.round->result = compute_allocate (self, size, &data);
    place.round->restored = state->restored;
    memcpy (data, payload->data, size);
    finish (self, ctx, &place, &state->counted);
    return true;
}

chunk_status_t standby_take_state (part_t *self, context_t *ctx, const replica_state_t *state,
                                   const payload_t *payload)
{
    return !make_way (self, &state->terms, state->chunk) ||
                   standby_load_state (self, ctx, state, payload)
               ? CHUNK_DONE
               : CHUNK_MISSING;
}
