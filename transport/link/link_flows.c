#include "transport/link/link_flows.h"

#include "transport/loan.h"

#include "transport/descriptors.h"
#include "transport/link/link_dial.h"
#include "transport/origin.h"
#include "transport/pace/pace_socket.h"
#include "transport/tcp_state.h"

#include <sys/socket.h>

enum { GUESSED_ROUND_TRIP_US = 100000 }; /* until the first probe returns */
enum { PROGRESS_US = 1000000 };
enum { TLS_RETRY_MS = 2000, TLS_RETRY_DOUBLINGS = 8 };

/*  ---- sending ---------------------------------------------------------------- */

static int send_frame (bundle_t *bundle, size_t slot, const second_part_t *second)
{
    link_t *self = bundle->link;
    const link_flow_t *flow = &bundle->slots[slot];
    if (flow->way)
        return connection_send_parts (self, flow->way->socket.socket, NULL, second);
    if (!slot && bundle->connection == &bundle->peer->out)
        return connection_send_parts (self, bundle->peer->dial->socket.socket, NULL, second);
    return connection_send_parts (self, self->server.socket,
                                  slot ? flow->route : bundle->connection->route, second);
}

static void send_in_tls (tls_flow_t *flow, const second_part_t *part)
{
    tls_transfer_t transfer = {(uint8_t *)part->bytes.data, part->bytes.size, NULL, NULL};
    const bool copies = part->is_copied && !payload_is_loan (part->owner); /* it holds no sender */
    transfer.owner =
        copies ? payload_alloc (transfer.size, &transfer.data) : payload_retain (part->owner);
    if (copies)
        memcpy (transfer.data, part->bytes.data, transfer.size);
    tls_flow_send (flow, transfer);
}

/*  Over a distance the bytes are copied. Else a stalled flow would hold the payload, and with it its
    sender, long after another flow has delivered the piece. */
static bool send_piece (void *owner, size_t slot, piece_t *piece)
{
    bundle_t *bundle = owner;
    buffer_t *frame = &bundle->link->frame;
    second_part_t second = {piece->payload, piece->owner, bundle->connection->flows.far};
    tls_flow_t *tls = bundle->slots[slot].tls;
    piece->header.tls_flow = tls ? bundle->slots[slot].number : 0;
    piece->header.tls_size = tls ? piece->payload.size : 0;
    buffer_clear (frame);
    piece_write (frame, piece);
    if (frame->failed ||
        send_frame (bundle, tls ? 0 : slot, piece->payload.size && !tls ? &second : NULL) == -1)
        return false;
    if (piece->header.tls_size)
        send_in_tls (tls, &second);
    bundle->bytes += slot ? frame->size + piece->payload.size : 0;
    return true;
}

static bool send_ack (void *owner, const flow_ack_t *ack)
{
    bundle_t *bundle = owner;
    connection_pack_record (bundle->link, &flow_ack_record, ack);
    return send_frame (bundle, 0, NULL) == 0;
}

int bundle_greet (bundle_t *bundle, size_t slot)
{
    flow_open_t open = {.connection = bundle->connection->flows.id,
                        .flow = bundle->slots[slot].number,
                        .tls_key = bundle->slots[slot].tls_key};
    connection_pack_record (bundle->link, &flow_open_record, &open);
    return send_frame (bundle, slot, NULL);
}

bundle_t *bundle_upsert (link_t *self, peer_t *peer, connection_t *connection)
{
    if (connection->bundle || !connection->open || !connection->flows.id)
        return connection->bundle;
    bundle_t *bundle = memory_new (sizeof *bundle);
    flows_config_t config = {.far = connection->flows.far,
                             .limits = {.window = self->window,
                                        .frame_max = (uint64_t)self->profile.frame_max,
                                        .frame_cost = connection_cost (self, 0)},
                             .window = connection->window,
                             .round_trip_us = connection->flows.far ? GUESSED_ROUND_TRIP_US : 0,
                             .remembered = peer->flows_learned,
                             .send_piece = send_piece,
                             .send_ack = send_ack,
                             .owner = bundle};
    bundle->link = self;
    bundle->peer = peer;
    bundle->connection = connection;
    bundle->flows = flows_new (&config, link_now_us ());
    *array_add (&self->bundles) = bundle;
    connection->bundle = bundle;
    return bundle;
}

bool bundle_send (link_t *self, peer_t *peer, connection_t *connection, payload_t *payload)
{
    size_t size = self->frame.size + (payload ? payload->size : 0);
    bundle_t *bundle = connection->flows.far && size >= FLOWS_FAR_BYTES
                           ? bundle_upsert (self, peer, connection)
                           : connection->bundle;
    if (!bundle || !flows_takes (bundle->flows, size))
        return false;
    flows_send (bundle->flows, connection->sent - connection->sent_ahead,
                &(record_bytes_t){self->frame.data, self->frame.size}, payload, link_now_us ());
    bundle_touch (bundle);
    return true;
}

void bundle_finish (connection_t *connection)
{
    if (connection->bundle)
        flows_finish (connection->bundle->flows);
    connection_end_bundle (connection);
}

/*  ---- flows ------------------------------------------------------------------ */

void bundle_open_flow (bundle_t *bundle, size_t slot, int fd)
{
    link_t *self = bundle->link;
    bundle->slots[slot].open = true;
    flows_open (bundle->flows, bundle->slots[slot].number, link_now_us ());
    if (bundle->slots[slot].tls)
        flows_prefer (bundle->flows, slot);
    channel_watch (self, bundle->peer, fd);
    metric_add (self->metrics.flows, 1);
    bundle_touch (bundle);
}

static void close_socket (link_t *self, link_flow_t *flow)
{
    if (flow->tls) {
        tls_flow_destroy (&flow->tls);
        return;
    }
    if (!flow->way) {
        if (pace_socket_id (flow->fd) == flow->cookie)
            shutdown (flow->fd, SHUT_RDWR);
        return;
    }
    link_socket_t *socket = &flow->way->socket;
    if (socket->socket) {
        link_budget_forget_socket (self->budget, socket->fd, &socket->rounds);
        context_poll (self->ctx, socket->socket, -1, 0, NULL);
        zmq_setsockopt (socket->socket, ZMQ_LINGER, &(int){0}, sizeof (int));
    }
    attempt_close (self, flow->way);
    free (flow->way);
}

/*  Meanwhile CurveZMQ flows do the work. Flows that end together count as one failure. */
static void rest_tls (bundle_t *bundle)
{
    const int64_t now_ms = NS_TO_MS (context_now (bundle->link->ctx));
    if (now_ms < bundle->tls_retry_ms)
        return;
    if (now_ms - bundle->tls_retry_ms > TLS_RETRY_MS << TLS_RETRY_DOUBLINGS)
        bundle->tls_failures = 0;
    bundle->tls_retry_ms = now_ms + (TLS_RETRY_MS << bundle->tls_failures);
    bundle->tls_failures += bundle->tls_failures < TLS_RETRY_DOUBLINGS;
}

void bundle_close_flow (bundle_t *bundle, size_t slot)
{
    link_flow_t *flow = &bundle->slots[slot];
    if (!flow->number)
        return;
    if (flow->open) {
        flows_close (bundle->flows, slot);
        metric_add (bundle->link->metrics.flows, -1);
        bundle_touch (bundle);
    }
    if (!record_key_is_zero (&flow->tls_key))
        rest_tls (bundle);
    close_socket (bundle->link, flow);
    *flow = (link_flow_t){0};
    bundle->used--;
}

/*  If the flow has just ended, libzmq's descriptor may belong to another socket. */
static tls_flow_t *new_tls (const bundle_t *bundle, int fd, const record_key_t *key, bool is_caller)
{
    origin_t own, first;
    return bundle->link->tls && !record_key_is_zero (key) && origin_of (fd, &own) &&
                   origin_of (bundle->connection->fd, &first) &&
                   memcmp (own.address, first.address, sizeof own.address) == 0
               ? tls_flow_new (bundle->link->tls, fd, key, is_caller)
               : NULL;
}

void bundle_take_answer (bundle_t *bundle, size_t slot, const flow_open_t *open)
{
    link_flow_t *flow = &bundle->slots[slot];
    if (record_key_is_zero (&open->tls_key)) {
        if (!record_key_is_zero (&flow->tls_key))
            bundle->tls_retry_ms = INT64_MAX;
        bundle_open_flow (bundle, slot, flow->way->socket.fd);
        return;
    }
    tls_flow_t *tls = new_tls (bundle, flow->way->socket.fd, &flow->tls_key, true);
    if (!tls) {
        bundle_close_flow (bundle, slot);
        return;
    }
    close_socket (bundle->link, flow);
    flow->way = NULL;
    flow->tls = tls;
    flow->fd = tls_flow_fd (tls);
}

void bundle_accept (link_t *self, peer_t *peer, const connection_t *from, const flow_open_t *open)
{
    size_t slot = flow_slot (open->flow);
    bundle_t *bundle = open->connection == peer->in.flows.id && descriptor_is_spare (from->fd)
                           ? bundle_upsert (self, peer, &peer->in)
                           : NULL;
    if (!bundle || !flows_may_open (bundle->flows, open->flow)) {
        connection_shut (from->fd, from->address);
        return;
    }
    bundle_close_flow (bundle, slot);
    link_flow_t *flow = &bundle->slots[slot];
    *flow =
        (link_flow_t){.number = open->flow, .fd = from->fd, .cookie = pace_socket_id (from->fd)};
    memcpy (flow->route, from->route, ROUTE_SIZE);
    bundle->used++;
    flow->tls = new_tls (bundle, from->fd, &open->tls_key, false);
    if (flow->tls) {
        flow->tls_key = open->tls_key;
        flow->fd = tls_flow_fd (flow->tls);
    }
    if (bundle_greet (bundle, slot) == -1) {
        bundle_close_flow (bundle, slot);
        return;
    }
    link_budget_share (self->budget, from->fd, peer->in.fd);
    link_anonymous_remove (self->anonymous, from->fd);
    if (!flow->tls)
        bundle_open_flow (bundle, slot, from->fd);
}

size_t bundle_find_route (const bundle_t *bundle, const uint8_t route[ROUTE_SIZE])
{
    for (size_t slot = 1; bundle && slot < FLOWS_MAX; slot++)
        if (bundle->slots[slot].open && !bundle->slots[slot].tls &&
            memcmp (bundle->slots[slot].route, route, ROUTE_SIZE) == 0)
            return slot;
    return 0;
}

size_t bundle_count (const connection_t *connection)
{
    return connection->bundle ? flows_status (connection->bundle->flows).open : 1;
}

size_t bundle_count_tls (const connection_t *connection)
{
    size_t count = 0;
    for (size_t slot = 1; connection->bundle && slot < FLOWS_MAX; slot++)
        count += connection->bundle->slots[slot].open && connection->bundle->slots[slot].tls;
    return count;
}

/*  ---- all bundles ------------------------------------------------------------ */

void bundles_note_end (link_t *self, int fd)
{
    for (size_t i = 0; i < self->bundles.count; i++) {
        bundle_t *bundle = self->bundles.items[i];
        for (size_t slot = 1; bundle->used && slot < FLOWS_MAX; slot++)
            if (bundle->slots[slot].open && !bundle->slots[slot].way && !bundle->slots[slot].tls &&
                bundle->slots[slot].fd == fd)
                bundle_close_flow (bundle, slot);
    }
}

static void destroy (link_t *self, bundle_t *bundle)
{
    size_t index = 0;
    for (size_t slot = 1; slot < FLOWS_MAX; slot++)
        bundle_close_flow (bundle, slot);
    while (self->bundles.items[index] != bundle)
        index++;
    array_remove_unordered (&self->bundles, index);
    flows_destroy (&bundle->flows);
    free (bundle);
}

void bundles_end_turn (link_t *self)
{
    for (size_t i = 0; i < self->due_bundles.count; i++) {
        bundle_t *bundle = self->due_bundles.items[i];
        if (!bundle->connection) { /* it stays due, so that closing its flows adds no entry */
            destroy (self, bundle);
            continue;
        }
        flows_flush (bundle->flows, link_now_us ());
        bundle->due = false;
    }
    self->due_bundles.count = 0;
}

/*  On a slow link a piece may take seconds. Only the kernel knows whether it advances. */
static void check_advance (bundle_t *bundle, size_t slot, int64_t now_us)
{
    link_flow_t *flow = &bundle->slots[slot];
    tcp_state_t state;
    if (!flows_is_quiet (bundle->flows, slot, now_us) ||
        !tcp_state_read (flow->way ? flow->way->socket.fd : flow->fd, &state) ||
        (state.acknowledged == flow->acknowledged && !state.is_blind))
        return;
    flow->acknowledged = state.acknowledged;
    flows_note_advance (bundle->flows, slot, now_us);
}

static void report_progress (link_t *self, bundle_t *bundle, int64_t now_us)
{
    const uint64_t arrived = flows_status (bundle->flows).arrived;
    const peer_progress_t progress = {.node = bundle->peer->key,
                                      .received = bundle->received - bundle->reported.received,
                                      .delivered = arrived - bundle->reported.delivered};
    if (!bundle->connection->flows.far || now_us - bundle->reported_us < PROGRESS_US)
        return;
    if (progress.received >= FLOW_UNIT || progress.delivered >= FLOW_UNIT)
        subscribers_send (&self->subscribers, self->ctx, TOPIC_PROGRESS, &peer_progress_record,
                          &progress);
    bundle->reported = (peer_progress_t){.received = bundle->received, .delivered = arrived};
    bundle->reported_us = now_us;
}

static void step (link_t *self, bundle_t *bundle)
{
    int64_t now_us = link_now_us ();
    for (size_t slot = 1; bundle->used && slot < FLOWS_MAX; slot++) {
        if (!bundle->slots[slot].open)
            continue;
        check_advance (bundle, slot, now_us);
        if (flows_is_dead (bundle->flows, slot, now_us))
            bundle_close_flow (bundle, slot);
    }
    flows_step (bundle->flows, now_us);
    report_progress (self, bundle, now_us);
    int64_t queue_us;
    if (flows_take_queue (bundle->flows, &queue_us))
        pacer_note_queue (self->ctx, &bundle->peer->key, queue_us);
    uint64_t repeated = flows_status (bundle->flows).repeated;
    metric_add (self->metrics.repeated, (double)(repeated - bundle->repeated));
    bundle->repeated = repeated;
    if (flows_learned (bundle->flows))
        bundle->peer->flows_learned = flows_learned (bundle->flows);
}

void bundles_step (link_t *self)
{
    for (size_t i = 0; i < self->bundles.count; i++)
        if (self->bundles.items[i]->connection)
            step (self, self->bundles.items[i]);
}
