/*  intake - takes the push of a member to its round */
#include "actors/aggregator/shard/intake.h"

#include "actors/aggregator/shard/admission.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/first_model.h"
#include "actors/aggregator/shard/lates.h"
#include "actors/aggregator/shard/momentum.h"
#include "runtime/planted.h"

#include <stdio.h>

/*  So long, ranks whose calls differ from those of other ranks are refused. */
enum { FAULT_MS = 5000 };

/*  A push that is being handled. */
typedef struct {
    part_t *part;
    context_t *ctx;
    question_t question;
    const chunk_push_t *push;
    payload_t *payload; /* or NULL */
} arrival_t;

static const intake_t nothing = {.kind = INTAKE_NOTHING};

static intake_t reply (const arrival_t *in, chunk_status_t status)
{
    answer_status (in->part, in->ctx, &in->question, status, NULL);
    return nothing;
}

/*  Refuses the push with a text that begins with its round. */
static intake_t refuse (const arrival_t *in, const char *reason, nexus_code_t code, const char *why)
{
    const round_terms_t *terms = &in->push->terms;
    answer_refuse (in->part, in->ctx, &in->question, reason, code, "%s %llu of tensor %s: %s",
                   record_choice_name (&data_operation_choices, terms->operation),
                   (unsigned long long)terms->step, data_tensor_name (terms), why);
    return nothing;
}

static intake_t refuse_memory (const arrival_t *in)
{
    nexus_error_t error = {0};
    store_refuse_memory (&in->part->store, &error);
    return refuse (in, "memory", error.code, error.text);
}

/*  ---- results that exist --------------------------------------------------------------------- */

/*  Returns whether the round was complete without this contribution. */
static bool misses (const arrival_t *in, const place_t *place)
{
    if (!in->part->view.aggregation.quorum || in->push->mode > PUSH_ASK)
        return false;
    slot_t *slot = series_slot (place->series, place->local);
    return slot->tallies.count &&
           slot_tally (slot, in->push->member)->accepted < in->push->terms.step;
}

/*  Returns the gradient of this push if it was late, and no result contains it yet; else NULL. */
static late_t *find_late (const arrival_t *in, const place_t *place)
{
    return in->part->store.lates && place->round && in->push->mode <= PUSH_ASK
               ? lates_find (series_slot (place->series, place->local), in->push->member,
                             in->push->terms.step)
               : NULL;
}

static intake_t send_result (const arrival_t *in, const place_t *place)
{
    const chunk_push_t *push = in->push;
    if (push->mode == PUSH_ASK && (!push->lost || PLANTED (ANSWER_NOT_REPEATED)) &&
        place->round->told & UINT64_C (1) << push->member % 64)
        return reply (in, CHUNK_SENT);
    contribution_t to = {
        .own = {.step = push->mode == PUSH_READ ? place->step->terms.step : push->terms.step},
        .ticket = push->ticket,
        .has_base = push->has_base,
        .wants_int2 = push->wants_int2,
        .missed = misses (in, place) || find_late (in, place)};
    answer_deliver (in->part, in->ctx, place, push->member, &to);
    return nothing;
}

/*  Returns false unless the push reads the momentum of parameters that are here. */
static bool send_momentum (const arrival_t *in)
{
    char name[TENSOR_NAME_MAX + 1];
    round_terms_t terms;
    if (!momentum_is_read (in->push, name, &terms))
        return false;
    const store_t *store = &in->part->store;
    place_t place = series_newest (store_find_series (store, &terms),
                                   (size_t)(in->push->chunk / store->args.parts));
    if (place.round)
        momentum_send (in->part, in->ctx, in->push,
                       series_slot (place.series, place.local)->arrays[SLOT_STATE]);
    return place.round;
}

/*  Returns false unless the push has the hash of these first parameters. */
static bool confirm_hash (const arrival_t *in, const place_t *place)
{
    const payload_t *result = place->round->result;
    if (!in->push->hash || place->step->terms.step || !result || !spill_count_resident (result) ||
        chunk_hash (result->data, result->size) != in->push->hash)
        return false;
    const chunk_result_t same = {.ticket = in->push->ticket,
                                 .status = CHUNK_DONE,
                                 .codec = CODEC_NONE,
                                 .is_change = true,
                                 .restored = place->round->restored};
    answer_member (in->part, in->ctx, in->push->member, &same, NULL);
    return true;
}

static intake_t take_read (const arrival_t *in, const place_t *newest)
{
    const round_terms_t *terms = &in->push->terms;
    bool update = terms->operation == OPERATION_UPDATE;
    uint64_t wanted = terms->step + !update; /* a version + 1, or a step + 1 */
    if (in->part->args->relay)
        return (intake_t){.kind = INTAKE_READ};
    if (!newest->round)
        return send_momentum (in) || first_model_await (in->part, in->ctx, &in->question, in->push)
                   ? nothing
                   : reply (in, CHUNK_MISSING);
    place_t place = wanted ? series_place (newest->series, wanted - 1, newest->local) : *newest;
    if (place.round && place.round->state == ROUND_DONE)
        return update && confirm_hash (in, &place) ? nothing : send_result (in, &place);
    if (!update)
        return reply (in, CHUNK_MISSING);
    answer_refuse (in->part, in->ctx, &in->question, "version", NEXUS_NOT_FOUND,
                   "version %llu of the parameters %s is not kept any more: they are at %llu",
                   (unsigned long long)(wanted - 1), data_tensor_name (terms),
                   (unsigned long long)newest->step->terms.step);
    return nothing;
}

/*  ---- results that others have --------------------------------------------------------------- */

static intake_t take_hold (part_t *self, context_t *ctx, const question_t *question,
                           const place_t *place, uint16_t holder)
{
    round_t *round = place->round;
    round->holder = holder;
    round->holder_ticket = question->ticket;
    round->due_ns = 0;
    if (round->members || place->series->operation == OPERATION_UPDATE)
        answer_want (self, ctx, round);
    else
        answer_status (self, ctx, question, CHUNK_PENDING, "");
    return nothing;
}

/*  Takes over a result that an earlier shard has computed. */
static intake_t adopt (part_t *self, context_t *ctx, const question_t *question,
                       const place_t *place, data_codec_t codec, payload_t *payload)
{
    nexus_error_t error;
    if (payload && !quota_allows (&self->store.quota, payload->size)) {
        store_refuse_memory (&self->store, &error);
        answer_refuse (self, ctx, question, "memory", error.code, "a result: %s", error.text);
        return nothing;
    }
    const char *fault = compute_check_payload (
        &place->step->terms, store_elements (&self->store, place), codec, payload, true);
    payload_t *result =
        fault || !payload ? NULL : compute_decode (self, place, codec, payload, NULL);
    if (fault || (payload && !result)) {
        answer_refuse (self, ctx, question, "malformed", NEXUS_INVALID, "a result: %s",
                       fault ? fault : "it is damaged");
        return nothing;
    }
    answer_status (self, ctx, question, CHUNK_DONE, NULL);
    store_drop_restored (&self->store, place->series, place->local); /* it is older */
    place->round->result = result;
    return (intake_t){INTAKE_ADOPTED, *place};
}

intake_t intake_from_copy (part_t *self, context_t *ctx, const question_t *question,
                           const round_terms_t *terms, uint64_t chunk, bool is_offer)
{
    place_t place;
    if (!store_find (&self->store, terms, chunk, true, &place, NULL) ||
        place.round->state != ROUND_OPEN) {
        answer_status (self, ctx, question, CHUNK_DONE, NULL);
        return nothing;
    }
    return is_offer ? take_hold (self, ctx, question, &place, HOLDER_COPY)
                    : adopt (self, ctx, question, &place, CODEC_NONE, question->message->payload);
}

/*  ---- contributions -------------------------------------------------------------------------- */

/*  Returns false if the push was refused. */
static bool accept_payload (const arrival_t *in, const place_t *place, summand_t *ret_summand)
{
    nexus_error_t error;
    const char *reason =
        admission_accept (in->part, place, in->push, in->payload, ret_summand, &error);
    if (reason)
        answer_refuse (in->part, in->ctx, &in->question, reason, error.code, "%s", error.text);
    return !reason;
}

/*  Takes a contribution that misses its round, which is closed or done. Of an update, it counts in
    the step after that round. */
static intake_t take_late (const arrival_t *in, const place_t *place)
{
    summand_t summand;
    if (in->push->mode == PUSH_ASK)
        return reply (in, CHUNK_MISSING);
    if (!accept_payload (in, place, &summand))
        return nothing;
    if (place->series->operation != OPERATION_UPDATE || !summand.payload || !summand.step) {
        payload_release (&summand.payload);
        return place->round->state == ROUND_DONE ? send_result (in, place)
                                                 : reply (in, CHUNK_PENDING);
    }
    admission_own (in->part, place, &summand);
    late_t *late =
        lates_add (in->part, series_slot (place->series, place->local), in->push->member, &summand);
    payload_release (&summand.payload);
    if (!late)
        return refuse_memory (in);
    late->ticket = in->push->ticket;
    late->has_base = in->push->has_base;
    return (intake_t){INTAKE_LATE, *place};
}

/*  The ranks do not mean the same: tells all that have contributed, and later all that contribute. */
static void fail_step (part_t *self, context_t *ctx, step_t *step, const char *fault)
{
    round_t *round;
    step->fault = arena_printf (&step->arena, "%s", fault);
    if (!step->fault)
        step->fault = "the calls of the ranks differ";
    step->fault_ns = context_now (ctx) + MS_TO_NS (FAULT_MS);
    for (size_t i = 0; (round = step_next_round (step, &i)); i++)
        if (round->state == ROUND_OPEN)
            answer_refuse_round (self, ctx, round, NEXUS_INVALID, step->fault);
}

static intake_t announce (const arrival_t *in, const place_t *place)
{
    if (!part_enrol (in->part, place))
        return refuse_memory (in);
    if (round_announce (place->round, in->push))
        answer_pending (in->part, in->ctx, &in->question, place);
    return nothing;
}

static intake_t add (const arrival_t *in, const place_t *place)
{
    summand_t summand;
    if (!accept_payload (in, place, &summand))
        return nothing;
    bool fits =
        part_enrol (in->part, place) &&
        round_add (place->round, &in->part->store.quota, in->push, &summand, context_now (in->ctx));
    payload_release (&summand.payload);
    if (!fits)
        return refuse_memory (in);
    answer_want (in->part, in->ctx, place->round);
    return (intake_t){INTAKE_ADDED, *place};
}

/*  Takes a contribution or an announcement, if its terms are those of the step. */
static intake_t take_in_time (const arrival_t *in, const place_t *place, round_verdict_t verdict)
{
    char text[300];
    step_t *step = place->step;
    bool fails = !step->fault && !admission_check_terms (in->part, place, in->push, text);
    if (fails)
        fail_step (in->part, in->ctx, step, text);
    if (!step->fault)
        return verdict == VERDICT_ADD ? add (in, place) : announce (in, place);
    answer_refuse (in->part, in->ctx, &in->question, "mismatch", NEXUS_INVALID, "%s", step->fault);
    return fails ? (intake_t){INTAKE_FAULT, *place} : nothing;
}

/*  ---- finding the round ---------------------------------------------------------------------- */

static intake_t take_to_round (const arrival_t *in, const place_t *place)
{
    part_t *part = in->part;
    round_push_t event = {.push = in->push,
                          .misses = place->round->state != ROUND_OPEN && misses (in, place),
                          .relay = part->args->relay ? part->up.incarnation : 0};
    round_verdict_t verdict = round_take_push (place->round, &event);
    if (verdict == VERDICT_DIVIDE) {
        answer_divide_round (part, in->ctx, place->round);
        verdict = round_take_push (place->round, &event);
    }
    switch (verdict) {
    case VERDICT_MISSING:
        return reply (in, CHUNK_MISSING);
    case VERDICT_ALONE:
    case VERDICT_DIVIDE:
        return reply (in, CHUNK_ALONE);
    case VERDICT_KNOWN:
        return reply (in, CHUNK_DONE);
    case VERDICT_PENDING:
        answer_pending (part, in->ctx, &in->question, place);
        break;
    case VERDICT_DELIVER:
        return send_result (in, place);
    case VERDICT_LATE:
        return take_late (in, place);
    case VERDICT_HOLD:
        return take_hold (part, in->ctx, &in->question, place, (uint16_t)(in->push->member + 1));
    case VERDICT_ADOPT:
        return adopt (part, in->ctx, &in->question, place, (data_codec_t)in->push->codec,
                      in->payload);
    case VERDICT_ANNOUNCE:
    case VERDICT_ADD:
        return take_in_time (in, place, verdict);
    }
    return nothing;
}

/*  Takes a push about parameters that are not newer than the newest ones. */
static intake_t take_outdated (const arrival_t *in, const place_t *newest)
{
    const chunk_push_t *push = in->push;
    uint64_t step = push->terms.step, version = newest->step->terms.step;
    if (push->is_first) /* the chunk may have come in another way */
        first_model_finish (in->part, in->ctx, push);
    if (push->mode == PUSH_HOLD || push->mode == PUSH_RESULT)
        return reply (in, CHUNK_DONE);
    if (!step || step + 1 >= version || in->part->view.aggregation.quorum)
        return misses (in, newest) ? take_late (in, newest) : send_result (in, newest);
    answer_refuse (in->part, in->ctx, &in->question, "version", NEXUS_CONFLICT,
                   "update %llu of tensor %s by rank %llu, but the group's parameters are at "
                   "version %llu: read them first",
                   (unsigned long long)step, data_tensor_name (&push->terms),
                   (unsigned long long)push->member, (unsigned long long)version);
    return nothing;
}

/*  The parameters keep their size. Returns false if the push was refused. */
static bool check_size (const arrival_t *in, const series_t *series)
{
    const round_terms_t *known = NULL, *terms = &in->push->terms;
    for (size_t i = 0; series->operation == OPERATION_UPDATE && i < series->step_count; i++)
        if (series->steps[i]->done)
            known = &series->steps[i]->terms;
    if (!known || known->count == terms->count)
        return true;
    answer_refuse (in->part, in->ctx, &in->question, "mismatch", NEXUS_INVALID,
                   "the tensor %s of rank %llu has %llu elements, but the job's parameters of that "
                   "name have %llu",
                   data_tensor_name (terms), (unsigned long long)in->push->member,
                   (unsigned long long)terms->count, (unsigned long long)known->count);
    return false;
}

static intake_t refuse_outsider (const arrival_t *in, uint64_t ranks)
{
    char why[100];
    snprintf (why, sizeof (why), "rank %llu is not in its group, which has %llu ranks",
              (unsigned long long)in->push->member, (unsigned long long)ranks);
    return refuse (in, "mismatch", NEXUS_INVALID, why);
}

static bool is_first (const chunk_push_t *push)
{
    return push->is_first && push->terms.operation == OPERATION_UPDATE && !push->terms.step;
}

/*  Takes a push of the first model to an open round. A relay asks each member that offers it. */
static intake_t take_first (const arrival_t *in, const place_t *place)
{
    part_t *part = in->part;
    place->series->is_first = true;
    if (part->args->relay)
        return take_to_round (in, place);
    if (in->push->mode == PUSH_HOLD) {
        first_model_await (part, in->ctx, &in->question, in->push);
        return nothing;
    }
    const intake_t intake = take_to_round (in, place);
    if (intake.kind == INTAKE_ADDED)
        first_model_note_lack (part, in->ctx, in->push);
    if (intake.kind != INTAKE_ADOPTED)
        return intake;
    first_model_finish (part, in->ctx, in->push);
    if (first_model_is_beside_copy (part))
        series_slot (place->series, place->local)->copied = 1;
    return intake;
}

static intake_t take_push (const arrival_t *in)
{
    const chunk_push_t *push = in->push;
    const round_terms_t *terms = &push->terms;
    store_t *store = &in->part->store;
    series_t *series = store_find_series (store, terms);
    if (series && !check_size (in, series))
        return nothing;
    place_t place, newest = series_newest (series, (size_t)(push->chunk / store->args.parts));
    bool contributes = push->mode <= PUSH_ASK;
    if (push->mode == PUSH_READ)
        return take_read (in, &newest);
    if (contributes && terms->group && push->member >= terms->group)
        return refuse_outsider (in, terms->group);
    late_t *late = find_late (in, &newest);
    if (late && late->ticket) {
        late->ticket = push->ticket;
        answer_status (in->part, in->ctx, &in->question, CHUNK_PENDING,
                       "the second copy of an aggregator");
        return nothing;
    }
    if (terms->operation == OPERATION_UPDATE && newest.round &&
        terms->step <= newest.step->terms.step) {
        const bool sets = !terms->step && (push->mode == PUSH_CONTRIBUTE || push->is_first);
        if (!sets || !newest.round->restored)
            return take_outdated (in, &newest);
        store_drop_restored (store, series, newest.local); /* the ranks start again */
    }
    nexus_error_t error;
    error.code = NEXUS_OK;
    bool creates = push->mode != PUSH_ASK || push->announces;
    if (!store_find (store, terms, push->chunk, creates, &place, &error))
        return error.code == NEXUS_OK
                   ? reply (in, CHUNK_MISSING)
                   : refuse (in, error.code == NEXUS_EXHAUSTED ? "memory" : "version", error.code,
                             error.text);
    if (contributes && push->member >= place.step->ranks)
        return refuse_outsider (in, place.step->ranks);
    return is_first (push) && place.round->state == ROUND_OPEN ? take_first (in, &place)
                                                               : take_to_round (in, &place);
}

/*  ---- accepted senders ----------------------------------------------------------------------- */

/*  Returns whether the sender may speak for this process. */
static bool speaks_for (const part_t *self, const record_key_t *sender, const chunk_push_t *push,
                        uint64_t number, uint64_t incarnation)
{
    const member_t *member = number < self->roster->ranks ? &self->roster->members[number] : NULL;
    return member && member->exists && member->incarnation == incarnation &&
           record_key_equal (push->collected.count ? &member->collector : &member->key, sender);
}

static bool is_from_members (const part_t *self, const message_t *message, const chunk_push_t *push)
{
    const record_key_t *sender = part_sender (self, message);
    const collected_push_t *all = push->collected.items;
    for (size_t i = 0; i < push->collected.count; i++)
        if (!speaks_for (self, sender, push, all[i].member, all[i].incarnation))
            return false;
    return speaks_for (self, sender, push, push->member, push->incarnation);
}

/*  Returns whether this shard does not accept the push now, and writes why. */
static bool is_stale (const part_t *self, const message_t *message, const chunk_push_t *push,
                      char text[200])
{
    const roster_t *all = self->roster;
    if (strcmp (push->job_id ? push->job_id : "", self->job_id) != 0 || push->shard != self->index)
        snprintf (text, 200, "this is aggregator %llu of job %s", (unsigned long long)self->index,
                  self->job_id);
    else if (push->generation != self->args->generation)
        snprintf (text, 200, "generation %llu of aggregator %llu is gone",
                  (unsigned long long)push->generation, (unsigned long long)self->index);
    else if (!part_is_used (self))
        snprintf (text, 200, "the other copy of aggregator %llu is in use",
                  (unsigned long long)self->number);
    else if (push->mode > PUSH_RESULT)
        snprintf (text, 200, "not the other copy");
    else if (!is_from_members (self, message, push))
        snprintf (text, 200,
                  "rank %llu is another process, or contributes in another way (epoch %llu, here "
                  "%llu)",
                  (unsigned long long)push->member, (unsigned long long)push->epoch,
                  (unsigned long long)self->view.epoch);
    else if (push->terms.group > all->ranks && push->epoch > self->view.epoch)
        snprintf (text, 200, "aggregator %llu does not know the new ranks yet",
                  (unsigned long long)self->number);
    else
        return false;
    return true;
}

/*  Finds the payload of a push: in the message, or in the memory that the sender shares. Returns
    what is wrong, or NULL. */
static const char *find_payload (arrival_t *in)
{
    const message_t *message = in->question.message;
    shared_memory_t *memory = in->part->args->memory;
    if (in->push->codec == CODEC_AUTO)
        return "the payload has no codec";
    if (in->push->place && memory)
        in->payload = shared_memory_read (memory, part_sender (in->part, message), in->push->place,
                                          in->push->size);
    else if (!in->push->place && message->payload && message->payload->size)
        in->payload = payload_retain (message->payload);
    return in->push->place && !in->payload ? "there is no such shared memory" : NULL;
}

/*  Returns false if it has refused a member with an older library than another one. The masters prevent that
    (upgrade.h), unless ranks bring their own libraries. */
static bool check_release (const arrival_t *in)
{
    const chunk_push_t *push = in->push;
    member_release_t *newest = &in->part->newest;
    if (push->release > newest->release)
        *newest = (member_release_t){push->member, push->incarnation, push->release};
    in->part->up.release = newest->release;
    if (!push->release || push->release == newest->release)
        return true;
    answer_refuse (in->part, in->ctx, &in->question, "release", NEXUS_UNAVAILABLE,
                   "rank %llu has Nexus 0.%llu, which is too old for rank %llu with Nexus 0.%llu. "
                   "All ranks of a job need the same release: let them use the package of their "
                   "workers, or bring the same one",
                   (unsigned long long)push->member, (unsigned long long)push->release,
                   (unsigned long long)newest->member, (unsigned long long)newest->release);
    return false;
}

bool intake_admit (part_t *self, context_t *ctx, const message_t *message, const chunk_push_t *push,
                   payload_t **ret_payload)
{
    char why[200];
    arrival_t in = {self, ctx, {message, push->ticket, push->terms.step}, push, NULL};
    if (is_stale (self, message, push, why)) {
        answer_count_refused (ctx, "stale");
        answer_status (self, ctx, &in.question, push->collected.count ? CHUNK_ALONE : CHUNK_STALE,
                       why);
        return false;
    }
    if (message->role == ROLE_TASK)
        leases_take_ticket (&self->leases, push->member, push->ticket);
    if (!check_release (&in))
        return false;
    const char *fault = part_check_round (self, &push->terms, push->chunk);
    if (!fault)
        fault = find_payload (&in);
    if (fault) {
        answer_refuse (self, ctx, &in.question, "malformed", NEXUS_INVALID, "%s of tensor %s: %s",
                       record_choice_name (&data_operation_choices, push->terms.operation),
                       data_tensor_name (&push->terms), fault);
        return false;
    }
    if (push->is_repeated) {
        payload_release (&in.payload);
        answer_status (self, ctx, &in.question, CHUNK_SENT, NULL);
        return false;
    }
    if (in.payload)
        part_count_traffic (self, &self->roster->members[push->member].node,
                            (data_codec_t)push->codec, 0, in.payload->size);
    *ret_payload = in.payload;
    return true;
}

intake_t intake_push (part_t *self, context_t *ctx, const message_t *message,
                      const chunk_push_t *push)
{
    arrival_t in = {self, ctx, {message, push->ticket, push->terms.step}, push, NULL};
    if (!intake_admit (self, ctx, message, push, &in.payload))
        return nothing;
    intake_t intake = push->terms.timeline /* only relays get such a push here */
                          ? refuse (&in, "malformed", NEXUS_INVALID,
                                    "only elastic jobs have timelines: set gang.elastic")
                          : take_push (&in);
    payload_release (&in.payload);
    return intake;
}
