/*  tls_stream - the TLS connection of a client, without waiting

    TLS starts with the first byte from the client, so a silent connection uses only a descriptor
    and little memory. Each function returns what must happen before the next call.
*/
#pragma once

#include "actors/gateway/tls/tls_identity.h"

typedef enum {
    TLS_DONE,
    TLS_READS,  /* call again when the descriptor is readable */
    TLS_WRITES, /* call again when it is writable */
    TLS_OVER    /* the connection has ended */
} tls_next_t;

enum { TLS_RECORD_BYTES_MAX = 16384 };

typedef struct {
    int fd;                   /* non-blocking */
    gnutls_session_t session; /* NULL: nothing was received yet */
} tls_stream_t;

/*  Frees the session and closes the descriptor. */
void tls_stream_free (tls_stream_t *self);

/*  Call it until it returns TLS_DONE, before anything else. protocol: as for
    tls_identity_accept. */
tls_next_t tls_stream_handshake (tls_stream_t *self, const tls_identity_t *identity,
                                 const char *protocol);

/*  Receive or send up to size bytes. With TLS_DONE, *ret_size is how many; at least 1. */
tls_next_t tls_stream_receive (tls_stream_t *self, void *data, size_t size, size_t *ret_size);
tls_next_t tls_stream_send (tls_stream_t *self, const void *data, size_t size, size_t *ret_size);

/*  While a stream is corked, the kernel sends only full segments, not one for each record. */
void tls_stream_cork (const tls_stream_t *self, bool corked);

/*  Tells the client that nothing more will be sent. */
void tls_stream_end (tls_stream_t *self);
