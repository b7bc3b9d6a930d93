/*  link_intake - lets the frames of a connection wait while the actors are behind

    A decoded message takes many times its size on the wire. So the link decodes the messages of a peer
    only while not too many of them wait for their actors (runtime/backlog.h). Further
    frames wait here, and give no credit. The sender then stops when its window is full. So no message
    is dropped, and the sender is as fast as the receiver.

    The owner limits the frames: it ends a connection whose peer sends without credit. No clock and no
    I/O; for one thread.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/backlog.h"
#include "transport/link/link_frame.h"

enum {
    LINK_BACKLOG_BYTES = 32 << 20, /* of a control connection */
    LANE_BACKLOG_BYTES = 192 << 20 /* of all peers of a lane; less than a mailbox takes */
};

typedef struct {
    link_frame_t rest; /* the messages that are not delivered yet */
    payload_t *bulk;   /* of the last message; or NULL */
    uint64_t cost;     /* of the whole frame */
    bool overtakes;    /* it never waits */
} link_intake_frame_t;

typedef struct {
    link_intake_frame_t frame; /* with a reference to its payload */
    uint8_t *bytes;            /* the memory of frame.rest */
} link_intake_item_t;

/*  All zero: no frame waits. */
typedef struct {
    ARRAY (link_intake_item_t) items;
    uint64_t cost; /* of these */
} link_intake_t;

typedef struct {
    const backlog_t *backlog;
    size_t backlog_max; /* bytes; further messages wait */
    /*  Delivers the next message of rest, and advances rest. It must not change the intake. */
    void (*deliver) (void *context, link_frame_t *rest, payload_t *bulk);
    void *context;
} link_intake_sink_t;

/*  Delivers the messages of a new frame as far as possible, and keeps a copy of the others. */
void link_intake_add (link_intake_t *self, const link_intake_sink_t *sink,
                      link_intake_frame_t frame);
/*  Delivers waiting messages as far as possible. */
void link_intake_resume (link_intake_t *self, const link_intake_sink_t *sink);
/*  Returns the cost that the peer may be told. received is the cost of all its frames. */
uint64_t link_intake_credit (const link_intake_t *self, uint64_t received);
/*  Drops all frames, and frees the memory. */
void link_intake_clear (link_intake_t *self);
