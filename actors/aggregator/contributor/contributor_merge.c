/*  contributor_merge - calls on a base (base.h): reading it, merging, and giving it to a shard

    In a fixed job a merge is an update whose gradient is base - sent, and all chunks go from one
    version to the next. In an elastic job the terms have a timeline, and each chunk has a version of
    its own (actors/protocol/messages/data.h). */
#include "actors/aggregator/contributor/contributor_merge.h"

#include "actors/aggregator/contributor/contributor_payloads.h"
#include "actors/aggregator/kernels/codec.h"

#include <stdatomic.h>

/*  A shard repeats its request while a chunk is on its way. If none arrives for so long, it is lost. */
enum { GIVEN_MS = 8000 };
/*  The window of reads does not grow: they share the shard's link with results that ranks wait for. */
enum { READING_BYTES = 8 << 20 };

/*  Returns what the difference is multiplied by. In an elastic job the shard applies the weight. */
static float find_factor (const contributor_call_t *call)
{
    return call->terms.timeline && call->weight > 0 ? 1 : (float)call->weight;
}

/*  ---- starting ------------------------------------------------------------------------------- */

static int check_job (const exchange_t *self, const contributor_call_t *call, nexus_error_t *error)
{
    const char *name = data_tensor_name (&call->terms);
    if (!self->view.min_ranks && call->terms.timeline)
        return nexus_error_set (error, NEXUS_INVALID,
                                "base \"%s\": only a job with gang.elastic has timelines: pass 0",
                                name);
    if (self->view.min_ranks && !call->terms.timeline)
        return nexus_error_set (error, NEXUS_INVALID,
                                "base \"%s\": the job has gang.elastic: pass a timeline from 1",
                                name);
    return 0;
}

static int check_merge (const exchange_t *self, const contributor_call_t *call,
                        const series_t *series, nexus_error_t *error)
{
    const base_t *base = &series->base;
    const round_terms_t *terms = &call->terms;
    if (!base->is_read || !series->has_version || base->data != call->output ||
        base->terms->count != terms->count || base->terms->timeline != terms->timeline)
        return nexus_error_set (error, NEXUS_INVALID,
                                "merge of \"%s\": this array is not the base of that name and "
                                "timeline, or its last call has failed: call nexus_start_base "
                                "(Python: group.base) first",
                                data_tensor_name (terms));
    if (!base_is_finite (base->data, call->merge.sent, find_factor (call), terms->count))
        return nexus_error_set (error, NEXUS_INVALID,
                                "merge of \"%s\": the values of rank %llu contain NaN or infinity, "
                                "or are near it. The training has diverged: try a lower learning "
                                "rate",
                                data_tensor_name (terms), (unsigned long long)self->args->rank);
    return 0;
}

int merges_check (const exchange_t *self, const contributor_call_t *call, const series_t *series,
                  nexus_error_t *error)
{
    if (series->open && (call->merge.has_base || series->base.data))
        return nexus_error_set (error, NEXUS_INVALID,
                                "base \"%s\" has an open call: wait for it first",
                                data_tensor_name (&call->terms));
    if (!call->merge.has_base)
        return 0;
    if (check_job (self, call, error) < 0)
        return -1;
    return call->reads ? 0 : check_merge (self, call, series, error);
}

void merges_begin (exchange_t *self, open_t *open)
{
    contributor_call_t *call = open->call;
    series_t *series = open->series;
    if (!call->merge.has_base) {
        base_release (&series->base);
    } else if (call->reads) {
        series_begin_base (&self->series, series, call->output, &call->terms,
                           self->view.aggregation.chunk_bytes);
        open->reading = call->merge.version;
        if (call->terms.count * sizeof (float) > atomic_load (&self->args->shared->base_bytes))
            atomic_store (&self->args->shared->base_bytes, call->terms.count * sizeof (float));
    } else if (call->terms.timeline) {
        call->terms.step = 1;
        series->base.sequence++;
    }
}

/*  ---- sending -------------------------------------------------------------------------------- */

/*  A program reads all its bases at once, so each may have only one chunk beyond the window. An
    elastic round may wait for a rank that does not come. If the chunks took turns in the window,
    each turn would wait again. */
bool merges_have_room (const exchange_t *self, const open_t *open)
{
    if (!open->flights)
        return true;
    if (open->call->reads)
        return self->up.bytes < READING_BYTES;
    return self->up.bytes <
           (open->call->terms.timeline ? WINDOW_BYTES_MAX : window_merge_bytes (&self->window));
}

void merges_complete_push (const open_t *open, chunk_push_t *push)
{
    const contributor_call_t *call = open->call;
    const base_t *base = &open->series->base;
    push->has_base = !call->reads && base->versions[push->chunk] + 1 == call->terms.step;
    push->wants_int2 = call->merge.wants_int2;
    if (!call->terms.timeline || push->mode == PUSH_READ)
        return;
    base_describe (base, push);
    push->weight = call->weight;
    push->round = call->merge.round;
    push->sequence = base->sequence;
    push->grace_us = call->merge.grace_us;
    push->expected = call->merge.expected;
}

/*  Decides how a chunk travels, once: sent must fit the push that counts, whichever that is. Only
    an encoded push is kept. A plain one can be computed again. */
static void prepare (exchange_t *self, flight_t *flight, const float *base, float *sent,
                     size_t count)
{
    const contributor_call_t *call = flight->open->call;
    float factor = find_factor (call);
    data_codec_t codec =
        !exchange_is_remote (self, flight->chunk) ? CODEC_NONE
        : call->merge.wants_int2
            ? CODEC_INT2
            : codec_for_weight (codec_auto_for (&self->encoding, &call->terms), (double)factor);
    if (factor == 0)
        memcpy (sent, base, count * sizeof (*sent));
    flight->codec = (uint8_t)codec;
    if (codec == CODEC_NONE || (factor == 0 && call->terms.timeline))
        return;
    uint8_t *out;
    uint64_t seed = payloads_seed (self, flight) ^ flight->series->base.sequence << 25;
    flight->payload = payloads_new (codec_bound (codec, count), &out);
    flight->payload->size = base_encode (base, sent, factor != 0 ? factor : 1, count, codec, seed, out);
}

payload_t *merges_load (exchange_t *self, flight_t *flight, chunk_push_t *push)
{
    const contributor_call_t *call = flight->open->call;
    const float *base = (const float *)call->output + exchange_first_element (self, flight);
    float *sent = call->merge.sent + exchange_first_element (self, flight);
    size_t count = exchange_count (self, flight), size = count * sizeof (float);
    if (!flight->codec)
        prepare (self, flight, base, sent, count);
    push->weight = call->weight;
    if (call->terms.timeline && call->weight == 0)
        return NULL;
    push->codec = flight->codec;
    if (flight->payload)
        return payload_retain (flight->payload);
    bool was_staged = flight->staged;
    push->place = payloads_stage (self, flight, size);
    if (push->place) {
        push->size = size;
        if (!was_staged)
            base_subtract (base, sent, find_factor (call), count, flight->staged);
        return NULL;
    }
    uint8_t *out;
    payload_t *payload = payloads_new (size, &out);
    base_subtract (base, sent, find_factor (call), count, (float *)(void *)out);
    return payload;
}

/*  ---- results -------------------------------------------------------------------------------- */

int merges_check_result (const exchange_t *self, const flight_t *flight,
                         const chunk_result_t *result, nexus_error_t *error)
{
    const contributor_call_t *call = flight->open->call;
    uint64_t version = flight->series->base.versions[flight->chunk];
    uint64_t changes = call->terms.timeline ? result->changes : !call->reads;
    bool has_values = !call->reads || (call->terms.timeline && !call->merge.only_reads) ||
                      (flight->open->known && flight->open->known[flight->chunk]);
    if (result->is_change && (!has_values || result->step != version + changes))
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "base \"%s\": an aggregator has sent a change to another version: "
                                "submit the job again",
                                data_tensor_name (&call->terms));
    if (!call->reads && !call->terms.timeline && !self->view.aggregation.quorum &&
        result->step != call->terms.step)
        return nexus_error_set (
            error, NEXUS_CONFLICT,
            "merge %llu of \"%s\" by rank %llu, but the group's parameters are "
            "at version %llu: read the base again",
            (unsigned long long)call->terms.step, data_tensor_name (&call->terms),
            (unsigned long long)self->args->rank, (unsigned long long)result->step);
    return 0;
}

void merges_note_wait (const exchange_t *self, const transfer_t *transfer, uint64_t waited_us,
                       int64_t now_ns)
{
    const flight_t *flight = transfer->context;
    open_t *open = flight->open;
    if (!open->call->terms.timeline || open->call->reads)
        return;
    const int64_t lost_ns = transfer->bypassed_ns ? transfer->bypassed_ns - flight->begun_ns : 0;
    const int64_t took_ns = now_ns - flight->begun_ns - lost_ns;
    const int64_t waited_ns =
        waited_us < (uint64_t)took_ns / 1000 ? (int64_t)waited_us * 1000 : took_ns;
    if (now_ns - lost_ns - waited_ns > open->unhindered_ns)
        open->unhindered_ns = now_ns - lost_ns - waited_ns;
    atomic_store (&self->args->shared->round_waits_ns[open->call->merge.round % CONTRIBUTOR_ROUNDS],
                  now_ns - open->unhindered_ns);
}

void merges_take_result (exchange_t *self, const flight_t *flight, const chunk_result_t *result)
{
    open_t *open = flight->open;
    base_set_version (&open->series->base, flight->chunk, result->step, &open->call->terms);
    base_set_hash (&open->series->base, flight->chunk, result);
    open->call->rejected |= result->rejected;
    for (size_t i = 0; open->call->reads && i < self->open.count; i++)
        self->open.items[i]->missing_ns = 0; /* ranks give one base after the other */
}

/*  ---- giving --------------------------------------------------------------------------------- */

static bool has_room_to_give (const exchange_t *self)
{
    return self->giving * self->view.aggregation.chunk_bytes < window_merge_bytes (&self->window);
}

bool merges_may_give (exchange_t *self, context_t *ctx, transfer_t *transfer)
{
    flight_t *flight = transfer->context;
    int64_t now = context_now (ctx);
    if (!flight->offers_base)
        return true;
    flight->is_wanted = true;
    const int64_t since_ns = flight->given_ns > self->gave_ns ? flight->given_ns : self->gave_ns;
    if (flight->given_ns ? now - since_ns < MS_TO_NS (GIVEN_MS) : !has_room_to_give (self))
        return false;
    self->giving += !flight->given_ns;
    flight->given_ns = now + !now; /* never 0 */
    return true;
}

void merges_give (exchange_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->up.transfers.count && has_room_to_give (self); i++) {
        transfer_t *transfer = self->up.transfers.items[i];
        const flight_t *flight = transfer ? transfer->context : NULL;
        if (flight && flight->is_wanted && !flight->given_ns)
            uplink_give (&self->up, ctx, transfer);
    }
}
