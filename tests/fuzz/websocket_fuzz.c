/*  websocket_fuzz - frames from a peer: the result must not depend on how the bytes are cut

    The first byte says which side has sent them, and the size of the pieces.
*/
#include "transport/connect/websocket.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static size_t decode (websocket_decoder_t *decoder, const uint8_t *data, size_t size, size_t piece,
                      uint8_t *out)
{
    size_t decoded = 0;
    for (size_t at = 0; at < size; at += piece) {
        size_t part = piece < size - at ? piece : size - at;
        memcpy (out + decoded, data + at, part);
        size_t got = websocket_decode (decoder, out + decoded, part);
        assert (got <= part && decoder->ping_size <= WEBSOCKET_CONTROL_MAX);
        decoded += got;
    }
    return decoded;
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    if (size < 5 || size > UINT16_MAX)
        return 0;
    const websocket_decoder_t fresh = {.from_client = *data & 1};
    websocket_decoder_t whole = fresh, cut = fresh;
    size_t piece = 1 + (*data >> 1);
    uint8_t *a = malloc (size + WEBSOCKET_HEADER_MAX), *b = malloc (size + WEBSOCKET_HEADER_MAX);
    size_t decoded = decode (&whole, data + 1, size - 1, size, a);
    size_t again = decode (&cut, data + 1, size - 1, piece, b);
    assert (again == decoded && memcmp (a, b, decoded) == 0);
    assert (whole.closed == cut.closed && whole.pinged == cut.pinged);
    assert (memcmp (whole.ping, cut.ping, sizeof cut.ping) == 0);

    cut = fresh;
    size_t encoded =
        websocket_encode (WEBSOCKET_BINARY, data, size, fresh.from_client ? data + 1 : NULL, a);
    again = decode (&cut, a, encoded, piece, b);
    assert (again == size && memcmp (b, data, size) == 0 && !cut.closed);

    char accept[WEBSOCKET_ACCEPT_SIZE];
    b[size] = 0;
    assert (!websocket_accept ((char *)b, accept) || strlen ((char *)b) == WEBSOCKET_KEY_SIZE - 1);
    free (a);
    free (b);
    return 0;
}
