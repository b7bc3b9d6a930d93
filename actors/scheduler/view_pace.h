/*  view_pace - when a worker of a large elastic job gets a new assignment

    An assignment has a view of all ranks and workers of its job, and each rank that comes or goes changes
    it. So the leader's traffic would grow with the third power of the workers. But a worker without an
    aggregator needs little of that view at once: its own ranks, the aggregators, and the collectors of
    its site. A collector also needs the ranks of its site. It gets the rest after a pause that grows with the job.

    Pure functions. Times are in ms, of one clock.
*/
#pragma once

#include "actors/protocol/cluster.h"

/*  All zero: the worker has no assignment yet. */
typedef struct {
    uint64_t digest;   /* of the urgent part of the last assignment that it got */
    int64_t look_ms;   /* before then, the leader need not work out its assignment again */
    int64_t renews_ms; /* from then on, it gets any change */
} view_pace_t;

/*  Returns true if the worker can do without this assignment until renews_ms. Otherwise it counts as sent. */
bool view_pace_defers (view_pace_t *self, const assignment_t *assignment,
                       const record_key_t *worker, int64_t now_ms);
