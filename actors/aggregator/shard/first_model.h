/*  first_model - gets version 0 of the parameters from the ranks that offer it

    It carries out what givers decides, for fixed and elastic jobs. actors/protocol/messages/data.h has
    the protocol.
*/
#pragma once

#include "actors/aggregator/shard/answers.h"

/*  Takes an offer or a read of a chunk that the copy in use lacks. Returns false if nobody offers that
    chunk; otherwise it has answered. */
bool first_model_await (part_t *self, context_t *ctx, const question_t *question,
                        const chunk_push_t *push);
/*  Notes that the member of this contribution lacks the chunk. Its round answers it. */
void first_model_note_lack (part_t *self, context_t *ctx, const chunk_push_t *push);
/*  The copy in use has the chunk of this push: answers the other pushes that have waited for it. */
void first_model_finish (part_t *self, context_t *ctx, const chunk_push_t *push);
/*  Asks for the chunks whose time has come. Call it after each view, too. */
void first_model_poll (part_t *self, context_t *ctx);

/*  Returns whether the second copy gets version 0 from a rank beside it. If it has not by the first
    update, it says so, and gets the state from this copy. */
bool first_model_is_beside_copy (const part_t *self);
/*  Returns whether the push is such a chunk for this copy, of the right size. */
bool first_model_is_from_beside (const part_t *self, const message_t *message,
                                 const chunk_push_t *push);
