/*  liveness - how long a worker may send nothing before it is lost

    A worker sends a report at least once an interval. It may stay silent for several intervals,
    plus several times its recent delay: the longer of its round trip and of how late its reports
    came. So a worker on a slow or busy link gets the time that it needs. A long delay counts at
    once and fades slowly.

    Pure: callers pass the time. Whatever a worker reports as its interval or its round trips, the
    limit stays within the configured bounds.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    LIVENESS_INTERVALS = 4, /* a limit is that many intervals ... */
    LIVENESS_DELAYS = 4,    /* ... and that many delays */
    LIVENESS_FADE = 64,     /* each report reduces the delay by 1/64 */
    /*  A broken connection is back within that many round trips and that time. */
    LIVENESS_REDIAL_TRIPS = 6,
    LIVENESS_REDIAL_MS = 500
};

/*  Configured bounds of the limit. */
typedef struct {
    int64_t min_ms, max_ms;
} liveness_bounds_t;

/*  All zero: nothing has come from the worker yet. */
typedef struct {
    int64_t last_contact_ns; /* of its last report; 0: none */
    int64_t broken_ns;       /* when its connection broke, if nothing has come since; 0: it is up */
    int64_t interval_ns;     /* between its reports, as it says */
    int64_t trip_ns;         /* last round trip; 0: not measured */
    int64_t delay_ns;        /* the longest recent delay, fading */
    int64_t pause_ns;        /* of silence that its last report has announced; 0: none */
} liveness_t;

/*  Records a report. trip_ns is 0 if the report shows no round trip. */
void liveness_record_report (liveness_t *self, int64_t now_ns, int64_t interval_ns, int64_t trip_ns,
                             const liveness_bounds_t *bounds);
/*  Records that the next report comes from a new process of the worker: the time without one says
    nothing about the link. */
void liveness_record_restart (liveness_t *self);
/*  Records that the last report has announced a silence of at most this length. */
void liveness_record_pause (liveness_t *self, int64_t pause_ns);
/*  Records that the worker's connection is up again, or broke. */
void liveness_record_connection (liveness_t *self, int64_t now_ns, bool up);

/*  Returns the shortest interval for the workers of a cluster of this size, in ms; 0: any. */
int64_t liveness_interval_ms (size_t workers, const liveness_bounds_t *bounds);
/*  Returns after how long without a report the worker is lost, in ns. */
int64_t liveness_limit_ns (const liveness_t *self, const liveness_bounds_t *bounds);
/*  Returns true if the worker has been silent for longer than its limit. Time before since_ns does
    not count: the listener may have been at fault. */
bool liveness_is_lost (const liveness_t *self, int64_t now_ns, int64_t since_ns,
                       const liveness_bounds_t *bounds);
/*  Returns true if the worker has been silent for longer than usual: it may have stopped at the
    same moment as one that liveness_is_lost names. */
bool liveness_is_late (const liveness_t *self, int64_t now_ns, int64_t since_ns,
                       const liveness_bounds_t *bounds);
