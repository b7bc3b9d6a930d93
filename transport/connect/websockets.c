#include "transport/connect/websockets.h"

#include "runtime/array.h"
#include "transport/bridge.h"
#include "transport/handover.h"
#include "transport/connect/tls_psk.h"
#include "transport/connect/websocket.h"

#include <errno.h>
#include <sodium.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    RECORD_BYTES = 16384, /* of TLS */
    ROUNDS_MAX = 8,       /* for one WebSocket, before the others are served */
    EVENTS_MAX = 64
};

/* clang-format off */
#define WEBSOCKET_ADD(F) F (BOOL, serves, _, .doc = "This is the side of the server.")
RECORD_DECLARE (websocket_add, WEBSOCKET_ADD)
#define RECORD_SELF websocket_add_t
RECORD_DEFINE (websocket_add, 251, 0, "Passes a WebSocket to the actor that serves it.", WEBSOCKET_ADD)
#undef RECORD_SELF
/* clang-format on */

typedef struct {
    uint8_t bytes[RECORD_BYTES];
    size_t size, sent;
} pending_t;

typedef struct stream stream_t;

typedef struct {
    stream_t *stream;
    int fd;
} end_t;

typedef enum { OPEN, SENDS_CLOSE, AWAITS_END, OVER } stream_state_t;

struct stream {
    end_t wire, local;
    gnutls_session_t tls;
    stream_state_t state;
    uint64_t closing_timer; /* 0: both sides are still there */
    bool owes_ping;
    bool has_key, shakes_hands; /* of websockets_secure */
    websocket_decoder_t decoder;
    pending_t to_wire, to_local;
};

typedef struct {
    int epoll_fd;
    ARRAY (stream_t *) streams;
    ARRAY (stream_t *) closing; /* oldest first */
    bool has_garbage;           /* some streams are OVER */
    uint64_t ping_timer;        /* 0: it does not run */
} pump_t;

static void free_stream (stream_t *stream)
{
    if (stream->has_key)
        tls_psk_destroy (&stream->tls);
    else
        gnutls_deinit (stream->tls);
    close (stream->wire.fd);
    if (stream->local.fd >= 0)
        close (stream->local.fd);
    free (stream);
}

/*  ---- one WebSocket: each function returns whether it has done something ---- */

/*  A request to renegotiate ends the connection, as in the API. */
static bool must_wait (stream_t *stream, ssize_t result)
{
    if (result <= 0 && result != GNUTLS_E_AGAIN && result != GNUTLS_E_INTERRUPTED &&
        result != GNUTLS_E_WARNING_ALERT_RECEIVED)
        stream->state = OVER;
    return result == GNUTLS_E_AGAIN;
}

static bool shake_hands (stream_t *stream)
{
    const int result = gnutls_handshake (stream->tls);
    stream->shakes_hands = result != 0;
    return !result || !must_wait (stream, result) ||
           recv (stream->wire.fd, &(char){0}, 1, MSG_PEEK) > 0;
}

static bool read_wire (stream_t *stream)
{
    pending_t *in = &stream->to_local;
    if (in->sent < in->size)
        return false;
    ssize_t got = gnutls_record_recv (stream->tls, in->bytes, sizeof in->bytes);
    in->sent = 0;
    in->size = got > 0 ? websocket_decode (&stream->decoder, in->bytes, (size_t)got) : 0;
    if (got != GNUTLS_E_AGAIN)
        return !must_wait (stream, got);
    /*  GnuTLS says the same after a session ticket or a new key, although more may have arrived. */
    return recv (stream->wire.fd, &(char){0}, 1, MSG_PEEK) >= 0;
}

static bool write_local (stream_t *stream)
{
    pending_t *in = &stream->to_local;
    if (in->sent == in->size)
        return false;
    ssize_t sent = stream->state == OPEN ? send (stream->local.fd, in->bytes + in->sent,
                                                 in->size - in->sent, MSG_NOSIGNAL)
                                         : 0;
    if (sent < 0 && errno == EAGAIN)
        return false;
    in->sent = sent > 0 ? in->sent + (size_t)sent : in->size; /* else nobody wants them any more */
    return true;
}

static void put_frame (stream_t *stream, websocket_opcode_t opcode, const uint8_t *content,
                       size_t size)
{
    uint8_t mask[4];
    bool serves = stream->decoder.from_client;
    if (!serves)
        randombytes_buf (mask, sizeof mask);
    stream->to_wire.sent = 0;
    stream->to_wire.size =
        websocket_encode (opcode, content, size, serves ? NULL : mask, stream->to_wire.bytes);
}

static void put_close (stream_t *stream, unsigned status)
{
    put_frame (stream, WEBSOCKET_CLOSE, (uint8_t[]){(uint8_t)(status >> 8), (uint8_t)status}, 2);
    stream->state = SENDS_CLOSE;
}

static bool make_frame (stream_t *stream)
{
    websocket_decoder_t *decoder = &stream->decoder;
    if (stream->state != OPEN || stream->to_wire.sent < stream->to_wire.size)
        return false;
    if (decoder->pinged) {
        decoder->pinged = false;
        put_frame (stream, WEBSOCKET_PONG, decoder->ping, decoder->ping_size);
        return true;
    }
    if (decoder->closed && stream->to_local.sent == stream->to_local.size) {
        put_close (stream, decoder->closed);
        return true;
    }
    if (stream->owes_ping) {
        stream->owes_ping = false;
        put_frame (stream, WEBSOCKET_PING, NULL, 0);
        return true;
    }
    uint8_t content[RECORD_BYTES - WEBSOCKET_HEADER_MAX];
    ssize_t got = recv (stream->local.fd, content, sizeof content, 0);
    if (got < 0 && errno == EAGAIN)
        return false;
    if (got > 0)
        put_frame (stream, WEBSOCKET_BINARY, content, (size_t)got);
    else
        put_close (stream, WEBSOCKET_NORMAL);
    return true;
}

static bool write_wire (stream_t *stream)
{
    pending_t *out = &stream->to_wire;
    if (stream->state == OVER || out->sent == out->size)
        return false;
    ssize_t sent = gnutls_record_send (stream->tls, out->bytes + out->sent, out->size - out->sent);
    out->sent += sent > 0 ? (size_t)sent : 0;
    if (stream->state == SENDS_CLOSE && out->sent == out->size) {
        /*  Closing now would reset the connection if input is left, and lose the last bytes. */
        stream->state = AWAITS_END;
        (void)shutdown (stream->local.fd, SHUT_RDWR);
        if (stream->decoder.closed) {
            (void)gnutls_bye (stream->tls, GNUTLS_SHUT_WR);
            (void)shutdown (stream->wire.fd, SHUT_WR);
        }
    }
    return !must_wait (stream, sent);
}

/*  ---- all of them ------------------------------------------------------- */

/*  Events are edge-triggered. EPOLL_CTL_MOD reports an end again if it is still ready. */
static bool watch (pump_t *self, stream_t *stream, int operation)
{
    struct epoll_event wire = {EPOLLIN | EPOLLOUT | EPOLLET, {.ptr = &stream->wire}};
    struct epoll_event local = {EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, {.ptr = &stream->local}};
    return epoll_ctl (self->epoll_fd, operation, stream->wire.fd, &wire) == 0 &&
           epoll_ctl (self->epoll_fd, operation, stream->local.fd, &local) == 0;
}

static void end_stream (pump_t *self, stream_t *stream)
{
    stream->state = OVER;
    self->has_garbage = true;
}

static void begin_closing (pump_t *self, context_t *ctx, stream_t *stream)
{
    if (stream->closing_timer)
        return;
    stream->closing_timer = context_after (ctx, MS_TO_NS (WEBSOCKETS_CLOSING_MS), 0);
    *array_add (&self->closing) = stream;
    if (self->closing.count > WEBSOCKETS_CLOSING_MAX)
        end_stream (self, self->closing.items[self->closing.count - 1 - WEBSOCKETS_CLOSING_MAX]);
}

static void serve (pump_t *self, context_t *ctx, stream_t *stream)
{
    bool busy = true;
    for (int round = 0; busy && round < ROUNDS_MAX && stream->state != OVER; round++) {
        if (stream->shakes_hands) {
            busy = shake_hands (stream);
            continue;
        }
        busy = read_wire (stream);
        busy |= write_local (stream);
        busy |= make_frame (stream);
        busy |= write_wire (stream);
    }
    if (stream->state == OVER ||
        (stream->state == AWAITS_END && stream->decoder.closed == WEBSOCKET_NORMAL)) {
        end_stream (self, stream);
        return;
    }
    if (stream->state != OPEN)
        begin_closing (self, ctx, stream);
    if (busy)
        watch (self, stream, EPOLL_CTL_MOD);
}

static void pump_ready (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    struct epoll_event ready[EVENTS_MAX];
    int count = epoll_wait (fd, ready, EVENTS_MAX, 0);
    for (int i = 0; i < count; i++) {
        stream_t *stream = ((end_t *)ready[i].data.ptr)->stream;
        if (ready[i].events & EPOLLRDHUP)
            begin_closing (state, ctx, stream);
        serve (state, ctx, stream);
    }
}

static void plan_pings (pump_t *self, context_t *ctx)
{
    if (!self->ping_timer && self->streams.count)
        self->ping_timer = context_after (ctx, MS_TO_NS (WEBSOCKETS_PING_MS), 0);
}

static void send_pings (pump_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->streams.count; i++) {
        self->streams.items[i]->owes_ping = true;
        serve (self, ctx, self->streams.items[i]);
    }
    self->ping_timer = 0;
    plan_pings (self, ctx);
}

static void pump_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)data;
    pump_t *self = state;
    if (timer == self->ping_timer)
        send_pings (self, ctx);
    for (size_t i = 0; i < self->closing.count; i++)
        if (self->closing.items[i]->closing_timer == timer)
            end_stream (self, self->closing.items[i]);
}

static void pump_end_turn (void *state, context_t *ctx)
{
    pump_t *self = state;
    if (!self->has_garbage)
        return;
    self->has_garbage = false;
    for (size_t i = self->closing.count; i-- > 0;)
        if (self->closing.items[i]->state == OVER) {
            context_cancel (ctx, self->closing.items[i]->closing_timer);
            array_remove (&self->closing, i);
        }
    for (size_t i = self->streams.count; i-- > 0;) {
        stream_t *stream = self->streams.items[i];
        if (stream->state != OVER)
            continue;
        /*  Between fork and exec another process has copies, so closing does not remove them. */
        epoll_ctl (self->epoll_fd, EPOLL_CTL_DEL, stream->wire.fd, NULL);
        epoll_ctl (self->epoll_fd, EPOLL_CTL_DEL, stream->local.fd, NULL);
        free_stream (stream);
        array_remove_unordered (&self->streams, i);
    }
}

/*  The context of the payload of a websocket_add points to the stream, until the actor takes it. */
static void release_payload (void *context)
{
    stream_t **stream_p = context;
    if (*stream_p)
        free_stream (*stream_p);
    free (stream_p);
}

static void pump_receive (void *state, context_t *ctx, const message_t *message)
{
    pump_t *self = state;
    const websocket_add_t *add = message_body (message, websocket_add);
    if (!add || !message->payload || message->payload->release != release_payload)
        return;
    stream_t **stream_p = message->payload->context, *stream = *stream_p;
    *stream_p = NULL;
    *array_add (&self->streams) = stream;
    stream->decoder.from_client = add->serves;
    plan_pings (self, ctx);
    if (watch (self, stream, EPOLL_CTL_ADD))
        serve (self, ctx, stream);
    else
        end_stream (self, stream);
}

static int pump_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)args;
    pump_t *self = state;
    self->epoll_fd = epoll_create1 (EPOLL_CLOEXEC);
    if (self->epoll_fd < 0)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot serve WebSockets: %s",
                                strerror (errno));
    context_poll (ctx, NULL, self->epoll_fd, POLLIN, pump_ready);
    return 0;
}

static void pump_stop (void *state, context_t *ctx)
{
    pump_t *self = state;
    context_poll (ctx, NULL, self->epoll_fd, 0, NULL);
    close (self->epoll_fd);
    for (size_t i = 0; i < self->streams.count; i++)
        free_stream (self->streams.items[i]);
    array_free (&self->streams);
    array_free (&self->closing);
}

static const behaviour_t pump_behaviour = {.name = "websockets",
                                           .state_size = sizeof (pump_t),
                                           .start = pump_start,
                                           .receive = pump_receive,
                                           .timer = pump_timer,
                                           .end_turn = pump_end_turn,
                                           .stop = pump_stop};

/*  ---- the parent -------------------------------------------------------- */

/*  Their buffers are small, because pacing cannot see what waits there. */
static int open_pair (int ends[2], nexus_error_t *error)
{
    const int bytes = 2 * RECORD_BYTES;
    if (socketpair (AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends))
        return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot serve a WebSocket: %s",
                                strerror (errno));
    for (int i = 0; i < 2; i++)
        (void)setsockopt (ends[i], SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
    return 0;
}

static payload_t *add_stream (websockets_t *self, context_t *ctx, int fd, gnutls_session_t tls,
                              bool has_key, nexus_error_t *error)
{
    child_t child = {.behaviour = &pump_behaviour,
                     .name = "websockets",
                     .instance = self->instance ? self->instance : context_random (ctx) | 1,
                     .thread = true};
    stream_t *stream = memory_new (sizeof *stream);
    stream->wire = (end_t){stream, fd};
    stream->local = (end_t){stream, -1};
    stream->tls = tls;
    stream->has_key = stream->shakes_hands = has_key;
    if (!self->instance && context_spawn (ctx, &child, error) == 0)
        self->instance = child.instance;
    int ends[2] = {-1, -1};
    if (!self->instance || open_pair (ends, error)) {
        free_stream (stream);
        return NULL;
    }
    stream->local.fd = ends[0];
    gnutls_transport_set_int (tls, fd);
    bridge_tune (fd);

    origin_t peer = {.port = 0};
    origin_of (fd, &peer);
    peer.bridged = true;
    peer.wire = fd;
    stream_t **stream_p = memory_new (sizeof *stream_p);
    *stream_p = stream;
    payload_t *payload = payload_new ("", 0, release_payload, stream_p);
    address_t pump = address_local (child.name, child.instance);
    context_send_payload (ctx, &pump, &websocket_add_record, &(websocket_add_t){self->serves},
                          &payload);
    return handover_new (ends[1], &peer);
}

payload_t *websockets_open (websockets_t *self, context_t *ctx, int fd, gnutls_session_t tls,
                            nexus_error_t *error)
{
    return add_stream (self, ctx, fd, tls, false, error);
}

payload_t *websockets_secure (websockets_t *self, context_t *ctx, int fd, const record_key_t *key,
                              nexus_error_t *error)
{
    gnutls_session_t tls = tls_psk_new (key, self->serves, error);
    if (tls)
        return add_stream (self, ctx, fd, tls, true, error);
    close (fd);
    return NULL;
}
