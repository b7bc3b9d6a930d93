/*  intake - takes the push of a member to its round

    It checks the sender, finds the round, and carries out the round's verdict as far as that is the
    same for a relay and for the copy in use. What is left, it returns to the role.
*/
#pragma once

#include "actors/aggregator/shard/answers.h"

typedef enum {
    INTAKE_NOTHING, /* is left to do */
    INTAKE_READ,    /* a relay must ask its shard */
    INTAKE_FAULT,   /* the step has failed, because the calls of the ranks differ */
    INTAKE_ADDED,   /* the round may be complete */
    INTAKE_LATE,    /* the chunk has a new late gradient, whose rank waits */
    INTAKE_ADOPTED  /* the round has a result that another shard has computed: finish it */
} intake_kind_t;

typedef struct {
    intake_kind_t kind;
    place_t place; /* none with the first two kinds */
} intake_t;

/*  Checks the sender and the chunk of a push. Returns false if it has answered. Otherwise sets the
    payload, which the caller releases; NULL if there is none. intake_push begins with it. */
bool intake_admit (part_t *self, context_t *ctx, const message_t *message, const chunk_push_t *push,
                   payload_t **ret_payload);
intake_t intake_push (part_t *self, context_t *ctx, const message_t *message,
                      const chunk_push_t *push);
/*  Takes a result of the other copy, which was in use before, or only the offer of it. */
intake_t intake_from_copy (part_t *self, context_t *ctx, const question_t *question,
                           const round_terms_t *terms, uint64_t chunk, bool is_offer);
