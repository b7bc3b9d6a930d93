/*  contributor_merge - calls on a base (base.h): reading it, merging, and giving it to a shard */
#pragma once

#include "actors/aggregator/contributor/exchange.h"

/*  Returns -1 if a call of the operation "update" does not fit the job, or the base of its name. */
int merges_check (const exchange_t *self, const contributor_call_t *call, const series_t *series,
                  nexus_error_t *error);
/*  Prepares such a call, before its first chunk. */
void merges_begin (exchange_t *self, open_t *open);

/*  The next functions are for calls with a base. */

/*  Returns whether the call may send another chunk. */
bool merges_have_room (const exchange_t *self, const open_t *open);
/*  Adds what the shard must know of the base. */
void merges_complete_push (const open_t *open, chunk_push_t *push);
/*  As payloads_load, for a merge. The same flight always gives the same bits. */
payload_t *merges_load (exchange_t *self, flight_t *flight, chunk_push_t *push);
/*  Returns -1 if a result must not be written into the base. */
int merges_check_result (const exchange_t *self, const flight_t *flight,
                         const chunk_result_t *result, nexus_error_t *error);
/*  Notes a result that is in the base now. */
void merges_take_result (exchange_t *self, const flight_t *flight, const chunk_result_t *result);
/*  Tells the participant how long an elastic merge has waited for other ranks, or for a lost collector. */
void merges_note_wait (const exchange_t *self, const transfer_t *transfer, uint64_t waited_us,
                       int64_t now_ns);

/*  A shard wants the chunk that a transfer offers. Returns whether to send it now: copies of a base
    take room in the window. */
bool merges_may_give (exchange_t *self, context_t *ctx, transfer_t *transfer);
/*  Sends wanted chunks for which there is room now. */
void merges_give (exchange_t *self, context_t *ctx);
