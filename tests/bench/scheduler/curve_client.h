/*  curve_client - the connecting end of a CurveZMQ connection (RFC 23, RFC 26), on a plain socket

    With thousands of sockets, libzmq needs more processor time than the master that it talks to. This
    needs one system call for a frame. It is only for benchmarks: each fault ends the program, and it
    does not check the order of nonces.
*/
#pragma once

#include "runtime/buffer.h"
#include "transport/identity.h"

#include <netinet/in.h>
#include <sodium.h>

typedef struct {
    int fd;
    bool greeted, ready;
    const keypair_t *key;
    record_key_t server;
    keypair_t transient;
    uint8_t shared[crypto_box_BEFORENMBYTES];
    uint64_t nonce;
    buffer_t input;
} curve_client_t;

/*  data is NULL once, when the handshake is complete. */
typedef void (curve_frame_fn) (void *owner, const uint8_t *data, size_t size);

/*  Ends the program with this message. */
_Noreturn void bench_fail (const char *what, const char *why);

/*  Connects as a DEALER, and begins the handshake. key is borrowed. */
void curve_client_open (curve_client_t *self, const struct sockaddr_in *from,
                        const struct sockaddr_in *to, const record_key_t *server,
                        const keypair_t *key);
void curve_client_send (curve_client_t *self, const void *data, size_t size);
void curve_client_ping (curve_client_t *self);
/*  Reads once from the socket, and calls take for each complete frame. Answers pings. */
void curve_client_read (curve_client_t *self, curve_frame_fn *take, void *owner);
