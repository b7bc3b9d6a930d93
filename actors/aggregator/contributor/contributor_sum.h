/*  contributor_sum - the GPUs of a worker add their contributions before they send them

    After a view, an order, a tick and work of GPUs, calls may have more to send. */
#pragma once

#include "actors/aggregator/contributor/exchange.h"

void sums_start (exchange_t *self, context_t *ctx);
void sums_stop (exchange_t *self, context_t *ctx);
void sums_set_view (exchange_t *self, context_t *ctx, const level_t *level);
/*  Returns true if the GPUs of this worker add the call first, and offers as much of it as the window allows. Its
    chunks are then sent from here, until open->combined becomes 0. Nothing may read the input while
    open->awaits_input is set. */
bool sums_pump (exchange_t *self, context_t *ctx, open_t *open);
/*  Forgets a call that ends. */
void sums_forget (exchange_t *self, open_t *open);
/*  Handles the answer to a contribution. Returns false if the call does not need it. */
bool sums_take_answer (exchange_t *self, const transfer_t *transfer, const chunk_result_t *result);
void sums_take_order (exchange_t *self, context_t *ctx, const sum_order_t *order);
/*  Continues with what GPUs have done. */
void sums_take_done (exchange_t *self, context_t *ctx);
void sums_tick (exchange_t *self, context_t *ctx);
