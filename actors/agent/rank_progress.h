/*  rank_progress - whether the training of a rank has stood still for unusually long

    A rank makes progress when it exchanges data, counts a batch or reports a metric. It is idle after a
    minute without that, if it counts batches or waits in a call. Others show their steps only at each
    exchange, and get five minutes. A rank whose pauses have been longer gets twice its longest one, up to
    half an hour. A program that has never trained is never idle.

    Pure. Belongs to the agent.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/profile.h"

/*  All zero: the rank has not trained yet. */
typedef struct {
    bool trains, counts_batches, is_blocked;
    uint64_t bytes;     /* pushed and pulled */
    int64_t since_ns;   /* its last progress, or when it began to wait */
    int64_t longest_ns; /* of its pauses that have ended */
    int64_t heard_ns;   /* its last profile */
    int64_t moved_ns;   /* when bytes has grown last; 0: never */
} rank_progress_t;

void rank_progress_take_metrics (rank_progress_t *self, const task_metrics_t *metrics,
                                 int64_t now_ns);
void rank_progress_take_profile (rank_progress_t *self, const exchange_profile_t *profile,
                                 int64_t now_ns);
/*  Does not count the time until now. */
void rank_progress_excuse (rank_progress_t *self, int64_t now_ns);

/*  Sets idle_ms and blocked in the state of the rank, if it runs and is idle. */
void rank_progress_report (const rank_progress_t *self, int64_t now_ns, task_state_t *state);
