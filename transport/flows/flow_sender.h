/*  flow_sender - decides which flow sends which piece

    The flow that is least full takes the next piece: first those whose flow is lost or late, then
    the oldest one that it would deliver much sooner than the flow that has it, then a new one. So
    idle flows shorten the end of a burst. A slow link that is full uses few flows. Flows are named by their slots here. Pure.
*/
#pragma once

#include "transport/flows/backlog.h"
#include "transport/flows/flow_load.h"

/*  Returns false if the flow cannot take the piece now. Must not change the sender. */
typedef bool (piece_send_fn) (void *owner, size_t slot, piece_t *piece);

/*  Set the first group of members, and the rest to zero. */
typedef struct {
    bool far;
    uint64_t window;       /* bytes that all flows together may hold */
    int64_t round_trip_us; /* with the queues of the network, but not those of the flows */
    int64_t base_us;       /* the shortest one; 0: none was measured */
    piece_send_fn *send;
    void *owner;

    flow_backlog_t backlog;
    flow_load_t flows[FLOWS_MAX];
    size_t open;              /* flows */
    uint64_t flow_window_max; /* bytes */
    bool reviews;        /* slow pieces are looked for before the next new one: once in each step */
    uint64_t in_flight;  /* bytes on all flows */
    uint64_t allowance;  /* bytes that may be repeated only to save time */
    uint64_t repeated;   /* bytes, for any reason, since the start */
    int64_t patience_us; /* the longest silence from which a flow has recovered lately */
    unsigned fullness;   /* probes that have met a queue, minus later ones without */
    double rate;         /* bytes a second, of all flows */
    uint64_t measured;   /* bytes that had arrived at the last step */
} flow_sender_t;

void flow_sender_open (flow_sender_t *self, size_t slot, int64_t now_us);
/*  Other flows will send the pieces of this one. */
void flow_sender_close (flow_sender_t *self, size_t slot);
/*  Notes how many pieces have arrived on a flow. Returns -1 if it has not sent that many. */
int flow_sender_acknowledge (flow_sender_t *self, size_t slot, uint64_t pieces, int64_t now_us);
/*  Takes the time for which a probe has waited in the network. */
void flow_sender_note_queue (flow_sender_t *self, int64_t us);
/*  Finds flows that are late. */
void flow_sender_step (flow_sender_t *self, int64_t now_us, int64_t elapsed_us);
/*  Sends as much as the flows may hold. */
void flow_sender_flush (flow_sender_t *self, int64_t now_us);
/*  Returns whether a further flow has carried nothing for so long that it should be closed. */
bool flow_sender_is_dead (const flow_sender_t *self, size_t slot, int64_t now_us);
void flow_sender_free (flow_sender_t *self);
