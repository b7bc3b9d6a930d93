/*  zap - decides which peers may finish a CURVE handshake (ZeroMQ RFC 27)

    An I/O actor, one for each node. It binds inproc://zeromq.zap.01 in the node's own libzmq
    context and answers libzmq's request for each handshake from the keyring. A known key gets
    status 200, with the key's hex digits as User-Id, which libzmq then attaches to every message
    of that connection. An unknown or expired key, or a mechanism other than CURVE, gets 400. An
    address that sends too many requests gets 300 (try again later). In the domain "lane", a known
    key is counted by itself instead.

    Start it before any socket binds. If it ends, all new connections are rejected, because the
    links set ZMQ_ZAP_ENFORCE_DOMAIN. Replies always have the RFC's six frames. A malformed
    request is rejected, or dropped if a reply is impossible. All requests are counted in
    nexus_zap_requests_total{status}.
*/
#pragma once

#include "runtime/behaviour.h"
#include "transport/keyring.h"

typedef struct {
    keyring_t *keyring; /* borrowed */
    double rate_per_s;  /* average number of handshakes from one address; 0: 100 */
    double burst;       /* most handshakes from one address at once; 0: 1,000 */
} zap_config_t;

/*  Takes a zap_config_t as arguments. Accepts no messages. */
extern const behaviour_t zap_behaviour;
