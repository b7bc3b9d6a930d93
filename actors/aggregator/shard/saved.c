/*  saved - the parameters of a part as the items of a saved state */
#include "actors/aggregator/shard/saved.h"

#include "actors/aggregator/shard/merge_state.h"
#include "actors/aggregator/shard/spilling.h"
#include "actors/aggregator/shard/standby.h"
#include "actors/protocol/messages/part_save.h"
#include "storage/chunk_name.h"

/* clang-format off */

/*  Describes the data of an item: a chunk of parameters after that step. Of the newest step, the
    optimizer's state and the residual follow, as in a replica_state. With a timeline, the data is
    that of a merge_state. */
#define SAVED_CHUNK(F) \
    F (RECORD, terms, round_terms, .doc = "The update that led to it.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, stamp, _, .since = 2, .doc = "With a timeline: names the state.") \
    F (RECORD, merged, merge_state, .since = 2, .doc = "With a timeline: the state.")
RECORD_DECLARE (saved_chunk, SAVED_CHUNK)
#define RECORD_SELF saved_chunk_t
RECORD_DEFINE (saved_chunk, 0, 0, "A chunk of parameters in a saved state.", SAVED_CHUNK)
#undef RECORD_SELF

/* clang-format on */

/*  Returns the chunks of parameters in a series. */
static size_t count_chunks (const series_t *series)
{
    size_t count = 0;
    for (size_t i = 0; i < series->step_count && series->operation == OPERATION_UPDATE; i++)
        if (series->steps[i]->count > count)
            count = series->steps[i]->count;
    return count;
}

/*  ---- saving --------------------------------------------------------------------------------- */

static payload_t *encode_head (const saved_chunk_t *chunk)
{
    uint8_t *data;
    buffer_t bytes = {0};
    record_encode (&saved_chunk_record, chunk, &bytes);
    payload_t *head = payload_alloc (bytes.size, &data);
    if (bytes.size)
        memcpy (data, bytes.data, bytes.size);
    buffer_free (&bytes);
    return head;
}

static payload_t *describe (const store_t *store, const place_t *place)
{
    return encode_head (
        &(saved_chunk_t){.terms = place->step->terms, .chunk = store_chunk (store, place)});
}

static void add_item (state_t *state, payload_t *head, payload_t *const *arrays, size_t count)
{
    state_item_t *item = array_add (&state->items);
    *item = (state_item_t){.head = head};
    for (size_t i = 0; i < count; i++)
        item->parts[i] = arrays[i] ? payload_retain (arrays[i]) : NULL;
}

/*  Finds the newest version of a chunk. The members may not have got it yet. */
static bool find_newest (series_t *series, size_t local, place_t *ret_place)
{
    for (size_t i = series->step_count; i > 0; i--) {
        round_t *round = step_find_round (series->steps[i - 1], local);
        if (!round || !round->result)
            continue;
        *ret_place = (place_t){series, series->steps[i - 1], local, round};
        return true;
    }
    return false;
}

/*  Adds a chunk in its newest version, and the version before: if the ranks were stopped within a
    step, some chunks are one version ahead, and all ranks need the version that all chunks have. */
static void add_chunk (const store_t *store, series_t *series, size_t local, state_t *state)
{
    place_t newest;
    if (!find_newest (series, local, &newest))
        return;
    uint64_t version = newest.step->terms.step;
    place_t before = version ? series_place (series, version - 1, local) : (place_t){0};
    if (before.round && before.round->result)
        add_item (state, describe (store, &before), &before.round->result, 1);
    const slot_t *slot = series_slot (series, local);
    payload_t *arrays[] = {newest.round->result, slot->arrays[SLOT_STATE],
                           slot->arrays[SLOT_RESIDUAL]};
    add_item (state, describe (store, &newest), arrays, 3);
}

static void add_merged (const merged_chunk_t *chunk, state_t *state)
{
    _Static_assert((int)MERGE_STATE_ARRAYS <= (int)STATE_PARTS, "an item holds all arrays");
    payload_t *arrays[MERGE_STATE_ARRAYS];
    saved_chunk_t head = {
        .terms = chunk->tensor->terms, .chunk = chunk->number, .stamp = chunk->state.stamp};
    merge_state_list (chunk, &head.merged, arrays);
    head.merged.restored = true;
    add_item (state, encode_head (&head), arrays, MERGE_STATE_ARRAYS);
    merge_state_free (&head.merged);
}

void saved_write (merge_store_t *merged, state_t *state)
{
    merged_chunk_t *chunk;
    store_t *store = &merged->part->store;
    for (merge_cursor_t at = {0}; (chunk = merge_store_next (merged, &at));)
        add_merged (chunk, state);
    STORE_EACH_SERIES (series, store)
        for (size_t local = 0, count = count_chunks (series); local < count; local++)
            add_chunk (store, series, local, state);
}

/*  ---- reading -------------------------------------------------------------------------------- */

static bool take_item (merge_store_t *merged, context_t *ctx, const payload_t *head,
                       const payload_t *data, arena_t *arena)
{
    part_t *part = merged->part;
    saved_chunk_t chunk;
    nexus_error_t error;
    if (record_decode (&saved_chunk_record, head->data, head->size, arena, &chunk, &error) < 0 ||
        chunk.terms.operation != OPERATION_UPDATE ||
        part_check_round (part, &chunk.terms, chunk.chunk))
        return false;
    if (chunk.terms.timeline)
        return merge_state_read (merged, &chunk.terms, chunk.chunk, chunk.stamp, &chunk.merged,
                                 data);
    replica_state_t state = {.terms = chunk.terms, .chunk = chunk.chunk, .restored = true};
    return standby_load_state (part, ctx, &state, data);
}

static int read_item (merge_store_t *merged, context_t *ctx, state_item_t *item,
                      nexus_error_t *error)
{
    arena_t arena;
    store_t *store = &merged->part->store;
    if (!quota_allows (&store->quota, item->parts[0]->size)) {
        store_refuse_memory (store, error);
        return -1;
    }
    payload_t *data = spill_load (item->parts[0], error);
    payload_release (&item->parts[0]);
    if (!data)
        return -1;
    arena_init (&arena, 0, NULL, 0);
    bool fits = take_item (merged, ctx, item->head, data, &arena);
    arena_reset (&arena);
    payload_release (&data);
    return fits ? 0 : nexus_error_set (error, NEXUS_INVALID, "it does not fit to its job");
}

void saved_drop (merge_store_t *merged)
{
    store_free_updates (&merged->part->store);
    merge_store_clear (merged);
}

int saved_read (merge_store_t *merged, context_t *ctx, state_t *state, nexus_error_t *error)
{
    for (size_t i = 0; i < state->items.count; i++)
        if (read_item (merged, ctx, &state->items.items[i], error) < 0) {
            saved_drop (merged);
            return -1;
        }
    return 0;
}

uint64_t saved_progress (const merge_store_t *merged)
{
    uint64_t sum = 0;
    const merged_chunk_t *chunk;
    for (merge_cursor_t at = {0}; (chunk = merge_store_next (merged, &at));)
        sum += chunk->state.version + 1;
    STORE_EACH_SERIES (series, &merged->part->store)
        for (size_t local = 0, count = count_chunks (series); local < count; local++) {
            place_t newest = series_newest (series, local);
            sum += newest.round ? newest.step->terms.step + 1 : 0;
        }
    return sum;
}

/*  ---- checkpoints ---------------------------------------------------------------------------- */

/*  Returns the parameters of a chunk, which may be spilled; or NULL. */
static payload_t *find_parameters (merge_store_t *merged, const part_chunk_get_t *get,
                                   uint64_t *ret_round)
{
    const store_t *store = &merged->part->store;
    const round_terms_t terms = {.operation = OPERATION_UPDATE, .tensor = get->tensor.name};
    if (get->chunk % store->args.parts != store->args.part ||
        store->args.chunk_bytes != CHUNK_BYTES_MAX ||
        !chunk_count (get->tensor.count, CHUNK_BYTES_MAX, get->chunk))
        return NULL;
    if (get->timeline) {
        const merged_tensor_t *tensor = merge_store_find (merged, &terms);
        if (!tensor || tensor->terms.timeline != get->timeline ||
            tensor->terms.count != get->tensor.count)
            return NULL;
        const merged_chunk_t *chunk = merge_store_find_chunk (merged, tensor, get->chunk);
        *ret_round = chunk ? chunk->state.round : 0;
        return chunk ? chunk->state.parameters : NULL;
    }
    series_t *series = store_find_series (store, &terms);
    const place_t place =
        series ? series_place (series, get->step, get->chunk / store->args.parts) : (place_t){0};
    return place.round && place.round->state == ROUND_DONE &&
                   place.step->terms.count == get->tensor.count
               ? place.round->result
               : NULL;
}

bool saved_take_request (merge_store_t *merged, context_t *ctx, const message_t *message)
{
    const part_chunk_get_t *get = message_body (message, part_chunk_get);
    part_t *part = merged->part;
    if (!get || message->role != ROLE_LOCAL)
        return false;
    uint64_t round = 0;
    payload_t *found =
        part_find_host (part, &get->node) ? find_parameters (merged, get, &round) : NULL;
    payload_t *loaded = spilling_load (part, found);
    if (loaded && !part->fault.code &&
        loaded->size == chunk_count (get->tensor.count, CHUNK_BYTES_MAX, get->chunk) * sizeof (float))
        context_reply (ctx, message, &part_chunk_record,
                       &(part_chunk_t){{loaded->data, loaded->size}, round});
    else
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND,
                               "the aggregator does not have this version of \"%s\"",
                               get->tensor.name);
    payload_release (&loaded);
    return true;
}
