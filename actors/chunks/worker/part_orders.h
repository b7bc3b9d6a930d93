/*  part_orders - lets the aggregators send the model of a checkpoint to the masters, side by side

    It gives an order to the worker of each part (actors/protocol/messages/part_save.h), and repeats that each
    second until all parts are done or have failed. If another copy of a part comes into use, that copy
    gets the order. A failure costs only time, because the rank's file has all chunks too.

    The aggregators of an elastic job merge on meanwhile. So the orders also fail if the parts are from
    exchanges that are too far apart.
*/
#pragma once

#include "actors/protocol/messages/part_save.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef struct {
    group_shard_t holder; /* without its endpoint; its node is zero until it has got the order */
    bool is_dialled;
    part_state_t state;
    uint64_t stored, busy_ms;
    int64_t asked_ns;    /* the first question since the last answer; 0: none */
    int64_t advanced_ns; /* when stored has last grown */
    buffer_t names;
} part_order_t;

/*  The owner sets job_id, rank, tensors, timeline, step, urgent and wants_names of the order. All zero
    orders nothing. */
typedef struct {
    part_save_t order;
    ARRAY (part_order_t) parts; /* empty until their holders are known */
    int64_t begun_ns, next_ns;
    uint64_t first_round, last_round; /* of all answers */
    char failure[400]; /* the first one; empty: none */
} part_orders_t;

/*  Asks again if that is due. Returns true when there is nothing more to wait for. */
bool part_orders_poll (part_orders_t *self, context_t *ctx);
/*  Takes a part_holders or a part_saved. Ignores those of other orders. */
void part_orders_take (part_orders_t *self, context_t *ctx, const message_t *message);
/*  Ends the orders, and leaves *self all zero. */
void part_orders_end (part_orders_t *self, context_t *ctx);

/*  Returns the chunks of all tensors. Each tensor begins with a new one. */
size_t part_orders_count_chunks (const part_orders_t *self);
/*  Writes the names of these chunks. Returns false, and writes nothing, unless all parts are done. */
bool part_orders_name_chunks (const part_orders_t *self, record_key_t *ret_names);
/*  Return the bytes that the masters have, and for how long the slowest part was on its way. */
uint64_t part_orders_count_stored (const part_orders_t *self);
int64_t part_orders_find_busy_ms (const part_orders_t *self);
