/*  contributor_payloads - the form in which data travels: shared memory, encoded, or as it is */
#pragma once

#include "actors/aggregator/contributor/exchange.h"

/*  Returns the contribution of a flight, and describes it in push: a payload, or a place in shared
    memory. */
payload_t *payloads_load (exchange_t *self, flight_t *flight, chunk_push_t *push);
/*  Returns a payload of that size, and where to write it. */
payload_t *payloads_new (size_t size, uint8_t **ret_data);
/*  Gives a flight size bytes of shared memory as staged, unless it has them. Returns their place; 0 if
    the data must travel in a message. */
uint64_t payloads_stage (exchange_t *self, flight_t *flight, size_t size);
/*  Writes a result into the output of the call. Returns -1 if it is not valid. */
int payloads_store (exchange_t *self, const flight_t *flight, const chunk_result_t *result,
                    const payload_t *payload);
/*  Returns a result in shared memory as a payload that is not a copy; NULL if its place is not valid. The shard keeps
    the data until the payload is released, which must happen on this thread. Call it when the transfer ends. */
payload_t *payloads_lease_result (exchange_t *self, const chunk_result_t *result);
/*  Returns such a result for a longer time: leased if that is possible, else copied. */
kept_chunk_t payloads_keep_result (const exchange_t *self, const chunk_result_t *result,
                                   payload_t *leased);
/*  Returns the data that this rank contributes, or NULL if it gives none. */
const uint8_t *payloads_find_data (const exchange_t *self, const flight_t *flight);
/*  Returns the codec that has the form of the tensor's own type; CODEC_NONE if the contribution must be converted or
    weighted. */
data_codec_t payloads_own_codec (const contributor_call_t *call);
/*  Returns the seed for encoding a chunk. */
uint64_t payloads_seed (const exchange_t *self, const flight_t *flight);
/*  Returns whether one rank sends the data that all get. */
bool payloads_are_copied (const round_terms_t *terms);
/*  Returns the weight of a call: never 0. */
double payloads_weight (const contributor_call_t *call);
/*  Returns how a contribution is encoded on its way. */
data_codec_t payloads_choose_codec (exchange_t *self, const flight_t *flight);
