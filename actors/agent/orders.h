/*  orders - what a worker must run: the leader's assignment, limited by a pause of its owner

        none --> draining --> halting
         ^---------+------------+      the owner ends the pause

    Belongs to the agent.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

typedef enum {
    OWNER_PAUSE_NONE,
    OWNER_PAUSE_DRAINING, /* no rank starts, and the masters have time to stop the ranks */
    OWNER_PAUSE_HALTING   /* the worker stops its ranks itself */
} owner_pause_t;

/*  All zero: no assignment, and no pause. */
typedef struct {
    message_t *assignment; /* the newest; or NULL */
    owner_pause_t pause;
    int64_t halt_ns; /* when draining ends */
} orders_t;

/*  Each of these returns NULL if there is none. */
const assignment_t *orders_assignment (const orders_t *self);
const group_view_t *orders_find_group (const orders_t *self, const char *job_id);

/*  Takes what the owner wants now. A new pause drains for drain_ms. Returns true if the orders must be
    sent again. */
bool orders_follow_pause (orders_t *self, context_t *ctx, bool is_paused, int64_t drain_ms);
/*  Tells "executor" and "aggregator" what to run. There must be an assignment. */
void orders_send (const orders_t *self, context_t *ctx, resources_t capacity,
                  const protection_t *protection);
/*  Tells them to run nothing. */
void orders_send_none (context_t *ctx, resources_t capacity);
