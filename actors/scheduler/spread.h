/*  spread - moves the aggregators of an elastic job to the workers that have joined it

    One copy moves at a time, and only while all copies are ready. The other copy of its part serves
    meanwhile, and sends it the state. The new worker has room (host_memory.h), needs no more tunnels than the
    old one, and has run a rank of the job for SPREAD_SETTLE_MS.

    1. A first copy, which the ranks use, moves to a worker with at least two first copies fewer. Its site must
       be among the best ones (host_sites.h).
    2. Else a second copy moves to the site of its first copy, or to a worker with at least two copies fewer.
       It does not leave that site.

    Each move lowers the first of three numbers that it changes: the sum of the squares of the workers' first
    copies, the parts with copies at two sites, and the sum of the squares of all copies. So the moves end.

    Pure.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

enum {
    SPREAD_SETTLE_MS = 60000, /* by then, the rates of a new site are measured */
    SPREAD_PAUSE_MS = 20000,  /* from the beginning of a move to that of the next one */
    SPREAD_COPY_MAX_S = 600   /* a part has one copy during a move, so a slower one is not made */
};

/*  Returns true, with an aggregator and its new worker, if one should move now. Takes its memory off that
    worker. Lowers *next_ms to the time when another plan may find a move. */
bool spread_choose (cluster_state_t *cluster, const cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, arena_t *arena, place_t *ret_move);
