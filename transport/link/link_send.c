#include "transport/link/link_flows.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

enum {
    OVERTAKING_BYTES_MAX = 256 << 10, /* of a message */
    /*  A node of 0.6.0 drops what exceeds 32 MiB in 100 ms, unless a master sends it. In that time it
        can get the messages of two ticks, and those that were in flight. */
    LIMITED_TICK_BYTES = 10 << 20
};

/*  ---- the queue ------------------------------------------------------------ */

static void add_waiting (link_t *self, peer_t *peer)
{
    if (peer->waiting)
        return;
    peer->waiting = true;
    peer->waiting_previous = NULL;
    peer->waiting_next = self->waiting;
    if (peer->waiting_next)
        peer->waiting_next->waiting_previous = peer;
    self->waiting = peer;
}

static void remove_waiting (link_t *self, peer_t *peer)
{
    if (!peer->waiting || peer->queue.count || peer->urgent.count)
        return;
    peer->waiting = false;
    if (peer->waiting_next)
        peer->waiting_next->waiting_previous = peer->waiting_previous;
    if (peer->waiting_previous)
        peer->waiting_previous->waiting_next = peer->waiting_next;
    else
        self->waiting = peer->waiting_next;
}

/*  Returns the reply that reports a dropped request or reply. */
static message_t *new_failure (const message_t *dropped, const address_t *to, const address_t *from,
                               drop_t reason)
{
    char name[64], text[200];
    snprintf (text, sizeof text, "%s: %s", address_text (&dropped->to, name),
              link_drop_reasons[reason].text);
    failure_t failure = {.code = (uint64_t)link_drop_reasons[reason].code, .text = text};
    message_t *reply = message_new (&failure_record, &failure, NULL, to, from);
    reply->flags = MESSAGE_REPLY;
    reply->correlation = dropped->correlation;
    reply->trace = dropped->trace;
    return reply;
}

/*  Drops a message, and replies to a request with a failure record. */
static void drop_message (link_t *self, peer_t *peer, message_t *message, drop_t reason)
{
    link_drop (self, peer, reason, message->kind->name);
    if (message->flags & MESSAGE_REQUEST) {
        message_t *reply = new_failure (message, &message->from, &message->to, reason);
        runtime_send (context_runtime (self->ctx), &reply);
    }
    message_release (&message);
}

typedef struct {
    link_t *self;
    peer_t *peer;
} expiry_t;

static void expired (void *context, message_t *message)
{
    expiry_t *expiry = context;
    drop_message (expiry->self, expiry->peer, message, DROP_DEADLINE);
}

static int64_t expiry_of (const link_t *self, const message_t *message)
{
    int64_t queue_ms = self->config->queue_ms ? self->config->queue_ms : 10000;
    int64_t expires_ns = context_now (self->ctx) + MS_TO_NS (queue_ms);
    return message->deadline_ns && message->deadline_ns < expires_ns ? message->deadline_ns
                                                                     : expires_ns;
}

static void expire_queue (link_t *self, peer_t *peer, link_queue_t *queue)
{
    /*  Messages may wait long for a slow path or a slow receiver. If they were dropped, their sender
        would only repeat them. */
    if (peer->route && !stall_is_stalled (&peer->route->watch.stall, STALL_PATIENCE_MS))
        for (size_t i = 0; i < queue->count; i++) {
            link_item_t *item = link_queue_at (queue, i);
            item->expires_ns = expiry_of (self, item->message);
        }
    link_queue_expire (queue, context_now (self->ctx), expired, &(expiry_t){self, peer});
}

void send_expire (link_t *self, peer_t *peer)
{
    expire_queue (self, peer, &peer->urgent);
    expire_queue (self, peer, &peer->queue);
    remove_waiting (self, peer);
}

void send_drop_all (link_t *self, peer_t *peer, drop_t reason)
{
    while (peer->urgent.count)
        drop_message (self, peer, link_queue_pop (&peer->urgent), reason);
    while (peer->queue.count)
        drop_message (self, peer, link_queue_pop (&peer->queue), reason);
    remove_waiting (self, peer);
}

void send_move (link_t *self, peer_t *from, peer_t *to)
{
    while (from->queue.count) {
        int64_t expires_ns = link_queue_at (&from->queue, 0)->expires_ns;
        link_queue_push (&to->queue, link_queue_pop (&from->queue), expires_ns);
        add_waiting (self, to);
    }
    remove_waiting (self, from);
}

/*  ---- frames ---------------------------------------------------------------- */

static void append (link_t *self, const message_t *message, int64_t now, bool overtakes)
{
    link_envelope_t envelope = {
        .kind = message->kind->id,
        .flags = (message->flags & MESSAGE_REQUEST ? LINK_REQUEST : 0u) |
                 (message->flags & MESSAGE_REPLY ? LINK_REPLY : 0u) |
                 (message->payload ? LINK_PAYLOAD : 0u) | (overtakes ? LINK_OVERTAKES : 0u),
        .to_instance = message->to.instance,
        .from_instance = message->from.instance,
        .correlation = message->correlation,
        .trace = message->trace,
    };
    if (message->deadline_ns > now)
        envelope.deadline_ms = (uint64_t)NS_TO_MS (message->deadline_ns - now) + 1;
    memcpy (envelope.to_actor, message->to.actor, sizeof envelope.to_actor);
    memcpy (envelope.from_actor, message->from.actor, sizeof envelope.from_actor);
    link_frame_append (&self->frame, &envelope, message->kind, message->body);
}

static bool overtakes (const peer_t *peer, const link_queue_t *queue)
{
    return queue == &peer->urgent && peer->route->overtakes;
}

/*  Packs the first messages of the queue into self->frame, and drops those that are too old or too
    large. Returns how many are in the frame. They stay in the queue, which holds *ret_payload. */
static size_t pack (link_t *self, peer_t *peer, link_queue_t *queue, payload_t **ret_payload)
{
    int64_t now = context_now (self->ctx);
    size_t count = 0;
    *ret_payload = NULL;
    buffer_clear (&self->frame);
    while (count < queue->count && self->frame.size < COALESCE_SIZE && !*ret_payload) {
        link_item_t *item = link_queue_at (queue, count);
        const message_t *message = item->message;
        size_t before = self->frame.size;
        bool late = now >= item->expires_ns;
        size_t payload = message->payload ? message->payload->size : 0;
        bool large = payload > self->message_max;
        if (!late && !large) {
            append (self, message, now, !count && overtakes (peer, queue));
            large = self->frame.size - before + payload > self->message_max || self->frame.failed;
        }
        if (late || large) {
            self->frame.size = before;
            if (count) /* send the packed ones first: then this message is the first one */
                break;
            drop_message (self, peer, link_queue_pop (queue),
                          late ? DROP_DEADLINE : DROP_TOO_LARGE);
            buffer_clear (&self->frame);
            continue;
        }
        *ret_payload = message->payload;
        count++;
    }
    return count;
}

static void sent (link_t *self, peer_t *peer, link_queue_t *queue, size_t count, size_t bytes)
{
    connection_t *connection = peer->route;
    const payload_t *payload = link_queue_at (queue, count - 1)->message->payload;
    size_t frame_size = bytes - (payload ? payload->size : 0);
    for (size_t i = 0; i < count; i++) {
        message_t *message = link_queue_pop (queue);
        peer->tick_bytes += message->size;
        if (self->config->data)
            tally_add_data (&self->tally, &peer->key, message, frame_size / count);
        else if (self->config->channels)
            tally_add_control (&self->tally, &peer->key, message, self->config->catalog);
        message_release (&message);
    }
    connection->sent += connection_cost (self, bytes);
    if (overtakes (peer, queue))
        connection->sent_ahead += connection_cost (self, bytes);
    metric_add (self->metrics.messages_out, (double)count);
    metric_add (self->metrics.frames_out, 1);
    metric_add (self->metrics.bytes_out, (double)bytes);
}

/*  Sends self->frame as link_piece records. Returns -1 with errno on failure. */
static int send_pieces (link_t *self, peer_t *peer, connection_t *connection)
{
    buffer_t frame = self->frame;
    int rc = 0;
    self->frame = (buffer_t){0};
    for (size_t at = 0; rc == 0 && at < frame.size; at += PIECE_SIZE) {
        bool last = frame.size - at <= PIECE_SIZE;
        link_piece_t piece = {at, {frame.data + at, last ? frame.size - at : PIECE_SIZE}, last};
        rc = connection_send_record (self, peer, connection, &link_piece_record, &piece);
    }
    int reason = errno;
    buffer_free (&self->frame);
    self->frame = frame;
    errno = reason;
    return rc;
}

/*  Sends self->frame and the payload. Returns -1 with errno on failure. */
static int send_frame (link_t *self, peer_t *peer, const link_queue_t *queue, payload_t *payload)
{
    connection_t *connection = peer->route;
    if (peer->channel && self->frame.size > PIECE_SIZE)
        return send_pieces (self, peer, connection);
    if (!overtakes (peer, queue) && bundle_send (self, peer, connection, payload))
        return 0;
    return connection_send_frame (self, peer, connection, payload);
}

/*  A receiver tolerates its window and one frame of the largest size. Frames that overtake may use what
    the last frame has left of that. */
static bool has_credit (const link_t *self, const peer_t *peer, const link_queue_t *queue)
{
    const connection_t *connection = peer->route;
    const uint64_t in_flight = connection->sent - connection->acknowledged;
    if (in_flight < connection->window)
        return true;
    return overtakes (peer, queue) &&
           in_flight + COALESCE_SIZE + OVERTAKING_BYTES_MAX <
               connection->window + (uint64_t)self->profile.frame_max;
}

static bool is_too_fast (const link_t *self, const peer_t *peer)
{
    return !peer->any_rate && !self->config->data && !self->config->processes &&
           peer->tick_bytes >= LIMITED_TICK_BYTES;
}

void send_flush (link_t *self, peer_t *peer)
{
    if (!peer_is_permitted (self, peer)) {
        send_drop_all (self, peer, DROP_REVOKED);
        return;
    }
    while ((peer->urgent.count || peer->queue.count) && peer->route) {
        if (!service_may_send (self) || !peer->route || is_too_fast (self, peer))
            break; /* until the next tick */
        service_announce (self, peer, peer->route);
        link_queue_t *queue = peer->urgent.count ? &peer->urgent : &peer->queue;
        if (!peer->route || !has_credit (self, peer, queue))
            break; /* until the peer sends credit */
        payload_t *payload;
        size_t count = pack (self, peer, queue, &payload);
        if (count == 0)
            continue;
        size_t bytes = self->frame.size + (payload ? payload->size : 0);
        if (send_frame (self, peer, queue, payload) == 0)
            sent (self, peer, queue, count, bytes);
        else if (errno == EAGAIN)
            break; /* until the next tick; credit should prevent this */
        else
            peer_close_connection (self, peer, peer->route);
    }
    remove_waiting (self, peer);
}

/*  ---- messages ---------------------------------------------------------------- */

void send_note_joiner (link_t *self, const peer_t *peer, link_frame_t frame,
                       const uint8_t route[ROUTE_SIZE])
{
    link_envelope_t envelope;
    while (link_frame_next (&frame, &envelope) == 1) {
        if (!(envelope.flags & LINK_REQUEST))
            continue;
        joiner_request_t *request = &self->joiner_requests[self->joiner_next++ % JOINER_REQUESTS];
        request->key = peer->key;
        request->instance = envelope.from_instance;
        request->correlation = envelope.correlation;
        memcpy (request->route, route, ROUTE_SIZE);
    }
}

static joiner_request_t *find_joiner_request (link_t *self, const message_t *reply)
{
    for (size_t i = 0; i < JOINER_REQUESTS && reply->flags & MESSAGE_REPLY; i++) {
        joiner_request_t *request = &self->joiner_requests[i];
        if (request->correlation == reply->correlation && request->instance == reply->to.instance &&
            record_key_equal (&request->key, &reply->to.node))
            return request;
    }
    return NULL;
}

/*  A joiner gets only replies, on the connection of its request. They do not wait in a queue. */
static void reply_to_joiner (link_t *self, peer_t *peer, message_t *message)
{
    joiner_request_t *request = find_joiner_request (self, message);
    connection_t connection = {.fd = -1};
    if (request) {
        memcpy (connection.route, request->route, ROUTE_SIZE);
        request->correlation = 0;
    }
    buffer_clear (&self->frame);
    append (self, message, context_now (self->ctx), false);
    bool fits = !self->frame.failed && self->frame.size <= self->message_max;
    if (!request || !fits ||
        connection_send_frame (self, peer, &connection, message->payload) == -1) {
        drop_message (self, peer, message, fits ? DROP_UNKNOWN_PEER : DROP_TOO_LARGE);
        return;
    }
    metric_add (self->metrics.messages_out, 1);
    message_release (&message);
}

static size_t queue_bytes_max (const link_t *self, const peer_t *peer)
{
    if (self->config->queue_bytes_max)
        return self->config->queue_bytes_max;
    /*  A master and a plugin may have 64 open calls, each with 1 MiB of body and its headers. */
    const bool has_calls = peer->entry.role == ROLE_MASTER || peer->entry.role == ROLE_PLUGIN;
    return (size_t)MIB * (self->config->data ? 512 : has_calls ? 80 : 16);
}

/*  On a near connection nothing waits for long, so all messages keep their order. */
static link_queue_t *choose_queue (const link_t *self, peer_t *peer, const message_t *message)
{
    const bool is_urgent = self->config->overtakes && (!peer->route || peer->route->flows.far) &&
                           message->size <= OVERTAKING_BYTES_MAX &&
                           self->config->overtakes (message);
    return is_urgent ? &peer->urgent : &peer->queue;
}

static void enqueue (link_t *self, peer_t *peer, link_queue_t *queue, message_t *message)
{
    link_queue_push (queue, message, expiry_of (self, message));
    add_waiting (self, peer);
}

/*  Drops a message that is too large for the rest of the queue. A reply becomes a failure record, so
    that the peer repeats its request without waiting for the deadline. The number of messages limits
    these small records. */
static void drop_large (link_t *self, peer_t *peer, link_queue_t *queue, message_t *message)
{
    if (message->flags & MESSAGE_REPLY)
        enqueue (self, peer, queue,
                 new_failure (message, &message->to, &message->from, DROP_QUEUE_FULL));
    drop_message (self, peer, message, DROP_QUEUE_FULL);
}

void send_message (link_t *self, peer_t *peer, message_t *message)
{
    const link_config_t *config = self->config;
    size_t count_max = config->queue_count_max ? config->queue_count_max : 16384;
    int64_t now = context_now (self->ctx);
    int64_t expires = expiry_of (self, message);
    link_queue_t *queue = peer ? choose_queue (self, peer, message) : NULL;
    if (!peer)
        drop_message (self, NULL, message, DROP_UNKNOWN_PEER);
    else if (!record_key_is_zero (&message->from.node) &&
             !record_key_equal (&message->from.node, context_node (self->ctx)))
        drop_message (self, peer, message, DROP_FORWARDED);
    else if (peer->entry.role == ROLE_JOINER)
        reply_to_joiner (self, peer, message);
    else if (expires <= now)
        drop_message (self, peer, message, DROP_DEADLINE);
    else if (queue->count >= count_max)
        drop_message (self, peer, message, DROP_QUEUE_FULL);
    else if (queue->bytes + message->size > queue_bytes_max (self, peer))
        drop_large (self, peer, queue, message);
    else
        enqueue (self, peer, queue, message);
}
