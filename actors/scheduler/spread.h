/*  spread - moves the aggregators of a running job to better workers

    One copy moves at a time, and only while all copies are ready. The other copy of its part sends it the state.
    The new worker has room (host_memory.h). It has run a rank of the job for SPREAD_SETTLE_MS; or it has no rank,
    and has been active for SPREAD_STEADY_MS.

    First, copies leave slow uplinks (actors/protocol/rules/slow_link.h). A standby on a better link takes over at
    once, so no state crosses the slow one. Then the standbys on slow links move. The other rules choose only workers
    whose link is not clearly worse, and that need no more tunnels:

    1. A part changes from a site that serves more than its share (host_sites.h) to one that serves less, if the
       shares make an exchange HOST_SITES_GAIN times as fast. Any gain will do for a site without ranks that
       serves already. The standby moves there while the ranks go on as before, and then takes over.
    2. In an elastic job, a part also changes to a worker with ranks that serves at least two parts fewer: within
       its site, or towards the shares if these are not slower.
    3. Else a standby moves to the site of the copy in use. In an elastic job, it also moves to a worker with
       ranks and at least two copies fewer, unless it would leave that site, get a slower downlink, or cross a
       slow uplink.

    The shares do not depend on where the parts are. Each change lowers the first of five numbers that it affects:
    the lags of the copies on slow uplinks, the parts beyond the shares, the sum of the squares of the parts that the
    workers serve, the parts with copies at two sites, and the sum of the squares of all copies. So the moves end.

    A fixed job moves nothing if it names a codec that loses precision, or if a rank has pinned the aggregators. A
    rank does not encode what stays on its worker, so the bits would change.

    Pure.
*/
#pragma once

#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/cluster_state.h"

enum {
    SPREAD_SETTLE_MS = 60000, /* by then, the rates of a new site are measured */
    SPREAD_STEADY_MS = 20000, /* a worker that comes and goes more often gets nothing */
    SPREAD_PAUSE_MS = 20000,  /* from the beginning of a move to that of the next one */
    SPREAD_HASTE_MS = 3000,   /* the same from a slow link, or by rule 1; a takeover follows at once */
    SPREAD_COPY_MAX_S = 600   /* a part has one copy during a move, so a slower one is not made */
};

/*  Returns true, with a command that lacks only its times, if an aggregator should move or take over now. Takes
    its memory off the new worker. Lowers *next_ms to the time when another plan may find a move. */
bool spread_choose (cluster_state_t *cluster, const cluster_job_t *job, int64_t clock_ms,
                    int64_t *next_ms, arena_t *arena, move_shard_t *ret_move);
