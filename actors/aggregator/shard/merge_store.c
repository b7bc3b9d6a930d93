/*  merge_store - the tensors of elastic merges, and their memory */
#include "actors/aggregator/shard/merge_store.h"

#include "actors/aggregator/shard/spilling.h"

#include <stdio.h>

/*  ---- chunks --------------------------------------------------------------------------------- */

void weighted_sum_free (weighted_sum_t *self)
{
    payload_release (&self->data);
    *self = (weighted_sum_t){0};
}

void proposal_free (proposal_t *self)
{
    free (self->step.tallies.items);
    payload_release (&self->mean);
    *self = (proposal_t){0};
}

enum { SPILLED_MAX = 6 + KEPT_CHANGES_MAX };

/*  Lists the arrays that may be spilled, and returns their number. */
static size_t list_arrays (merged_chunk_t *chunk, payload_t **arrays[SPILLED_MAX])
{
    chunk_state_t *state = &chunk->state;
    size_t count = 0;
    arrays[count++] = &state->moments;
    arrays[count++] = &state->residual;
    arrays[count++] = &state->late.data;
    arrays[count++] = &chunk->open.data;
    arrays[count++] = &chunk->late.data;
    arrays[count++] = &chunk->mean_residual;
    for (size_t i = 0; i < state->change_count; i++)
        arrays[count++] = &state->changes[i].payload;
    return count;
}

static uint64_t count_chunk_bytes (merged_chunk_t *chunk)
{
    payload_t **arrays[SPILLED_MAX];
    uint64_t bytes = sizeof (*chunk) + spill_count_resident (chunk->state.parameters) +
                     spill_count_resident (chunk->proposal.mean) +
                     merge_round_count_bytes (&chunk->round) +
                     chunk->readers.capacity * sizeof (asker_t);
    for (size_t i = list_arrays (chunk, arrays); i > 0; i--)
        bytes += spill_count_resident (*arrays[i - 1]);
    return bytes;
}

static bool is_busy (const merged_chunk_t *chunk)
{
    return chunk->round.seats.count || chunk->round.number || chunk->proposal.stamp ||
           chunk->readers.count;
}

static void count_bytes (merge_store_t *self, uint64_t before, uint64_t now)
{
    store_t *store = &self->part->store;
    store->quota.bytes += now - before;
    store->merged_bytes += now - before;
}

void merge_store_settle (merge_store_t *self, merged_chunk_t *chunk)
{
    payload_t **arrays[SPILLED_MAX];
    for (size_t i = list_arrays (chunk, arrays); i > 0; i--)
        spilling_put (self->part, arrays[i - 1]);
    uint64_t bytes = count_chunk_bytes (chunk);
    count_bytes (self, chunk->bytes, bytes);
    chunk->bytes = bytes;
    if (chunk->is_busy == is_busy (chunk))
        return;
    chunk->is_busy = !chunk->is_busy;
    if (chunk->is_busy)
        TAILQ_INSERT_TAIL (&self->busy, chunk, busy);
    else
        TAILQ_REMOVE (&self->busy, chunk, busy);
}

void merge_store_set_copy (merge_store_t *self, merged_chunk_t *chunk, copy_knowledge_t copy)
{
    if (chunk->transfer)
        uplink_cancel (&self->part->up, chunk->transfer);
    chunk->transfer = NULL;
    if (chunk->copy == COPY_HAS && copy != COPY_HAS)
        TAILQ_INSERT_TAIL (&self->uncopied, chunk, uncopied);
    else if (chunk->copy != COPY_HAS && copy == COPY_HAS)
        TAILQ_REMOVE (&self->uncopied, chunk, uncopied);
    chunk->copy = copy;
}

void merge_store_abandon (merge_store_t *self, merged_chunk_t *chunk)
{
    merge_store_set_copy (self, chunk, COPY_UNKNOWN);
    merge_round_abandon (&chunk->round, chunk->state.round);
    weighted_sum_free (&chunk->open);
    weighted_sum_free (&chunk->late);
    proposal_free (&chunk->proposal);
    payload_release (&chunk->mean_residual);
    merge_store_settle (self, chunk);
}

static void empty_chunk (merge_store_t *self, merged_chunk_t *chunk)
{
    chunk_state_t *state = &chunk->state;
    payload_release (&state->parameters);
    payload_release (&state->moments);
    payload_release (&state->residual);
    weighted_sum_free (&state->late);
    for (size_t i = 0; i < state->change_count; i++)
        payload_release (&state->changes[i].payload);
    *state = (chunk_state_t){0};
    merge_round_free (&chunk->round);
    merge_store_abandon (self, chunk);
}

merged_chunk_t *merge_store_find_chunk (const merge_store_t *self, const merged_tensor_t *tensor,
                                        uint64_t number)
{
    uint64_t local = number / self->part->store.args.parts;
    return tensor && local < tensor->count ? tensor->chunks[local] : NULL;
}

merged_chunk_t *merge_store_renew_chunk (merge_store_t *self, merged_tensor_t *tensor,
                                         uint64_t number)
{
    const store_args_t *args = &self->part->store.args;
    merged_chunk_t *chunk = merge_store_find_chunk (self, tensor, number);
    if (chunk) {
        empty_chunk (self, chunk);
        return chunk;
    }
    chunk = tensor->chunks[number / args->parts] = memory_new (sizeof (*chunk));
    chunk->tensor = tensor;
    chunk->number = number;
    chunk->count = chunk_count (tensor->terms.count, args->chunk_bytes, number);
    TAILQ_INSERT_TAIL (&self->uncopied, chunk, uncopied);
    return chunk;
}

static void free_chunk (merge_store_t *self, merged_chunk_t *chunk)
{
    array_free (&chunk->readers);
    empty_chunk (self, chunk);
    TAILQ_REMOVE (&self->uncopied, chunk, uncopied);
    count_bytes (self, chunk->bytes, 0);
    free (chunk);
}

merged_chunk_t *merge_store_next (const merge_store_t *self, merge_cursor_t *cursor)
{
    for (; cursor->tensor < self->tensors.count; cursor->tensor++, cursor->local = 0) {
        const merged_tensor_t *tensor = self->tensors.items[cursor->tensor];
        while (cursor->local < tensor->count)
            if (tensor->chunks[cursor->local++])
                return tensor->chunks[cursor->local - 1];
    }
    return NULL;
}

/*  ---- tensors -------------------------------------------------------------------------------- */

static size_t tensor_size (size_t chunks)
{
    return sizeof (merged_tensor_t) + chunks * sizeof (merged_chunk_t *);
}

static void remove_tensor (merge_store_t *self, size_t i)
{
    merged_tensor_t *tensor = self->tensors.items[i];
    for (size_t local = 0; local < tensor->count; local++)
        if (tensor->chunks[local])
            free_chunk (self, tensor->chunks[local]);
    array_free (&tensor->absences);
    count_bytes (self, tensor_size (tensor->count), 0);
    free (tensor);
    array_remove (&self->tensors, i);
}

static size_t find_index (const merge_store_t *self, const round_terms_t *terms)
{
    size_t i = 0;
    while (i < self->tensors.count && strcmp (self->tensors.items[i]->name, terms->tensor) != 0)
        i++;
    return i;
}

merged_tensor_t *merge_store_find (const merge_store_t *self, const round_terms_t *terms)
{
    size_t i = find_index (self, terms);
    return i < self->tensors.count ? self->tensors.items[i] : NULL;
}

merged_tensor_t *merge_store_add (merge_store_t *self, const round_terms_t *terms,
                                  nexus_error_t *error)
{
    const store_t *store = &self->part->store;
    const store_args_t *args = &store->args;
    uint64_t total = chunk_total (terms->count, args->chunk_bytes);
    size_t count = (total + args->parts - 1 - args->part) / args->parts;
    size_t old = find_index (self, terms);
    if (old == MERGE_TENSORS_MAX) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "a job may merge %d tensors: use fewer names",
                         MERGE_TENSORS_MAX);
        return NULL;
    }
    /*  What a member claims takes memory only if it can become true. */
    if (count > args->bytes_max / args->chunk_bytes + 1 ||
        (old == self->tensors.count &&
         store->quota.bytes + tensor_size (count) > args->bytes_max)) {
        store_refuse_memory (store, error);
        return NULL;
    }
    if (old < self->tensors.count)
        remove_tensor (self, old);
    merged_tensor_t *tensor = memory_new (tensor_size (count));
    snprintf (tensor->name, sizeof (tensor->name), "%s", terms->tensor);
    tensor->shape = (int64_t)terms->count;
    tensor->terms = (round_terms_t){.operation = OPERATION_UPDATE,
                                    .tensor = tensor->name,
                                    .step = 1,
                                    .type = TYPE_FLOAT32,
                                    .shape = {&tensor->shape, 1},
                                    .count = terms->count,
                                    .codec = terms->codec,
                                    .timeline = terms->timeline};
    tensor->count = count;
    count_bytes (self, 0, tensor_size (count));
    *array_add (&self->tensors) = tensor;
    return tensor;
}

/*  ---- the store ------------------------------------------------------------------------------ */

void merge_store_init (merge_store_t *self, part_t *part)
{
    *self = (merge_store_t){.part = part};
    TAILQ_INIT (&self->busy);
    TAILQ_INIT (&self->uncopied);
}

void merge_store_clear (merge_store_t *self)
{
    while (self->tensors.count)
        remove_tensor (self, self->tensors.count - 1);
    array_free (&self->tensors);
}

const char *merge_store_check (const merge_store_t *self)
{
    uint64_t bytes = 0;
    merged_chunk_t *chunk;
    for (size_t i = 0; i < self->tensors.count; i++)
        bytes += tensor_size (self->tensors.items[i]->count);
    for (merge_cursor_t at = {0}; (chunk = merge_store_next (self, &at));) {
        if (!chunk->state.parameters || !chunk->state.stamp)
            return "a merged chunk has no state";
        if (chunk->is_busy != is_busy (chunk))
            return "ranks wait for a merged chunk that is not polled";
        if (chunk->open.weight > 0 && !chunk->round.number)
            return "a contribution waits in no round";
        if (chunk->proposal.stamp && chunk->proposal.step.before != chunk->state.stamp)
            return "a step waits for another state than that of its chunk";
        bytes += count_chunk_bytes (chunk);
    }
    return bytes == self->part->store.merged_bytes ? NULL : "merged chunks miscount their memory";
}
