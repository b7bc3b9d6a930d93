/*  log_relay - a master passes a worker's copies of output on to other masters

    So the output crosses the worker's uplink once. The worker names the masters, and learns from the
    reply which of them have stored it (log_copies in actors/protocol/messages/cluster.h).
*/
#pragma once

#include "actors/executor/logs/log_copies.h"

typedef struct {
    message_t *request;
    uint64_t correlations[LOG_COPIES_MASTERS]; /* for the masters of the request; 0: none is open */
    uint64_t stored;                           /* the value of the reply */
} log_relayed_t;

/*  All zero at the start. */
typedef struct {
    ARRAY (record_key_t) masters; /* that are connected */
    ARRAY (log_relayed_t) open;
} log_relay_t;

void log_relay_take_peer (log_relay_t *self, const peer_event_t *event);
/*  Passes on a log_copies that this master has stored, and replies to it, now or later. */
void log_relay_pass (log_relay_t *self, context_t *ctx, const message_t *message);
/*  Returns false if the reply is not for the relay. */
bool log_relay_take_reply (log_relay_t *self, context_t *ctx, const message_t *reply);
void log_relay_free (log_relay_t *self);
