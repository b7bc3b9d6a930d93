/*  backlog - the frames that a sender keeps until all their pieces have arrived

    Pieces are cut from the frames in order, when a flow is free for them, and are numbered from 1.
    A piece that is sent again keeps its borders. Pure.
*/
#pragma once

#include "runtime/array.h"
#include "transport/flows/flow.h"

typedef struct kept_frame kept_frame_t;

typedef struct {
    kept_frame_t *frame; /* NULL: the piece has arrived */
    size_t offset, size;
    unsigned carriers; /* flows that hold it, and are trusted to deliver it */
} open_piece_t;

/*  All zero: empty. */
typedef struct {
    kept_frame_t *first, *last;
    kept_frame_t *uncut;         /* the first frame that has bytes in no piece */
    ARRAY (open_piece_t) pieces; /* from the oldest one that has not arrived */
    uint64_t forgotten;          /* pieces before these */
    size_t orphans;              /* pieces without a carrier */
    uint64_t bytes;              /* that have not arrived */
    uint64_t arrived;            /* bytes, since the start */
} flow_backlog_t;

/*  Adds a frame. Copies the head, and retains the payload, which may be NULL. */
void flow_backlog_add (flow_backlog_t *self, uint64_t position, const record_bytes_t *head,
                  payload_t *payload);
/*  Cuts the next piece, of about that many bytes: a multiple of FLOW_UNIT. It has no carrier yet.
    Returns its number; 0 if nothing is left. */
uint64_t backlog_cut (flow_backlog_t *self, size_t size);
/*  Returns the oldest piece without a carrier, or 0. */
uint64_t backlog_find_orphan (const flow_backlog_t *self);
/*  Returns the piece with this number, or NULL if it has arrived. Valid until the next change. */
const open_piece_t *backlog_find (const flow_backlog_t *self, uint64_t number);
/*  Returns the bytes of a piece that has not arrived. */
piece_t flow_backlog_bytes (const flow_backlog_t *self, uint64_t number);

/*  These do nothing for a piece that has arrived. */
void backlog_add_carrier (flow_backlog_t *self, uint64_t number);
void backlog_remove_carrier (flow_backlog_t *self, uint64_t number);
void backlog_confirm (flow_backlog_t *self, uint64_t number);

/*  Calls visit with each frame that has not arrived completely, as one piece, until it returns
    false. */
void backlog_each_frame (const flow_backlog_t *self, bool (*visit) (void *context, piece_t *piece),
                         void *context);
void backlog_free (flow_backlog_t *self);
