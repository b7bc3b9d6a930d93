/*  reporter - makes the reports of a worker, and sends them to all masters

    It keeps what other actors have last said about the machine, and adds the state of the ranks. Belongs to
    the agent.
*/
#pragma once

#include "actors/agent/agent.h"
#include "actors/agent/local_ranks.h"
#include "actors/agent/master_acks.h"
#include "actors/agent/standstills.h"

typedef struct {
    /*  Borrowed. */
    const agent_args_t *args;
    const master_acks_t *acks;
    const orders_t *orders;
    const local_ranks_t *ranks;
    waits_t *waits;

    /*  The owner sets what the reports announce. */
    uint64_t session;
    int64_t interval_ms; /* between heartbeats */
    uint64_t restart_ms; /* 0: no restart has begun */

    /*  The newest gpu_states, shard_states, lane_addresses and usage_sample; or NULL. */
    message_t *gpus, *shards, *addresses, *usage;
    uint64_t unsent_logs;
    standstills_t standstills;
    int64_t made_ns; /* of the last report */
} reporter_t;

/*  Takes any message of another actor of this worker. Returns true if a report must follow at once. */
bool reporter_take (reporter_t *self, const message_t *message);
/*  Returns what this worker offers, without broken GPUs. */
resources_t reporter_resources (const reporter_t *self);
/*  Sends a report. Returns true if the ranks need new views. */
bool reporter_send (reporter_t *self, context_t *ctx, leaving_t leaving);
/*  Adds the steps of the ranks to a sample, and sends it. */
void reporter_send_usage (const reporter_t *self, context_t *ctx, const usage_sample_t *measured);
void reporter_free (reporter_t *self);
