/*  answers - what the members and the other copy are told */
#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/spilling.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>

enum { WANT_MS = 2000 };

static chunk_result_t make_result (const part_t *self, uint64_t ticket, chunk_status_t status)
{
    return (chunk_result_t){.epoch = self->view.epoch,
                            .ticket = ticket,
                            .shard = self->index,
                            .generation = self->args->generation,
                            .start = self->start,
                            .status = (int)status,
                            .text = "",
                            .codec = CODEC_NONE};
}

static void send_result (part_t *self, context_t *ctx, const address_t *to,
                         const chunk_result_t *result, payload_t *payload)
{
    if (payload)
        metric_add (self->bytes_out, (double)payload->size);
    part_send (self, ctx, to, &chunk_result_record, result,
               payload ? payload_retain (payload) : NULL);
}

/*  ---- to the sender of a message ------------------------------------------------------------- */

void answer_status (part_t *self, context_t *ctx, const question_t *question, chunk_status_t status,
                    const char *text)
{
    chunk_result_t result = make_result (self, question->ticket, status);
    result.text = text ? text : "";
    result.step = question->step;
    send_result (self, ctx, &question->message->from, &result, NULL);
}

void answer_postpone (part_t *self, context_t *ctx, const question_t *question,
                      const nexus_error_t *error)
{
    chunk_result_t result = make_result (self, question->ticket, CHUNK_PENDING);
    result.code = (uint64_t)error->code;
    result.text = error->text;
    send_result (self, ctx, &question->message->from, &result, NULL);
}

void answer_count_refused (context_t *ctx, const char *reason)
{
    buffer_t labels = {0};
    metrics_label (&labels, "reason", reason);
    buffer_append (&labels, "", 1);
    if (!labels.failed)
        metric_add (metrics_counter (context_metrics (ctx), "nexus_aggregator_refused_total",
                                     "Pushes that a shard refused", (const char *)labels.data),
                    1);
    buffer_free (&labels);
}

void answer_refuse (part_t *self, context_t *ctx, const question_t *question, const char *reason,
                    nexus_code_t code, const char *format, ...)
{
    char text[300];
    va_list args;
    va_start (args, format);
    vsnprintf (text, sizeof (text), format, args);
    va_end (args);
    chunk_result_t result = make_result (self, question->ticket, CHUNK_REFUSED);
    result.code = (uint64_t)code;
    result.text = text;
    answer_count_refused (ctx, reason);
    send_result (self, ctx, &question->message->from, &result, NULL);
}

/*  Writes "ranks 2, 3": those that have not contributed. Of a relay's ranks, some may have. */
static void list_missing (const part_t *self, const round_t *round, char text[200])
{
    size_t missing = 0, length = 0;
    bool is_exact = true;
    char list[140] = "";
    for (size_t rank = 0; rank < round_size (round); rank++) {
        size_t member = round->roster->members[rank].included_by;
        if (member == LEVEL_NONE || self->view.members.items[rank].done ||
            round->members[member].present || round->members[member].is_announced)
            continue;
        is_exact &= !round->roster->members[member].relay; /* it waits until it has all its ranks */
        if (missing++ < 8)
            length += (size_t)snprintf (list + length, sizeof (list) - length, "%s%zu",
                                        missing > 1 ? ", " : "", rank);
    }
    if (!missing)
        snprintf (text, 200, "aggregator %llu", (unsigned long long)self->number);
    else
        snprintf (text, 200, "%srank%s %s%s", is_exact || missing == 1 ? "" : "some of the ",
                  missing == 1 ? "" : "s", list, missing > 8 ? " and others" : "");
}

void answer_pending (part_t *self, context_t *ctx, const question_t *question, const place_t *place)
{
    char text[200];
    const char *above = part_peer (self)->waiting;
    if (self->args->relay && place->round->state == ROUND_CLOSED && *above)
        snprintf (text, sizeof (text), "%.190s", above);
    else if (!self->args->relay && place->round->state == ROUND_CLOSED)
        snprintf (text, sizeof (text), "the second copy of aggregator %llu",
                  (unsigned long long)self->number);
    else
        list_missing (self, place->round, text);
    answer_status (self, ctx, question, CHUNK_PENDING, text);
}

/*  ---- to a member ---------------------------------------------------------------------------- */

/*  Returns where a member receives its answers. Returns false if it does not run. */
static bool find_address (const part_t *self, size_t number, address_t *ret_address)
{
    const member_t *member = number < self->roster->ranks ? &self->roster->members[number] : NULL;
    if (!member || !member->exists || record_key_is_zero (&member->key))
        return false;
    if (!member->relay) {
        *ret_address = address_remote (&member->key, "contributor", 0);
        return true;
    }
    uint64_t instance =
        shard_instance (self->job_id, shard_relay_index (member->relay, self->number));
    *ret_address = part_is_remote (self, &member->key)
                       ? address_remote (&member->key, "shard", instance)
                       : address_local ("shard", instance);
    return true;
}

/*  Returns where a rank can read the payload until it has done so, or 0. */
static uint64_t lend (part_t *self, size_t member, uint64_t ticket, payload_t *payload)
{
    const record_key_t *key = &self->roster->members[member].key;
    uint64_t place =
        self->args->memory ? shared_memory_place (self->args->memory, key, payload) : 0;
    return place && leases_grant (&self->leases, member, key, ticket, payload) ? place : 0;
}

static chunk_result_t sign (const part_t *self, const chunk_result_t *answer)
{
    chunk_result_t result = *answer;
    result.epoch = self->view.epoch;
    result.shard = self->index;
    result.generation = self->args->generation;
    result.start = self->start;
    result.text = answer->text ? answer->text : "";
    return result;
}

void answer_member (part_t *self, context_t *ctx, size_t member, const chunk_result_t *answer,
                    payload_t *payload)
{
    address_t address;
    chunk_result_t result = sign (self, answer);
    if (!find_address (self, member, &address))
        return;
    const record_key_t *node = &self->roster->members[member].node;
    if (payload) {
        result.place =
            part_is_remote (self, node) ? 0 : lend (self, member, result.ticket, payload);
        result.size = result.place ? payload->size : 0;
        part_count_traffic (self, node, (data_codec_t)result.codec, payload->size, 0);
    }
    send_result (self, ctx, &address, &result, result.place ? NULL : payload);
}

void answer_collector (part_t *self, context_t *ctx, size_t member, const chunk_result_t *answer,
                       payload_t *payload)
{
    const record_key_t *node = &self->roster->members[member].collector;
    const chunk_result_t result = sign (self, answer);
    const address_t address = address_remote (
        node, "shard",
        shard_instance (self->job_id, shard_relay_index (RELAY_OF_SITE, self->number)));
    if (record_key_is_zero (node))
        return;
    if (payload)
        part_count_traffic (self, node, (data_codec_t)result.codec, payload->size, 0);
    send_result (self, ctx, &address, &result, payload);
}

void answer_deliver (part_t *self, context_t *ctx, const place_t *place, size_t member,
                     const contribution_t *to)
{
    address_t address;
    round_t *round = place->round;
    chunk_result_t result = make_result (self, to->ticket, CHUNK_DONE);
    payload_t *payload = round->result;
    if (!find_address (self, member, &address))
        return;
    result.step = place->step->terms.step;
    result.late = to->missed || to->own.step < result.step;
    result.restored = round->restored;
    if (round->encoded && part_is_remote (self, &self->roster->members[member].node) &&
        to->own.step == result.step && (!round->is_change || to->has_base) &&
        (round->encoded_codec != CODEC_INT2 || to->wants_int2)) {
        payload = round->encoded;
        result.codec = round->encoded_codec;
        result.is_change = round->is_change;
    }
    if (to->arrived_ns && to->arrived_ns < round->closed_ns)
        result.waited_us = (uint64_t)(round->closed_ns - to->arrived_ns) / 1000;
    round->told |= UINT64_C (1) << member % 64;
    payload = spilling_load (self, payload);
    answer_member (self, ctx, member, &result, payload);
    payload_release (&payload);
}

void answer_pass_on (part_t *self, context_t *ctx, size_t member, uint64_t ticket,
                     const chunk_result_t *answer, payload_t *payload)
{
    address_t address;
    chunk_result_t result = sign (self, answer);
    result.ticket = ticket;
    if (find_address (self, member, &address))
        send_result (self, ctx, &address, &result, payload);
}

/*  ---- to all members of a round -------------------------------------------------------------- */

/*  Sends the result at a place to the members that wait in a round, and forgets them. */
static void deliver_all (part_t *self, context_t *ctx, const place_t *place, round_t *round)
{
    for (size_t member = 0; member < round_size (round); member++)
        if (round->members[member].present)
            answer_deliver (self, ctx, place, member, &round->members[member]);
    round_clear (round, &self->store.quota);
}

/*  Ranks that are behind get the newest parameters. Their rounds will have no result. */
static void answer_older (part_t *self, context_t *ctx, const place_t *place)
{
    for (size_t i = 0; place->series->steps[i] != place->step; i++) {
        round_t *round = step_find_round (place->series->steps[i], place->local);
        if (!round || !round->members)
            continue;
        deliver_all (self, ctx, place, round);
        round_free (round, &self->store.quota);
    }
}

place_t answer_finish_round (part_t *self, context_t *ctx, const place_t *place)
{
    series_t *series = place->series;
    uint64_t step = place->step->terms.step;
    bool is_update = series->operation == OPERATION_UPDATE;
    if (!place->step->done)
        profiler_begin_round (&self->profiler, &series->rounds, context_now (ctx), 0);
    metric_add (self->rounds, 1);
    store_finish (&self->store, place);
    deliver_all (self, ctx, place, place->round);
    assert (!round_check (place->round));
    if (is_update)
        answer_older (self, ctx, place);
    spilling_put_results (self, place);
    store_trim (&self->store, series, context_now (ctx));
    return is_update ? series_place (series, step + 1, place->local) : (place_t){0};
}

/*  Tells the members that have contributed, or announced it, what has become of it, and forgets
    their contributions. */
static void reject_round (part_t *self, context_t *ctx, round_t *round, chunk_status_t status,
                          nexus_code_t code, const char *text)
{
    address_t address;
    assert (round->state == ROUND_OPEN);
    for (size_t i = 0; i < round_size (round); i++) {
        if (!round->members[i].present && !round->members[i].is_announced)
            continue;
        chunk_result_t result = make_result (self, round->members[i].ticket, status);
        result.code = (uint64_t)code;
        result.text = text;
        if (find_address (self, i, &address))
            send_result (self, ctx, &address, &result, NULL);
    }
    round_clear (round, &self->store.quota);
}

void answer_refuse_round (part_t *self, context_t *ctx, round_t *round, nexus_code_t code,
                          const char *text)
{
    answer_count_refused (ctx, "mismatch");
    reject_round (self, ctx, round, CHUNK_REFUSED, code, text);
}

void answer_divide_round (part_t *self, context_t *ctx, round_t *round)
{
    reject_round (self, ctx, round, CHUNK_ALONE, NEXUS_OK, "");
}

/*  ---- to members and to the other copy ------------------------------------------------------- */

/*  Returns where the other copy receives its answers. Returns false if there is none. */
static bool find_copy (const part_t *self, address_t *ret_address)
{
    const group_shard_t *copy = part_other_copy (self);
    if (!copy || record_key_is_zero (&copy->node))
        return false;
    *ret_address = address_remote (&copy->node, "shard", part_peer (self)->address.instance);
    return true;
}

void answer_want (part_t *self, context_t *ctx, round_t *round)
{
    address_t address;
    if (!round->holder || context_now (ctx) < round->due_ns)
        return;
    chunk_result_t result = make_result (self, round->holder_ticket, CHUNK_WANTED);
    if (round->holder == HOLDER_COPY ? find_copy (self, &address)
                                     : find_address (self, (size_t)round->holder - 1, &address))
        send_result (self, ctx, &address, &result, NULL);
    round->due_ns = context_now (ctx) + MS_TO_NS (WANT_MS);
}

void answer_hello (part_t *self, context_t *ctx)
{
    address_t address;
    chunk_result_t hello = make_result (self, 0, CHUNK_SENT);
    for (size_t i = 0; i < self->roster->ranks; i++)
        if (find_address (self, i, &address))
            send_result (self, ctx, &address, &hello, NULL);
    if (find_copy (self, &address))
        send_result (self, ctx, &address, &hello, NULL);
}
