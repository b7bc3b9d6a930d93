/*  shard_copy - keeps the other copy up to date

    The shard in use sends its copy the mean gradient of each update. The copy applies it, and so
    computes the same parameters and the same state of the optimizer. A copy that lacks the version
    before gets the whole state of the chunk instead.

    Results of other operations are not copied. Members that still lack one get it from other
    members, or, if the copies change their roles, from the shard that was in use before. */
#include "actors/aggregator/shard/shard_private.h"

#include "runtime/planted.h"

#include "actors/aggregator/kernels/optimizer.h"

#define WINDOW_BYTES ((size_t)8 << 20)  /* of state on its way */
#define MEAN_SENDER  (UINT64_MAX << 48) /* no relay has this number: see shard_encode_reduced */

/*  ---- the shard in use ----------------------------------------------------------------------- */

/*  Tells the other copy, which is in use now, which results it may get from here. */
static void offer_results (shard_actor_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->series.count; i++) {
        series_t *series = self->series.items[i];
        for (size_t s = 0; s < series->step_count && series->operation != OPERATION_UPDATE; s++) {
            const round_t *round;
            for (size_t local = 0; (round = step_next_round (series->steps[s], &local)); local++) {
                chunk_push_t push = {.terms = series->steps[s]->terms,
                                     .chunk = local * self->parts + self->part,
                                     .mode = PUSH_HOLD};
                if (round->state == ROUND_DONE)
                    uplink_send (&self->up, ctx, 0, &push, series->steps[s], 0);
            }
        }
    }
}

/*  The other copy is in use now: what it computes counts. */
static void stop_copying (shard_actor_t *self)
{
    for (size_t i = 0; i < self->up.transfers.count; i++)
        if (self->up.transfers.items[i])
            uplink_cancel (&self->up, self->up.transfers.items[i]);
    self->claims = false;
    slot_t *slot;
    for (size_t i = 0; i < self->series.count; i++)
        for (size_t k = 0; (slot = series_next_slot (self->series.items[i], &k)); k++)
            slot->copying = false;
}

void copy_set_view (shard_actor_t *self, context_t *ctx)
{
    size_t other = level_other_copy (&self->view, self->index);
    const group_shard_t *copy = &self->view.shards.items[other];
    shard_address_t address = {.node = copy->node,
                               .instance = shard_instance (self->job_id, other),
                               .shard = other,
                               .generation = copy->generation,
                               .ready = other != self->index && !record_key_is_zero (&copy->node)};
    shard_set_peer (self, ctx, &address, address.ready ? copy->endpoint : NULL);
    bool before = self->in_use;
    self->in_use = level_copy_in_use (&self->view, self->index % self->parts) == self->index;
    if (!before || self->in_use)
        return;
    stop_copying (self);
    if (address.ready)
        offer_results (self, ctx);
}

bool copy_exists (const shard_actor_t *self)
{
    return self->up.peers.count && self->up.peers.items[0].address.ready;
}

static bool is_about_chunk (const transfer_t *transfer)
{
    return transfer->push.mode != PUSH_COMPLETE && transfer->push.mode != PUSH_CLAIM;
}

/*  A newer version replaces what is on its way. */
static void cancel_chunk (shard_actor_t *self, const place_t *place)
{
    uint64_t chunk = place->local * self->parts + self->part;
    for (size_t i = 0; i < self->up.transfers.count; i++) {
        transfer_t *transfer = self->up.transfers.items[i];
        if (transfer && is_about_chunk (transfer) && transfer->push.chunk == chunk &&
            strcmp (transfer->push.terms.tensor, place->series->tensor) == 0)
            uplink_cancel (&self->up, transfer);
    }
}

/*  Sends the newest version of a chunk: as the gradient that leads to it, or as a whole. */
static void send_version (shard_actor_t *self, context_t *ctx, const place_t *place,
                          push_mode_t mode)
{
    const round_t *round = place->round;
    slot_t *slot = series_slot (place->series, place->local);
    chunk_push_t push = {.terms = place->step->terms,
                         .chunk = place->local * self->parts + self->part,
                         .mode = (int)mode,
                         .result_codec = round->encoded ? round->encoded_codec : CODEC_NONE};
    if (slot->copying)
        cancel_chunk (self, place);
    slot->copying = true;
    uplink_send (&self->up, ctx, 0, &push, place->step, round->result ? round->result->size : 0);
}

void copy_encode_round (shard_actor_t *self, const context_t *ctx, const place_t *place)
{
    if (!copy_exists (self) ||
        record_key_equal (&self->up.peers.items[0].address.node, context_node (ctx)))
        return;
    data_codec_t codec = shard_result_codec (codec_auto_for (&self->encoding, &place->step->terms));
    if (codec != CODEC_NONE)
        shard_encode_reduced (self, place, codec, MEAN_SENDER);
}

/*  Returns what to send of a chunk next. A new copy gets the version before first: if a step is
    half complete, ranks that start read that one. */
static place_t find_next (const place_t *newest)
{
    const slot_t *slot = series_slot (newest->series, newest->local);
    uint64_t version = newest->step->terms.step;
    step_t *step = version && !slot->copied && !slot->has_base && series_find_base (newest)
                       ? series_find_step (newest->series, version - 1)
                       : NULL;
    return step ? (place_t){newest->series, step, newest->local,
                            step_find_round (step, newest->local)}
                : *newest;
}

bool copy_send_round (shard_actor_t *self, context_t *ctx, const place_t *place)
{
    const slot_t *slot = series_slot (place->series, place->local);
    if (!copy_exists (self) || !self->in_use || !self->ready)
        return false;
    uint64_t step = place->step->terms.step;
    place_t next = find_next (place);
    send_version (self, ctx, &next, step && slot->copied == step ? PUSH_MIRROR : PUSH_STATE);
    return !self->copy_is_silent;
}

/*  Sends the newest versions that the other copy lacks. Returns whether it has all. */
static bool pump_step (shard_actor_t *self, context_t *ctx, series_t *series, step_t *step)
{
    bool complete = true;
    round_t *round;
    for (size_t local = 0; (round = step_next_round (step, &local)); local++) {
        place_t newest;
        if (round->state != ROUND_DONE || !series_find_newest (series, local, &newest) ||
            newest.step != step)
            continue;
        const slot_t *slot = series_slot (series, local);
        bool lacks = slot->copied < step->terms.step + 1;
        complete &= !lacks;
        if (lacks && !slot->copying && self->up.bytes < WINDOW_BYTES) {
            place_t next = find_next (&newest);
            send_version (self, ctx, &next, PUSH_STATE);
        }
    }
    return complete;
}

void copy_pump (shard_actor_t *self, context_t *ctx)
{
    bool complete = true;
    if (!copy_exists (self) || !self->in_use || !self->ready)
        return;
    for (size_t i = 0; i < self->series.count; i++) {
        series_t *series = self->series.items[i];
        for (size_t s = 0; s < series->step_count && series->operation == OPERATION_UPDATE; s++)
            complete &= pump_step (self, ctx, series, series->steps[s]);
    }
    if (!complete || self->copy_is_complete)
        return;
    self->copy_is_complete = true;
    chunk_push_t push = {.terms = {.tensor = ""}, .mode = PUSH_COMPLETE};
    uplink_send (&self->up, ctx, 0, &push, NULL, 0);
}

/*  Finds the next version of a chunk if it is computed, but waits for the other copy. */
static bool find_waiting (const place_t *place, place_t *ret_next)
{
    step_t *step = series_find_step (place->series, place->step->terms.step + 1);
    round_t *round = step ? step_find_round (step, place->local) : NULL;
    *ret_next = (place_t){place->series, step, place->local, round};
    return round && round->state == ROUND_CLOSED;
}

/*  Returns whether the state of the optimizer belongs to a newer version. */
static bool is_old (const place_t *place)
{
    place_t newest;
    return find_waiting (place, &newest) ||
           (series_find_newest (place->series, place->local, &newest) &&
            newest.step->terms.step > place->step->terms.step);
}

/*  Returns the parameters, the state of the optimizer and the residual, one after the other; of an
    older version only the parameters. */
static payload_t *load_state (const place_t *place)
{
    uint8_t *data;
    payload_t *parameters = place->round->result;
    if (is_old (place) || PLANTED (OPTIMIZER_FORGOTTEN))
        return payload_retain (parameters);
    const slot_t *slot = series_slot (place->series, place->local);
    size_t state = slot->state_count * sizeof (float);
    size_t residual = slot->residual ? slot->residual_count * sizeof (float) : 0;
    payload_t *payload = payload_alloc (parameters->size + state + residual, &data);
    memcpy (data, parameters->data, parameters->size);
    if (state)
        memcpy (data + parameters->size, slot->state, state);
    if (residual)
        memcpy (data + parameters->size + state, slot->residual, residual);
    return payload;
}

static bool find_place (shard_actor_t *self, const transfer_t *transfer, place_t *ret_place)
{
    return is_about_chunk (transfer) &&
           shard_find (self, &transfer->push.terms, transfer->push.chunk, false, ret_place, NULL);
}

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    place_t place;
    payload_t *payload = NULL;
    shard_actor_t *self = owner;
    if (!find_place (self, transfer, &place))
        return NULL;
    if (transfer->push.mode == PUSH_HOLD)
        payload = place.round->result ? payload_retain (place.round->result) : NULL;
    else if (transfer->push.mode == PUSH_MIRROR) {
        payload = place.round->reduced ? payload_retain (place.round->reduced) : NULL;
        push->codec = place.round->reduced_codec ? place.round->reduced_codec : CODEC_NONE;
    } else if (place.round->result)
        payload = load_state (&place);
    push->restored = transfer->push.mode == PUSH_STATE && place.round->restored;
    if (payload)
        shard_count_traffic (self, ctx, &self->up.peers.items[0].address.node,
                             (data_codec_t)push->codec, payload->size, 0);
    return payload;
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    (void)payload;
    place_t place, next;
    shard_actor_t *self = owner;
    self->copy_is_silent = false;
    if (transfer->push.mode == PUSH_CLAIM && result->status == CHUNK_DONE)
        shard_become_ready (self, ctx);
    if (transfer->push.mode == PUSH_HOLD || !find_place (self, transfer, &place))
        return;
    slot_t *slot = series_slot (place.series, place.local);
    slot->copying = false;
    slot->has_base = result->status == CHUNK_DONE && is_old (&place);
    slot->copied =
        result->status == CHUNK_DONE && !slot->has_base ? transfer->push.terms.step + 1 : 0;
    if (place.round->state == ROUND_CLOSED && !slot->copied)
        send_version (self, ctx, &place, PUSH_STATE);
    else if (place.round->state == ROUND_CLOSED)
        shard_finish_closed (self, ctx, &place);
    else if (find_waiting (&place, &next)) /* this was the version before it */
        send_version (self, ctx, &next, PUSH_STATE);
    if (!self->copy_is_complete)
        copy_pump (self, ctx);
}

static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)peer;
    shard_actor_t *self = owner;
    slot_t *slot;
    for (size_t i = 0; i < self->series.count; i++)
        for (size_t k = 0; (slot = series_next_slot (self->series.items[i], &k)); k++)
            slot->copied = slot->has_base = 0;
    for (size_t i = 0; i < self->up.transfers.count; i++) /* the new copy has nothing yet */
        if (self->up.transfers.items[i] && self->up.transfers.items[i]->push.mode == PUSH_COMPLETE)
            uplink_cancel (&self->up, self->up.transfers.items[i]);
    self->copy_is_complete = self->copy_is_silent = self->claims = false;
    copy_pump (self, ctx);
}

static void outdated (void *owner, context_t *ctx)
{
    (void)owner;
    (void)ctx; /* the aggregator sends each new view by itself */
}

const uplink_events_t copy_events = {load, ended, NULL, replaced, outdated};

/*  ---- the copy ------------------------------------------------------------------------------- */

/*  This copy cannot know which contributions are in the result, so no earlier ones may count. */
static void finish_copied (shard_actor_t *self, context_t *ctx, const place_t *place,
                           payload_t *result)
{
    for (size_t i = 0; i < self->world; i++)
        series_count (self, place->series, place->local, i, place->step->terms.step);
    shard_finish (self, ctx, place, result);
}

/*  Applies the mean gradient of a round. Returns false if the version before is missing. */
static bool apply_gradient (shard_actor_t *self, context_t *ctx, const message_t *message,
                            const chunk_push_t *push, const place_t *place)
{
    step_t *before = series_find_step (place->series, push->terms.step - 1);
    const round_t *base = before ? step_find_round (before, place->local) : NULL;
    size_t count = shard_count (self, place);
    data_codec_t codec = (data_codec_t)push->codec;
    if (place->round->state != ROUND_OPEN || !base || base->state != ROUND_DONE || !base->result ||
        base->result->size != count * sizeof (float) || !message->payload ||
        shard_check_payload (&push->terms, count, codec, message->payload, false))
        return false;
    payload_release (&place->round->reduced);
    place->round->reduced = payload_retain (message->payload);
    place->round->reduced_codec = (uint8_t)codec;
    payload_t *result = shard_update (self, place, base->result, (data_codec_t)push->result_codec);
    finish_copied (self, ctx, place, result);
    return true;
}

static float *copy_floats (const uint8_t *data, size_t floats)
{
    float *copy = memory_new (floats * sizeof (float));
    memcpy (copy, data, floats * sizeof (float));
    return copy;
}

bool copy_take_state (shard_actor_t *self, context_t *ctx, const round_terms_t *terms,
                      const payload_t *payload, const place_t *place)
{
    size_t count = shard_count (self, place), size = count * sizeof (float);
    size_t states = optimizer_state_count ((optimizer_t)terms->update.optimizer);
    size_t arrays = payload && size ? payload->size / size : 0;
    if (!arrays || payload->size % size ||
        (arrays > 1 && arrays != 1 + states && arrays != 2 + states))
        return false;
    /*  This shard may have closed the round when it was in use. */
    round_t *round = place->round;
    payload_release (&round->reduced);
    payload_release (&round->result);
    payload_release (&round->encoded);
    slot_t *slot = series_slot (place->series, place->local);
    slot_free_floats (slot);
    *slot = (slot_t){.state_count = arrays > 1 ? count * states : 0, .counted = slot->counted};
    if (arrays > 1)
        slot->state = copy_floats (payload->data + size, slot->state_count);
    if (arrays == 2 + states) {
        slot->residual = copy_floats (payload->data + size * (1 + states), count);
        slot->residual_count = count;
    }
    uint8_t *data;
    payload_t *parameters = shard_allocate (self, size, &data);
    memcpy (data, payload->data, size);
    finish_copied (self, ctx, place, parameters);
    return true;
}

void copy_receive (shard_actor_t *self, context_t *ctx, const message_t *message,
                   const chunk_push_t *push)
{
    place_t place, newest = {0};
    if (push->mode == PUSH_CLAIM) {
        saved_take_claim (self, ctx, message, push);
        return;
    }
    if (!self->ready)
        saved_drop (self);
    if (push->mode == PUSH_COMPLETE) {
        shard_become_ready (self, ctx);
        shard_answer (self, ctx, message, push, CHUNK_DONE, NULL);
        return;
    }
    if (push->mode == PUSH_HOLD || push->mode == PUSH_RESULT) {
        shard_take_from_copy (self, ctx, message, push);
        return;
    }
    series_t *series = shard_find_series (self, &push->terms);
    if (series)
        series_find_newest (series, (size_t)(push->chunk / self->parts), &newest);
    bool done = newest.round && newest.step->terms.step >= push->terms.step;
    if (push->mode == PUSH_COPIED) {
        shard_answer (self, ctx, message, push, done ? CHUNK_DONE : CHUNK_WANTED, NULL);
        return;
    }
    if (done && newest.round->restored && push->terms.step < newest.step->terms.step) {
        /*  The ranks have started again (shard_saved.c). */
        series_drop_restored (self, series, newest.local);
        done = false;
    }
    if (!done && shard_find (self, &push->terms, push->chunk, true, &place, NULL)) {
        place.round->restored = push->restored;
        done = push->mode == PUSH_MIRROR
                   ? apply_gradient (self, ctx, message, push, &place)
                   : copy_take_state (self, ctx, &push->terms, message->payload, &place);
        if (!done) /* else the place is not valid any more */
            place.round->restored = false;
    }
    shard_answer (self, ctx, message, push, done ? CHUNK_DONE : CHUNK_MISSING, NULL);
}
