/*  first_model - gets version 0 of the parameters from the ranks that offer it */
#include "actors/aggregator/shard/first_model.h"

#include "actors/aggregator/shard/first_saved.h"

#include <math.h>
#include <string.h>

static distance_t find_distance (const part_t *self, const member_t *member)
{
    if (!member->exists || member->done || record_key_is_zero (&member->key))
        return DISTANCE_NONE;
    if (!part_is_remote (self, &member->node))
        return DISTANCE_WORKER;
    const group_host_t *own = part_find_host (self, &self->node);
    const group_host_t *other = part_find_host (self, &member->node);
    const bool has_sites = own && other && own->site && other->site;
    return has_sites && !strcmp (own->site, other->site) ? DISTANCE_SITE : DISTANCE_FAR;
}

/*  Returns how long the uplink of a member needs to give one chunk to each shard; 0: not known. */
static int64_t time_chunks (const part_t *self, const member_t *member)
{
    const aggregation_t *aggregation = &self->view.aggregation;
    const group_host_t *host = part_find_host (self, &member->node);
    if (!host || !host->uplink)
        return 0;
    const double bytes = (double)aggregation->shards * (double)aggregation->chunk_bytes;
    return (int64_t)fmin (1 + 1e9 * bytes / (double)host->uplink, 1e15);
}

static void follow_roster (part_t *self)
{
    if (self->givers_roster == self->roster)
        return;
    roster_release (&self->givers_roster);
    self->givers_roster = roster_retain (self->roster);
    for (size_t i = 0; i < self->roster->ranks; i++) {
        const member_t *member = &self->roster->members[i];
        givers_set_member (&self->givers, i, member->incarnation, find_distance (self, member));
        givers_set_link (&self->givers, i, time_chunks (self, member));
    }
}

static void answer_waiter (part_t *self, context_t *ctx, const waiter_t *waiter,
                           chunk_status_t status)
{
    const chunk_result_t result = {
        .ticket = waiter->ticket, .status = (int)status, .codec = CODEC_NONE};
    answer_member (self, ctx, waiter->member, &result, NULL);
}

static void send_requests (part_t *self, context_t *ctx)
{
    const waiter_t *offer;
    while ((offer = givers_next_request (&self->givers, context_now (ctx))))
        answer_waiter (self, ctx, offer, CHUNK_WANTED);
}

bool first_model_await (part_t *self, context_t *ctx, const question_t *question,
                        const chunk_push_t *push)
{
    if (push->mode == PUSH_READ && !self->givers.offered_ns)
        return false;
    follow_roster (self);
    const givers_verdict_t verdict = givers_add (&self->givers, push, context_now (ctx));
    if (verdict == GIVERS_IGNORED)
        return false;
    if (verdict == GIVERS_PENDING)
        first_saved_ask (self, ctx, question->message);
    answer_status (self, ctx, question, verdict == GIVERS_ASKED ? CHUNK_SENT : CHUNK_PENDING,
                   "the first model, which a rank sends to the aggregators");
    send_requests (self, ctx);
    return true;
}

void first_model_note_lack (part_t *self, context_t *ctx, const chunk_push_t *push)
{
    follow_roster (self);
    givers_add (&self->givers, push, context_now (ctx));
    send_requests (self, ctx);
}

void first_model_finish (part_t *self, context_t *ctx, const chunk_push_t *push)
{
    waiters_t waiters = givers_remove (&self->givers, push, context_now (ctx));
    for (size_t i = 0; i < waiters.count; i++) {
        const waiter_t *waiter = &waiters.items[i];
        const bool is_giver = waiter->member == push->member && waiter->ticket == push->ticket;
        if (waiter->mode == PUSH_HOLD && !is_giver)
            answer_waiter (self, ctx, waiter, CHUNK_DONE);
        else if (waiter->mode == PUSH_READ) /* the member then repeats its read */
            answer_waiter (self, ctx, waiter, CHUNK_SENT);
    }
    array_free (&waiters);
    send_requests (self, ctx);
}

void first_model_poll (part_t *self, context_t *ctx)
{
    if (!self->givers.missing.count)
        return;
    if (!part_is_used (self)) {
        givers_free (&self->givers);
        roster_release (&self->givers_roster);
        return;
    }
    follow_roster (self);
    givers_expire (&self->givers, context_now (ctx));
    send_requests (self, ctx);
}

/*  ---- the second copy ------------------------------------------------------------------------ */

bool first_model_is_beside_copy (const part_t *self)
{
    const group_shard_t *copy = part_other_copy (self);
    if (!copy || !copy->ready)
        return false;
    for (size_t i = 0; i < self->view.members.count; i++) {
        const group_member_t *rank = &self->view.members.items[i];
        if (!record_key_is_zero (&rank->key) && record_key_equal (&rank->node, &copy->node))
            return true;
    }
    return false;
}

bool first_model_is_from_beside (const part_t *self, const message_t *message,
                                 const chunk_push_t *push)
{
    const round_terms_t *terms = &push->terms;
    if (!push->is_first || push->mode != PUSH_RESULT || terms->operation != OPERATION_UPDATE ||
        terms->step || part_check_round (self, terms, push->chunk))
        return false;
    const size_t count = chunk_count (terms->count, self->store.args.chunk_bytes, push->chunk);
    const group_member_t *rank =
        push->member < self->view.members.count ? &self->view.members.items[push->member] : NULL;
    return rank && record_key_equal (&rank->key, part_sender (self, message)) &&
           !part_is_remote (self, &rank->node) && push->shard == self->index &&
           push->generation == self->args->generation && message->payload &&
           message->payload->size == count * sizeof (float);
}
