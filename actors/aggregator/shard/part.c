/*  part - what a shard has in each of its roles */
#include "actors/aggregator/shard/part.h"

#include "transport/link.h"

#include <stdio.h>

#define BYTES_MAX (UINT64_C (16) << 30)

/*  ---- the view ------------------------------------------------------------------------------- */

static bool copy_view (part_t *self, const group_view_t *view)
{
    arena_t arena;
    group_view_t copy;
    arena_init (&arena, 0, NULL, 0);
    if (record_clone (&group_view_record, view, &arena, &copy) < 0) {
        arena_reset (&arena);
        return false;
    }
    arena_reset (&self->arena);
    self->arena = arena;
    self->view = copy;
    return true;
}

static const roster_t *list_members (const part_t *self, size_t ranks)
{
    return roster_new (&self->view, self->number, &(relay_t){self->args->relay, self->node}, ranks);
}

static void use_view (part_t *self)
{
    roster_release (&self->roster);
    roster_release (&self->other);
    self->roster = list_members (self, self->view.members.count);
    self->store.ranks = self->roster->ranks;
    self->up.epoch = self->view.epoch;
    const member_release_t *newest = &self->newest;
    if (newest->member >= self->roster->ranks || !self->roster->members[newest->member].exists ||
        self->roster->members[newest->member].incarnation != newest->incarnation)
        self->newest = (member_release_t){0};
    self->up.release = self->newest.release;
    leases_set_view (&self->leases, self->args->memory, &self->view);
}

static bool is_newer (const group_view_t *view, const group_view_t *than)
{
    return view->epoch != than->epoch ? view->epoch > than->epoch : view->version > than->version;
}

bool part_set_view (part_t *self, context_t *ctx, const group_view_t *view)
{
    if (strcmp (view->job_id ? view->job_id : "", self->job_id) != 0 ||
        !is_newer (view, &self->view))
        return false;
    if (!view->members.count || view->aggregation.shards != self->view.aggregation.shards ||
        view->aggregation.chunk_bytes != self->view.aggregation.chunk_bytes ||
        view->shards.count < self->view.shards.count) { /* a drain may add second copies */
        log_error (context_log (ctx), "a view has no ranks, or other parts: view ignored",
                   LOG_TEXT ("job", self->job_id), LOG_UINT ("epoch", view->epoch));
        return false;
    }
    if (!copy_view (self, view))
        return false;
    use_view (self);
    return true;
}

const roster_t *part_roster (part_t *self, size_t ranks)
{
    if (ranks == self->roster->ranks)
        return self->roster;
    if (!self->other || self->other->ranks != ranks) {
        roster_release (&self->other);
        self->other = list_members (self, ranks);
    }
    return self->other;
}

bool part_enrol (part_t *self, const place_t *place)
{
    return place->round->members ||
           round_enrol (place->round, &self->store.quota, part_roster (self, place->step->ranks));
}

bool part_is_used (const part_t *self)
{
    return self->args->relay || level_copy_in_use (&self->view, self->number) == self->index;
}

const group_shard_t *part_other_copy (const part_t *self)
{
    size_t other = self->args->relay ? self->index : level_other_copy (&self->view, self->index);
    return other == self->index ? NULL : &self->view.shards.items[other];
}

const group_host_t *part_find_host (const part_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->view.hosts.count; i++)
        if (record_key_equal (&self->view.hosts.items[i].node, node))
            return &self->view.hosts.items[i];
    return NULL;
}

/*  ---- messages ------------------------------------------------------------------------------- */

const char *part_check_round (const part_t *self, const round_terms_t *terms, uint64_t chunk)
{
    uint64_t count = 1;
    if (chunk >= chunk_total (terms->count, self->view.aggregation.chunk_bytes) ||
        chunk % self->view.aggregation.shards != self->number)
        return "the chunk is not in this aggregator's part";
    for (size_t i = 0; i < terms->shape.count; i++) {
        uint64_t size = (uint64_t)terms->shape.items[i];
        if (size > TENSOR_COUNT_MAX || (size && count > TENSOR_COUNT_MAX / size))
            return "the shape is too large";
        count *= size;
    }
    if (terms->operation == OPERATION_BARRIER && terms->count)
        return "a barrier has no elements";
    if (terms->operation != OPERATION_BARRIER && count != terms->count)
        return "the shape does not fit the number of elements";
    if (terms->operation == OPERATION_UPDATE && terms->type != TYPE_FLOAT32)
        return "parameters are float32";
    uint64_t ranks = terms->group ? terms->group : self->roster->ranks;
    return terms->root >= ranks ? "the root is not a rank" : NULL;
}

const record_key_t *part_sender (const part_t *self, const message_t *message)
{
    return message->role == ROLE_LOCAL ? &self->node : &message->from.node;
}

bool part_is_remote (const part_t *self, const record_key_t *node)
{
    return !record_key_equal (node, &self->node);
}

void part_set_peer (part_t *self, context_t *ctx, const shard_address_t *address,
                    const char *endpoint)
{
    address_t lane = address_local ("lane", 0);
    record_key_t node = address->node;
    if (!part_is_remote (self, &node) || !endpoint || !*endpoint)
        node = (record_key_t){{0}};
    link_dial_t dial = {
        .node = node, .endpoints = {&endpoint, 1}, .role = ROLE_WORKER, .held = true};
    if (!record_key_is_zero (&self->dialled) && !record_key_equal (&self->dialled, &node))
        context_send (ctx, &lane, &link_hangup_record, &(link_hangup_t){.node = self->dialled});
    if (!record_key_is_zero (&node))
        context_send (ctx, &lane, &link_dial_record, &dial);
    self->dialled = node;
    uplink_set_peer (&self->up, ctx, 0, address);
}

const uplink_peer_t *part_peer (const part_t *self)
{
    return &self->up.peers.items[0];
}

void part_send (const part_t *self, context_t *ctx, const address_t *to, const record_t *kind,
                const void *body, payload_t *payload)
{
    if (self->fault.code)
        payload_release (&payload);
    else
        context_send_payload (ctx, to, kind, body, &payload);
}

void part_count_traffic (part_t *self, const record_key_t *node, data_codec_t codec, size_t sent,
                         size_t received)
{
    profiler_add_traffic (&self->profiler, part_is_remote (self, node), codec, sent, received);
}

/*  ---- its life ------------------------------------------------------------------------------- */

/*  Transfers use the texts of their step. */
static void cancel_transfers (void *owner, const step_t *step)
{
    uplink_t *up = owner;
    for (size_t i = 0; up->count && i < up->transfers.count; i++)
        if (up->transfers.items[i] && up->transfers.items[i]->context == step)
            uplink_cancel (up, up->transfers.items[i]);
}

static void start_metrics (part_t *self, context_t *ctx)
{
    metrics_t *metrics = context_metrics (ctx);
    self->pushes = metrics_counter (metrics, "nexus_aggregator_pushes_total",
                                    "Messages from contributors", NULL);
    self->bytes_in = metrics_counter (metrics, "nexus_aggregator_received_bytes_total",
                                      "Payload bytes from contributors", NULL);
    self->bytes_out = metrics_counter (metrics, "nexus_aggregator_sent_bytes_total",
                                       "Payload bytes to contributors", NULL);
    self->rounds = metrics_counter (metrics, "nexus_aggregator_rounds_total",
                                    "Chunks reduced over all ranks", NULL);
    self->held = metrics_gauge (metrics, "nexus_aggregator_held_bytes",
                                "Memory that the node's shards hold", NULL);
    profiler_init (&self->profiler, ctx);
    profiler_add_metrics (&self->profiler, ctx);
}

int part_init (part_t *self, context_t *ctx, const shard_args_t *args, nexus_error_t *error)
{
    const group_view_t *view = args->view;
    if (!view->members.count || !view->aggregation.shards ||
        args->index >= (args->relay ? view->aggregation.shards : view->shards.count) ||
        view->shards.count < view->aggregation.shards ||
        view->aggregation.chunk_bytes < sizeof (float) || !copy_view (self, view))
        return nexus_error_set (
            error, NEXUS_INVALID, "shard %llu of job %s: its group has %zu ranks and %zu shards",
            (unsigned long long)args->index, args->job_id, view->members.count, view->shards.count);
    self->args = args;
    snprintf (self->job_id, sizeof (self->job_id), "%s", args->job_id);
    self->number = args->index % view->aggregation.shards;
    self->index = shard_relay_index (args->relay, args->index);
    self->start = context_random (ctx) | 1;
    self->node = *context_node (ctx);
    self->up.job_id = self->job_id;
    store_init (&self->store,
                &(store_args_t){.part = self->number,
                                .parts = view->aggregation.shards,
                                .chunk_bytes = view->aggregation.chunk_bytes,
                                .bytes_max = args->bytes_max ? args->bytes_max : BYTES_MAX,
                                .forget = cancel_transfers,
                                .owner = &self->up});
    self->store.quota.find_spare = args->host ? args->host->find_spare : NULL;
    if (args->host && args->host->dir && (!args->relay || view->min_ranks))
        self->spill = spill_new (args->host->dir);
    self->log = context_log (ctx);
    start_metrics (self, ctx);
    use_view (self);
    return 0;
}

void part_free (part_t *self)
{
    uplink_free (&self->up);
    store_free (&self->store);
    spill_destroy (&self->spill);
    leases_free (&self->leases, self->args->memory);
    roster_release (&self->roster);
    roster_release (&self->other);
    givers_free (&self->givers);
    roster_release (&self->givers_roster);
    for (size_t i = 0; i < self->saved_fetches.count; i++)
        message_release (&self->saved_fetches.items[i].offer);
    array_free (&self->saved_fetches);
    array_free (&self->summands);
    array_free (&self->buffers);
    profiler_free (&self->profiler);
    arena_reset (&self->arena);
}
