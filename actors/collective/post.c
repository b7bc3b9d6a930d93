/*  post - sends the parcels of all communicators of a rank, and knows what has become of other ranks */
#include "actors/collective/post.h"

#include "runtime/key_table.h"

#include <assert.h>

enum {
    EAGER_BYTES = 64 << 20, /* from all ranks together */
    EAGER_PEER_BYTES_MAX = 4 << 20,
    ENVELOPE_BYTES = 512, /* what a message needs beside its data */
};

void post_init (post_t *self, p2p_t *p2p, size_t rank, size_t world)
{
    *self = (post_t){.p2p = p2p,
                     .rank = rank,
                     .world = world,
                     .peers = memory_new (world * sizeof (*self->peers)),
                     .marks = memory_new (world * sizeof (*self->marks))};
}

void post_free (post_t *self)
{
    for (size_t rank = 0; rank < self->world; rank++)
        free (self->peers[rank].lost);
    free (self->peers);
    free (self->marks);
    buffer_free (&self->encoded);
}

void post_set_view (post_t *self, const group_view_t *view)
{
    key_table_t nodes = {0};
    for (size_t rank = 0; rank < self->world; rank++) {
        const group_member_t *member = &view->members.items[rank];
        const record_key_t *node = &member->node;
        if (member->attempt != self->peers[rank].attempt && !member->done) {
            free (self->peers[rank].lost);
            self->peers[rank] = (post_peer_t){.attempt = member->attempt};
        }
        const post_peer_t *first = key_table_find (&nodes, node);
        if (!first)
            key_table_add (&nodes, node, &self->peers[rank]);
        self->peers[rank].host = first ? first->host : rank;
    }
    key_table_free (&nodes);
}

void post_ask_turn (post_t *self, context_t *ctx)
{
    if (!self->resumes)
        context_after (ctx, 0, POST_TIMER_RESUME);
    self->resumes = true;
}

static void count_sent (post_t *self, const size_t *ranks, size_t count, size_t size)
{
    self->parcels++;
    for (size_t i = 0; i < count; i++) {
        const size_t host = self->peers[ranks[i]].host;
        if (host == self->peers[self->rank].host)
            self->sent.within += size;
        else if (self->marks[host] != self->parcels)
            self->sent.between += size;
        self->marks[host] = self->parcels;
    }
}

void post_send (post_t *self, context_t *ctx, const size_t *ranks, size_t count,
                const comm_head_t *head, const record_bytes_t *data, payload_t *payload,
                void *context)
{
    buffer_clear (&self->encoded);
    record_encode (&comm_head_record, head, &self->encoded);
    assert (!self->encoded.failed && self->encoded.size <= P2P_HEAD_MAX);
    if (data->size)
        count_sent (self, ranks, count, data->size);
    const record_bytes_t encoded = {self->encoded.data, self->encoded.size};
    if (payload)
        p2p_send_payload (self->p2p, ctx, ranks, count, &encoded, payload, context);
    else
        p2p_send (self->p2p, ctx, ranks, count, &encoded, data->data, data->size, context);
}

void post_tell (post_t *self, context_t *ctx, const size_t *ranks, size_t count,
                const comm_head_t *head)
{
    if (count)
        post_send (self, ctx, ranks, count, head, &(record_bytes_t){0}, NULL, NULL);
}

void post_count_received (post_t *self, size_t rank, size_t size)
{
    if (self->peers[rank].host == self->peers[self->rank].host)
        self->received.within += size;
    else
        self->received.between += size;
}

static size_t find_budget (const post_t *self)
{
    const size_t share = EAGER_BYTES / self->world;
    return share < EAGER_PEER_BYTES_MAX ? share : EAGER_PEER_BYTES_MAX;
}

bool post_take_credit (post_t *self, size_t rank, size_t size)
{
    post_peer_t *peer = &self->peers[rank];
    if (peer->eager_sent + size + ENVELOPE_BYTES > find_budget (self))
        return false;
    peer->eager_sent += size + ENVELOPE_BYTES;
    return true;
}

void post_return_credit (post_t *self, context_t *ctx, size_t rank, size_t size)
{
    post_peer_t *peer = &self->peers[rank];
    peer->eager_used += size + ENVELOPE_BYTES;
    if (peer->eager_used < find_budget (self) / 4)
        return;
    post_tell (self, ctx, &rank, 1, &(comm_head_t){.kind = COMM_CREDIT, .count = peer->eager_used});
    peer->eager_used = 0;
}

void post_add_credit (post_t *self, size_t rank, size_t bytes)
{
    post_peer_t *peer = &self->peers[rank];
    peer->eager_sent -= bytes < peer->eager_sent ? bytes : peer->eager_sent;
}
