/*  flows - lets several connections to a peer act as one

    One TCP connection is slow over a long path with losses, and libzmq encrypts it on one thread.
    So the frames of a connection may travel as pieces on several flows. They still arrive in order
    and once, also if flows stall or end. Only the first flow must last: it is the connection.

        if (flows_takes (flows, size))
            flows_send (flows, position, &head, payload, now_us);
        else
            ... send it on the first flow, as a plain frame ...
        flows_flush (flows, now_us);

        flows_receive (flows, slot, &piece, received, now_us);    or deliver a plain frame
        while (flows_take (flows, received, &frame))
            ... deliver it, and add its cost to received ...

    A plain frame has no position, and costs nothing extra. It is sent only when all pieces have
    arrived, so it is always the next one.

    This is one end of a connection, for both directions. It is pure: the owner has the sockets, the
    clock and the credit, and opens as many flows as flows_wanted says. The parts are flow_sender.h,
    reassembly.h and flow_count.h.
*/
#pragma once

#include "transport/flows/flow_sender.h"
#include "transport/flows/reassembly.h"

enum {
    FLOWS_STEP_MS = 20,
    FLOWS_FAR_BYTES = 4 << 10,   /* a smaller frame does not begin to use flows ... */
    FLOWS_NEAR_BYTES = 64 << 10, /* ... nor such a one on a near path */
};

typedef struct flows flows_t;

typedef struct {
    bool far;
    flow_limits_t limits;  /* for what this end receives */
    uint64_t window;       /* bytes that may be in flight to the peer */
    int64_t round_trip_us; /* a first estimate */
    size_t remembered;     /* flows_learned of an earlier connection, or 0 */
    /*  These return false if the socket takes nothing now. They must not call this module. */
    piece_send_fn *send_piece;
    bool (*send_ack) (void *owner, const flow_ack_t *ack); /* on the first flow */
    void *owner;
} flows_config_t;

typedef struct {
    size_t open;       /* flows */
    uint64_t backlog;  /* bytes that have not arrived at the peer */
    bool waits;        /* no flow has taken some of them yet */
    uint64_t arrived;  /* bytes, at the peer, since the start */
    uint64_t repeated; /* bytes that were sent again, since the start */
    uint64_t held;     /* bytes of received frames that are incomplete, or wait for others */
} flows_status_t;

/*  The first flow is open from the start. */
flows_t *flows_new (const flows_config_t *config, int64_t now_us);
void flows_destroy (flows_t **self_p);

/*  Returns whether a further flow may have this number: it is higher than all before in its slot. */
bool flows_may_open (const flows_t *self, uint64_t flow);
/*  Adds such a flow. Its slot must be free. */
void flows_open (flows_t *self, uint64_t flow, int64_t now_us);
/*  Says that an open flow is much cheaper than the first one. The owner must notice its end. */
void flows_prefer (flows_t *self, size_t slot);
/*  Removes a further flow. Others send again what it held. */
void flows_close (flows_t *self, size_t slot);
/*  Returns whether a flow has waited for a piece for so long that the owner should look at its socket. */
bool flows_is_quiet (const flows_t *self, size_t slot, int64_t now_us);
/*  Says that bytes of a flow have arrived, although no whole piece. It is not silent then. */
void flows_note_advance (flows_t *self, size_t slot, int64_t now_us);
/*  Returns whether the owner should close a flow, because it carries nothing. */
bool flows_is_dead (const flows_t *self, size_t slot, int64_t now_us);
/*  Returns how many flows either end wants over a distance, with the first one. */
size_t flows_wanted (const flows_t *self);
/*  Returns how many this end wants when it has much to send; 0 before it has measured that. */
size_t flows_learned (const flows_t *self);
flows_status_t flows_status (const flows_t *self);
/*  Tells how long the last probe has waited on its way to a far peer. Returns false if no probe has
    returned since the last call. */
bool flows_take_queue (flows_t *self, int64_t *ret_us);

/*  Returns whether the next frame, of that size, must go to flows_send. */
bool flows_takes (const flows_t *self, size_t size);
/*  Queues a frame. Copies the head, and retains the payload until the frame has arrived. */
void flows_send (flows_t *self, uint64_t position, const record_bytes_t *head, payload_t *payload,
                 int64_t now_us);
/*  Sends pieces and acknowledgements. Call it after a batch of other calls. */
void flows_flush (flows_t *self, int64_t now_us);
/*  Handles deadlines, and flushes. Call it every FLOWS_STEP_MS. */
void flows_step (flows_t *self, int64_t now_us);
/*  Returns whether the peer has all frames, also the plain ones. position is that of the next frame.
    If that is not known, later flushes ask the peer. */
bool flows_confirm (flows_t *self, uint64_t position);
/*  Sends all that has not arrived on the first flow, which is about to close. Then only
    flows_destroy may follow. */
void flows_finish (flows_t *self);

/*  These return -1 if the peer has broken the rules; then the connection must end. next is the
    position of the next frame to deliver. */
int flows_receive (flows_t *self, size_t slot, const piece_t *piece, uint64_t next, int64_t now_us);
int flows_receive_ack (flows_t *self, const flow_ack_t *ack, int64_t now_us);
/*  Takes out the frame at this position, if it is complete. Release it with whole_frame_free. */
bool flows_take (flows_t *self, uint64_t next, whole_frame_t *ret_frame);
