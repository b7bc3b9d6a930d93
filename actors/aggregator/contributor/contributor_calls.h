/*  contributor_calls - starts calls, takes their results, ends them */
#pragma once

#include "actors/aggregator/contributor/exchange.h"

void open_calls_start (exchange_t *self, context_t *ctx, contributor_call_t *call);
/*  Sends what may be sent. */
void open_calls_pump (exchange_t *self, context_t *ctx);
/*  Continues with what GPUs have done. */
void open_calls_take_gpu_work (exchange_t *self, context_t *ctx);
/*  Ends calls that have waited too long. */
void open_calls_check (exchange_t *self, context_t *ctx);
void open_calls_fail_all (exchange_t *self, context_t *ctx, nexus_code_t code, const char *text);

/*  For the uplink. Their owner is the exchange_t. */
extern const uplink_events_t open_calls_events;
