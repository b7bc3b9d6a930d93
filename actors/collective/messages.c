/*  messages - matches the sends and receives of a communicator */
#include "actors/collective/messages.h"

#include "runtime/planted.h"

#include <stdio.h>

/*  The kinds of queues. The first three are found by the number of a send, the others by a tag. */
enum { SENDS, MATCHED_RECEIVES, NUMBERED_ENVELOPES, RECEIVES, ENVELOPES };
#define ANY_RANK UINT64_MAX

static queues_key_t tag_key (uint64_t kind, uint64_t rank, const comm_terms_t *terms)
{
    return (queues_key_t){kind, rank, PLANTED (TAG_IGNORED) ? 0 : (uint64_t)terms->tag};
}

static bool is_send (const exchange_t *exchange)
{
    return exchange->head.terms.operation == COMM_SEND;
}

/*  Returns whether it is a receive that waits for an envelope. */
static bool is_unmatched (const exchange_t *exchange)
{
    return !is_send (exchange) && !exchange->agreed;
}

static size_t peer_rank (const exchange_t *exchange)
{
    return exchange->scope->layout.ranks[exchange->call->arguments.peer];
}

static size_t size_of (const comm_terms_t *terms)
{
    return terms->count * terms_size (terms->type);
}

void messages_mark_awaited (const exchange_t *exchange, bool *members)
{
    const layout_t *layout = &exchange->scope->layout;
    const int64_t peer = exchange->call->arguments.peer;
    for (size_t member = 0; member < layout->count; member++)
        members[member] |= peer < 0 ? member != layout->self : member == (size_t)peer;
}

/*  Returns the open send or matched receive of a message. */
static exchange_t *find_exchange (const messages_t *self, bool sends, size_t rank, uint64_t number)
{
    return queues_first (&self->queues,
                         (queues_key_t){sends ? SENDS : MATCHED_RECEIVES, rank, number});
}

static void drop_envelope (messages_t *self, context_t *ctx, envelope_t *envelope)
{
    early_t *parcel = &envelope->parcel;
    if (parcel->head.kind == COMM_MESSAGE)
        post_return_credit (self->scope->post, ctx, parcel->rank,
                            parcel->data ? parcel->data->size : 0);
    early_free (parcel);
    queues_remove (&self->queues, &envelope->by_peer);
    queues_remove (&self->queues, &envelope->by_tag);
    queues_remove (&self->queues, &envelope->by_number);
    self->envelopes.items[self->envelopes.count - 1]->index = envelope->index;
    array_remove_unordered (&self->envelopes, envelope->index);
    free (envelope);
}

/*  ---- failures ------------------------------------------------------------------------------- */

/*  Handles the failure of a message at its other end. */
static void take_abort (messages_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                        nexus_code_t code, const char *reason)
{
    const bool from_sender = head->terms.operation == COMM_SEND;
    exchange_t *exchange = find_exchange (self, !from_sender, rank, head->number);
    if (exchange && !exchange_is_over (exchange))
        exchange_fail (exchange, ctx, code, reason);
    envelope_t *envelope =
        queues_first (&self->queues, (queues_key_t){NUMBERED_ENVELOPES, rank, head->number});
    if (from_sender && envelope)
        drop_envelope (self, ctx, envelope);
}

void messages_abort (messages_t *self, exchange_t *exchange, context_t *ctx, nexus_code_t code,
                     const char *reason)
{
    if (exchange_has_failed (exchange))
        return;
    exchange_fail (exchange, ctx, code, reason);
    if (is_unmatched (exchange))
        return;
    const size_t rank = peer_rank (exchange);
    if (rank == self->scope->post->rank)
        take_abort (self, ctx, rank, &exchange->head, code, reason);
    else
        exchange_tell (exchange, ctx, &rank, 1, COMM_ABORT, reason);
}

/*  Returns why a call can no longer succeed, or NULL. */
static const char *find_obstacle (const exchange_t *exchange)
{
    const comm_scope_t *scope = exchange->scope;
    const int64_t peer = exchange->call->arguments.peer;
    if (exchange->agreed && !exchange->tasks_left)
        return NULL;
    if (peer >= 0)
        return scope->absences[peer];
    for (size_t member = 0; member < scope->layout.count; member++)
        if (member != scope->layout.self && !scope->absences[member])
            return NULL;
    return scope->layout.count > 1
               ? "all other members have ended, or have destroyed the communicator"
               : NULL;
}

static void check_members (exchange_t *exchange, context_t *ctx)
{
    const char *obstacle = find_obstacle (exchange);
    if (obstacle)
        exchange_fail (exchange, ctx, NEXUS_REMOVED, obstacle);
}

void messages_check_members (messages_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++)
        check_members (self->open.items[i], ctx);
}

/*  ---- matching ------------------------------------------------------------------------------- */

/*  Returns the oldest receive that waits with exactly this rank and tag. */
static exchange_t *find_receive (messages_t *self, uint64_t rank, const comm_terms_t *terms)
{
    exchange_t *receive;
    while ((receive = queues_first (&self->queues, tag_key (RECEIVES, rank, terms))) &&
           exchange_has_failed (receive))
        queues_remove (&self->queues, &receive->link);
    return receive;
}

/*  Completes a send of this member to itself. */
static void copy_own (const messages_t *self, context_t *ctx, const exchange_t *receive)
{
    exchange_t *send = find_exchange (self, true, self->scope->post->rank, receive->head.number);
    const size_t size = size_of (&send->head.terms);
    if (size)
        memmove (receive->call->arguments.output.data, send->call->arguments.input.data, size);
    exchange_agree (send, ctx);
}

static void match (messages_t *self, context_t *ctx, exchange_t *receive, envelope_t *taken)
{
    const early_t envelope = taken->parcel;
    const comm_terms_t *sent = &envelope.head.terms, *wanted = &receive->head.terms;
    const size_t own = self->scope->post->rank;
    char texts[2][TERMS_TEXT_MAX];
    nexus_error_t error;
    int rc = 0;
    receive->call->arguments.peer = (int64_t)self->scope->layout.members[envelope.rank];
    receive->head.number = envelope.head.number;
    receive->agreed = true;
    queues_remove (&self->queues, &receive->link);
    queues_add (&self->queues, &receive->link,
                (queues_key_t){MATCHED_RECEIVES, envelope.rank, envelope.head.number}, receive);
    exchange_start (receive, ctx);
    if (sent->type != wanted->type || sent->count != wanted->count)
        rc = nexus_error_set (&error, NEXUS_INVALID,
                              "the calls do not match: rank %zu calls %s, and rank %zu calls %s",
                              envelope.rank, terms_describe (sent, texts[0]), own,
                              terms_describe (wanted, texts[1]));
    else if (envelope.rank == own)
        copy_own (self, ctx, receive);
    else if (envelope.head.kind == COMM_MESSAGE)
        rc = exchange_receive (receive, ctx, envelope.rank, &envelope.head, envelope.data, &error);
    else
        exchange_tell (receive, ctx, &envelope.rank, 1, COMM_GO, NULL);
    drop_envelope (self, ctx, taken);
    if (rc < 0)
        messages_abort (self, receive, ctx, error.code, error.text);
}

static void take_envelope (messages_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                           payload_t *data)
{
    envelope_t *envelope = memory_new (sizeof (*envelope));
    envelope->parcel = early_keep (self->scope->post, rank, head, data);
    envelope->index = self->envelopes.count;
    *array_add (&self->envelopes) = envelope;
    exchange_t *named = find_receive (self, rank, &head->terms);
    exchange_t *any = find_receive (self, ANY_RANK, &head->terms);
    if (named || any) {
        match (self, ctx, !any || (named && named->order < any->order) ? named : any, envelope);
        return;
    }
    queues_t *queues = &self->queues;
    queues_add (queues, &envelope->by_peer, tag_key (ENVELOPES, rank, &head->terms), envelope);
    queues_add (queues, &envelope->by_tag, tag_key (ENVELOPES, ANY_RANK, &head->terms), envelope);
    queues_add (queues, &envelope->by_number,
                (queues_key_t){NUMBERED_ENVELOPES, rank, head->number}, envelope);
}

static void start_send (messages_t *self, context_t *ctx, exchange_t *send)
{
    post_t *post = self->scope->post;
    const size_t rank = peer_rank (send), size = size_of (&send->head.terms);
    comm_head_t offer = send->head;
    offer.kind = COMM_OFFER;
    queues_add (&self->queues, &send->link, (queues_key_t){SENDS, rank, send->head.number}, send);
    check_members (send, ctx);
    if (exchange_has_failed (send))
        return;
    if (rank == post->rank) {
        take_envelope (self, ctx, rank, &offer, NULL);
    } else if (size <= PLAN_PIECE_BYTES && post_take_credit (post, rank, size)) {
        send->head.kind = COMM_MESSAGE;
        send->agreed = true;
        exchange_start (send, ctx);
    } else {
        post_tell (post, ctx, &rank, 1, &offer);
    }
}

void messages_start (messages_t *self, context_t *ctx, comm_call_t *call)
{
    const bool sends = call->arguments.terms.operation == COMM_SEND;
    exchange_t *exchange = exchange_new (self->scope, ctx, call, sends ? self->next++ : 0);
    exchange->order = self->started++;
    exchange->index = self->open.count;
    *array_add (&self->open) = exchange;
    if (sends) {
        start_send (self, ctx, exchange);
        return;
    }
    const comm_terms_t *terms = &exchange->head.terms;
    const uint64_t rank = call->arguments.peer < 0 ? ANY_RANK : peer_rank (exchange);
    envelope_t *envelope = queues_first (&self->queues, tag_key (ENVELOPES, rank, terms));
    if (envelope)
        match (self, ctx, exchange, envelope);
    else
        queues_add (&self->queues, &exchange->link, tag_key (RECEIVES, rank, terms), exchange);
    check_members (exchange, ctx);
}

void messages_receive (messages_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                       payload_t *data)
{
    nexus_error_t error;
    if (head->kind == COMM_MESSAGE || head->kind == COMM_OFFER) {
        take_envelope (self, ctx, rank, head, data);
        return;
    }
    if (head->kind == COMM_ABORT) {
        take_abort (self, ctx, rank, head, (nexus_code_t)head->code, head->text);
        return;
    }
    exchange_t *exchange = find_exchange (self, head->kind == COMM_GO, rank, head->number);
    if (!exchange || exchange_has_failed (exchange))
        return;
    if (head->kind == COMM_GO && !exchange->agreed) {
        exchange->agreed = true;
        exchange_start (exchange, ctx);
    } else if (exchange_receive (exchange, ctx, rank, head, data, &error) < 0) {
        messages_abort (self, exchange, ctx, error.code, error.text);
    }
}

/*  ---- ending --------------------------------------------------------------------------------- */

void messages_reap (messages_t *self, context_t *ctx)
{
    comm_scope_t *scope = self->scope;
    for (size_t i = 0; i < scope->changed_messages.count; i++) {
        exchange_t *exchange = scope->changed_messages.items[i];
        exchange->changed = false;
        if (!exchange_is_over (exchange))
            continue;
        queues_remove (&self->queues, &exchange->link);
        self->open.items[self->open.count - 1]->index = exchange->index;
        array_remove_unordered (&self->open, exchange->index);
        exchange_end (&exchange, ctx);
    }
    scope->changed_messages.count = 0;
}

void messages_cancel (messages_t *self, context_t *ctx, const char *reason)
{
    for (size_t i = 0; i < self->open.count; i++)
        if (!exchange_is_over (self->open.items[i]))
            messages_abort (self, self->open.items[i], ctx, NEXUS_CANCELLED, reason);
    while (self->envelopes.count)
        drop_envelope (self, ctx, self->envelopes.items[0]);
}

void messages_free (messages_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++)
        exchange_end (&self->open.items[i], ctx);
    array_free (&self->open);
    array_free (&self->envelopes);
    array_free (&self->scope->changed_messages);
    queues_free (&self->queues);
}
