/*  momentum - lets a rank read the momentum of the outer optimizer, for a job that continues this one

    It is read like parameters, under their name with MOMENTUM_SUFFIX. It has the version 0 at all
    times, so its chunks belong together only while no merge is on its way.
*/
#pragma once

#include "actors/aggregator/shard/part.h"

#define MOMENTUM_SUFFIX " (outer momentum)"

/*  Returns whether the push reads a momentum. Then ret_terms are those of its parameters, and their
    name is in name. */
bool momentum_is_read (const chunk_push_t *push, char name[TENSOR_NAME_MAX + 1],
                       round_terms_t *ret_terms);
/*  Answers that push. array: the optimizer's state of the chunk, which may be spilled. Without a state
    of one array of the chunk's size, the answer is all 0. */
void momentum_send (part_t *self, context_t *ctx, const chunk_push_t *push, payload_t *array);
