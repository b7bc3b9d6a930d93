/*  primary - the copy in use */
#include "actors/aggregator/shard/primary.h"

#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/replication.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdio.h>

/*  So long, a round waits for the other copy. If that has failed, the masters say so much
    earlier. */
enum { COPY_MS = 30000 };
#define WINDOW_BYTES ((size_t)8 << 20)  /* of state on its way */
#define MEAN_SENDER  (UINT64_MAX << 48) /* no relay has this number: see compute_encode_reduced */

/*  ---- the second copy ------------------------------------------------------------------------ */

static bool can_copy (const primary_t *self)
{
    return replication_has_peer (self->part) && self->recovery->state == RECOVERY_READY;
}

/*  A newer version replaces what is on its way. */
static void cancel_chunk (part_t *part, const place_t *place)
{
    uint64_t chunk = store_chunk (&part->store, place);
    for (size_t i = 0; i < part->up.transfers.count; i++) {
        transfer_t *transfer = part->up.transfers.items[i];
        if (transfer && transfer->kind <= REPLICATION_STATE && transfer->push.chunk == chunk &&
            strcmp (transfer->push.terms.tensor, place->series->tensor) == 0)
            uplink_cancel (&part->up, transfer);
    }
}

/*  Sends a version of a chunk: as the gradient that leads to it, or as a whole. */
static void send_version (part_t *part, context_t *ctx, const place_t *place,
                          replication_kind_t kind)
{
    slot_t *slot = series_slot (place->series, place->local);
    if (slot->copying)
        cancel_chunk (part, place);
    slot->copying = true;
    replication_start_chunk (part, ctx, kind, place);
}

/*  Returns what to send of a chunk next. A new copy gets the version before first: if a step is
    half complete, ranks that start read that one. */
static place_t find_next (const place_t *newest)
{
    const slot_t *slot = series_slot (newest->series, newest->local);
    return !slot->copied && !slot->has_base && series_find_base (newest)
               ? series_place (newest->series, newest->step->terms.step - 1, newest->local)
               : *newest;
}

/*  Sends a closed round to the other copy. Returns false if it need not wait for the answer. */
static bool copy_round (const primary_t *self, context_t *ctx, const place_t *place)
{
    if (!can_copy (self))
        return false;
    uint64_t step = place->step->terms.step;
    bool has_base = step && series_slot (place->series, place->local)->copied == step;
    place_t next = find_next (place);
    send_version (self->part, ctx, &next, has_base ? REPLICATION_UPDATE : REPLICATION_STATE);
    return !self->copy_is_silent;
}

/*  Sends the newest versions that the other copy lacks. Returns whether it has all. */
static bool pump_step (part_t *part, context_t *ctx, series_t *series, const step_t *step)
{
    bool complete = true;
    for (size_t local = 0; step_next_round (step, &local); local++) {
        place_t newest = series_newest (series, local);
        if (newest.step != step)
            continue;
        const slot_t *slot = series_slot (series, local);
        bool lacks = slot->copied < step->terms.step + 1;
        complete &= !lacks;
        if (lacks && !slot->copying && part->up.bytes < WINDOW_BYTES) {
            place_t next = find_next (&newest);
            send_version (part, ctx, &next, REPLICATION_STATE);
        }
    }
    return complete;
}

void primary_pump (primary_t *self, context_t *ctx)
{
    bool complete = true;
    if (!can_copy (self))
        return;
    STORE_EACH_SERIES (series, &self->part->store)
    for (size_t s = 0; series->operation == OPERATION_UPDATE && s < series->step_count; s++)
        complete &= pump_step (self->part, ctx, series, series->steps[s]);
    if (!complete || self->copy_is_complete || !merge_copy_promise (self->merges))
        return;
    self->copy_is_complete = true;
    replication_start_complete (self->part, ctx);
}

void primary_forget_copy (primary_t *self)
{
    slot_t *slot;
    uplink_t *up = &self->part->up;
    STORE_EACH_SERIES (series, &self->part->store)
    for (size_t k = 0; (slot = series_next_slot (series, &k)); k++)
        slot->copied = slot->has_base = 0;
    for (size_t i = 0; i < up->transfers.count; i++)
        if (up->transfers.items[i] && up->transfers.items[i]->kind == REPLICATION_COMPLETE)
            uplink_cancel (up, up->transfers.items[i]);
    self->copy_is_complete = self->copy_is_silent = false;
    merge_copy_forget (self->merges);
}

static void offer_results (part_t *part, context_t *ctx, series_t *series)
{
    round_t *round;
    for (size_t s = 0; s < series->step_count; s++)
        for (size_t local = 0; (round = step_next_round (series->steps[s], &local)); local++)
            if (round->state == ROUND_DONE)
                replication_start_chunk (part, ctx, REPLICATION_RESULT,
                                         &(place_t){series, series->steps[s], local, round});
}

void primary_step_down (primary_t *self, context_t *ctx)
{
    slot_t *slot;
    part_t *part = self->part;
    for (size_t i = 0; i < part->up.transfers.count; i++)
        if (part->up.transfers.items[i])
            uplink_cancel (&part->up, part->up.transfers.items[i]);
    STORE_EACH_SERIES (series, &part->store)
    {
        for (size_t k = 0; (slot = series_next_slot (series, &k)); k++)
            slot->copying = false;
        if (series->operation != OPERATION_UPDATE && replication_has_peer (part))
            offer_results (part, ctx, series);
    }
}

/*  ---- results -------------------------------------------------------------------------------- */

/*  The result is what one rank has sent. */
static bool take_broadcast (part_t *part, context_t *ctx, const place_t *place)
{
    payload_t *data = compute_find_data (place);
    if (!data && place->step->terms.count) {
        answer_refuse_round (part, ctx, place->round, NEXUS_NOT_FOUND,
                             "the rank that sends the data has ended without it");
        return false;
    }
    place->round->result = data ? compute_decode (part, place, CODEC_NONE, data, NULL) : NULL;
    return true;
}

/*  With a quorum: notes whose contributions the result contains. */
static void count_members (const part_t *part, const place_t *place)
{
    const round_t *round = place->round;
    for (size_t i = 0; part->view.aggregation.quorum && i < round_size (round); i++) {
        const contribution_t *from = &round->members[i];
        uint64_t step = from->present ? from->own.step : from->late.step;
        tally_t *tally = slot_tally (series_slot (place->series, place->local), i);
        tally->counted = step > tally->counted ? step : tally->counted;
        tally->accepted = step > tally->accepted ? step : tally->accepted;
    }
}

static bool take_reduction (part_t *part, context_t *ctx, const place_t *place)
{
    if (!series_admit_result (place)) {
        char text[300];
        snprintf (text, sizeof (text),
                  "all_reduce %llu of tensor %s: its result is not kept any more, and ranks that "
                  "took part have ended: restart from a newer checkpoint",
                  (unsigned long long)place->step->terms.step,
                  data_tensor_name (&place->step->terms));
        answer_refuse_round (part, ctx, place->round, NEXUS_NOT_FOUND, text);
        return false;
    }
    count_members (part, place);
    compute_reduce (part, place);
    place->round->result = compute_collect (part, place);
    return true;
}

/*  Without the parameters before this step, asks the member that has them. */
static bool take_update (part_t *part, context_t *ctx, const place_t *place)
{
    const round_terms_t *terms = &place->step->terms;
    const payload_t *base = series_find_base (place);
    if (!base) {
        place_t before = series_place (place->series, terms->step - 1, place->local);
        if (before.round && before.round->state != ROUND_DONE)
            answer_want (part, ctx, before.round);
        return false;
    }
    count_members (part, place);
    compute_reduce (part, place);
    /*  If the network to the other copy is slow, both copies apply what the encoded mean decodes to. */
    data_codec_t codec =
        replication_has_peer (part) && part_is_remote (part, &part_peer (part)->address.node)
            ? compute_result_codec (codec_auto_for (&part->encoding, terms))
            : CODEC_NONE;
    if (codec != CODEC_NONE)
        compute_encode_reduced (part, place, codec, MEAN_SENDER);
    place->round->result = compute_update (part, place, base, compute_choose_codec (part, terms));
    return true;
}

/*  Closes a round that is complete. Returns whether its result may go to the members now: parameters
    go to the other copy first. */
static bool close_round (const primary_t *self, context_t *ctx, const place_t *place)
{
    part_t *part = self->part;
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    int64_t now = context_now (ctx);
    round_progress_t progress = round_poll (round, terms, &part->view.aggregation, now);
    if (progress == PROGRESS_GRACE)
        context_after (ctx, round->due_ns - now, PART_TIMER_ROUNDS);
    if (progress != PROGRESS_COMPLETE)
        return false;
    assert (!round_check (round));
    round->closed_ns = now;
    bool is_update = terms->operation == OPERATION_UPDATE;
    if (!(round_is_broadcast (terms) ? take_broadcast
          : is_update                ? take_update
                                     : take_reduction) (part, ctx, place))
        return false;
    round_close (round);
    round->due_ns = now + MS_TO_NS (COPY_MS);
    return !is_update || !copy_round (self, ctx, place) || PLANTED (ANSWER_BEFORE_COPY);
}

void primary_advance (primary_t *self, context_t *ctx, place_t place)
{
    while (place.round && close_round (self, ctx, &place))
        place = answer_finish_round (self->part, ctx, &place);
}

static void finish_closed (primary_t *self, context_t *ctx, const place_t *place)
{
    primary_advance (self, ctx, answer_finish_round (self->part, ctx, place));
}

void primary_take_answer (primary_t *self, context_t *ctx, const transfer_t *transfer,
                          chunk_status_t status)
{
    place_t place;
    if (!replication_find_place (self->part, transfer, &place))
        return;
    uint64_t version = place.step->terms.step;
    place_t next = series_place (place.series, version + 1, place.local);
    slot_t *slot = series_slot (place.series, place.local);
    slot->copying = false;
    slot->has_base = status == CHUNK_DONE && replication_is_old (&place);
    slot->copied = status == CHUNK_DONE && !slot->has_base ? version + 1 : 0;
    if (place.round->state == ROUND_CLOSED && !slot->copied)
        send_version (self->part, ctx, &place, REPLICATION_STATE);
    else if (place.round->state == ROUND_CLOSED)
        finish_closed (self, ctx, &place);
    else if (next.round && next.round->state == ROUND_CLOSED) /* this was the version before it */
        send_version (self->part, ctx, &next, REPLICATION_STATE);
    if (!self->copy_is_complete)
        primary_pump (self, ctx);
}

static void poll_round (void *owner, context_t *ctx, const place_t *place)
{
    primary_t *self = owner;
    part_t *part = self->part;
    bool has_copy = replication_has_peer (part);
    if (place->round->state == ROUND_OPEN) {
        answer_want (part, ctx, place->round);
        primary_advance (self, ctx, *place);
    } else if (!has_copy || self->copy_is_silent || context_now (ctx) >= place->round->due_ns) {
        if (has_copy && !self->copy_is_silent)
            log_warning (context_log (ctx),
                         "the other copy of an aggregator does not answer; continuing without it",
                         LOG_TEXT ("job", part->job_id), LOG_UINT ("shard", part->index));
        self->copy_is_silent = has_copy;
        finish_closed (self, ctx, place);
    } else if (!series_slot (place->series, place->local)->copying) {
        copy_round (self, ctx, place);
    }
}

void primary_poll (primary_t *self, context_t *ctx)
{
    store_visit_open (&self->part->store, context_now (ctx), poll_round, self, ctx);
}
