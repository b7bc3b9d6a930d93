/*  relay - forwards the sum of a relay's ranks

    Upward, a relay behaves as one member of the shard, or of the next relay. The results that it
    passes on to its ranks it keeps for a while, like any shard; a shard that has lost them gets
    them back. */
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/first_chunk.h"
#include "actors/aggregator/shard/carry_over.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/intake.h"
#include "actors/aggregator/shard/rendezvous.h"
#include "actors/aggregator/shard/role.h"
#include "runtime/planted.h"

#include <assert.h>

enum { ASK_MS = 1000 };
/*  With so many open transfers, a relay passes no more questions on. The ranks repeat them. */
enum { TRANSFERS_MAX = 1 << 16 };

typedef struct {
    part_t *part;
    rendezvous_t rendezvous; /* of the relay for part 0 of a worker */
} part_relay_t;

/*  A question for a result. */
typedef struct {
    arena_t arena; /* of terms */
    round_terms_t terms;
    uint64_t member, ticket; /* of the rank that has asked; NOBODY: the relay itself */
} read_t;
#define NOBODY UINT64_MAX

/*  ---- upward --------------------------------------------------------------------------------- */

static chunk_push_t make_push (const part_t *part, const place_t *place, push_mode_t mode)
{
    return (chunk_push_t){.terms = place->step->terms,
                          .chunk = store_chunk (&part->store, place),
                          .mode = (int)mode,
                          .is_first = place->series->is_first && !place->step->terms.step};
}

/*  Returns the mean weight of the ranks in a sum; 1 if it is a mean already. */
static double find_mean_weight (const part_t *part, const round_t *round)
{
    size_t ranks = 0;
    for (size_t rank = 0; rank < round_size (round); rank++)
        ranks += round->roster->members[rank].included_by != LEVEL_NONE &&
                 !part->view.members.items[rank].done;
    return round->weight == 1 || !ranks ? 1 : round->weight / (double)ranks;
}

/*  Encodes the sum for the way to another worker. */
static void encode_sum (part_t *part, const place_t *place)
{
    data_codec_t codec =
        compute_choose_codec (part, &place->step->terms, round_wants_int2 (place->round));
    bool is_encoded = place->round->reduced_codec > CODEC_NONE; /* by a GPU */
    if (!carry_over_reuse_sum (part, place) && codec != CODEC_NONE && !is_encoded)
        compute_encode_reduced (part, place,
                                codec_for_weight (codec, find_mean_weight (part, place->round)),
                                (part->up.member + 1) << 48);
}

static void send_sum (part_t *part, context_t *ctx, const place_t *place)
{
    round_t *round = place->round;
    chunk_push_t push = make_push (part, place, PUSH_CONTRIBUTE);
    assert (!round_check (round));
    round_close (round);
    round->closed_ns = context_now (ctx);
    push.has_base = series_find_base (place);
    push.wants_int2 = round_wants_int2 (round);
    if (round_is_broadcast (&place->step->terms)) {
        payload_t *data = compute_find_data (place);
        round->reduced = data ? payload_retain (data) : NULL;
    } else {
        compute_reduce (part, place);
        if (part_is_remote (part, &part_peer (part)->address.node))
            encode_sum (part, place);
    }
    uplink_send (&part->up, ctx, 0, &push, place->step, round->reduced ? round->reduced->size : 0);
}

/*  Sends the sum of a round to the shard if it is complete. */
static void advance (void *owner, context_t *ctx, const place_t *place)
{
    part_t *part = owner;
    round_progress_t progress = round_poll (place->round, &place->step->terms,
                                            &part->view.aggregation, NULL, context_now (ctx));
    if (progress == PROGRESS_COMPLETE)
        send_sum (part, ctx, place);
    else if (progress == PROGRESS_DIVIDE)
        answer_divide_round (part, ctx, place->round);
    else if (progress == PROGRESS_CORRUPT)
        answer_refuse_round (part, ctx, place->round, NEXUS_CORRUPT,
                             "the ranks of a worker have added their contributions, but not "
                             "exactly one of them has sent the sum");
}

/*  Takes back the sum of a closed round whose contributions have changed. */
static void take_back (part_t *part, const place_t *place)
{
    uint64_t chunk = store_chunk (&part->store, place);
    if (place->round->state != ROUND_CLOSED || PLANTED (RELAY_KEEPS_SUM))
        return;
    for (size_t i = 0; i < part->up.transfers.count; i++) {
        transfer_t *transfer = part->up.transfers.items[i];
        if (transfer && transfer->context == place->step && transfer->push.chunk == chunk)
            uplink_cancel (&part->up, transfer);
    }
    round_reopen (place->round);
}

static void free_read (read_t *read)
{
    arena_reset (&read->arena);
    free (read);
}

/*  asked: the read of a member, or one with the member NOBODY. */
static void read_up (part_t *part, context_t *ctx, const chunk_push_t *asked)
{
    read_t *read = memory_new (sizeof (*read));
    arena_init (&read->arena, 0, NULL, 0);
    read->member = asked->member;
    read->ticket = asked->ticket;
    if (record_clone (&round_terms_record, &asked->terms, &read->arena, &read->terms) < 0) {
        free_read (read);
        return;
    }
    chunk_push_t up = {
        .terms = read->terms, .chunk = asked->chunk, .mode = PUSH_READ, .hash = asked->hash};
    uplink_send (&part->up, ctx, 0, &up, read, 0);
}

/*  Returns whether this relay has passed that read on, and waits for the result. */
static bool is_reading (const part_t *part, const chunk_push_t *push)
{
    for (size_t i = 0; push->lost && i < part->up.transfers.count; i++) {
        const transfer_t *transfer = part->up.transfers.items[i];
        const read_t *read = transfer && transfer->push.mode == PUSH_READ ? transfer->context : NULL;
        if (read && read->member == push->member && read->ticket == push->ticket)
            return true;
    }
    return false;
}

/*  Asks the shard whether it has the result of a round already. Some ranks of this relay may have
    got it there, before the relay existed. */
static void ask_for_round (part_t *part, context_t *ctx, const place_t *place)
{
    round_t *round = place->round;
    int64_t now = context_now (ctx);
    round_terms_t terms = place->step->terms;
    if (round->due_ns && now >= round->due_ns) {
        /*  A rank that contributes to step 0 assumes that the group is starting. 0 asks for the
            newest version, if there is one. */
        if (terms.operation == OPERATION_UPDATE && terms.step)
            terms.step++;
        read_up (part, ctx,
                 &(chunk_push_t){
                     .terms = terms, .chunk = store_chunk (&part->store, place), .member = NOBODY});
    }
    if (now >= round->due_ns)
        round->due_ns = now + MS_TO_NS (ASK_MS);
}

/*  Tells the shard that this relay has a result. */
static void offer (part_t *part, context_t *ctx, const place_t *place)
{
    chunk_push_t push = make_push (part, place, PUSH_HOLD);
    uplink_send (&part->up, ctx, 0, &push, place->step, 0);
}

/*  Tells the shard that the calls of this relay's ranks differ, because ranks on other workers wait
    there. */
static void send_fault (part_t *part, context_t *ctx, const place_t *place)
{
    chunk_push_t push = make_push (part, place, PUSH_CONTRIBUTE);
    push.fault = place->step->fault;
    uplink_send (&part->up, ctx, 0, &push, place->step, 0);
}

/*  ---- downward ------------------------------------------------------------------------------- */

static bool find_place (part_t *part, const transfer_t *transfer, uint64_t step, bool create,
                        place_t *ret_place)
{
    round_terms_t terms = transfer->push.terms;
    terms.step = step;
    return store_find (&part->store, &terms, transfer->push.chunk, create, ret_place, NULL);
}

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    (void)ctx;
    place_t place;
    part_t *part = owner;
    if (!find_place (part, transfer, transfer->push.terms.step, false, &place))
        return NULL;
    push->weight = place.round->weight;
    if (push->mode == PUSH_RESULT) {
        payload_t *result = place.round->result ? payload_retain (place.round->result) : NULL;
        if (part_is_remote (part, &part_peer (part)->address.node))
            first_chunk_shrink (push, &result);
        return result;
    }
    push->codec = place.round->reduced_codec ? place.round->reduced_codec : CODEC_NONE;
    if (!place.round->reduced)
        return NULL;
    part_count_traffic (part, &part_peer (part)->address.node, (data_codec_t)push->codec,
                        place.round->reduced->size, 0);
    return payload_retain (place.round->reduced);
}

static void take_result (part_t *part, context_t *ctx, const place_t *place,
                         const chunk_result_t *result, payload_t *payload)
{
    const payload_t *base = result->is_change ? series_find_base (place) : NULL;
    if (payload && payload->size)
        place->round->result =
            compute_decode (part, place, (data_codec_t)result->codec, payload, base);
    answer_finish_round (part, ctx, place);
}

static void end_read (part_t *part, context_t *ctx, const transfer_t *transfer,
                      const chunk_result_t *result, payload_t *payload)
{
    place_t place;
    read_t *read = transfer->context;
    if (read->member != NOBODY)
        answer_pass_on (part, ctx, (size_t)read->member, read->ticket, result, payload);
    else if (result->status == CHUNK_DONE &&
             find_place (part, transfer, result->step, true, &place) &&
             place.round->state == ROUND_OPEN)
        take_result (part, ctx, &place, result, payload);
    free_read (read);
}

static void measure_answer (part_t *part, context_t *ctx, round_t *round,
                            const chunk_result_t *result, const payload_t *payload)
{
    const record_key_t *node = &part_peer (part)->address.node;
    int64_t since_ns = context_now (ctx) - round->closed_ns;
    if (payload)
        part_count_traffic (part, node, (data_codec_t)result->codec, 0, payload->size);
    profiler_add_answer (&part->profiler, part_is_remote (part, node) ? node : NULL, since_ns,
                         result->waited_us);
    round->closed_ns += result->waited_us < (uint64_t)since_ns / 1000
                            ? (int64_t)result->waited_us * 1000
                            : since_ns;
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    place_t place;
    part_t *part = owner;
    if (transfer->push.mode == PUSH_READ) {
        end_read (part, ctx, transfer, result, payload);
        return;
    }
    if (transfer->push.mode != PUSH_CONTRIBUTE ||
        !find_place (part, transfer, transfer->push.terms.step, false, &place) ||
        place.round->state != ROUND_CLOSED)
        return;
    if (result->status == CHUNK_REFUSED) {
        round_reopen (place.round);
        answer_refuse_round (part, ctx, place.round,
                             result->code ? (nexus_code_t)result->code : NEXUS_INVALID,
                             result->text);
        return;
    }
    measure_answer (part, ctx, place.round, result, payload);
    /*  The shard may be further than this round. Then all ranks here get the newer parameters. */
    if (result->step != transfer->push.terms.step &&
        (!find_place (part, transfer, result->step, true, &place) ||
         place.round->state == ROUND_DONE))
        return;
    take_result (part, ctx, &place, result, payload);
}

static void dropped (void *owner, transfer_t *transfer)
{
    (void)owner;
    if (transfer->push.mode == PUSH_READ)
        free_read (transfer->context);
}

/*  Tells a new shard which results this relay still has: of parameters, the newest ones. */
static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)peer;
    part_t *part = owner;
    round_t *round;
    STORE_EACH_SERIES (series, &part->store)
        for (size_t s = 0; s < series->step_count; s++)
            for (size_t local = 0; (round = step_next_round (series->steps[s], &local)); local++)
                if (round->state == ROUND_DONE && (series->operation != OPERATION_UPDATE ||
                                                   series_newest (series, local).round == round))
                    offer (part, ctx, &(place_t){series, series->steps[s], local, round});
}

static const uplink_events_t events = {
    .load = load, .ended = ended, .dropped = dropped, .replaced = replaced};

/*  ---- when the ranks add among themselves ---------------------------------------------------- */

static void send_orders (part_relay_t *self, context_t *ctx)
{
    size_t rank;
    sum_order_t order;
    const part_t *part = self->part;
    while (rendezvous_next_order (&self->rendezvous, &rank, &order)) {
        if (rank >= part->roster->ranks)
            continue;
        address_t to = address_remote (&part->roster->members[rank].key, "contributor", 0);
        order.job_id = part->job_id;
        order.codec = (int)codec_auto_choice (&part->encoding);
        if (!record_key_is_zero (&to.node))
            context_send (ctx, &to, &sum_order_record, &order);
    }
}

static void take_offer (part_relay_t *self, context_t *ctx, const message_t *message,
                        const sum_offer_t *with)
{
    const roster_t *all = self->part->roster;
    if (message->role != ROLE_TASK || strcmp (with->job_id, self->part->job_id) != 0 ||
        with->member >= all->ranks || !all->members[with->member].exists ||
        !record_key_equal (&all->members[with->member].key, &message->from.node))
        return; /* the rank repeats it, and then the views may agree */
    bool had_failed = self->rendezvous.has_failed;
    rendezvous_take_offer (&self->rendezvous, with);
    if (self->rendezvous.has_failed && !had_failed)
        log_warning (
            context_log (ctx), "the GPUs of this worker do not add their gradients with NCCL",
            LOG_TEXT ("job", self->part->job_id), LOG_TEXT ("reason", self->rendezvous.fault));
    send_orders (self, ctx);
}

/*  ---- the role ------------------------------------------------------------------------------- */

static void take_push (part_t *part, context_t *ctx, const message_t *message,
                       const chunk_push_t *push)
{
    intake_t intake = intake_push (part, ctx, message, push);
    switch (intake.kind) {
    case INTAKE_NOTHING:
    case INTAKE_LATE: /* jobs with a quorum have no relays */
        break;
    case INTAKE_READ:
        if (part->up.count < TRANSFERS_MAX && !is_reading (part, push))
            read_up (part, ctx, push);
        else
            answer_status (part, ctx, &(question_t){message, push->ticket, push->terms.step},
                           CHUNK_PENDING, NULL);
        break;
    case INTAKE_FAULT:
        send_fault (part, ctx, &intake.place);
        break;
    case INTAKE_ADDED:
        advance (part, ctx, &intake.place);
        break;
    case INTAKE_ADOPTED:
        offer (part, ctx, &intake.place);
        answer_finish_round (part, ctx, &intake.place);
        break;
    }
}

static void relay_receive (void *state, context_t *ctx, const message_t *message)
{
    part_relay_t *self = state;
    const chunk_push_t *push = message_body (message, chunk_push);
    const sum_offer_t *with = message_body (message, sum_offer);
    if (push)
        take_push (self->part, ctx, message, push);
    else if (with)
        take_offer (self, ctx, message, with);
}

static void regroup (void *owner, context_t *ctx, const place_t *place)
{
    (void)ctx;
    part_t *part = owner;
    if (round_regroup (place->round, &part->store.quota, part_roster (part, place->step->ranks),
                       false))
        take_back (part, place);
}

/*  Other ranks belong to the sums of this relay now. */
static void reopen (void *owner, context_t *ctx, const place_t *place)
{
    take_back (owner, place);
    if (place->round->combined && place->round->state == ROUND_OPEN)
        answer_divide_round (owner, ctx, place->round);
}

/*  Sets the member that this relay is for the one above. */
static void set_identity (part_t *part, context_t *ctx, const relay_t *above)
{
    size_t first = 0;
    while (first + 1 < part->roster->ranks && !part->roster->members[first].exists)
        first++;
    const roster_t *peers = roster_new (&part->view, part->number, above, part->roster->ranks);
    uint64_t incarnation = peers->members[first].incarnation;
    roster_release (&peers);
    if (part->up.incarnation != incarnation)
        store_visit_open (&part->store, context_now (ctx), reopen, part, ctx);
    uplink_set_identity (&part->up, ctx, first, incarnation);
}

static void relay_set_view (void *state, context_t *ctx)
{
    part_relay_t *self = state;
    part_t *part = self->part;
    level_t *level = level_new (&part->view);
    relay_t above =
        level_above_relay (level, part->number, &(relay_t){part->args->relay, part->node});
    level_destroy (&level);
    store_visit_open (&part->store, context_now (ctx), regroup, part, ctx);
    set_identity (part, ctx, &above);
    if (part->args->relay == RELAY_OF_WORKER && !part->number) {
        rendezvous_set_members (&self->rendezvous, part->up.incarnation, part->roster->members,
                                part->roster->ranks);
        send_orders (self, ctx);
    }
    shard_address_t address = uplink_find_address (&part->view, part->number, &above);
    const group_host_t *host = part_find_host (part, &address.node);
    part_set_peer (part, ctx, &address, host ? host->endpoint : NULL);
    store_visit_open (&part->store, context_now (ctx), advance, part, ctx);
}

static void poll_round (void *owner, context_t *ctx, const place_t *place)
{
    if (place->round->state != ROUND_OPEN)
        return;
    ask_for_round (owner, ctx, place);
    answer_want (owner, ctx, place->round);
    advance (owner, ctx, place);
}

static void relay_poll (void *state, context_t *ctx)
{
    const part_relay_t *self = state;
    store_visit_open (&self->part->store, context_now (ctx), poll_round, self->part, ctx);
}

static void relay_describe (const void *state, exchange_profile_t *profile)
{
    const part_relay_t *self = state;
    if (self->rendezvous.has_failed)
        profile->nccl_fault = self->rendezvous.fault;
}

static const char *relay_check_round (const void *state, const place_t *place)
{
    (void)state;
    const round_t *round = place->round;
    for (size_t i = 0; round->state == ROUND_CLOSED && i < round_size (round); i++) {
        const member_t *member = &round->roster->members[i];
        if (member->exists && !member->done && !round->members[i].present)
            return "a relay has sent a sum that lacks one of its members";
    }
    return NULL;
}

static void relay_start (void *state, part_t *part)
{
    part_relay_t *self = state;
    self->part = part;
    self->rendezvous.start = part->start;
    part->up.events = &events;
    part->up.owner = part;
}

static void relay_adopt (void *state, context_t *ctx)
{
    (void)ctx;
    carry_over_read (((part_relay_t *)state)->part, NULL);
}

static void relay_stop (void *state)
{
    part_relay_t *self = state;
    if (adoption_has_begun (self->part->args->adoption))
        carry_over_write (self->part, NULL);
    carry_over_free (self->part);
    rendezvous_free (&self->rendezvous);
}

const shard_role_t relay_role = {.size = sizeof (part_relay_t),
                                 .start = relay_start,
                                 .adopt = relay_adopt,
                                 .set_view = relay_set_view,
                                 .receive = relay_receive,
                                 .poll = relay_poll,
                                 .describe = relay_describe,
                                 .check_round = relay_check_round,
                                 .stop = relay_stop};
