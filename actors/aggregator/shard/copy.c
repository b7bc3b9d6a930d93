/*  copy - one of the two copies of a part: it is in use or stands by, as the view says */
#include "actors/aggregator/shard/carry_over.h"
#include "actors/aggregator/shard/first_model.h"
#include "actors/aggregator/shard/first_saved.h"
#include "actors/aggregator/shard/intake.h"
#include "actors/aggregator/shard/merge_intake.h"
#include "actors/aggregator/shard/primary.h"
#include "actors/aggregator/shard/replication.h"
#include "actors/aggregator/shard/role.h"
#include "actors/aggregator/shard/saved.h"
#include "actors/aggregator/shard/standby.h"
#include "runtime/planted.h"

typedef struct {
    part_t *part;
    recovery_t recovery;
    primary_t primary;
    merges_t merges;
    bool in_use;   /* by the last view */
    bool is_short; /* of memory for the last data of the other copy */
} part_copy_t;

/*  Call it when the view or the recovery may have changed. */
static void update_serving (part_copy_t *self)
{
    merges_set_serving (&self->merges, self->in_use && self->recovery.state == RECOVERY_READY);
}

/*  ---- transfers to the other copy ------------------------------------------------------------ */

static void send_transfer (void *owner, context_t *ctx, const address_t *to,
                           const transfer_t *transfer, push_mode_t mode)
{
    part_copy_t *self = owner;
    if (merge_copy_owns (transfer))
        merge_copy_write (&self->merges.copy, ctx, to, transfer, mode);
    else
        replication_send (self->part, ctx, to, transfer, mode);
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    (void)payload;
    part_copy_t *self = owner;
    self->primary.copy_is_silent = false;
    self->part->shortage[0] = '\0';
    if (merge_copy_owns (transfer))
        merges_take_answer (&self->merges, ctx, transfer, (chunk_status_t)result->status);
    else if (transfer->kind <= REPLICATION_STATE || transfer->kind == REPLICATION_LATE)
        primary_take_answer (&self->primary, ctx, transfer, (chunk_status_t)result->status);
    else if (transfer->kind == REPLICATION_CLAIM && result->status == CHUNK_DONE)
        recovery_become_ready (&self->recovery, ctx);
}

static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)peer;
    part_copy_t *self = owner;
    self->part->shortage[0] = '\0';
    primary_forget_copy (&self->primary);
    recovery_renew_claim (&self->recovery);
    if (self->in_use)
        primary_pump (&self->primary, ctx);
}

static const uplink_events_t events = {.ended = ended, .replaced = replaced};

/*  ---- messages ------------------------------------------------------------------------------- */

static void continue_intake (part_copy_t *self, context_t *ctx, intake_t intake)
{
    if (intake.kind == INTAKE_ADOPTED)
        intake.place = answer_finish_round (self->part, ctx, &intake.place);
    if (self->in_use && (intake.kind == INTAKE_ADOPTED || intake.kind == INTAKE_ADDED))
        primary_advance (&self->primary, ctx, intake.place);
    if (intake.kind == INTAKE_LATE)
        primary_take_late (&self->primary, ctx, &intake.place);
}

static bool is_parameters (const part_t *part, const round_terms_t *terms, uint64_t chunk)
{
    return terms->operation == OPERATION_UPDATE && !part_check_round (part, terms, chunk);
}

static bool is_valid (const part_t *part, const replica_message_t *body)
{
    if (body->kind == &replica_update_record)
        return is_parameters (part, &body->update.terms, body->update.chunk) &&
               body->update.codec != CODEC_AUTO && body->update.result_codec != CODEC_AUTO;
    if (body->kind == &replica_state_record)
        return is_parameters (part, &body->state.terms, body->state.chunk);
    if (body->kind == &replica_probe_record)
        return is_parameters (part, &body->probe.terms, body->probe.chunk);
    if (body->kind == &replica_result_record)
        return !part_check_round (part, &body->result.terms, body->result.chunk);
    if (body->kind == &replica_late_record)
        return part->view.aggregation.quorum && body->late.step && body->late.codec != CODEC_AUTO &&
               body->late.chunk % part->view.aggregation.shards == part->number;
    if (body->kind == &replica_complete_record)
        return !body->complete.start || body->complete.start == part->start;
    return body->kind;
}

/*  Takes what the other copy sends because it is in use. While the copies change their roles, both may
    have closed an update, from different members. So a copy that is in use takes nothing: the version
    of the one that stays in use counts. */
static chunk_status_t follow (part_copy_t *self, context_t *ctx, const replica_message_t *body,
                              payload_t *payload)
{
    if (self->in_use && body->kind != &replica_complete_record)
        return CHUNK_STALE;
    if (body->kind == &replica_update_record)
        return standby_take_update (self->part, ctx, &body->update, payload);
    if (body->kind == &replica_state_record)
        return standby_take_state (self->part, ctx, &body->state, payload);
    if (body->kind == &replica_late_record)
        return standby_take_late (self->part, &body->late, payload);
    if (body->kind == &replica_probe_record)
        return standby_take_probe (self->part, &body->probe);
    recovery_become_ready (&self->recovery, ctx);
    return CHUNK_DONE;
}

/*  Returns whether there is memory for what the other copy has sent. If not, it answers. */
static bool has_room (part_copy_t *self, context_t *ctx, const question_t *question)
{
    nexus_error_t error;
    part_t *part = self->part;
    bool was_short = self->is_short;
    const payload_t *payload = question->message->payload;
    if (!payload)
        return true;
    self->is_short = !quota_allows (&part->store.quota, payload->size);
    if (!self->is_short)
        return true;
    store_refuse_memory (&part->store, &error);
    if (!was_short)
        log_warning (context_log (ctx), "the second copy of an aggregator lacks memory",
                     LOG_TEXT ("job", part->job_id), LOG_TEXT ("reason", error.text));
    answer_postpone (part, ctx, question, &error);
    return false;
}

static void receive_replica (part_copy_t *self, context_t *ctx, const message_t *message,
                             const replica_message_t *body)
{
    part_t *part = self->part;
    question_t question = {.message = message, .ticket = body->head.ticket};
    if (!replication_is_genuine (part, message, &body->head) || !is_valid (part, body)) {
        answer_status (part, ctx, &question, CHUNK_STALE, "not the other copy");
        return;
    }
    if (body->kind == &replica_claim_record) {
        answer_status (part, ctx, &question,
                       recovery_take_claim (&self->recovery, ctx, body->claim.progress), NULL);
        return;
    }
    if (message->payload)
        part_count_traffic (part, part_sender (part, message),
                            body->kind == &replica_update_record ? (data_codec_t)body->update.codec
                                                                 : CODEC_NONE,
                            0, message->payload->size);
    recovery_yield (&self->recovery);
    if (!has_room (self, ctx, &question))
        return;
    if (body->kind == &replica_result_record)
        continue_intake (self, ctx,
                         intake_from_copy (part, ctx, &question, &body->result.terms,
                                           body->result.chunk, body->result.is_offer));
    else
        answer_status (part, ctx, &question, follow (self, ctx, body, message->payload), NULL);
}

static void receive_merged (part_copy_t *self, context_t *ctx, const message_t *message,
                            const merge_head_t *about)
{
    part_t *part = self->part;
    question_t question = {.message = message, .ticket = about->head.ticket};
    if (!replication_is_genuine (part, message, &about->head) ||
        !is_parameters (part, &about->terms, about->chunk) || !about->terms.timeline ||
        self->merges.serves) {
        answer_status (part, ctx, &question, PLANTED (BOTH_COPIES_SERVE) ? CHUNK_DONE : CHUNK_STALE,
                       "not the copy in use");
        return;
    }
    const replica_merge_step_t *step = message_body (message, replica_merge_step);
    if (message->payload && (!step || step->step.codec != CODEC_AUTO))
        part_count_traffic (part, part_sender (part, message),
                            step ? (data_codec_t)step->step.codec : CODEC_NONE, 0,
                            message->payload->size);
    recovery_yield (&self->recovery);
    if (has_room (self, ctx, &question))
        answer_status (part, ctx, &question, merge_copy_follow (&self->merges.copy, message), NULL);
}

/*  Returns false unless this is the second copy, and a rank beside it gives it version 0 of a chunk. */
static bool receive_first (part_copy_t *self, context_t *ctx, const message_t *message,
                           const chunk_push_t *push)
{
    const question_t question = {.message = message, .ticket = push->ticket};
    if (self->in_use || self->recovery.state != RECOVERY_READY ||
        !first_model_is_from_beside (self->part, message, push))
        return false;
    if (!has_room (self, ctx, &question))
        return true;
    if (push->terms.timeline)
        merge_copy_take_first (&self->merges.copy, push, message->payload);
    else
        standby_take_state (self->part, ctx,
                            &(replica_state_t){.terms = push->terms, .chunk = push->chunk},
                            message->payload);
    answer_status (self->part, ctx, &question, CHUNK_DONE, NULL);
    return true;
}

/*  Updates wait for a copy that may take over. If that lacks memory, the ranks must learn it. */
static bool refuse_for_copy (part_copy_t *self, context_t *ctx, const message_t *message,
                             const chunk_push_t *push)
{
    payload_t *payload;
    const char *shortage = self->part->shortage;
    const group_shard_t *other = part_other_copy (self->part);
    if (!*shortage || push->terms.operation != OPERATION_UPDATE || !other || !other->ready)
        return false;
    if (!intake_admit (self->part, ctx, message, push, &payload))
        return true;
    payload_release (&payload);
    answer_refuse (self->part, ctx, &(question_t){message, push->ticket, push->terms.step},
                   "memory", NEXUS_EXHAUSTED, "the second copy of %s", shortage);
    return true;
}

static void dispatch (part_copy_t *self, context_t *ctx, const message_t *message)
{
    replica_message_t body;
    const chunk_push_t *push = message_body (message, chunk_push);
    const merge_head_t *about = merge_copy_find_head (message);
    update_serving (self);
    if (about)
        receive_merged (self, ctx, message, about);
    else if (replication_read (message, &body))
        receive_replica (self, ctx, message, &body);
    else if (saved_take_request (&self->merges.store, ctx, message) || !push ||
             receive_first (self, ctx, message, push) ||
             refuse_for_copy (self, ctx, message, push))
        return;
    else if (push->terms.timeline)
        merge_intake_push (&self->merges, ctx, message, push);
    else
        continue_intake (self, ctx, intake_push (self->part, ctx, message, push));
}

static void copy_receive (void *state, context_t *ctx, const message_t *message)
{
    part_copy_t *self = state;
    message_t *push;
    if (!first_saved_take_reply (self->part, message, &push)) {
        dispatch (self, ctx, message);
        return;
    }
    if (push)
        dispatch (self, ctx, push);
    message_release (&push);
    first_model_poll (self->part, ctx);
}

/*  ---- the role ------------------------------------------------------------------------------- */

/*  If the other copy is in use, the members contribute there. */
static void regroup (void *owner, context_t *ctx, const place_t *place)
{
    (void)ctx;
    part_t *part = owner;
    round_regroup (place->round, &part->store.quota, part_roster (part, place->step->ranks),
                   !part_is_used (part));
}

static void advance (void *owner, context_t *ctx, const place_t *place)
{
    primary_advance (owner, ctx, *place);
}

static void copy_set_view (void *state, context_t *ctx)
{
    part_copy_t *self = state;
    part_t *part = self->part;
    size_t other = level_other_copy (&part->view, part->index);
    const group_shard_t *copy = &part->view.shards.items[other];
    shard_address_t address = {.node = copy->node,
                               .instance = shard_instance (part->job_id, other),
                               .shard = other,
                               .generation = copy->generation,
                               .ready = other != part->index && !record_key_is_zero (&copy->node)};
    bool steps_down = self->in_use && !part_is_used (part);
    self->in_use = part_is_used (part);
    update_serving (self);
    store_visit_open (&part->store, context_now (ctx), regroup, part, ctx);
    part_set_peer (part, ctx, &address, address.ready ? copy->endpoint : NULL);
    if (steps_down) {
        primary_step_down (&self->primary, ctx);
        recovery_renew_claim (&self->recovery);
    }
    recovery_decide (&self->recovery, ctx);
    if (self->in_use)
        store_visit_open (&part->store, context_now (ctx), advance, &self->primary, ctx);
    update_serving (self);
    merges_poll (&self->merges, ctx);
    first_model_poll (self->part, ctx);
}

static void copy_poll (void *state, context_t *ctx)
{
    part_copy_t *self = state;
    if (!self->part->up.count)
        self->part->shortage[0] = '\0';
    if (*self->part->shortage) /* rounds go on without a copy that is not ready */
        self->primary.copy_is_silent = self->merges.copy.is_silent = true;
    if (self->in_use)
        primary_poll (&self->primary, ctx);
    update_serving (self);
    merges_poll (&self->merges, ctx);
    first_model_poll (self->part, ctx);
}

static void copy_tick (void *state, context_t *ctx)
{
    part_copy_t *self = state;
    recovery_tick (&self->recovery, ctx);
    if (self->in_use)
        primary_pump (&self->primary, ctx);
}

static const char *copy_check_round (const void *state, const place_t *place)
{
    const part_copy_t *self = state;
    const round_t *round = place->round;
    if (round->combined)
        return "a shard has combined contributions";
    if (round->state == ROUND_CLOSED && place->series->operation != OPERATION_UPDATE)
        return "the result of a collective is held back";
    for (size_t i = 0; !self->in_use && i < round_size (round); i++)
        if (round->members[i].present && !round->roster->members[i].done)
            return "a running member waits at the copy that is not in use";
    return NULL;
}

static const char *copy_check (const void *state)
{
    const part_copy_t *self = state;
    if (!self->merges.serves && !TAILQ_EMPTY (&self->merges.store.busy))
        return "a rank waits for a merge at the copy that is not in use";
    return merge_store_check (&self->merges.store);
}

static void copy_start (void *state, part_t *part)
{
    part_copy_t *self = state;
    self->part = part;
    merges_init (&self->merges, part);
    self->primary =
        (primary_t){.part = part, .recovery = &self->recovery, .merges = &self->merges.copy};
    part->up.events = &events;
    part->up.send = send_transfer;
    part->up.owner = self;
    recovery_start (&self->recovery, &self->merges.store);
}

static void copy_adopt (void *state, context_t *ctx)
{
    part_copy_t *self = state;
    if (carry_over_read (self->part, &self->merges.store))
        recovery_become_ready (&self->recovery, ctx);
}

static void stop (void *state)
{
    part_copy_t *self = state;
    part_t *part = self->part;
    bool carries = adoption_has_begun (part->args->adoption) &&
                   self->recovery.state == RECOVERY_READY && carry_over_fits (part);
    if (carries)
        carry_over_write (part, &self->merges.store);
    recovery_stop (&self->recovery, !carries && !part->fault.code);
    merges_free (&self->merges);
}

const shard_role_t copy_role = {.size = sizeof (part_copy_t),
                                .start = copy_start,
                                .adopt = copy_adopt,
                                .set_view = copy_set_view,
                                .receive = copy_receive,
                                .poll = copy_poll,
                                .tick = copy_tick,
                                .check_round = copy_check_round,
                                .check = copy_check,
                                .stop = stop};
