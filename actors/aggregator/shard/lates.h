/*  lates - gradients that have missed their update, in a job with a quorum

    They belong to their chunk, not to a round. So they count in its next update, whichever group and
    terms that has, and whatever becomes of their rank. Both copies keep them until a result contains
    them. The rank gets its answer when the other copy has its gradient.
*/
#pragma once

#include "actors/aggregator/shard/part.h"

/*  Returns a member's late gradient for this step, or NULL. */
late_t *lates_find (const slot_t *slot, size_t member, uint64_t step);
/*  Adds a gradient, and retains its payload. Returns NULL if there is no memory. */
late_t *lates_add (part_t *self, slot_t *slot, size_t member, const summand_t *summand);
/*  Answers the rank of a late gradient, if it waits and the chunk has reached its step. */
void lates_answer (part_t *self, context_t *ctx, series_t *series, size_t local, late_t *late);
/*  Ends a round as answer_finish_round does. Drops the late gradients that its result contains, and
    answers those that only waited for it. */
place_t lates_finish_round (part_t *self, context_t *ctx, const place_t *place);
