/*  worker_profiles - answers a master that asks how a job's exchanges go on this worker

    It keeps the last measurements of the aggregators and of the pacer, and adds those of the ranks
    (actors/protocol/messages/profile.h). Belongs to the agent.
*/
#pragma once

#include "actors/agent/local_ranks.h"
#include "transport/pace/pacer.h"

typedef struct {
    message_t *message; /* the newest exchange_profile of an aggregator */
    int64_t received_ns;
} shard_profile_t;

/*  All zero: nothing is measured. */
typedef struct {
    ARRAY (shard_profile_t) shards;
    pace_traffic_t traffic;
} worker_profiles_t;

void worker_profiles_take_shard (worker_profiles_t *self, context_t *ctx, const message_t *message);
/*  Answers a profiles_read. */
void worker_profiles_reply (worker_profiles_t *self, context_t *ctx, const local_ranks_t *ranks,
                            const message_t *query);
void worker_profiles_free (worker_profiles_t *self);
