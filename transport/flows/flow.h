/*  flow - what two lanes tell each other about the flows of a connection

    A flow is one of several CurveZMQ connections that together act as one (flows.h). Flow 0 is the
    first connection, which had the hello. These records belong to the link itself.
*/
#pragma once

#include "runtime/buffer.h"
#include "runtime/message.h"

enum {
    FLOWS_MAX = 64,      /* of one connection, with the first one */
    FLOW_UNIT = 16 << 10 /* a piece begins at a multiple of this */
};

/* clang-format off */

/*  The first frame of a further flow, in both directions. */
#define FLOW_OPEN(F) \
    F (UINT, connection, _, .doc = "The number flows in the hellos of the first connection.") \
    F (UINT, flow, _, .doc = "Its number. It replaces a flow with a lower number and the same remainder modulo 64.") \
    F (KEY, tls_key, _, .since = 3, .flags = RECORD_SECRET, .doc = "The flow continues in TLS with this key, if the answer repeats it; zero: it does not.")
RECORD_DECLARE (flow_open, FLOW_OPEN)

/*  The bytes of a frame are its head (the messages), and then its payload. Those of the head follow
    this record; those of the payload are the second part of the ZeroMQ message. */
#define FLOW_PIECE(F) \
    F (UINT, position, _, .unit = "bytes", .doc = "Of the frame: the cost of all frames before it.") \
    F (UINT, head_size, _, .max = 1073741824, .unit = "bytes", .doc = "Of the frame's messages.") \
    F (BOOL, has_payload, _, .doc = "The frame has a payload, which may be empty.") \
    F (UINT, payload_size, _, .max = 1073741824, .unit = "bytes", .doc = "Of that payload.") \
    F (UINT, offset, _, .max = 1073741824, .unit = "bytes", .doc = "Of the piece in the frame: a multiple of 16,384.") \
    F (UINT, received, _, .doc = "How many pieces the sender has received on this flow.") \
    F (UINT, tls_flow, _, .since = 3, .doc = "The piece belongs to this TLS flow, which has its bytes of the payload; 0: to this flow.") \
    F (UINT, tls_size, _, .since = 3, .max = 16777216, .unit = "bytes", .doc = "How many these are.")
RECORD_DECLARE (flow_piece, FLOW_PIECE)

#define FLOW_PROGRESS(F) \
    F (UINT, flow, _, .doc = "The number of the flow.") \
    F (UINT, received, _, .doc = "How many pieces the sender has received on it.")
RECORD_DECLARE (flow_progress, FLOW_PROGRESS)

/*  Always on flow 0. */
#define FLOW_ACK(F) \
    F (RECORDS, flows, flow_progress, .max = 64, .doc = "The flows on which more has arrived.") \
    F (UINT, wanted, _, .max = 64, .doc = "How many flows the sender wants, with the first one.") \
    F (UINT, probe, _, .doc = "The receiver must return this number at once, as echo; 0: none.") \
    F (UINT, echo, _, .doc = "The last probe; 0: none.") \
    F (UINT, clock_us, _, .since = 5, .max = 1e15, .unit = "us", .doc = "With an echo: the sender's clock, from any origin; 0: not said.")
RECORD_DECLARE (flow_ack, FLOW_ACK)

/* clang-format on */

/*  A piece with its bytes, which are borrowed. */
typedef struct {
    flow_piece_t header;
    record_bytes_t head;    /* the bytes that it has of the frame's head ... */
    record_bytes_t payload; /* ... and of its payload */
    payload_t *owner; /* of the latter; retain it to keep them. May be NULL if they are none. */
} piece_t;

static inline size_t flow_slot (uint64_t flow)
{
    return (size_t)(flow % FLOWS_MAX);
}

/*  Appends the first part of the ZeroMQ message of a piece. */
void piece_write (buffer_t *out, const piece_t *piece);
/*  Reads a piece from received bytes: the two parts of a ZeroMQ message. second may be NULL. Returns
    -1 if they are no piece, or do not fit into the frame that they name. */
int piece_read (const uint8_t *data, size_t size, payload_t *second, piece_t *ret_piece);
/*  Reads only header and head, and does not check whether they fit. */
int piece_read_first (const uint8_t *data, size_t size, piece_t *ret_piece);
