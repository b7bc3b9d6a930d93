/*  tls_flow - carries the bytes of payloads in TLS 1.3, on a connection that libzmq has opened

    libzmq cannot hand over a connection. So both ends copy its descriptor, and wait until libzmq has closed its
    own. At the caller that follows from zmq_close. The caller then announces a frame above ZMQ_MAXMSGSIZE, for
    which the other libzmq drops the connection. Then that end begins TLS.

    The stream has no framing. The receiver learns the sizes over CurveZMQ, and says where the bytes must go.

    A pool has the threads that encrypt, as libzmq has for other flows. Only one thread may call these functions.
*/
#pragma once

#include "runtime/message.h"

typedef struct tls_pool tls_pool_t;
typedef struct tls_flow tls_flow_t;

typedef enum { TLS_FLOW_OPENING, TLS_FLOW_OPEN, TLS_FLOW_ENDED } tls_flow_state_t;

typedef struct {
    uint8_t *data;
    size_t size;
    payload_t *owner; /* of the data; may be NULL if there is none */
    payload_t *label; /* for the caller; or NULL */
} tls_transfer_t;

#define TLS_FLOWS_VARIABLE "NEXUS_TLS_FLOWS"

/*  The variable has no other purpose, so any value but a plain yes means off. */
bool tls_flows_are_turned_off (void);
/*  Returns whether they are not turned off, and the processor has AES. */
bool tls_flows_are_enabled (void);

/*  Its threads start with the flows. Returns NULL if the process has no descriptor. */
tls_pool_t *tls_pool_new (size_t threads);
/*  Destroy its flows first. Accepts NULL. */
void tls_pool_destroy (tls_pool_t **self_p);
/*  Returns an eventfd that counts up when a flow has another state, or has received a transfer. */
int tls_pool_fd (const tls_pool_t *self);

/*  zmq_fd stays libzmq's. Returns NULL if the process has no descriptor or thread. */
tls_flow_t *tls_flow_new (tls_pool_t *pool, int zmq_fd, const record_key_t *key, bool is_caller);
/*  Its thread releases the transfers soon afterwards. Accepts NULL. */
void tls_flow_destroy (tls_flow_t **self_p);
int tls_flow_fd (const tls_flow_t *self);
tls_flow_state_t tls_flow_state (const tls_flow_t *self);

/*  Both take over the payloads of the transfer. */
void tls_flow_send (tls_flow_t *self, tls_transfer_t transfer);
void tls_flow_expect (tls_flow_t *self, tls_transfer_t transfer);
/*  Returns the oldest expected transfer, if all its bytes are there. */
bool tls_flow_take (tls_flow_t *self, tls_transfer_t *ret_transfer);
void tls_transfer_release (tls_transfer_t *self);
