/*  door_protocol - tells the protocol of a connection from its first bytes

        FF                            CurveZMQ: the first byte of the ZMTP greeting (RFC 23)
        "NXT1" and 32 bytes           an end of a tunnel, with its ticket
        a TLS ClientHello whose ALPN
        has h2 and no HTTP/1          gRPC
        anything else                 HTTPS, whose server rejects what is not TLS

    gRPC clients offer "h2", older ones of the C core also "grpc-exp". Browsers and curl offer
    "http/1.1" as well.
*/
#pragma once

#include <stddef.h>
#include <stdint.h>

typedef enum {
    DOOR_UNDECIDED, /* more bytes are needed */
    DOOR_LINK,
    DOOR_TUNNEL,
    DOOR_HTTPS,
    DOOR_GRPC,
    DOOR_PROTOCOLS
} door_protocol_t;

enum {
    DOOR_TUNNEL_HELLO_SIZE = 4 + 32,
    DOOR_PEEK_MAX = 5 + 16384 /* one TLS record; so many bytes always decide */
};

/*  Classifies the bytes that have arrived so far. More bytes never change a decision. */
door_protocol_t door_protocol_of (const uint8_t *data, size_t size);
