#include "transport/link/link_private.h"

#include "transport/loan.h"
#include "transport/origin.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

/*  ---- limits ----------------------------------------------------------------- */

uint64_t connection_cost (const link_t *self, size_t bytes)
{
    return bytes + self->window / 1024;
}

uint64_t connection_next_position (const connection_t *connection)
{
    return connection->received - connection->received_ahead;
}

/*  A sender with a little credit left may send one more frame. The last term is for heartbeats and
    for what the wire adds. */
uint64_t connection_bytes_max (const link_t *self)
{
    return self->window + (uint64_t)self->profile.frame_max + MIB;
}

const char *connection_address (int fd, const char *otherwise, char text[256])
{
    origin_t origin;
    return origin_of (fd, &origin) ? origin_text (&origin, text) : otherwise;
}

void connection_shut (int fd, const char *address)
{
    origin_t found, expected;
    if (origin_of (fd, &found) && origin_of_host (address, &expected) &&
        memcmp (found.address, expected.address, sizeof found.address) == 0)
        shutdown (fd, SHUT_RDWR);
}

void connection_end_excess (link_t *self, peer_t *peer, int fd, uint64_t bytes)
{
    char address[256];
    if (!peer)
        peer = &self->unknown;
    metric_add (self->metrics.exceeded, 1);
    uint64_t times = log_repeat_due (&peer->exceeded, context_now (self->ctx));
    if (times)
        log_warning (context_log (self->ctx),
                     "closed a connection because its peer exceeded the budget", LOG_PEER (peer),
                     LOG_TEXT ("address", connection_address (fd, "", address)),
                     LOG_UINT ("bytes", bytes), LOG_UINT ("times", times));
    shutdown (fd, SHUT_RDWR); /* libzmq then reports the end of the connection */
}

/*  ---- frames ------------------------------------------------------------------- */

static void release_payload (void *data, void *hint)
{
    (void)data;
    payload_t *payload = hint;
    payload_release (&payload);
}

static int send_second_part (void *socket, const second_part_t *part)
{
    if (part->is_copied || payload_is_loan (part->owner)) {
        const int rc = zmq_send (socket, loan_lock (part->owner, part->bytes.data),
                                 part->bytes.size, ZMQ_DONTWAIT);
        loan_unlock (part->owner);
        return rc == -1 ? -1 : 0;
    }
    zmq_msg_t bulk;
    payload_t *held = payload_retain (part->owner);
    if (zmq_msg_init_data (&bulk, (void *)(uintptr_t)part->bytes.data, part->bytes.size,
                           release_payload, held) == -1) {
        payload_release (&held);
        return -1;
    }
    if (zmq_msg_send (&bulk, socket, ZMQ_DONTWAIT) == -1) {
        zmq_msg_close (&bulk);
        return -1;
    }
    return 0;
}

int connection_send_parts (link_t *self, void *socket, const uint8_t *route,
                           const second_part_t *second)
{
    int flags = ZMQ_DONTWAIT | (second ? ZMQ_SNDMORE : 0);
    context_used (self->ctx, socket);
    /*  If the ROUTER accepts the routing id, it also accepts the rest of the message. */
    if ((route && zmq_send (socket, route, ROUTE_SIZE, ZMQ_DONTWAIT | ZMQ_SNDMORE) == -1) ||
        zmq_send (socket, self->frame.data, self->frame.size, flags) == -1)
        return -1;
    return second ? send_second_part (socket, second) : 0;
}

int connection_send_frame (link_t *self, peer_t *peer, connection_t *connection, payload_t *payload)
{
    second_part_t part = {.owner = payload};
    bool dialled = connection == &peer->out;
    if (payload)
        part.bytes = (record_bytes_t){loan_origin (payload), payload->size};
    return connection_send_parts (self, dialled ? peer->dial->socket.socket : self->server.socket,
                                  dialled ? NULL : connection->route, payload ? &part : NULL);
}

/*  ---- the link's own records ------------------------------------------------------ */

void connection_pack_record (link_t *self, const record_t *kind, const void *body)
{
    link_envelope_t envelope = {.kind = kind->id};
    buffer_clear (&self->frame);
    link_frame_append (&self->frame, &envelope, kind, body);
}

int connection_send_record (link_t *self, peer_t *peer, connection_t *connection,
                            const record_t *kind, const void *body)
{
    connection_pack_record (self, kind, body);
    return connection_send_frame (self, peer, connection, NULL);
}

void connection_send_hello (link_t *self, peer_t *peer, connection_t *connection, hello_t why)
{
    link_hello_t hello = {
        .version = peer->version ? peer->version : LINK_VERSION,
        .name = self->config->name,
        .incarnation = self->claim.incarnation,
        .window = self->window,
        .service = self->claim.service,
        .progress = self->claim.progress,
        .known = peer->service_known,
        .asks = why == HELLO_ASKS,
        .answers = why == HELLO_ANSWERS,
        .log = self->claim.before.log,
        .last_service = self->claim.before.service,
        .last_incarnation = self->claim.before.incarnation,
        .channels = self->config->processes != NULL,
        .channel = peer->channel,
        .flows = connection->flows.id,
        .far = connection->flows.far,
        .threads = link_socket_threads (&self->profile),
        .follows_keys = true,
        .overtaking = self->config->data,
        .any_rate = true,
        .next_credential = connection->local ? (record_key_t){{0}} : self->rekey.key.public_key,
    };
    int rc = connection_send_record (self, peer, connection, &link_hello_record, &hello);
    connection->service_sent = rc == 0 && hello.service;
    if (rc == -1 && errno != EAGAIN)
        peer_close_connection (self, peer, connection);
}

void connection_send_credit (link_t *self, peer_t *peer, connection_t *connection)
{
    link_credit_t credit = {.received = link_intake_credit (&connection->intake, connection->received),
                            .arrived = connection->watch.received};
    if (connection_send_record (self, peer, connection, &link_credit_record, &credit) == 0)
        connection->credited = credit.received;
    else if (errno != EAGAIN)
        peer_close_connection (self, peer, connection);
}

void channel_watch (link_t *self, const peer_t *peer, int fd)
{
    static const pace_kind_t kinds[CHANNELS] = {
        [CHANNEL_CONTROL] = PACE_CONTROL, [CHANNEL_FILES] = PACE_FILES, [CHANNEL_LOGS] = PACE_LOGS};
    origin_t origin;
    bool paced = self->config->data || (self->config->channels && peer->entry.role == ROLE_MASTER);
    if (paced && origin_of (fd, &origin))
        pacer_watch (self->ctx, origin.bridged && origin.wire != -1 ? origin.wire : fd,
                     &peer->key, self->config->data ? PACE_TENSORS : kinds[peer->channel]);
}
