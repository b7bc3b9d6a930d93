/*  Each frame is checked in this order: its key, its connection, its format, the permission of the
    sender. No memory is allocated for a message before that. */
#include "transport/link/link_flows.h"
#include "transport/origin.h"
#include "transport/zap.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define TASK_VERSION 1 /* also accepted from tasks, which send the same messages in both versions */
#define BATCH_FRAMES 256
#define BATCH_BYTES  ((size_t)8 << 20)

/*  ---- a ZeroMQ message --------------------------------------------------------- */

typedef struct {
    zmq_msg_t parts[3]; /* route (only of a ROUTER), frame, payload */
    size_t count;
    bool excess;      /* there were more parts, which are not here */
    size_t wire_size; /* of all parts */
} parts_t;

static void read_client_events (link_t *self, peer_t *peer);

static void close_parts (parts_t *self)
{
    for (size_t i = 0; i < self->count; i++)
        zmq_msg_close (&self->parts[i]);
    self->count = 0;
}

/*  Reads a message with all its parts. Returns false if none is waiting. */
static bool read_parts (parts_t *self, link_socket_t *from, bool server)
{
    size_t max = server ? 3 : 2;
    bool more = true, routed = !server;
    *self = (parts_t){.count = 0};
    while (more) {
        zmq_msg_t part;
        zmq_msg_init (&part);
        if (zmq_msg_recv (&part, from->socket, ZMQ_DONTWAIT) == -1) {
            zmq_msg_close (&part);
            close_parts (self);
            from->rounds++;
            return false;
        }
        more = zmq_msg_more (&part);
        if (routed)
            self->wire_size += link_budget_wire_size (zmq_msg_size (&part));
        routed = true;
        if (self->count < max) {
            zmq_msg_init (&self->parts[self->count]);
            zmq_msg_move (&self->parts[self->count++], &part);
        } else
            self->excess = true;
        zmq_msg_close (&part);
    }
    return true;
}

/*  ---- the link's own records ------------------------------------------------------ */

static link_frame_t frame_of (zmq_msg_t *head)
{
    const uint8_t *data = zmq_msg_data (head);
    return (link_frame_t){data, data + zmq_msg_size (head)};
}

typedef enum {
    FRAME_MESSAGES,
    FRAME_INTERNAL, /* one of the link's own records, which have no receiver */
    FRAME_PIECE     /* of a flow */
} frame_kind_t;

static frame_kind_t classify (zmq_msg_t *head, const zmq_msg_t *bulk, link_envelope_t *ret_envelope)
{
    link_frame_t frame = frame_of (head);
    if (link_frame_next (&frame, ret_envelope) != 1 || *ret_envelope->to_actor)
        return FRAME_MESSAGES;
    if (ret_envelope->kind == flow_piece_record.id)
        return FRAME_PIECE;
    return frame.at == frame.end && !bulk ? FRAME_INTERNAL : FRAME_MESSAGES;
}

static int decode_internal (const record_t *kind, const link_envelope_t *envelope, arena_t *arena,
                            void *body)
{
    return envelope->kind == kind->id &&
                   record_decode (kind, envelope->body, envelope->body_size, arena, body, NULL) == 0
               ? 0
               : -1;
}

/*  Logs each other version of a peer once. */
static void log_version (link_t *self, peer_t *peer, const char *address, const link_hello_t *hello)
{
    metric_add (self->metrics.dropped[DROP_VERSION], 1);
    if (peer->version_logged == hello->version)
        return;
    peer->version_logged = hello->version;
    log_error (
        context_log (self->ctx),
        "a peer has another version of the link protocol, so there is no connection; install "
        "the same version of Nexus on all nodes",
        LOG_PEER (peer), LOG_TEXT ("address", address), LOG_UINT ("its_version", hello->version),
        LOG_UINT ("our_version", LINK_VERSION));
}

/*  Decodes a hello. Returns false if it is malformed (then its version is 0) or has another
    version. */
static bool read_hello (link_t *self, peer_t *peer, const char *address,
                        const link_envelope_t *envelope, arena_t *arena, link_hello_t *hello)
{
    if (decode_internal (&link_hello_record, envelope, arena, hello) == -1) {
        *hello = (link_hello_t){.version = 0};
        link_drop (self, peer, DROP_MALFORMED, "invalid hello");
        return false;
    }
    if (hello->version == LINK_VERSION ||
        (hello->version == TASK_VERSION && peer->entry.role == ROLE_TASK)) {
        peer->version = hello->version;
        return true;
    }
    log_version (self, peer, address, hello);
    return false;
}

static void read_refusal (link_t *self, peer_t *peer, connection_t *connection,
                          const link_envelope_t *envelope, arena_t *arena)
{
    link_refusal_t refusal;
    if (decode_internal (&link_refusal_record, envelope, arena, &refusal) == -1)
        link_drop (self, peer, DROP_MALFORMED, "invalid refusal");
    else if (service_continues (self, peer, &refusal) && connection == &peer->out) {
        service_note_witness (self, peer, WITNESS_DOUBTS);
        DIAL_STEP (self, peer, DIAL_REFUSED);
    }
}

static void read_credit (link_t *self, peer_t *peer, connection_t *connection,
                         const link_envelope_t *envelope)
{
    link_credit_t credit;
    char memory[64];
    arena_t arena;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    if (decode_internal (&link_credit_record, envelope, &arena, &credit) == -1)
        link_drop (self, peer, DROP_MALFORMED, "invalid record for the link");
    else {
        service_note_witness (self, peer, WITNESS_ACCEPTS);
        connection->watch.arrived = credit.arrived;
        if (credit.received > connection->acknowledged && credit.received <= connection->sent)
            connection->acknowledged = credit.received;
    }
    arena_reset (&arena);
}

/*  The budget of the connection does not count pieces that were read, so their size is limited
    here. */
static void read_piece (link_t *self, peer_t *peer, const link_envelope_t *envelope)
{
    link_piece_t piece = {0};
    arena_t arena;
    arena_init (&arena, 2 * (size_t)PIECE_SIZE, NULL, 0);
    bool decoded = decode_internal (&link_piece_record, envelope, &arena, &piece) == 0;
    if (decoded && !piece.offset)
        buffer_clear (&peer->pieces);
    bool fits = decoded && peer->channel && piece.offset == peer->pieces.size &&
                piece.offset + piece.data.size <= (uint64_t)self->profile.frame_max;
    if (fits)
        buffer_append (&peer->pieces, piece.data.data, piece.data.size);
    arena_reset (&arena);
    if (!fits || peer->pieces.failed)
        link_drop (self, peer, DROP_MALFORMED, "invalid piece");
    else if (!piece.last)
        return;
    else if (peer->pieces.size)
        deliver_all (self, peer, &peer->in, peer->pieces.data, peer->pieces.size, NULL);
    buffer_free (&peer->pieces);
}

/*  ---- flows -------------------------------------------------------------------------- */

static void read_flow_ack (link_t *self, peer_t *peer, connection_t *connection,
                           const link_envelope_t *envelope)
{
    bundle_t *bundle = bundle_upsert (self, peer, connection);
    flow_ack_t ack;
    char memory[2 * FLOWS_MAX * sizeof (flow_progress_t)];
    arena_t arena;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    if (!bundle || decode_internal (&flow_ack_record, envelope, &arena, &ack) == -1 ||
        flows_receive_ack (bundle->flows, &ack, link_now_us ()) == -1)
        pieces_end_connection (self, peer, connection);
    else
        bundle_touch (bundle);
    arena_reset (&arena);
}

/*  Returns false if the frame is malformed. */
static bool read_flow_open (zmq_msg_t *head, flow_open_t *ret_open)
{
    link_envelope_t envelope;
    char memory[64];
    arena_t arena;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    bool valid = classify (head, NULL, &envelope) == FRAME_INTERNAL &&
                 decode_internal (&flow_open_record, &envelope, &arena, ret_open) == 0;
    arena_reset (&arena);
    return valid;
}

/*  ---- hello -------------------------------------------------------------------------- */

/*  Returns whether the process of this hello is accepted. */
static bool accepts (link_t *self, peer_t *peer, connection_t *connection,
                     const link_hello_t *hello)
{
    /*  An earlier process may have ended, and only the event was not read yet. */
    if (duplicate_exists (peer, hello)) {
        accept_read_events (self);
        if (peer->out.open && connection != &peer->out)
            read_client_events (self, peer);
    }
    return duplicate_check (self, peer, connection, hello);
}

/*  Opens a connection whose hello was accepted. */
static void open_connection (link_t *self, peer_t *peer, connection_t *connection,
                             const link_hello_t *hello)
{
    service_note_known (self, peer, hello->known);
    snprintf (peer->name, sizeof peer->name, "%s", hello->name ? hello->name : "");
    peer->offers_channels = hello->channels && peer->entry.role == ROLE_MASTER;
    peer->any_rate = hello->any_rate;
    keys_read_hello (self, peer, connection, hello);
    channel_watch (self, peer, connection->fd);
    connection->flows.threads = (size_t)hello->threads;
    if (hello->flows != connection->flows.id)
        connection->flows.id = 0;
    connection->open = true;
    connection->window = hello->window < self->window ? hello->window : self->window;
    connection->sent = connection->acknowledged = 0;
    connection->received = connection->credited = 0;
    link_intake_clear (&connection->intake);
    connection->overtakes = connection->flows.far && hello->overtaking;
    connection->sent_ahead = connection->received_ahead = 0;
    service_announce (self, peer, connection);
    peer_update (self, peer);
}

static void repeat_hello (link_t *self, peer_t *peer, connection_t *connection,
                          const link_hello_t *hello)
{
    keys_read_hello (self, peer, connection, hello); /* before the answer confirms it */
    duplicate_hello_repeated (self, peer, connection, hello);
}

/*  ---- connections that peers have opened ---------------------------------------------- */

/*  Reads the keys that ZAP has attached to the connection. */
static int authenticated_user (zmq_msg_t *head, zap_user_t *ret_user)
{
    const char *text = zmq_msg_gets (head, "User-Id");
    return text ? zap_read_user (text, ret_user) : -1;
}

static int descriptor_of (zmq_msg_t *head)
{
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    return zmq_msg_get (head, ZMQ_SRCFD);
#pragma GCC diagnostic pop
}

static connection_t connection_of (zmq_msg_t *route, zmq_msg_t *head)
{
    connection_t connection = {.fd = descriptor_of (head)};
    const char *address = zmq_msg_gets (head, "Peer-Address");
    origin_t origin;
    zap_user_t user;
    if (authenticated_user (head, &user) == 0)
        connection.credential = user.credential;
    memcpy (connection.route, zmq_msg_data (route), ROUTE_SIZE);
    if (address && origin_of_host (address, &origin))
        origin_host (&origin, connection.address);
    return connection;
}

/*  If a process opens several connections, the newest one counts. */
static void accept_hello (link_t *self, peer_t *peer, connection_t *connection,
                          const link_hello_t *hello)
{
    accept_catch_up (self, connection->fd);
    if (!accepts (self, peer, connection, hello))
        return;
    connection_t *in = &peer->in;
    if (in->open && peer->entry.role != ROLE_JOINER)
        accept_count_anonymous (self, in->fd);
    connection_end_bundle (in);
    link_intake_clear (&in->intake);
    *in = *connection;
    in->local = accept_is_local (self, in->fd);
    if (self->config->data && peer->entry.role != ROLE_JOINER)
        in->flows = (flows_offer_t){.id = hello->flows, .far = hello->far};
    if (peer->entry.role != ROLE_JOINER) {
        link_budget_allow (self->budget, in->fd, connection_bytes_max (self));
        link_anonymous_remove (self->anonymous, in->fd);
    }
    in->open = true;
    connection_send_hello (self, peer, in, HELLO_FIRST); /* before all other messages */
    if (in->open)
        open_connection (self, peer, in, hello);
}

/*  A refusal that is not final makes the worker connect again. */
static void accept_channel (link_t *self, peer_t *peer, connection_t *connection,
                            const link_hello_t *hello)
{
    peer_t *channel = channel_accept (self, peer, hello);
    if (channel)
        accept_hello (self, channel, connection, hello);
    else
        connection_send_record (self, peer, connection, &link_refusal_record, &(link_refusal_t){0});
}

static void accept_flow (link_t *self, peer_t *peer, parts_t *parts)
{
    connection_t from = connection_of (&parts->parts[0], &parts->parts[1]);
    flow_open_t open;
    accept_catch_up (self, from.fd);
    if (read_flow_open (&parts->parts[1], &open))
        bundle_accept (self, peer, &from, &open);
    else
        link_drop (self, peer, DROP_MALFORMED, "invalid start of a flow");
}

static void server_hello (link_t *self, peer_t *peer, parts_t *parts, bool current,
                          const link_envelope_t *envelope, arena_t *arena)
{
    link_hello_t hello;
    connection_t connection = connection_of (&parts->parts[0], &parts->parts[1]);
    if (!current && link_cut_blocks (self, peer))
        cut_refuse (&self->cut, connection.fd);
    else if (!read_hello (self, peer, connection.address, envelope, arena, &hello)) {
        if (hello.version) /* so that the peer can log the versions, too */
            connection_send_hello (self, peer, &connection, HELLO_FIRST);
    } else if (current)
        repeat_hello (self, peer, &peer->in, &hello);
    else if (!hello.channel)
        accept_hello (self, peer, &connection, &hello);
    else
        accept_channel (self, peer, &connection, &hello);
}

static void server_internal (link_t *self, peer_t *peer, parts_t *parts, bool current,
                             const link_envelope_t *envelope)
{
    char memory[1024];
    arena_t arena;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    if (envelope->kind == link_hello_record.id)
        server_hello (self, peer, parts, current, envelope, &arena);
    else if (current && envelope->kind == link_refusal_record.id)
        read_refusal (self, peer, &peer->in, envelope, &arena);
    else if (current && envelope->kind == link_piece_record.id)
        read_piece (self, peer, envelope);
    else if (current && envelope->kind == flow_ack_record.id)
        read_flow_ack (self, peer, &peer->in, envelope);
    else if (!current && envelope->kind == flow_open_record.id)
        accept_flow (self, peer, parts);
    else if (current)
        read_credit (self, peer, &peer->in, envelope);
    arena_reset (&arena);
}

/*  Tells the peer to connect again, if it uses a connection that does not count. */
static void reject_route (link_t *self, peer_t *peer, const uint8_t route[ROUTE_SIZE])
{
    connection_t connection = {.fd = -1};
    memcpy (connection.route, route, ROUTE_SIZE);
    connection_send_record (self, peer, &connection, &link_refusal_record, &(link_refusal_t){0});
}

static void server_frame (link_t *self, peer_t *peer, parts_t *parts)
{
    const uint8_t *route = zmq_msg_data (&parts->parts[0]);
    zmq_msg_t *head = &parts->parts[1], *bulk = parts->count == 3 ? &parts->parts[2] : NULL;
    bool current = peer->in.open && memcmp (peer->in.route, route, ROUTE_SIZE) == 0;
    link_envelope_t envelope;
    frame_kind_t kind = classify (head, bulk, &envelope);
    if (kind == FRAME_INTERNAL)
        server_internal (self, peer, parts, current, &envelope);
    else if (kind == FRAME_PIECE) {
        size_t slot = current ? 0 : bundle_find_route (peer->in.bundle, route);
        if (current || slot) /* else its flow has ended, and the peer sends the piece again */
            pieces_receive (self, peer, &peer->in, slot, head, bulk);
    } else if (peer->entry.role == ROLE_JOINER) {
        send_note_joiner (self, peer, frame_of (head), route);
        deliver_plain (self, peer, &peer->in, head, bulk);
    } else if (current)
        deliver_plain (self, peer, &peer->in, head, bulk);
    else {
        link_drop (self, peer, DROP_NO_HELLO, "");
        reject_route (self, peer, route);
    }
}

static void server_message (link_t *self, parts_t *parts)
{
    zap_user_t user;
    zmq_msg_t *route = &parts->parts[0], *head = &parts->parts[1];
    if (parts->count >= 2)
        link_budget_taken (self->budget, descriptor_of (head), parts->wire_size);
    if (parts->count < 2 || parts->excess) {
        link_drop (self, NULL, DROP_MALFORMED, "wrong number of frames");
        return;
    }
    if (authenticated_user (head, &user) == -1) {
        link_drop (self, NULL, DROP_UNAUTHENTICATED, "");
        return;
    }
    peer_t *peer = peer_find_or_add (self, &user.node);
    if (!peer || !keyring_entry_accepts (&peer->entry, &user.credential)) {
        link_drop (self, peer_find (self, &user.node), DROP_REVOKED, "");
        return;
    }
    /*  The ids that a ROUTER makes start with a zero byte. */
    const uint8_t *id = zmq_msg_data (route);
    if (zmq_msg_size (route) != ROUTE_SIZE || id[0] != 0) {
        link_drop (self, peer, DROP_ROUTE, "");
        return;
    }
    server_frame (self, channel_of_route (peer, id), parts);
}

static size_t bytes_of (parts_t *parts)
{
    size_t bytes = 0;
    for (size_t i = 0; i < parts->count; i++)
        bytes += zmq_msg_size (&parts->parts[i]);
    return bytes;
}

void receive_server (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)fd, (void)events;
    link_t *self = state;
    parts_t parts;
    size_t bytes = 0;
    for (int i = 0; i < BATCH_FRAMES && bytes < BATCH_BYTES; i++) {
        if (!read_parts (&parts, &self->server, true))
            return;
        bytes += bytes_of (&parts);
        server_message (self, &parts);
        close_parts (&parts);
    }
    context_used (ctx, socket); /* more may be waiting */
}

void receive_server_events (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)socket, (void)fd, (void)events;
    accept_read_events (state);
}

/*  ---- connections that this node has opened -------------------------------------------- */

static bool is_dialled_key_permitted (link_t *self, peer_t *peer)
{
    return peer_is_permitted (self, peer) &&
           keyring_entry_accepts (&peer->entry, &peer->out.credential);
}

static void client_hello (link_t *self, peer_t *peer, const link_hello_t *hello)
{
    if (peer->out.open)
        repeat_hello (self, peer, &peer->out, hello);
    else if (accepts (self, peer, &peer->out, hello)) {
        open_connection (self, peer, &peer->out, hello);
        dial_hello_received (self, peer);
        connection_send_credit (self, peer, &peer->out); /* this confirms the peer's hello */
        service_note_witness (self, peer, WITNESS_ACCEPTS);
    } else
        DIAL_STEP (self, peer, DIAL_REFUSED);
}

static void client_internal (link_t *self, peer_t *peer, const link_envelope_t *envelope)
{
    link_hello_t hello;
    char memory[1024];
    arena_t arena;
    arena_init (&arena, sizeof memory, memory, sizeof memory);
    if (envelope->kind == link_refusal_record.id)
        read_refusal (self, peer, &peer->out, envelope, &arena);
    else if (envelope->kind == flow_ack_record.id)
        read_flow_ack (self, peer, &peer->out, envelope);
    else if (envelope->kind != link_hello_record.id)
        read_credit (self, peer, &peer->out, envelope);
    else if (read_hello (self, peer, peer->out.address, envelope, &arena, &hello))
        client_hello (self, peer, &hello);
    arena_reset (&arena);
}

static void client_message (link_t *self, peer_t *peer, parts_t *parts)
{
    link_envelope_t envelope;
    zmq_msg_t *head = &parts->parts[0], *bulk = parts->count == 2 ? &parts->parts[1] : NULL;
    frame_kind_t kind = classify (head, bulk, &envelope);
    if (!is_dialled_key_permitted (self, peer))
        link_drop (self, peer, DROP_REVOKED, "");
    else if (parts->excess)
        link_drop (self, peer, DROP_MALFORMED, "wrong number of frames");
    else if (kind == FRAME_INTERNAL)
        client_internal (self, peer, &envelope);
    else if (!peer->out.open)
        link_drop (self, peer, DROP_NO_HELLO, "no hello yet");
    else if (kind == FRAME_PIECE)
        pieces_receive (self, peer, &peer->out, 0, head, bulk);
    else
        deliver_plain (self, peer, &peer->out, head, bulk);
}

/*  Reads at most that many frames and bytes. */
static void read_client (link_t *self, peer_t *peer, int frames_max, size_t bytes_max)
{
    void *socket = peer->dial->socket.socket;
    parts_t parts;
    size_t bytes = 0;
    for (int i = 0; i < frames_max && bytes < bytes_max; i++) {
        /*  A message may end this connection. */
        if (!peer->dial || peer->dial->socket.socket != socket ||
            !read_parts (&parts, &peer->dial->socket, false))
            return;
        bytes += bytes_of (&parts);
        link_budget_taken (self->budget, peer->dial->socket.fd, parts.wire_size);
        client_message (self, peer, &parts);
        close_parts (&parts);
    }
    context_used (self->ctx, socket); /* more may be waiting */
}

void receive_client (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)fd, (void)events;
    link_t *self = state;
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (peer->dial->socket.socket == socket) {
            read_client (self, peer, BATCH_FRAMES, BATCH_BYTES);
            return;
        }
}

static void read_client_events (link_t *self, peer_t *peer)
{
    if (!dial_has_ended (peer->dial))
        return;
    read_client (self, peer, INT32_MAX, SIZE_MAX); /* messages that came before the end */
    if (peer->dial)
        DIAL_STEP (self, peer, DIAL_ENDED);
}

void receive_attempt_events (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)fd, (void)events;
    way_t winner;
    peer_t *peer = dial_read_attempt (state, socket, &winner);
    if (!peer)
        return;
    if (peer->dial->socket.socket) /* the last messages of the old connection */
        read_client (state, peer, BATCH_FRAMES, BATCH_BYTES);
    dial_use_winner (state, peer->dial, &winner);
}

void receive_client_events (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)fd, (void)events;
    link_t *self = state;
    for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (peer->dial->socket.monitor == socket) {
            read_client_events (self, peer);
            return;
        }
}

static void flow_message (link_t *self, bundle_t *bundle, size_t slot, parts_t *parts)
{
    const link_flow_t *flow = &bundle->slots[slot];
    zmq_msg_t *head = &parts->parts[0], *bulk = parts->count == 2 ? &parts->parts[1] : NULL;
    flow_open_t open;
    if (!is_dialled_key_permitted (self, bundle->peer))
        link_drop (self, bundle->peer, DROP_REVOKED, "");
    else if (flow->open && !parts->excess)
        pieces_receive (self, bundle->peer, bundle->connection, slot, head, bulk);
    else if (!flow->open && read_flow_open (head, &open) && open.flow == flow->number)
        bundle_take_answer (bundle, slot, &open);
    else
        pieces_end_connection (self, bundle->peer, bundle->connection);
}

void receive_flow (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)fd, (void)events;
    link_t *self = state;
    size_t slot, bytes = 0;
    bundle_t *bundle = flows_dial_find (self, socket, &slot);
    for (int i = 0; i < BATCH_FRAMES && bytes < BATCH_BYTES; i++) {
        parts_t parts;
        /*  A message may end the connection, or the socket. */
        if (!bundle || !bundle->connection || !bundle->slots[slot].way ||
            !read_parts (&parts, &bundle->slots[slot].way->socket, false))
            return;
        bytes += bytes_of (&parts);
        link_budget_taken (self->budget, bundle->slots[slot].way->socket.fd, parts.wire_size);
        flow_message (self, bundle, slot, &parts);
        close_parts (&parts);
    }
    context_used (ctx, socket); /* more may be waiting */
}

/*  ---- budgets ------------------------------------------------------------------------- */

static void exceeded (void *context, int fd, uint64_t bytes)
{
    link_t *self = context;
    peer_t *peer = self->peers;
    while (peer && peer->in.fd != fd && !(peer->dial && peer->dial->socket.fd == fd))
        peer = peer->next;
    connection_end_excess (self, peer, fd, bytes);
}

void receive_check_budgets (link_t *self)
{
    accept_read_events (self); /* a descriptor may belong to another connection now */
    if (!link_budget_check (self->budget, exceeded, self))
        return;
    if (self->server.socket)
        receive_server (self, self->ctx, self->server.socket, -1, POLLIN);
    for (peer_t *peer = self->dialled, *next; peer; peer = next) {
        next = peer->dial->next;
        if (peer->dial->socket.socket)
            read_client (self, peer, BATCH_FRAMES, BATCH_BYTES);
    }
}
