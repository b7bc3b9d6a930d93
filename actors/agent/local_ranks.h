/*  local_ranks - the ranks of a worker that talk to it through libnexus

    A rank gets the view of its group, shared memory, and the order to stop. It is known by the key that the
    executor has reported for its run, and is forgotten with that run. Belongs to the agent.
*/
#pragma once

#include "actors/agent/agent.h"
#include "actors/agent/orders.h"
#include "actors/agent/rank_progress.h"
#include "actors/agent/waits.h"

typedef struct {
    address_t address;
    char job_id[64];
    uint64_t rank, attempt;
    bool stop_sent;

    /*  From its task_join. */
    bool has_joined;
    model_size_t model;
    uint64_t release;

    /*  What it has measured. */
    uint64_t pushed, pulled;
    model_transfer_t transfer;
    step_figures_t steps;
    int64_t metrics_ns; /* when they came */
    bool has_loss;
    double loss; /* the newest metric with such a name */
    trained_t trained;
    int64_t trained_ns; /* when its progress changed last */
    message_t *profile; /* its newest exchange_profile; or NULL */
    rank_progress_t progress;
} local_rank_t;

typedef struct {
    /*  Borrowed. The owner sets these, and the rest is zero at first. */
    const agent_args_t *args;
    const orders_t *orders;
    const waits_t *waits;

    message_t *tasks; /* the executor's newest task_states; or NULL */
    ARRAY (local_rank_t) list;
    ARRAY (message_t *) early_joins; /* of tasks that the executor has not reported yet; retained */
} local_ranks_t;

void local_rank_take_metrics (local_rank_t *local, const task_metrics_t *metrics, int64_t now_ns);
void local_rank_take_profile (local_rank_t *local, const message_t *message, int64_t now_ns);
/*  Returns true if its steps are recent enough to describe the present. */
bool local_rank_has_steps (const local_rank_t *local, int64_t now_ns);
/*  Returns its newest profile, without a wait that it has not confirmed lately. It must have one. */
exchange_profile_t local_rank_read_profile (const local_rank_t *local, int64_t now_ns);
/*  Adds what the rank has told to the executor's state of its run. */
void local_rank_report (const local_rank_t *local, int64_t now_ns, task_state_t *task);

/*  Returns the runs that the executor has reported; never NULL. */
const task_states_t *local_ranks_tasks (const local_ranks_t *self);
/*  Returns the rank of a run, or NULL. */
const local_rank_t *local_ranks_find (const local_ranks_t *self, const char *job_id, uint64_t rank,
                                      uint64_t attempt);
/*  Returns the sender of the message, or NULL if that is not a task of this worker. */
local_rank_t *local_ranks_upsert (local_ranks_t *self, const message_t *message);

/*  Takes a task_states. */
void local_ranks_take_tasks (local_ranks_t *self, context_t *ctx, const message_t *message);
/*  Takes a task_join. Returns true if the masters must learn of it at once. */
bool local_ranks_take_join (local_ranks_t *self, context_t *ctx, const message_t *message);
/*  Answers a memory_ask. */
void local_ranks_offer_memory (local_ranks_t *self, context_t *ctx, const message_t *message);
/*  Sends each rank its view, and once a task_stop if the orders say so. */
void local_ranks_update (local_ranks_t *self, context_t *ctx);
void local_ranks_stop_all (local_ranks_t *self, context_t *ctx);
/*  Call it at each heartbeat. */
void local_ranks_tick (local_ranks_t *self, int64_t now_ns);

/*  These two keep the ranks through a restart of the worker. */
void local_ranks_leave (const local_ranks_t *self, adoption_t *adoption);
void local_ranks_adopt (local_ranks_t *self, const adoption_t *adoption);

void local_ranks_free (local_ranks_t *self);
