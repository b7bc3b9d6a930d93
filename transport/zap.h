/*  zap - decides which peers may finish a CURVE handshake (ZeroMQ RFC 27)

    An I/O actor, one for each node. It binds inproc://zeromq.zap.01 in the node's own libzmq
    context and answers libzmq's request for each handshake from the keyring. A known key gets
    status 200 and a User-Id, which libzmq then attaches to every message of that connection: the
    hex digits of the node's ID, followed by those of the key if that is another one. An unknown,
    retired or expired key, or a mechanism other than CURVE, gets 400. An address that sends too many
    requests gets 300 (try again later). In the domain "lane", a known node is counted by itself
    instead.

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
    bool reports;       /* this node is a master: it reports unknown keys (refusal.h) */
} zap_config_t;

typedef struct {
    record_key_t node, credential;
} zap_user_t;

/*  Reads a User-Id. Returns -1 if it is malformed. */
int zap_read_user (const char *text, zap_user_t *ret_user);

/*  Takes a zap_config_t as arguments. Accepts no messages. */
extern const behaviour_t zap_behaviour;
