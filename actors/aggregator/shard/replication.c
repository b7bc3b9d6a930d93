/*  replication - the transfers to the other copy, and the messages that they are sent as */
#include "actors/aggregator/shard/replication.h"

#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/lates.h"
#include "runtime/planted.h"
#include "actors/aggregator/shard/spilling.h"

/*  ---- transfers ------------------------------------------------------------------------------ */

bool replication_has_peer (const part_t *self)
{
    return part_peer (self)->address.ready;
}

data_codec_t replication_choose_codec (part_t *self, const round_terms_t *terms, bool wants_int2)
{
    return replication_has_peer (self) && part_is_remote (self, &part_peer (self)->address.node)
               ? compute_result_codec (compute_remote_codec (self, terms, wants_int2))
               : CODEC_NONE;
}

void replication_start_chunk (part_t *self, context_t *ctx, replication_kind_t kind,
                              const place_t *place)
{
    const payload_t *result = kind == REPLICATION_RESULT ? NULL : place->round->result;
    uplink_start (
        &self->up, ctx,
        &(transfer_t){.push = {.terms = place->step->terms,
                               .chunk = store_chunk (&self->store, place),
                               .mode = kind == REPLICATION_RESULT ? PUSH_HOLD : PUSH_RESULT},
                      .kind = (int)kind,
                      .context = place->step,
                      .bytes = result ? result->size : 0});
}

void replication_start_complete (part_t *self, context_t *ctx)
{
    uplink_start (&self->up, ctx,
                  &(transfer_t){.push = {.mode = PUSH_READ}, .kind = REPLICATION_COMPLETE});
}

void replication_start_claim (part_t *self, context_t *ctx, uint64_t progress)
{
    uplink_start (&self->up, ctx,
                  &(transfer_t){.push = {.terms = {.step = progress}, .mode = PUSH_READ},
                                .kind = REPLICATION_CLAIM});
}

void replication_start_late (part_t *self, context_t *ctx, series_t *series, size_t local,
                             late_t *late)
{
    chunk_push_t about = {.terms = {.step = late->summand.step},
                          .chunk = store_chunk (&self->store, &(place_t){.local = local}),
                          .mode = PUSH_RESULT,
                          .member = late->member};
    late->transfer = uplink_start (
        &self->up, ctx, &(transfer_t){.push = about, .kind = REPLICATION_LATE, .context = series});
}

late_t *replication_find_late (const part_t *self, const transfer_t *transfer, place_t *ret_place)
{
    *ret_place = (place_t){.series = transfer->context,
                           .local = (size_t)(transfer->push.chunk / self->store.args.parts)};
    return lates_find (series_slot (ret_place->series, ret_place->local), transfer->push.member,
                       transfer->push.terms.step);
}

bool replication_find_place (part_t *self, const transfer_t *transfer, place_t *ret_place)
{
    return transfer->context && store_find (&self->store, &transfer->push.terms,
                                            transfer->push.chunk, false, ret_place, NULL);
}

bool replication_is_old (const place_t *place)
{
    uint64_t version = place->step->terms.step;
    place_t next = series_place (place->series, version + 1, place->local);
    place_t newest = series_newest (place->series, place->local);
    return (next.round && next.round->state == ROUND_CLOSED) ||
           (newest.round && newest.step->terms.step > version);
}

/*  ---- sending -------------------------------------------------------------------------------- */

static payload_t *retain (payload_t *payload)
{
    return payload ? payload_retain (payload) : NULL;
}

/*  Returns the parameters, the state of the optimizer and the residual, one after the other; of an
    older version only the parameters. */
static payload_t *load_state (part_t *self, const place_t *place)
{
    payload_t *parameters = place->round->result;
    if (!parameters || replication_is_old (place) || PLANTED (OPTIMIZER_FORGOTTEN))
        return spilling_load (self, parameters);
    const slot_t *slot = series_slot (place->series, place->local);
    payload_t *arrays[] = {parameters, slot->arrays[SLOT_STATE], slot->arrays[SLOT_RESIDUAL]};
    return spilling_join (self, arrays, 3);
}

/*  The caller frees the items. */
static record_ints_t list_counted (const place_t *place)
{
    const slot_t *slot = series_slot (place->series, place->local);
    record_ints_t counted = {.count = slot->tallies.count};
    if (counted.count)
        counted.items = memory_new (counted.count * sizeof (*counted.items));
    for (size_t i = 0; i < counted.count; i++)
        counted.items[i] = (int64_t)slot->tallies.items[i].counted;
    return counted;
}

static int codec_or_none (uint8_t codec)
{
    return codec ? codec : CODEC_NONE;
}

static void send_data (part_t *self, context_t *ctx, const address_t *to, replication_kind_t kind,
                       const replica_head_t *head, const place_t *place)
{
    replica_message_t message;
    payload_t *payload;
    const round_t *round = place->round;
    const round_terms_t *terms = &place->step->terms;
    uint64_t chunk = store_chunk (&self->store, place);
    record_ints_t counted = {0};
    int codec = CODEC_NONE;
    if (kind == REPLICATION_RESULT) {
        message =
            (replica_message_t){&replica_result_record, .result = {*head, *terms, chunk, false}};
        payload = spilling_load (self, round->result);
    } else if (kind == REPLICATION_STATE) {
        counted = list_counted (place);
        message = (replica_message_t){&replica_state_record,
                                      .state = {*head, *terms, chunk, round->restored, counted}};
        payload = load_state (self, place);
    } else {
        int result_codec = round->encoded ? round->encoded_codec : CODEC_NONE;
        codec = codec_or_none (round->reduced_codec);
        counted = list_counted (place);
        message = (replica_message_t){
            &replica_update_record, .update = {*head, *terms, chunk, codec, result_codec, counted}};
        payload = retain (round->reduced);
    }
    if (payload)
        part_count_traffic (self, &part_peer (self)->address.node, (data_codec_t)codec,
                            payload->size, 0);
    part_send (self, ctx, to, message.kind, &message.head, payload);
    free (counted.items);
}

static void send_late (part_t *self, context_t *ctx, const address_t *to,
                       const replica_head_t *head, const transfer_t *transfer, push_mode_t mode)
{
    place_t place;
    const late_t *late = replication_find_late (self, transfer, &place);
    const summand_t *summand = &late->summand;
    replica_late_t message = {*head,         place.series->tensor, transfer->push.chunk,
                              late->member,  summand->step,        summand->weight,
                              summand->codec};
    payload_t *payload = mode == PUSH_RESULT ? retain (summand->payload) : NULL;
    if (payload)
        part_count_traffic (self, &part_peer (self)->address.node, (data_codec_t)summand->codec,
                            payload->size, 0);
    context_send_payload (ctx, to, &replica_late_record, &message, &payload);
}

void replication_send (part_t *self, context_t *ctx, const address_t *to,
                       const transfer_t *transfer, push_mode_t mode)
{
    place_t place;
    replica_message_t message;
    const chunk_push_t *about = &transfer->push;
    const shard_address_t *peer = &part_peer (self)->address;
    replica_head_t head = {self->job_id, peer->shard, peer->generation, about->ticket};
    if (transfer->kind == REPLICATION_LATE) {
        send_late (self, ctx, to, &head, transfer, mode);
        return;
    }
    if (mode == PUSH_RESULT && replication_find_place (self, transfer, &place)) {
        send_data (self, ctx, to, (replication_kind_t)transfer->kind, &head, &place);
        return;
    }
    if (transfer->kind == REPLICATION_COMPLETE)
        message = (replica_message_t){&replica_complete_record,
                                      .complete = {head, part_peer (self)->start}};
    else if (transfer->kind == REPLICATION_CLAIM)
        message = (replica_message_t){&replica_claim_record, .claim = {head, about->terms.step}};
    else if (transfer->kind == REPLICATION_RESULT)
        message = (replica_message_t){&replica_result_record,
                                      .result = {head, about->terms, about->chunk, true}};
    else
        message =
            (replica_message_t){&replica_probe_record, .probe = {head, about->terms, about->chunk}};
    part_send (self, ctx, to, message.kind, &message.head, NULL);
}

/*  ---- receiving ------------------------------------------------------------------------------ */

static bool is_from_copy (const part_t *self, const message_t *message)
{
    const shard_address_t *peer = &part_peer (self)->address;
    return part_other_copy (self) && message->from.instance == peer->instance &&
           record_key_equal (&peer->node, part_sender (self, message));
}

bool replication_read (const message_t *message, replica_message_t *ret_body)
{
    static const record_t *const kinds[] = {&replica_update_record, &replica_state_record,
                                            &replica_probe_record,  &replica_complete_record,
                                            &replica_result_record, &replica_claim_record,
                                            &replica_late_record};
    for (size_t i = 0; i < sizeof (kinds) / sizeof (kinds[0]); i++)
        if (message->kind == kinds[i]) {
            ret_body->kind = message->kind;
            memcpy (&ret_body->head, message->body, message->kind->size);
            return true;
        }
    return false;
}

bool replication_is_genuine (const part_t *self, const message_t *message,
                             const replica_head_t *head)
{
    return is_from_copy (self, message) && head->shard == self->index &&
           head->generation == self->args->generation && head->job_id &&
           strcmp (head->job_id, self->job_id) == 0;
}
