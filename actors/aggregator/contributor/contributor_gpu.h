/*  contributor_gpu - tensors on GPUs: copied, encoded and decoded there in the background */
#pragma once

#include "actors/aggregator/contributor/exchange.h"

/*  Begins to copy a contribution from a GPU. When it is there, it is sent. Returns false if
    nothing that it needs is on a GPU. verified: the parameters whose hash goes into the push; or NULL. */
bool gpus_fetch (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push,
                 const float *verified);
/*  Does the same with a sum that this GPU has computed. */
void gpus_fetch_sum (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push,
                     cuda_stream_t *stream, const void *sum, data_codec_t codec);
/*  Begins to write a result to a GPU. Then there is an outcome. Returns false if the output is not
    on a GPU. */
bool gpus_store (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_result_t *result,
                 payload_t *payload);
/*  Copies all of a tensor between a GPU and main memory, in the order of the results. */
void gpus_copy (exchange_t *self, context_t *ctx, open_t *open, void *to, const void *from);

/*  What a GPU has ended for an open call: it has written a result, or has failed. */
typedef struct {
    open_t *open;
    flight_t *flight; /* the caller frees it; NULL: a copy has failed */
    chunk_result_t result;
    payload_t *payload; /* of the result, or NULL; the caller releases it */
    nexus_error_t error;
} gpu_outcome_t;

/*  Continues with what GPUs have done, until there is an outcome. Returns false if nothing is left. */
bool gpus_next_outcome (exchange_t *self, context_t *ctx, gpu_outcome_t *ret_outcome);
/*  Gives up all work of GPUs: this error becomes its outcome. */
void gpus_abandon (exchange_t *self, const nexus_error_t *error);
/*  Does that if a GPU has failed, because it may never say that its work is done. */
void gpus_check (exchange_t *self);
/*  Waits until the GPUs have done all work. No call may be open. */
void gpus_stop (exchange_t *self, context_t *ctx);
