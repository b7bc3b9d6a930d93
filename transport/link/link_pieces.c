/*  Receives the pieces of flows. Of a piece on a TLS flow, the first part comes on the connection itself. */
#include "transport/link/link_flows.h"

#include <sys/eventfd.h>
#include <sys/socket.h>

void pieces_end_connection (link_t *self, peer_t *peer, connection_t *connection)
{
    link_drop (self, peer, DROP_MALFORMED, "invalid piece or acknowledgement of a flow");
    shutdown (connection->fd, SHUT_RDWR); /* libzmq then reports the end of the connection */
    peer_close_connection (self, peer, connection);
}

static void take_piece (bundle_t *bundle, size_t slot, record_bytes_t first, payload_t *second)
{
    connection_t *connection = bundle->connection;
    piece_t piece;
    if (piece_read (first.data, first.size, second, &piece) == -1 ||
        flows_receive (bundle->flows, slot, &piece, connection_next_position (connection),
                       link_now_us ()) == -1) {
        pieces_end_connection (bundle->link, bundle->peer, connection);
        return;
    }
    bundle->bytes += slot ? first.size + piece.payload.size : 0;
    bundle->received += piece.head.size + piece.payload.size;
    bundle_touch (bundle);
    deliver_joined (bundle->link, bundle->peer, connection);
}

/*  ---- TLS flows ---------------------------------------------------------------- */

static uint64_t cost_of (size_t first_size, size_t second_size)
{
    return first_size + second_size + 2 * sizeof (payload_t);
}

static bool is_permitted (const bundle_t *bundle)
{
    return bundle->connection && peer_is_permitted (bundle->link, bundle->peer) &&
           keyring_entry_accepts (&bundle->peer->entry, &bundle->connection->credential);
}

static void read_tls_flow (bundle_t *bundle, size_t slot)
{
    link_flow_t *flow = &bundle->slots[slot];
    const tls_flow_state_t state = tls_flow_state (flow->tls);
    tls_transfer_t done;
    if (state == TLS_FLOW_OPEN && !flow->open)
        bundle_open_flow (bundle, slot, flow->fd);
    while (flow->open && is_permitted (bundle) && tls_flow_take (flow->tls, &done)) {
        flow->expected -= cost_of (done.label->size, done.size);
        metric_add (bundle->link->metrics.tls_bytes, (double)done.size);
        take_piece (bundle, slot, (record_bytes_t){done.label->data, done.label->size}, done.owner);
        tls_transfer_release (&done);
    }
    if (state == TLS_FLOW_ENDED)
        bundle_close_flow (bundle, slot);
}

void pieces_receive_tls (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)socket, (void)events;
    const link_t *self = state;
    eventfd_read (fd, &(eventfd_t){0});
    for (size_t i = 0; i < self->bundles.count; i++) {
        bundle_t *bundle = self->bundles.items[i];
        for (size_t slot = 1; bundle->connection && bundle->used && slot < FLOWS_MAX; slot++)
            if (bundle->slots[slot].tls)
                read_tls_flow (bundle, slot);
    }
}

/*  The payload belongs to the last message of a frame. */
static payload_t *new_target (const link_t *self, const piece_t *piece, uint8_t **ret_data)
{
    const link_targets_t *targets = &self->config->targets;
    const size_t size = piece->header.tls_size;
    link_frame_t frame = {piece->head.data, piece->head.data + piece->head.size};
    link_envelope_t last = {.kind = 0};
    payload_t *target = NULL;
    if (targets->allocate && size == piece->header.payload_size)
        while (link_frame_next (&frame, &last) == 1)
            if (frame.at == frame.end)
                target =
                    targets->allocate (targets->owner, last.kind,
                                       (record_bytes_t){last.body, last.body_size}, size, ret_data);
    return target ? target : payload_alloc (size, ret_data);
}

/*  If the flow has ended, the peer sends the piece again. */
static void expect_piece (bundle_t *bundle, const piece_t *piece, record_bytes_t first)
{
    const size_t slot = flow_slot (piece->header.tls_flow);
    link_flow_t *flow = &bundle->slots[slot];
    tls_transfer_t transfer = {.size = piece->header.tls_size};
    uint64_t all = 0;
    uint8_t *copy;
    if (!flow->tls || flow->number != piece->header.tls_flow)
        return;
    flow->expected += cost_of (first.size, transfer.size);
    for (size_t i = 0; i < FLOWS_MAX; i++)
        all += bundle->slots[i].expected;
    if (all > connection_bytes_max (bundle->link)) {
        bundle_close_flow (bundle, slot);
        return;
    }
    transfer.label = payload_alloc (first.size, &copy);
    memcpy (copy, first.data, first.size);
    if (transfer.size)
        transfer.owner = new_target (bundle->link, piece, &transfer.data);
    tls_flow_expect (flow->tls, transfer);
    if (!transfer.size)
        read_tls_flow (bundle, slot);
}

void pieces_receive (link_t *self, peer_t *peer, connection_t *connection, size_t slot,
                     zmq_msg_t *head, zmq_msg_t *bulk)
{
    bundle_t *bundle = bundle_upsert (self, peer, connection);
    const record_bytes_t first = {zmq_msg_data (head), zmq_msg_size (head)};
    payload_t *second = bulk ? deliver_take_payload (bulk) : NULL;
    piece_t piece;
    if (!bundle)
        pieces_end_connection (self, peer, connection);
    else if (!second && !piece_read_first (first.data, first.size, &piece) && piece.header.tls_flow)
        expect_piece (bundle, &piece, first);
    else
        take_piece (bundle, slot, first, second);
    payload_release (&second);
}
