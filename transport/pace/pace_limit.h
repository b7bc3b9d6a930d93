/*  pace_limit - finds the rate at which the queue in front of one bottleneck stays short

    There is no limit until the queue has been long for a whole second. What arrives then is the
    capacity of the bottleneck. The limit goes below it until the queue is short, returns to it, and
    then rises faster and faster until the queue grows again. The capacity falls only if less
    arrives than the limit allows, so the limit never follows its own effect downwards. If much
    more has arrived a short time ago, the limit returns to that quickly.

    TCP needs a queue of one round trip to fill a link, and we see those of both directions. So on a
    long path, a queue is long only after two round trips. But a shorter one still slows down the other
    direction, whose acknowledgements wait in it. So the limit then eases a little below the best rate.

    Bursts need a queue to fill a slow link: while they begin and end, a part of each divided limit is
    unused. So only a queue of more than PACE_QUEUE_US_MAX is drained then, and the limit ends with it.

    A queue that stays although we send less belongs to other senders, or is on the way back. It
    does not count for the next half minute.

    Pure: no I/O, no clock. Rates are in bytes a second.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum {
    PACE_STEP_MS = 100,
    PACE_STEPS = 10,            /* in a second */
    PACE_QUEUE_US = 40000,      /* a longer queue is drained; on a long path ... */
    PACE_QUEUE_US_MAX = 250000, /* ... up to this */
    PACE_SLOWEST = 8 << 10      /* no limit is lower */
};

/*  How long packets wait: the round trip minus its minimum. */
typedef struct {
    bool known;
    int64_t now_us;
    int64_t lowest_us; /* in the last second */
    int64_t base_us;   /* that minimum */
    bool of_bursts;
} pace_queue_t;

/*  What happened at the bottleneck in one step. */
typedef struct {
    pace_queue_t queue;
    double rate;   /* that arrived */
    bool busy;     /* much data was waiting or on its way */
    bool pressing; /* the limit held data back */
    bool clear;    /* data arrived, and it had met no queue */
} pace_step_t;

/*  All zero at the start. */
typedef struct {
    double limit;             /* 0: none */
    double capacity;          /* what the bottleneck carried with a long queue */
    double best;              /* the highest rate lately */
    double rates[PACE_STEPS]; /* of the last busy steps, newest first */
    unsigned busy;            /* a bit for each of the last steps */
    unsigned rises;           /* steps in which the limit rose, since the queue was last long */
    int64_t drain_until_ms;   /* 0: no queue is being drained */
    int64_t drain_from_us;    /* its greatest length */
    unsigned eased;           /* steps since a queue that is tolerated began */
    int64_t foreign_us;       /* the part of the queue that is not ours ... */
    int64_t foreign_until_ms; /* ... until then */
} pace_limit_t;

/*  Computes the next limit. Call it every PACE_STEP_MS. */
void pace_limit_step (pace_limit_t *self, const pace_step_t *step, int64_t now_ms);
/*  Returns what has arrived lately, without idle time. */
double pace_limit_rate (const pace_limit_t *self);
