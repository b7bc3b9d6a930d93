/*  compute - the result of a round */
#pragma once

#include "actors/aggregator/kernels/optimizer.h"
#include "actors/aggregator/shard/part.h"

/*  Returns the type of the elements in a contribution that is not encoded. */
data_type_t compute_contribution_type (const round_terms_t *terms);
/*  Returns what is wrong with a contribution to a chunk of that many elements, or with a result of
    it; NULL if nothing is. */
const char *compute_check_payload (const round_terms_t *terms, size_t count, data_codec_t codec,
                                   const payload_t *payload, bool is_result);
/*  Returns how data of a round is encoded for other workers; CODEC_NONE: not at all. */
data_codec_t compute_remote_codec (part_t *self, const round_terms_t *terms, bool wants_int2);
/*  The same, but CODEC_NONE if all ranks run beside the shard. */
data_codec_t compute_choose_codec (part_t *self, const round_terms_t *terms, bool wants_int2);
/*  Returns the codec for what all ranks' gradients have led to. It is int4 instead of top_k: a
    result has few zeros, above all with momentum, so top_k would delay most of it by a hundred
    steps. */
data_codec_t compute_result_codec (data_codec_t codec);
/*  Allocates memory for a result: shared with the ranks of this machine, if possible. */
payload_t *compute_allocate (part_t *self, size_t size, uint8_t **ret_data);

/*  Returns what the rank has sent whose data all get, or NULL. */
payload_t *compute_find_data (const place_t *place);
/*  Reduces the contributions to round->reduced, in the accumulator type. For a relay, that is a
    sum; else also means are complete. */
void compute_reduce (part_t *self, const place_t *place);
/*  Encodes round->reduced, and keeps what that loses for the next round. sender: a number that no
    other sender of this chunk uses, so that they round independently. */
void compute_encode_reduced (part_t *self, const place_t *place, data_codec_t codec,
                             uint64_t sender);
/*  Returns the result of a collective, from round->reduced. */
payload_t *compute_collect (part_t *self, const place_t *place);
update_rule_t compute_rule (const update_terms_t *terms);
/*  Returns the next version of the parameters, from the last one and the mean gradient in
    round->reduced. */
payload_t *compute_update (part_t *self, const place_t *place, payload_t *base, data_codec_t codec);
/*  Returns a payload as a result in the tensor's type, in memory that the ranks of this machine can
    read. base: the version before, if the payload is a change to it; else NULL. NULL if the payload
    is not valid. */
payload_t *compute_decode (part_t *self, const place_t *place, data_codec_t codec,
                           payload_t *payload, const payload_t *base);
