/*  first_saved - gets version 0 of the parameters of a resumed job from the masters, instead of from a far rank

    The payload of such a rank's offer is the name under which the masters have the chunk, if the job's checkpoint
    has it. The shard asks its worker for that chunk, and takes it as if the rank had sent it. Meanwhile it asks no
    member. After the first failure, it asks only members.
*/
#pragma once

#include "actors/aggregator/shard/part.h"

/*  Takes an offer that the givers have got, and asks for its chunk if the offer names it. */
void first_saved_ask (part_t *self, context_t *ctx, const message_t *offer);
/*  Returns false if the message is no reply of the worker. Otherwise *ret_push is the push with which the member
    would have sent the chunk, which the caller releases; or NULL. */
bool first_saved_take_reply (part_t *self, const message_t *message, message_t **ret_push);
