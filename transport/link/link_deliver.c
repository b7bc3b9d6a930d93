/*  Makes messages for actors of the frames that link_receive.c has checked. */
#include "transport/link/link_flows.h"

#include <stdlib.h>

#define FLOOD_BYTES ((size_t)32 << 20) /* that the messages of one peer may take in memory ... */
#define FLOOD_MS    100                /* ... within this time */

/*  ---- payloads ------------------------------------------------------------------ */

static void release_received (void *context)
{
    zmq_msg_t *bulk = context;
    zmq_msg_close (bulk);
    free (bulk);
}

payload_t *deliver_take_payload (zmq_msg_t *part)
{
    zmq_msg_t *bulk = memory_new (sizeof *bulk);
    zmq_msg_init (bulk);
    zmq_msg_move (bulk, part);
    return payload_new (zmq_msg_data (bulk), zmq_msg_size (bulk), release_received, bulk);
}

/*  ---- messages ------------------------------------------------------------------- */

/*  These replies need no entry in the catalog. */
static const record_t *universal_reply (const link_envelope_t *envelope, role_t role)
{
    if (!(envelope->flags & LINK_REPLY) || role == ROLE_JOINER)
        return NULL;
    return envelope->kind == failure_record.id ? &failure_record
           : envelope->kind == done_record.id  ? &done_record
                                               : NULL;
}

static const record_t *permitted (link_t *self, peer_t *peer, const link_envelope_t *envelope)
{
    const record_t *reply = universal_reply (envelope, peer->entry.role);
    if (reply)
        return reply;
    const catalog_entry_t *entry = catalog_find (self->config->catalog, envelope->kind);
    if (!entry) {
        link_drop (self, peer, DROP_UNKNOWN_KIND, envelope->to_actor);
        return NULL;
    }
    if (!(entry->senders & ROLE_BIT (peer->entry.role))) {
        link_drop (self, peer, DROP_ROLE, entry->kind->name);
        return NULL;
    }
    return entry->kind;
}

/*  Messages wait for their actors in memory, where they take much more space than on the wire. So
    each peer has a limit for a short time. Masters have none. */
static bool floods (link_t *self, peer_t *peer)
{
    int64_t now = context_now (self->ctx);
    if (self->config->data || peer->entry.role == ROLE_MASTER)
        return false;
    if (now - peer->flood_since_ns >= MS_TO_NS (FLOOD_MS)) {
        peer->flood_since_ns = now;
        peer->flood_bytes = 0;
    }
    return peer->flood_bytes > FLOOD_BYTES;
}

static void deliver (link_t *self, peer_t *peer, const link_envelope_t *envelope, payload_t *bulk)
{
    const record_t *kind = permitted (self, peer, envelope);
    if (!kind)
        return;
    if (floods (self, peer)) {
        link_drop (self, peer, DROP_FLOOD, kind->name);
        return;
    }
    nexus_error_t error;
    message_t *message = message_decode (kind, envelope->body, envelope->body_size, &error);
    if (!message) {
        link_drop (self, peer, DROP_MALFORMED, error.text);
        return;
    }
    message->to = address_local (envelope->to_actor, envelope->to_instance);
    message->from = address_remote (&peer->key, envelope->from_actor, envelope->from_instance);
    message->role = peer->entry.role;
    message->flags = (envelope->flags & LINK_REQUEST ? (unsigned)MESSAGE_REQUEST : 0U) |
                     (envelope->flags & LINK_REPLY ? (unsigned)MESSAGE_REPLY : 0U);
    message->correlation = envelope->correlation;
    message->trace = envelope->trace;
    if (envelope->deadline_ms) {
        uint64_t ms = envelope->deadline_ms < 86400000 ? envelope->deadline_ms : 86400000;
        message->deadline_ns = context_now (self->ctx) + MS_TO_NS (ms);
    }
    if (bulk) {
        message->payload = payload_retain (bulk);
        message->size += message->payload->size;
    }
    peer->flood_bytes += message->size;
    metric_add (self->metrics.messages_in, 1);
    runtime_send (context_runtime (self->ctx), &message);
}

/*  A peer may send a frame while its window is not full. So it can exceed its window by one frame.
    If it sends more, this ends the connection and returns true. */
static bool exceeds_credit (link_t *self, peer_t *peer, const connection_t *connection)
{
    uint64_t bytes = connection->received - connection->credited;
    uint64_t frame = connection_cost (self, (size_t)self->profile.frame_max);
    if (peer->entry.role == ROLE_JOINER || bytes <= self->window + frame)
        return false;
    connection_end_excess (self, peer,
                           connection == &peer->in ? connection->fd : peer->dial->socket.fd, bytes);
    return true;
}

void deliver_all (link_t *self, peer_t *peer, connection_t *connection, const uint8_t *data,
                  size_t size, payload_t *bulk)
{
    size_t bytes = size + (bulk ? bulk->size : 0);
    metric_add (self->metrics.frames_in, 1);
    metric_add (self->metrics.bytes_in, (double)bytes);
    connection->received += connection_cost (self, bytes);
    if (exceeds_credit (self, peer, connection))
        return;

    link_frame_t frame = {data, data + size};
    link_envelope_t envelope;
    int rc;
    while ((rc = link_frame_next (&frame, &envelope)) == 1) {
        bool with_payload = envelope.flags & LINK_PAYLOAD;
        bool last = frame.at == frame.end;
        if (!*envelope.to_actor || with_payload != (last && bulk))
            link_drop (self, peer, DROP_MALFORMED, "an envelope does not match its frame");
        else
            deliver (self, peer->first ? peer->first : peer, &envelope, with_payload ? bulk : NULL);
    }
    if (rc == -1)
        link_drop (self, peer, DROP_MALFORMED, "invalid envelope");
    if (connection->received - connection->credited >= self->window / 4)
        connection_send_credit (self, peer, connection);
}

void deliver_joined (link_t *self, peer_t *peer, connection_t *connection)
{
    whole_frame_t frame;
    while (connection->bundle &&
           flows_take (connection->bundle->flows, connection_next_position (connection), &frame)) {
        deliver_all (self, peer, connection, frame.head, frame.head_size, frame.payload);
        whole_frame_free (&frame);
    }
}

static bool has_overtaken (zmq_msg_t *head)
{
    const uint8_t *data = zmq_msg_data (head);
    link_envelope_t first;
    return link_frame_next (&(link_frame_t){data, data + zmq_msg_size (head)}, &first) == 1 &&
           first.flags & LINK_OVERTAKES;
}

void deliver_plain (link_t *self, peer_t *peer, connection_t *connection, zmq_msg_t *head,
                    zmq_msg_t *bulk)
{
    payload_t *payload = bulk ? deliver_take_payload (bulk) : NULL;
    if (connection->flows.far && has_overtaken (head))
        connection->received_ahead +=
            connection_cost (self, zmq_msg_size (head) + (payload ? payload->size : 0));
    deliver_all (self, peer, connection, zmq_msg_data (head), zmq_msg_size (head), payload);
    payload_release (&payload);
    deliver_joined (self, peer, connection);
}
