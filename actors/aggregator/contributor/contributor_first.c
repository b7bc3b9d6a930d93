/*  contributor_first - a base that has the first parameters already, in part or as a whole */
#include "actors/aggregator/contributor/contributor_first.h"

#include "storage/chunk_name.h"

#include <string.h>

static size_t find_copy_peer (const exchange_t *self, uint64_t part)
{
    return 2 * self->view.aggregation.shards + part;
}

static bool is_lowest_rank_here (const exchange_t *self)
{
    for (size_t rank = 0; rank < self->args->rank; rank++) {
        const group_member_t *other = &self->view.members.items[rank];
        if (!record_key_is_zero (&other->key) && record_key_equal (&other->node, &self->args->agent))
            return false;
    }
    return true;
}

void first_set_view (exchange_t *self, context_t *ctx)
{
    const group_view_t *view = &self->view;
    const bool gives = is_lowest_rank_here (self);
    for (size_t part = 0; part < view->aggregation.shards; part++) {
        const size_t used = level_copy_in_use (view, part), other = level_other_copy (view, used);
        const group_shard_t *copy = &view->shards.items[other];
        shard_address_t address = {0};
        if (gives && other != used && record_key_equal (&copy->node, &self->args->agent))
            address = (shard_address_t){copy->node, shard_instance (view->job_id, other), other,
                                        copy->generation, copy->ready};
        if (address.ready || find_copy_peer (self, part) < self->up.peers.count)
            uplink_set_peer (&self->up, ctx, find_copy_peer (self, part), &address);
    }
}

void first_begin (const exchange_t *self, open_t *open)
{
    const contributor_call_t *call = open->call;
    const uint64_t chunk_bytes = self->view.aggregation.chunk_bytes;
    open->known = memory_new (open->chunks * sizeof (*open->known));
    for (uint64_t chunk = 0; chunk < open->chunks; chunk++) {
        const uint64_t first = chunk * chunk_elements (chunk_bytes);
        const uint64_t last = first + chunk_count (call->terms.count, chunk_bytes, chunk) - 1;
        const uint64_t block = first / CONTRIBUTOR_BLOCK;
        open->known[chunk] =
            !memchr (call->merge.known + block, 0, last / CONTRIBUTOR_BLOCK - block + 1);
    }
}

bool first_only_gives (const open_t *open)
{
    return open->known && open->call->merge.offers && !memchr (open->known, 0, open->chunks);
}

/*  A relay joins the contributions of its ranks, and keeps the result. It does neither with reads. */
push_mode_t first_choose_mode (const open_t *open, uint64_t chunk)
{
    if (!open->call->merge.offers)
        return PUSH_READ;
    if (open->known[chunk])
        return PUSH_HOLD;
    return open->call->terms.timeline ? PUSH_READ : PUSH_CONTRIBUTE;
}

void first_complete_push (const open_t *open, chunk_push_t *push)
{
    push->is_first = push->mode != PUSH_READ;
    if (push->mode == PUSH_READ && open->known[push->chunk])
        base_describe (&open->series->base, push);
}

static bool has_rank_beside (const group_view_t *view, uint64_t part)
{
    const group_shard_t *shard = &view->shards.items[level_copy_in_use (view, part)];
    for (size_t rank = 0; rank < view->members.count; rank++)
        if (record_key_equal (&view->members.items[rank].node, &shard->node))
            return true;
    return false;
}

payload_t *first_name_offer (const exchange_t *self, const flight_t *flight, const chunk_push_t *push)
{
    const group_view_t *view = &self->view;
    if (!self->args->is_resumed || view->aggregation.chunk_bytes != CHUNK_BYTES_MAX ||
        !exchange_is_remote (self, push->chunk) ||
        has_rank_beside (view, push->chunk % view->aggregation.shards))
        return NULL;
    payload_t *chunk = base_load_offer (&flight->series->base, push);
    if (!chunk)
        return NULL;
    uint8_t *padded = memory_new (CHUNK_BYTES_MAX), *data; /* as in a checkpoint */
    memcpy (padded, chunk->data, chunk->size);
    const record_key_t name = chunk_name (padded, CHUNK_BYTES_MAX);
    free (padded);
    payload_release (&chunk);
    payload_t *payload = payload_alloc (sizeof (name), &data);
    memcpy (data, &name, sizeof (name));
    return payload;
}

void first_take_result (exchange_t *self, context_t *ctx, const flight_t *flight,
                        const chunk_result_t *result)
{
    const size_t peer = find_copy_peer (self, flight->chunk % self->view.aggregation.shards);
    const base_t *base = &flight->series->base;
    flight->open->known[flight->chunk] = !result->step;
    if (result->step || result->restored || peer >= self->up.peers.count ||
        !self->up.peers.items[peer].address.ready)
        return;
    const chunk_push_t push = {
        .terms = base->terms[0], .chunk = flight->chunk, .mode = PUSH_RESULT, .is_first = true};
    payload_t *copy = base_load_offer (base, &push);
    if (!copy)
        return;
    flight_t *gift = memory_new (sizeof (*gift));
    *gift = (flight_t){.series = flight->series, .chunk = flight->chunk, .payload = copy};
    gift->series->users++;
    uplink_send (&self->up, ctx, peer, &push, gift, copy->size);
}
