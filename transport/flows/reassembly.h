/*  reassembly - joins pieces to frames, and puts the frames in order

    A frame is named by its position: the cost of all frames before it on the connection, as credit
    counts it. Frames may not overlap, and must begin within the window. So this holds at most the
    window and one frame, whatever the peer sends. The payload of a frame that comes in one piece is
    not copied. Pure.
*/
#pragma once

#include "runtime/array.h"
#include "transport/flows/flow.h"

typedef struct {
    uint64_t window;     /* bytes */
    uint64_t frame_max;  /* bytes */
    uint64_t frame_cost; /* of each frame, besides its size; more than 0 */
} flow_limits_t;

typedef struct {
    uint64_t position;
    uint8_t *head;
    size_t head_size;
    payload_t *payload; /* or NULL */
} whole_frame_t;

/*  Set limits, and the rest to zero. */
typedef struct {
    flow_limits_t limits;
    ARRAY (struct partial_frame *) frames; /* by position */
    uint64_t bytes;                        /* of these frames */
} reassembly_t;

/*  Stores a piece that piece_read has checked. next is the position of the next frame to deliver.
    A piece that has arrived before is ignored. Returns -1 if the peer has broken the rules. */
int reassembly_add (reassembly_t *self, const piece_t *piece, uint64_t next);
/*  Takes out the frame at this position, if it is complete. Release it with whole_frame_free. */
bool reassembly_take (reassembly_t *self, uint64_t next, whole_frame_t *ret_frame);
void reassembly_free (reassembly_t *self);

void whole_frame_free (whole_frame_t *frame);
