#include "transport/connect/websocket.h"

#include <assert.h>
#include <gnutls/crypto.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

enum { FINAL = 0x80, RESERVED = 0x70, OPCODE = 0x0f, IS_CONTROL = 0x08, TEXT = 1 }; /* first byte */
enum { MASKED = 0x80, LENGTH = 0x7f, LENGTH_16 = 126, LENGTH_64 = 127 };            /* second */
enum { MASK_SIZE = 4 };

bool websocket_accept (const char *key, char ret_accept[WEBSOCKET_ACCEPT_SIZE])
{
    static const char guid[] = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
    uint8_t nonce[16], digest[20];
    size_t size;
    if (sodium_base642bin (nonce, sizeof nonce, key, strlen (key), NULL, &size, NULL,
                           sodium_base64_VARIANT_ORIGINAL) != 0 ||
        size != sizeof nonce)
        return false;
    char text[WEBSOCKET_KEY_SIZE + sizeof guid];
    snprintf (text, sizeof text, "%s%s", key, guid);
    if (gnutls_hash_fast (GNUTLS_DIG_SHA1, text, strlen (text), digest) < 0)
        return false;
    sodium_bin2base64 (ret_accept, WEBSOCKET_ACCEPT_SIZE, digest, sizeof digest,
                       sodium_base64_VARIANT_ORIGINAL);
    return true;
}

/*  Moves content and applies the mask, if there is one. offset: its position in the frame. */
static void move_masked (uint8_t *to, const uint8_t *from, size_t size, const uint8_t *mask,
                         uint64_t offset)
{
    if (size)
        memmove (to, from, size);
    if (!mask)
        return;
    uint8_t pattern[sizeof (uint64_t)];
    uint64_t wide, word;
    size_t at = 0;
    for (size_t i = 0; i < sizeof pattern; i++)
        pattern[i] = mask[(offset + i) % MASK_SIZE];
    memcpy (&wide, pattern, sizeof wide);
    for (; at + sizeof word <= size; at += sizeof word) {
        memcpy (&word, to + at, sizeof word);
        word ^= wide;
        memcpy (to + at, &word, sizeof word);
    }
    for (; at < size; at++)
        to[at] ^= pattern[at % sizeof pattern];
}

size_t websocket_encode (websocket_opcode_t opcode, const uint8_t *content, size_t size,
                         const uint8_t *mask, uint8_t *out)
{
    assert (size <= UINT16_MAX);
    size_t at = 0;
    out[at++] = (uint8_t)(FINAL | opcode);
    out[at++] = (uint8_t)((mask ? MASKED : 0U) | (size < LENGTH_16 ? size : LENGTH_16));
    if (size >= LENGTH_16) {
        out[at++] = (uint8_t)(size >> 8);
        out[at++] = (uint8_t)size;
    }
    if (mask) {
        memcpy (out + at, mask, MASK_SIZE);
        at += MASK_SIZE;
    }
    move_masked (out + at, content, size, mask, 0);
    return at + size;
}

/*  Returns the bytes of the extended length. */
static size_t length_bytes (const uint8_t *header)
{
    unsigned length = header[1] & LENGTH;
    if (length == LENGTH_64)
        return 8;
    return length == LENGTH_16 ? 2 : 0;
}

/*  Checks the first two bytes of a frame. Returns 0, or the status with which to close. */
static unsigned check_start (const websocket_decoder_t *self)
{
    const uint8_t *header = self->header;
    if (header[0] & RESERVED || (bool)(header[1] & MASKED) != self->from_client)
        return WEBSOCKET_PROTOCOL_ERROR;
    switch (header[0] & OPCODE) {
    case TEXT:
        return WEBSOCKET_UNSUPPORTED_DATA;
    case WEBSOCKET_CONTINUATION:
        return self->in_message ? 0 : WEBSOCKET_PROTOCOL_ERROR;
    case WEBSOCKET_BINARY:
        return self->in_message ? WEBSOCKET_PROTOCOL_ERROR : 0;
    case WEBSOCKET_CLOSE:
    case WEBSOCKET_PING:
    case WEBSOCKET_PONG:
        return header[0] & FINAL && !length_bytes (header) ? 0 : WEBSOCKET_PROTOCOL_ERROR;
    default:
        return WEBSOCKET_PROTOCOL_ERROR;
    }
}

static void read_header (websocket_decoder_t *self, uint8_t byte)
{
    self->header[self->header_size++] = byte;
    if (self->header_size < 2)
        return;
    if (self->header_size == 2)
        self->closed = check_start (self);
    size_t extended = length_bytes (self->header);
    if (self->closed || self->header_size < 2 + extended + (self->from_client ? MASK_SIZE : 0))
        return;
    self->content_size = extended ? 0 : self->header[1] & LENGTH;
    for (size_t i = 0; i < extended; i++)
        self->content_size = self->content_size << 8 | self->header[2 + i];
    self->content_read = 0;
    if (self->content_size >> 63)
        self->closed = WEBSOCKET_PROTOCOL_ERROR;
    else
        self->in_content = true;
}

static void end_frame (websocket_decoder_t *self)
{
    unsigned opcode = self->header[0] & OPCODE;
    if (opcode == WEBSOCKET_CLOSE)
        self->closed = self->content_size == 1 ? WEBSOCKET_PROTOCOL_ERROR : WEBSOCKET_NORMAL;
    else if (opcode == WEBSOCKET_PING) {
        self->pinged = true; /* only the last one needs an answer: section 5.5.3 */
        self->ping_size = (size_t)self->content_size;
        memcpy (self->ping, self->control, self->ping_size);
    } else if (opcode != WEBSOCKET_PONG)
        self->in_message = !(self->header[0] & FINAL);
    self->in_content = false;
    self->header_size = 0;
}

size_t websocket_decode (websocket_decoder_t *self, uint8_t *data, size_t size)
{
    size_t decoded = 0;
    for (size_t at = 0; at < size && !self->closed;) {
        if (self->in_content) {
            uint64_t left = self->content_size - self->content_read;
            size_t part = left < size - at ? (size_t)left : size - at;
            bool control = self->header[0] & IS_CONTROL;
            move_masked (control ? self->control + self->content_read : data + decoded, data + at,
                         part,
                         self->from_client ? self->header + self->header_size - MASK_SIZE : NULL,
                         self->content_read);
            decoded += control ? 0 : part;
            self->content_read += part;
            at += part;
        } else
            read_header (self, data[at++]);
        if (self->in_content && self->content_read == self->content_size)
            end_frame (self);
    }
    return decoded;
}
