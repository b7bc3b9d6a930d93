/*  flow_load - what is on its way on one flow, and how much more it may take

    Buffers of libzmq, of the kernel and of tunnels accept megabytes at once, however slow the flow
    is. So only the peer's acknowledgements count: a flow may hold what it carries within the
    horizon, which is about two round trips. That keeps its TCP busy, also while it repairs a loss. Pure.
*/
#pragma once

#include "runtime/array.h"
#include "transport/flows/flow.h"

/*  One transmission of a piece. */
typedef struct {
    uint64_t piece; /* its serial number */
    size_t size;
    int64_t sent_us;
    bool trusted; /* the flow has not been late since then */
} flight_t;

/*  All zero: closed. */
typedef struct {
    bool open;
    bool preferred; /* while it works, the first flow gets no pieces */
    bool blocked; /* its socket has refused a piece; until the next step */
    bool late;    /* nothing has arrived for so long that other flows must send its pieces */
    ARRAY (flight_t) flights; /* in the order of sending */
    uint64_t bytes;           /* of them */
    uint64_t acknowledged;    /* pieces, since it opened */
    double carried, busy_us;  /* bytes and their time; the past fades */
    int64_t measured_us;
    int64_t moved_us;    /* when bytes arrived last, or the flow began to wait for them */
    int64_t expected_us; /* how long the next piece should take from then */
} flow_load_t;

flow_load_t flow_load_make (int64_t now_us, int64_t horizon_us);
/*  Brings the rate up to date. Call it before each change, and now and then. */
void flow_load_measure (flow_load_t *self, int64_t now_us, int64_t horizon_us);
void flow_load_push (flow_load_t *self, const flight_t *flight, int64_t now_us);
/*  Removes the oldest flight, which has arrived. */
flight_t flow_load_pop (flow_load_t *self, int64_t now_us);

/*  Returns how many bytes it may hold. */
uint64_t flow_load_window (const flow_load_t *self, int64_t horizon_us);
/*  Returns how long it takes to carry that many bytes. */
int64_t flow_load_duration_us (const flow_load_t *self, uint64_t bytes);
/*  Returns for how long it has waited for a piece to arrive; 0 if it holds none. */
int64_t flow_load_silence_us (const flow_load_t *self, int64_t now_us);
