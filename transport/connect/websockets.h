/*  websockets - the actor that carries byte streams in WebSockets inside TLS

    For each WebSocket it has a pair of local sockets. What is written to the other end of the pair
    goes to the peer in binary frames, and the content of the peer's frames can be read there. If either
    side ends, the actor passes on what is left and ends the other one. On a master the door has the local
    end, so its budgets also limit WebSockets.

    The actor is a child of the one that opens the first WebSocket, on a thread of its own. For each
    WebSocket it holds 16 KiB in each direction. A peer has 10 s to take the last bytes, and only 64
    connections may wait for that.

    Each side sends a ping every 20 s, because proxies close a silent WebSocket: nginx after 60 s. It
    does not wait for the pong, which can be behind data that the local end has not read.
*/
#pragma once

#include "runtime/behaviour.h"

#include <gnutls/gnutls.h>

enum { WEBSOCKETS_CLOSING_MS = 10000, WEBSOCKETS_CLOSING_MAX = 64, WEBSOCKETS_PING_MS = 20000 };

/*  Part of the parent's state. */
typedef struct {
    bool serves;       /* this is the side of the server */
    uint64_t instance; /* of the child; 0: it has not started */
} websockets_t;

/*  Takes over a connection whose upgrade is complete, also if it fails. Returns the local end as a handover (handover.h), or NULL. */
payload_t *websockets_open (websockets_t *self, context_t *ctx, int fd, gnutls_session_t tls,
                            nexus_error_t *error);
/*  Does the same for a plain connection to a node that has the same key. Both sides begin TLS with that key,
    and send frames without an upgrade. */
payload_t *websockets_secure (websockets_t *self, context_t *ctx, int fd, const record_key_t *key,
                              nexus_error_t *error);
