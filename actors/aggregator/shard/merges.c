/*  merges - the elastic rounds of the copy in use */
#include "actors/aggregator/shard/merges.h"

#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/merge_math.h"
#include "actors/aggregator/shard/replication.h"

/*  ---- answers -------------------------------------------------------------------------------- */

/*  Returns the rank, or NULL if it is another process now. */
static const member_t *find_member (const part_t *part, const asker_t *asker)
{
    const roster_t *roster = part->roster;
    const member_t *member = asker->member < roster->ranks ? &roster->members[asker->member] : NULL;
    return member && member->incarnation == asker->incarnation ? member : NULL;
}

static void send_answer (part_t *part, context_t *ctx, const asker_t *asker,
                         const chunk_result_t *answer, payload_t *payload)
{
    if (asker->is_collected)
        answer_collector (part, ctx, asker->member, answer, payload);
    else
        answer_member (part, ctx, asker->member, answer, payload);
}

static void send_version (part_t *part, context_t *ctx, merged_chunk_t *chunk, const asker_t *asker,
                          int64_t waited_ns)
{
    chunk_state_t *state = &chunk->state;
    const member_t *member = find_member (part, asker);
    if (!member)
        return;
    kept_tally_t *kept =
        asker->sequence ? merge_round_find_tally (&chunk->round, asker->member, asker->incarnation)
                        : NULL;
    size_t changes = merge_math_count_changes (state, asker);
    chunk_result_t result = {.ticket = asker->ticket,
                             .status = CHUNK_DONE,
                             .step = state->version,
                             .codec = CODEC_NONE,
                             .late = kept && kept->tally.late,
                             .waited_us = (uint64_t)waited_ns / 1000,
                             .rejected = kept && kept->tally.rejected};
    payload_t *payload = NULL;
    if (kept && kept->tally.sequence == asker->sequence)
        kept->is_told = true;
    result.is_change = !changes || (changes != SIZE_MAX && part_is_remote (part, &member->node));
    /*  A collector compares hashes, too. */
    result.needs_no_hash = record_key_is_zero (&member->collector) &&
                           (!part_is_remote (part, &member->node) ||
                            (state->version > state->first_version && !state->change_count));
    result.hash = result.needs_no_hash ? 0 : merge_math_find_hash (state);
    if (!result.is_change) {
        payload = payload_retain (state->parameters);
    } else if (changes) {
        payload = merge_math_join_changes (part, state, changes);
        result.codec = (int)state->change_codec;
        result.changes = changes;
    }
    send_answer (part, ctx, asker, &result, payload);
    payload_release (&payload);
}

static void send_status (part_t *part, context_t *ctx, const asker_t *asker, chunk_result_t answer)
{
    answer.ticket = asker->ticket;
    if (find_member (part, asker))
        send_answer (part, ctx, asker, &answer, NULL);
}

void merges_dismiss (merges_t *self, context_t *ctx, const merged_chunk_t *chunk,
                     const chunk_result_t *answer)
{
    for (size_t i = 0; i < chunk->round.seats.count; i++)
        send_status (self->store.part, ctx, &chunk->round.seats.items[i].asker, *answer);
    for (size_t i = 0; answer->status == CHUNK_REFUSED && i < chunk->readers.count; i++)
        send_status (self->store.part, ctx, &chunk->readers.items[i], *answer);
}

void merges_deliver (merges_t *self, context_t *ctx, merged_chunk_t *chunk, const asker_t *asker)
{
    size_t i = 0;
    while (i < chunk->readers.count && chunk->readers.items[i].member != asker->member)
        i++;
    array_extend (&chunk->readers, i + 1);
    chunk->readers.items[i] = *asker;
    merges_advance (self, ctx, chunk);
}

/*  ---- steps ---------------------------------------------------------------------------------- */

static void propose (part_t *part, context_t *ctx, merged_chunk_t *chunk)
{
    proposal_t *proposal = &chunk->proposal;
    const round_terms_t *terms = &chunk->tensor->terms;
    if (!merge_round_propose (&chunk->round, part->roster, &chunk->tensor->absences,
                              context_now (ctx), &proposal->step))
        return;
    proposal->stamp = context_random (ctx) | 1;
    proposal->step.before = chunk->state.stamp;
    bool wants_int2 = !chunk->avoids_int2 && chunk->round.seats.count;
    for (size_t i = 0; i < chunk->round.seats.count; i++)
        wants_int2 &= chunk->round.seats.items[i].asker.wants_int2;
    chunk->avoids_int2 &= !proposal->step.round;
    proposal->step.result_codec =
        (int)compute_result_codec (compute_choose_codec (part, terms, wants_int2));
    merge_math_propose (part, chunk, replication_choose_codec (part, terms, wants_int2));
}

/*  Answers the proposed seats. A collection gets one answer. */
static void answer_seats (part_t *part, context_t *ctx, merged_chunk_t *chunk)
{
    seat_t seat;
    ARRAY (uint64_t) tickets = {0};
    while (merge_round_take_proposed (&chunk->round, &seat)) {
        const asker_t *asker = &seat.asker;
        bool is_told = false;
        for (size_t i = 0; asker->is_collected && i < tickets.count; i++)
            is_told |= tickets.items[i] == asker->ticket;
        if (is_told) {
            merge_round_find_tally (&chunk->round, asker->member, asker->incarnation)->is_told =
                true;
            continue;
        }
        if (asker->is_collected && find_member (part, asker))
            *array_add (&tickets) = asker->ticket;
        send_version (part, ctx, chunk, asker, seat.waited_ns);
    }
    array_free (&tickets);
}

static void commit (part_t *part, context_t *ctx, merged_chunk_t *chunk)
{
    proposal_t *proposal = &chunk->proposal;
    merge_math_apply (part, chunk, &proposal->step, proposal->mean, proposal->stamp);
    if (proposal->step.round && chunk->number == part->number)
        profiler_begin_round (&part->profiler, &chunk->tensor->rounds, context_now (ctx), 0);
    metric_add (part->rounds, proposal->step.round != 0);
    proposal_free (proposal);
    answer_seats (part, ctx, chunk);
}

static void wake_at (merges_t *self, context_t *ctx, int64_t due_ns)
{
    int64_t now = context_now (ctx);
    if (due_ns <= now || (self->wake_ns > now && self->wake_ns <= due_ns))
        return;
    self->wake_ns = due_ns;
    context_after (ctx, due_ns - now, PART_TIMER_ROUNDS);
}

void merges_advance (merges_t *self, context_t *ctx, merged_chunk_t *chunk)
{
    part_t *part = self->store.part;
    bool waits = merge_copy_is_needed (&self->copy, chunk);
    if (!waits || chunk->copy == COPY_HAS) {
        for (size_t i = 0; i < chunk->readers.count; i++)
            send_version (part, ctx, chunk, &chunk->readers.items[i], 0);
        array_free (&chunk->readers);
    }
    if (!chunk->proposal.stamp)
        propose (part, ctx, chunk);
    while (!waits && chunk->proposal.stamp) {
        merge_store_set_copy (&self->store, chunk, COPY_UNKNOWN);
        commit (part, ctx, chunk);
        propose (part, ctx, chunk);
    }
    if (waits)
        merge_copy_send (&self->copy, ctx, chunk);
    if (chunk->round.number)
        wake_at (self, ctx, chunk->round.due_ns);
    merge_store_settle (&self->store, chunk);
}

void merges_take_answer (merges_t *self, context_t *ctx, const transfer_t *transfer,
                         chunk_status_t status)
{
    merged_chunk_t *chunk = transfer->context;
    if (merge_copy_take_answer (&self->copy, transfer, status))
        commit (self->store.part, ctx, chunk);
    merges_advance (self, ctx, chunk);
    merge_copy_pump (&self->copy, ctx);
}

/*  ---- views and time ------------------------------------------------------------------------- */

static void excuse_replaced (merges_t *self)
{
    const roster_t *now = self->store.part->roster;
    if (self->roster == now)
        return;
    for (size_t rank = 0; rank < self->roster->ranks; rank++)
        for (merged_chunk_t *chunk = TAILQ_FIRST (&self->store.busy);
             chunk && roster_is_replaced (self->roster, now, rank);
             chunk = TAILQ_NEXT (chunk, busy))
            merge_round_excuse (&chunk->round, rank);
    roster_release (&self->roster);
    self->roster = roster_retain (now);
}

void merges_poll (merges_t *self, context_t *ctx)
{
    excuse_replaced (self);
    if (!self->serves)
        return;
    for (merged_chunk_t *chunk = TAILQ_FIRST (&self->store.busy), *next; chunk; chunk = next) {
        next = TAILQ_NEXT (chunk, busy);
        merges_advance (self, ctx, chunk);
    }
    merge_copy_pump (&self->copy, ctx);
}

void merges_set_serving (merges_t *self, bool serves)
{
    merged_chunk_t *chunk;
    if (self->serves == serves)
        return;
    self->serves = serves;
    for (merge_cursor_t at = {0}; !serves && (chunk = merge_store_next (&self->store, &at));) {
        array_free (&chunk->readers);
        merge_store_abandon (&self->store, chunk);
    }
}

/*  ---- its life ------------------------------------------------------------------------------- */

void merges_init (merges_t *self, part_t *part)
{
    *self = (merges_t){.copy = {.store = &self->store}, .roster = roster_retain (part->roster)};
    merge_store_init (&self->store, part);
}

void merges_free (merges_t *self)
{
    merge_store_clear (&self->store);
    roster_release (&self->roster);
}
