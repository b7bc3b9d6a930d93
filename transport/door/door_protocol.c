/*  door_protocol - tells the protocol of a connection from its first bytes

    Sources: RFC 8446, 4.1.2 (ClientHello) and 5.1 (records); RFC 7301, 3.1 (ALPN).
*/
#include "transport/door/door_protocol.h"

#include <stdbool.h>
#include <string.h>

enum {
    ZMTP_SIGNATURE = 0xff,
    RECORD_HANDSHAKE = 22,
    RECORD_HEAD_SIZE = 5,
    CLIENT_HELLO = 1,
    VERSION_AND_RANDOM_SIZE = 2 + 32,
    EXTENSION_ALPN = 16
};

/*  Bytes that are read from the front. A read beyond the end sets failed, and yields nothing. */
typedef struct {
    const uint8_t *data;
    size_t size;
    bool failed;
} span_t;

static span_t take_bytes (span_t *self, size_t size)
{
    if (self->failed || size > self->size) {
        *self = (span_t){.data = self->data, .failed = true};
        return *self;
    }
    span_t taken = {.data = self->data, .size = size};
    self->data += size;
    self->size -= size;
    return taken;
}

static size_t take_number (span_t *self, size_t size)
{
    span_t bytes = take_bytes (self, size);
    size_t number = 0;
    for (size_t i = 0; i < bytes.size; i++)
        number = number << 8 | bytes.data[i];
    return number;
}

/*  Takes a length of length_size bytes, and then so many bytes. */
static span_t take_vector (span_t *self, size_t length_size)
{
    return take_bytes (self, take_number (self, length_size));
}

static bool span_is (span_t span, const char *text)
{
    return span.size == strlen (text) && memcmp (span.data, text, span.size) == 0;
}

static door_protocol_t protocol_of_alpn (span_t extension)
{
    bool h2 = false;
    for (span_t names = take_vector (&extension, 2); names.size;) {
        span_t name = take_vector (&names, 1);
        if (name.failed || span_is (name, "http/1.1") || span_is (name, "http/1.0"))
            return DOOR_HTTPS;
        h2 |= span_is (name, "h2");
    }
    return h2 ? DOOR_GRPC : DOOR_HTTPS;
}

static door_protocol_t protocol_of_hello (span_t hello)
{
    take_bytes (&hello, VERSION_AND_RANDOM_SIZE);
    take_vector (&hello, 1); /* session ID */
    take_vector (&hello, 2); /* cipher suites */
    take_vector (&hello, 1); /* compression methods */
    for (span_t extensions = take_vector (&hello, 2); extensions.size;) {
        size_t type = take_number (&extensions, 2);
        span_t extension = take_vector (&extensions, 2);
        if (type == EXTENSION_ALPN)
            return protocol_of_alpn (extension);
    }
    return DOOR_HTTPS;
}

/*  A ClientHello may be divided into several records. */
static door_protocol_t protocol_of_records (span_t records)
{
    uint8_t joined[DOOR_PEEK_MAX];
    size_t size = 0;
    while (records.size) {
        if (*records.data != RECORD_HANDSHAKE)
            return DOOR_HTTPS;
        take_bytes (&records, RECORD_HEAD_SIZE - 2);
        span_t fragment = take_vector (&records, 2);
        if (fragment.failed)
            break;
        memcpy (joined + size, fragment.data, fragment.size);
        size += fragment.size;
        span_t message = {.data = joined, .size = size};
        if (take_number (&message, 1) != CLIENT_HELLO)
            return DOOR_HTTPS;
        span_t hello = take_vector (&message, 3);
        if (!hello.failed)
            return protocol_of_hello (hello);
    }
    return DOOR_UNDECIDED;
}

door_protocol_t door_protocol_of (const uint8_t *data, size_t size)
{
    if (!size)
        return DOOR_UNDECIDED;
    if (data[0] == ZMTP_SIGNATURE)
        return DOOR_LINK;
    if (memcmp (data, "NXT1", size < 4 ? size : 4) == 0)
        return size < DOOR_TUNNEL_HELLO_SIZE ? DOOR_UNDECIDED : DOOR_TUNNEL;
    bool full = size >= DOOR_PEEK_MAX;
    door_protocol_t protocol =
        protocol_of_records ((span_t){.data = data, .size = full ? DOOR_PEEK_MAX : size});
    return protocol == DOOR_UNDECIDED && full ? DOOR_HTTPS : protocol;
}
