/*  websocket - the bytes of the WebSocket protocol (RFC 6455), without I/O

    Nexus uses a WebSocket as a stream of bytes, so the borders of messages mean nothing. The decoder
    passes content on as it arrives: it needs no memory for a frame, however long the peer says it is.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define WEBSOCKET_PATH "/api/v1/tunnel"
/*  A header of the server's response: the address of the client, as the server sees it. */
#define WEBSOCKET_ADDRESS_HEADER "X-Nexus-Client-Address"
/*  A header that the server sends back, so that a client can test whether large packets pass. */
#define WEBSOCKET_PADDING_HEADER "X-Nexus-Padding"

enum {
    WEBSOCKET_KEY_SIZE = 25,    /* of Sec-WebSocket-Key, with the NUL */
    WEBSOCKET_ACCEPT_SIZE = 29, /* of Sec-WebSocket-Accept */
    WEBSOCKET_PADDING_MAX = 3000,
    WEBSOCKET_HEADER_MAX = 14,
    WEBSOCKET_CONTROL_MAX = 125 /* content of a ping, a pong or a close frame */
};

typedef enum {
    WEBSOCKET_CONTINUATION = 0,
    WEBSOCKET_BINARY = 2,
    WEBSOCKET_CLOSE = 8,
    WEBSOCKET_PING = 9,
    WEBSOCKET_PONG = 10
} websocket_opcode_t;

/*  Status codes of a close frame. */
enum {
    WEBSOCKET_NORMAL = 1000,
    WEBSOCKET_PROTOCOL_ERROR = 1002,
    WEBSOCKET_UNSUPPORTED_DATA = 1003
};

/*  Writes the answer to a client's key. Returns false if the key is not 16 bytes in base64. */
bool websocket_accept (const char *key, char ret_accept[WEBSOCKET_ACCEPT_SIZE]);

/*  Writes a frame with at most 65,535 bytes of content, and returns its size. A client gives 4 random
    bytes as mask, a server NULL. out has room for WEBSOCKET_HEADER_MAX + size bytes. */
size_t websocket_encode (websocket_opcode_t opcode, const uint8_t *content, size_t size,
                         const uint8_t *mask, uint8_t *out);

/*  Zero it, and set from_client. */
typedef struct {
    bool from_client; /* its frames are masked */

    /*  Results. The caller clears pinged when it has answered. */
    bool pinged;
    uint8_t ping[WEBSOCKET_CONTROL_MAX]; /* the content of the last ping */
    size_t ping_size;
    unsigned closed; /* the stream has ended: the status to send back; or 0 */

    uint8_t header[WEBSOCKET_HEADER_MAX];
    size_t header_size;
    bool in_content, in_message;
    uint64_t content_size, content_read;
    uint8_t control[WEBSOCKET_CONTROL_MAX];
} websocket_decoder_t;

/*  Decodes the next bytes in place. Returns how many bytes of the stream are now at the start of data.
    Bytes after a close frame or after a violation of the protocol are ignored. */
size_t websocket_decode (websocket_decoder_t *self, uint8_t *data, size_t size);
