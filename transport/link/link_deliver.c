/*  Makes messages for actors of the frames that link_receive.c has checked. */
#include "transport/link/link_flows.h"

#include <stdlib.h>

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

/*  Where the messages of a frame come from. */
typedef struct {
    link_t *self;
    peer_t *peer; /* or its channel */
} source_t;

static void deliver (link_t *self, peer_t *peer, backlog_t *backlog,
                     const link_envelope_t *envelope, payload_t *bulk)
{
    const record_t *kind = permitted (self, peer, envelope);
    if (!kind)
        return;
    /*  Joiners share a key, so credit cannot stop them. Each has one request at a time. */
    if (peer->entry.role == ROLE_JOINER && backlog_bytes (backlog) >= LINK_BACKLOG_BYTES) {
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
    backlog_add (backlog, message);
    metric_add (self->metrics.messages_in, 1);
    runtime_send (context_runtime (self->ctx), &message);
}

static void deliver_next (void *context, link_frame_t *rest, payload_t *bulk)
{
    const source_t *source = context;
    peer_t *peer = source->peer;
    link_envelope_t envelope;
    if (link_frame_next (rest, &envelope) != 1) {
        link_drop (source->self, peer, DROP_MALFORMED, "invalid envelope");
        rest->at = rest->end;
        return;
    }
    bool with_payload = envelope.flags & LINK_PAYLOAD;
    if (!*envelope.to_actor || with_payload != (rest->at == rest->end && bulk))
        link_drop (source->self, peer, DROP_MALFORMED, "an envelope does not match its frame");
    else
        deliver (source->self, peer->first ? peer->first : peer, peer->backlog, &envelope,
                 with_payload ? bulk : NULL);
}

/*  ---- frames --------------------------------------------------------------------- */

/*  The control messages of a master do not wait, because one slow actor would hold up Raft. */
static size_t backlog_max (const link_t *self, const peer_t *peer)
{
    if (self->config->data)
        return LANE_BACKLOG_BYTES / (self->up_count ? self->up_count : 1);
    const role_t role = peer->entry.role;
    return role == ROLE_MASTER || role == ROLE_JOINER ? SIZE_MAX : LINK_BACKLOG_BYTES;
}

static link_intake_sink_t sink_of (source_t *source)
{
    return (link_intake_sink_t){source->peer->backlog, backlog_max (source->self, source->peer),
                                deliver_next, source};
}

static void give_credit (link_t *self, peer_t *peer, connection_t *connection)
{
    self->frames_wait |= connection->intake.items.count > 0;
    const uint64_t credit = link_intake_credit (&connection->intake, connection->received);
    if (connection->open && credit - connection->credited >= self->window / 4)
        connection_send_credit (self, peer, connection);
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

static bool has_overtaken (const connection_t *connection, const uint8_t *data, size_t size)
{
    link_envelope_t first;
    return connection->flows.far &&
           link_frame_next (&(link_frame_t){data, data + size}, &first) == 1 &&
           first.flags & LINK_OVERTAKES;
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
    const link_intake_sink_t sink = sink_of (&(source_t){self, peer});
    link_intake_add (&connection->intake, &sink,
                     (link_intake_frame_t){.rest = {data, data + size},
                                           .bulk = bulk,
                                           .cost = connection_cost (self, bytes),
                                           .overtakes = has_overtaken (connection, data, size)});
    give_credit (self, peer, connection);
}

static void resume (link_t *self, peer_t *peer, connection_t *connection)
{
    if (!peer_is_permitted (self, peer))
        link_intake_clear (&connection->intake);
    if (!connection->intake.items.count)
        return;
    const link_intake_sink_t sink = sink_of (&(source_t){self, peer});
    link_intake_resume (&connection->intake, &sink);
    give_credit (self, peer, connection);
}

bool deliver_is_pending (const peer_t *peer)
{
    return peer->in.intake.items.count || peer->out.intake.items.count ||
           backlog_bytes (peer->backlog);
}

void deliver_waiting (link_t *self)
{
    if (!self->frames_wait)
        return;
    self->frames_wait = false;
    for (peer_t *peer = self->peers; peer; peer = peer->next) {
        resume (self, peer, &peer->in);
        resume (self, peer, &peer->out);
    }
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

void deliver_plain (link_t *self, peer_t *peer, connection_t *connection, zmq_msg_t *head,
                    zmq_msg_t *bulk)
{
    payload_t *payload = bulk ? deliver_take_payload (bulk) : NULL;
    if (has_overtaken (connection, zmq_msg_data (head), zmq_msg_size (head)))
        connection->received_ahead +=
            connection_cost (self, zmq_msg_size (head) + (payload ? payload->size : 0));
    deliver_all (self, peer, connection, zmq_msg_data (head), zmq_msg_size (head), payload);
    payload_release (&payload);
    deliver_joined (self, peer, connection);
}
