/*  contributor_first - a base that has the first parameters already, in part or as a whole

    Such chunks are offered and compared by their hash, instead of sent and read
    (actors/protocol/messages/data.h, "The first model").
*/
#pragma once

#include "actors/aggregator/contributor/exchange.h"

/*  Finds the second copies that get the first parameters from this rank. Call it after each view. */
void first_set_view (exchange_t *self, context_t *ctx);
/*  Sets open->known from the blocks of the call. The next functions are for calls that have it. */
void first_begin (const exchange_t *self, open_t *open);
/*  Returns how the exchange of a chunk begins. */
push_mode_t first_choose_mode (const open_t *open, uint64_t chunk);
void first_complete_push (const open_t *open, chunk_push_t *push);
/*  Returns the name that the masters would have for an offered chunk (shard/first_saved.h), or NULL if the shard
    should take the chunk from a rank. */
payload_t *first_name_offer (const exchange_t *self, const flight_t *flight,
                             const chunk_push_t *push);
/*  Notes a result that is in the base now, and gives version 0 to a second copy on this worker. */
void first_take_result (exchange_t *self, context_t *ctx, const flight_t *flight,
                        const chunk_result_t *result);
/*  Returns whether the rank has all that the call reads, and gives it to the aggregators. Its program
    may train meanwhile. */
bool first_only_gives (const open_t *open);
