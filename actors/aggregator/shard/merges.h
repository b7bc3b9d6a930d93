/*  merges - the elastic rounds of the copy in use, and the answers to the ranks

    It carries out what merge_round decides. No rank sees a state that a ready second copy lacks.
*/
#pragma once

#include "actors/aggregator/shard/merge_copy.h"

typedef struct {
    merge_store_t store;
    merge_copy_t copy;
    bool serves;            /* this copy is in use, and has the state of its part */
    const roster_t *roster; /* of the last view */
    int64_t wake_ns;        /* of the earliest timer; 0: none is set */
    int64_t offered_ns;     /* when a rank has last offered a wanted chunk of any tensor */
} merges_t;

/*  It must not move afterwards. */
void merges_init (merges_t *self, part_t *part);
void merges_free (merges_t *self);

/*  Reports whether this copy serves ranks. If it stops, it forgets the contributions that it has not
    answered: their ranks send them to the other copy. */
void merges_set_serving (merges_t *self, bool serves);
/*  Looks for rounds that can close now, because of the time or a new view. */
void merges_poll (merges_t *self, context_t *ctx);
/*  Takes the answer of the other copy to a transfer of merge_copy. */
void merges_take_answer (merges_t *self, context_t *ctx, const transfer_t *transfer,
                         chunk_status_t status);

/*  Does what can be done for a chunk now. Call it after each change of its seats or readers. */
void merges_advance (merges_t *self, context_t *ctx, merged_chunk_t *chunk);
/*  Sends a rank the newest version of a chunk, as soon as it may see that. */
void merges_deliver (merges_t *self, context_t *ctx, merged_chunk_t *chunk, const asker_t *asker);
/*  Sends this answer without parameters to the ranks that have a seat; if it is a refusal, also to
    readers. */
void merges_dismiss (merges_t *self, context_t *ctx, const merged_chunk_t *chunk,
                     const chunk_result_t *answer);
