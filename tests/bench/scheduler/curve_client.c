/*  curve_client - the connecting end of a CurveZMQ connection (RFC 23, RFC 26), on a plain socket */
#include "tests/bench/scheduler/curve_client.h"

#include <endian.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum {
    GREETING_SIZE = 64,
    FRAME_LONG = 2,
    FRAME_COMMAND = 4,
    MESSAGE_COMMAND = 2, /* among the flags inside a MESSAGE */
    KEY = 32,
    COOKIE = 96,
    MAC = crypto_box_MACBYTES,
    NONCE = crypto_box_NONCEBYTES
};

static buffer_t body, plain, wire; /* of the frame that is being sent */

void bench_fail (const char *what, const char *why)
{
    fprintf (stderr, "simulated_workers: %s: %s\n", what, why);
    _Exit (1);
}

/*  ---- sending --------------------------------------------------------------------------- */

static void send_bytes (const curve_client_t *self, const void *data, size_t size)
{
    if (send (self->fd, data, size, MSG_NOSIGNAL) != (ssize_t)size)
        bench_fail ("cannot send to the master", strerror (errno));
}

/*  Sends body, and empties it. */
static void send_frame (const curve_client_t *self, uint8_t flags)
{
    buffer_clear (&wire);
    if (body.size > UINT8_MAX) {
        buffer_append (&wire, &(uint8_t){flags | FRAME_LONG}, 1);
        buffer_append (&wire, &(uint64_t){htobe64 (body.size)}, 8);
    } else
        buffer_append (&wire, (uint8_t[]){flags, (uint8_t)body.size}, 2);
    buffer_append (&wire, body.data, body.size);
    send_bytes (self, wire.data, wire.size);
    buffer_clear (&body);
}

/*  Appends a short nonce and the box of plain to body, and empties plain. */
static void append_box (curve_client_t *self, const char prefix[16])
{
    uint8_t nonce[NONCE];
    memcpy (nonce, prefix, 16);
    memcpy (nonce + 16, &(uint64_t){htobe64 (++self->nonce)}, 8);
    buffer_append (&body, nonce + 16, 8);
    buffer_append (&plain, (uint8_t[MAC]){0}, MAC);
    (void)crypto_box_easy_afternm (plain.data, plain.data, plain.size - MAC, nonce, self->shared);
    buffer_append (&body, plain.data, plain.size);
    buffer_clear (&plain);
}

static void send_message (curve_client_t *self, uint8_t flags, const void *data, size_t size)
{
    buffer_append (&body, "\7MESSAGE", 8);
    buffer_append (&plain, &flags, 1);
    buffer_append (&plain, data, size);
    append_box (self, "CurveZMQMESSAGEC");
    send_frame (self, 0);
}

void curve_client_send (curve_client_t *self, const void *data, size_t size)
{
    send_message (self, 0, data, size);
}

void curve_client_ping (curve_client_t *self)
{
    send_message (self, MESSAGE_COMMAND, "\4PING\0\0", 7);
}

/*  ---- the handshake --------------------------------------------------------------------- */

static void share_key (curve_client_t *self, const uint8_t *other)
{
    if (crypto_box_beforenm (self->shared, other, self->transient.secret_key.bytes))
        bench_fail ("the master's key", "it is not valid");
}

/*  Opens a box in place. nonce is the part after the prefix. */
static void open_box (const curve_client_t *self, const char *prefix, const uint8_t *nonce,
                      uint8_t *box, size_t size)
{
    uint8_t whole[NONCE];
    const size_t length = strlen (prefix);
    memcpy (mempcpy (whole, prefix, length), nonce, NONCE - length);
    if (crypto_box_open_easy_afternm (box, box, size, whole, self->shared))
        bench_fail (prefix, "cannot decrypt it");
}

void curve_client_open (curve_client_t *self, const struct sockaddr_in *from,
                        const struct sockaddr_in *to, const record_key_t *server,
                        const keypair_t *key)
{
    static const uint8_t greeting[GREETING_SIZE] = {0xff, [9] = 0x7f, 3,   1,  'C',
                                                    'U',  'R',        'V', 'E'};
    *self = (curve_client_t){
        .fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), .key = key, .server = *server};
    if (self->fd < 0 || setsockopt (self->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof (int)) ||
        bind (self->fd, (const struct sockaddr *)from, sizeof (*from)) ||
        connect (self->fd, (const struct sockaddr *)to, sizeof (*to)))
        bench_fail ("cannot connect to the master", strerror (errno));
    send_bytes (self, greeting, sizeof (greeting));
    keypair_generate (&self->transient);
    share_key (self, server->bytes);
    buffer_append (&body, (uint8_t[80]){5, 'H', 'E', 'L', 'L', 'O', 1}, 80);
    buffer_append (&body, self->transient.public_key.bytes, KEY);
    buffer_append (&plain, (uint8_t[64]){0}, 64);
    append_box (self, "CurveZMQHELLO---");
    send_frame (self, FRAME_COMMAND);
}

/*  welcome has the server's transient key and the cookie. */
static void send_initiate (curve_client_t *self, const uint8_t *welcome)
{
    static const char metadata[] = "\13Socket-Type\0\0\0\6DEALER";
    uint8_t nonce[NONCE] = "VOUCH---", vouch[MAC + 2 * KEY];
    randombytes_buf (nonce + 8, 16);
    memcpy (mempcpy (vouch, self->transient.public_key.bytes, KEY), self->server.bytes, KEY);
    if (crypto_box_easy (vouch, vouch, sizeof (vouch) - MAC, nonce, welcome,
                         self->key->secret_key.bytes))
        bench_fail ("the master's transient key", "it is not valid");
    share_key (self, welcome);
    buffer_append (&body, "\10INITIATE", 9);
    buffer_append (&body, welcome + KEY, COOKIE);
    buffer_append (&plain, self->key->public_key.bytes, KEY);
    buffer_append (&plain, nonce + 8, 16);
    buffer_append (&plain, vouch, sizeof (vouch));
    buffer_append (&plain, metadata, sizeof (metadata) - 1);
    append_box (self, "CurveZMQINITIATE");
    send_frame (self, FRAME_COMMAND);
}

/*  ---- receiving ------------------------------------------------------------------------- */

static bool begins (const uint8_t *data, size_t size, const char *name, size_t size_min)
{
    return size >= size_min && memcmp (data, name, strlen (name)) == 0;
}

static void take_frame (curve_client_t *self, uint8_t *data, size_t size, curve_frame_fn *take,
                        void *owner)
{
    if (begins (data, size, "\7MESSAGE", 16 + MAC + 1)) {
        uint8_t *message = data + 16;
        open_box (self, "CurveZMQMESSAGES", data + 8, message, size - 16);
        if (!(message[0] & MESSAGE_COMMAND))
            take (owner, message + 1, size - 16 - MAC - 1);
        else if (begins (message + 1, size - 16 - MAC - 1, "\4PING", 5))
            send_message (self, MESSAGE_COMMAND, "\4PONG", 5);
    } else if (begins (data, size, "\7WELCOME", 24 + MAC + KEY + COOKIE)) {
        open_box (self, "WELCOME-", data + 8, data + 24, size - 24);
        send_initiate (self, data + 24);
    } else if (begins (data, size, "\5READY", 6)) {
        self->ready = true;
        take (owner, NULL, 0);
    } else
        bench_fail ("the master has refused a handshake", "see its log");
}

void curve_client_read (curve_client_t *self, curve_frame_fn *take, void *owner)
{
    static uint8_t bytes[1 << 16];
    buffer_t *input = &self->input;
    const ssize_t count = recv (self->fd, bytes, sizeof (bytes), 0);
    if (count <= 0)
        bench_fail ("the master has closed a connection", count ? strerror (errno) : "see its log");
    buffer_append (input, bytes, (size_t)count);
    if (!self->greeted && input->size < GREETING_SIZE)
        return;
    size_t at = self->greeted ? 0 : GREETING_SIZE;
    self->greeted = true;
    while (at < input->size) {
        const size_t head = input->data[at] & FRAME_LONG ? 9 : 2;
        size_t size = 0;
        for (size_t i = at + 1; i < at + head && i < input->size; i++)
            size = size << 8 | input->data[i];
        if (input->size - at < head + size)
            break;
        take_frame (self, input->data + at + head, size, take, owner);
        at += head + size;
    }
    input->size -= at;
    memmove (input->data, input->data + at, input->size);
}
