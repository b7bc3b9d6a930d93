/*  collector - the relay of a site in an elastic job

    It collects the contributions of the site's ranks to one round of one chunk, and sends their
    weighted mean to the shard as a *collection* (actors/protocol/messages/data.h). The answer returns once, and goes
    to each of them.

    It promises nothing. To a contribution that fits no collection, or whose collection fails, it answers "alone",
    and the rank goes to the shard. So it has no state that must survive. */
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/shard/compute.h"
#include "actors/aggregator/shard/intake.h"
#include "actors/aggregator/shard/merge_math.h"
#include "actors/aggregator/shard/role.h"
#include "actors/aggregator/shard/spilling.h"
#include "runtime/planted.h"

#include <assert.h>
#include <stdio.h>

/*  A collection waits so much of the grace for its ranks, and has the rest to reach the shard. */
#define GRACE_SHARE (2.0 / 3)
/*  A lower weight marks an outlier. The residual would carry its values into later rounds. */
#define WEIGHT_MIN      1e-9
#define WEIGHT_MAX      1e6
#define COLLECTION_SEED (UINT64_C (0xb0) << 56)

typedef struct lot lot_t;

/*  What the answer to a rank needs. */
typedef struct {
    uint64_t ticket;
    int64_t arrived_ns;
    bool has_weight;
} rider_t;

typedef struct collection {
    lot_t *lot;
    arena_t arena;
    chunk_push_t push; /* of the rank that has opened it */
    ARRAY (collected_push_t) members;
    ARRAY (rider_t) riders; /* as members */
    ARRAY (bool) awaited;   /* by rank */
    weighted_sum_t sum;     /* when it is sent, the data is the encoded mean */
    int64_t sent_ns;
    transfer_t *transfer; /* NULL: it is open */
    TAILQ_ENTRY (collection) of_lot, of_open;
} collection_t;

/*  One chunk of a tensor. Each round has at most one collection. */
struct lot {
    uint64_t round;     /* of the newest collection */
    int64_t due_ns;     /* when that is sent at the latest */
    collection_t *open; /* that one, until it is sent */
    TAILQ_HEAD (, collection) collections;
    payload_t *residual; /* what encoded means have lost; NULL: nothing */
    uint64_t bytes;      /* as the quota counts them */
};

typedef struct {
    char name[TENSOR_NAME_MAX + 1];
    uint64_t timeline, elements;
    size_t count;
    lot_t lots[]; /* by chunk / parts */
} collected_tensor_t;

typedef struct {
    part_t *part;
    ARRAY (collected_tensor_t *) tensors;
    TAILQ_HEAD (, collection) open;
    ARRAY (bool)
    is_absent;       /* by rank: it has missed the time of a collection, and not kept one since */
    int64_t wake_ns; /* of the earliest timer */
} collector_t;

/*  ---- memory --------------------------------------------------------------------------------- */

static void count_bytes (part_t *part, uint64_t before, uint64_t now)
{
    part->store.quota.bytes += now - before;
    part->store.merged_bytes += now - before;
}

/*  Spills the arrays of a lot, and counts the others. Call it after each change. */
static void settle (part_t *part, lot_t *lot)
{
    collection_t *collection;
    spilling_put (part, &lot->residual);
    uint64_t bytes = spill_count_resident (lot->residual);
    TAILQ_FOREACH (collection, &lot->collections, of_lot)
    {
        spilling_put (part, &collection->sum.data);
        bytes += spill_count_resident (collection->sum.data);
    }
    count_bytes (part, lot->bytes, bytes);
    lot->bytes = bytes;
}

static void free_collection (collector_t *self, collection_t *collection)
{
    lot_t *lot = collection->lot;
    if (collection->transfer)
        uplink_cancel (&self->part->up, collection->transfer);
    if (lot->open == collection) {
        TAILQ_REMOVE (&self->open, collection, of_open);
        lot->open = NULL;
    }
    TAILQ_REMOVE (&lot->collections, collection, of_lot);
    arena_reset (&collection->arena);
    array_free (&collection->members);
    array_free (&collection->riders);
    array_free (&collection->awaited);
    weighted_sum_free (&collection->sum);
    free (collection);
    settle (self->part, lot);
}

/*  Ranks that still wait for it learn that with their next question. */
static void free_tensor (collector_t *self, collected_tensor_t *tensor)
{
    for (lot_t *lot = tensor->lots; lot < tensor->lots + tensor->count; lot++) {
        payload_release (&lot->residual);
        for (collection_t *collection = TAILQ_FIRST (&lot->collections), *next; collection;
             collection = next) {
            next = TAILQ_NEXT (collection, of_lot);
            free_collection (self, collection);
        }
        count_bytes (self->part, lot->bytes + sizeof (*lot), 0);
    }
    free (tensor);
}

/*  Returns NULL if the push has older terms than others, or if there is no room. */
static lot_t *find_lot (collector_t *self, const chunk_push_t *push)
{
    part_t *part = self->part;
    const round_terms_t *terms = &push->terms;
    const size_t parts = part->view.aggregation.shards;
    for (size_t i = 0; i < self->tensors.count; i++) {
        collected_tensor_t *tensor = self->tensors.items[i];
        if (strcmp (tensor->name, terms->tensor) != 0)
            continue;
        if (tensor->timeline == terms->timeline && tensor->elements == terms->count)
            return &tensor->lots[push->chunk / parts];
        if (tensor->timeline >= terms->timeline)
            return NULL;
        free_tensor (self, tensor);
        array_remove_unordered (&self->tensors, i);
        break;
    }
    const size_t count = chunk_total (terms->count, part->view.aggregation.chunk_bytes) / parts + 1;
    if (self->tensors.count == MERGE_TENSORS_MAX ||
        !quota_allows (&part->store.quota, count * sizeof (lot_t)))
        return NULL;
    collected_tensor_t *tensor = memory_new (sizeof (*tensor) + count * sizeof (lot_t));
    snprintf (tensor->name, sizeof (tensor->name), "%s", terms->tensor);
    tensor->timeline = terms->timeline;
    tensor->elements = terms->count;
    tensor->count = count;
    for (size_t i = 0; i < count; i++)
        TAILQ_INIT (&tensor->lots[i].collections);
    count_bytes (part, 0, count * sizeof (lot_t));
    *array_add (&self->tensors) = tensor;
    return &tensor->lots[push->chunk / parts];
}

/*  ---- downward ------------------------------------------------------------------------------- */

/*  Gives the ranks of a collection an answer, and frees it. */
static void end_collection (collector_t *self, context_t *ctx, collection_t *collection,
                            const chunk_result_t *result, payload_t *payload)
{
    part_t *part = self->part;
    const bool is_done = result && result->status == CHUNK_DONE;
    for (size_t i = 0; i < collection->riders.count; i++) {
        const rider_t *rider = &collection->riders.items[i];
        chunk_result_t answer =
            is_done ? *result : (chunk_result_t){.status = CHUNK_ALONE, .codec = CODEC_NONE};
        answer.rejected &= rider->has_weight;
        answer.waited_us +=
            is_done ? (uint64_t)(collection->sent_ns - rider->arrived_ns) / 1000 : 0;
        answer_pass_on (part, ctx, collection->members.items[i].member, rider->ticket, &answer,
                        is_done ? payload : NULL);
    }
    free_collection (self, collection);
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    collector_t *self = owner;
    collection_t *collection = transfer->context;
    if (payload)
        part_count_traffic (self->part, &part_peer (self->part)->address.node,
                            (data_codec_t)result->codec, 0, payload->size);
    collection->transfer = NULL;
    end_collection (self, ctx, collection, result, payload);
}

/*  ---- upward --------------------------------------------------------------------------------- */

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    (void)ctx;
    part_t *part = ((collector_t *)owner)->part;
    payload_t *mean = spilling_load (part, ((collection_t *)transfer->context)->sum.data);
    push->codec = transfer->push.codec;
    if (part->fault.code) /* the shard refuses that */
        payload_release (&mean);
    if (mean)
        part_count_traffic (part, &part_peer (part)->address.node, (data_codec_t)push->codec,
                            mean->size, 0);
    return mean;
}

/*  The ranks give a new shard what it lacks. */
static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)owner;
    (void)ctx;
    (void)peer;
}

static const uplink_events_t events = {.load = load, .ended = ended, .replaced = replaced};

static size_t count_elements (const part_t *part, const chunk_push_t *push)
{
    return chunk_count (push->terms.count, part->view.aggregation.chunk_bytes, push->chunk);
}

/*  Replaces the sum by its encoded mean. */
static void encode_mean (part_t *part, collection_t *collection)
{
    uint8_t *data;
    chunk_push_t *push = &collection->push;
    const size_t count = count_elements (part, push);
    const data_codec_t codec =
        compute_result_codec (compute_remote_codec (part, &push->terms, push->wants_int2));
    payload_t **lost = &collection->lot->residual;
    float *mean = spilling_open (part, &collection->sum.data, count);
    float *residual = *lost || codec != CODEC_NONE ? spilling_open (part, lost, count) : NULL;
    kernel_divide (TYPE_FLOAT32, mean, collection->sum.weight, count);
    payload_t *encoded = payload_alloc (codec_bound (codec, count), &data);
    encoded->size =
        codec_encode (codec, mean, residual, count,
                      COLLECTION_SEED ^ part->start ^ push->round << 24 ^ push->chunk, data);
    payload_release (&collection->sum.data);
    collection->sum.data = encoded;
    push->codec = (int)codec;
}

static void send_collection (collector_t *self, context_t *ctx, collection_t *collection)
{
    part_t *part = self->part;
    chunk_push_t *push = &collection->push;
    assert (collection->lot->open == collection &&
            collection->members.count == collection->riders.count);
    if (collection->members.count < 2) {
        end_collection (self, ctx, collection, NULL, NULL);
        return;
    }
    TAILQ_REMOVE (&self->open, collection, of_open);
    collection->lot->open = NULL;
    if (collection->sum.weight > 0)
        encode_mean (part, collection);
    push->weight = PLANTED (COLLECTION_HAS_ONE_WEIGHT) ? push->weight : collection->sum.weight;
    push->member =
        collection->members.items[0].member; /* the rank that has opened it may be alone */
    push->incarnation = collection->members.items[0].incarnation;
    push->sequence = collection->members.items[0].sequence;
    push->collected.items = collection->members.items;
    push->collected.count = collection->members.count;
    collection->sent_ns = context_now (ctx);
    collection->transfer = uplink_send (&part->up, ctx, 0, push, collection, 0);
    settle (part, collection->lot);
}

/*  ---- whom a collection waits for ---------------------------------------------------------------- */

static bool runs_here (const part_t *part, size_t rank)
{
    const member_t *member = rank < part->roster->ranks ? &part->roster->members[rank] : NULL;
    return member && member->exists && !member->done && !record_key_is_zero (&member->key);
}

static bool is_expected (const chunk_push_t *push, size_t rank)
{
    return rank / 8 < push->expected.size && push->expected.data[rank / 8] & 1U << rank % 8;
}

/*  Ranks that the round expects do not wait for slower ones. In a site of slow ranks, all wait. */
static void choose_awaited (const part_t *part, collection_t *collection)
{
    const chunk_push_t *push = &collection->push;
    bool has_expected = false;
    array_extend (&collection->awaited, part->roster->ranks);
    for (size_t rank = 0; rank < part->roster->ranks; rank++)
        has_expected |= rank != push->member && runs_here (part, rank) && is_expected (push, rank);
    for (size_t rank = 0; rank < part->roster->ranks; rank++)
        collection->awaited.items[rank] =
            runs_here (part, rank) && (!has_expected || is_expected (push, rank));
}

/*  Sends an open collection if it has its ranks, or if its time is over. */
static void advance (collector_t *self, context_t *ctx, collection_t *collection)
{
    const int64_t now = context_now (ctx), due_ns = collection->lot->due_ns;
    array_extend (&self->is_absent, collection->awaited.count);
    for (size_t rank = 0; rank < collection->awaited.count; rank++) {
        if (!collection->awaited.items[rank] || self->is_absent.items[rank] ||
            !runs_here (self->part, rank))
            continue;
        if (now >= due_ns) {
            self->is_absent.items[rank] = true;
            continue;
        }
        if (self->wake_ns <= now || self->wake_ns > due_ns) {
            self->wake_ns = due_ns;
            context_after (ctx, due_ns - now, PART_TIMER_ROUNDS);
        }
        return;
    }
    send_collection (self, ctx, collection);
}

/*  ---- pushes --------------------------------------------------------------------------------- */

static void open_collection (collector_t *self, context_t *ctx, lot_t *lot,
                             const chunk_push_t *push)
{
    if (lot->open)
        send_collection (self, ctx, lot->open);
    collection_t *collection = lot->open = memory_new (sizeof (*collection));
    collection->lot = lot;
    TAILQ_INSERT_TAIL (&lot->collections, collection, of_lot);
    TAILQ_INSERT_TAIL (&self->open, collection, of_open);
    lot->round = push->round;
    lot->due_ns = context_now (ctx) + (int64_t)(GRACE_SHARE * 1000 * (double)push->grace_us);
    arena_init (&collection->arena, 0, NULL, 0);
    if (record_clone (&chunk_push_record, push, &collection->arena, &collection->push) < 0)
        free_collection (self, collection);
    else
        choose_awaited (self->part, collection);
}

/*  The ranks of a collection have one base, so the shard treats them alike, and one answer serves all. */
static bool fits (const collection_t *collection, const chunk_push_t *push)
{
    for (size_t i = 0; i < collection->members.count; i++)
        if (collection->members.items[i].member == push->member)
            return false;
    return (push->base_version == collection->push.base_version &&
            push->hash == collection->push.hash) ||
           PLANTED (COLLECTION_MIXES_BASES);
}

/*  Returns false if the contribution must go alone. */
static bool add (collector_t *self, context_t *ctx, collection_t *collection,
                 const chunk_push_t *push, const payload_t *payload)
{
    const char *fault;
    part_t *part = self->part;
    const size_t count = count_elements (part, push);
    if (!fits (collection, push))
        return false;
    if (push->weight != 0) {
        float *x = push->weight >= WEIGHT_MIN && push->weight <= WEIGHT_MAX &&
                           quota_allows (&part->store.quota, 3 * count * sizeof (float))
                       ? merge_math_decode (count, (data_codec_t)push->codec, payload, &fault)
                       : NULL;
        if (!x)
            return false;
        merge_math_add (part, &collection->sum, x, count, push->weight);
        free (x);
    }
    collection->push.wants_int2 &= push->wants_int2;
    *array_add (&collection->members) =
        (collected_push_t){push->member, push->incarnation, push->sequence};
    *array_add (&collection->riders) = (rider_t){push->ticket, context_now (ctx), push->weight > 0};
    return true;
}

static const collection_t *find_collection (const lot_t *lot, const chunk_push_t *push)
{
    const collection_t *collection;
    TAILQ_FOREACH (collection, &lot->collections, of_lot)
    for (size_t i = 0; i < collection->riders.count; i++)
        if (collection->riders.items[i].ticket == push->ticket &&
            collection->members.items[i].member == push->member)
            return collection;
    return NULL;
}

/*  Returns false if the rank must go to the shard. */
static bool take_push (collector_t *self, context_t *ctx, const question_t *question,
                       const chunk_push_t *push, const payload_t *payload)
{
    const round_terms_t *terms = &push->terms;
    lot_t *lot = terms->timeline && terms->step == 1 && push->round ? find_lot (self, push) : NULL;
    const collection_t *known = lot ? find_collection (lot, push) : NULL;
    if (known) {
        const char *above = part_peer (self->part)->waiting;
        answer_status (self->part, ctx, question, CHUNK_PENDING,
                       !known->transfer ? "the other ranks of its site"
                       : *above         ? above
                                        : "the way from its site to the aggregator");
        return true;
    }
    if (!lot || push->mode != PUSH_CONTRIBUTE || push->round < lot->round)
        return false;
    if (push->round > lot->round)
        open_collection (self, ctx, lot, push);
    array_extend (&self->is_absent, push->member + 1);
    self->is_absent.items[push->member] = context_now (ctx) > lot->due_ns;
    collection_t *collection = lot->open;
    if (!collection)
        return false;
    const bool is_added = add (self, ctx, collection, push, payload);
    if (push->member < collection->awaited.count)
        collection->awaited.items[push->member] = false;
    advance (self, ctx, collection);
    settle (self->part, lot);
    return is_added;
}

/*  ---- the role ------------------------------------------------------------------------------- */

static void collector_receive (void *state, context_t *ctx, const message_t *message)
{
    collector_t *self = state;
    payload_t *payload;
    const chunk_push_t *push = message_body (message, chunk_push);
    if (!push || !intake_admit (self->part, ctx, message, push, &payload))
        return;
    const question_t question = {message, push->ticket, push->terms.step};
    if (!take_push (self, ctx, &question, push, payload))
        answer_status (self->part, ctx, &question, CHUNK_ALONE, NULL);
    payload_release (&payload);
}

static void collector_poll (void *state, context_t *ctx)
{
    collector_t *self = state;
    for (collection_t *collection = TAILQ_FIRST (&self->open), *next; collection;
         collection = next) {
        next = TAILQ_NEXT (collection, of_open);
        advance (self, ctx, collection);
    }
}

static void collector_set_view (void *state, context_t *ctx)
{
    part_t *part = ((collector_t *)state)->part;
    const shard_address_t address = uplink_find_address (&part->view, part->number, &(relay_t){0});
    const group_host_t *host = part_find_host (part, &address.node);
    part_set_peer (part, ctx, &address, host ? host->endpoint : NULL);
    collector_poll (state, ctx);
}

static const char *collector_check (const void *state)
{
    const collector_t *self = state;
    const collection_t *collection;
    size_t sent = 0;
    for (size_t i = 0; i < self->tensors.count; i++)
        for (size_t k = 0; k < self->tensors.items[i]->count; k++)
            TAILQ_FOREACH (collection, &self->tensors.items[i]->lots[k].collections, of_lot)
            {
                if (!collection->transfer == (collection->lot->open != collection))
                    return "a collection is neither open nor on its way";
                sent += collection->transfer != NULL;
            }
    return sent == self->part->up.count ? NULL : "a transfer has no collection";
}

static void collector_start (void *state, part_t *part)
{
    collector_t *self = state;
    self->part = part;
    TAILQ_INIT (&self->open);
    part->up.events = &events;
    part->up.owner = self;
}

static void collector_stop (void *state)
{
    collector_t *self = state;
    for (size_t i = 0; i < self->tensors.count; i++)
        free_tensor (self, self->tensors.items[i]);
    array_free (&self->tensors);
    array_free (&self->is_absent);
}

const shard_role_t collector_role = {.size = sizeof (collector_t),
                                     .start = collector_start,
                                     .set_view = collector_set_view,
                                     .receive = collector_receive,
                                     .poll = collector_poll,
                                     .check = collector_check,
                                     .stop = collector_stop};
