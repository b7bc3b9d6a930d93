/*  merge_intake - takes a push whose terms have a timeline */
#include "actors/aggregator/shard/merge_intake.h"

#include "actors/aggregator/shard/first_model.h"
#include "actors/aggregator/shard/intake.h"
#include "actors/aggregator/shard/merge_math.h"
#include "actors/aggregator/shard/momentum.h"
#include "runtime/planted.h"

#include <math.h>
#include <stdio.h>

/*  So long after any offer, readers wait for the missing chunks of a tensor that was offered. On a slow
    link, its turn may come minutes later. */
enum { OFFER_MS = 30000 };
/*  The state of a chunk has up to six arrays, and must fit in one message of 16 MiB. */
enum { MERGED_CHUNK_BYTES_MAX = 2 << 20 };
#define WEIGHT_MAX 4294967296.0

/*  A push that is being handled. */
typedef struct {
    merges_t *merges;
    part_t *part;
    context_t *ctx;
    question_t question;
    const chunk_push_t *push;
    payload_t *payload;      /* or NULL */
    merged_tensor_t *tensor; /* in the timeline of the push; or NULL */
    merged_chunk_t *chunk;   /* or NULL */
} merge_arrival_t;

static void reply (const merge_arrival_t *in, chunk_status_t status, const char *text)
{
    answer_status (in->part, in->ctx, &in->question, status, text);
}

static void refuse (const merge_arrival_t *in, const char *reason, nexus_code_t code,
                    const char *why)
{
    answer_refuse (in->part, in->ctx, &in->question, reason, code,
                   "merge of tensor %s by rank %llu: %s", data_tensor_name (&in->push->terms),
                   (unsigned long long)in->push->member, why);
}

static void deliver (const merge_arrival_t *in, merged_chunk_t *chunk)
{
    asker_t asker = merge_asker (in->push);
    merges_deliver (in->merges, in->ctx, chunk, &asker);
}

/*  Returns the elements of the payload as a new array, or NULL if the push was refused. */
static float *accept_payload (const merge_arrival_t *in, data_codec_t codec)
{
    nexus_error_t error;
    const char *fault;
    store_t *store = &in->part->store;
    size_t count = chunk_count (in->push->terms.count, store->args.chunk_bytes, in->push->chunk);
    if (!quota_allows (&store->quota, count * sizeof (float))) {
        store_refuse_memory (store, &error);
        refuse (in, "memory", error.code, error.text);
        return NULL;
    }
    float *x = merge_math_decode (count, codec, in->payload, &fault);
    if (!x)
        refuse (in, strstr (fault, "NaN") ? "non_finite" : "malformed", NEXUS_INVALID, fault);
    return x;
}

/*  ---- parameters from ranks ------------------------------------------------------------------ */

/*  Begins the chunk with the payload. Returns NULL if the push was refused. Contributions that wait
    may be in that version already, so their ranks must send them again. */
static merged_chunk_t *adopt (const merge_arrival_t *in, uint64_t version)
{
    merge_store_t *store = &in->merges->store;
    float *x = accept_payload (in, in->push->is_first ? (data_codec_t)in->push->codec : CODEC_NONE);
    if (!x)
        return NULL;
    if (in->chunk)
        merges_dismiss (in->merges, in->ctx, in->chunk, &(chunk_result_t){.status = CHUNK_MISSING});
    merged_chunk_t *chunk = merge_store_renew_chunk (store, in->tensor, in->push->chunk);
    merge_math_set (in->part, chunk, x, version);
    free (x);
    chunk->state.first_version = version;
    const bool is_beside = in->push->is_first && first_model_is_beside_copy (in->part);
    if (is_beside)
        chunk->state.hash =
            chunk_hash (chunk->state.parameters->data, chunk->state.parameters->size);
    chunk->state.stamp = is_beside ? chunk->state.hash : context_random (in->ctx) | 1;
    merge_store_set_copy (store, chunk, is_beside ? COPY_HAS : COPY_LACKS);
    merges_advance (in->merges, in->ctx, chunk);
    first_model_finish (in->part, in->ctx, in->push);
    return chunk;
}

static void take_set (const merge_arrival_t *in)
{
    merged_chunk_t *chunk = in->chunk && !in->chunk->state.restored ? in->chunk : NULL;
    if (!chunk && in->push->mode == PUSH_ASK) {
        reply (in, CHUNK_MISSING, NULL);
        return;
    }
    if (chunk || (chunk = adopt (in, 0)))
        deliver (in, chunk);
}

/*  Returns false unless the push reads the momentum of parameters that are here. */
static bool send_momentum (const merge_arrival_t *in)
{
    char name[TENSOR_NAME_MAX + 1];
    round_terms_t terms;
    if (!momentum_is_read (in->push, name, &terms))
        return false;
    const merge_store_t *store = &in->merges->store;
    const merged_chunk_t *chunk =
        merge_store_find_chunk (store, merge_store_find (store, &terms), in->push->chunk);
    if (!chunk || chunk->tensor->terms.timeline != terms.timeline)
        return false;
    momentum_send (in->part, in->ctx, in->push, chunk->state.moments);
    return true;
}

static void take_read (const merge_arrival_t *in)
{
    bool is_offered = in->tensor && in->tensor->is_offered;
    if (in->chunk)
        deliver (in, in->chunk);
    else if (is_offered && context_now (in->ctx) - in->merges->offered_ns < MS_TO_NS (OFFER_MS))
        reply (in, CHUNK_PENDING, "the parameters that another rank sends to a new aggregator");
    else if (!send_momentum (in) && !first_model_await (in->part, in->ctx, &in->question, in->push))
        reply (in, CHUNK_MISSING, NULL);
}

/*  Returns whether the rank has a version that this shard lacks. */
static bool is_ahead (const merge_arrival_t *in)
{
    return !in->chunk ||
           (in->push->base_version > in->chunk->state.version && !PLANTED (OLDER_BASE_STAYS));
}

static void take_offer (const merge_arrival_t *in)
{
    bool is_wanted = is_ahead (in);
    in->tensor->is_offered |= is_wanted;
    if (is_wanted)
        in->merges->offered_ns = context_now (in->ctx);
    if (is_wanted && in->push->mode != PUSH_RESULT)
        reply (in, CHUNK_WANTED, NULL);
    else if (!is_wanted || adopt (in, in->push->base_version))
        reply (in, in->push->terms.step ? CHUNK_MISSING : CHUNK_DONE, NULL);
}

/*  Takes the offer of version 0, or the chunk that was asked for. */
static void take_first (const merge_arrival_t *in)
{
    const bool lacks = !in->chunk || in->chunk->state.restored;
    if (lacks && in->push->mode == PUSH_HOLD)
        first_model_await (in->part, in->ctx, &in->question, in->push);
    else if (!lacks || adopt (in, 0))
        reply (in, CHUNK_DONE, NULL);
}

/*  ---- contributions -------------------------------------------------------------------------- */

static void reply_pending (const merge_arrival_t *in)
{
    char text[100];
    const merge_round_t *round = &in->chunk->round;
    const absences_t *absences = &in->tensor->absences;
    size_t rank = merge_round_find_awaited (round, in->part->roster, absences, 0);
    if (rank == LEVEL_NONE || context_now (in->ctx) >= round->due_ns)
        snprintf (text, sizeof (text), "the second copy of aggregator %llu",
                  (unsigned long long)in->part->number);
    else if (merge_round_find_awaited (round, in->part->roster, absences, rank + 1) == LEVEL_NONE)
        snprintf (text, sizeof (text), "rank %zu", rank);
    else
        snprintf (text, sizeof (text), "rank %zu and others", rank);
    reply (in, CHUNK_PENDING, text);
}

static void add (const merge_arrival_t *in)
{
    const chunk_push_t *push = in->push;
    merged_chunk_t *chunk = in->chunk;
    float *x = NULL;
    if (push->weight > 0 && !(x = accept_payload (in, (data_codec_t)push->codec)))
        return;
    const seat_t *seat = merge_round_add (&chunk->round, push, chunk->state.version,
                                          chunk->state.first_version, context_now (in->ctx));
    int64_t begun_ns = profiler_begin_work (&in->part->profiler);
    if (x && (!seat->tally.rejected || PLANTED (REJECTED_COUNTS)))
        merge_math_add (in->part, seat->tally.late ? &chunk->late : &chunk->open, x, chunk->count,
                        push->weight);
    free (x);
    profiler_end_work (&in->part->profiler, WORK_SUMMING, begun_ns);
    if (!push->wants_int2) /* a rank on a slow link leaves the others their codec */
        in->tensor->terms.codec = push->terms.codec;
    chunk->avoids_int2 |= !push->wants_int2;
    merges_advance (in->merges, in->ctx, chunk);
}

static void take_contribution (const merge_arrival_t *in)
{
    switch (merge_round_judge (&in->chunk->round, in->push)) {
    case MERGE_MISSING:
        reply (in, CHUNK_MISSING, NULL);
        break;
    case MERGE_PENDING:
        reply_pending (in);
        break;
    case MERGE_SENT:
        reply (in, CHUNK_SENT, NULL);
        break;
    case MERGE_DELIVER:
        deliver (in, in->chunk);
        break;
    case MERGE_ALONE:
        reply (in, CHUNK_ALONE, NULL);
        break;
    case MERGE_NEW:
        add (in);
        break;
    }
}

/*  ---- timelines ------------------------------------------------------------------------------ */

static bool is_restored (const merged_tensor_t *tensor)
{
    size_t restored = 0;
    for (size_t i = 0; i < tensor->count; i++) {
        if (tensor->chunks[i] && !tensor->chunks[i]->state.restored)
            return false;
        restored += tensor->chunks[i] != NULL;
    }
    return restored;
}

static void describe_conflict (uint64_t timeline, uint64_t newer, char text[200])
{
    snprintf (text, 200,
              "the job has restored its parameters: timeline %llu has replaced timeline %llu; read "
              "them again",
              (unsigned long long)newer, (unsigned long long)timeline);
}

/*  Returns false if the push was refused. */
static bool replace_tensor (merge_arrival_t *in, const merged_tensor_t *old)
{
    char text[200];
    nexus_error_t error;
    chunk_result_t refusal = {.status = CHUNK_REFUSED, .code = NEXUS_CONFLICT, .text = text};
    describe_conflict (old ? old->terms.timeline : 0, in->push->terms.timeline, text);
    for (size_t i = 0; old && i < old->count; i++)
        if (old->chunks[i])
            merges_dismiss (in->merges, in->ctx, old->chunks[i], &refusal);
    in->tensor = merge_store_add (&in->merges->store, &in->push->terms, &error);
    if (!in->tensor)
        refuse (in, "memory", error.code, error.text);
    return in->tensor;
}

/*  Finds the tensor in the timeline of the push. Only a read may find none. Returns false if the push
    was refused. */
static bool find_tensor (merge_arrival_t *in)
{
    char why[200];
    const chunk_push_t *push = in->push;
    const round_terms_t *terms = &push->terms;
    merged_tensor_t *tensor = merge_store_find (&in->merges->store, terms);
    if (!tensor || tensor->terms.timeline < terms->timeline)
        return push->mode == PUSH_READ || replace_tensor (in, tensor);
    bool is_older = tensor->terms.timeline > terms->timeline;
    if (!is_older && tensor->terms.count == terms->count) {
        in->tensor = tensor;
        return true;
    }
    if ((!terms->step && (push->mode <= PUSH_ASK || push->is_first) && is_restored (tensor)) ||
        PLANTED (OLDER_TIMELINE_WINS))
        return replace_tensor (in, tensor);
    if (is_older)
        describe_conflict (terms->timeline, tensor->terms.timeline, why);
    else
        snprintf (why, sizeof (why),
                  "it has %llu elements, but the job's parameters of that name have %llu",
                  (unsigned long long)terms->count, (unsigned long long)tensor->terms.count);
    refuse (in, is_older ? "version" : "mismatch", is_older ? NEXUS_CONFLICT : NEXUS_INVALID, why);
    return false;
}

/*  ---- any push ------------------------------------------------------------------------------- */

/*  Returns what is wrong with the fields of a push, or NULL. */
static const char *check_fields (const merge_arrival_t *in)
{
    const chunk_push_t *push = in->push;
    const round_terms_t *terms = &push->terms;
    const update_terms_t *rule = &terms->update;
    if (terms->operation != OPERATION_UPDATE || terms->step > 1 || !terms->count)
        return "with a timeline, it must be step 0 or 1 of an update with elements";
    if (in->part->roster->members[push->member].relay)
        return "only elastic jobs have timelines: set gang.elastic";
    if (in->part->store.args.chunk_bytes > MERGED_CHUNK_BYTES_MAX)
        return "aggregation.chunk_size may be at most 2MiB in an elastic job";
    if (push->is_first && (terms->step || push->mode < PUSH_HOLD))
        return "only an offer of step 0 can be that of the first parameters";
    if (!terms->step || push->mode > PUSH_ASK)
        return NULL;
    if (!push->round || !push->sequence)
        return "round and sequence count from 1";
    if (!(push->weight >= 0 && push->weight <= WEIGHT_MAX))
        return "the weight must be between 0 and 2^32";
    return isfinite ((float)(fabs (rule->learning_rate) + fabs (rule->momentum) +
                             fabs (rule->weight_decay) + fabs (rule->beta2) + fabs (rule->epsilon)))
               ? NULL
               : "the learning rate or the momentum is NaN or infinity";
}

static void take_push (merge_arrival_t *in)
{
    const chunk_push_t *push = in->push;
    const char *fault = check_fields (in);
    if (fault)
        refuse (in, "malformed", NEXUS_INVALID, fault);
    if (fault || !find_tensor (in))
        return;
    in->chunk = merge_store_find_chunk (&in->merges->store, in->tensor, push->chunk);
    bool contributes = push->mode <= PUSH_ASK;
    if (push->collected.count && !(contributes && push->terms.step && !is_ahead (in)))
        reply (in, CHUNK_ALONE, NULL);
    else if (push->mode == PUSH_READ)
        take_read (in);
    else if (push->is_first)
        take_first (in);
    else if (contributes && !push->terms.step)
        take_set (in);
    else if (contributes && !is_ahead (in))
        take_contribution (in);
    else
        take_offer (in);
}

void merge_intake_push (merges_t *self, context_t *ctx, const message_t *message,
                        const chunk_push_t *push)
{
    merge_arrival_t in = {.merges = self,
                          .part = self->store.part,
                          .ctx = ctx,
                          .question = {message, push->ticket, push->terms.step},
                          .push = push};
    if (!intake_admit (in.part, ctx, message, push, &in.payload))
        return;
    if (self->serves)
        take_push (&in);
    else
        reply (&in, push->collected.count ? CHUNK_ALONE : CHUNK_STALE,
               "the aggregator does not have its state yet");
    payload_release (&in.payload);
}
