/*  step_meter - measures the steps of a rank, and the time that its program spends otherwise

    A measurement covers the last five minutes, so that it has several exchanges also on a slow link.
    It begins and ends with a step, so long steps count whole. If the next step is overdue, it ends
    now. A change of the group begins a new measurement, because the old one describes other ranks.
    So does the first pause after that change, in which the rank has waited for a restarted one.
    The old measurement goes on until the new one is long enough, so a rank that has trained always
    has figures.

    No I/O, no clock.
*/
#pragma once

#include "actors/protocol/messages/step_figures.h"

enum { STEP_MARKS = 60 };

/*  The counters of a rank at one moment. Times are sums since its start. */
typedef struct {
    int64_t now_ns;
    uint64_t epoch; /* of the group */
    uint64_t steps;
    uint64_t done, total;   /* as in step_figures */
    int64_t between_ns;     /* the program has said that it is between steps */
    int64_t exchange_ns;    /* it has said that it is in an exchange */
    int64_t skipping_ns;    /* it has said that it skips the steps of other ranks */
    int64_t blocked_ns;     /* it has waited for calls */
    int64_t coordinator_ns; /* it has waited for the coordinator of an elastic job */
    int64_t answered_ns;    /* its chunks have taken so long */
    int64_t waited_ns;      /* of that, they have waited for other ranks */
} step_mark_t;

/*  All zero at first. */
typedef struct {
    step_mark_t marks[STEP_MARKS]; /* some seconds apart, oldest first */
    size_t count;
    step_mark_t end;    /* of the measurement */
    uint64_t epoch;     /* at the last tick */
    uint64_t steps;     /* the same */
    int64_t stepped_ns; /* the last tick with a new step */
    int64_t gap_ns;     /* between the last two such ticks; 0: not known */
    int64_t settled_ns; /* a pause that begins earlier is due to a change of the group */
    bool begins_anew;   /* with the next step */
    int64_t begun_ns;   /* the newest measurement; older marks go when it is long enough */
} step_meter_t;

/*  Takes the counters. Call it several times a second. */
void step_meter_tick (step_meter_t *self, const step_mark_t *now);
step_figures_t step_meter_read (const step_meter_t *self);
