/*  demand - groups the waiting jobs that more workers would help by what they need

    Pure. It passes over the lines of the index (queue_index.h), not over their jobs.
*/
#pragma once

#include "actors/protocol/messages/scaling.h"
#include "actors/scheduler/cluster_state.h"

/*  A job counts when it has waited so long. Until then the scheduler may not have tried it. */
enum { DEMAND_AFTER_MS = 1000 };

/*  Sets out->demand and out->omitted_jobs. They point into the arena and into cluster. Returns -1 if
    the arena is full. */
int demand_list (const cluster_state_t *cluster, int64_t clock_ms, int64_t time_ms, arena_t *arena,
                 scaling_t *out);

/*  Returns a hash of what each job of the group needs. */
uint64_t demand_hash (const demand_t *demand);
/*  Adds a text to a hash (FNV-1a). */
uint64_t demand_hash_text (uint64_t hash, const char *text);
