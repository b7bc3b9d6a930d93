/*  shard_relay - forwards the sum of a relay's ranks

    Upward, a relay behaves as one member of the shard, or of the next relay. The results that it
    passes on to its ranks it keeps for a while, like any shard; a shard that has lost them gets
    them back. */
#include "actors/aggregator/shard/shard_private.h"

enum { ASK_MS = 1000 };
/*  With so many open transfers, a relay passes no more questions on. The ranks repeat them. */
enum { TRANSFERS_MAX = 1 << 16 };

/*  A question for a result. */
typedef struct {
    arena_t arena; /* of terms */
    round_terms_t terms;
    uint64_t member, ticket; /* of the rank that has asked; NOBODY: the relay itself */
} read_t;
#define NOBODY UINT64_MAX

/*  ---- the group ------------------------------------------------------------------------------ */

/*  Returns the first rank that this relay includes. */
static size_t find_first (const shard_actor_t *self)
{
    size_t rank = 0;
    while (rank + 1 < self->world && !self->members[rank].exists)
        rank++;
    return rank;
}

static const char *find_endpoint (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->hosts.count; i++)
        if (record_key_equal (&view->hosts.items[i].node, node))
            return view->hosts.items[i].endpoint;
    return NULL;
}

void relay_set_view (shard_actor_t *self, context_t *ctx, const level_t *level)
{
    size_t first = find_first (self);
    relay_t own = {self->args->relay, *context_node (ctx)};
    relay_t above = level_above_relay (level, self->part, &own);
    shard_address_t address = uplink_find_address (&self->view, self->part, &above);
    member_t *members = memory_new (self->world * sizeof (*members));
    level_list_members (level, self->part, &above, members);
    if (self->up.incarnation != members[first].incarnation)
        shard_reopen (self, ctx); /* other ranks belong to its sums now */
    uplink_set_identity (&self->up, ctx, first, members[first].incarnation);
    combined_set_members (self, ctx);
    free (members);
    shard_set_peer (self, ctx, &address, find_endpoint (&self->view, &address.node));
}

/*  ---- upward --------------------------------------------------------------------------------- */

static chunk_push_t make_push (const shard_actor_t *self, const place_t *place, push_mode_t mode)
{
    return (chunk_push_t){.terms = place->step->terms,
                          .chunk = place->local * self->parts + self->part,
                          .mode = (int)mode};
}

/*  Encodes the sum for the way to another worker. */
static void encode_sum (shard_actor_t *self, const place_t *place)
{
    data_codec_t codec = shard_choose_codec (self, &place->step->terms);
    bool is_encoded = place->round->reduced_codec > CODEC_NONE; /* by a GPU */
    if (codec != CODEC_NONE && !is_encoded)
        shard_encode_reduced (self, place, codec, (self->up.member + 1) << 48);
}

void relay_send_round (shard_actor_t *self, context_t *ctx, const place_t *place)
{
    round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    chunk_push_t push = make_push (self, place, PUSH_CONTRIBUTE);
    round->state = ROUND_CLOSED;
    push.has_base = series_find_base (place);
    if (terms->operation == OPERATION_BROADCAST || terms->operation == OPERATION_BARRIER ||
        (terms->operation == OPERATION_UPDATE && !terms->step)) {
        payload_t *data = shard_find_data (self, place);
        round->reduced = data ? payload_retain (data) : NULL;
    } else {
        shard_reduce (self, place);
        if (!record_key_equal (&self->up.peers.items[0].address.node, context_node (ctx)))
            encode_sum (self, place);
    }
    uplink_send (&self->up, ctx, 0, &push, place->step, round->reduced ? round->reduced->size : 0);
}

void relay_take_back (shard_actor_t *self, const place_t *place)
{
    uint64_t chunk = place->local * self->parts + self->part;
    for (size_t i = 0; i < self->up.transfers.count; i++) {
        transfer_t *transfer = self->up.transfers.items[i];
        if (transfer && transfer->context == place->step && transfer->push.chunk == chunk)
            uplink_cancel (&self->up, transfer);
    }
    payload_release (&place->round->reduced);
    place->round->state = ROUND_OPEN;
}

static void free_read (read_t *read)
{
    arena_reset (&read->arena);
    free (read);
}

static void read_up (shard_actor_t *self, context_t *ctx, const round_terms_t *terms,
                     uint64_t chunk, uint64_t member, uint64_t ticket)
{
    read_t *read = memory_new (sizeof (*read));
    arena_init (&read->arena, 0, NULL, 0);
    read->member = member;
    read->ticket = ticket;
    if (record_clone (&round_terms_record, terms, &read->arena, &read->terms) < 0) {
        free_read (read);
        return;
    }
    chunk_push_t up = {.terms = read->terms, .chunk = chunk, .mode = PUSH_READ};
    uplink_send (&self->up, ctx, 0, &up, read, 0);
}

void relay_send_read (shard_actor_t *self, context_t *ctx, const message_t *message,
                      const chunk_push_t *push)
{
    if (self->up.count >= TRANSFERS_MAX) {
        shard_answer (self, ctx, message, push, CHUNK_PENDING, "");
        return;
    }
    read_up (self, ctx, &push->terms, push->chunk, push->member, push->ticket);
}

void relay_ask_for_round (shard_actor_t *self, context_t *ctx, const place_t *place)
{
    round_t *round = place->round;
    int64_t now = context_now (ctx);
    round_terms_t terms = place->step->terms;
    if (round->due_ns && now >= round->due_ns) {
        /*  A rank that contributes to step 0 assumes that the group is starting. 0 asks for the
            newest version, if there is one. */
        if (terms.operation == OPERATION_UPDATE && terms.step)
            terms.step++;
        read_up (self, ctx, &terms, place->local * self->parts + self->part, NOBODY, 0);
    }
    if (now >= round->due_ns)
        round->due_ns = now + MS_TO_NS (ASK_MS);
}

void relay_offer (shard_actor_t *self, context_t *ctx, const place_t *place)
{
    chunk_push_t push = make_push (self, place, PUSH_HOLD);
    uplink_send (&self->up, ctx, 0, &push, place->step, 0);
}

void relay_send_fault (shard_actor_t *self, context_t *ctx, const place_t *place)
{
    chunk_push_t push = make_push (self, place, PUSH_CONTRIBUTE);
    push.fault = place->step->fault;
    uplink_send (&self->up, ctx, 0, &push, place->step, 0);
}

/*  ---- downward ------------------------------------------------------------------------------- */

static bool find_place (shard_actor_t *self, const transfer_t *transfer, uint64_t step, bool create,
                        place_t *ret_place)
{
    round_terms_t terms = transfer->push.terms;
    terms.step = step;
    return shard_find (self, &terms, transfer->push.chunk, create, ret_place, NULL);
}

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    place_t place;
    shard_actor_t *self = owner;
    if (!find_place (self, transfer, transfer->push.terms.step, false, &place))
        return NULL;
    push->weight = place.round->weight;
    if (push->mode == PUSH_RESULT)
        return place.round->result ? payload_retain (place.round->result) : NULL;
    push->codec = place.round->reduced_codec ? place.round->reduced_codec : CODEC_NONE;
    if (!place.round->reduced)
        return NULL;
    shard_count_traffic (self, ctx, &self->up.peers.items[0].address.node,
                         (data_codec_t)push->codec, place.round->reduced->size, 0);
    return payload_retain (place.round->reduced);
}

static void take_result (shard_actor_t *self, context_t *ctx, const place_t *place,
                         const chunk_result_t *result, payload_t *payload)
{
    const payload_t *base = result->is_change ? series_find_base (place) : NULL;
    payload_t *decoded =
        payload && payload->size
            ? shard_decode (self, place, (data_codec_t)result->codec, payload, base)
            : NULL;
    shard_finish (self, ctx, place, decoded);
}

static void end_read (shard_actor_t *self, context_t *ctx, const transfer_t *transfer,
                      const chunk_result_t *result, payload_t *payload)
{
    place_t place;
    read_t *read = transfer->context;
    if (read->member != NOBODY)
        shard_pass_on (self, ctx, (size_t)read->member, read->ticket, result, payload);
    else if (result->status == CHUNK_DONE &&
             find_place (self, transfer, result->step, true, &place) &&
             place.round->state == ROUND_OPEN)
        take_result (self, ctx, &place, result, payload);
    free_read (read);
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    place_t place;
    shard_actor_t *self = owner;
    if (transfer->push.mode == PUSH_READ) {
        end_read (self, ctx, transfer, result, payload);
        return;
    }
    if (transfer->push.mode != PUSH_CONTRIBUTE ||
        !find_place (self, transfer, transfer->push.terms.step, false, &place) ||
        place.round->state != ROUND_CLOSED)
        return;
    if (result->status == CHUNK_REFUSED) {
        shard_refuse_round (self, ctx, place.round,
                            result->code ? (nexus_code_t)result->code : NEXUS_INVALID,
                            result->text);
        payload_release (&place.round->reduced);
        place.round->state = ROUND_OPEN;
        return;
    }
    if (payload)
        shard_count_traffic (self, ctx, &self->up.peers.items[0].address.node,
                             (data_codec_t)result->codec, 0, payload->size);
    int64_t since_ns = context_now (ctx) - place.round->closed_ns;
    const record_key_t *node = &self->up.peers.items[0].address.node;
    profiler_add_answer (&self->profiler, record_key_equal (node, context_node (ctx)) ? NULL : node,
                         since_ns, result->waited_us);
    place.round->closed_ns += result->waited_us < (uint64_t)since_ns / 1000
                                  ? (int64_t)result->waited_us * 1000
                                  : since_ns;
    /*  The shard may be further than this round. Then all ranks here get the newer parameters. */
    if (result->step != transfer->push.terms.step &&
        (!find_place (self, transfer, result->step, true, &place) ||
         place.round->state == ROUND_DONE))
        return;
    take_result (self, ctx, &place, result, payload);
}

static void dropped (void *owner, transfer_t *transfer)
{
    (void)owner;
    if (transfer->push.mode == PUSH_READ)
        free_read (transfer->context);
}

/*  Tells a new shard which results this relay still has. */
static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)peer;
    shard_actor_t *self = owner;
    for (size_t i = 0; i < self->series.count; i++) {
        series_t *series = self->series.items[i];
        for (size_t s = 0; s < series->step_count; s++) {
            round_t *round;
            for (size_t local = 0; (round = step_next_round (series->steps[s], &local)); local++) {
                place_t place = {series, series->steps[s], local, round};
                place_t newest = place;
                if (series->operation == OPERATION_UPDATE)
                    series_find_newest (series, local, &newest);
                if (round->state == ROUND_DONE && newest.step == place.step)
                    relay_offer (self, ctx, &place);
            }
        }
    }
}

static void outdated (void *owner, context_t *ctx)
{
    (void)owner;
    (void)ctx; /* the aggregator sends each new view by itself */
}

const uplink_events_t relay_events = {load, ended, dropped, replaced, outdated};
