/*  primary - the copy in use */
#include "actors/aggregator/shard/primary.h"

#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/lates.h"
#include "actors/aggregator/shard/replication.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdio.h>

/*  So long, a round waits for another copy that answers nothing. If that has failed, the masters say
    so much earlier. */
enum { COPY_MS = 30000 };
#define WINDOW_BYTES ((size_t)8 << 20)  /* of state on its way */
#define MEAN_SENDER  (UINT64_MAX << 48) /* no relay has this number: see compute_encode_reduced */

/*  ---- the second copy ------------------------------------------------------------------------ */

static bool can_copy (const primary_t *self)
{
    return replication_has_peer (self->part) && self->recovery->state == RECOVERY_READY;
}

/*  Returns whether a rank is answered without the other copy, which had time until due_ns. An elastic
    job loses no answered contribution, so it waits for a copy that may take over. */
static bool goes_on (primary_t *self, context_t *ctx, int64_t due_ns)
{
    const part_t *part = self->part;
    if (!replication_has_peer (part))
        return true;
    if (part->view.min_ranks && part_other_copy (part)->ready)
        return false;
    const int64_t now = context_now (ctx), heard_ns = part_peer (part)->heard_ns;
    const bool advances = heard_ns && now - heard_ns < MS_TO_NS (COPY_MS);
    if (!self->copy_is_silent && now >= due_ns && !advances) {
        log_warning (context_log (ctx),
                     "the other copy of an aggregator does not answer; continuing without it",
                     LOG_TEXT ("job", part->job_id), LOG_UINT ("shard", part->index));
        self->copy_is_silent = true;
    }
    return self->copy_is_silent;
}

/*  Sends the other copy the late gradients of a chunk, and answers the ranks that need not wait.
    Returns whether it has all. */
static bool copy_lates (primary_t *self, context_t *ctx, series_t *series, size_t local)
{
    part_t *part = self->part;
    const slot_t *slot = series_slot (series, local);
    bool copies = can_copy (self) && !PLANTED (LATE_NOT_COPIED), complete = true;
    for (size_t i = 0; i < slot->lates.count; i++) {
        late_t *late = &slot->lates.items[i];
        bool lacks = copies && !late->is_copied;
        complete &= !lacks;
        if (!late->due_ns)
            late->due_ns = context_now (ctx) + MS_TO_NS (COPY_MS);
        if (lacks && !late->transfer)
            replication_start_late (part, ctx, series, local, late);
        if (late->ticket && (!lacks || goes_on (self, ctx, late->due_ns)))
            lates_answer (part, ctx, series, local, late);
    }
    return complete;
}

static bool copy_all_lates (primary_t *self, context_t *ctx)
{
    bool complete = true;
    if (!self->part->store.lates)
        return true;
    STORE_EACH_SERIES (series, &self->part->store)
        for (size_t k = 0; series_next_slot (series, &k); k++)
            complete &= copy_lates (self, ctx, series, k);
    return complete;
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
static bool copy_round (primary_t *self, context_t *ctx, const place_t *place)
{
    if (!can_copy (self))
        return false;
    uint64_t step = place->step->terms.step;
    const slot_t *slot = series_slot (place->series, place->local);
    bool has_base = step && slot->copied == step;
    place_t next = find_next (place);
    if (step != 1 || !slot->copying) /* otherwise version 0 is on its way, and this round follows it */
        send_version (self->part, ctx, &next, has_base ? REPLICATION_UPDATE : REPLICATION_STATE);
    return !goes_on (self, ctx, INT64_MAX);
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
    bool complete = copy_all_lates (self, ctx);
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

static void forget_slot (slot_t *slot)
{
    slot->copied = 0;
    slot->has_base = slot->copying = false;
    for (size_t i = 0; i < slot->lates.count; i++) {
        slot->lates.items[i].is_copied = false;
        slot->lates.items[i].transfer = NULL;
    }
}

void primary_forget_copy (primary_t *self)
{
    slot_t *slot;
    uplink_t *up = &self->part->up;
    STORE_EACH_SERIES (series, &self->part->store)
        for (size_t k = 0; (slot = series_next_slot (series, &k)); k++)
            forget_slot (slot);
    /*  A version that is on its way would reach the new copy without the one before it. */
    for (size_t i = 0; i < up->transfers.count; i++) {
        transfer_t *transfer = up->transfers.items[i];
        if (transfer &&
            (transfer->kind <= REPLICATION_STATE || transfer->kind == REPLICATION_LATE ||
             transfer->kind == REPLICATION_COMPLETE))
            uplink_cancel (up, transfer);
    }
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
    STORE_EACH_SERIES (series, &part->store) {
        for (size_t k = 0; (slot = series_next_slot (series, &k)); k++) {
            forget_slot (slot); /* the other copy may restart before this one is in use again */
            for (size_t i = 0; i < slot->lates.count; i++)
                slot->lates.items[i].ticket = 0; /* its rank asks the other copy */
        }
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
    if (!part->view.aggregation.quorum)
        return;
    slot_t *slot = series_slot (place->series, place->local);
    for (size_t i = 0; i < round_size (round); i++) {
        tally_t *tally = slot_tally (slot, i);
        uint64_t step = round->members[i].own.step;
        tally->accepted = step > tally->accepted ? step : tally->accepted;
    }
    for (size_t i = 0; i < slot->tallies.count; i++)
        slot->tallies.items[i].counted = slot->tallies.items[i].accepted;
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
    payload_t *base = series_find_base (place);
    if (!base) {
        place_t before = series_place (place->series, terms->step - 1, place->local);
        if (before.round && before.round->state != ROUND_DONE)
            answer_want (part, ctx, before.round);
        return false;
    }
    compute_reduce (part, place);
    count_members (part, place);
    const bool wants_int2 = round_wants_int2 (place->round);
    data_codec_t codec = replication_choose_codec (part, terms, wants_int2);
    if (codec != CODEC_NONE)
        compute_encode_reduced (part, place, codec, MEAN_SENDER);
    place->round->result =
        compute_update (part, place, base, compute_choose_codec (part, terms, wants_int2));
    return true;
}

/*  Closes a round that is complete. Returns whether its result may go to the members now: parameters
    go to the other copy first. */
static bool close_round (primary_t *self, context_t *ctx, const place_t *place)
{
    part_t *part = self->part;
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    int64_t now = context_now (ctx);
    const tallies_t *tallies =
        part->store.lates ? &series_slot (place->series, place->local)->tallies : NULL;
    round_progress_t progress = round_poll (round, terms, &part->view.aggregation, tallies, now);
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
        place = lates_finish_round (self->part, ctx, &place);
}

static void finish_closed (primary_t *self, context_t *ctx, const place_t *place)
{
    primary_advance (self, ctx, lates_finish_round (self->part, ctx, place));
}

void primary_take_late (primary_t *self, context_t *ctx, const place_t *place)
{
    copy_lates (self, ctx, place->series, place->local);
    primary_advance (self, ctx,
                     series_place (place->series, place->step->terms.step + 1, place->local));
}

/*  A copy that lacks the chunk is not ready. It gets the gradient after the chunk. */
static void take_late_answer (primary_t *self, context_t *ctx, const transfer_t *transfer,
                              chunk_status_t status)
{
    place_t place;
    late_t *late = replication_find_late (self->part, transfer, &place);
    late->transfer = NULL;
    late->is_copied = status == CHUNK_DONE;
    if (late->is_copied || !part_other_copy (self->part)->ready)
        lates_answer (self->part, ctx, place.series, place.local, late);
}

void primary_take_answer (primary_t *self, context_t *ctx, const transfer_t *transfer,
                          chunk_status_t status)
{
    place_t place;
    if (transfer->kind == REPLICATION_LATE) {
        take_late_answer (self, ctx, transfer, status);
        return;
    }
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
    /*  This was the version before. It has lacked the optimizer's state, but version 0 has none. */
    else if (next.round && next.round->state == ROUND_CLOSED)
        send_version (self->part, ctx, &next,
                      !version && slot->has_base ? REPLICATION_UPDATE : REPLICATION_STATE);
    if (!self->copy_is_complete)
        primary_pump (self, ctx);
}

static void poll_round (void *owner, context_t *ctx, const place_t *place)
{
    primary_t *self = owner;
    part_t *part = self->part;
    if (place->round->state == ROUND_OPEN) {
        answer_want (part, ctx, place->round);
        primary_advance (self, ctx, *place);
    } else if (goes_on (self, ctx, place->round->due_ns)) {
        finish_closed (self, ctx, place);
    } else if (!series_slot (place->series, place->local)->copying) {
        copy_round (self, ctx, place);
    }
}

void primary_poll (primary_t *self, context_t *ctx)
{
    store_visit_open (&self->part->store, context_now (ctx), poll_round, self, ctx);
}
