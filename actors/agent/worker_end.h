/*  worker_end - when a worker that leaves the cluster, or was removed from it, ends

    It keeps the times for the rules of leaving.h. A worker ends when its agent fails with NEXUS_REMOVED.
    Belongs to the agent.
*/
#pragma once

#include "actors/agent/agent.h"
#include "actors/agent/leaving.h"

typedef struct {
    const agent_args_t *args;
    int64_t removed_ns;      /* when this worker learned that it was removed; 0: it is a member */
    int64_t stopped_ns;      /* when leave_cluster came; 0: not yet */
    int64_t led_ns, used_ns; /* for the times of leaving_facts_t */
} worker_end_t;

/*  What the worker still has. */
typedef struct {
    bool has_tasks, has_shards, has_metrics;
    bool is_closing; /* the executor stops the ranks */
} remaining_work_t;

void worker_end_init (worker_end_t *self, const agent_args_t *args, int64_t now_ns);
/*  Returns true for the first answer which says that this worker was removed. */
bool worker_end_take_ack (worker_end_t *self, context_t *ctx, const report_ack_t *ack);
/*  Takes a leave_cluster. */
void worker_end_take_leave (worker_end_t *self, context_t *ctx, remaining_work_t work);
/*  Returns what the reports say about a departure. */
leaving_t worker_end_stage (const worker_end_t *self, remaining_work_t work, int64_t now_ns);
/*  Fails the actor if the time has come. Call it at each heartbeat. */
void worker_end_tick (worker_end_t *self, context_t *ctx, remaining_work_t work);
