/*  growth - what elastic jobs get and give up while they run

    The queue gives an elastic job the ranks that it needs. This module does the rest, with what the
    queue has left:

    - It removes copies of aggregators from silent workers, because the other copy waits for them.
    - It makes ranks on lost workers vacant.
    - It fills vacant ranks: first those of the job with the highest priority, then of the user with the
      lowest share, then with the fewest ranks. It stays within quotas (shares.h).
    - It makes room for rank 0.
    - It spreads aggregators over the workers that have joined (spread.h).

    With launch: torchrun, resizing.h decides in place of these rules.

    It also replaces the copies of aggregators that any preempted job loses while it is queued.

    Pure: it depends on the cluster state and the cluster clock. actors/protocol/rules/gang.h has the rules.
*/
#pragma once

#include "actors/scheduler/decisions.h"

/*  Lets a waiting job try the workers again that have lacked something for its GPUs some time ago: their owners may
    have installed it. Call it before queue_plan. Returns as growth_plan. */
int64_t growth_retry_workers (cluster_state_t *cluster, int64_t clock_ms);

/*  Adds at most one decision for each job. Call it after queue_plan, with its cluster and its
    decisions. Returns when to plan again if nothing changes, by the cluster clock; or INT64_MAX. */
int64_t growth_plan (cluster_state_t *cluster, int64_t clock_ms, arena_t *arena,
                     queue_decisions_t *out);
