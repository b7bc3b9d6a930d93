/*  uplink - transfers, questions, replaced shards */
#include "actors/aggregator/uplink.h"

#include <assert.h>
#include <stdio.h>

enum {
    ASK_MS = 1000,      /* the first question; the next ones after twice the time each */
    ASK_MS_MAX = 16000,
    STALE_MS = 100,     /* until the views agree */
    FLOWS_MS = 1000,    /* a shard that has answered so lately is not asked */
    HOLDS_MAX = 6,      /* after so many questions, no shard needs the result any more */
    DETOUR_TRIES = 2,   /* a push and a question */
    AVOID_MS = 60000,   /* a detour that has answered neither */
};

/*  Returns the peer that has a transfer now. */
static size_t peer_of (const transfer_t *transfer)
{
    return transfer->detour ? transfer->detour : transfer->peer;
}

static bool is_ready (const uplink_t *self, size_t peer)
{
    return peer < self->peers.count && self->peers.items[peer].address.ready;
}

/*  Lets a transfer begin again, without a detour. */
static void restart_transfer (transfer_t *transfer, int64_t now_ns)
{
    transfer->sent = transfer->lost = false;
    transfer->detour = transfer->tries = 0;
    transfer->due_ns = now_ns;
}

/*  ---- the table of transfers ------------------------------------------------------------ */

static transfer_t *find_transfer (const uplink_t *self, uint64_t ticket)
{
    size_t slot = (size_t)(ticket & UINT32_MAX);
    transfer_t *transfer = slot < self->transfers.count ? self->transfers.items[slot] : NULL;
    return transfer && transfer->push.ticket == ticket ? transfer : NULL;
}

static size_t take_slot (uplink_t *self, size_t peer)
{
    array_extend (&self->free, peer + 1);
    uplink_slots_t *slots = &self->free.items[peer];
    if (slots->count)
        return slots->items[--slots->count];
    *array_add (&self->slot_peers) = peer;
    array_extend (&self->transfers, self->slot_peers.count);
    return self->slot_peers.count - 1;
}

/*  Returns the free slots of the peer of a ticket. */
static uplink_slots_t *find_free_slots (const uplink_t *self, uint64_t ticket)
{
    return &self->free.items[self->slot_peers.items[ticket & UINT32_MAX]];
}

/*  What a shard has said about a transfer holds until that ends, or until a question gets no answer. */
static void forget_cause (uplink_t *self, const transfer_t *transfer)
{
    uplink_peer_t *peer = transfer->peer < self->peers.count ? &self->peers.items[transfer->peer] : NULL;
    if (peer && peer->awaited == transfer) {
        peer->awaited = NULL;
        peer->waiting[0] = '\0';
    }
}

static void remove_transfer (uplink_t *self, transfer_t *transfer)
{
    forget_cause (self, transfer);
    size_t slot = (size_t)(transfer->push.ticket & UINT32_MAX);
    self->transfers.items[slot] = NULL;
    uplink_unreserve (self, transfer->push.ticket);
    self->count--;
    self->bytes -= transfer->bytes;
}

void uplink_cancel (uplink_t *self, transfer_t *transfer)
{
    remove_transfer (self, transfer);
    if (self->events->dropped)
        self->events->dropped (self->owner, transfer);
    free (transfer);
}

void uplink_reserve (uplink_t *self, uint64_t ticket)
{
    uplink_slots_t *slots = find_free_slots (self, ticket);
    size_t i = slots->count;
    while (i && slots->items[i - 1] != (ticket & UINT32_MAX))
        i--;
    assert (i);
    array_remove (slots, i - 1);
}

void uplink_unreserve (uplink_t *self, uint64_t ticket)
{
    uplink_slots_t *slots = find_free_slots (self, ticket);
    *array_add (slots) = (size_t)(ticket & UINT32_MAX);
}

void uplink_free (uplink_t *self)
{
    for (size_t i = 0; i < self->transfers.count; i++)
        if (self->transfers.items[i])
            uplink_cancel (self, self->transfers.items[i]);
    array_free (&self->transfers);
    array_free (&self->slot_peers);
    for (size_t i = 0; i < self->free.count; i++)
        array_free (&self->free.items[i]);
    array_free (&self->free);
    array_free (&self->peers);
}

/*  ---- sending ----------------------------------------------------------------------------- */

static address_t address_of (context_t *ctx, const shard_address_t *shard)
{
    if (record_key_equal (&shard->node, context_node (ctx)))
        return address_local ("shard", shard->instance);
    return address_remote (&shard->node, "shard", shard->instance);
}

static void send_push (uplink_t *self, context_t *ctx, const address_t *to, transfer_t *transfer,
                       push_mode_t mode)
{
    const uplink_peer_t *peer = &self->peers.items[peer_of (transfer)];
    chunk_push_t push = transfer->push;
    push.job_id = self->job_id;
    push.epoch = self->epoch;
    push.release = self->release;
    push.mode = (int)mode;
    push.shard = peer->address.shard;
    push.generation = peer->address.generation;
    if (!push.collected.count) {
        push.member = self->member;
        push.incarnation = self->incarnation;
    }
    push.codec = CODEC_NONE;
    push.lost = transfer->lost;
    push.is_first &= mode != PUSH_ASK;
    push.is_repeated = mode == PUSH_READ && transfer->sent && !transfer->lost;
    payload_t *payload = NULL;
    if (mode != PUSH_ASK && mode != PUSH_READ && mode != PUSH_HOLD)
        payload = self->events->load (self->owner, ctx, transfer, &push);
    else if (mode == PUSH_HOLD && push.is_first && self->events->name_offer)
        payload = self->events->name_offer (self->owner, transfer);
    context_send_payload (ctx, to, &chunk_push_record, &push, &payload);
}

/*  Sends the push of a transfer, in this mode. */
static void push (uplink_t *self, context_t *ctx, transfer_t *transfer, push_mode_t mode)
{
    address_t to = address_of (ctx, &self->peers.items[peer_of (transfer)].address);
    if (self->send)
        self->send (self->owner, ctx, &to, transfer, mode);
    else
        send_push (self, ctx, &to, transfer, mode);
    transfer->sent = true;
    transfer->answered = false;
    transfer->lost = false;
}

/*  Returns the mode of a push that asks what has become of an earlier one. */
static push_mode_t question_mode (const transfer_t *transfer)
{
    switch (transfer->push.mode) {
    case PUSH_CONTRIBUTE:
    case PUSH_RESULT:
        return PUSH_ASK;
    default: /* it is a question itself */
        return (push_mode_t)transfer->push.mode;
    }
}

/*  Returns how long to wait for an answer. */
static int64_t patience_ms (const transfer_t *transfer)
{
    int64_t wait = (int64_t)ASK_MS << transfer->tries;
    return wait < ASK_MS_MAX ? wait : ASK_MS_MAX;
}

static void send_transfer (uplink_t *self, context_t *ctx, transfer_t *transfer)
{
    int64_t wait = patience_ms (transfer);
    if (!transfer->answered)
        forget_cause (self, transfer);
    push (self, ctx, transfer,
          transfer->sent ? question_mode (transfer) : (push_mode_t)transfer->push.mode);
    if (transfer->tries < 10)
        transfer->tries++;
    transfer->due_ns = context_now (ctx) + MS_TO_NS (wait);
}

transfer_t *uplink_start (uplink_t *self, context_t *ctx, const transfer_t *with)
{
    size_t slot = take_slot (self, with->peer);
    transfer_t *transfer = memory_new (sizeof (*transfer));
    if (!self->tickets) /* late answers to an earlier uplink of this actor must not fit */
        self->tickets = context_random (ctx) & UINT32_MAX;
    *transfer = *with;
    transfer->push.ticket = ++self->tickets << 32 | slot;
    transfer->due_ns = context_now (ctx);
    self->transfers.items[slot] = transfer;
    self->count++;
    self->bytes += with->bytes;
    if (!is_ready (self, with->detour) ||
        self->peers.items[with->detour].avoided_until_ns > transfer->due_ns)
        transfer->detour = 0;
    if (is_ready (self, peer_of (transfer)))
        send_transfer (self, ctx, transfer);
    return transfer;
}

transfer_t *uplink_send (uplink_t *self, context_t *ctx, size_t peer, const chunk_push_t *push,
                         void *context, size_t bytes)
{
    return uplink_start (
        self, ctx, &(transfer_t){.push = *push, .context = context, .bytes = bytes, .peer = peer});
}

/*  While results arrive from a shard, the one that is missing may be among them. */
static bool flows (const uplink_t *self, context_t *ctx, size_t peer)
{
    int64_t heard = self->peers.items[peer].heard_ns;
    return heard && context_now (ctx) - heard < MS_TO_NS (FLOWS_MS);
}

/*  Returns whether a shard may do without the transfer. Of the first model, a call waits for its
    offers, but not for what it gives to a second copy. */
static bool is_optional (const transfer_t *transfer)
{
    return transfer->push.mode == (transfer->push.is_first ? PUSH_RESULT : PUSH_HOLD);
}

/*  An offer may wait behind the results that this member gives. */
static bool has_expired (const uplink_t *self, context_t *ctx, const transfer_t *transfer)
{
    const int64_t heard_ns = self->peers.items[transfer->peer].heard_ns;
    return is_optional (transfer) && transfer->tries >= HOLDS_MAX &&
           (!heard_ns || context_now (ctx) - heard_ns >= MS_TO_NS (ASK_MS_MAX));
}

/*  Leaves a detour that is gone, or has not answered a question. */
static void check_detour (uplink_t *self, context_t *ctx, transfer_t *transfer)
{
    const int64_t now = context_now (ctx);
    uplink_peer_t *peer = &self->peers.items[transfer->detour];
    const bool is_silent = transfer->due_ns <= now && transfer->tries >= DETOUR_TRIES &&
                           !transfer->answered && !flows (self, ctx, transfer->detour);
    if (is_silent) {
        peer->avoided_until_ns = now + MS_TO_NS (AVOID_MS);
        transfer->bypassed_ns = now;
    }
    if (is_silent || !peer->address.ready)
        restart_transfer (transfer, now);
}

void uplink_tick (uplink_t *self, context_t *ctx)
{
    int64_t now = context_now (ctx);
    for (size_t i = 0; i < self->transfers.count; i++) {
        transfer_t *transfer = self->transfers.items[i];
        if (transfer && transfer->detour)
            check_detour (self, ctx, transfer);
        if (transfer && transfer->push.is_first && is_optional (transfer) &&
            !is_ready (self, transfer->peer)) {
            uplink_cancel (self, transfer);
            continue;
        }
        if (!transfer || transfer->due_ns > now || !is_ready (self, peer_of (transfer)))
            continue;
        if (has_expired (self, ctx, transfer)) {
            self->peers.items[transfer->peer].misses_offers |= !transfer->answered;
            uplink_cancel (self, transfer);
        } else if (transfer->sent && !transfer->lost && flows (self, ctx, peer_of (transfer)))
            transfer->due_ns = now + MS_TO_NS (FLOWS_MS);
        else
            send_transfer (self, ctx, transfer);
    }
}

/*  ---- shards that are replaced --------------------------------------------------------------- */

static void start_anew (uplink_t *self, context_t *ctx, size_t peer)
{
    for (size_t i = 0; i < self->transfers.count; i++) {
        transfer_t *transfer = self->transfers.items[i];
        if (!transfer || peer_of (transfer) != peer)
            continue;
        if (is_optional (transfer))
            uplink_cancel (self, transfer);
        else
            restart_transfer (transfer, context_now (ctx));
    }
    self->peers.items[peer].misses_offers = false;
    self->events->replaced (self->owner, ctx, peer);
}

static bool is_same (const shard_address_t *a, const shard_address_t *b)
{
    return record_key_equal (&a->node, &b->node) && a->instance == b->instance &&
           a->shard == b->shard && a->generation == b->generation;
}

shard_address_t uplink_find_address (const group_view_t *view, size_t part, const relay_t *relay)
{
    size_t index = level_copy_in_use (view, part);
    const group_shard_t *shard = &view->shards.items[index];
    shard_address_t address = {.node = shard->node,
                               .shard = index,
                               .generation = shard->generation,
                               .ready = shard->ready && !record_key_is_zero (&shard->node)};
    if (relay->kind) {
        address.node = relay->worker;
        address.shard = shard_relay_index (relay->kind, part);
        address.generation = 0;
    }
    address.instance = shard_instance (view->job_id, address.shard);
    return address;
}

void uplink_set_peer (uplink_t *self, context_t *ctx, size_t i, const shard_address_t *address)
{
    array_extend (&self->peers, i + 1);
    uplink_peer_t *peer = &self->peers.items[i];
    bool same = is_same (&peer->address, address);
    bool becomes_ready = address->ready && !(same && peer->address.ready);
    peer->address = *address;
    if (!same) {
        peer->changed = true;
        peer->start = 0;
        peer->heard_ns = peer->avoided_until_ns = 0;
        peer->waiting[0] = '\0';
    }
    if (!becomes_ready)
        return;
    bool replaced = peer->changed;
    peer->changed = false;
    if (replaced)
        start_anew (self, ctx, i);
    uplink_tick (self, ctx);
}

void uplink_set_identity (uplink_t *self, context_t *ctx, uint64_t member, uint64_t incarnation)
{
    if (self->member == member && self->incarnation == incarnation)
        return;
    self->member = member;
    self->incarnation = incarnation;
    for (size_t i = 0; i < self->transfers.count; i++)
        if (self->transfers.items[i]) {
            self->transfers.items[i]->sent = false;
            self->transfers.items[i]->due_ns = context_now (ctx);
        }
}

/*  What was sent to this peer may be lost: asks about it at once. */
static void doubt_transfers (uplink_t *self, context_t *ctx, size_t peer)
{
    for (size_t i = 0; i < self->transfers.count; i++) {
        transfer_t *transfer = self->transfers.items[i];
        if (!transfer || !transfer->sent || peer_of (transfer) != peer)
            continue;
        transfer->lost = true;
        transfer->tries = 0;
        transfer->due_ns = context_now (ctx);
    }
}

void uplink_reconnected (uplink_t *self, context_t *ctx, const record_key_t *node)
{
    for (size_t i = 0; i < self->peers.count; i++) {
        if (!record_key_equal (&self->peers.items[i].address.node, node))
            continue;
        doubt_transfers (self, ctx, i);
        if (self->peers.items[i].misses_offers) {
            self->peers.items[i].misses_offers = false;
            self->events->replaced (self->owner, ctx, i);
        }
    }
    uplink_tick (self, ctx);
}

/*  ---- results -------------------------------------------------------------------------------- */

static void end_transfer (uplink_t *self, context_t *ctx, transfer_t *transfer,
                          const chunk_result_t *result, payload_t *payload)
{
    remove_transfer (self, transfer); /* first, because the owner may start other transfers */
    self->events->ended (self->owner, ctx, transfer, result, payload);
    free (transfer);
}

void uplink_give (uplink_t *self, context_t *ctx, transfer_t *transfer)
{
    if (!self->events->may_give || self->events->may_give (self->owner, ctx, transfer))
        push (self, ctx, transfer, PUSH_RESULT);
    else if (transfer->tries >= HOLDS_MAX - 1) /* the offer must not expire meanwhile */
        transfer->tries = HOLDS_MAX - 2;
}

/*  Several questions may be on their way, and each gets the answer "wanted". With a new ticket, only the first
    answer counts, so the data travels once. */
static void send_wanted (uplink_t *self, context_t *ctx, transfer_t *transfer)
{
    if (transfer->push.mode == PUSH_RESULT)
        transfer->push.ticket = ++self->tickets << 32 | (transfer->push.ticket & UINT32_MAX);
    push (self, ctx, transfer, (push_mode_t)transfer->push.mode);
}

static void handle (uplink_t *self, context_t *ctx, transfer_t *transfer,
                    const chunk_result_t *result, payload_t *payload)
{
    uplink_peer_t *peer = &self->peers.items[transfer->peer];
    transfer->answered = true;
    if (transfer->detour && result->status != CHUNK_DONE && result->status != CHUNK_PENDING) {
        restart_transfer (transfer, context_now (ctx));
        if (is_ready (self, transfer->peer))
            send_transfer (self, ctx, transfer);
        return;
    }
    switch ((chunk_status_t)result->status) {
    case CHUNK_DONE:
    case CHUNK_REFUSED:
        end_transfer (self, ctx, transfer, result, payload);
        break;
    case CHUNK_PENDING:
        snprintf (peer->waiting, sizeof (peer->waiting), "%s", result->text);
        peer->awaited = transfer;
        break;
    case CHUNK_SENT: /* the result would have come before this answer */
        transfer->lost = true;
        transfer->tries = 0;
        send_transfer (self, ctx, transfer);
        break;
    case CHUNK_ALONE:
    case CHUNK_MISSING:
        if (transfer->push.mode != PUSH_CONTRIBUTE ||
            (result->status == CHUNK_ALONE &&
             (transfer->push.combined || transfer->push.collected.count))) {
            end_transfer (self, ctx, transfer, result, payload);
            break;
        }
        push (self, ctx, transfer, PUSH_CONTRIBUTE);
        break;
    case CHUNK_WANTED:
        if (transfer->push.mode == PUSH_HOLD)
            uplink_give (self, ctx, transfer);
        else if (transfer->push.terms.timeline && !self->send) /* the shard lacks the base */
            push (self, ctx, transfer, PUSH_RESULT);
        else
            send_wanted (self, ctx, transfer);
        break;
    case CHUNK_STALE:
        transfer->sent = false;
        transfer->due_ns = context_now (ctx) + MS_TO_NS (STALE_MS);
        if (self->events->outdated)
            self->events->outdated (self->owner, ctx);
        break;
    }
}

static size_t find_peer (const uplink_t *self, context_t *ctx, const message_t *message,
                         const chunk_result_t *result)
{
    const record_key_t *from =
        message->role == ROLE_LOCAL ? context_node (ctx) : &message->from.node;
    for (size_t i = 0; i < self->peers.count; i++) {
        const shard_address_t *address = &self->peers.items[i].address;
        if (address->shard == result->shard && address->generation == result->generation &&
            address->instance == message->from.instance && record_key_equal (&address->node, from))
            return i;
    }
    return SIZE_MAX;
}

bool uplink_receive (uplink_t *self, context_t *ctx, const message_t *message,
                     const chunk_result_t *result)
{
    size_t i = find_peer (self, ctx, message, result);
    if (i == SIZE_MAX)
        return false;
    uplink_peer_t *peer = &self->peers.items[i];
    bool restarted = peer->start && peer->start != result->start;
    bool greets = !peer->start && !result->ticket; /* it may have started after the first push */
    peer->start = result->start;
    if (result->status == CHUNK_DONE)
        peer->heard_ns = context_now (ctx);
    if (restarted) {
        start_anew (self, ctx, i);
        uplink_tick (self, ctx);
    } else if (greets) {
        doubt_transfers (self, ctx, i);
        uplink_tick (self, ctx);
    }
    transfer_t *transfer = find_transfer (self, result->ticket);
    if (transfer && peer_of (transfer) == i)
        handle (self, ctx, transfer, result, message->payload);
    return true;
}
