/*  legacy - translates replication for a copy on a worker of release 7317fe0 */
#include "actors/aggregator/shard/legacy.h"

replica_message_t legacy_read (const chunk_push_t *push)
{
    replica_head_t head = {push->job_id, push->shard, push->generation, push->ticket};
    switch (push->mode) {
    case PUSH_MIRROR:
        return (replica_message_t){
            &replica_update_record,
            .update = {head, push->terms, push->chunk, push->codec, push->result_codec, {0}}};
    case PUSH_STATE:
        return (replica_message_t){&replica_state_record,
                                   .state = {head, push->terms, push->chunk, push->restored, {0}}};
    case PUSH_COPIED:
        return (replica_message_t){&replica_probe_record,
                                   .probe = {head, push->terms, push->chunk}};
    case PUSH_COMPLETE:
        return (replica_message_t){&replica_complete_record, .complete = {head, 0}};
    case PUSH_HOLD:
    case PUSH_RESULT:
        return (replica_message_t){
            &replica_result_record,
            .result = {head, push->terms, push->chunk, push->mode == PUSH_HOLD}};
    case PUSH_CLAIM:
        return (replica_message_t){&replica_claim_record, .claim = {head, push->terms.step}};
    default:
        return (replica_message_t){.head = head};
    }
}

static chunk_push_t make_push (const replica_head_t *head, push_mode_t mode,
                               const round_terms_t *terms, uint64_t chunk)
{
    return (chunk_push_t){.job_id = head->job_id,
                          .terms = *terms,
                          .chunk = chunk,
                          .mode = (int)mode,
                          .shard = head->shard,
                          .generation = head->generation,
                          .ticket = head->ticket,
                          .codec = CODEC_NONE,
                          .result_codec = CODEC_NONE};
}

chunk_push_t legacy_write (const replica_message_t *message)
{
    const replica_head_t *head = &message->head;
    chunk_push_t push = make_push (head, PUSH_COMPLETE, &(round_terms_t){.tensor = ""}, 0);
    if (message->kind == &replica_update_record) {
        push = make_push (head, PUSH_MIRROR, &message->update.terms, message->update.chunk);
        push.codec = message->update.codec;
        push.result_codec = message->update.result_codec;
    } else if (message->kind == &replica_state_record) {
        push = make_push (head, PUSH_STATE, &message->state.terms, message->state.chunk);
        push.restored = message->state.restored;
    } else if (message->kind == &replica_probe_record) {
        push = make_push (head, PUSH_COPIED, &message->probe.terms, message->probe.chunk);
    } else if (message->kind == &replica_result_record) {
        push = make_push (head, message->result.is_offer ? PUSH_HOLD : PUSH_RESULT,
                          &message->result.terms, message->result.chunk);
    } else if (message->kind == &replica_claim_record) {
        push.mode = PUSH_CLAIM;
        push.terms.step = message->claim.progress;
    }
    return push;
}
