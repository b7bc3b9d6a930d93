/*  orders - what a worker must run: the leader's assignment, limited by a pause of its owner */
#include "actors/agent/orders.h"

#include "actors/agent/newest.h"
#include "runtime/memory.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

const assignment_t *orders_assignment (const orders_t *self)
{
    return newest_body (self->assignment);
}

const group_view_t *orders_find_group (const orders_t *self, const char *job_id)
{
    const assignment_t *assignment = orders_assignment (self);
    for (size_t i = 0; assignment && i < assignment->groups.count; i++)
        if (!strcmp (assignment->groups.items[i].job_id, job_id))
            return &assignment->groups.items[i];
    return NULL;
}

bool orders_follow_pause (orders_t *self, context_t *ctx, bool is_paused, int64_t drain_ms)
{
    if (!is_paused && self->pause != OWNER_PAUSE_NONE) {
        log_info (context_log (ctx), "this worker is no longer paused");
        self->pause = OWNER_PAUSE_NONE;
        return true;
    }
    if (is_paused && self->pause == OWNER_PAUSE_NONE) {
        log_info (context_log (ctx),
                  "this worker is paused: it runs no ranks until nexus worker resume");
        self->pause = OWNER_PAUSE_DRAINING;
        self->halt_ns = context_now (ctx) + MS_TO_NS (drain_ms);
    }
    if (self->pause == OWNER_PAUSE_DRAINING && context_now (ctx) >= self->halt_ns) {
        self->pause = OWNER_PAUSE_HALTING;
        return true;
    }
    return false;
}

static void send_to_actors (context_t *ctx, const task_orders_t *tasks, const shard_orders_t *shards)
{
    const address_t executor = address_local ("executor", 0);
    const address_t aggregator = address_local ("aggregator", 0);
    context_send (ctx, &executor, &task_orders_record, tasks);
    context_send (ctx, &aggregator, &shard_orders_record, shards);
}

void orders_send (const orders_t *self, context_t *ctx, resources_t capacity,
                  const protection_t *protection)
{
    const assignment_t *assignment = orders_assignment (self);
    assert (assignment);
    const size_t count = assignment->tasks.count;
    task_orders_t tasks = {.tasks = {memory_new ((count + 1) * sizeof (task_order_t)), count},
                           .capacity = capacity,
                           .one_user = protection->one_user};
    for (size_t i = 0; i < count; i++) {
        task_order_t *order = &tasks.tasks.items[i];
        *order = assignment->tasks.items[i];
        order->hold |= self->pause != OWNER_PAUSE_NONE; /* the masters may not know that yet */
        if (self->pause == OWNER_PAUSE_HALTING && !order->stop && !order->finishing)
            order->stop = order->restarts = true;
    }
    const shard_orders_t shards = {.shards = {assignment->shards.items, assignment->shards.count},
                                   .groups = {assignment->groups.items, assignment->groups.count}};
    send_to_actors (ctx, &tasks, &shards);
    free (tasks.tasks.items);
}

void orders_send_none (context_t *ctx, resources_t capacity)
{
    send_to_actors (ctx, &(task_orders_t){.capacity = capacity},
                    &(shard_orders_t){.shards = {NULL, 0}});
}
