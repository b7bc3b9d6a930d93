/*  merge_copy - keeps the merged chunks of the two copies equal */
#include "actors/aggregator/shard/merge_copy.h"

#include "actors/aggregator/shard/merge_math.h"
#include "actors/aggregator/shard/merge_state.h"
#include "actors/aggregator/shard/replication.h"
#include "runtime/planted.h"

enum { SILENT_MS = 30000 };
#define WINDOW_BYTES ((size_t)8 << 20) /* of states on their way to a new copy */

/*  ---- the copy in use ------------------------------------------------------------------------ */

/*  Returns whether the other copy has ever answered. */
static bool is_known (const part_t *part)
{
    return part_peer (part)->start;
}

/*  A copy that is not ready yet must keep up with the chunks that it has, or it would never have
    everything. */
bool merge_copy_is_needed (const merge_copy_t *self, const merged_chunk_t *chunk)
{
    const part_t *part = self->store->part;
    if (!replication_has_peer (part) || PLANTED (MERGE_BEFORE_COPY))
        return false;
    return part_other_copy (part)->ready || self->is_promised ||
           (is_known (part) && !self->is_silent && (chunk->copy == COPY_HAS || chunk->transfer));
}

void merge_copy_send (merge_copy_t *self, context_t *ctx, merged_chunk_t *chunk)
{
    bool is_step = chunk->copy == COPY_HAS;
    if (chunk->transfer || (is_step && !chunk->proposal.stamp))
        return;
    chunk->transfer_ns = context_now (ctx);
    chunk->transfer = uplink_start (
        &self->store->part->up, ctx,
        &(transfer_t){.push = {.mode = PUSH_RESULT},
                      .kind = is_step ? REPLICATION_MERGE_STEP : REPLICATION_MERGE_STATE,
                      .context = chunk,
                      .bytes = is_step ? 0 : merge_state_count_bytes (chunk)});
}

static bool has_waited (const merge_copy_t *self, context_t *ctx, const merged_chunk_t *chunk)
{
    int64_t heard_ns = part_peer (self->store->part)->heard_ns;
    int64_t since_ns = heard_ns > chunk->transfer_ns ? heard_ns : chunk->transfer_ns;
    return chunk->transfer && context_now (ctx) - since_ns >= MS_TO_NS (SILENT_MS);
}

void merge_copy_pump (merge_copy_t *self, context_t *ctx)
{
    const part_t *part = self->store->part;
    const merged_chunk_t *oldest = TAILQ_FIRST (&self->store->busy);
    self->is_silent |= oldest && has_waited (self, ctx, oldest);
    if (!replication_has_peer (part))
        return;
    for (merged_chunk_t *chunk = TAILQ_FIRST (&self->store->uncopied);
         chunk && part->up.bytes < WINDOW_BYTES; chunk = TAILQ_NEXT (chunk, uncopied))
        merge_copy_send (self, ctx, chunk);
}

/*  A copy that cannot be reached gets no promise, because rounds would wait for it for ever. */
bool merge_copy_promise (merge_copy_t *self)
{
    const part_t *part = self->store->part;
    self->is_promised |=
        TAILQ_EMPTY (&self->store->uncopied) && (is_known (part) || !part->view.min_ranks);
    return self->is_promised;
}

void merge_copy_forget (merge_copy_t *self)
{
    merged_chunk_t *chunk;
    for (merge_cursor_t at = {0}; (chunk = merge_store_next (self->store, &at));)
        merge_store_set_copy (self->store, chunk, COPY_UNKNOWN);
    self->is_promised = self->is_silent = false;
}

bool merge_copy_owns (const transfer_t *transfer)
{
    return transfer->kind == REPLICATION_MERGE_STEP || transfer->kind == REPLICATION_MERGE_STATE;
}

static void send_data (part_t *part, context_t *ctx, const address_t *to, const record_t *kind,
                       const void *body, payload_t *payload, int codec)
{
    if (payload)
        part_count_traffic (part, &part_peer (part)->address.node, (data_codec_t)codec,
                            payload->size, 0);
    part_send (part, ctx, to, kind, body, payload);
}

void merge_copy_write (merge_copy_t *self, context_t *ctx, const address_t *to,
                       const transfer_t *transfer, push_mode_t mode)
{
    part_t *part = self->store->part;
    merged_chunk_t *chunk = transfer->context;
    const proposal_t *proposal = &chunk->proposal;
    const shard_address_t *peer = &part_peer (part)->address;
    bool is_step = transfer->kind == REPLICATION_MERGE_STEP;
    merge_head_t about = {
        .head = {part->job_id, peer->shard, peer->generation, transfer->push.ticket},
        .start = part->start,
        .serial = ++self->serial,
        .terms = chunk->tensor->terms,
        .chunk = chunk->number,
        .stamp = is_step ? proposal->stamp : chunk->state.stamp};
    /*  Data travels at once only if it is known to be needed, and was not refused before. */
    if (mode == PUSH_ASK || (!transfer->sent && (transfer->tries || chunk->copy == COPY_UNKNOWN))) {
        context_send (ctx, to, &replica_merge_probe_record, &(replica_merge_probe_t){about});
    } else if (is_step) {
        send_data (part, ctx, to, &replica_merge_step_record,
                   &(replica_merge_step_t){about, proposal->step},
                   proposal->mean ? payload_retain (proposal->mean) : NULL, proposal->step.codec);
    } else {
        replica_merge_state_t message = {.about = about};
        payload_t *payload = merge_state_write (part, chunk, &message.state);
        send_data (part, ctx, to, &replica_merge_state_record, &message, payload, CODEC_NONE);
        merge_state_free (&message.state);
    }
}

bool merge_copy_take_answer (merge_copy_t *self, const transfer_t *transfer, chunk_status_t status)
{
    merged_chunk_t *chunk = transfer->context;
    chunk->transfer = NULL;
    self->is_silent = false;
    merge_store_set_copy (self->store, chunk, status == CHUNK_DONE ? COPY_HAS : COPY_LACKS);
    return status == CHUNK_DONE && transfer->kind == REPLICATION_MERGE_STEP;
}

/*  ---- the second copy ------------------------------------------------------------------------ */

const merge_head_t *merge_copy_find_head (const message_t *message)
{
    bool has_head = message->kind == &replica_merge_step_record ||
                    message->kind == &replica_merge_state_record ||
                    message->kind == &replica_merge_probe_record;
    return has_head ? message->body : NULL; /* each of them begins with it */
}

static bool is_overtaken (const message_order_t *last, const merge_head_t *about)
{
    return last->start == about->start && last->serial > about->serial;
}

static chunk_status_t take_step (merge_store_t *store, merged_chunk_t *chunk,
                                 const replica_merge_step_t *message, const payload_t *mean)
{
    merge_step_t step = message->step;
    if (!chunk || !message->about.stamp || !merge_math_fits (chunk, &step, mean))
        return CHUNK_MISSING;
    if (PLANTED (COPY_FORGETS_TALLIES))
        step.tallies.count = 0;
    merge_math_apply (store->part, chunk, &step, mean, message->about.stamp);
    merge_store_settle (store, chunk);
    return CHUNK_DONE;
}

/*  A state that cannot be stored stays pending: sending it again at once would not help. */
static chunk_status_t take_state (merge_store_t *store, const replica_merge_state_t *message,
                                  const payload_t *payload)
{
    const merge_head_t *about = &message->about;
    merged_chunk_t *chunk = merge_state_read (store, &about->terms, about->chunk, about->stamp,
                                              &message->state, payload);
    if (!chunk)
        return CHUNK_PENDING;
    chunk->order = chunk->tensor->order = (message_order_t){about->start, about->serial};
    return CHUNK_DONE;
}

void merge_copy_take_first (merge_copy_t *self, const chunk_push_t *push, const payload_t *payload)
{
    const round_terms_t *terms = &push->terms;
    const merged_tensor_t *tensor = merge_store_find (self->store, terms);
    if (tensor && tensor->terms.timeline >= terms->timeline &&
        (tensor->terms.timeline > terms->timeline || tensor->terms.count != terms->count ||
         merge_store_find_chunk (self->store, tensor, push->chunk)))
        return;
    merge_state_read (self->store, terms, push->chunk, chunk_hash (payload->data, payload->size),
                      &(merge_state_t){0}, payload);
}

chunk_status_t merge_copy_follow (merge_copy_t *self, const message_t *message)
{
    const merge_head_t *about = merge_copy_find_head (message);
    const replica_merge_step_t *step = message_body (message, replica_merge_step);
    const replica_merge_state_t *state = message_body (message, replica_merge_state);
    const merged_tensor_t *tensor = merge_store_find (self->store, &about->terms);
    bool is_same = tensor && tensor->terms.timeline == about->terms.timeline &&
                   tensor->terms.count == about->terms.count;
    merged_chunk_t *chunk =
        is_same ? merge_store_find_chunk (self->store, tensor, about->chunk) : NULL;
    if (chunk ? is_overtaken (&chunk->order, about)
              : tensor && !is_same && is_overtaken (&tensor->order, about))
        return CHUNK_PENDING;
    if (chunk)
        chunk->order = (message_order_t){about->start, about->serial};
    if (chunk && !tensor->order.start) /* a rank has brought this timeline */
        chunk->tensor->order = chunk->order;
    if (chunk && chunk->state.stamp == about->stamp)
        return CHUNK_DONE;
    if (step)
        return take_step (self->store, chunk, step, message->payload);
    return state ? take_state (self->store, state, message->payload) : CHUNK_WANTED;
}
