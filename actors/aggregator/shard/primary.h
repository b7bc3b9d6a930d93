/*  primary - the copy in use: it computes the results, and keeps the second copy up to date

    It sends the second copy the mean gradient of each update, and answers the members when that copy
    has applied it. A new copy gets the whole state first.

    Results of other operations are not copied. Members that still lack one get it from other
    members, or, if the copies change their roles, from the shard that was in use before.
*/
#pragma once

#include "actors/aggregator/shard/merge_copy.h"
#include "actors/aggregator/shard/recovery.h"

typedef struct {
    part_t *part;
    const recovery_t *recovery; /* nothing is copied before this shard is ready */
    merge_copy_t *merges;       /* the other copy needs them too, to be complete */
    bool copy_is_complete;      /* it was told that it has everything */
    bool copy_is_silent;        /* it has not answered in time: rounds do not wait for it */
} primary_t;

/*  Computes the result of a round if it is complete, and of the updates that wait for it. Accepts a
    place that stands for none. */
void primary_advance (primary_t *self, context_t *ctx, place_t place);
/*  Reports that a chunk has a new late gradient. */
void primary_take_late (primary_t *self, context_t *ctx, const place_t *place);
/*  Looks for rounds whose time has come. */
void primary_poll (primary_t *self, context_t *ctx);
/*  Sends the other copy what it lacks. */
void primary_pump (primary_t *self, context_t *ctx);
/*  Takes the answer of the other copy to an update, a state or a late gradient. */
void primary_take_answer (primary_t *self, context_t *ctx, const transfer_t *transfer,
                          chunk_status_t status);
/*  Reports that the other copy is a new one, which has nothing yet. */
void primary_forget_copy (primary_t *self);
/*  Reports that the other copy is in use now: stops all transfers, and offers it the results of
    collectives. */
void primary_step_down (primary_t *self, context_t *ctx);
