/*  pace_load - finds out which connections are slow, and what they can carry together

    All flows to a peer count as one connection here.

    A connection is slow if it has waited for the network, unless TCP has seen it deliver more than
    1 Gbit/s. But a router may let a burst pass at any speed. So it is also slow if it has waited
    without a pause for some steps.

    The rate of slow connections is what has arrived, divided by the time for which it was on its
    way, over at least half a second of waiting. The two highest of the last estimates count, so
    the rate follows a link that has become slower after three seconds of waiting. It also rises if
    large amounts pass more quickly, many times and without waiting, or if a single step carries a MiB at
    twice the rate.

        pace_load_add (&load, &speed, &sample);     for each connection with tensors
        pace_load_step (&load);                     every PACE_STEP_MS

    Pure: no I/O, no clock. Rates are in bytes a second.
*/
#pragma once

#include "transport/pace/pacer.h"

/*  Of one connection. All zero at the start. */
typedef struct {
    bool slow;
    bool proven;    /* it has waited without a pause, and has not been fast since */
    unsigned waits; /* such steps in a row */
    double peak;    /* the highest delivery rate lately */
} pace_speed_t;

typedef struct {
    double bytes;
    double seconds; /* for which they were on their way */
    unsigned steps;
} pace_span_t;

enum { PACE_ESTIMATES = 6 };

/*  All zero at the start. */
typedef struct {
    double carries;      /* 0: not known */
    double estimates[PACE_ESTIMATES]; /* newest first */
    unsigned age_steps;               /* of the newest one */
    pace_span_t step;    /* the current one */
    bool limited;        /* in it, a slow connection waits for the network */
    pace_span_t waiting; /* such steps, since the last estimate */
    pace_span_t passing; /* other steps with much data, since the last such step */
} pace_load_t;

/*  Adds the sample of a flow to that of its connection, which begins as zero. */
void pace_load_merge (pace_sample_t *sum, const pace_sample_t *flow);
void pace_load_add (pace_load_t *self, pace_speed_t *speed, const pace_sample_t *sample);
/*  Returns what a sample shows of the rate: only the bursts and the limited bytes. Call it after
    pace_load_add. */
byte_counts_t pace_load_rates (const pace_speed_t *speed, const pace_sample_t *sample);
/*  Ends a step. Returns the bytes that slow connections have carried in it. */
double pace_load_step (pace_load_t *self);
